//! Draws faults that repeat or last long ("insist"), in a fifth of all seeds.
//!
//! ```text
//!              one member      all together    all in turn     lasting
//!   member 1   -x--x--x--x-    -x--x--x--x-    -x--------x-    -xxxxxxxxx--
//!   member 2   ------------    -x--x--x--x-    ----x-------    ------------
//!   member 3   ------------    -x--x--x--x-    -------x----    ------------
//! ```
//!
//! Back-offs, rests and limits act only if the same thing goes wrong again or for long, which
//! random faults seldom do. Most of these seeds have no other fault, because each further fault
//! would excuse elections, refusals and delays.

use super::Fault::{self, *};
use super::faults::{cuts_of_one, draw_fault_of};
use super::generate::{UPKEEP_MS, draw_times};
use super::machines::has_join;
use super::numbers::{NEW_ID, NO_LEASE};
use super::{ClientCall, FaultProfile, Plan, Schedule, Setup, Shape, TimedCall, TimedFault};
use crate::world::driver::{MILLISECOND, SECOND};
use crate::world::rng::Rng;

/// Durations of a repeated fault, in tenths of the election timeout. They lie on both sides of a
/// follower's tolerance, of the time after which a disk counts as stalled, and of an election.
const FAULT_TENTHS: [u64; 8] = [2, 4, 7, 7, 9, 15, 30, 60];
/// That duration for a slow disk, which shows only after many writes.
const SLOW_TENTHS: u64 = 60;
/// Times between two such faults, in the same unit. They are shorter than a lease.
const GAP_TENTHS: [u64; 5] = [5, 15, 30, 30, 50];
/// That time for a preferred member, which leads again only after its probation.
const PROBATION_TENTHS: u64 = 130;
/// The quota that a store crosses again and again.
const QUOTA_BYTES: u64 = 64 << 10;
/// The number of keys that fill half of that quota.
const LARGE_KEYS: u64 = 16;

const STALL: Fault = StallDisk { node: 0, rest: 0 };
const SLOW: Fault = SlowDisk { node: 0, percent: 0, rest: 0 };
/// Faults of a member that goes on answering, so that no timeout of Raft deals with them.
const SICK_DISKS: [Fault; 4] = [STALL, STALL, FillDisk { node: 0, rest: 0 }, SLOW];
/// Faults that find the leader by themselves.
const AT_LEADER: [Fault; 3] = [
    CrashLeader { outputs: 0, rest: 0 },
    PauseLeader { rest: 0, frozen: 0 },
    IsolateLeader { way: 0, rest: 0 },
];

/// The members that a repeated fault strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    /// One member, whatever its role.
    One,
    /// One member, which the operator makes leader before each fault.
    Reinstated,
    /// One member, which has the highest priority to lead.
    Preferred,
    /// The leader of the moment.
    Leader,
    AllTogether,
    AllInTurn,
}

/// The period is prime, so that the seeds with `--join` or with limits get their share.
pub(super) const fn is_insisting(seed: u64) -> bool {
    seed % 5 == 4
}

/// A back-off needs time rather than calls, and a minority needs three members.
pub(super) fn draw_size(nodes: Option<u64>, seconds: Option<u64>, rng: &mut Rng) -> Shape {
    let usual_seconds = if rng.one_in(30) { 150 } else { *rng.pick(&[30, 45, 45, 70]) };
    Shape {
        nodes: nodes.unwrap_or(*rng.pick(&[3, 3, 3, 3, 5])),
        seconds: seconds.unwrap_or(usual_seconds),
        rate: 10,
        watchers: 4,
        keepers: 2,
        snapshot_count: 50,
        catchup_entries: 10,
        ..Shape::R3
    }
}

impl Schedule {
    pub(super) fn add_insisting_fault(&mut self, rng: &mut Rng) {
        if !rng.one_in(6) {
            self.remove_faults();
        }
        // A cluster outlasts unchecked changes only if no member loses data.
        self.setup.retain(|setup| *setup != Setup::UncheckedReconfig {});
        // Members must learn of their size and their free space.
        self.plan.shape.upkeep_ms = UPKEEP_MS;
        // Only the autopilot acts on a fault that lasts, so its seeds have more of them.
        let lasting_one_in = if has_join(self.plan.seed) { 2 } else { 8 };
        if rng.one_in(lasting_one_in) {
            self.add_lasting_fault(rng);
        } else if rng.one_in(7) {
            self.keep_near_quota(rng);
        } else if rng.one_in(12) {
            self.add_slow_leader(rng);
        } else {
            use Target::*;
            let targets = [One, Reinstated, Preferred, Leader, AllTogether, AllTogether, AllInTurn];
            self.add_repeated_fault(*rng.pick(&targets), rng);
        }
        let end = self.plan.healing();
        self.plan.faults.retain(|fault| fault.at < end);
        self.plan.faults.sort_by_key(|fault| fault.at);
        self.plan.client_calls.retain(|call| call.at < end);
        self.plan.client_calls.sort_by_key(|call| call.at);
    }

    /// Leaves the settings and the load, on a quick and reliable network.
    fn remove_faults(&mut self) {
        let Self { plan, setup } = self;
        plan.faults.clear();
        plan.member_changes.clear();
        let drawn = plan.fault_profile;
        plan.fault_profile = FaultProfile {
            peer_us: drawn.peer_us.min(1_000),
            client_us: drawn.client_us.min(1_000),
            drift_ppm: drawn.drift_ppm.min(50),
            checkpoint_ms: drawn.checkpoint_ms,
            progress_ms: drawn.progress_ms,
            snapshot_count: drawn.snapshot_count,
            catchup_entries: drawn.catchup_entries,
            ..FaultProfile::default()
        };
        setup.retain(|part| !disturbs_members(part));
        if !has_join(plan.seed) {
            return;
        }
        // A spare waits from the start, so that nothing hinders a replacement.
        plan.shape.spares = plan.shape.spares.max(1);
        let spares = plan.shape.nodes..plan.machines() as u64;
        setup.extend(spares.map(|node| Setup::Arrive { node, at: 0 }));
    }

    fn add_repeated_fault(&mut self, target: Target, rng: &mut Rng) {
        let nodes = self.plan.shape.nodes;
        let machines = self.plan.machines() as u64;
        let victim = rng.below(nodes);
        if target == Target::Preferred {
            self.prefer(victim);
        }
        let kind = match target {
            Target::Leader => *rng.pick(&AT_LEADER),
            Target::One => *rng.pick(Fault::KINDS),
            // Storage is what machines share most often.
            Target::AllTogether if rng.one_in(3) => STALL,
            Target::Reinstated if rng.one_in(2) => *rng.pick(&[STALL, SLOW]),
            _ => draw_lasting_kind(rng),
        };
        let plan = &mut self.plan;
        let tenth = plan.shape.election_ms * MILLISECOND / 10;
        let rest = tenth * if kind == SLOW { SLOW_TENTHS } else { *rng.pick(&FAULT_TENTHS) };
        let gap = match target {
            Target::Preferred => PROBATION_TENTHS * tenth,
            _ => *rng.pick(&GAP_TENTHS) * tenth,
        };
        // The period is no multiple of the members' timers, so that it meets each of their phases.
        let first = draw_start(plan, rng).max(gap);
        let period = rest + gap + rng.below(tenth);
        // Some faults stop early, because a back-off must also end.
        let rounds = if rng.one_in(5) { 5 } else { u64::MAX };
        let rounds = rounds.min(plan.healing().saturating_sub(first).div_ceil(period));
        plan.add_call(first, ClientCall::Grant { ttl: plan.shape.lease_ttl, id: NEW_ID }, rng);
        let same_numbers = rng.clone();
        for round in 0..rounds {
            let at = first + round * period;
            if target == Target::Reinstated {
                plan.add_fault(at - gap / 2, MoveLeader { node: victim });
            }
            let struck = match target {
                Target::AllTogether => 0..=machines - 1,
                Target::AllInTurn => round % nodes..=round % nodes,
                _ => victim..=victim,
            };
            for node in struck {
                plan.add_fault(at, aim(kind, node, machines, rest, &mut same_numbers.clone()));
            }
            // An idle member would not notice its disk.
            plan.add_call(at, ClientCall::Put { key: 0, lease: NO_LEASE, flags: 0 }, rng);
        }
    }

    fn prefer(&mut self, node: u64) {
        let Self { plan: Plan { shape, fault_profile, .. }, setup } = self;
        setup.retain(|part| !matches!(part, Setup::LeaderPriority { .. }));
        setup.push(Setup::LeaderPriority { node, priority: 1 });
        // Several probations must fit into the run. An election timeout needs ten round trips.
        shape.election_ms = (10 * 2 * fault_profile.peer_us / 1_000).max(500);
        shape.heartbeat_ms = 100;
    }

    /// One fault lasts for 10 to 60 seconds, at a minority that often includes the leader.
    fn add_lasting_fault(&mut self, rng: &mut Rng) {
        let plan = &mut self.plan;
        let nodes = plan.shape.nodes;
        let machines = plan.machines() as u64;
        let kind = draw_lasting_kind(rng);
        let victim = rng.below(nodes);
        let start = draw_start(plan, rng);
        if rng.one_in(3) {
            plan.add_fault(start, MoveLeader { node: victim });
        }
        let at = start + 3 * SECOND;
        let longest = plan.healing().saturating_sub(at).min(60 * SECOND);
        let rest = rng.between(longest / 2, longest).max(10 * SECOND);
        for next in 0..rng.between(1, (nodes - 1) / 2) {
            plan.add_fault(at, aim(kind, (victim + next) % nodes, machines, rest, rng));
        }
    }

    /// A member with an evenly slow disk is made leader again and again. Short stalls in a row make
    /// that disk, because the longest syncs of [`SlowDisk`] would count as a disk that hangs.
    fn add_slow_leader(&mut self, rng: &mut Rng) {
        let plan = &mut self.plan;
        let node = rng.below(plan.shape.nodes);
        let timeout = plan.shape.election_ms * MILLISECOND;
        let times = draw_start(plan, rng)..plan.healing();
        let rest = timeout / 5;
        for at in times.clone().step_by(rest as usize) {
            plan.add_fault(at, StallDisk { node, rest });
        }
        for at in times.step_by(10 * timeout as usize) {
            plan.add_fault(at, MoveLeader { node });
        }
    }

    /// Large keys fill half of the quota, and their history fills the rest until a compaction.
    fn keep_near_quota(&mut self, rng: &mut Rng) {
        let Self { plan, setup } = self;
        plan.shape.quota_bytes = QUOTA_BYTES;
        setup.retain(|part| !matches!(part, Setup::RequestBytes { .. }));
        // These keys may be more than the quota allows for good.
        plan.client_calls.retain(|call| {
            !matches!(call.client_call, ClientCall::Fill { .. } | ClientCall::Large { .. })
        });
        let bytes = QUOTA_BYTES / 2 / LARGE_KEYS;
        let times = draw_times(SECOND / *rng.pick(&[3, 5, 8]), &plan.shape, rng);
        for (at, large_key) in times.into_iter().zip((0..LARGE_KEYS).cycle()) {
            plan.add_call(at, ClientCall::Large { key: plan.shape.keys + large_key, bytes }, rng);
        }
    }
}

impl Plan {
    fn add_fault(&mut self, at: u64, fault: Fault) {
        self.faults.push(TimedFault { at, fault });
    }

    fn add_call(&mut self, at: u64, client_call: ClientCall, rng: &mut Rng) {
        let worker = rng.below(self.shape.workers);
        self.client_calls.push(TimedCall { at, worker, client_call });
    }
}

const fn disturbs_members(setup: &Setup) -> bool {
    use Setup::*;
    match setup {
        Aim { .. } | Reorder { .. } | AlterDigest { .. } | EtcdCutOff {} => true,
        EmptyFounder { .. } | RestoreFrom { .. } => true,
        // Some of these requests move leadership.
        WrongRequests {} => true,
        // Members have fast failover without this part, too.
        FastFailover { chance } => *chance > 0,
        _ => setup.operated_at().is_some(),
    }
}

/// A time by which the cluster has its first leader.
fn draw_start(plan: &Plan, rng: &mut Rng) -> u64 {
    3 * plan.shape.election_ms * MILLISECOND + rng.below(2 * SECOND)
}

/// A kind of fault that hinders one member for a time.
fn draw_lasting_kind(rng: &mut Rng) -> Fault {
    if rng.one_in(2) {
        return *rng.pick(&SICK_DISKS);
    }
    *rng.pick(&[
        Crash { node: 0, outputs: 0, rest: 0 },
        Pause { node: 0, rest: 0, frozen: 0 },
        Cut { from: 0, to: 0, both: 0, rest: 0 },
        Cut { from: 0, to: 0, both: 0, rest: 0 },
        Clog { from: 0, to: 0, rest: 0 },
        HangDisk { node: 0, rest: 0 },
        StallStore { node: 0, rest: 0 },
        LagApply { node: 0, step: 0, rest: 0 },
        Starve { node: 0, level: 0, rest: 0 },
    ])
}

/// A fault of this kind at this machine alone, which lasts for `rest`.
fn aim(kind: Fault, node: u64, machines: u64, rest: u64, rng: &mut Rng) -> Fault {
    match kind {
        Cut { .. } => *rng.pick(&cuts_of_one(node, machines, rest)),
        // A leader hands over only if most of its syncs take tens of milliseconds.
        SlowDisk { .. } => SlowDisk { node, percent: *rng.pick(&[5_000, 25_000, 25_000]), rest },
        ReplaceDisk { .. } => ReplaceDisk { node, existing: rng.flag(), orderly: rng.flag(), rest },
        FillDisk { .. } => FillDisk { node, rest },
        Starve { .. } => Starve { node, level: rng.flag(), rest },
        _ => draw_fault_of(kind, node, machines, rest, rng)[0].1,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::generate::Stream;
    use super::*;

    /// The faults that `add` gives to a calm cluster of five members.
    fn faults_of(seed: u64, add: impl Fn(&mut Schedule, &mut Rng)) -> Vec<TimedFault> {
        let shape = Shape { nodes: 5, seconds: 90, ..Shape::R3 };
        let mut schedule = Schedule::new(Plan { shape, ..Plan::default() }, Vec::new());
        add(&mut schedule, &mut Stream::Insisting.rng(seed));
        schedule.plan.faults
    }

    #[test]
    fn every_kind_of_fault_repeats_unchanged_at_a_fixed_period() {
        let mut words = BTreeSet::new();
        for seed in 0..400 {
            let faults = faults_of(seed, |calm, rng| calm.add_repeated_fault(Target::One, rng));
            let period = faults[1].at - faults[0].at;
            for pair in faults.windows(2) {
                assert_eq!(pair[1], TimedFault { at: pair[0].at + period, ..pair[0] });
            }
            words.insert(faults[0].fault.word());
        }
        assert_eq!(words.len(), Fault::WORDS.len());
    }

    #[test]
    fn lasting_fault_strikes_a_minority_for_10_to_60_seconds() {
        let mut counts = BTreeSet::new();
        for seed in 0..40 {
            let faults = faults_of(seed, Schedule::add_lasting_fault);
            let fields = faults.iter().flat_map(|timed| timed.fault.fields());
            let rests: Vec<_> = fields.filter(|(name, _)| *name == "rest").collect();
            assert!(rests.iter().all(|(_, rest)| (10 * SECOND..=60 * SECOND).contains(rest)));
            counts.insert(rests.len());
        }
        assert_eq!(counts, [1, 2].into());
    }
}
