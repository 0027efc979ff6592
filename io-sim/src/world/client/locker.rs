//! Clients of locks and elections. They run the procedures of `core` as the production shell does:
//! each step is a call or a real watch, and a client may leave at any time.
//!
//! ```text
//!   wake --> lock, campaign, ask or observe --> step --> its answer --> step --> ... --> result
//!        --> holds: give it back, proclaim, campaign again, or let the lease end
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::concurrency::{
    self, Answer, Campaign, Failure, Lock, Observe, Procedure, Proclaim, Step,
};
use quorate_core::error::Refusal;
use quorate_core::ids::StreamId;
use quorate_core::{Request, Response};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request as Op;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ResignRequest,
};
use quorate_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};

use super::{CallId, CallPurpose, ClientId, Observation, Observer, Operation, Outcome, World};
use crate::world::driver::Phase;
use crate::world::factory::Factory;
use crate::world::observe::Verdict;
use crate::world::operations::operator::is_unconfirmed;
use crate::world::plan::Setup;
use crate::world::rng::Rng;
use crate::world::shell_observation::{Leader, ShellObservation};

/// Names of the locks, and of the election. They come after all other keys, and one begins with
/// another.
const LOCKS: [&str; 2] = ["lock", "lock1"];
const ELECTION: Bytes = Bytes::from_static(b"vote");

/// The result of a procedure.
enum ProcedureResult {
    Locked(LockResponse),
    Leads(LeaderKey),
    Left(Bytes),
    Found(LeaderResponse),
    Nothing,
}

type NextStep = Step<Result<ProcedureResult, Failure<Refusal>>>;
type StartedProcedure = (Box<dyn FnMut(Answer<Refusal>) -> NextStep + Send>, NextStep);

/// A procedure under way.
struct Run {
    handle: Box<dyn FnMut(Answer<Refusal>) -> NextStep + Send>,
    /// The first call, if it observes.
    observer: Option<CallId>,
    /// The value that it proclaims.
    value: Bytes,
    /// The request under way.
    request: Option<Request>,
    /// Its key, from its entry into the queue until a deletion fails.
    entered: Option<Bytes>,
    /// The revision of the last answer.
    revision: i64,
    stream: Option<StreamId>,
    is_resting: bool,
    /// A watch that the shell is slow to open.
    delayed: Option<pb::WatchCreateRequest>,
    /// The key that its watch waits for, and the revision that it begins with; 0 is the next one.
    awaited: (Bytes, i64),
    /// Whether the client has left, and the procedure does not know yet.
    is_gone: bool,
}

/// A client of locks and elections.
#[derive(Default)]
pub(crate) struct Locker {
    run: Option<Run>,
    lock: Option<Bytes>,
    leader: Option<LeaderKey>,
    /// The key with which it led last.
    former: Option<LeaderKey>,
    /// The leadership that the procedure just chosen gives up.
    resigning: Option<LeaderKey>,
    /// Keys that a request without an answer may still write.
    doubtful: BTreeSet<Bytes>,
}

/// Gives all procedures one type.
fn begun<T, P>(
    (mut procedure, step): (P, Step<Result<T, Failure<Refusal>>>),
    done: impl Fn(T) -> ProcedureResult + Send + 'static,
) -> StartedProcedure
where
    P: Procedure<Refusal, Yield = Result<T, Failure<Refusal>>> + Send + 'static,
{
    let step = step.map(|result| result.map(&done));
    (Box::new(move |answer| procedure.handle(answer).map(|result| result.map(&done))), step)
}

fn proclaim(leader: LeaderKey, value: Bytes) -> StartedProcedure {
    let request = ProclaimRequest { leader: Some(leader.clone()), value };
    begun(Proclaim::begin(request), move |_| ProcedureResult::Leads(leader.clone()))
}

fn observe() -> StartedProcedure {
    let (mut observe, step) = Observe::begin(&LeaderRequest { name: ELECTION });
    let found = |leader| Ok(ProcedureResult::Found(leader));
    (Box::new(move |answer| observe.handle(answer).map(found)), step.map(found))
}

impl Locker {
    /// The locker with this number, if there are locks in this run.
    pub(super) fn new(setup: &[Setup], number: usize) -> Option<Self> {
        (setup.contains(&Setup::Locks {}) && number % 4 != 3).then(Self::default)
    }

    /// Whether it waits for another client's key to end.
    pub(crate) fn is_waiting(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.observer.is_none() && run.stream.is_some())
    }

    /// Gives up a leadership. Only the end of the present one leaves no key behind.
    fn resign(&mut self, leader: LeaderKey, is_present: bool) -> StartedProcedure {
        self.resigning = Some(leader.clone());
        let key = leader.key.clone();
        let done = move |_| {
            if is_present { ProcedureResult::Left(key.clone()) } else { ProcedureResult::Nothing }
        };
        begun(concurrency::resign(ResignRequest { leader: Some(leader) }), done)
    }

    /// The next procedure, if one is due, and whether it observes.
    fn choose(
        &mut self,
        lease: i64,
        value: Bytes,
        rng: &mut Rng,
    ) -> Option<(StartedProcedure, bool)> {
        let campaign = |value| {
            let request = CampaignRequest { name: ELECTION, lease, value };
            begun(Campaign::begin(request), |it| {
                ProcedureResult::Leads(it.leader.unwrap_or_default())
            })
        };
        let next = match (self.lock.take(), self.leader.take(), rng.below(8)) {
            // The lease will end it.
            (Some(_), _, 0 | 1) | (_, Some(_), 0) => return None,
            (Some(key), _, 2..5) => {
                let unlock = concurrency::unlock(UnlockRequest { key: key.clone() });
                begun(unlock, move |_| ProcedureResult::Left(key.clone()))
            }
            (_, Some(leader), 1..4) => {
                self.former = Some(leader.clone());
                self.resign(leader, true)
            }
            // As a client does that repeats a resignation without an answer.
            (_, Some(_), 7) if rng.below(2) == 0 => self.resign(self.former.clone()?, false),
            (_, Some(leader), 4 | 5) => proclaim(leader, value),
            (_, Some(_), 6) | (None, None, 3..6) => campaign(value),
            (_, Some(_), _) => proclaim(self.former.clone()?, value),
            (None, None, 0..3) => {
                let name = Bytes::from_static(rng.pick(&LOCKS).as_bytes());
                begun(Lock::begin(LockRequest { name, lease }), ProcedureResult::Locked)
            }
            (None, None, 6) => begun(
                concurrency::leader(&LeaderRequest { name: ELECTION }),
                ProcedureResult::Found,
            ),
            (None, None, _) => return Some((observe(), true)),
            (lock, None, _) => {
                self.lock = lock;
                return None;
            }
        };
        Some((next, false))
    }

    /// Notes the outcome of a call, and returns what its procedure learns.
    fn learn(&mut self, outcome: Outcome) -> Option<Answer<Refusal>> {
        let run = self.run.as_mut()?;
        if let Some(Request::Txn(txn)) = run.request.take() {
            let key = txn.compare.first().map(|compare| compare.key.clone()).unwrap_or_default();
            let first = txn.success.first().and_then(|op| op.request.as_ref());
            match (&outcome, first) {
                // Only the entry has a second branch.
                (Outcome::Response(_), _) if !txn.failure.is_empty() => run.entered = Some(key),
                (Outcome::Response(_), _) => {}
                (_, Some(Op::RequestDeleteRange(_))) => run.entered = None,
                _ => self.doubtful.extend(is_unconfirmed(&outcome).then_some(key)),
            }
        }
        let header = match &outcome {
            Outcome::Range(range) => range.header,
            Outcome::Response(Response::Txn(txn)) => txn.header,
            _ => None,
        };
        run.revision = header.map_or(run.revision, |header| header.revision);
        Some(match outcome {
            Outcome::Range(range) => Answer::Read(range),
            Outcome::Response(response) => Answer::Response(response),
            Outcome::Refused(refusal) if !is_unconfirmed(&outcome) => Answer::Refused(refusal),
            Outcome::Refused(refusal) => Answer::Unavailable(refusal),
            Outcome::Unknown => Answer::Unavailable(Refusal::Timeout),
        })
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    fn locker(&mut self, client: usize) -> Option<&mut Locker> {
        let number = self.clients.lease_client_of(client)?;
        self.clients.lease_clients[number].locker.as_mut()
    }

    /// A lease client does what is due for its lock or election.
    pub(super) fn go_on_locking(&mut self, client: usize, number: usize) {
        let lease_client = &mut self.clients.lease_clients[number];
        let rng = &mut self.clients.rng[client];
        let Some(locker) = &mut lease_client.locker else { return };
        if let Some(run) = &mut locker.run {
            let leaves = rng.below(6) == 0;
            if std::mem::take(&mut run.is_resting) {
                self.hand_in(client, Answer::Rested);
            } else if let Some(create) = run.delayed.take() {
                self.open_watch(client, number, create);
            } else if leaves && run.stream.is_some() {
                self.hand_in(client, Answer::ClientGone);
            } else {
                run.is_gone |= leaves;
            }
            return;
        }
        // A lease that the procedure grants lasts a minute: an operator has to end it.
        let needs_lease = self.plan.shape.upkeep_ms > 0 && rng.below(16) == 0;
        if lease_client.lease == 0 && !needs_lease {
            return;
        }
        let lease = if needs_lease { 0 } else { lease_client.lease };
        let call = CallId(self.clients.last_call + 1);
        let value = Bytes::from(format!("v{}", call.0));
        let Some(((handle, step), observes)) = locker.choose(lease, value.clone(), rng) else {
            return;
        };
        let observer = observes.then_some(call);
        let request = None;
        let entered = None;
        let stream = None;
        let revision = 0;
        let is_resting = false;
        let is_gone = false;
        locker.run = Some(Run {
            handle,
            observer,
            value,
            request,
            entered,
            revision,
            stream,
            is_resting,
            delayed: None,
            awaited: Default::default(),
            is_gone,
        });
        let leaves = rng.below(10) == 0;
        if let Some(LeaderKey { key, rev: created, .. }) = &locker.resigning.take() {
            self.tell_shell(&ShellObservation::Resigning { call, key, created: *created });
        }
        self.take_step(client, step);
        if let Some(run) = self.locker(client).and_then(|locker| locker.run.as_mut()) {
            run.is_gone = leaves;
        }
    }

    pub(super) fn lock_concluded(&mut self, client: usize, outcome: Outcome) {
        if let Outcome::Response(Response::LeaseGrant(grant)) = &outcome {
            self.clients.long_leases.insert(grant.id);
        }
        if let Some(answer) = self.locker(client).and_then(|locker| locker.learn(outcome)) {
            self.hand_in(client, answer);
        }
    }

    /// A frame arrives on a stream, or the stream ends.
    pub(super) fn listen(&mut self, client: usize, on: StreamId, frame: Option<pb::WatchResponse>) {
        let run = self.locker(client).and_then(|locker| locker.run.as_ref());
        let Some(run) = run.filter(|run| run.stream == Some(on)) else { return };
        let created =
            frame.as_ref().filter(|it| it.created && !it.canceled).and_then(|it| it.header);
        if let (Some(header), Some(key)) = (created, run.entered.clone()) {
            let (before, from) = run.awaited.clone();
            let from = if from == 0 { header.revision + 1 } else { from };
            self.tell_shell(&ShellObservation::Waiting { key: &key, before: &before, from });
        }
        let mut events = frame.iter().flat_map(|it| &it.events);
        let has_ended = events.any(|event| event.r#type() == EventType::Delete);
        self.hand_in(client, frame.map_or(Answer::WatchLost, Answer::Frame));
        let run = self.locker(client).and_then(|locker| locker.run.as_ref());
        if has_ended && run.is_some_and(|run| run.stream == Some(on)) {
            let what = format!("client {client} has seen the end of a key, but still waits for it");
            self.object(Verdict::Correctness, "locks", what);
        }
    }

    fn hand_in(&mut self, client: usize, answer: Answer<Refusal>) {
        let Some(run) = self.locker(client).and_then(|locker| locker.run.as_mut()) else { return };
        if run.observer.is_some() && answer == Answer::ClientGone {
            return self.end_run(client);
        }
        let step = (run.handle)(answer);
        self.take_step(client, step);
    }

    fn take_step(&mut self, client: usize, step: NextStep) {
        let Some(number) = self.clients.lease_client_of(client) else { return };
        let node = self.clients.lease_clients[number].node;
        if !matches!(step, Step::Listen | Step::Yield(_)) {
            self.close_watch(client);
        }
        let is_slow = self.phase == Phase::Faults && self.clients.rng[client].below(3) == 0;
        let Some(run) = self.locker(client).and_then(|locker| locker.run.as_mut()) else { return };
        let operation = match step {
            Step::Yield(result) => return self.take_result(client, result.ok()),
            _ if std::mem::take(&mut run.is_gone) => {
                return self.hand_in(client, Answer::ClientGone);
            }
            Step::Request(request) => Operation::Request(run.request.insert(request).clone()),
            Step::Read(range) => Operation::Range(range),
            Step::Watch(create) if is_slow => return run.delayed = Some(create),
            Step::Watch(create) => return self.open_watch(client, number, create),
            Step::Listen => return,
            Step::Rest(_) => return run.is_resting = true,
        };
        self.next_call();
        self.call(client, node, CallPurpose::Lock, operation);
    }

    fn open_watch(&mut self, client: usize, number: usize, create: pb::WatchCreateRequest) {
        let node = self.clients.lease_clients[number].node;
        let awaited = (create.key.clone(), create.start_revision);
        let stream = self.open_stream_at(client, node, RequestUnion::CreateRequest(create));
        if let Some(run) = self.locker(client).and_then(|locker| locker.run.as_mut()) {
            run.stream = Some(stream);
            run.awaited = awaited;
        }
    }

    fn close_watch(&mut self, client: usize) {
        let run = self.locker(client).and_then(|locker| locker.run.as_mut());
        if let Some(stream) = run.and_then(|run| run.stream.take()) {
            self.leave(client, stream);
        }
    }

    fn end_run(&mut self, client: usize) {
        self.close_watch(client);
        self.locker(client).into_iter().for_each(|locker| locker.run = None);
    }

    /// Reports what a client was told; `None` for a failure.
    fn take_result(&mut self, client: usize, done: Option<ProcedureResult>) {
        let Some(Locker { run: Some(run), lock, leader, doubtful, .. }) = self.locker(client)
        else {
            return;
        };
        let id = ClientId(client as u32);
        let observer = run.observer;
        match done.or(run.entered.take().map(ProcedureResult::Left)) {
            Some(ProcedureResult::Locked(LockResponse { key, header })) => {
                *lock = Some(key.clone());
                let revision = header.map_or(0, |header| header.revision);
                self.count_fired("locked");
                self.tell(&Observation::Locked { client: id, key, revision });
            }
            Some(ProcedureResult::Leads(own)) => {
                let key = own.key.clone();
                let created = own.rev;
                let value = (!doubtful.contains(&key)).then(|| run.value.clone());
                let leadership =
                    Leader { key, created, value, revisions: [run.revision; 2], observer };
                *leader = Some(own);
                self.count_fired("elected");
                self.tell_shell(&ShellObservation::Led(&leadership));
            }
            Some(ProcedureResult::Found(LeaderResponse { header, kv })) => {
                let kv = kv.unwrap_or_default();
                let header = header.unwrap_or_default();
                let first = if observer.is_some() { kv.mod_revision } else { header.revision };
                let created = kv.create_revision;
                let revisions = [first, header.revision];
                let leadership =
                    Leader { key: kv.key, created, value: Some(kv.value), revisions, observer };
                self.tell_shell(&ShellObservation::Led(&leadership));
            }
            Some(ProcedureResult::Left(key)) if !doubtful.contains(&key) => {
                self.tell_shell(&ShellObservation::Left { client: id, key: &key });
            }
            Some(ProcedureResult::Left(_) | ProcedureResult::Nothing) | None => {}
        }
        match observer {
            Some(_) => self.hand_in(client, Answer::Taken),
            None => self.end_run(client),
        }
    }
}
