//! Selects the seeds whose cluster runs with `--join`, and runs them as all others.

use std::collections::BTreeMap;

use quorate_core::time::Time;
use quorate_io_sim::world::Schedule;
use quorate_io_sim::world::trace::Line;

use crate::failure::{Failure, check_schedule};
use crate::scenario::CoreMembers;

/// The oracle that checks foundings, automatic steps, and the size after the faults.
pub const ORACLE: &str = "join";

/// The result of one seed.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Outcome {
    /// The first violation. It has the seed that `replay`, `shrink` and `show` take.
    pub failure: Option<Failure>,
    /// Faults, and the log lines of all machines.
    pub lines: Vec<String>,
    /// How often each kind of fault and step has happened.
    pub counts: BTreeMap<&'static str, u64>,
}

/// Runs one of these seeds, which are counted from 0.
pub fn run(seed: u64) -> Outcome {
    run_with_lines(seed, usize::MAX)
}

/// Like [`run`], but faster and without lines.
pub fn run_quietly(seed: u64) -> Outcome {
    run_with_lines(seed, 0)
}

fn run_with_lines(number: u64, lines: usize) -> Outcome {
    let schedule = Schedule::draw(Schedule::seed_with_join(number), None, None);
    let (report, failure) = check_schedule::<CoreMembers>(&schedule, true, lines);
    let is_event = |line: &&Line| line.text.starts_with(['!', '=']);
    let describe = |Line { at, node, text }: &Line| match node {
        Some(node) => format!("{} m{} {text}", Time(*at), node + 1),
        None => format!("{} {text}", Time(*at)),
    };
    let lines = report.recording.lines.iter().filter(is_event).map(describe).collect();
    Outcome { failure, lines, counts: report.fired }
}

#[cfg(test)]
mod tests {
    #[test]
    fn seed_decides_the_whole_run() {
        let [first, again, other] = [1, 1, 2].map(|seed| super::run(seed).lines);
        assert!(first == again && first != other);
        assert!(first.iter().any(|line| line.contains("all voters run with --join")));
    }
}
