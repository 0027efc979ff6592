//! Derives the [`HistoryId`] from the first entries of a cluster.
//!
//! The ID tells apart clusters that have the same cluster ID. It consists of the revision that the
//! cluster began with, and a hash of the first entry that published a member's attributes.

use super::{ReplicatedState, chain};
use crate::error::StorageFault;
use crate::ids::Term;
use crate::schema::history_id::HistoryId;
use crate::schema::meta;
use crate::storage::{Entry, StateRead};

/// The term of the entries that a new or restored cluster begins with. It has no leader.
const FIRST_TERM: Term = Term(1);

impl ReplicatedState {
    /// Reads the ID from the store. Until there is a leader, the store's revision is the first one.
    pub(super) fn load_history(&mut self, snapshot: &dyn StateRead) -> Result<(), StorageFault> {
        if self.progress.metadata.term > FIRST_TERM {
            self.history = HistoryId::load(snapshot)?;
        } else if self.is_initial() && meta::load_number(snapshot, meta::FENCED)?.is_none() {
            self.history.first_revision = self.kv.revision().get().unsigned_abs();
        }
        Ok(())
    }

    /// Whether this is the state with which the cluster begins.
    pub(crate) fn is_initial(&self) -> bool {
        self.progress.metadata.term == FIRST_TERM
    }

    /// Whether the next entry may complete the ID. A release that does not know the row may have
    /// applied the one that would have: then it stays incomplete.
    pub(super) fn awaits_first_entry(&self) -> bool {
        self.history.first_entry == 0
            && self.history.first_revision != 0
            && self.members.published().is_empty()
    }

    /// Notes an entry that was just applied after one of term `before`.
    pub(super) fn note_history(&mut self, entry: &Entry, before: Term, was_awaited: bool) {
        if before == Term(0) && self.is_initial() {
            self.history.first_revision = 1;
        }
        let is_first = was_awaited && !self.members.published().is_empty();
        if is_first {
            self.history.first_entry = chain(entry.index.get(), &entry.data);
        }
        let ends_first_term = before == FIRST_TERM && entry.term > FIRST_TERM;
        if is_first || ends_first_term {
            self.write_later(self.history.row());
        }
    }
}
