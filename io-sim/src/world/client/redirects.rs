//! Unfit members send clients away, and these react as etcd's client does.
//!
//! ```text
//!   call --> unfit member --refused--> pause --> the same request, at the next endpoint
//! ```
//!
//! This holds for workers, watchers and renewals, with [`Setup::EtcdClients`]. Every third client
//! has one endpoint for each call. Oracles see each attempt as a call, and a refused one must have
//! no effect.

use quorate_core::Request;
use quorate_core::error::Refusal;
use quorate_core::ids::{StreamId, Token};
use quorate_core::member::{Note, StateInput};
use quorate_core::redirects::{self, Attempt, Kind};
use quorate_core::time::Duration;
use quorate_proto::etcdserverpb::WatchResponse;

use super::{CallPurpose, OpenCall, ToClient, ToMember};
use crate::world::driver::{Event, MILLISECOND, World};
use crate::world::factory::Factory;
use crate::world::observe::{CallId, Observer, Operation, Outcome, Verdict};
use crate::world::plan::Setup;
use crate::world::queue::Class;
use crate::world::shell_observation::ShellObservation;

/// The pause of etcd's client between two attempts, and the most attempts that it makes.
const PAUSE: u64 = 25 * MILLISECOND;
const ATTEMPTS_MAX: u32 = 100;

/// The attempts of one call, which share its deadline.
#[derive(Clone, Copy)]
pub(in crate::world) struct Attempts {
    pub(super) first: CallId,
    pub(super) count: u32,
    pub(super) gives_up_at: u64,
}

/// The kind of a call that needs the cluster.
fn kind_of(operation: &Operation) -> Option<Kind> {
    match (operation.is_serializable(), operation) {
        (Some(true), _) => None,
        (Some(false), _) => Some(Kind::Read),
        (None, Operation::Request(request)) => match request {
            Request::LeaseKeepAlive(_) => Some(Kind::Renewals),
            Request::Put(_) | Request::DeleteRange(_) | Request::Txn(_) => Some(Kind::Write),
            Request::LeaseGrant(_) | Request::LeaseRevoke(_) => Some(Kind::Write),
            _ => None,
        },
        (None, Operation::Range(_)) => None,
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    fn has_etcd_clients(&self) -> bool {
        self.setup.contains(&Setup::EtcdClients {})
    }

    pub(in crate::world) fn follow_fitness(&mut self, node: usize, note: &Note) {
        let Note::Fitness { unfit, .. } = *note else { return };
        let clock = self.nodes[node].clock.local(self.now());
        self.clients.redirects.entry(node).or_default().handle_fitness(clock, unfit);
    }

    /// Returns a client's message, unless its member sends it away.
    pub(super) fn screen(
        &mut self,
        client: usize,
        node: usize,
        message: ToMember,
    ) -> Option<ToMember> {
        let Some((attempt, fingerprint)) = self.attempt_of(client, node, &message) else {
            return Some(message);
        };
        let redirects = self.clients.redirects.entry(node).or_default();
        if redirects.handle_attempt(attempt, fingerprint) == redirects::Verdict::Admit {
            match message {
                ToMember::Call(call, _) => {
                    let open = self.clients.calls.get_mut(&call)?;
                    open.admitted = Some(attempt);
                    if open.attempts.count == 1 {
                        let member = self.nodes[node].id();
                        self.tell_shell(&ShellObservation::FirstAttemptAdmitted { member, call });
                    }
                }
                ToMember::Open(id, _) => {
                    self.clients.streams.get_mut(&id)?.admitted = Some(attempt)
                }
                ToMember::Watch(..) | ToMember::Close(_) => {}
            }
            return Some(message);
        }
        self.count_fired("sent-away");
        match message {
            ToMember::Call(call, operation) => {
                self.send_down(node, client, ToClient::SentAway(call, Box::new(operation)));
            }
            other => self.turn_down(node, client, &other, Outcome::Unknown),
        }
        None
    }

    /// Returns the attempt that this message begins, with its fingerprint.
    fn attempt_of(&self, client: usize, node: usize, message: &ToMember) -> Option<(Attempt, u64)> {
        let (kind, timeout, fingerprint) = match message {
            _ if !self.has_etcd_clients() => return None,
            // A paused process refuses nothing, and must not read a clock that is set back later.
            _ if self.resumes_at(node).is_some() => return None,
            ToMember::Call(call, operation) => {
                let OpenCall { purpose, attempts, .. } = self.clients.calls.get(call)?;
                matches!(purpose, CallPurpose::Planned(..) | CallPurpose::Lease).then_some(())?;
                let left = Duration::from_nanos(attempts.gives_up_at.saturating_sub(self.now()));
                (kind_of(operation)?, Some(left), attempts.first.0)
            }
            ToMember::Open(..) if self.clients.watcher_of(client).is_some() => {
                (Kind::Watch, None, 0)
            }
            _ => return None,
        };
        let at = self.nodes[node].clock.local(self.now());
        Some((Attempt { connection: client as u64, kind, at, timeout }, fingerprint))
    }

    pub(super) fn pause_before_repeat(&mut self, call: CallId, operation: Box<Operation>) {
        self.queue.push(self.now() + PAUSE, Class::Client, Event::Repeat(call, operation));
    }

    pub(in crate::world) fn repeat(&mut self, call: CallId, operation: Operation) {
        let Some(open) = self.close_call(call, &Outcome::Refused(Refusal::Unhealthy)) else {
            return;
        };
        let OpenCall { client, node, purpose, attempts, .. } = open;
        let has_one_endpoint = client % 3 == 0;
        if has_one_endpoint && attempts.count == ATTEMPTS_MAX {
            let what = format!("call {} has one endpoint, which never admits it", attempts.first.0);
            self.object(Verdict::Liveness, "fitness", what);
        }
        let node = if has_one_endpoint { node } else { self.next_node(node) };
        self.next_call();
        let attempts = Attempts { count: attempts.count + 1, ..attempts };
        self.attempt(client, node, purpose, operation, attempts);
    }

    /// An unfit member ends calls and streams that it has admitted.
    pub(in crate::world) fn end_admitted(&mut self, node: usize) {
        let (clock, clients) = (self.nodes[node].clock.local(self.now()), &mut self.clients);
        let redirects = clients.redirects.get_mut(&node);
        let Some(redirects) = redirects.filter(|it| it.unfit_since(Kind::Watch).is_some()) else {
            return;
        };
        let mut ends = |at: usize, admitted: &mut Option<Attempt>| {
            let ends = |attempt: &mut Attempt| match attempt.kind {
                Kind::Renewals => redirects.ends_renewals(clock, *attempt, attempt.at),
                _ => redirects.ends(clock, *attempt),
            };
            at == node && admitted.take_if(ends).is_some()
        };
        let (calls, streams) = (clients.calls.iter_mut(), clients.streams.iter_mut());
        let calls: Vec<_> =
            calls.filter_map(|(id, it)| ends(it.node, &mut it.admitted).then_some(*id)).collect();
        let streams: Vec<_> =
            streams.filter_map(|(id, it)| ends(it.node, &mut it.admitted).then_some(*id)).collect();
        for call in calls {
            self.end_at_member(call);
            self.answer(node, call, Outcome::Unknown);
        }
        for stream in streams {
            self.clients.streams.entry(stream).and_modify(|open| open.is_sent_away = true);
            self.give_state(node, StateInput::StreamSentAway { stream });
        }
    }

    /// Whether this is the last frame of a stream that is sent away.
    pub(in crate::world) fn is_end_of_stay(&self, stream: StreamId, frame: &WatchResponse) -> bool {
        let is_last = frame.canceled && !frame.created && frame.watch_id == -1;
        is_last && self.clients.streams.get(&stream).is_some_and(|open| open.is_sent_away)
    }

    /// Ends a stream with an error, after the frames that are on their way.
    pub(in crate::world) fn end_stream(&mut self, node: usize, stream: StreamId) {
        self.pass_on(node, stream, ToClient::Broken(stream));
        self.close_at_member(node, stream);
    }

    /// Tells a member's state the deadline that a call carries.
    pub(super) fn tell_deadline(&mut self, node: usize, call: CallId) {
        let Some(open) = self.clients.calls.get(&call) else { return };
        let is_workers = matches!(open.purpose, CallPurpose::Planned(..));
        if !is_workers || !self.has_etcd_clients() || !self.nodes[node].config.expires_proposals {
            return;
        }
        let at = self.nodes[node].clock.local(open.attempts.gives_up_at);
        self.give_state(node, StateInput::Deadline { token: Token(call.0), at });
    }

    /// Tells a member's state that a call has ended. The shell needs no message for that, because
    /// each call carries its deadline.
    pub(super) fn end_at_member(&mut self, call: CallId) {
        let Some(&OpenCall { node, .. }) = self.clients.calls.get(&call) else { return };
        self.finish_call(node, call, &Outcome::Unknown);
        if self.has_etcd_clients() && self.nodes[node].is_up() {
            self.give_state(node, StateInput::CallEnded { token: Token(call.0) });
        }
    }
}
