//! The end of a run: a cluster without faults and load gets one call at a time, and then none.
//!
//! This phase is called the "calm". A cluster is "at rest" when nothing is under way in it. A turn
//! is one pass of a state machine over its waiting inputs.
//!
//! ```text
//!   at rest --Calm--> a call, its response, the next call ... --> at rest --AtRest--> silence
//! ```
//!
//! Retries and timeouts hide a lost message or a forgotten step as long as faults explain every
//! delay. Here nothing explains a delay, so the oracles `prompt` and `rest` can be exact. In some
//! runs, the first call moves leadership.
//!
//! A run skips this part if its network is slow enough to cause elections, if it still has
//! leases or planned calls, or if its leader keeps so few entries that a follower needs a snapshot.

use quorate_core::Request;
use quorate_core::config::AutoCompaction;
use quorate_core::ids::LogIndex;
use quorate_core::member::{ApplyRules, Config, MemberKind};
use quorate_core::time::Duration;
use quorate_proto::etcdserverpb as pb;

use super::liveness_checks::TIMEOUT;
use crate::world::client::{CallPurpose, Worker, request};
use crate::world::disk::SYNC_MAX;
use crate::world::driver::{MILLISECOND, Phase, SECOND, World};
use crate::world::factory::Factory;
use crate::world::faults::leadership::LeadershipTrials;
use crate::world::network::latency_max;
use crate::world::observe::{Observer, Operation, Verdict};
use crate::world::plan::Setup;
use crate::world::shell_observation::{Rest, ShellObservation};

/// Messages between members that one call may wait for. The longest way is that of a renewal at a
/// follower: question, read barrier and back, an entry that clears a checkpoint and back, answer.
/// An earlier append and its acknowledgement may be ahead of that entry.
const PEER_MESSAGES_MAX: u64 = 8;
/// Syncs that one call may wait for: of the entry at the leader and at a follower, and of the
/// commit index of a membership change. Each may find another sync under way.
const SYNCS_MAX: u64 = 6;
/// Turns of state machines that one call may wait for: two for each message.
const TURNS_MAX: u64 = 2 * (PEER_MESSAGES_MAX + 2);
/// The most that the shell adds to a turn once faults are over, besides the plan's `step_us`.
const TURN_DELAY_MAX: u64 = 5 * MILLISECOND;
/// The longest that a run waits for an automatic compaction.
const COMPACTION_WAIT_MAX: u64 = 55 * SECOND;
/// The lease of the calls. No client chooses its ID.
const LEASE: i64 = 0xca1_0000_0000;
/// The clock rate without drift, in parts per million.
const MILLION: u64 = 1_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// Requests from the time of the faults may still be under way.
    #[default]
    Waiting,
    /// The call that moves leadership is under way.
    Moving,
    /// That call has ended at this time.
    Moved(u64),
    /// The call of this number is under way.
    Calling(usize),
    /// The last call has ended at this time.
    Called(u64),
    /// No client has called since this time.
    Silent(u64),
    /// A follower needs a snapshot, so its calls may take any time.
    Abandoned,
}

/// The progress of the last part of a run, which has neither faults nor load.
#[derive(Debug, Default)]
pub(crate) struct QuietPhase {
    stage: Stage,
    pub(crate) trials: LeadershipTrials,
    /// When a request could last get lost: before the quorum had a leader, or by a snapshot.
    pub(crate) disturbed_at: u64,
    /// When a member last changed its role.
    pub(crate) role_changed_at: u64,
    /// When a member last gave a batch to its store.
    pub(crate) stored_at: u64,
    /// The size of all stores when the silence began.
    stored_bytes: u64,
}

impl QuietPhase {
    /// Whether the operator must leave the cluster alone.
    pub(crate) fn has_begun(&self) -> bool {
        self.stage != Stage::Waiting
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// The largest drift of a clock, in parts per million.
    fn drift_ppm(&self) -> u64 {
        let drifts =
            self.surviving_members().map(|node| self.nodes[node].clock.drift_ppm().unsigned_abs());
        drifts.max().unwrap_or(0).into()
    }

    /// How many nanoseconds of simulator time `span` lasts on the slowest clock.
    pub(crate) fn longest(&self, span: Duration) -> u64 {
        span.as_micros() as u64 * MILLION / (MILLION - self.drift_ppm()) * 1_000
    }

    /// How many nanoseconds of simulator time `span` lasts on the fastest clock.
    pub(crate) fn shortest(&self, span: Duration) -> u64 {
        span.as_micros() as u64 * MILLION / (MILLION + self.drift_ppm()) * 1_000
    }

    pub(crate) fn leader_config(&self) -> &Config {
        &self.nodes[self.leader().unwrap_or(0)].config
    }

    /// The time that a call may take, in nanoseconds.
    pub(crate) fn response_time_max(&self) -> u64 {
        let profile = &self.plan.fault_profile;
        2 * latency_max(profile.client_us)
            + PEER_MESSAGES_MAX * latency_max(profile.peer_us)
            + SYNCS_MAX * SYNC_MAX
            + TURNS_MAX * (TURN_DELAY_MAX + profile.step_us * 1_000)
    }

    /// Whether each heartbeat arrives and is answered in time, however slow its messages.
    fn is_leader_steady(&self) -> bool {
        let config = self.leader_config();
        let one_way = latency_max(self.plan.fault_profile.peer_us) + SYNC_MAX + TURN_DELAY_MAX;
        let may_suspect = config.has_fast_failover
            && self.longest(config.heartbeat_interval) + one_way
                >= self.shortest(3 * config.heartbeat_interval);
        !may_suspect
            && self.longest(2 * config.heartbeat_interval) + 2 * one_way
                < self.shortest(config.election_timeout)
    }

    /// The time in which the leader compacts a revision by itself, if the run waits for that. The
    /// revision is old enough after a period, and the next compaction follows within another one.
    /// The leader checks ten times in a period, but at most ten times in a second, and each of the
    /// two steps may be late by two checks.
    pub(crate) fn compaction_time(&self) -> Option<u64> {
        let AutoCompaction::Periodic(period) = self.leader_config().auto_compaction else {
            return None;
        };
        let period = period.min(Duration::from_nanos(COMPACTION_WAIT_MAX));
        let check_interval = period.max(Duration::from_secs(1)) / 10;
        let time = self.longest(2 * period + 4 * check_interval) + self.response_time_max();
        (time <= COMPACTION_WAIT_MAX).then_some(time)
    }

    /// Whether a leader that was elected at `since` may not know the state of its followers yet. It
    /// learns that at its next tick.
    fn is_leader_new(&self, since: u64) -> bool {
        let tick = self.longest(self.leader_config().heartbeat_interval);
        self.now() < since + self.response_time_max() + tick
    }

    /// Whether the run must keep waiting in the current stage.
    pub(crate) fn awaits_calm(&self) -> bool {
        let now = self.now();
        let config = self.leader_config();
        match self.calm.stage {
            Stage::Waiting => {
                let since = self.calm.disturbed_at.max(self.etcd.forgotten_at());
                now < since.saturating_add(self.longest(config.write_timeout()))
                    && self.is_leader_steady()
            }
            Stage::Moving | Stage::Calling(_) => true,
            Stage::Moved(at) => self.is_leader_new(at),
            Stage::Called(at) => {
                let mut views =
                    self.surviving_members().filter_map(|node| self.nodes[node].view.as_ref());
                self.compaction_time().is_some_and(|time| now < at + time)
                    && views.any(|view| view.kv().compacted() < view.kv().revision())
            }
            // Any election would have begun by then, and each follower has reported.
            Stage::Silent(since) => {
                let silence = self.longest(2 * config.election_timeout + Duration::from_secs(1));
                now < since.max(self.calm.stored_at) + self.response_time_max() + silence
            }
            Stage::Abandoned => false,
        }
    }

    /// Abandons the calm if a leader compacts its log up to `index` while a follower still lacks
    /// some of those entries.
    pub(crate) fn note_cut(&mut self, node: usize, index: LogIndex) {
        let lacks = |other: usize| other != node && self.nodes[other].acknowledged < index;
        if !matches!(self.calm.stage, Stage::Waiting | Stage::Silent(_))
            && self.nodes[node].role.is_leader
            && self.surviving_members().any(lacks)
        {
            self.calm.stage = Stage::Abandoned;
            self.tell_shell(&ShellObservation::Calm { quorum: &[], within: Duration::ZERO });
        }
    }

    /// Begins the next stage in a cluster that is at rest. Returns false if none is left.
    pub(crate) fn advance_calm(&mut self) -> bool {
        let now = self.now();
        let mut workers = self.clients.workers.iter();
        let is_busy = self.has_leases() || workers.any(Worker::has_planned_calls);
        let stage = self.calm.stage;
        match stage {
            Stage::Silent(since) => {
                // A compaction in tiny steps may take minutes, but it makes a store smaller.
                let has_shrunk = self.stored_bytes() < self.calm.stored_bytes;
                if self.awaits_calm() && self.calm.stored_at > since && !has_shrunk {
                    let what = "a member never stops writing to its store, although nobody calls";
                    self.object(Verdict::Liveness, "rest", what.into());
                }
                return false;
            }
            Stage::Abandoned => return false,
            _ if is_busy || !self.is_leader_steady() || self.awaits_calm() => return false,
            _ if !self.clients.calls.is_empty() => {}
            Stage::Waiting if self.try_leadership() => {}
            Stage::Waiting if self.is_leader_new(self.calm.role_changed_at) => {}
            Stage::Waiting => {
                let quorum = &self.quorum();
                let within = Duration::from_nanos(self.response_time_max());
                self.note(None, || String::from("! calm"));
                self.tell_shell(&ShellObservation::Calm { quorum, within });
                if self.move_leadership().is_none() {
                    self.make_calm_call(0);
                }
            }
            Stage::Moving | Stage::Moved(_) => self.make_calm_call(0),
            Stage::Calling(_) | Stage::Called(_) => {
                (self.calm.stage, self.calm.stored_bytes) =
                    (Stage::Silent(now), self.stored_bytes());
                self.count_fired("rested");
                self.tell_shell(&ShellObservation::AtRest(&self.rest()));
            }
        }
        true
    }

    fn stored_bytes(&self) -> u64 {
        self.surviving_members().map(|node| self.nodes[node].disk.store.snapshot().bytes()).sum()
    }

    fn rest(&self) -> Rest {
        let is_complete = self.surviving_members().count() == self.member_list.members.len();
        let rules = self.surviving_members().map(|node| self.nodes[node].config.rules_known).min();
        let is_older = |it: &Setup| matches!(it, Setup::OlderReports { .. });
        let heartbeat = self.shortest(self.leader_config().heartbeat_interval);
        Rest {
            quorum: self.quorum(),
            settles_within: Duration::from_nanos(self.response_time_max()),
            heartbeat_interval: Duration::from_nanos(heartbeat),
            second: Duration::from_nanos(self.shortest(Duration::from_secs(1))),
            compacts_itself: self.compaction_time().is_some(),
            rules_known: rules.filter(|_| is_complete).unwrap_or(ApplyRules::First),
            knows_newest_version: is_complete && !self.setup.iter().any(is_older),
        }
    }

    /// Makes the next call, after one has ended.
    pub(crate) fn calm_call_concluded(&mut self) {
        match self.calm.stage {
            Stage::Moving => self.calm.stage = Stage::Moved(self.now()),
            Stage::Calling(number) => self.make_calm_call(number + 1),
            _ => {}
        }
    }

    pub(crate) fn working_voters(&self) -> Vec<usize> {
        let votes = |node: &usize| {
            let mut members = self.member_list.members.iter();
            members.any(|it| it.id == self.nodes[*node].id().get() && MemberKind::of(it).votes())
        };
        self.surviving_members().filter(votes).collect()
    }

    fn pick_voter(&mut self) -> usize {
        let voters = self.working_voters();
        let client = self.clients.operator_number();
        *self.clients.rng[client].pick(&voters)
    }

    /// Asks for another leader in some runs, if that takes less than an election timeout.
    fn move_leadership(&mut self) -> Option<()> {
        let config = self.leader_config();
        let client = self.clients.operator_number();
        let is_quick = self.response_time_max() + self.longest(config.heartbeat_interval)
            < self.shortest(config.election_timeout);
        // With leader priorities, the cluster would move leadership back by itself.
        (!self.has_priorities()).then_some(())?;
        let from = self.leader()?;
        let to = self.pick_voter();
        (is_quick && self.clients.rng[client].one_in(2)).then_some(())?;
        let request = pb::MoveLeaderRequest { target_id: self.nodes[to].id().get() };
        self.calm.stage = Stage::Moving;
        self.next_call();
        self.call(
            client,
            from,
            CallPurpose::Calm,
            Operation::Request(Request::MoveLeader(request)),
        );
        Some(())
    }

    /// Makes the call of this number at any voter.
    fn make_calm_call(&mut self, number: usize) {
        let node = self.pick_voter();
        let client = self.clients.operator_number();
        let call = self.next_call();
        let Some(operation) = self.calm_operation(number, node, call) else {
            self.calm.stage = Stage::Called(self.now());
            self.phase = Phase::ExpiringLeases(self.now());
            return;
        };
        self.calm.stage = Stage::Calling(number);
        self.call(client, node, CallPurpose::Calm, operation);
    }

    /// The call with this `number`; `None` after the last one. Together, the calls cover each path
    /// that a request can take through a cluster.
    fn calm_operation(&mut self, number: usize, node: usize, call: u64) -> Option<Operation> {
        let read = pb::RangeRequest { key: request::key(0), ..pb::RangeRequest::default() };
        let id = LEASE;
        let ttl = (TIMEOUT / SECOND).cast_signed();
        let compacts_later = self.leader_config().auto_compaction != AutoCompaction::Off
            && self.compaction_time().is_none();
        Some(Operation::Request(match number {
            0 => self.update_of(node, call),
            1 | 3 | 9 => return Some(request::final_write(0, call)),
            2 | 4 => return Some(Operation::Range(read)),
            5 => Request::LeaseGrant(pb::LeaseGrantRequest { ttl, id }),
            6 => Request::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id }),
            7 => Request::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id, keys: false }),
            8 => Request::LeaseRevoke(pb::LeaseRevokeRequest { id }),
            // An automatic compaction that the run does not wait for must find nothing to do.
            10 if compacts_later => {
                let views =
                    self.surviving_members().filter_map(|node| self.nodes[node].view.as_ref());
                let revision = views.map(|view| view.kv().revision().get()).max()?;
                Request::Compact(pb::CompactionRequest { revision, physical: false })
            }
            _ => return None,
        }))
    }
}
