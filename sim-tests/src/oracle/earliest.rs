//! Finds the first wrong event of a history.
//!
//! The oracles that read a history go through it by revision or by kind of event, not by time. So
//! they note every wrong event here, and only the earliest is kept, because the later ones may be
//! its effects.

use quorate_core::time::Time;
use quorate_io_sim::world::observe::Violation;

use super::wrong;
use crate::history::{Operation, Outcome};

/// The earliest of the wrong events that were noted. Of simultaneous ones, the first noted is kept.
#[derive(Debug, Default)]
pub(crate) struct Earliest {
    /// Index of each entry and the time of its commit, in order; empty if the times are unknown.
    commits: Vec<(u64, Time)>,
    found: Option<(Time, Violation)>,
}

impl Earliest {
    /// For a history whose entries were committed at these times.
    pub(crate) const fn new(commits: Vec<(u64, Time)>) -> Self {
        Self { commits, found: None }
    }

    /// Notes a wrong event. Only an event that is the earliest so far is described.
    pub(super) fn note(&mut self, at: Time, oracle: &'static str, what: impl FnOnce() -> String) {
        if self.found.as_ref().is_none_or(|(first, _)| at < *first) {
            self.found = Some((at, wrong(oracle, what())));
        }
    }

    /// Notes a wrong entry, at the time of its commit.
    pub(super) fn note_entry(&mut self, index: u64, oracle: &'static str, what: String) {
        self.note(self.committed_at(index), oracle, || what);
    }

    /// The time of an entry's commit; the earliest of all times if that is unknown.
    pub(super) fn committed_at(&self, index: u64) -> Time {
        let commit = self.commits.binary_search_by_key(&index, |(index, _)| *index);
        commit.map_or(Time::ZERO, |place| self.commits[place].1)
    }

    /// Notes a wrong operation, at the time of its response, or of its call if it has none.
    pub(super) fn note_operation(
        &mut self,
        operation: &Operation,
        oracle: &'static str,
        what: impl FnOnce() -> String,
    ) {
        let answered = operation.returned.filter(|_| operation.outcome != Outcome::Unknown);
        self.note(Time(answered.unwrap_or(operation.called)), oracle, what);
    }

    /// The time of the earliest wrong event, and the violation.
    pub(crate) fn finish(self) -> Option<(Time, Violation)> {
        self.found
    }

    /// Runs a check, and returns the violation of the earliest wrong event that it notes.
    pub(super) fn of(check: impl FnOnce(&mut Self)) -> Result<(), Violation> {
        let mut earliest = Self::default();
        check(&mut earliest);
        earliest.found.map_or(Ok(()), |(_, violation)| Err(violation))
    }
}
