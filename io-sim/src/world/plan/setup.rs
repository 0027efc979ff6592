//! Draws a whole schedule from a seed: the size of the run, its plan, its setup, and the settings
//! of its members.

use quorate_core::tight_limits::TightLimit;

use super::faults::is_loss;
use super::generate::{Stream, UPKEEP_MS, bit, draw_times};
use super::insisting::{self, is_insisting};
use super::limits::has_limits;
use super::machines::has_join;
use super::numbers::{ForkWay, NEW_ID, NO, YES};
use super::{ClientCall, Fault, MemberChange, Plan, Schedule, Setup, Shape, TimedCall, implied};
use crate::world::driver::{MILLISECOND, SECOND};
use crate::world::faults::aim;
use crate::world::faults::beside_etcd::FIRST_CUT_AT;
use crate::world::rng::{Rng, per_mille};

/// Heartbeat intervals and election timeouts besides etcd's defaults, in milliseconds.
const TIMINGS: [(u64, u64); 4] = [(50, 500), (100, 500), (150, 1_000), (300, 3_000)];

impl Schedule {
    /// The schedule of a seed, which also chooses the members and seconds that are not given.
    pub fn draw(seed: u64, nodes: Option<u64>, seconds: Option<u64>) -> Self {
        let rng = &mut Stream::Size.rng(seed);
        let shape = if is_insisting(seed) {
            insisting::draw_size(nodes, seconds, rng)
        } else if has_join(seed) {
            draw_size_with_join(nodes, seconds, rng)
        } else {
            draw_size(nodes, seconds, rng)
        };
        let mut plan = Plan::draw(seed, shape);
        // A light load must reach the quota, too. The keys that it keeps must still fit.
        plan.shape.quota_bytes /= 8;
        let mut setup = vec![Setup::Shipped {}, Setup::WideIds {}];
        setup.extend(implied::releases(&plan));
        setup.extend(implied::locks(&plan));
        let mut schedule = Self { plan, setup };
        let rng = &mut Stream::Setup.rng(seed);
        schedule.add_differing_member(rng);
        schedule.add_actors(rng);
        if rng.one_in(3) {
            schedule.add_backup(rng);
        }
        let rng = &mut Stream::Settings.rng(seed);
        schedule.add_settings(rng);
        if schedule.plan.shape.spares > 0 {
            schedule.add_membership_settings(rng);
        }
        schedule.add_reordering(rng);
        let has_damage = schedule.plan.faults.iter().any(|it| is_damage(it.fault));
        // A replay reads a sound copy of the store.
        if has_damage && !schedule.setup.contains(&Setup::Recorded {}) {
            schedule.add_sometimes(2, Setup::ReadFaults {}, rng);
        }
        schedule.add_leadership(&mut Stream::Leadership.rng(seed));
        schedule.add_machines(&mut Stream::Machines.rng(seed));
        schedule.add_clients(&mut Stream::Clients.rng(seed));
        if has_join(seed) {
            schedule.add_bad_days(&mut Stream::BadDays.rng(seed));
        }
        if is_insisting(seed) {
            schedule.add_insisting_fault(&mut Stream::Insisting.rng(seed));
        } else if has_join(seed) {
            schedule.add_worst_day(&mut Stream::WorstDay.rng(seed));
        } else {
            schedule.add_status_questions(&mut Stream::Statuses.rng(seed));
        }
        if has_limits(seed) {
            schedule.add_limits();
        }
        schedule.add_store_lag(&mut Stream::StoreLag.rng(seed));
        schedule
    }

    /// Only members that keep a short log sync their stores often enough for a small limit.
    fn add_store_lag(&mut self, rng: &mut Rng) {
        if self.setup.iter().any(|setup| matches!(setup, Setup::LogBytes { .. })) {
            self.add_sometimes(2, Setup::StoreLagBytes { bytes: 4 << 10 }, rng);
        }
    }

    fn add_clients(&mut self, rng: &mut Rng) {
        self.setup.extend((!rng.one_in(4)).then_some(Setup::EtcdClients {}));
        self.add_sometimes(10, Setup::KeepClients {}, rng);
        self.add_sometimes(10, Setup::RestartLeases {}, rng);
        if self.setup.contains(&Setup::EtcdClients {}) {
            self.add_sometimes(2, Setup::MixedClients {}, rng);
        }
    }

    /// Most seeds have fast failover and batches, as servers have.
    fn add_leadership(&mut self, rng: &mut Rng) {
        let chance = per_mille(*rng.pick(&[0, 0, 1, 10])).into();
        let is_slow = rng.one_in(4);
        self.setup.push(if is_slow {
            Setup::SlowFailover {}
        } else {
            Setup::FastFailover { chance }
        });
        // A light load has batches only if the delay is long.
        let ms = *rng.pick(&[0, 25, 100]);
        self.setup.extend((!rng.one_in(3)).then_some(Setup::AppendDelay { ms }));
        for priority in 1..=*rng.pick(&[0, 0, 0, 0, 0, 0, 1, 2]) {
            let node = rng.below(self.plan.shape.nodes);
            self.setup.push(Setup::LeaderPriority { node, priority });
        }
        self.add_sometimes(3, Setup::SharedLogBytes { bytes: *rng.pick(&[64, 1_024]) }, rng);
    }

    /// Half of all seeds keep the usual order of inputs.
    fn add_reordering(&mut self, rng: &mut Rng) {
        let chance = per_mille(*rng.pick(&[20, 100, 250])).into();
        let rest = *rng.pick(&[5 * MILLISECOND, 200 * MILLISECOND, 3 * SECOND]);
        self.add_sometimes(2, Setup::Reorder { chance, rest }, rng);
    }

    /// Adds this in one of `n` seeds.
    fn add_sometimes(&mut self, n: u64, setup: Setup, rng: &mut Rng) {
        self.setup.extend(rng.one_in(n).then_some(setup));
    }

    /// Some seeds have a member that runs etcd, or one whose data silently differs.
    fn add_differing_member(&mut self, rng: &mut Rng) {
        let Self { plan, setup } = self;
        let nodes = plan.shape.nodes;
        let node = rng.below(nodes);
        let at = rng.below(plan.healing());
        let has_majority = nodes > 1 && nodes % 2 == 1 && plan.member_changes.is_empty();
        if setup.iter().any(|it| matches!(it, Setup::FromEtcd { .. })) {
            if rng.one_in(2) {
                setup.push(Setup::EtcdStandIn { node });
            } else if nodes >= 3 && !rng.one_in(3) {
                self.add_deposed_etcd(node);
            }
            return;
        }
        if setup.iter().any(|it| matches!(it, Setup::OlderRelease { .. })) {
            return;
        }
        if rng.one_in(8) {
            setup.push(Setup::EtcdJoins { at, rest: rng.below(10 * SECOND) });
        } else if has_majority && rng.one_in(3) {
            // An operator has to clear the alarm of a member that restarts after its repair.
            plan.shape.upkeep_ms = UPKEEP_MS;
            setup.extend([Setup::AlterDigest { node, at }, aim::AT_REPAIR]);
        }
    }

    /// A leader of etcd is cut off while short leases run out. Other faults begin later, and the
    /// network is reliable, because each further election would extend these leases again.
    fn add_deposed_etcd(&mut self, node: u64) {
        self.setup.extend([Setup::EtcdStandIn { node }, Setup::EtcdCutOff {}]);
        let end = self.plan.healing();
        let Plan { shape, faults, fault_profile: profile, client_calls, .. } = &mut self.plan;
        profile.drop = 0;
        profile.reset = 0;
        profile.slow = 0;
        profile.misdeliver = 0;
        profile.peer_us = profile.peer_us.min(1_000);
        faults.retain(|it| it.at >= (2 * FIRST_CUT_AT).min(end / 2));
        let client_call = ClientCall::Grant { ttl: 2, id: NEW_ID };
        let times = [300, 600, 900].map(|ms| FIRST_CUT_AT - ms * MILLISECOND);
        for (at, worker) in times.into_iter().filter(|at| *at < end).zip(0..shape.workers) {
            client_calls.push(TimedCall { at, worker, client_call });
        }
        client_calls.sort_by_key(|it| it.at);
    }

    fn add_actors(&mut self, rng: &mut Rng) {
        self.setup.extend(aim::draw(rng));
        self.add_sometimes(3, Setup::WrongRequests {}, rng);
        self.add_sometimes(12, Setup::Recorded {}, rng);
        self.add_sometimes(2, Setup::RoundRobin {}, rng);
    }

    fn add_backup(&mut self, rng: &mut Rng) {
        use ForkWay::{Copy, Recovery, Restore};
        let end = self.plan.healing();
        self.setup.extend(implied::backup(&self.plan).0);
        self.add_sometimes(2, Setup::BackupKey { key: rng.between(1, u32::MAX.into()) }, rng);
        // A leader lists, reads and deletes objects four times in each retention time.
        if self.setup.iter().any(|it| matches!(it, Setup::Backup { retention: ..60, .. })) {
            self.add_sometimes(3, Setup::BucketLoss { at: rng.below(end) }, rng);
            self.add_sometimes(3, Setup::BucketQuota { from: rng.below(end) }, rng);
            for _ in 0..*rng.pick(&[0, 0, 1, 3]) {
                self.setup.push(Setup::BucketDamage { at: rng.below(end), is_part: rng.flag() });
            }
        }
        for _ in 0..rng.between(0, 2) {
            let at = rng.below(end);
            let seconds = *rng.pick(&[2, 8, 20, 600]);
            let is_back = rng.flag();
            // Each machine is corrected at its own time, so one of them leads then.
            let jump = |node| Setup::TimeJump { node, at: at + node * SECOND, seconds, is_back };
            self.setup.extend((0..self.plan.shape.nodes).map(jump));
        }
        for _ in 0..*rng.pick(&[0, 1, 2, 4]) {
            self.setup.push(Setup::Fork {
                way: *rng.pick(&[Recovery, Copy, Restore, Restore]) as u64,
                behind: *rng.pick(&[0, 0, 1, 3]),
                is_beside: *rng.pick(&[NO, NO, YES]),
                has_backup: *rng.pick(&[NO, YES, YES, YES]),
            });
        }
    }

    /// Each value is one that a run of seconds, with a few dozen keys, reaches.
    fn add_settings(&mut self, rng: &mut Rng) {
        let Plan { shape, fault_profile, .. } = &mut self.plan;
        let (heartbeat_ms, election_ms) = *rng.pick(&TIMINGS);
        // etcd's rule for tuning: an election timeout is at least ten round trips.
        if rng.one_in(4) && 1_000 * election_ms >= 10 * 2 * fault_profile.peer_us {
            shape.heartbeat_ms = heartbeat_ms;
            shape.election_ms = election_ms;
        }
        let node = rng.below(shape.nodes);
        // Without this tight limit, members look at their revision only every five minutes.
        let looks_often = fault_profile.pinch & bit(TightLimit::CompactedKeys) != 0;
        if looks_often && shape.auto_compact_ms == 0 {
            let revisions = *rng.pick(&[1, 10, 100]);
            self.add_sometimes(2, Setup::KeptRevisions { revisions }, rng);
        }
        self.add_sometimes(8, Setup::StandsFirst { node }, rng);
        self.add_sometimes(4, Setup::NoteInterval { ms: *rng.pick(&[100, 2_000]) }, rng);
        self.add_sometimes(6, Setup::LogBytes { bytes: *rng.pick(&[1, 8, 64]) << 10 }, rng);
        self.add_sometimes(10, Setup::TxnOps { ops: *rng.pick(&[3, 5, 16]) }, rng);
        self.add_sometimes(10, Setup::AnswerBytes { bytes: *rng.pick(&[1, 2, 4]) << 10 }, rng);
        if rng.one_in(10) {
            self.limit_requests(*rng.pick(&[256, 512, 2_048]), rng);
        }
    }

    /// Adds the limit, and puts on both sides of it. They have one key, which fits into any quota.
    fn limit_requests(&mut self, bytes: u64, rng: &mut Rng) {
        self.setup.push(Setup::RequestBytes { bytes });
        let Plan { shape, client_calls, .. } = &mut self.plan;
        for at in draw_times(SECOND, shape, rng) {
            let client_call = ClientCall::Large { key: 0, bytes: bytes - rng.below(64) };
            client_calls.push(TimedCall { at, worker: rng.below(shape.workers), client_call });
        }
        client_calls.sort_by_key(|it| it.at);
    }

    fn add_membership_settings(&mut self, rng: &mut Rng) {
        self.add_sometimes(2, Setup::LearnersServeWatches {}, rng);
        self.add_sometimes(3, Setup::Learners { count: *rng.pick(&[0, 2, 3]) }, rng);
        self.add_sometimes(8, Setup::NewcomersNeedSnapshot {}, rng);
        // Members then let an operator remove the last copies of the data. A cluster outlasts any
        // change only if each member comes back with all that it had.
        if rng.one_in(6) {
            self.setup.push(Setup::UncheckedReconfig {});
            let Plan { faults, member_changes, .. } = &mut self.plan;
            faults.retain(|it| !is_loss(it.fault) && !is_damage(it.fault));
            member_changes.retain(|it| !matches!(it.member_change, MemberChange::Replace { .. }));
        }
    }
}

const fn is_damage(fault: Fault) -> bool {
    matches!(fault, Fault::Damage { .. })
}

/// The autopilot needs time rather than calls, and clusters that grow from one member.
fn draw_size_with_join(nodes: Option<u64>, seconds: Option<u64>, rng: &mut Rng) -> Shape {
    let nodes = nodes.unwrap_or(*rng.pick(&[1, 1, 2, 3, 3, 3, 3, 3, 3, 3, 5, 5]));
    let seconds = seconds.unwrap_or(*rng.pick(&[30, 45, 60]));
    let shape = draw_size(Some(nodes), Some(seconds), rng);
    Shape { rate: shape.rate / 3, watchers: 4, keepers: 2, ..shape }
}

/// A failure needs few calls, and calls are most of a run's cost. So most seeds have a light load,
/// and a log that is cut as often as under a heavy one.
fn draw_size(nodes: Option<u64>, seconds: Option<u64>, rng: &mut Rng) -> Shape {
    let nodes = nodes.unwrap_or(*rng.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 7]));
    let seconds = seconds.unwrap_or(match rng.one_in(50) {
        true => 150,
        false => *rng.pick(&[10, 20, 30, 60]),
    });
    let heavy = Shape { nodes, seconds, ..Shape::R3 };
    if rng.one_in(8) {
        return heavy;
    }
    let rate = *rng.pick(&[10, 10, 10, 25, 25, 25, 25]);
    Shape {
        rate,
        watchers: *rng.pick(&[4, 8]),
        keepers: 4,
        txn_per_mille: *rng.pick(&[100, 300]),
        compact_every_ms: *rng.pick(&[3_000, 10_000]),
        snapshot_count: 5 * rate,
        catchup_entries: rate,
        ..heavy
    }
}
