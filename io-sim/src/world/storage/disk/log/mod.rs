//! The log's part of the disk: records, of which only synced ones are durable.

use std::collections::VecDeque;

use quorate_core::ids::{LogIndex, Term};
use quorate_core::output::Persist;
use quorate_core::storage::{Entry, EntryKind, HardState, LogContents, SnapshotMetadata};

use super::kept;
use crate::world::rng::Rng;
use crate::world::table::Content;

/// A record, in the order in which they are written.
#[derive(Clone)]
enum Record {
    /// A snapshot that replaces the store's content; then the log starts over.
    Restart(SnapshotMetadata, Content),
    Entry(Entry),
    HardState(HardState),
    /// A position at which the log may begin.
    Cut(SnapshotMetadata),
}

/// The records that a member would read at its next start.
#[derive(Clone, Debug, Default, PartialEq)]
struct ReadableRecords {
    /// Positions at which the log may begin, oldest first; entries before the first are deleted.
    snapshots: Vec<SnapshotMetadata>,
    hard_state: HardState,
    entries: VecDeque<Entry>,
}

/// The log's part of the disk.
#[derive(Default)]
pub struct Log {
    durable: ReadableRecords,
    pending: VecDeque<Record>,
    /// Number of records ever made durable or lost.
    settled: u64,
    last: Batches,
}

/// Progress of the batches.
#[derive(Default)]
struct Batches {
    /// The newest batch written.
    written: u64,
    /// The newest batch reported.
    reported: u64,
    /// The batch and the number of records that the current sync covers.
    under_way: Option<(u64, u64)>,
}

/// The result of a completed sync.
pub struct Completed {
    /// The newest batch it covers.
    pub number: u64,
    /// A snapshot that replaces the store's content.
    pub installed: Option<(SnapshotMetadata, Content)>,
}

impl Log {
    /// Writes a batch; `snapshot` is the content of its snapshot.
    pub fn write(&mut self, persist: Persist, snapshot: Option<Content>) {
        if let (Some(metadata), Some(snapshot)) = (persist.snapshot, snapshot) {
            self.pending.push_back(Record::Restart(metadata, snapshot));
        }
        self.pending.extend(persist.entries.into_iter().map(Record::Entry));
        self.pending.extend(persist.hard_state.map(Record::HardState));
        self.last.written = persist.number;
    }

    /// Allows the log to begin at `metadata`.
    pub fn cut(&mut self, metadata: SnapshotMetadata) {
        self.pending.push_back(Record::Cut(metadata));
    }

    /// Begins the next sync. Returns false if there is nothing to sync, or a sync is running.
    pub fn begin(&mut self) -> bool {
        let last = &mut self.last;
        if last.under_way.is_some() || last.written == last.reported {
            return false;
        }
        last.under_way = Some((last.written, self.settled + self.pending.len() as u64));
        true
    }

    /// Whether every batch is synced.
    pub(crate) fn is_idle(&self) -> bool {
        self.last.written == self.last.reported
    }

    /// Completes the current sync.
    pub fn complete(&mut self) -> Option<Completed> {
        let (number, upto) = self.last.under_way.take()?;
        self.last.reported = number;
        let mut installed = None;
        while self.settled < upto {
            let Some(record) = self.pending.pop_front() else { break };
            installed = self.durable.take(record).or(installed);
            self.settled += 1;
        }
        Some(Completed { number, installed })
    }

    /// Loses what the current sync covers, without any error, as a disk that lies does.
    pub fn lose_written(&mut self) {
        let Some((_, upto)) = self.last.under_way else { return };
        while self.settled < upto && self.pending.pop_front().is_some() {
            self.settled += 1;
        }
    }

    /// Loses power. A prefix of the pending records survives; returns the last snapshot among them.
    pub fn crash(&mut self, rng: &mut Rng) -> Option<Content> {
        let mut installed = None;
        for _ in 0..kept(self.pending.len(), rng) {
            let Some(record) = self.pending.pop_front() else { break };
            installed = self.durable.take(record).map(|(_, snapshot)| snapshot).or(installed);
        }
        // The snapshot is installed before its record is written, so only the record may be
        // missing.
        if let Some(Record::Restart(_, snapshot)) = self.pending.pop_front()
            && rng.below(2) == 0
        {
            installed = Some(snapshot);
        }
        self.pending.clear();
        self.settled = 0;
        self.last = Batches::default();
        installed
    }

    /// Index of the last entry written, durable or not.
    pub fn last(&self) -> LogIndex {
        let written = self.pending.iter().filter_map(|record| match record {
            Record::Entry(entry) => Some(entry.index),
            Record::Restart(metadata, _) => Some(metadata.index),
            Record::HardState(_) | Record::Cut(_) => None,
        });
        let durable = self.durable.entries.back().map_or(self.durable.begin(), |last| last.index);
        written.max().unwrap_or_default().max(durable)
    }

    /// The term of the last durable entry.
    pub(crate) fn last_term(&self) -> Term {
        self.durable.entries.back().map_or_else(|| self.beginning().term, |last| last.term)
    }

    /// The position at which the log begins.
    pub fn beginning(&self) -> SnapshotMetadata {
        self.durable.snapshots.first().cloned().unwrap_or_default()
    }

    /// A copy in which all written records are durable.
    pub(crate) fn synced(&self) -> Self {
        let mut durable = self.durable.clone();
        for record in &self.pending {
            durable.take(record.clone());
        }
        Self { durable, ..Self::default() }
    }

    /// The number and the bytes of the durable entries after that one.
    pub(crate) fn size_after(&self, index: LogIndex) -> (u64, u64) {
        let later = self.durable.entries.iter().filter(|entry| entry.index > index);
        later.fold((0, 0), |(count, bytes), entry| (count + 1, bytes + entry.data.len() as u64))
    }

    /// The last durable membership change up to that entry.
    pub(crate) fn last_change(&self, upto: LogIndex) -> LogIndex {
        let changes = self.durable.entries.iter().filter(|entry| entry.kind != EntryKind::Normal);
        changes.map(|entry| entry.index).rfind(|index| *index <= upto).unwrap_or_default()
    }

    /// Like [`load`](Self::load), from a copy.
    pub(crate) fn copy(&self, stored: &SnapshotMetadata) -> Result<LogContents, String> {
        self.durable.clone().load(stored)
    }

    /// Opens the log together with a store at `stored`, and returns its contents. A log that ends
    /// before that position starts over there, because new entries would leave a gap.
    pub fn load(&mut self, stored: &SnapshotMetadata) -> Result<LogContents, String> {
        self.durable.load(stored)
    }
}

impl ReadableRecords {
    fn take(&mut self, record: Record) -> Option<(SnapshotMetadata, Content)> {
        match record {
            Record::Entry(entry) => self.append(entry),
            Record::HardState(hard_state) => self.hard_state = hard_state,
            Record::Cut(metadata) => self.cut(metadata),
            Record::Restart(metadata, snapshot) => {
                self.entries.clear();
                self.snapshots = vec![metadata.clone()];
                return Some((metadata, snapshot));
            }
        }
        None
    }

    fn append(&mut self, entry: Entry) {
        let keep = self.entries.partition_point(|old| old.index < entry.index);
        self.entries.truncate(keep);
        self.entries.push_back(entry);
    }

    fn cut(&mut self, metadata: SnapshotMetadata) {
        if self.begin() < metadata.index {
            let gone = self.entries.partition_point(|old| old.index <= metadata.index);
            self.entries.drain(..gone);
            self.snapshots = vec![metadata];
        }
    }

    fn begin(&self) -> LogIndex {
        self.snapshots.first().map_or(LogIndex(0), |metadata| metadata.index)
    }

    fn load(&mut self, stored: &SnapshotMetadata) -> Result<LogContents, String> {
        if self.begin() > stored.index {
            let begin = self.begin();
            return Err(format!("the log begins at {begin}, the store ends at {}", stored.index));
        }
        let reaches = self.entries.back().map_or(self.begin(), |last| last.index) >= stored.index;
        let at = self.entries.partition_point(|entry| entry.index < stored.index);
        let fits =
            self.entries.get(at).is_none_or(|e| e.index != stored.index || e.term == stored.term);
        let hard_state = self.hard_state;
        if !(reaches && fits) {
            self.entries.clear();
            self.snapshots = vec![stored.clone()];
            return Ok(LogContents { metadata: stored.clone(), hard_state, entries: Vec::new() });
        }
        let metadata = self.snapshots.first().cloned().unwrap_or_default();
        Ok(LogContents { metadata, hard_state, entries: self.entries.iter().cloned().collect() })
    }
}

#[cfg(test)]
mod tests;
