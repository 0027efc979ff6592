use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::MemberId;
use quorate_core::time::Time;

use super::plan::{Fault, Setup, TimedFault};
use super::toy::{Planted, ToyFactory};
use super::{Plan, Schedule, Shape, Wanted, find_divergence, run};
use crate::world::observe::{CallId, Observation, Observer, Outcome, Verdict, Violation};
use crate::world::run::Report;

const SHAPE: Shape = Shape { seconds: 20, rate: 60, snapshot_count: 50, ..Shape::R3 };

const LOSSES: [&str; 2] = ["replace-disk", "lose-rows"];

/// Counts events, and checks the simulator's own invariants.
#[derive(Debug, Default, PartialEq)]
struct EventCounter {
    open: BTreeSet<CallId>,
    returned: u64,
    acknowledged: BTreeSet<CallId>,
    proposed: BTreeMap<u64, CallId>,
    applied: BTreeMap<u64, BTreeSet<u64>>,
    down: BTreeSet<MemberId>,
    counts: BTreeMap<&'static str, u64>,
    frames: u64,
}

fn broken(what: &str) -> Result<(), Violation> {
    Err(Violation { verdict: Verdict::Correctness, oracle: "test", what: what.into() })
}

impl Observer for EventCounter {
    fn observe(&mut self, _: Time, seen: &Observation) -> Result<(), Violation> {
        match seen {
            Observation::Called { call, .. } if !self.open.insert(*call) => broken("called twice"),
            Observation::Returned { call, outcome, .. } => {
                self.returned += u64::from(matches!(outcome, Outcome::Response(_)));
                if self.open.remove(call) { Ok(()) } else { broken("returned twice") }
            }
            Observation::Acknowledged { call, .. } => {
                self.acknowledged.insert(*call);
                Ok(())
            }
            Observation::Proposed { id, call: Some(call), .. } => {
                self.proposed.insert(id.0, *call);
                Ok(())
            }
            Observation::Applied { index, digest, .. } => {
                let digests = self.applied.entry(index.0).or_default();
                digests.insert(*digest);
                if digests.len() == 1 { Ok(()) } else { broken("digests differ") }
            }
            Observation::Stopped { member, .. } => {
                *self.counts.entry("stopped").or_default() += 1;
                self.down.insert(*member);
                Ok(())
            }
            Observation::Started { member, .. } => {
                self.down.remove(member);
                Ok(())
            }
            Observation::Role { member, .. } | Observation::Persisting { member, .. }
                if self.down.contains(member) =>
            {
                broken("an event of a member that is down")
            }
            Observation::Installed { .. } => {
                *self.counts.entry("installed").or_default() += 1;
                Ok(())
            }
            Observation::Frame { .. } => {
                self.frames += 1;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// The toy's first member leads for ever, so it must be in the quorum. The toy supports neither
/// users nor disks that are replaced or lose rows.
fn plan(seed: u64, shape: Shape) -> Plan {
    let mut plan = Plan::draw(seed, shape);
    plan.faults.retain(|timed_fault| !LOSSES.contains(&timed_fault.fault.word()));
    let shape = Shape { users: 0, ..plan.shape };
    Plan { quorum: plan.quorum | 1, shape, auth_changes: Vec::new(), ..plan }
}

fn run_toy(plan: &Plan, planted: Planted) -> Report<EventCounter> {
    run(plan.clone(), ToyFactory(planted), EventCounter::default(), Wanted::default())
}

#[test]
fn the_toy_survives_every_fault_and_each_run_is_the_same_twice() {
    let mut fired: BTreeMap<&'static str, u64> = BTreeMap::new();
    let mut installed = 0;
    let mut frames = 0;
    for seed in 0..24 {
        let plan = plan(seed, SHAPE);
        let first = run_toy(&plan, Planted::Nothing);
        let second = run_toy(&plan, Planted::Nothing);
        assert_eq!(first.violation, None, "seed {seed}");
        assert_eq!(first.recording.divergence(&second.recording), None, "seed {seed}");
        assert_eq!(first.observer, second.observer, "seed {seed}");
        assert!(first.observer.open.is_empty(), "every call returned");
        assert!(first.observer.returned > 40, "seed {seed}: {}", first.observer.returned);
        for (word, times) in first.fired {
            *fired.entry(word).or_default() += times;
        }
        installed += first.observer.counts.get("installed").copied().unwrap_or(0);
        frames += first.observer.frames;
    }
    for word in Fault::WORDS.iter().filter(|word| !LOSSES.contains(word)) {
        assert!(fired.contains_key(word), "{word} never struck: {fired:?}");
    }
    assert!(installed > 0, "snapshots were installed");
    assert!(frames > 1_000, "{frames}");
}

#[test]
fn reordered_inputs_give_another_run_that_is_the_same_twice() {
    let run_with = |setup: &[Setup]| {
        let schedule = Schedule::new(Plan::calm(1, Shape { seconds: 5, ..SHAPE }), setup.to_vec());
        let toy = ToyFactory(Planted::Nothing);
        let report = schedule.run(toy, EventCounter::default(), Wanted::default());
        assert_eq!(report.violation, None);
        report.recording.hash
    };
    let reorder = [Setup::Reorder { chance: 1 << 30, rest: 200_000_000 }];
    assert_eq!(run_with(&reorder), run_with(&reorder));
    assert_ne!(run_with(&reorder), run_with(&[]));
}

#[test]
fn a_plan_read_back_from_its_text_is_the_same_run() {
    let plan = plan(5, SHAPE);
    let read = Plan::read(&plan.write()).unwrap();
    let first = run_toy(&plan, Planted::Nothing);
    let second = run_toy(&read, Planted::Nothing);
    assert_eq!(first.recording, second.recording);
}

#[test]
fn members_that_differ_are_noticed() {
    let violation = run_toy(&plan(1, SHAPE), Planted::OwnDigest).violation.unwrap();
    assert_eq!((violation.oracle, violation.what.as_str()), ("test", "digests differ"));
}

#[test]
fn a_panic_is_a_crash_with_its_message() {
    let violation = run_toy(&plan(1, SHAPE), Planted::Panic).violation.unwrap();
    assert_eq!((violation.verdict, violation.oracle), (Verdict::Crash, "panic"));
    assert!(violation.what.ends_with(": one too many"), "{violation:?}");
}

#[test]
fn divergence_of_two_runs_is_located() {
    let plan = plan(1, SHAPE);
    let odd = || Planted::another_each_run();
    let first = run_toy(&plan, odd());
    let second = run_toy(&plan, odd());
    let steps = first.recording.divergence(&second.recording).unwrap();
    let divergence = find_divergence(&plan, steps, || (ToyFactory(odd()), EventCounter::default()));
    let [first, second] = divergence.versions;
    assert_ne!(first, second);
    assert!(first.iter().any(|line| line.contains(">propose")), "{first:?}");
}

#[test]
fn acknowledging_too_early_loses_something() {
    let found = (0..60).find_map(|seed| {
        let plan = plan(seed, SHAPE);
        run_toy(&plan, Planted::EarlyAck).violation
    });
    assert!(found.is_some());
}

#[test]
fn a_quorum_that_never_comes_back_is_a_liveness_failure() {
    let mut plan = Plan::calm(1, Shape { seconds: 2, ..SHAPE });
    plan.fault_profile.step_us = 1;
    let fault = Fault::LagApply { node: 0, step: 3_600_000_000_000, rest: u64::MAX };
    plan.faults = vec![TimedFault { at: 1_900_000_000, fault }];
    plan.quorum = 0b011;
    let report = run_toy(&plan, Planted::Nothing);
    assert_eq!(report.violation, None, "the lag ends with the other faults");
    let text = plan.write().replace("heartbeat_ms 100", "heartbeat_ms 90000");
    let report = run_toy(&Plan::read(&text).unwrap(), Planted::Nothing);
    let violation = report.violation.unwrap();
    assert_eq!((violation.verdict, violation.oracle), (Verdict::Liveness, "served"));
}

#[test]
fn a_crash_between_two_outputs_stops_the_rest() {
    let mut plan = Plan::calm(1, Shape { seconds: 23, ..SHAPE });
    let crash = |n| Fault::Crash { node: 1, outputs: n, rest: 50_000_000 };
    plan.faults =
        (0..20).map(|n| TimedFault { at: 1_000_000_000 * (n + 1), fault: crash(n) }).collect();
    let report = run_toy(&plan, Planted::Nothing);
    assert_eq!(report.violation, None);
    assert_eq!(report.observer.counts["stopped"], 20, "{:?}", report.fired);
    assert_eq!(report.fired["crash"], 20);
    assert!(!report.observer.acknowledged.is_empty());
    let proposed: BTreeSet<_> = report.observer.proposed.values().collect();
    assert!(report.observer.acknowledged.iter().all(|call| proposed.contains(call)));
}
