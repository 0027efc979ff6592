//! Reads records from the store's snapshot, or from memory if they are not stored yet.
//!
//! A *record* is the row of one put or deletion, under its revision. Batches reach the store after
//! their entries are applied, and reads must see them in between.

use alloc::format;
use alloc::sync::Arc;
use core::ops::ControlFlow;

use bytes::Bytes;

use super::index::RecordSpan;
use super::revision_list::{HasRevision, RevisionList};
use crate::error::StorageFault;
use crate::schema::{RevisionKey, RowKey};
use crate::storage::{IsUpcoming, StateRead, Table};

/// Records by revision. Clones share everything.
#[derive(Clone, Debug)]
pub(super) struct Records {
    snapshot: Arc<dyn StateRead>,
    /// Main revisions up to here are in the snapshot.
    stored: i64,
    recent: RevisionList<RecentRecord>,
}

#[derive(Clone, Debug)]
struct RecentRecord {
    row: RowKey,
    record: Bytes,
}

impl HasRevision for RecentRecord {
    fn at(&self) -> RevisionKey {
        self.row.at
    }
}

/// Called for each record of a scan; a fault ends it.
pub(super) type RecordVisitor<'a> =
    dyn FnMut(RowKey, &Bytes) -> Result<ControlFlow<()>, StorageFault> + 'a;

fn missing(at: RevisionKey) -> StorageFault {
    StorageFault::new(format!("no record at {}.{}", at.main, at.sub))
}

impl Records {
    pub(super) fn new(snapshot: Arc<dyn StateRead>, stored: i64) -> Self {
        Self { snapshot, stored, recent: RevisionList::default() }
    }

    pub(super) fn snapshot(&self) -> Arc<dyn StateRead> {
        Arc::clone(&self.snapshot)
    }

    /// Notes that the snapshot holds main revisions up to `stored`.
    pub(super) fn with_stored(self, stored: i64) -> Self {
        Self { stored, ..self }
    }

    pub(super) fn push(&mut self, row: RowKey, record: Bytes) {
        self.recent.push(RecentRecord { row, record });
    }

    /// From now on, everything up to main revision `stored` is read from `snapshot`.
    pub(super) fn on_stored(&mut self, stored: i64, snapshot: Arc<dyn StateRead>) {
        self.snapshot = snapshot;
        self.stored = self.stored.max(stored);
        self.recent.cut(RevisionKey::first_of(self.stored.saturating_add(1)));
    }

    /// The record of a put.
    pub(super) fn get(&self, at: RevisionKey) -> Result<Bytes, StorageFault> {
        self.find(at, |key| self.snapshot.get(Table::Key, key))
    }

    /// Like `get`, for a record that is unlikely to be read again, and so is not worth caching.
    pub(super) fn get_once(&self, at: RevisionKey) -> Result<Bytes, StorageFault> {
        self.find(at, |key| self.snapshot.get_once(Table::Key, key))
    }

    /// Like `get`, for a record that is read as part of a range. The store may cache upcoming
    /// records of that range with it.
    pub(super) fn get_listed(
        &self,
        at: RevisionKey,
        is_upcoming: &mut IsUpcoming<'_>,
    ) -> Result<Bytes, StorageFault> {
        self.find(at, |key| self.snapshot.get_listed(key, is_upcoming))
    }

    /// The length of the record of a put or a deletion.
    pub(super) fn bytes(&self, row: RowKey) -> Result<u64, StorageFault> {
        let found = match row {
            _ if row.at.main > self.stored => self.in_memory(row.at).map(Bytes::len),
            RowKey { at, is_tombstone: false } => self.snapshot.record_bytes(&at.to_array())?,
            tombstone => self.snapshot.record_bytes(&tombstone.encode())?,
        };
        found.map(|bytes| bytes as u64).ok_or_else(|| missing(row.at))
    }

    fn in_memory(&self, at: RevisionKey) -> Option<&Bytes> {
        self.recent.floor(at).filter(|recent| recent.row.at == at).map(|recent| &recent.record)
    }

    fn find(
        &self,
        at: RevisionKey,
        read: impl FnOnce(&[u8]) -> Result<Option<Bytes>, StorageFault>,
    ) -> Result<Bytes, StorageFault> {
        let found =
            if at.main > self.stored { self.in_memory(at).cloned() } else { read(&at.to_array())? };
        found.ok_or_else(|| missing(at))
    }

    /// Returns a value made of several records. The snapshot caches it, unless a record is not
    /// stored yet.
    pub(super) fn cached(
        &self,
        named: &RecordSpan,
        make: &mut dyn FnMut() -> Result<Option<Bytes>, StorageFault>,
    ) -> Result<Option<Bytes>, StorageFault> {
        match named.newest.main > self.stored {
            true => make(),
            false => self.snapshot.cached(&named.name(), make),
        }
    }

    /// Visits every row of a table, as the snapshot has it.
    pub(super) fn scan_table(
        &self,
        table: Table,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        self.snapshot.scan(table, &[], &[], visit)
    }

    /// Visits records from `from` up to main revision `until` in order until `visit` breaks.
    pub(super) fn scan(
        &self,
        from: RevisionKey,
        until: i64,
        visit: &mut RecordVisitor<'_>,
    ) -> Result<(), StorageFault> {
        let mut fault = None;
        let mut step = |row: Result<RowKey, StorageFault>, record: &Bytes| {
            row.and_then(|row| visit(row, record)).unwrap_or_else(|broken| {
                fault = Some(broken);
                ControlFlow::Break(())
            })
        };
        let in_snapshot = until.min(self.stored);
        let mut flow = ControlFlow::Continue(());
        if from.main <= in_snapshot {
            let end = RevisionKey::first_of(in_snapshot.saturating_add(1)).to_array();
            self.snapshot.scan(Table::Key, &from.to_array(), &end, &mut |row, record| {
                flow = step(RowKey::parse(row), record);
                flow
            })?;
        }
        if flow.is_continue() && until > self.stored {
            let _ = self.recent.visit(from, &mut |recent| {
                if recent.row.at.main > until {
                    return ControlFlow::Break(());
                }
                step(Ok(recent.row), &recent.record)
            });
        }
        fault.map_or(Ok(()), Err)
    }

    /// Returns the number of records in memory, and the last main revision in the snapshot.
    pub(super) fn check_invariants(&self) -> (u64, i64) {
        let mut count = 0;
        let stored = self.stored;
        self.recent.check_invariants(&mut |RecentRecord { row, .. }| {
            assert!(row.at.main > stored, "{row:?} is in memory, but {stored} is stored");
            count += 1;
        });
        (count, stored)
    }
}
