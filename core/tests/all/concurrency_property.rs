//! Contenders for one name, mixed at random with expiring leases, clients that leave, refused
//! steps, lost watches and compacted history.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::Request;
use quorate_core::concurrency::{Answer, Campaign, Failure, Lock, Procedure, Step};
use quorate_core::error::Refusal;
use quorate_core::ids::StreamId;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::v3electionpb::{CampaignRequest, CampaignResponse};
use quorate_proto::v3lockpb::{LockRequest, LockResponse};

use crate::rng::Rng;
use crate::scripted::Scripted;

const SEEDS: u64 = 30;
const STEPS: usize = 400;
const CONTENDERS: usize = 5;
const TTL: i64 = 9_000;

#[test]
fn lock_holder_is_first_in_the_queue_and_no_contender_starves() {
    let mut seen = Seen::default();
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            world.act();
        }
        world.settle();
        seen.add(&world.seen);
    }
    let counts = [seen.held, seen.waited, seen.expired, seen.left];
    assert!(counts.iter().all(|count| *count > 100), "{seen:?}");
}

/// Counts of events, to check that each kind has occurred.
#[derive(Debug, Default)]
struct Seen {
    held: usize,
    /// Locks held after another contender held.
    waited: usize,
    expired: usize,
    left: usize,
}

impl Seen {
    fn add(&mut self, other: &Self) {
        self.held += other.held;
        self.waited += other.waited;
        self.expired += other.expired;
        self.left += other.left;
    }
}

enum Contending {
    Lock(Lock<Refusal>),
    Campaign(Campaign<Refusal>),
}

/// The key that became first.
type Found = Result<Bytes, Failure<Refusal>>;

impl Contending {
    fn handle(&mut self, answer: Answer<Refusal>) -> Step<Found> {
        match self {
            Self::Lock(lock) => lock.handle(answer).map(held),
            Self::Campaign(campaign) => campaign.handle(answer).map(led),
        }
    }
}

fn held(outcome: Result<LockResponse, Failure<Refusal>>) -> Found {
    outcome.map(|held| held.key)
}

fn led(outcome: Result<CampaignResponse, Failure<Refusal>>) -> Found {
    outcome.map(|led| led.leader.unwrap().key)
}

#[derive(Default)]
struct Contender {
    lease: i64,
    call: Option<(Contending, Step<Found>)>,
    stream: Option<StreamId>,
    has_waited: bool,
}

struct World {
    rng: Rng,
    member: Scripted,
    contenders: Vec<Contender>,
    leases: i64,
    seen: Seen,
}

impl World {
    fn new(seed: u64) -> Self {
        let contenders = (0..CONTENDERS).map(|_| Contender::default()).collect();
        let member = Scripted::led();
        let seen = Seen::default();
        Self { rng: Rng::new(seed), member, contenders, leases: 0, seen }
    }

    fn act(&mut self) {
        let who = self.rng.below(CONTENDERS as u64) as usize;
        match self.rng.below(40) {
            0 => self.end_lease(who),
            1 => self.interrupt(who, Answer::ClientGone),
            2 => self.interrupt(who, Answer::Unavailable(Refusal::LeaderChanged)),
            3 => self.interrupt(who, Answer::WatchLost),
            4 => {
                let (_, revision) = self.line();
                let _ = self
                    .member
                    .call(Request::Compact(pb::CompactionRequest { revision, physical: false }));
            }
            _ if self.contenders[who].call.is_none() => self.begin(who),
            _ => drop(self.go_on(who)),
        }
    }

    fn end_lease(&mut self, who: usize) {
        let id = std::mem::take(&mut self.contenders[who].lease);
        if id != 0 {
            self.member.call(Request::LeaseRevoke(pb::LeaseRevokeRequest { id })).unwrap();
        }
    }

    fn begin(&mut self, who: usize) {
        if self.contenders[who].lease == 0 {
            self.leases += 1;
            let id = self.leases;
            self.member.call(Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl: TTL })).unwrap();
            self.contenders[who].lease = id;
        }
        let name = Bytes::from_static(b"n");
        let lease = self.contenders[who].lease;
        let value = Bytes::from(self.rng.below(3).to_string());
        let (procedure, step) = if self.rng.below(2) == 0 {
            let (lock, step) = Lock::begin(LockRequest { name, lease });
            (Contending::Lock(lock), step.map(held))
        } else {
            let (campaign, step) = Campaign::begin(CampaignRequest { name, lease, value });
            (Contending::Campaign(campaign), step.map(led))
        };
        self.contenders[who].call = Some((procedure, step));
    }

    /// Runs one step. Returns whether there was one to run.
    fn go_on(&mut self, who: usize) -> bool {
        let contender = &mut self.contenders[who];
        let Some((_, step)) = &contender.call else { return false };
        contender.has_waited |= *step == Step::Listen;
        let Some(answer) = self.member.carry_out(step.clone(), &mut contender.stream) else {
            return false;
        };
        self.hand_in(who, answer);
        true
    }

    /// Hands in an interruption instead of an answer, if the step allows that.
    fn interrupt(&mut self, who: usize, answer: Answer<Refusal>) {
        let Some((_, step)) = &self.contenders[who].call else { return };
        let may_come = match answer {
            Answer::WatchLost => matches!(step, Step::Watch(_) | Step::Listen),
            _ => true,
        };
        if may_come {
            self.hand_in(who, answer);
        }
    }

    fn hand_in(&mut self, who: usize, answer: Answer<Refusal>) {
        let Some((procedure, step)) = &mut self.contenders[who].call else { return };
        *step = procedure.handle(answer);
        let Step::Yield(found) = step else { return };
        let found = found.clone();
        self.contenders[who].call = None;
        self.member.close(self.contenders[who].stream.take());
        let has_waited = std::mem::take(&mut self.contenders[who].has_waited);
        match found {
            Ok(key) => {
                assert_eq!(Some(&key), self.line().0.first(), "seed {}", self.rng.seed);
                self.seen.held += 1;
                self.seen.waited += usize::from(has_waited);
                self.let_go(key);
            }
            Err(Failure::SessionExpired | Failure::NotLeader) => self.seen.expired += 1,
            Err(Failure::Abandoned) => self.seen.left += 1,
            Err(Failure::Refused(_)) => {}
            Err(other) => panic!("{other:?}, seed {}", self.rng.seed),
        }
    }

    /// Releases the lock at once, or lets its lease expire.
    fn let_go(&mut self, key: Bytes) {
        if self.rng.below(2) == 0 {
            let delete = pb::DeleteRangeRequest { key, ..pb::DeleteRangeRequest::default() };
            self.member.call(Request::DeleteRange(delete)).unwrap();
        }
    }

    /// Returns the queued keys, oldest first, and the revision.
    fn line(&mut self) -> (Vec<Bytes>, i64) {
        let found = self.member.read_range(&pb::RangeRequest {
            key: Bytes::from_static(b"n/"),
            range_end: Bytes::from_static(b"n0"),
            sort_order: pb::range_request::SortOrder::Ascend.into(),
            sort_target: pb::range_request::SortTarget::Create.into(),
            ..pb::RangeRequest::default()
        });
        let revision = found.header.unwrap().revision;
        (found.kvs.into_iter().map(|kv| kv.key).collect(), revision)
    }

    /// Ends all faults: as holders lose their leases, every contender gets an answer.
    fn settle(&mut self) {
        for _ in 0..=CONTENDERS {
            // Watches that catch up do so between other requests, at their own pace.
            loop {
                self.member.wait(Duration::from_millis(2));
                if !(0..CONTENDERS).any(|who| self.go_on(who)) {
                    break;
                }
            }
            for who in 0..CONTENDERS {
                if self.contenders[who].call.is_none() {
                    self.end_lease(who);
                }
            }
        }
        let waiting = self.contenders.iter().filter(|it| it.call.is_some()).count();
        assert_eq!((waiting, self.line().0), (0, Vec::new()), "seed {}", self.rng.seed);
    }
}
