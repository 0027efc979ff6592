//! The store's part of the disk: batches are atomic, ordered, and durable once synced.
//!
//! A batch is queued, then executed (visible to readers) in a group with the other queued batches,
//! then synced. Each batch carries an epoch, the number of snapshots installed before it was made.
//! Batches of an older epoch are dropped, because a snapshot has replaced their base.

use std::collections::VecDeque;

use quorate_core::ids::LogIndex;
use quorate_core::output::Batch;
use quorate_core::storage::{Table, Write};

use super::kept;
use crate::world::rng::Rng;
use crate::world::table::Content;

/// The store's part of the disk.
#[derive(Default)]
pub struct Store {
    /// The content that readers see.
    content: Content,
    /// The durable content.
    durable: Content,
    /// Batches executed since the last completed sync.
    unsynced: VecDeque<Batch>,
    /// Batches not yet executed.
    queue: VecDeque<Batch>,
    /// Number of snapshots installed since the member's last start.
    epoch: u64,
    /// The current sync: how many of `unsynced` it covers, and what becomes durable.
    syncing: Option<(usize, Synced, Content)>,
    /// Number of batches in the group being executed.
    executing: usize,
    /// The content before rows were lost.
    undamaged: Option<Content>,
    /// Whether the last crash has lost a batch.
    pub(crate) has_lost_batches: bool,
}

/// The last durable batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Synced {
    /// Its number.
    pub number: u64,
    /// Its applied index.
    pub index: LogIndex,
}

/// The result of an executed group of batches.
pub struct Executed {
    /// The last batch's number.
    pub number: u64,
    /// The content that readers see now.
    pub snapshot: Content,
    /// Whether a batch requested a sync.
    pub sync: bool,
}

impl Store {
    /// Queues a batch. Returns true if the store was idle: the caller then calls `begin`.
    pub fn push(&mut self, batch: Batch) -> bool {
        self.queue.push_back(batch);
        self.executing == 0
    }

    /// Begins to execute all queued batches. Returns false if there are none, or a group is
    /// running.
    pub fn begin(&mut self) -> bool {
        if self.executing > 0 || self.queue.is_empty() {
            return false;
        }
        self.executing = self.queue.len();
        true
    }

    /// Completes the current group. Returns `None` if a snapshot has replaced its content.
    pub fn complete(&mut self) -> Option<Executed> {
        let mut done: Option<Executed> = None;
        let mut sync = false;
        for batch in self.queue.drain(..std::mem::take(&mut self.executing)) {
            if batch.epoch != self.epoch {
                continue;
            }
            self.content.apply(&batch.writes);
            sync |= batch.sync;
            done = Some(Executed { number: batch.number, snapshot: Content::default(), sync });
            self.unsynced.push_back(batch);
        }
        let done = done?;
        Some(Executed { snapshot: self.content.clone(), ..done })
    }

    /// Begins a sync of all executed batches. Returns false if there are none, or a sync is
    /// running.
    pub fn begin_sync(&mut self) -> bool {
        let Some(last) = self.unsynced.back() else { return false };
        if self.syncing.is_some() {
            return false;
        }
        let last = Synced { number: last.number, index: last.index };
        self.syncing = Some((self.unsynced.len(), last, self.content.clone()));
        true
    }

    /// Completes the current sync. Returns the last batch that it made durable.
    pub fn complete_sync(&mut self) -> Option<Synced> {
        let (count, last, content) = self.syncing.take()?;
        self.unsynced.drain(..count);
        self.durable = content;
        Some(last)
    }

    /// Whether every batch is executed, and no sync is running.
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.syncing.is_none()
    }

    /// Whether a sync was requested and has not begun.
    pub fn owes_sync(&self) -> bool {
        self.syncing.is_none() && self.unsynced.iter().any(|batch| batch.sync)
    }

    /// Replaces all content by a snapshot, atomically and durably.
    pub fn install(&mut self, content: Content) {
        self.epoch += 1;
        self.undamaged = None;
        self.durable = content.clone();
        self.content = content;
        self.unsynced.clear();
        self.syncing = None;
    }

    /// Loses power. The synced content and a random prefix of the later batches survive, unless
    /// `installed` has a snapshot, which then replaces them.
    pub fn crash(&mut self, rng: &mut Rng, installed: Option<Content>) {
        let epoch = self.epoch;
        let after = self.unsynced.drain(..).chain(self.queue.drain(..));
        let after: Vec<_> = after.filter(|batch| batch.epoch == epoch).collect();
        let kept = kept(after.len(), rng);
        self.has_lost_batches = kept < after.len();
        for batch in &after[..kept] {
            self.durable.apply(&batch.writes);
        }
        if let Some(snapshot) = installed {
            self.durable = snapshot;
            self.undamaged = None;
        }
        self.content = self.durable.clone();
        self.epoch = 0;
        self.executing = 0;
        self.syncing = None;
    }

    /// Loses rows of a member that is down, and returns their number. The parameters are those of
    /// [`Fault::LoseRows`](crate::world::plan::Fault::LoseRows).
    pub fn lose(&mut self, table: u64, how: u64, share: u64) -> usize {
        let undamaged = self.durable.clone();
        let lost = self.durable.lose(table, how, share);
        self.content = self.durable.clone();
        if lost > 0 {
            // This may overwrite the copy from an earlier loss. The member has run since then, so
            // it does not need the rows that were lost at that time.
            self.undamaged = Some(undamaged);
        }
        lost
    }

    /// Changes a row of a member that is down.
    pub(crate) fn alter(&mut self, row: Write) {
        self.durable.apply(&[row]);
        self.content = self.durable.clone();
    }

    /// Whether rows are missing.
    pub fn lacks_rows(&self) -> bool {
        self.undamaged.is_some()
    }

    /// The remaining rows of a table.
    pub fn rescue(&self, table: Table) -> Vec<Write> {
        self.durable.rows_of(table)
    }

    /// Replaces a store that lacks rows by one that contains these.
    pub fn replace(&mut self, rows: &[Write]) {
        *self = Self::default();
        self.durable.apply(rows);
        self.content = self.durable.clone();
    }

    /// Restores the lost rows. Returns false if there were none.
    pub fn restore(&mut self) -> bool {
        let Some(undamaged) = self.undamaged.take() else { return false };
        self.replace(&[]);
        self.durable = undamaged.clone();
        self.content = undamaged;
        true
    }

    /// The content that readers see.
    pub fn snapshot(&self) -> Content {
        self.content.clone()
    }

    /// The content that a crash leaves.
    pub fn durable(&self) -> &Content {
        &self.durable
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;
    use quorate_core::storage::StateRead;

    use super::*;
    use crate::world::rng::Purpose;

    fn batch(index: u64, sync: bool) -> Batch {
        let row = |key: &'static [u8]| Write {
            table: Table::Meta,
            key: Bytes::from_static(key),
            value: Some(Bytes::copy_from_slice(&[index as u8])),
        };
        let writes = vec![row(b"a"), row(b"b")];
        Batch { epoch: 0, number: index, index: LogIndex(index), writes, sync }
    }

    fn value(content: &Content) -> u8 {
        let [a, b] = [b"a", b"b"].map(|key| content.get(Table::Meta, key).unwrap());
        assert_eq!(a, b, "a batch is whole");
        a.map_or(0, |value| value[0])
    }

    #[test]
    fn a_crash_leaves_a_prefix_not_shorter_than_what_was_synced() {
        let mut seen = BTreeSet::new();
        for seed in 0..200 {
            let mut store = Store::default();
            assert!(store.push(batch(1, false)));
            store.push(batch(2, true));
            assert!(store.begin());
            let done = store.complete().unwrap();
            assert_eq!((done.number, done.sync, value(&done.snapshot)), (2, true, 2));
            assert!(store.begin_sync());
            store.push(batch(3, false));
            store.begin();
            store.complete();
            let last = Synced { number: 2, index: LogIndex(2) };
            assert_eq!(store.complete_sync(), Some(last));
            store.push(batch(4, false));
            store.crash(&mut Rng::new(seed, Purpose::Disk, 0), None);
            seen.insert(value(&store.snapshot()));
        }
        assert_eq!(seen, BTreeSet::from([2, 3, 4]));
    }

    #[test]
    fn rows_that_are_lost_can_be_put_back_until_the_store_is_replaced() {
        let mut store = Store::default();
        let mut snapshot = Content::default();
        snapshot.apply(&[Write { table: Table::Key, ..batch(9, false).writes.remove(0) }]);
        store.install(snapshot);
        assert!(!store.lacks_rows() && !store.restore());
        assert_eq!((store.lose(0, 3, 0), store.snapshot().rows()), (1, 0));
        assert!(store.lacks_rows() && store.restore() && !store.lacks_rows());
        assert_eq!(store.snapshot().rows(), 1);
        assert_eq!(store.lose(0, 3, 0), 1);
        store.replace(&batch(3, false).writes);
        assert!(!store.lacks_rows());
        assert_eq!(value(&store.snapshot()), 3);
    }

    #[test]
    fn batches_of_replaced_content_are_dropped() {
        let mut store = Store::default();
        store.push(batch(1, true));
        store.begin();
        let mut snapshot = Content::default();
        snapshot.apply(&batch(9, false).writes);
        store.install(snapshot);
        assert!(store.complete().is_none());
        store.push(Batch { epoch: 1, ..batch(10, false) });
        store.begin();
        assert_eq!(store.complete().map(|done| value(&done.snapshot)), Some(10));
        assert!(!store.owes_sync());
    }
}
