//! An immutable snapshot of the store: its data on disk (a *generation*), and the rows written
//! since the last checkpoint, which are in memory.
//!
//! Key-value *records* are in append-only files called *segments*. All other rows, and *loose*
//! records that are in no segment, are in fjall, the storage engine.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;
use fjall::{Readable, Snapshot};
use quorate_core::error::StorageFault;
use quorate_core::storage::{IsUpcoming, RecordsKey, StateRead, Table};

use super::Generation;
use super::generation::KEY_BYTES_MAX;
use super::pending::PendingRows;
use super::segments::Segments;
use crate::overlay::{RowVisitor, scan_changed};

/// The content of the store at one moment. Its generation's folder stays while it exists.
pub(super) struct StoreSnapshot {
    snapshot: Snapshot,
    segments: Segments,
    generation: Arc<Generation>,
    pending: PendingRows,
}

impl StoreSnapshot {
    pub(super) fn take(generation: &Arc<Generation>, pending: PendingRows) -> Self {
        // The lock on the list is held while fjall's snapshot is taken, so that no change is
        // committed between the two.
        let present = generation.segments();
        let snapshot = generation.database.snapshot();
        let segments = present.clone();
        Self { snapshot, segments, generation: Arc::clone(generation), pending }
    }

    /// The rows that fjall has. They end at the first failure.
    fn rows<'a>(
        &'a self,
        table: Table,
        from: &[u8],
        until: &[u8],
        failure: &'a mut Result<(), StorageFault>,
    ) -> impl Iterator<Item = (Bytes, Bytes)> + use<'a> {
        let range = (lower_bound(from), upper_bound(until));
        let rows = self.snapshot.range::<&[u8], _>(self.generation.table(table), range);
        rows.map_while(move |row| {
            let row = row.into_inner().map_err(|e| *failure = Err(self.generation.read_fault(&e)));
            row.ok().map(|(key, value)| (key.into(), value.into()))
        })
    }

    fn scan_stored(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: RowVisitor<'_>,
    ) -> Result<(), StorageFault> {
        let mut failure = Ok(());
        if table != Table::Key {
            let mut rows = self.rows(table, from, until, &mut failure);
            _ = rows.try_for_each(|(key, value)| visit(&key, &value));
            drop(rows);
            return failure;
        }
        let in_segments = |visit: RowVisitor<'_>| {
            self.segments.scan(from, until, visit).map_err(|it| self.generation.note_damage(it))
        };
        // Before `loose_from`, fjall has only the tombstones of moved records, which take long to
        // skip.
        let loose_from = self.segments.loose_from.as_deref().map(|first| first.max(from));
        let Some(loose_from) = loose_from.filter(|first| until.is_empty() || *first < until) else {
            return in_segments(visit);
        };
        let loose = self.rows(table, loose_from, until, &mut failure);
        scan_changed(loose.map(|(key, value)| (key, Some(value))), visit, in_segments)?;
        failure
    }

    fn get_stored(
        &self,
        table: Table,
        key: &[u8],
        is_upcoming: Option<&mut IsUpcoming<'_>>,
    ) -> Result<Option<Bytes>, StorageFault> {
        if table == Table::Key {
            let record = self.segments.get(key, &self.generation.record_cache, is_upcoming);
            let record = record.map_err(|fault| self.generation.note_damage(fault))?;
            if record.is_some() || !self.segments.may_be_loose(key) {
                return Ok(record);
            }
        }
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            return Ok(None);
        }
        let value = self.snapshot.get(self.generation.table(table), key);
        // Copied, since fjall's value would keep its whole block in memory.
        let value = value.map_err(|e| self.generation.read_fault(&e))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }
}

impl StateRead for StoreSnapshot {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        if let Some(written) = self.pending.get(table, key) {
            return Ok(written);
        }
        let read = || self.get_stored(table, key, None);
        if table == Table::Key { self.generation.record_cache.record(key, read) } else { read() }
    }

    fn get_once(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        if let Some(written) = self.pending.get(table, key) {
            return Ok(written);
        }
        self.generation.record_cache.record_once(key, || self.get_stored(table, key, None))
    }

    fn get_listed(
        &self,
        key: &[u8],
        is_upcoming: &mut IsUpcoming<'_>,
    ) -> Result<Option<Bytes>, StorageFault> {
        if let Some(written) = self.pending.get(Table::Key, key) {
            return Ok(written);
        }
        let read = || self.get_stored(Table::Key, key, Some(is_upcoming));
        self.generation.record_cache.listed_record(key, read)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        if !until.is_empty() && until <= from {
            return Ok(());
        }
        if self.pending.is_empty() {
            return self.scan_stored(table, from, until, visit);
        }
        let written = self.pending.scan(table, from, until);
        let written = written.map(|(key, value)| (key.clone(), value.cloned()));
        scan_changed(written, visit, |visit| self.scan_stored(table, from, until, visit))
    }

    fn record_bytes(&self, key: &[u8]) -> Result<Option<usize>, StorageFault> {
        // A record never changes, and nobody asks for one whose removal is pending.
        match self.segments.size_of(key) {
            None => Ok(self.get_once(Table::Key, key)?.map(|record| record.len())),
            known => Ok(known),
        }
    }

    fn flushed_until(&self, table: Table) -> Option<Bytes> {
        let is_known = self.segments.loose_from.is_none() && !self.generation.has_lost_batches();
        let last = self.segments.last().filter(|_| is_known && table == Table::Key);
        last.map(|segment| segment.last_key().to_bytes())
    }

    fn cached(
        &self,
        name: &RecordsKey,
        make: &mut dyn FnMut() -> Result<Option<Bytes>, StorageFault>,
    ) -> Result<Option<Bytes>, StorageFault> {
        self.generation.record_cache.together(name, make)
    }
}

/// Returns the lower bound for keys from `from` on. fjall panics on keys that are too long. Such a
/// bound is cut to the maximum length: stored keys are not longer, so it selects the same ones.
fn lower_bound(from: &[u8]) -> Bound<&[u8]> {
    match from.get(..KEY_BYTES_MAX) {
        Some(start) if from.len() > KEY_BYTES_MAX => Bound::Excluded(start),
        _ => Bound::Included(from),
    }
}

/// Returns the upper bound for keys before `until`, truncated as in `lower_bound`.
fn upper_bound(until: &[u8]) -> Bound<&[u8]> {
    match until.get(..KEY_BYTES_MAX) {
        Some(start) if until.len() > KEY_BYTES_MAX => Bound::Included(start),
        _ if until.is_empty() => Bound::Unbounded,
        _ => Bound::Excluded(until),
    }
}
