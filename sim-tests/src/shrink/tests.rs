//! Shrinking with simple predicates instead of simulated runs: everything unneeded is removed.

use quorate_io_sim::world::plan::{ClientCall, Fault};
use quorate_io_sim::world::{Plan, Shape};

use super::*;

fn drawn(seed: u64) -> Plan {
    Plan::draw(seed, Shape::R3)
}

fn puts_of(key: u64) -> impl Fn(&Plan) -> bool {
    move |plan| {
        let is_it = |one: &ClientCall| matches!(one, ClientCall::Put { key: it, .. } if *it == key);
        plan.client_calls.iter().any(|planned_call| is_it(&planned_call.client_call))
    }
}

fn has_long_crash(plan: &Plan) -> bool {
    let is_it = |fault: &Fault| matches!(fault, Fault::Crash { rest, .. } if *rest >= SECOND);
    plan.faults.iter().any(|timed_fault| is_it(&timed_fault.fault))
}

/// A seed whose plan has a crash of at least a second and a put of key 7.
fn seed() -> u64 {
    let is_it = |seed: &u64| has_long_crash(&drawn(*seed)) && puts_of(7)(&drawn(*seed));
    (0..1_000).find(is_it).expect("some seed has both")
}

#[test]
fn shrunk_plan_keeps_only_what_the_failure_needs() {
    let mut fails = |plan: &Plan| (has_long_crash(plan) && puts_of(7)(plan)).then_some(60 * SECOND);
    let Shrunk { plan, runs, is_cut_short } = shrink(drawn(seed()), 10_000, &mut fails).unwrap();
    assert_eq!((plan.faults.len(), plan.client_calls.len()), (1, 1));
    assert!(plan.member_changes.is_empty() && plan.auth_changes.is_empty());
    let Shape { watchers, keepers, spares, nodes, .. } = plan.shape;
    assert_eq!((watchers, keepers, spares, nodes), (0, 0, 0, 1));
    assert!(
        plan.shape.seconds * SECOND < 2 * plan.faults[0].at.max(plan.client_calls[0].at) + SECOND
    );
    let Fault::Crash { rest, .. } = plan.faults[0].fault else { panic!("no crash") };
    assert!(
        (SECOND..2 * SECOND).contains(&rest),
        "the pause is halved while the plan still fails: {rest}"
    );
    let random_fault = plan.fault_profile.fields().filter(|(name, _)| !FAIR.contains(name));
    assert_eq!(random_fault.map(|(_, chance)| chance).sum::<u64>(), 0);
    assert!(runs < 2_000, "{runs}");
    assert!(!is_cut_short);
}

#[test]
fn one_kind_of_fault_is_kept_when_it_is_needed() {
    let seed = (0..1_000).find(|seed| drawn(*seed).fault_profile.drop > 0).unwrap();
    let mut fails = |plan: &Plan| (plan.fault_profile.drop > 0).then_some(0);
    let Shrunk { plan, .. } = shrink(drawn(seed), 10_000, &mut fails).unwrap();
    let left = plan.fault_profile.fields().filter(|(name, _)| !FAIR.contains(name));
    assert_eq!(left.filter(|(_, chance)| *chance > 0).count(), 1);
    assert!(plan.faults.is_empty() && plan.client_calls.is_empty());
    assert_eq!(plan.shape.workers, 1);
}

#[test]
fn a_plan_that_does_not_fail_is_not_shrunk_and_runs_are_counted() {
    assert_eq!(shrink(drawn(1), 100, &mut |_| None), None);
    let mut runs = 0;
    let mut fails = |_: &Plan| {
        runs += 1;
        (runs == 1).then_some(SECOND)
    };
    let shrunk = shrink(drawn(1), 10, &mut fails).unwrap();
    assert_eq!((shrunk.runs, shrunk.plan), (10, drawn(1)));
    assert!(shrunk.is_cut_short);
    assert_eq!(runs, 10);
}

#[test]
fn every_smaller_plan_can_be_written_and_read() {
    let mut fails = |plan: &Plan| {
        assert_eq!(Plan::read(&plan.write()).as_ref(), Ok(plan));
        puts_of(7)(plan).then_some(20 * SECOND)
    };
    shrink(drawn(seed()), 400, &mut fails).unwrap();
}

/// A race: the plan contains all that is needed, and still fails with few seeds only.
#[test]
fn a_failure_that_needs_good_timing_becomes_small() {
    let has_timing = |plan: &Plan| {
        // Any smaller plan has another timing.
        let size = plan.client_calls.len() as u64 + 7 * plan.faults.len() as u64;
        (plan.seed ^ size.wrapping_mul(0x9e37_79b9_7f4a_7c15)).count_ones().is_multiple_of(4)
    };
    let seed = (0..10_000).find(|seed| puts_of(7)(&drawn(*seed)) && has_timing(&drawn(*seed)));
    let mut fails = |plan: &Plan| (puts_of(7)(plan) && has_timing(plan)).then_some(60 * SECOND);
    let Shrunk { plan, .. } = shrink(drawn(seed.unwrap()), 2_000, &mut fails).unwrap();
    assert!(plan.client_calls.len() < 10, "{}", plan.client_calls.len());
    assert!(plan.faults.len() < 5, "{}", plan.faults.len());
}

#[test]
fn setup_and_composed_transactions_shrink() {
    let older = Setup::OlderRelease { node: 1, release: 0 };
    let mut schedule = Schedule::from(drawn(1));
    schedule.setup.extend([older, Setup::Locks {}]);
    schedule.plan.client_calls[0].client_call =
        ClientCall::Compose { dice: 47, width: 60, depth: 12 };
    let is_it = |call: ClientCall| {
        matches!(call, ClientCall::Compose { dice: 47, width: 60, .. })
            || call == ClientCall::Compose { dice: 5, width: 2, depth: 0 }
    };
    let mut fails = |it: &Schedule| {
        let has_call = it.plan.client_calls.iter().any(|call| is_it(call.client_call));
        (has_call && it.setup.contains(&older)).then_some(SECOND)
    };
    let (Shrunk { plan, .. }, setup) = shrink_schedule(schedule, 10_000, &mut fails).unwrap();
    let calls: Vec<_> = plan.client_calls.iter().map(|it| it.client_call).collect();
    assert_eq!(
        (setup, calls),
        (vec![older], vec![ClientCall::Compose { dice: 5, width: 2, depth: 0 }])
    );
}
