//! The trace: a hash that tells whether two runs are equal.
//!
//! A step is one pass of a member's state machine over its waiting inputs, with the resulting
//! outputs.
//!
//! ```text
//!   hash(n) = xxh3_128( hash(n-1) ++ time, member, state machine, inputs, outputs )
//! ```
//!
//! Every 1024 steps the hash is stored. If two runs differ, the first stored hash that differs
//! gives the range of steps. A second pass records the steps of that range, and the first one that
//! differs is shown in both versions.

use std::collections::VecDeque;
use std::ops::Range;

use quorate_core::canonical::Canonical;
use xxhash_rust::xxh3::xxh3_128;

/// Steps between two stored hashes.
pub const STRETCH: u64 = 1_024;

/// A line of text about an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Time in nanoseconds.
    pub at: u64,
    /// Number of the member; `None` for the simulator itself.
    pub node: Option<usize>,
    /// Description.
    pub text: String,
}

/// Data that a run records besides the hash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    /// Number of last lines to keep.
    pub lines: usize,
    /// Range of steps to record completely.
    pub steps: Range<u64>,
}

/// A recorded step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Number of the step.
    pub number: u64,
    /// The hash after it.
    pub hash: u128,
    /// Lines of the step.
    pub lines: Vec<Line>,
}

/// The running hash of all steps, and the lines that were asked for.
#[derive(Default)]
pub struct Trace {
    hash: u128,
    steps: u64,
    checkpoints: Vec<u128>,
    /// The bytes of the current step, which are hashed when it ends.
    step_bytes: Vec<u8>,
    wanted: Wanted,
    lines: VecDeque<Line>,
    step_lines: Vec<Line>,
    recorded: Vec<Step>,
}

impl Trace {
    /// Creates a trace that records what is `wanted`.
    pub fn new(wanted: Wanted) -> Self {
        Self { wanted, ..Self::default() }
    }

    /// Begins a step of a member's state machine (0 replica, 1 state), or of the simulator (2).
    pub fn begin(&mut self, at: u64, node: usize, machine: u8) {
        self.step_bytes.clear();
        self.step_bytes.extend_from_slice(&self.hash.to_le_bytes());
        at.encode(&mut self.step_bytes);
        node.encode(&mut self.step_bytes);
        self.step_bytes.push(machine);
    }

    /// Adds an input or output to the step.
    pub fn take(&mut self, what: &impl Canonical) {
        what.encode(&mut self.step_bytes);
    }

    /// Ends the step.
    pub fn end(&mut self) {
        self.hash = xxh3_128(&self.step_bytes);
        if self.wanted.steps.contains(&self.steps) {
            let lines = std::mem::take(&mut self.step_lines);
            self.recorded.push(Step { number: self.steps, hash: self.hash, lines });
        }
        self.steps += 1;
        if self.steps.is_multiple_of(STRETCH) {
            self.checkpoints.push(self.hash);
        }
    }

    /// Whether lines are wanted now. Creating them costs more than everything else.
    pub fn wants_lines(&self) -> bool {
        self.wanted.lines > 0 || self.wanted.steps.contains(&self.steps)
    }

    /// Adds a line.
    pub fn note(&mut self, line: Line) {
        if self.wanted.steps.contains(&self.steps) {
            self.step_lines.push(line.clone());
        }
        if self.wanted.lines > 0 {
            if self.lines.len() == self.wanted.lines {
                self.lines.pop_front();
            }
            self.lines.push_back(line);
        }
    }

    /// Ends the trace.
    pub fn finish(self) -> Recording {
        Recording {
            hash: self.hash,
            steps: self.steps,
            checkpoints: self.checkpoints,
            lines: self.lines.into(),
            recorded: self.recorded,
        }
    }
}

/// A finished trace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recording {
    /// Hash of the run.
    pub hash: u128,
    /// Number of steps.
    pub steps: u64,
    /// The hash after every 1024th step.
    pub checkpoints: Vec<u128>,
    /// The last lines, if wanted.
    pub lines: Vec<Line>,
    /// The wanted steps.
    pub recorded: Vec<Step>,
}

impl Recording {
    /// The range of steps in which two runs begin to differ; `None` if they are equal.
    pub fn divergence(&self, other: &Self) -> Option<Range<u64>> {
        if self.hash == other.hash && self.steps == other.steps {
            return None;
        }
        let pairs = self.checkpoints.iter().zip(&other.checkpoints);
        let same = pairs.take_while(|(a, b)| a == b).count() as u64;
        Some(same * STRETCH..(same + 1) * STRETCH)
    }

    /// The first recorded step that differs, in both versions; `None` if all are equal.
    pub fn first_difference<'a>(
        &'a self,
        other: &'a Self,
    ) -> Option<(Option<&'a Step>, Option<&'a Step>)> {
        let most = self.recorded.len().max(other.recorded.len());
        (0..most)
            .map(|n| (self.recorded.get(n), other.recorded.get(n)))
            .find(|(a, b)| a.map(|step| step.hash) != b.map(|step| step.hash))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(odd: Option<u64>, steps: Range<u64>) -> Recording {
        let mut trace = Trace::new(Wanted { lines: 2, steps });
        for n in 0..5_000 {
            trace.begin(n, 1, 0);
            trace.take(&(n + u64::from(odd == Some(n))));
            if trace.wants_lines() {
                trace.note(Line { at: n, node: Some(1), text: format!("step {n}") });
            }
            trace.end();
        }
        trace.finish()
    }

    #[test]
    fn the_first_step_that_differs_is_found_in_two_passes() {
        let a = trace(None, 0..0);
        let b = trace(Some(3_333), 0..0);
        assert_eq!(a.divergence(&a), None);
        let stretch = a.divergence(&b).unwrap();
        assert_eq!(stretch, 3_072..4_096);
        let a = trace(None, stretch.clone());
        let b = trace(Some(3_333), stretch);
        let (a, b) = a.first_difference(&b).unwrap();
        assert_eq!((a.unwrap().number, b.unwrap().number), (3_333, 3_333));
        assert_eq!(a.unwrap().lines[0].text, "step 3333");
    }

    #[test]
    fn the_last_lines_are_kept() {
        let texts: Vec<_> = trace(None, 0..0).lines.into_iter().map(|line| line.text).collect();
        assert_eq!(texts, ["step 4998", "step 4999"]);
    }
}
