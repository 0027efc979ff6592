//! Runs a plan under all oracles and describes its failure.

use std::cell::RefCell;

use quorate_io_sim::world::observe::{Verdict, Violation};
use quorate_io_sim::world::run::Divergence;
use quorate_io_sim::world::trace::Line;
use quorate_io_sim::world::{Plan, Report, Schedule, Wanted};

use crate::scenario::{CoreMembers, Scenario};
use crate::timeline::{EventLog, Summary, reword};

thread_local! {
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Stores the location of the last panic instead of printing it; the failure report includes it.
pub fn remember_panics() {
    std::panic::set_hook(Box::new(|info| {
        let place = info.location().map(ToString::to_string).unwrap_or_default();
        // Nobody would catch and report a panic of the generator.
        if place.contains("/world/plan") {
            eprintln!("{info}");
        }
        PANIC.with(|panic| *panic.borrow_mut() = place);
    }));
}

/// Result of a run. Its number is the program's exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// No failure.
    Nothing = 0,
    /// A wrong answer or a broken invariant.
    Wrong = 1,
    /// Invalid arguments or an unreadable file: nothing was run.
    BadUsage = 2,
    /// Something did not happen in time.
    Stuck = 3,
    /// A member panicked.
    Crash = 4,
    /// Two runs of one plan have different traces.
    Difference = 5,
}

/// A failed plan.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// Kind of failure.
    pub found: Found,
    /// Oracle that reported the violation; empty if two runs differ.
    pub oracle: &'static str,
    /// Description of the failure.
    pub text: String,
}

impl Failure {
    /// Whether both failures have the same kind and oracle. A shrinker must preserve these.
    #[must_use]
    pub fn resembles(&self, other: &Self) -> bool {
        (self.found, self.oracle) == (other.found, other.oracle)
    }

    /// The description without verdict, oracle and time.
    #[must_use]
    pub fn objection(&self) -> &str {
        self.text.split_once("s: ").map_or(&self.text, |(_, objection)| objection)
    }

    /// Verdict, oracle and description without numbers and values: equal for seeds that fail in the
    /// same way.
    #[must_use]
    pub fn signature(&self) -> String {
        let kind = self.text.split_once(", at ").map_or("", |(kind, _)| kind);
        let objection = self.objection().lines().next().unwrap_or_default();
        let objection = match objection.rsplit_once(", should be ") {
            Some((came, _)) => came.rsplit_once(" is ").map_or(came, |(subject, _)| subject),
            None => objection,
        };
        let mut kept: Vec<String> = Vec::new();
        for word in objection.split_whitespace() {
            let end = word.trim_end_matches(['(', ')', ',', ':', ';']).len();
            let is_number = word.contains(|char: char| char.is_ascii_digit());
            let word = if is_number { format!("N{}", &word[end..]) } else { word.to_owned() };
            // A list of numbers counts as one.
            if is_number && kept.last().is_some_and(|last| last == "N,") {
                kept.pop();
            }
            kept.push(word);
        }
        let separator = if kind.is_empty() { "" } else { ": " };
        format!("{kind}{separator}{}", kept.join(" "))
    }

    /// Name for files and tests: `seed_17_linear`.
    #[must_use]
    pub fn name(&self) -> String {
        let kind = if self.oracle.is_empty() { "difference" } else { self.oracle };
        format!("seed_{}_{kind}", self.seed)
    }
}

/// Runs a schedule twice under all oracles. The tests that `quorate-sim shrink` prints call this.
///
/// # Panics
/// If the text is not a schedule, or if the plan fails.
pub fn replay(text: &str) {
    let read = Schedule::read(text);
    let schedule = read.unwrap_or_else(|error| panic!("cannot read the schedule: {error}"));
    if let (_, Some(failure)) = check_schedule::<CoreMembers>(&schedule, false, 0) {
        panic!("seed {}: {}", failure.seed, failure.text);
    }
}

/// Like [`check_schedule`], with the setup of the plan's seed.
pub fn check<S: Scenario>(
    plan: &Plan,
    once: bool,
    lines: usize,
) -> (Report<S::Oracles>, Option<Failure>) {
    check_schedule::<S>(&plan.clone().into(), once, lines)
}

/// Runs a schedule once, or twice to compare the traces. Keeps the last `lines` lines of the trace.
pub fn check_schedule<S: Scenario>(
    schedule: &Schedule,
    once: bool,
    lines: usize,
) -> (Report<S::Oracles>, Option<Failure>) {
    let (plan, wanted) = (&schedule.plan, Wanted { lines, ..Wanted::default() });
    let first = schedule.clone().run(S::factory(), S::oracles(plan), wanted);
    if let Some(violation) = &first.violation {
        let failure = describe(plan.seed, violation, first.ended_at);
        return (first, Some(failure));
    }
    if once {
        return (first, None);
    }
    // Oracles only observe: a run with the same trace would get the same verdicts.
    let second = schedule.clone().run(S::factory(), (), Wanted::default());
    let failure = first.recording.divergence(&second.recording).map(|steps| {
        let divergence = schedule.find_divergence(steps, || (S::factory(), ()));
        let text = describe_divergence(&divergence);
        Failure { seed: plan.seed, found: Found::Difference, oracle: "", text }
    });
    (first, failure)
}

/// A run with its events.
#[derive(Debug)]
pub struct Account {
    /// Lines of the trace, as many as were wanted.
    pub lines: Vec<Line>,
    /// Time at the end, in nanoseconds.
    pub ended_at: u64,
    /// The events.
    pub events: EventLog,
    /// The failure, if there is one.
    pub failure: Option<Failure>,
}

impl Account {
    /// What led to the failure, if there is one.
    #[must_use]
    pub fn summary(&self, plan: &Plan) -> Option<Summary> {
        let failure = self.failure.as_ref()?;
        Some(Summary::new(Some(plan), &self.events, failure, self.ended_at))
    }
}

/// Like [`observe_schedule`], with the setup of the plan's seed.
pub fn observe<S: Scenario>(plan: &Plan, lines: usize) -> Account {
    observe_schedule::<S>(&plan.clone().into(), lines)
}

/// Runs a schedule once and records its events.
pub fn observe_schedule<S: Scenario>(schedule: &Schedule, lines: usize) -> Account {
    let (plan, wanted) = (&schedule.plan, Wanted { lines, ..Wanted::default() });
    let observer = (EventLog::of(schedule), S::oracles(plan));
    let report = schedule.clone().run(S::factory(), observer, wanted);
    let ended_at = report.ended_at;
    let failure = report.violation.map(|violation| describe(plan.seed, &violation, ended_at));
    Account { lines: report.recording.lines, ended_at, events: report.observer.0, failure }
}

/// Describes the violation that ended a run at this time.
pub(crate) fn describe(seed: u64, violation: &Violation, at: u64) -> Failure {
    let found = match violation.verdict {
        Verdict::Correctness => Found::Wrong,
        Verdict::Liveness => Found::Stuck,
        Verdict::Crash => Found::Crash,
    };
    let mut text = format!(
        "{:?}, {}, at {}.{:09}s: {}",
        violation.verdict,
        violation.oracle,
        at / 1_000_000_000,
        at % 1_000_000_000,
        reword(&violation.what)
    );
    if violation.oracle == "panic" {
        text += &PANIC.with(|place| format!(" ({})", place.borrow()));
    }
    Failure { seed, found, oracle: violation.oracle, text }
}

fn describe_divergence(divergence: &Divergence) -> String {
    let mut text = format!("two runs of one plan differ in steps {:?}", divergence.steps);
    for (name, lines) in ["first", "second"].iter().zip(&divergence.versions) {
        text += &format!("\n  the {name} run:");
        for line in lines {
            text += &format!("\n    {line}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signature(text: &str) -> String {
        Failure { seed: 1, found: Found::Wrong, oracle: "raft", text: text.to_owned() }.signature()
    }

    #[test]
    fn a_signature_has_neither_numbers_nor_values() {
        let text = "Correctness, membership, at 2.5s: at entry 7 member 2 counts voters 1, 2, 13 \
                    and learners none";
        let expected = "Correctness, membership: at entry N member N counts voters N and learners \
                        none";
        assert_eq!(signature(text), expected);
        let text = "Correctness, linear, at 2.5s: operation 7 (Put by client 1 on member 2): \
                    prev_kv is none, should be k000/1=\"v7\" of revision 5";
        let expected = "Correctness, linear: operation N (Put by client N on member N): prev_kv";
        assert_eq!(signature(text), expected);
        let text = "two runs of one plan differ in steps 5..9\n  the first run:";
        assert_eq!(signature(text), "two runs of one plan differ in steps N");
    }
}
