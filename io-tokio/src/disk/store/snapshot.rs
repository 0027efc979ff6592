//! An immutable snapshot of the store: a generation, and the rows written since the checkpoint.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;
use fjall::{Readable, Snapshot};
use quorate_core::error::StorageFault;
use quorate_core::storage::{RecordsKey, StateRead, Table};

use super::Generation;
use super::generation::KEY_BYTES_MAX;
use super::pending::Pending;
use crate::disk::overlay::scan_changed;

/// The content of the store at one moment. Its generation's folder stays while it exists.
pub(super) struct StoreSnapshot {
    snapshot: Snapshot,
    generation: Arc<Generation>,
    pending: Pending,
}

impl StoreSnapshot {
    pub(super) fn take(generation: &Arc<Generation>, pending: Pending) -> Self {
        let (snapshot, generation) = (generation.database.snapshot(), Arc::clone(generation));
        Self { snapshot, generation, pending }
    }

    fn scan_stored(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        let range = (first(from), last(until));
        for row in self.snapshot.range::<&[u8], _>(self.generation.table(table), range) {
            let (key, value) = row.into_inner().map_err(|e| self.generation.read_fault(&e))?;
            if visit(&key, &value.into()).is_break() {
                break;
            }
        }
        Ok(())
    }
}

impl StoreSnapshot {
    fn get_stored(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            return Ok(None);
        }
        let value = self.snapshot.get(self.generation.table(table), key);
        Ok(value.map_err(|e| self.generation.read_fault(&e))?.map(Bytes::from))
    }
}

impl StateRead for StoreSnapshot {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        if let Some(written) = self.pending.get(table, key) {
            return Ok(written);
        }
        let read = || self.get_stored(table, key);
        if table == Table::Key { self.generation.record_cache.record(key, read) } else { read() }
    }

    fn get_once(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        if let Some(written) = self.pending.get(table, key) {
            return Ok(written);
        }
        self.generation.record_cache.record_once(key, || self.get_stored(table, key))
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
        scan_changed(written, visit, |visit| self.scan_stored(table, from, until, visit))
    }

    fn flushed_until(&self, table: Table) -> Option<Bytes> {
        self.generation.flushed_until(table)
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
fn first(from: &[u8]) -> Bound<&[u8]> {
    match from.get(..KEY_BYTES_MAX) {
        Some(start) if from.len() > KEY_BYTES_MAX => Bound::Excluded(start),
        _ => Bound::Included(from),
    }
}

/// Returns the upper bound for keys before `until`, cut likewise.
fn last(until: &[u8]) -> Bound<&[u8]> {
    match until.get(..KEY_BYTES_MAX) {
        Some(start) if until.len() > KEY_BYTES_MAX => Bound::Included(start),
        _ if until.is_empty() => Bound::Unbounded,
        _ => Bound::Excluded(until),
    }
}
