//! Shows applied entries to the [backup](crate::backup), which is a machine of its own.

use alloc::vec::Vec;

use super::State;
use crate::apply::{Outcome, ReplicatedState};
use crate::backup::{Change, Leadership, Position, Row};
use crate::input::StateInput;
use crate::machine::Machine as _;
use crate::time::Time;

/// Collects changes, all with one time.
pub(super) struct Shown<'a> {
    changes: &'a mut Vec<Change>,
    time_ms: u64,
}

impl Shown<'_> {
    /// Adds the entry that has led from `before` to `state`.
    pub(super) fn push(
        &mut self,
        before: Position,
        state: &ReplicatedState,
        outcome: &mut Outcome,
    ) {
        let Position { index, digest } = Position::of(&state.progress);
        self.changes.push(Change {
            index,
            digest_before: before.digest,
            digest,
            revision: state.kv.revision().get(),
            time_ms: self.time_ms,
            user: core::mem::take(&mut outcome.user),
            rows: outcome.writes.iter().map(Row::of).collect(),
        });
    }
}

impl State {
    /// Like [`handle`](crate::Machine::handle), and adds the effect of each entry that it applies
    /// to `changes`. `time_ms` is the time of day, in milliseconds since 1970.
    #[doc(hidden)]
    pub fn handle_showing(
        &mut self,
        now: Time,
        input: StateInput,
        time_ms: u64,
        changes: &mut Vec<Change>,
    ) {
        match input {
            StateInput::Committed { entries } if !self.is_halted => {
                self.advance(now);
                self.hub.note_served(self.now);
                self.handle_committed(entries, Some(Shown { changes, time_ms }));
            }
            other => self.handle(now, other),
        }
    }

    /// The ID of the timeline in [`leadership`](Self::leadership).
    #[doc(hidden)]
    pub fn leads_timeline(&self) -> Option<u64> {
        self.leadership().map(|it| it.timeline)
    }

    /// Says that this member writes the backup: it leads, has applied all entries of earlier
    /// leaders, and knows how the cluster began.
    #[doc(hidden)]
    pub fn leadership(&self) -> Option<Leadership> {
        let state = &self.replicated;
        let is_current = state.progress.metadata.term == self.role.term;
        let is_sound = self.facts.is_published && !self.integrity.is_fenced();
        (self.role.is_leader && is_current && is_sound).then(|| Leadership {
            timeline: state.timeline(self.config.cluster),
            origin: state.origin(),
            term: self.role.term.get(),
            term_before: state.lineage.term_before.get(),
            since: state.lineage.since.get(),
        })
    }
}
