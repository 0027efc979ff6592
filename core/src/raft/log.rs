//! The part of the Raft log that stays in memory: everything after the last *cut*, or compaction.
//!
//! Entries are added when the raft crate hands them out to be persisted, before they are on disk.
//! From then on the crate reads them from here, and tracks by itself how far they are durable.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::cell::Cell;
use core::fmt;

use ::raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use ::raft::util::entry_approximate_size;
use ::raft::{GetEntriesContext, RaftState, Result, Storage, StorageError};

use super::message::export_snapshot;
use crate::invariants::is_affordable;
use crate::time::Time;

/// Entries after `start`, and the state that raft reads from its storage.
pub(crate) struct Log {
    start: EntryId,
    entries: VecDeque<Entry>,
    bytes: u64,
    applied: u64,
    unapplied_bytes: u64,
    initial: RaftState,
    /// The metadata of the snapshot that may be sent to followers.
    snapshot: Option<Snapshot>,
    /// Whether raft has asked for a snapshot in vain. It asks through a shared reference.
    snapshot_wanted: Cell<bool>,
    /// The most committed entries that raft gets from one read.
    commits_max: usize,
    /// Whether followers get a snapshot in place of the first entry.
    pub(crate) withholds_first: bool,
}

/// Leaves out the initial state, which only the start reads. A hash stands for the entries.
impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut hasher = xxhash_rust::xxh3::Xxh3Default::new();
        for entry in &self.entries {
            hasher.update(&entry.term.to_le_bytes());
            hasher.update(&entry.data);
        }
        f.debug_struct("Log")
            .field("start", &self.start)
            .field("entries", &self.entries.len())
            .field("hash", &hasher.digest())
            .field("bytes", &self.bytes)
            .field("applied", &self.applied)
            .field("unapplied_bytes", &self.unapplied_bytes)
            .field("snapshot", &self.snapshot.as_ref().map(export_snapshot))
            .field("snapshot_wanted", &self.snapshot_wanted.get())
            .field("commits_max", &self.commits_max)
            .field("withholds_first", &self.withholds_first)
            .finish()
    }
}

/// An entry's index and term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EntryId {
    pub(crate) index: u64,
    pub(crate) term: u64,
}

impl Log {
    /// Opens the log as it was found: `entries` follow `start` without gaps, and none of them is
    /// applied yet.
    pub(crate) fn open(
        start: EntryId,
        entries: Vec<Entry>,
        hard: HardState,
        conf: ConfState,
    ) -> Self {
        let bytes = entries.iter().map(size).sum();
        Self {
            start,
            entries: entries.into(),
            bytes,
            applied: start.index,
            unapplied_bytes: bytes,
            initial: RaftState::new(hard, conf),
            snapshot: None,
            snapshot_wanted: Cell::new(false),
            commits_max: usize::MAX,
            withholds_first: false,
        }
    }

    /// Returns the last entry that was cut.
    pub(crate) fn start(&self) -> EntryId {
        self.start
    }

    /// Returns the index of the last entry.
    pub(crate) fn last_index(&self) -> u64 {
        self.start.index + self.entries.len() as u64
    }

    /// Returns the term of the entry at `index`, if it is here or just before.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.start.index {
            return Some(self.start.term);
        }
        self.entries.get(self.position(index)?).map(|entry| entry.term)
    }

    /// Appends entries; one whose index exists replaces that entry and all after it.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first() else { return };
        let keep = self.position(first.index).unwrap_or(0);
        // Replaced entries were never committed, so never applied.
        for entry in self.entries.drain(keep.min(self.entries.len())..) {
            self.bytes -= size(&entry);
            self.unapplied_bytes -= size(&entry);
        }
        let bytes = entries.iter().map(size).sum::<u64>();
        self.bytes += bytes;
        self.unapplied_bytes += bytes;
        self.entries.extend(entries);
    }

    /// Starts over behind a snapshot.
    pub(crate) fn restart(&mut self, start: EntryId) {
        self.entries.clear();
        self.bytes = 0;
        self.unapplied_bytes = 0;
        self.applied = start.index;
        self.start = start;
        self.snapshot = None;
    }

    /// Notes that entries up to `index` are applied.
    pub(crate) fn note_applied(&mut self, index: u64) {
        let from = self.offset(self.applied);
        let newly = self.entries.range(from..self.offset(index).max(from));
        self.unapplied_bytes -= newly.map(size).sum::<u64>();
        self.applied = self.applied.max(index);
    }

    /// Returns the bytes of all entries.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the bytes of the entries that are not applied.
    pub(crate) fn unapplied_bytes(&self) -> u64 {
        self.unapplied_bytes
    }

    /// Removes entries up to and including `index`.
    pub(crate) fn cut(&mut self, index: u64) {
        let Some(term) = self.term_at(index) else { return };
        let gone = (index - self.start.index) as usize;
        for entry in self.entries.drain(..gone) {
            self.bytes -= size(&entry);
        }
        self.start = EntryId { index, term };
        let is_outdated = |snapshot: &Snapshot| snapshot.get_metadata().index < index;
        if self.snapshot.as_ref().is_some_and(is_outdated) {
            self.snapshot = None;
        }
    }

    /// Returns the entries after `index`.
    pub(crate) fn after(&self, index: u64) -> impl Iterator<Item = &Entry> {
        self.entries.range(self.offset(index)..)
    }

    /// Returns the entry with that index, if it is in memory.
    pub(crate) fn get(&self, index: u64) -> Option<&Entry> {
        self.entries.get(self.position(index)?)
    }

    /// Returns where to cut when the store holds everything up to `stored`: `entries_kept` behind
    /// it, or fewer if those exceed `bytes_max`.
    pub(crate) fn cut_point(&self, stored: u64, entries_kept: u64, bytes_max: u64) -> u64 {
        let mut cut = stored.saturating_sub(entries_kept).max(self.start.index);
        let behind = |from: u64| self.entries.range(self.offset(from)..self.offset(stored));
        let mut kept: u64 = behind(cut).map(size).sum();
        for entry in behind(cut) {
            if kept <= bytes_max {
                break;
            }
            kept -= size(entry);
            cut = entry.index;
        }
        debug_assert!(
            {
                let bytes = |cut| behind(cut).map(size).sum::<u64>();
                let fits =
                    |cut| stored.saturating_sub(cut) <= entries_kept && bytes(cut) <= bytes_max;
                fits(cut) && (cut == self.start.index || !fits(cut - 1))
            },
            "a cut at {cut} does not keep the most entries up to {stored} that the limits allow"
        );
        cut
    }

    /// Sets the snapshot that may be announced from now on.
    pub(crate) fn offer_snapshot(&mut self, snapshot: Option<Snapshot>) {
        self.snapshot =
            snapshot.filter(|snapshot| snapshot.get_metadata().index >= self.start.index);
    }

    /// Whether raft has asked for a snapshot since the last call, and none was suitable.
    pub(crate) fn take_snapshot_request(&self) -> bool {
        self.snapshot_wanted.take()
    }

    /// Limits how many committed entries raft is given at once.
    pub(crate) fn limit_commits(&mut self, most: usize) {
        self.commits_max = most;
    }

    /// Returns the index of the snapshot that may be announced.
    pub(crate) fn offered_snapshot(&self) -> Option<u64> {
        self.snapshot.as_ref().map(|snapshot| snapshot.get_metadata().index)
    }

    /// Raft has entries up to `accepted`, and counts those up to `applied` as applied.
    pub(crate) fn check_invariants(&self, now: Time, applied: u64, accepted: u64) {
        let start = self.start;
        assert_eq!(self.last_index(), accepted, "the log does not end where raft's does");
        assert_eq!(self.applied, applied.max(start.index), "the log's applied index is not raft's");
        assert_eq!(self.commits_max, usize::MAX, "a limit of one hand-out has outlived it");
        assert!(!self.snapshot_wanted.get(), "raft's request for a snapshot is not passed on");
        assert!(
            self.offered_snapshot().is_none_or(|index| index >= start.index),
            "the snapshot {:?} is offered, but the log begins after {start:?}",
            self.offered_snapshot()
        );
        if !is_affordable(self.entries.len(), now) {
            return;
        }
        let mut last = start;
        let mut bytes = 0;
        let mut unapplied_bytes = 0;
        for entry in &self.entries {
            let this = EntryId { index: entry.index, term: entry.term };
            let follows = this.index == last.index + 1 && this.term >= last.term;
            assert!(follows, "the entry {this:?} follows {last:?} in the log");
            last = this;
            bytes += size(entry);
            unapplied_bytes += if this.index > self.applied { size(entry) } else { 0 };
        }
        assert_eq!(
            (self.bytes, self.unapplied_bytes),
            (bytes, unapplied_bytes),
            "the counts of all and of unapplied bytes are not those of the log's entries"
        );
    }

    /// Returns the position of the entry `index` in `entries`, which may be beyond their end.
    fn position(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.start.index + 1)?).ok()
    }

    /// Returns how many of `entries` have an index up to `index`.
    fn offset(&self, index: u64) -> usize {
        (index.saturating_sub(self.start.index) as usize).min(self.entries.len())
    }
}

/// Whether a snapshot's membership includes `member`, which would ignore the snapshot otherwise.
fn has_member(snapshot: &Snapshot, member: u64) -> bool {
    let conf_state = snapshot.get_metadata().get_conf_state();
    [conf_state.get_voters(), conf_state.get_learners(), conf_state.get_voters_outgoing()]
        .iter()
        .any(|members| members.contains(&member))
}

/// Returns the bytes that raft counts for an entry.
fn size(entry: &Entry) -> u64 {
    entry_approximate_size(entry) as u64
}

impl Storage for Log {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        // The crate allows a later answer only when it reads entries to send them to a follower.
        // All its other reads are of committed entries, to be applied here.
        let is_for_follower = context.can_async();
        // Told that the entry is compacted, raft sends a snapshot in its place.
        let is_withheld = self.withholds_first && low == 1 && is_for_follower;
        if low <= self.start.index || is_withheld {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last_index() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        let most = if is_for_follower { usize::MAX } else { self.commits_max };
        let room = max_size.into().unwrap_or(u64::MAX);
        let mut taken = 0;
        let range = self.entries.range(self.offset(low - 1)..self.offset(high - 1));
        let fitting = range.take_while(|entry| {
            // An entry that is larger than the limit would otherwise never be read.
            let is_first = taken == 0;
            taken += size(entry);
            is_first || taken <= room
        });
        Ok(fitting.take(most).cloned().collect())
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index < self.start.index {
            return Err(StorageError::Compacted.into());
        }
        self.term_at(index).ok_or_else(|| StorageError::Unavailable.into())
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.start.index + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last_index())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> Result<Snapshot> {
        let is_new = |snapshot: &&Snapshot| snapshot.get_metadata().index >= request_index;
        let knows = |snapshot: &&Snapshot| {
            let knows = has_member(snapshot, to);
            if !knows {
                crate::probe!("snapshot older than its receiver's addition");
            }
            knows
        };
        self.snapshot.as_ref().filter(is_new).filter(knows).cloned().ok_or_else(|| {
            self.snapshot_wanted.set(true);
            StorageError::SnapshotTemporarilyUnavailable.into()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn entry(index: u64, term: u64, bytes: usize) -> Entry {
        Entry { index, term, data: vec![0; bytes].into(), ..Entry::default() }
    }

    fn log(entries: Vec<Entry>) -> Log {
        let start = EntryId { index: 10, term: 2 };
        Log::open(start, entries, HardState::default(), ConfState::default())
    }

    #[test]
    fn appending_replaces_the_tail() {
        let mut log = log(vec![entry(11, 2, 5), entry(12, 2, 5), entry(13, 2, 5)]);
        log.append(vec![entry(12, 3, 1)]);
        assert_eq!(log.last_index(), 12);
        assert_eq!((log.bytes, log.unapplied_bytes()), (5 + 1 + 24, 5 + 1 + 24));
        log.note_applied(11);
        log.note_applied(11);
        assert_eq!((log.bytes, log.unapplied_bytes()), (5 + 1 + 24, 1 + 12));
        assert_eq!([10, 11, 12, 13].map(|i| log.term_at(i)), [Some(2), Some(2), Some(3), None]);
    }

    #[test]
    fn a_page_has_at_least_one_entry_and_ends_before_the_limit() {
        let log = log(vec![entry(11, 2, 88), entry(12, 2, 88), entry(13, 2, 88)]);
        let page = |low, max| {
            let context = GetEntriesContext::empty(false);
            log.entries(low, 14, Some(max), context).unwrap().len()
        };
        assert_eq!([page(11, 0), page(11, 199), page(11, 200), page(12, 900)], [1, 1, 2, 2]);
        let below = log.entries(10, 12, None, GetEntriesContext::empty(false));
        assert_eq!(below, Err(StorageError::Compacted.into()));
    }

    #[test]
    fn a_cut_keeps_the_wanted_entries_unless_they_are_too_large() {
        let mut log = log((11..=20).map(|index| entry(index, 2, 88)).collect());
        assert_eq!(log.cut_point(18, 4, 1_000), 14);
        assert_eq!(log.cut_point(18, 4, 250), 16);
        assert_eq!(log.cut_point(18, 4, 0), 18);
        assert_eq!(log.cut_point(18, 100, 10_000), 10);
        log.cut(14);
        assert_eq!((log.start(), log.bytes), (EntryId { index: 14, term: 2 }, 600));
        log.cut(14);
        log.cut(12);
        assert_eq!(log.start().index, 14);
    }
}
