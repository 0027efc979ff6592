//! Runs a plan under all oracles and describes its failure.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_io_sim::world::observe::{Observer, Verdict, Violation};
use quorate_io_sim::world::run::Divergence;
use quorate_io_sim::world::trace::Line;
use quorate_io_sim::world::{Plan, Report, Schedule, Wanted};

use crate::scenario::{CoreMembers, Scenario};
use crate::timeline::{EventLog, Summary, reword, split_contrast};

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
        // These oracles know no feature, so two of their objections seldom have one cause.
        let is_general = matches!(self.oracle, "cause" | "at-rest");
        (self.found, self.oracle) == (other.found, other.oracle)
            && (!is_general || self.signature() == other.signature())
    }

    /// The description without verdict, oracle and time.
    #[must_use]
    pub fn objection(&self) -> &str {
        self.text.split_once("s: ").map_or(&self.text, |(_, objection)| objection)
    }

    /// Time of the event that is wrong, in nanoseconds; `None` if two runs differ.
    #[must_use]
    pub fn at(&self) -> Option<u64> {
        let (time, _) = self.text.split_once(", at ")?.1.split_once("s: ")?;
        let (seconds, fraction) = time.split_once('.')?;
        format!("{seconds}{fraction:0<9}").parse().ok()
    }

    /// Verdict, oracle and description without numbers and values: equal for seeds that fail in the
    /// same way.
    #[must_use]
    pub fn signature(&self) -> String {
        let kind = self.text.split_once(", at ").map_or("", |(kind, _)| kind);
        let objection = self.objection().lines().next().unwrap_or_default();
        let objection = split_contrast(objection).map_or(objection, |it| it.subject);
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
    let plan = &schedule.plan;
    let wanted = Wanted { lines, ..Wanted::default() };
    let mut first = schedule.clone().run(S::factory(), S::oracles(plan), wanted);
    if let Some(failure) = first_failure(plan.seed, &mut first) {
        return (first, Some(failure));
    }
    if once {
        return (first, None);
    }
    // Oracles only observe: a run with the same trace would get the same verdicts.
    let second = schedule.clone().run(S::factory(), (), Wanted::default()).recording;
    let failure = first.recording.divergence(&second).map(|steps| {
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
    let plan = &schedule.plan;
    let wanted = Wanted { lines, ..Wanted::default() };
    let observer = (EventLog::of(schedule), S::oracles(plan));
    let mut report = schedule.clone().run(S::factory(), observer, wanted);
    let ended_at = report.ended_at;
    let failure = first_failure(plan.seed, &mut report);
    Account { lines: report.recording.lines, ended_at, events: report.observer.0, failure }
}

/// Describes the first wrong event of a run that a violation has ended, and makes that event the
/// violation of the report.
fn first_failure(seed: u64, report: &mut Report<impl Observer>) -> Option<Failure> {
    let last = describe(seed, report.violation.as_ref()?, report.ended_at);
    // The panic of an oracle must not hide the violation that is known already.
    let earlier = catch_unwind(AssertUnwindSafe(|| report.observer.review())).unwrap_or_default();
    let Some((at, violation)) = earlier.filter(|(at, _)| at.0 < report.ended_at) else {
        return Some(last);
    };
    Some(describe(seed, report.violation.insert(violation), at.0))
}

/// Describes the violation of an event at this time.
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
    use quorate_core::time::Time;
    use quorate_io_sim::world::Shape;
    use quorate_io_sim::world::observe::{Observation, Outcome};
    use quorate_io_sim::world::shell_observation::ShellObservation;

    use super::*;
    use crate::oracle::Oracles;

    const SECOND: u64 = 1_000_000_000;
    const NEVER: u64 = u64::MAX;

    /// Shows the oracles wrong reads and wrong watch events, and ends the run, each from a time on.
    struct Falsifier {
        oracles: Oracles,
        from: [u64; 3],
    }

    impl Observer for Falsifier {
        fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
            let [wrong_reads, wrong_events, ends] = self.from.map(|from| at.0 >= from);
            let mut seen = seen.clone();
            match &mut seen {
                Observation::Returned { outcome: Outcome::Range(it), .. } if wrong_reads => {
                    it.count += 1;
                }
                Observation::Frame { frame, .. } if wrong_events => {
                    let kvs = frame.events.iter_mut().filter_map(|event| event.kv.as_mut());
                    kvs.for_each(|kv| kv.version += 1);
                }
                _ => {}
            }
            self.oracles.observe(at, &seen)?;
            let what = "the run ends".to_owned();
            let end = Violation { verdict: Verdict::Liveness, oracle: "end", what };
            if ends { Err(end) } else { Ok(()) }
        }

        fn observe_shell(
            &mut self,
            at: Time,
            seen: &ShellObservation<'_>,
        ) -> Result<(), Violation> {
            self.oracles.observe_shell(at, seen)
        }

        fn review(&mut self) -> Option<(Time, Violation)> {
            self.oracles.review()
        }
    }

    /// The oracle and the second of the failure.
    fn falsified(from: [u64; 3]) -> (&'static str, u64) {
        let plan = Plan::calm(3, Shape { seconds: 6, lease_ttl: 3, ..Shape::R3 });
        let falsifier = Falsifier { oracles: CoreMembers::oracles(&plan), from };
        let schedule = Schedule::new(plan, Vec::new());
        let mut report = schedule.run(CoreMembers::factory(), falsifier, Wanted::default());
        assert_eq!(report.observer.review(), report.observer.review(), "a review forgets");
        let failure = first_failure(3, &mut report).expect("the run fails");
        assert_eq!(report.violation.map(|it| it.oracle), Some(failure.oracle));
        (failure.oracle, failure.at().expect("a time") / SECOND)
    }

    #[test]
    fn first_wrong_event_is_reported_with_its_own_time() {
        assert_eq!(falsified([3 * SECOND, 4 * SECOND, NEVER]), ("linear", 3));
        assert_eq!(falsified([4 * SECOND, 3 * SECOND, NEVER]), ("watch", 3));
        assert_eq!(falsified([3 * SECOND, NEVER, 5 * SECOND]), ("linear", 3));
    }

    #[test]
    fn correct_history_that_is_cut_short_is_accepted() {
        for end in (1..9).map(|step| step * 700_000_000) {
            assert_eq!(falsified([NEVER, NEVER, end]).0, "end", "at {end}");
        }
    }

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
        let text = "Correctness, twin, at 2.5s: member 2 and its twin differ in alarms: none, but \
                    no space after a restart";
        assert_eq!(signature(text), "Correctness, twin: member N and its twin differ in alarms");
        let text = "two runs of one plan differ in steps 5..9\n  the first run:";
        assert_eq!(signature(text), "two runs of one plan differ in steps N");
    }
}
