//! Turns the records of the segments into a log: which entries are valid, and where they begin.
//!
//! ```text
//! records   E1 E2 E3 M2 E4 E3' E4' M9 E10        E entry, M marker
//! entries   1 2 3 | 4 -> 1 2 3' 4' -> (starts over after 9) -> 10
//! ```
//!
//! An entry replaces the one at its index and all after it. A marker is the metadata of a snapshot.
//! If the log holds the marker's entry, the marker only notes what is stored. If not, a snapshot
//! was installed there, and the log *starts over*: it drops all entries, and goes on after the
//! marker.

use std::collections::VecDeque;

use quorate_core::error::StorageFault;
use quorate_core::ids::LogIndex;
use quorate_core::storage::{Entry, HardState, LogContents, SnapshotMetadata};

/// The log, as far as its records were read.
pub(super) struct LogBuilder {
    /// The position of the store. Markers up to it only note what is stored.
    stored: SnapshotMetadata,
    /// Newest marker not after `stored`.
    snapshot: Option<SnapshotMetadata>,
    /// The entry before the first one in `entries`; unknown until a record tells it.
    base: Option<LogIndex>,
    /// Whether an entry was read. Until then, the next entry may be far ahead of the last marker:
    /// the entries between them were in segments that have been removed.
    has_read_entry: bool,
    entries: VecDeque<Entry>,
    pub(super) hard_state: HardState,
}

/// The log after all records were read.
pub(super) struct RebuiltLog {
    pub(super) contents: LogContents,
    /// Whether the log does not match the store, and must start over after the store's position.
    pub(super) starts_over: bool,
}

/// Missing data, with a description.
#[derive(Debug)]
pub(super) enum Gap {
    /// The store lacks data; it can be replaced.
    Store(String),
    /// The log lacks entries; it cannot be replaced.
    Log(String),
}

impl LogBuilder {
    pub(super) fn new(stored: &SnapshotMetadata) -> Self {
        Self {
            stored: stored.clone(),
            snapshot: None,
            base: None,
            has_read_entry: false,
            entries: VecDeque::new(),
            hard_state: HardState::default(),
        }
    }

    /// Returns the index of the last entry, or that of the base.
    pub(super) fn last(&self) -> Option<LogIndex> {
        self.entries.back().map(|entry| entry.index).or(self.base)
    }

    /// Adds an entry. Fails if it leaves a gap.
    pub(super) fn add_entry(&mut self, entry: Entry) -> Result<(), &'static str> {
        if entry.index.get() == 0 {
            return Err("an entry has no index");
        }
        if self.last().is_some_and(|last| entry.index > last.next()) {
            if self.has_read_entry {
                return Err("an entry is missing before this one");
            }
            self.base = Some(LogIndex(entry.index.get() - 1));
        }
        self.has_read_entry = true;
        if self.base.is_some_and(|base| entry.index <= base) {
            return Ok(());
        }
        // The file is only appended to. So where a new leader overwrote a conflicting suffix, the
        // old entries are still in it, before the new ones.
        while self.entries.back().is_some_and(|last| last.index >= entry.index) {
            self.entries.pop_back();
        }
        self.base = self.base.or(Some(LogIndex(entry.index.get() - 1)));
        self.entries.push_back(entry);
        Ok(())
    }

    /// Adds a marker.
    pub(super) fn add_marker(&mut self, snapshot: SnapshotMetadata) {
        if self.base.is_some_and(|base| snapshot.index < base) {
            return;
        }
        let is_stored = snapshot.index <= self.stored.index;
        let is_in_log =
            self.entry_at(snapshot.index).is_some_and(|entry| entry.term == snapshot.term);
        // Entries up to a marker may go only if the store has them. If the log holds the entry of a
        // marker beyond the store, the entries stay, and are applied again.
        if is_in_log && is_stored {
            self.entries.retain(|entry| entry.index > snapshot.index);
            self.base = Some(snapshot.index);
        } else if !is_in_log && self.base != Some(snapshot.index) {
            self.entries.clear();
            self.base = Some(snapshot.index);
        }
        if is_stored {
            self.snapshot = Some(snapshot);
        }
    }

    fn entry_at(&self, index: LogIndex) -> Option<&Entry> {
        let first = self.entries.front()?.index;
        let at = index.get().checked_sub(first.get())?;
        self.entries.get(usize::try_from(at).ok()?)
    }

    /// Returns the newest marker not after the store's position.
    pub(super) fn into_snapshot(self) -> SnapshotMetadata {
        self.snapshot.unwrap_or_default()
    }

    /// Returns the log. Fails if log and store do not fit together.
    pub(super) fn finish(mut self) -> Result<RebuiltLog, Gap> {
        let stored = self.stored.clone();
        let base = self.base.unwrap_or_default();
        let last = self.last().unwrap_or_default();
        // A snapshot is installed in the store first, and in the log afterwards. A crash in between
        // leaves a log that ends before the store or conflicts with it. The store's state is
        // committed, so it wins.
        if last < stored.index || self.conflicts_with(&stored, base) {
            let contents = self.contents(stored, Vec::new());
            return Ok(RebuiltLog { contents, starts_over: true });
        }
        let snapshot = match self.snapshot.take() {
            Some(snapshot) if snapshot.index == base => snapshot,
            _ if base <= stored.index => stored,
            _ => return Err(Gap::Store(describe_store_gap(base, stored.index))),
        };
        let entries: Vec<_> = self.entries.drain(..).filter(|e| e.index > snapshot.index).collect();
        let contents = self.contents(snapshot, entries);
        // A hard state is written after the entries that it commits, so a crash cannot explain
        // this.
        if contents.hard_state.commit > last.max(contents.metadata.index) {
            return Err(Gap::Log(describe_log_gap(contents.hard_state.commit, last)));
        }
        Ok(RebuiltLog { contents, starts_over: false })
    }

    /// Whether the log has another entry at the stored index than the store: a snapshot replaced
    /// the store, but the log did not start over yet.
    fn conflicts_with(&self, stored: &SnapshotMetadata, base: LogIndex) -> bool {
        match self.entry_at(stored.index) {
            Some(entry) => entry.term != stored.term,
            None => {
                base == stored.index
                    && self
                        .snapshot
                        .as_ref()
                        .is_some_and(|m| m.index == stored.index && m.term != stored.term)
            }
        }
    }

    /// Combines entries and hard state. A crash may have cut off the last hard state; then its term
    /// and commit index are behind the entries. The vote is empty in that case, because a vote is
    /// only given after its hard state is synced.
    fn contents(&self, snapshot: SnapshotMetadata, entries: Vec<Entry>) -> LogContents {
        let mut hard_state = self.hard_state;
        let term = entries.last().map_or(snapshot.term, |entry| entry.term.max(snapshot.term));
        if hard_state.term < term {
            hard_state = HardState { term, vote: 0, ..hard_state };
        }
        hard_state.commit = hard_state.commit.max(snapshot.index);
        LogContents { metadata: snapshot, hard_state, entries }
    }
}

fn describe_store_gap(base: LogIndex, stored: LogIndex) -> String {
    format!(
        "the store holds everything up to entry {stored}, but the log begins after entry {base}: \
         the store has lost data"
    )
}

fn describe_log_gap(commit: LogIndex, last: LogIndex) -> String {
    format!("the log knows that entry {commit} was committed, but ends at entry {last}")
}

/// Creates the fault for a gap.
pub(super) fn refuse_gap(folder: &std::path::Path, gap: Gap) -> StorageFault {
    match gap {
        Gap::Store(why) => StorageFault { is_damage: true, ..refuse(folder, &why) },
        Gap::Log(why) => refuse(folder, &why),
    }
}

/// Creates the fault for a log that cannot be used.
pub(super) fn refuse(folder: &std::path::Path, why: &str) -> StorageFault {
    StorageFault::new(format!(
        "the log in {} cannot be used: {why}; {}",
        folder.display(),
        super::REMEDY
    ))
}
