//! Clients that take locks, as `Lock.Lock` does: with the procedure of `core`, and a lease that may
//! end while they wait.
//!
//! ```text
//!   wake --> begin, or the next step of the procedure --> a call --> its answer --> ...
//!        --> is the key of the one before it still there? it is: ask again at the next wake
//!        --> holds the lock: give it back, or let the lease end
//! ```
//!
//! A client that gets no answer forgets the lock. Its key stays until the lease ends.

use bytes::Bytes;
use quorate_core::concurrency::{Answer, Failure, Lock, Procedure, Step, unlock};
use quorate_core::error::Refusal;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::mvccpb::{Event, KeyValue, event::EventType};
use quorate_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};

use super::{CallPurpose, ClientId, Observation, Observer, Operation, Outcome, World};
use crate::world::node::Build;
use crate::world::rng::{Purpose, Rng, per_mille};

/// Part of the runs with locks.
const RUNS: u32 = per_mille(250);
/// Number of locks. Their names come after all other keys.
const LOCKS: u64 = 2;

type Next = Step<Result<LockResponse, Failure<Refusal>>>;

/// What a client does about a lock.
#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// It waits for the answer to a call.
    Asking(Lock<Refusal>),
    /// It waits for the end of another client's key.
    Waiting(Lock<Refusal>, Bytes),
    /// It waits to hear whether that key is still there.
    Looking(Lock<Refusal>, Bytes),
    /// It holds the lock with this key.
    Holding(Bytes),
    /// It gives the lock back.
    Leaving,
}

/// A client that takes locks.
#[derive(Debug, Default)]
pub(in crate::world) struct Locker {
    stage: Stage,
}

impl Locker {
    /// The locker with this number, if there are locks in this run.
    pub(super) fn new(seed: u64, number: usize) -> Option<Self> {
        let has_locks = Rng::new(seed, Purpose::Lock, 0).hits(RUNS);
        (has_locks && number.is_multiple_of(2)).then(Self::default)
    }

    /// The next call, if one is due.
    fn go_on(&mut self, lease: i64, rng: &mut Rng) -> Option<Operation> {
        let (stage, operation) = match std::mem::take(&mut self.stage) {
            Stage::Idle if lease != 0 && rng.below(2) == 0 => {
                let name = Bytes::from(format!("lock{}", rng.below(LOCKS)));
                let (lock, step) = Lock::begin(LockRequest { name, lease });
                return self.take_step(lock, step).0;
            }
            Stage::Waiting(lock, key) => {
                let range = pb::RangeRequest { key: key.clone(), ..pb::RangeRequest::default() };
                (Stage::Looking(lock, key), Some(Operation::Range(range)))
            }
            Stage::Holding(key) => match rng.below(4) {
                // The lease will end it.
                0 => (Stage::Idle, None),
                1 => {
                    let (_, step) = unlock::<Refusal>(UnlockRequest { key });
                    let Step::Request(request) = step else { return None };
                    (Stage::Leaving, Some(Operation::Request(request)))
                }
                _ => (Stage::Holding(key), None),
            },
            stage => (stage, None),
        };
        self.stage = stage;
        operation
    }

    /// Executes a step. Returns the call to make, or the lock that it holds now.
    fn take_step(
        &mut self,
        lock: Lock<Refusal>,
        step: Next,
    ) -> (Option<Operation>, Option<LockResponse>) {
        match step {
            Step::Request(request) => {
                self.stage = Stage::Asking(lock);
                (Some(Operation::Request(request)), None)
            }
            Step::Read(range) => {
                self.stage = Stage::Asking(lock);
                (Some(Operation::Range(range)), None)
            }
            Step::Watch(watch) => {
                self.stage = Stage::Waiting(lock, watch.key);
                (None, None)
            }
            Step::Yield(Ok(held)) => {
                self.stage = Stage::Holding(held.key.clone());
                (None, Some(held))
            }
            Step::Yield(Err(_)) | Step::Listen | Step::Rest(_) => (None, None),
        }
    }

    /// Handles the answer to its call.
    fn learn(&mut self, outcome: Outcome) -> (Option<Operation>, Option<LockResponse>) {
        let (mut lock, answer) = match std::mem::take(&mut self.stage) {
            Stage::Asking(lock) => match answer(outcome) {
                Some(answer) => (lock, answer),
                None => return (None, None),
            },
            Stage::Looking(lock, key) => match outcome {
                Outcome::Range(range) if range.kvs.is_empty() => (lock, Answer::Frame(ended(key))),
                _ => {
                    self.stage = Stage::Waiting(lock, key);
                    return (None, None);
                }
            },
            _ => return (None, None),
        };
        let step = lock.handle(answer);
        self.take_step(lock, step)
    }
}

/// What the procedure learns from an outcome; `None` if the client learned nothing.
fn answer(outcome: Outcome) -> Option<Answer<Refusal>> {
    match outcome {
        Outcome::Range(range) => Some(Answer::Read(range)),
        Outcome::Response(response) => Some(Answer::Response(response)),
        Outcome::Refused(refusal) => Some(Answer::Refused(refusal)),
        Outcome::Unknown => None,
    }
}

/// The frame of a watch on a key that was deleted.
fn ended(key: Bytes) -> pb::WatchResponse {
    let kv = Some(KeyValue { key, ..KeyValue::default() });
    let event = Event { r#type: EventType::Delete.into(), kv, prev_kv: None };
    pb::WatchResponse { events: vec![event], ..pb::WatchResponse::default() }
}

impl<B: Build, O: Observer> World<B, O> {
    /// A lease client does what is due for its lock.
    pub(super) fn go_on_locking(&mut self, client: usize, number: usize) {
        let lease_client = &mut self.clients.lease_clients[number];
        let Some(locker) = &mut lease_client.locker else { return };
        let operation = locker.go_on(lease_client.lease, &mut self.clients.rng[client]);
        self.ask_for_lock(client, number, operation);
    }

    pub(super) fn lock_concluded(&mut self, client: usize, outcome: Outcome) {
        let Some(number) = self.clients.lease_client_of(client) else { return };
        let Some(locker) = &mut self.clients.lease_clients[number].locker else { return };
        let (operation, held) = locker.learn(outcome);
        if let Some(LockResponse { key, header }) = held {
            let revision = header.map_or(0, |header| header.revision);
            self.count_fired("locked");
            self.tell(&Observation::Locked { client: ClientId(client as u32), key, revision });
        }
        self.ask_for_lock(client, number, operation);
    }

    fn ask_for_lock(&mut self, client: usize, number: usize, operation: Option<Operation>) {
        if let Some(operation) = operation {
            let node = self.clients.lease_clients[number].node;
            self.next_call();
            self.call(client, node, CallPurpose::Lock, operation);
        }
    }
}
