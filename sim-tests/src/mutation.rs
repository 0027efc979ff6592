//! Explores around rare moments: a schedule that reached one is changed from there on.
//!
//! ```text
//!   seed 17:    ---faults---calls---x------------------     x: a probe that few seeds reach
//!   a mutation: ---faults---calls---x+faults--|             equal up to x, and soon over
//! ```
//!
//! A probe is a pair of notable events that one member has within a second, such as a start and
//! then a snapshot. A mutation is an ordinary schedule, so one file replays it.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::mem::{Discriminant, discriminant};

use quorate_core::ids::MemberId;
use quorate_core::member::Note;
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_io_sim::world::plan::{Direction, Fault, Replacement, TimedFault};
use quorate_io_sim::world::rng::{Purpose, Rng};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_io_sim::world::{Plan, Schedule};

#[allow(deprecated)]
pub use crate::released::Probed;
use crate::scenario::Scenario;

const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLISECOND;
/// A probe is rare if at most one in so many earlier seeds has reached it.
const RARE: u64 = 100;
/// Seconds for which faults go on after the probe.
const SECONDS_AFTER: u64 = 4;

/// The kind of an event of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    Observation(Discriminant<Observation>),
    Note(Discriminant<Note>),
}

type Probe = [Kind; 2];

/// The time and the member at which a probe was first reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(Time, MemberId);

/// The probes that a run reaches while it has faults.
#[derive(Debug, Default)]
pub struct Probes {
    last: HashMap<MemberId, (Time, Kind)>,
    reached: HashMap<Probe, Moment>,
    /// The end of the faults.
    until: u64,
}

impl Probes {
    /// Probes for the faults of this plan.
    pub(crate) fn of(plan: &Plan) -> Self {
        Self { until: plan.shape.seconds.saturating_mul(SECOND), ..Self::default() }
    }

    fn push(&mut self, at: Time, member: MemberId, kind: Kind) {
        if at.0 < self.until
            && let Some((then, before)) = self.last.insert(member, (at, kind))
            && at.0 - then.0 < SECOND
        {
            self.reached.entry([before, kind]).or_insert(Moment(at, member));
        }
    }
}

impl Observer for Probes {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        if let Observation::Started { member, .. }
        | Observation::Stopped { member, .. }
        | Observation::Resumed { member }
        | Observation::Installed { member, .. }
        | Observation::Misbehaved { member, .. }
        | Observation::Persisting { member, snapshot: Some(_), .. } = seen
        {
            self.push(at, *member, Kind::Observation(discriminant(seen)));
        }
        Ok(())
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        if let ShellObservation::Noted { member, note } = *seen {
            self.push(at, member, Kind::Note(discriminant(note)));
        }
        Ok(())
    }
}

/// A scenario whose runs also note their probes.
pub struct WithProbes<S>(PhantomData<S>);

impl<S: Scenario> Scenario for WithProbes<S> {
    type Factory = S::Factory;
    type Oracles = (Probes, S::Oracles);

    fn factory() -> Self::Factory {
        S::factory()
    }

    fn oracles(plan: &Plan) -> Self::Oracles {
        (Probes::of(plan), S::oracles(plan))
    }

    fn restrict(plan: Plan) -> Plan {
        S::restrict(plan)
    }
}

/// How many seeds have reached each probe.
#[derive(Debug, Default)]
pub struct Rarities {
    seeds: u64,
    counts: HashMap<Probe, u64>,
}

impl Rarities {
    /// Adds the probes of a seed. Returns the moment of its rarest one, if that is rare.
    pub fn add(&mut self, probes: &Probes) -> Option<Moment> {
        let count = |(probe, moment): (&Probe, &Moment)| {
            let count = self.counts.entry(*probe).or_default();
            (std::mem::replace(count, *count + 1), *moment)
        };
        let rarest = probes.reached.iter().map(count).min();
        self.seeds += 1;
        rarest.filter(|(earlier, _)| earlier * RARE < self.seeds).map(|(_, moment)| moment)
    }
}

/// The mutation with this number: up to three more faults right after the moment, and an early end.
#[must_use]
pub fn mutate(schedule: &Schedule, Moment(at, member): Moment, number: u64) -> Schedule {
    let mut mutation = schedule.clone();
    let plan = &mut mutation.plan;
    let mut rng = Rng::new(plan.seed, Purpose::Fault, number);
    let machines = plan.shape.nodes + plan.shape.spares;
    for _ in 0..rng.between(1, 3) {
        // The first members run on the machines with whose numbers their IDs end.
        let number = u64::from(member.0 as u32);
        let is_own = (1..=plan.shape.nodes).contains(&number) && rng.below(3) > 0;
        let node = if is_own { number - 1 } else { rng.below(machines) };
        let within = *rng.pick(&[1, 20, 1_000]) * MILLISECOND;
        let at = at.0 + 1 + rng.below(within);
        plan.faults.push(TimedFault { at, fault: draw_fault(node, &mut rng) });
    }
    plan.faults.sort_by_key(|fault| fault.at);
    plan.shape.seconds = at.0 / SECOND + SECONDS_AFTER;
    let end = plan.shape.seconds * SECOND;
    plan.faults.retain(|fault| fault.at < end);
    plan.client_calls.retain(|call| call.at < end);
    mutation
}

fn draw_fault(node: u64, rng: &mut Rng) -> Fault {
    let rest = *rng.pick(&[10, 300, 3_000]) * MILLISECOND;
    let outputs = rng.below(8);
    let way = *rng.pick(Direction::ALL) as u64;
    let flag = rng.below(2);
    let existing = *rng.pick(&[Replacement::SameFlags, Replacement::Existing]) as u64;
    *rng.pick(&[
        Fault::Crash { node, outputs, rest },
        Fault::Crash { node, outputs, rest },
        Fault::CrashLeader { outputs, rest },
        Fault::CrashAll { rest },
        Fault::Pause { node, rest, frozen: flag },
        Fault::Cut { from: 1 << node, to: !(1 << node), both: flag, rest },
        Fault::IsolateLeader { way, rest },
        Fault::StallStore { node, rest },
        Fault::MoveLeader { node },
        Fault::ReplaceDisk { node, existing, orderly: 0, rest },
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::check_schedule;
    use crate::scenario::CoreMembers;

    fn probes(schedule: &Schedule) -> Probes {
        let (report, failure) = check_schedule::<WithProbes<CoreMembers>>(schedule, true, 0);
        assert!(failure.is_none(), "{failure:?}");
        report.observer.0
    }

    #[test]
    fn mutation_reaches_the_rare_probe_and_replays_from_its_text() {
        let schedule = Schedule::draw(1, Some(3), Some(8));
        let first = probes(&schedule);
        let mut rarities = Rarities::default();
        assert!(rarities.add(&first).is_some());
        assert_eq!(rarities.add(&first), None, "every seed so far has reached these");
        let (probe, moment) = first.reached.iter().max_by_key(|(_, moment)| **moment).unwrap();
        let mutation = Schedule::read(&mutate(&schedule, *moment, 0).write()).unwrap();
        assert_ne!(mutation.plan.faults, schedule.plan.faults);
        assert_eq!(probes(&mutation).reached.get(probe), Some(moment));
    }
}
