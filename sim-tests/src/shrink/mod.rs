//! Shrinks a failing plan: fewer faults, calls and members, as long as it fails in the same way.
//!
//! ```text
//!   tail --> setup, fault profile --> sizes --> kinds --> halves --> lists (ddmin) --> numbers --.
//!     ^                                                                  |                       |
//!     '---------------- until a round changes nothing -------------------+-----------------------'
//! ```
//!
//! A smaller plan is accepted only if it fails with the same verdict and oracle; otherwise it is a
//! different failure. Random numbers are drawn by key, so removing one fault does not change those
//! of the others.
//!
//! A race fails in few of many similar runs, so most smaller plans pass although they contain all
//! that is needed. That is why long lists are first halved under several seeds.

mod halves;
mod lists;
mod numbers;

use quorate_io_sim::world::plan::{FaultProfile, Setup, Shape};
use quorate_io_sim::world::rng::{Purpose, Rng};
use quorate_io_sim::world::{Plan, Schedule};

const SECOND: u64 = 1_000_000_000;

/// Settings of the fault profile that are not faults: latencies, and intervals that may not be 0.
const FAIR: [&str; 4] = ["peer_us", "client_us", "checkpoint_ms", "progress_ms"];

/// A kind of call that occurs so often at most is rare.
const RARE: usize = 3;

/// Sizes of the cluster and its load, each with its minimum.
const SIZES: [(&str, u64); 6] =
    [("watchers", 0), ("keepers", 0), ("users", 0), ("workers", 1), ("spares", 0), ("nodes", 1)];

/// Runs a plan. Returns the time of its failure if it fails with the expected verdict and oracle.
pub type Fails<'a> = dyn FnMut(&Plan) -> Option<u64> + 'a;

/// State of the shrinker.
struct Shrinking<'a> {
    plan: Plan,
    setup: Vec<Setup>,
    ended_at: u64,
    runs: u64,
    runs_max: u64,
    fails: &'a mut dyn FnMut(&Schedule) -> Option<u64>,
    rng: Rng,
}

/// Result of the shrinker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shrunk {
    /// The smallest plan that still fails.
    pub plan: Plan,
    /// Number of runs.
    pub runs: u64,
    /// Whether the limit of runs ended it, so that the plan may become smaller still.
    pub is_cut_short: bool,
}

/// Shrinks `plan` with at most `runs_max` runs. Returns `None` if it does not fail at all.
pub fn shrink<'a>(plan: Plan, runs_max: u64, fails: &'a mut Fails<'a>) -> Option<Shrunk> {
    let schedule = Schedule::new(plan, Vec::new());
    shrink_schedule(schedule, runs_max, &mut |it| fails(&it.plan)).map(|(shrunk, _)| shrunk)
}

/// Like [`shrink`], and also returns the part of the setup that the failure needs.
pub fn shrink_schedule(
    schedule: Schedule,
    runs_max: u64,
    fails: &mut dyn FnMut(&Schedule) -> Option<u64>,
) -> Option<(Shrunk, Vec<Setup>)> {
    let ended_at = fails(&schedule)?;
    let Schedule { plan, setup, .. } = schedule;
    let rng = Rng::new(plan.seed, Purpose::Choice, u64::MAX);
    let mut shrinking = Shrinking { plan, setup, ended_at, runs: 1, runs_max, fails, rng };
    loop {
        let before = (shrinking.plan.clone(), shrinking.setup.len());
        let is_same = |it: &Shrinking<'_>| it.plan == before.0 && it.setup.len() == before.1;
        shrinking.cut_tail();
        shrinking.reduce_setup();
        shrinking.reduce_fault_profile();
        shrinking.reduce_sizes();
        shrinking.drop_families();
        shrinking.halve_all();
        shrinking.simplify_calls(RARE);
        shrinking.thin_out();
        // Numbers take many runs: only those of items that stay are worth it.
        if is_same(&shrinking) {
            shrinking.simplify_composed();
            shrinking.simplify_faults();
            shrinking.simplify_calls(usize::MAX);
        }
        let is_cut_short = shrinking.runs >= runs_max;
        if is_same(&shrinking) || is_cut_short {
            let Shrinking { plan, setup, runs, .. } = shrinking;
            return Some((Shrunk { plan, runs, is_cut_short }, setup));
        }
    }
}

impl Shrinking<'_> {
    /// Runs a smaller plan, and keeps it if it fails as well.
    fn accept(&mut self, smaller: Plan) -> bool {
        smaller != self.plan && self.accept_schedule(Schedule::new(smaller, self.setup.clone()))
    }

    fn accept_schedule(&mut self, smaller: Schedule) -> bool {
        if self.runs >= self.runs_max {
            return false;
        }
        self.runs += 1;
        let Some(ended_at) = (self.fails)(&smaller) else { return false };
        self.plan = smaller.plan;
        self.setup = smaller.setup;
        self.ended_at = ended_at;
        true
    }

    /// Removes each part of the setup that the failure does not need.
    fn reduce_setup(&mut self) {
        for place in (0..self.setup.len()).rev() {
            let mut setup = self.setup.clone();
            setup.remove(place);
            self.accept_schedule(Schedule::new(self.plan.clone(), setup));
        }
    }

    /// Tries up to `tries` smaller plans. One that was tried before gets another seed.
    fn accept_with_seeds(
        &mut self,
        tries: u32,
        mut smaller: impl FnMut(&mut Self, u32) -> Plan,
    ) -> bool {
        let mut tried = Vec::new();
        (0..tries).any(|round| {
            let mut plan = smaller(self, round);
            if plan == self.plan {
                return false;
            }
            if tried.contains(&plan) {
                plan.seed = self.rng.below(1 << 32);
            } else {
                tried.push(plan.clone());
            }
            self.accept(plan)
        })
    }

    /// Removes everything planned after the failure, then tries half of the time.
    fn cut_tail(&mut self) {
        let whole = self.ended_at.div_ceil(SECOND).min(self.plan.shape.seconds);
        let mut next = whole;
        while next > 0 && self.accept(self.up_to(next)) {
            next = self.plan.shape.seconds / 2;
        }
        if next == whole {
            self.accept(self.up_to(whole / 2));
        }
    }

    /// The first `seconds` of the plan.
    fn up_to(&self, seconds: u64) -> Plan {
        let mut plan = self.plan.clone();
        plan.shape.seconds = seconds;
        let end = seconds * SECOND;
        plan.faults.retain(|timed_fault| timed_fault.at <= end);
        plan.client_calls.retain(|planned_call| planned_call.at <= end);
        plan.member_changes.retain(|planned_change| planned_change.at <= end);
        plan.auth_changes.retain(|planned_auth| planned_auth.at <= end);
        plan
    }

    /// Removes all random faults, or each one that the failure does not need.
    fn reduce_fault_profile(&mut self) {
        let fault_profile = self.plan.fault_profile;
        let mut calm = FaultProfile::default();
        for (name, value) in fault_profile.fields().filter(|(name, _)| FAIR.contains(name)) {
            calm.set(name, value);
        }
        if self.accept_with_seeds(8, |it, _| Plan { fault_profile: calm, ..it.plan.clone() }) {
            return;
        }
        for (name, _) in fault_profile.fields().filter(|(name, _)| !FAIR.contains(name)) {
            let mut fault_profile = self.plan.fault_profile;
            fault_profile.set(name, 0);
            self.accept(Plan { fault_profile, ..self.plan.clone() });
        }
    }

    /// Reduces the number of clients of each kind and of members: to the minimum, by half, by one.
    fn reduce_sizes(&mut self) {
        for (size, least) in SIZES {
            let value = |shape: &Shape| shape.fields().find(|(name, _)| *name == size);
            let now = |plan: &Plan| value(&plan.shape).map_or(0, |(_, value)| value);
            if self.accept(self.sized(size, least)) {
                continue;
            }
            while self.accept(self.sized(size, now(&self.plan).div_ceil(2).max(least))) {}
            while now(&self.plan) > least && self.accept(self.sized(size, now(&self.plan) - 1)) {}
        }
    }

    /// The plan with another size. Removes the calls of missing workers and adjusts the quorum to
    /// the members that remain.
    fn sized(&self, size: &str, value: u64) -> Plan {
        let mut plan = self.plan.clone();
        plan.shape.set(size, value);
        let workers = plan.shape.workers;
        plan.client_calls.retain(|planned_call| planned_call.worker < workers);
        let machines = |count: u64| (1_u64 << count) - 1;
        plan.quorum &= machines(plan.shape.nodes + plan.shape.spares);
        if u64::from(plan.quorum.count_ones()) <= plan.shape.nodes / 2 {
            plan.quorum = machines(plan.shape.nodes);
        }
        plan
    }
}

#[cfg(test)]
mod tests;
