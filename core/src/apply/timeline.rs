//! Follows the backup's timeline through the applied entries.
//!
//! A *timeline* is one unbroken sequence of changes in the backup. Its *origin* says how it began,
//! for example with an empty cluster or from a snapshot.

use super::{Outcome, ReplicatedState};
use crate::ids::{ClusterId, LogIndex, Revision, Term};
use crate::rng::mix;
use crate::schema::origin::{Cause, Origin};
use crate::storage::Entry;

/// The timeline's origin, and the last change of leaders in it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TimelinePosition {
    pub(super) origin: Origin,
    /// The term before that of the last entry; 0 if this run has not seen it end.
    pub(crate) term_before: Term,
    /// The first entry of both this term and this timeline.
    pub(crate) since: LogIndex,
}

impl ReplicatedState {
    /// The ID of the present timeline.
    pub(crate) fn timeline(&self, cluster: ClusterId) -> u64 {
        let parts = [cluster.get(), self.history.first_revision, self.history.first_entry];
        match self.timeline_position.origin.id {
            0 => parts.into_iter().fold(0, |id, part| mix(id ^ part)),
            id => id,
        }
    }

    /// The present timeline's origin. Without a stored one, the first revision tells how the
    /// cluster began.
    pub(crate) fn origin(&self) -> Origin {
        let cause = match self.history.first_revision {
            _ if self.timeline_position.origin != Origin::default() => {
                return self.timeline_position.origin;
            }
            0 => Cause::Unknown,
            1 => Cause::EmptyStart,
            _ => Cause::Snapshot,
        };
        let first_revision = self.history.first_revision.cast_signed();
        Origin { cause: cause as i32, first_revision, ..Origin::default() }
    }

    /// Notes an entry that follows one of term `before`.
    pub(super) fn note_term(&mut self, entry: &Entry, before: Term) {
        if entry.term > before {
            self.timeline_position.term_before = before;
            self.timeline_position.since = entry.index;
        }
    }

    /// Begins a timeline, if the entry was appended in the term of the leader that asked for it.
    pub(super) fn begin_timeline(&mut self, entry: &Entry, origin: Origin, outcome: &mut Outcome) {
        // That leader was deposed, so the other writer that it found in the backup was only its
        // successor, and not another cluster.
        if origin.term != entry.term.get() {
            return;
        }
        self.timeline_position.origin = origin;
        self.timeline_position.since = entry.index;
        self.write_later(origin.row());
        if origin.is_raised() {
            outcome.writes.extend(self.kv.raise(Revision(origin.first_revision)));
            outcome.has_raised_revision = true;
        }
    }
}
