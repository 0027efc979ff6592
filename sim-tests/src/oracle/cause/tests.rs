//! Each fault passes, and fails as soon as the oracle is not told of it.

use quorate_core::member::StateInput;
use quorate_io_sim::world::factory::Core;
use quorate_io_sim::world::plan::{Fault, Setup, TimedFault};
use quorate_io_sim::world::{Plan, Schedule, Shape, Wanted};

use super::*;

const SECOND: u64 = 1_000_000_000;

/// The oracle, in a world that hides its troubles and the state of its disks.
struct Uninformed(Causes);

impl Observer for Uninformed {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        self.0.observe(at, seen)
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        match seen {
            ShellObservation::Troubled { .. }
            | ShellObservation::Fed {
                input: StateInput::DbSize { .. } | StateInput::Damaged { .. },
                ..
            } => Ok(()),
            _ => self.0.observe_shell(at, seen),
        }
    }
}

fn objection(schedule: Schedule, oracle: impl Observer) -> Option<String> {
    Some(schedule.run(Core::default(), oracle, Wanted::default()).violation?.what)
}

/// The first of `nodes` members leads, and clients make `rate` calls in a second.
fn assert_needs_cause(nodes: u64, rate: u64, fault: Fault, outcome: &str) {
    let shape = Shape { nodes, seconds: 8, watchers: 1, keepers: 0, lease_ttl: 2, ..Shape::R3 };
    let mut plan = Plan::calm(1, Shape { rate: rate.max(1), ..shape });
    plan.client_calls.retain(|_| rate > 0);
    plan.faults.push(TimedFault { at: 4 * SECOND, fault });
    let mut schedule = Schedule::from(plan);
    schedule.setup = vec![Setup::Shipped {}, Setup::StandsFirst { node: 0 }];
    assert_eq!(objection(schedule.clone(), Causes::default()), None);
    let what = objection(schedule, Uninformed(Causes::default())).expect(outcome);
    assert!(what.contains(outcome), "{what}");
}

#[test]
fn election_needs_a_cause() {
    let fault = Fault::PauseLeader { rest: 2 * SECOND, frozen: 0 };
    assert_needs_cause(3, 0, fault, "gives up its leader");
}

#[test]
fn handover_needs_a_cause() {
    assert_needs_cause(3, 0, Fault::MoveLeader { node: 1 }, "hands leadership over");
}

#[test]
fn delay_needs_a_cause() {
    assert_needs_cause(1, 20, Fault::StallDisk { node: 0, rest: SECOND }, "has waited");
}

#[test]
fn lag_needs_a_cause() {
    assert_needs_cause(3, 20, Fault::StallDisk { node: 2, rest: SECOND }, "lacks entry");
}

#[test]
fn alarm_needs_a_cause() {
    assert_needs_cause(1, 0, Fault::FillDisk { node: 0, rest: SECOND }, "raises the alarm");
}

#[test]
fn corruption_needs_a_cause() {
    assert_needs_cause(3, 0, Fault::Damage { node: 2 }, "finds its data corrupt");
}

#[test]
fn refusal_needs_a_row_and_a_cause() {
    use quorate_core::error::Refusal;
    use quorate_core::ids::MemberId;
    use quorate_io_sim::world::observe::{CallId, ClientId, Operation, Outcome};

    let refuse = |refusal| {
        let mut checks = Checks::default();
        let at = Time(1);
        let client = ClientId(0);
        let call = CallId(7);
        let member = MemberId(1);
        let operation = Operation::Range(<_>::default());
        checks.check(at, &Observation::Called { client, call, member, operation })?;
        checks
            .check(at, &Observation::Returned { client, call, outcome: Outcome::Refused(refusal) })
    };
    assert_eq!(refuse(Refusal::Compacted), Ok(()));
    assert_eq!(refuse(Refusal::NoSpace).unwrap_err(), "member 1 refuses call 7: NoSpace");
    assert!(refuse(Refusal::Stopped).unwrap_err().ends_with("has no row in the table"));
}
