//! Runs a plan and returns a report, and finds where two runs of one plan differ.
//!
//! A plan is what a seed decides before the run: the cluster's size, the faults and the clients'
//! calls. A schedule is a plan together with its setup, which adds further settings and operations.
//! The world is the simulated machines, network and clients that execute a schedule. An event is
//! one item of the world's queue. A step is the unit that the trace hashes: one pass of a member's
//! state machine over its waiting inputs, with the resulting outputs. `Wanted` selects the steps
//! and lines of text that a run records besides that hash.

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_world_run::*;

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::driver::World;
use super::erased::{AnyFactory, AnyObserver, CoreFactory};
use super::factory::Factory;
use super::trace::{Recording, Wanted};
use crate::world::network::Counts;
use crate::world::observe::{Observer, Verdict, Violation};
use crate::world::plan::{Plan, Schedule};

/// The result of a run.
#[derive(Debug)]
pub struct Report<O> {
    /// The violation, if there was one.
    pub violation: Option<Violation>,
    /// Simulator time at the end, in nanoseconds.
    pub ended_at: u64,
    /// The trace.
    pub recording: Recording,
    /// Number of events that were taken from the queue.
    pub events: u64,
    /// Number of calls that got an answer.
    pub answered: u64,
    /// How often each kind of fault fired, that is, was injected. Other notable occurrences, such
    /// as exceptions, are counted here too.
    pub fired: BTreeMap<&'static str, u64>,
    /// The network's counters.
    pub network: Counts,
    /// The observer, with what it recorded.
    pub observer: O,
}

impl<O> Report<O> {
    /// The name of the exception that has excused a violation in this run, if any. An exception is
    /// a situation in which the guarantees do not hold, such as the loss of most disks.
    /// `docs/identity.md` lists them, under names that begin with `limit-`.
    pub fn limit(&self) -> Option<&'static str> {
        self.fired.keys().copied().find(|word| word.starts_with("limit-"))
    }
}

/// Runs a plan once, with the setup of its seed. See [`Schedule::run`].
pub fn run<F: Factory, O: Observer>(
    plan: Plan,
    factory: F,
    observer: O,
    wanted: Wanted,
) -> Report<O> {
    Schedule::from(plan).run(factory, observer, wanted)
}

/// The message of a panic.
pub(crate) fn message_of(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("a panic without a message").to_string()
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Runs the world until the simulator time `until`. A panic of a member becomes a violation.
    pub(crate) fn run_caught(&mut self, until: u64) -> Result<(), Violation> {
        catch_unwind(AssertUnwindSafe(|| self.run_until(until))).unwrap_or_else(|panic| {
            let what = format!("member {}: {}", self.current(), message_of(panic.as_ref()));
            Err(Violation { verdict: Verdict::Crash, oracle: "panic", what })
        })
    }
}

/// Instantiates `run_world` for the production state machines in this crate, so that other crates
/// link to this instance and do not compile their own.
#[expect(dead_code, reason = "only its compilation matters")]
static RUN_CORE: fn(Schedule, CoreFactory, AnyObserver<'_>, Wanted) -> Report<()> = run_world;

#[inline(never)]
fn run_world<F: Factory>(
    schedule: Schedule,
    factory: F,
    observer: AnyObserver<'_>,
    wanted: Wanted,
) -> Report<()> {
    let mut world = World::of(schedule, factory, observer, wanted);
    let violation = world.run_caught(u64::MAX).err();
    let ended_at = world.now();
    let (events, network) = world.counts();
    Report {
        violation,
        ended_at,
        events,
        answered: world.clients.answered,
        network: network.counts,
        fired: world.fired,
        recording: world.trace.finish(),
        observer: (),
    }
}

/// The first difference between two runs of one plan.
#[derive(Debug)]
pub struct Divergence {
    /// The range of steps that was recorded and compared.
    pub steps: Range<u64>,
    /// The lines of the first step that differs, in both versions.
    pub versions: [Vec<String>; 2],
}

/// Runs a plan twice more to find the first step that differs.
pub fn find_divergence<F: Factory, O: Observer>(
    plan: &Plan,
    steps: Range<u64>,
    make: impl FnMut() -> (F, O),
) -> Divergence {
    Schedule::from(plan.clone()).find_divergence(steps, make)
}

impl Schedule {
    /// Runs the schedule once. If a member panics, the run ends with a violation.
    pub fn run<F: Factory, O: Observer>(
        self,
        factory: F,
        mut observer: O,
        wanted: Wanted,
    ) -> Report<O> {
        let report = run_world(self, AnyFactory::new(factory), AnyObserver(&mut observer), wanted);
        let Report { violation, ended_at, recording, events, answered, fired, network, .. } =
            report;
        Report { violation, ended_at, recording, events, answered, fired, network, observer }
    }

    /// Runs the schedule twice more, and returns the first of `steps` in which the two runs differ.
    /// `make` creates the factory and the observer for each run.
    pub fn find_divergence<F: Factory, O: Observer>(
        &self,
        steps: Range<u64>,
        mut make: impl FnMut() -> (F, O),
    ) -> Divergence {
        let wanted = Wanted { lines: 0, steps: steps.clone() };
        let mut record_run = || {
            let (factory, observer) = make();
            self.clone().run(factory, observer, wanted.clone()).recording
        };
        let first = record_run();
        let second = record_run();
        let versions = match first.first_difference(&second) {
            Some((a, b)) => [a, b].map(|step| {
                let lines = step.map(|step| step.lines.as_slice()).unwrap_or_default();
                lines
                    .iter()
                    .map(|line| format!("{} {:?} {}", line.at, line.node, line.text))
                    .collect()
            }),
            None => [Vec::new(), Vec::new()],
        };
        Divergence { steps, versions }
    }
}
