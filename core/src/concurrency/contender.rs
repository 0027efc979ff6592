//! Queueing for a name: the common part of lock and campaign.
//!
//! Each contender creates a key below the name, and the key with the lowest create revision owns
//! the lock or leads. The others watch the key just before their own.
//!
//! ```text
//!  (no lease) Granting -> Entering -> first already? ----------------------> Turn
//!                            |                                                ^
//!                            +-> (candidate with a new value) Renewing ---+   |
//!                            +--------------------------------------------+-> Looking <-> Waiting
//!  failed, or the client left: Withdrawing -> Failure
//! ```

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::response_op::Response as OpResponse;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::mvccpb::event::EventType;

use super::{Answer, Failure, Procedure, Step, requests};
use crate::output::Response;

/// The purpose of a contender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Holding a lock.
    Lock,
    /// Leading; a candidate that is queued already gets the new value.
    Campaign,
}

/// The state of a contender that is first in the queue.
#[derive(Debug)]
pub(super) struct Ownership {
    /// The key that is first.
    pub(super) key: Bytes,
    /// The revision that created it.
    pub(super) rev: i64,
    /// Its lease.
    pub(super) lease: i64,
    /// The header of the transaction that entered the queue.
    pub(super) entered: Option<pb::ResponseHeader>,
    /// The header of the response that showed the key to be first.
    pub(super) reached: Option<pb::ResponseHeader>,
}

/// A contender.
#[derive(Debug)]
pub(super) struct Contender<E> {
    purpose: Purpose,
    prefix: Bytes,
    value: Bytes,
    lease: i64,
    key: Bytes,
    state: State,
    /// Set once the key exists.
    queue_position: Option<QueuePosition>,
    /// The error to return once the key is deleted.
    failure: Option<Failure<E>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Granting,
    Entering,
    Renewing,
    Looking,
    Waiting,
    Withdrawing,
    Over,
}

#[derive(Clone, Copy, Debug)]
struct QueuePosition {
    rev: i64,
    entered: Option<pb::ResponseHeader>,
    is_first: bool,
}

type Outcome<E> = Result<Ownership, Failure<E>>;

impl<E> Contender<E> {
    /// Creates a contender for `name`; without a lease (0) one is granted first.
    pub(super) fn begin(
        purpose: Purpose,
        name: &Bytes,
        value: Bytes,
        lease: i64,
    ) -> (Self, Step<Outcome<E>>) {
        let mut this = Self {
            purpose,
            prefix: requests::prefix_of(name),
            value,
            lease,
            key: Bytes::new(),
            state: State::Granting,
            queue_position: None,
            failure: None,
        };
        let step = if lease == 0 { Step::Request(requests::grant()) } else { this.enter(lease) };
        (this, step)
    }

    fn enter(&mut self, lease: i64) -> Step<Outcome<E>> {
        self.state = State::Entering;
        self.lease = lease;
        self.key = requests::key_of(&self.prefix, lease);
        Step::Request(requests::enter(&self.prefix, self.put()))
    }

    fn put(&self) -> pb::PutRequest {
        let key = self.key.clone();
        let value = self.value.clone();
        let lease = self.lease;
        pb::PutRequest { key, value, lease, ..pb::PutRequest::default() }
    }

    fn handle_entered(&mut self, txn: pb::TxnResponse) -> Step<Outcome<E>> {
        let Some((queue_position, own_key)) = parse_entered(txn) else {
            return self.fail(Failure::Misanswered);
        };
        let rev = queue_position.rev;
        self.queue_position = Some(queue_position);
        let is_outdated = own_key.is_some_and(|own_key| own_key.value != self.value);
        if self.purpose == Purpose::Campaign && is_outdated {
            self.state = State::Renewing;
            return Step::Request(requests::renew(self.put(), rev));
        }
        self.proceed()
    }

    /// Takes the next step, now that the key exists with the right value.
    fn proceed(&mut self) -> Step<Outcome<E>> {
        match self.queue_position {
            Some(queue_position) if queue_position.is_first => {
                self.take_ownership(queue_position.entered)
            }
            _ => self.read_queue(),
        }
    }

    fn read_queue(&mut self) -> Step<Outcome<E>> {
        let Some(queue_position) = self.queue_position else {
            return self.fail(Failure::Misanswered);
        };
        self.state = State::Looking;
        Step::Read(requests::last_two(&self.prefix, queue_position.rev))
    }

    fn handle_queue_read(&mut self, seen: pb::RangeResponse) -> Step<Outcome<E>> {
        let rev = self.queue_position.map_or(0, |queue_position| queue_position.rev);
        // This contender's lease may have expired while it waited. It must not get the lock then.
        let is_queued = seen.kvs.iter().any(|kv| kv.key == self.key && kv.create_revision == rev);
        if !is_queued {
            return self.fail_without_key();
        }
        let Some(before) = seen.kvs.into_iter().find(|kv| kv.create_revision < rev) else {
            return self.take_ownership(seen.header);
        };
        self.state = State::Waiting;
        // The watch begins right after the read, so a deletion between the two is not missed.
        let from = seen.header.map_or(0, |header| header.revision) + 1;
        Step::Watch(requests::watch_end(before.key, from))
    }

    fn handle_frame(&mut self, frame: pb::WatchResponse) -> Step<Outcome<E>> {
        if frame.canceled && frame.compact_revision == 0 {
            return self.fail(Failure::WatchCanceled(frame.cancel_reason));
        }
        let has_ended = frame.events.iter().any(|event| event.r#type() == EventType::Delete);
        // A deletion does not make this contender first: the deleted key may have belonged to
        // another waiting contender, not to the owner. And if the revision to watch from is
        // compacted, the key may have been deleted since.
        if has_ended || frame.canceled { self.read_queue() } else { Step::Listen }
    }

    fn take_ownership(&mut self, reached: Option<pb::ResponseHeader>) -> Step<Outcome<E>> {
        self.state = State::Over;
        let queue_position = self.queue_position.take();
        Step::Yield(Ok(Ownership {
            key: self.key.clone(),
            rev: queue_position.map_or(0, |queue_position| queue_position.rev),
            lease: self.lease,
            entered: queue_position.and_then(|queue_position| queue_position.entered),
            reached,
        }))
    }

    /// Fails because the key is gone: its lease ended, or a client deleted it.
    fn fail_without_key(&mut self) -> Step<Outcome<E>> {
        self.queue_position = None;
        self.fail(match self.purpose {
            Purpose::Lock => Failure::SessionExpired,
            Purpose::Campaign => Failure::NotLeader,
        })
    }

    fn fail(&mut self, failure: Failure<E>) -> Step<Outcome<E>> {
        self.failure.get_or_insert(failure);
        match self.queue_position {
            Some(queue_position) => {
                self.state = State::Withdrawing;
                Step::Request(requests::withdraw(self.key.clone(), queue_position.rev))
            }
            None => self.end(),
        }
    }

    fn end(&mut self) -> Step<Outcome<E>> {
        self.state = State::Over;
        Step::Yield(Err(self.failure.take().unwrap_or(Failure::Misanswered)))
    }

    /// Panics unless the state waits for the answer to this step, and has what it needs for that.
    fn check_invariants(&self, step: &Step<Outcome<E>>) {
        let Self { state, key, queue_position, .. } = self;
        let is_queued = queue_position.is_some() && key.starts_with(&self.prefix);
        let fits = match (state, step) {
            (State::Entering, Step::Request(_)) => queue_position.is_none(),
            (State::Renewing, Step::Request(_)) => is_queued && self.purpose == Purpose::Campaign,
            (State::Withdrawing, Step::Request(_))
            | (State::Looking, Step::Read(_))
            | (State::Waiting, Step::Watch(_) | Step::Listen) => is_queued,
            (State::Over, Step::Yield(_)) => true,
            _ => false,
        };
        assert!(fits, "the step does not fit {state:?} with {key:?} at {queue_position:?}");
        let has_failed = self.failure.is_some();
        assert_eq!(has_failed, *state == State::Withdrawing, "the failure does not fit {state:?}");
    }
}

impl<E> Procedure<E> for Contender<E> {
    type Yield = Outcome<E>;

    fn handle(&mut self, answer: Answer<E>) -> Step<Outcome<E>> {
        let step = match (self.state, answer) {
            (State::Over, _) => self.end(),
            (_, Answer::ClientGone) => self.fail(Failure::Abandoned),
            // If the key could not be deleted, it is removed when its lease ends.
            (State::Withdrawing, _) => self.end(),
            (_, Answer::Refused(why) | Answer::Unavailable(why)) => {
                self.fail(Failure::Refused(why))
            }
            (State::Granting, Answer::Response(Response::LeaseGrant(granted))) => {
                self.enter(granted.id)
            }
            (State::Entering, Answer::Response(Response::Txn(txn))) => self.handle_entered(txn),
            (State::Renewing, Answer::Response(Response::Txn(txn))) if !txn.succeeded => {
                self.fail_without_key()
            }
            (State::Renewing, Answer::Response(Response::Txn(_))) => self.proceed(),
            (State::Looking, Answer::Read(seen)) => self.handle_queue_read(seen),
            (State::Waiting, Answer::Frame(frame)) => self.handle_frame(frame),
            (State::Waiting, Answer::WatchLost) => self.read_queue(),
            _ => self.fail(Failure::Misanswered),
        };
        if cfg!(debug_assertions) {
            self.check_invariants(&step);
        }
        step
    }
}

/// Returns the position in the queue, and the key as it was if it existed before.
fn parse_entered(txn: pb::TxnResponse) -> Option<(QueuePosition, Option<KeyValue>)> {
    let mut ranges = txn.responses.into_iter().filter_map(|op| match op.response {
        Some(OpResponse::ResponseRange(range)) => Some(range.kvs),
        _ => None,
    });
    let own_key = match txn.succeeded {
        true => None,
        false => Some(ranges.next()?.into_iter().next()?),
    };
    let rev = match &own_key {
        Some(own_key) => own_key.create_revision,
        None => txn.header.as_ref()?.revision,
    };
    let oldest = ranges.next()?.into_iter().next()?;
    let is_first = oldest.create_revision == rev;
    Some((QueuePosition { rev, entered: txn.header, is_first }, own_key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_proto::mvccpb::KeyValue;

    #[test]
    fn only_its_own_key_of_its_own_revision_keeps_a_contender_queued() {
        for (key, create_revision, is_owner) in
            [("a/7", 5, true), ("a/8", 5, false), ("a/7", 6, false)]
        {
            let (mut contender, _) =
                Contender::<()>::begin(Purpose::Lock, &"a".into(), Bytes::new(), 7);
            contender.queue_position =
                Some(QueuePosition { rev: 5, entered: None, is_first: false });
            let kvs = [KeyValue { key: key.into(), create_revision, ..Default::default() }].into();
            let step = contender.handle_queue_read(pb::RangeResponse { kvs, ..Default::default() });
            assert_eq!(matches!(step, Step::Yield(Ok(_))), is_owner, "{key} of {create_revision}");
        }
    }
}
