//! Runs of a real member whose decisions are falsified before the oracles see them.

use quorate_core::Request;
use quorate_core::time::Time;
use quorate_io_sim::world::factory::Core;
use quorate_io_sim::world::observe::{Observer, Operation};
use quorate_io_sim::world::shell_observation::Asked;
use quorate_io_sim::world::{Plan, Schedule, Shape, Wanted};

use super::*;
use crate::oracle::Oracles;
use crate::scenario::{CoreMembers, Scenario};

type Falsify = fn(&mut Admission<'_>);

struct Falsified(Oracles, Falsify);

impl Observer for Falsified {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        self.0.observe(at, seen)
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        match *seen {
            ShellObservation::Admission(real) if !real.facts.limits().list().is_empty() => {
                let mut admission = real.clone();
                self.1(&mut admission);
                self.0.observe_shell(at, &ShellObservation::Admission(&admission))
            }
            _ => self.0.observe_shell(at, seen),
        }
    }
}

/// `limit` has the last numbers of a `set-limit`: network, prefix, bound, value, report only.
fn verdict(limit: &str, falsify: Falsify) -> String {
    let plan = Plan::calm(1, Shape { nodes: 1, seconds: 5, ..Shape::R3 });
    let oracles = Falsified(CoreMembers::oracles(&plan), falsify);
    let text = Schedule::new(plan, Vec::new()).write() + "setup set-limit 0 0 0 " + limit;
    let report = Schedule::read(&text).unwrap().run(Core::default(), oracles, Wanted::default());
    report.violation.map_or("fine".into(), |it| it.what.split(':').next().unwrap().into())
}

#[test]
fn each_bound_is_reached_and_must_then_refuse() {
    for limit in ["0 1 0 500 0", "24 0 1 3 0", "31 0 2 100 0", "24 0 3 2 0", "0 1 4 1 0"] {
        assert_eq!(verdict(limit, |_| {}), "fine", "{limit}");
        let found = verdict(limit, |it| (it.refused_by, it.waits_for) = (None, None));
        assert_eq!(found, "member 1 admits a call beyond limit l0", "{limit}");
    }
}

#[test]
fn refusal_needs_a_limit_that_is_reached() {
    let ranges: Falsify = |it| {
        it.refused_by = matches!(it.asked, Asked::Call(Operation::Range(_))).then_some("l0");
    };
    let renewals: Falsify = |it| {
        if let Asked::Call(Operation::Request(Request::LeaseKeepAlive(_))) = it.asked {
            it.refused_by = Some("l0");
        }
    };
    for (limit, falsify, why) in [
        ("24 0 1 9999 0", ranges, "is not reached"),
        ("24 0 1 0 1", ranges, "is not in force for it"),
        ("24 0 3 0 0", renewals, "must never hold such a call back"),
    ] {
        let due = format!("member 1 refuses a call by limit l0, which {why}");
        assert_eq!(verdict(limit, falsify), due);
    }
}

#[test]
fn only_removals_are_accepted_beside_members_without_limits() {
    let accepts = |bytes| check_change(&Change::QuotaBytes(bytes), &["2".into()], false);
    let found = r#"QuotaBytes(9) is accepted; the members without limits are ["2"]"#;
    assert_eq!([accepts(0), accepts(9)], [Ok(()), Err(found.into())]);
}

#[test]
fn call_may_wait_only_for_a_rate_that_is_reached_and_must_do_so_if_that_helps() {
    let waits: Falsify = |it| {
        it.waits_for = matches!(it.asked, Asked::Call(Operation::Range(_))).then_some("l0");
    };
    let due = "member 1 delays a call by limit l0, which is not reached";
    assert_eq!(verdict("24 0 1 9999 0", waits), due);
    let is_refused: Falsify = |it| it.refused_by = it.waits_for.take();
    let due = "member 1 refuses a call by limit l0, which would soon have room for it";
    assert_eq!(verdict("24 0 1 10 0", is_refused), due);
}
