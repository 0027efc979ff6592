//! Tracks the size of the store.
//!
//! *In use* is the size of live rows: keys, values and a constant for each. It is updated with each
//! write, and the size of all records (the `key` table) is stored in each batch. The size of a
//! removed row is read before its removal, because errors of estimates would add up. The other
//! tables are small, and are measured at each start.
//!
//! *Allocated* adds the garbage: removed records that are still in their files (segments), and what
//! the tables of fjall, the storage engine, take besides their live rows. Neither size counts
//! compression, so members agree on the size in use, and the difference is what a defragmentation
//! frees. An empty store has a few hundred bytes of either. The table of key metadata repeats parts
//! of the records, and counts in neither.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::storage::{Table, Write};

use super::Generation;
use super::pending::PendingRows;

/// Size of a row in addition to its key and value.
const ROW_BYTES: u64 = 24;
/// Key of the note with the size of all records, in 8 bytes. An early release's estimate has 16.
const KEY: &[u8] = b"records";

/// The size of live rows, in bytes.
#[derive(Default)]
pub(in crate::disk) struct StoredSize {
    /// Size of the records.
    records: u64,
    /// Size of the other tables.
    other_tables: u64,
    /// Size of all rows removed since the store was opened.
    removed: u64,
}

impl StoredSize {
    /// Reads the stored size of the records, and measures the other tables.
    pub(super) fn load(generation: &Generation) -> Result<Self, StorageFault> {
        let failed = |e| generation.read_fault(&e);
        let measure = |table: Table| {
            let rows = generation.table(table).iter().map(|row| row.into_inner().map_err(failed));
            rows.map(|row| row.map(|(key, value)| weight(key.len(), value.len()))).sum()
        };
        let records = match generation.notes.get(KEY).map_err(failed)? {
            None => Ok(0),
            Some(row) => {
                row[..].try_into().map(u64::from_le_bytes).or_else(|_| measure(Table::Key))
            }
        };
        let others = Table::ALL.into_iter().filter(|table| is_weighed(*table)).map(measure);
        let other_tables = others.sum::<Result<u64, StorageFault>>()?;
        Ok(Self { records: records?, other_tables, removed: 0 })
    }

    /// Encodes the note with the records' size.
    pub(super) fn encode(&self) -> (&'static [u8], Bytes) {
        (KEY, Bytes::copy_from_slice(&self.records.to_le_bytes()))
    }

    /// Returns the size of all live rows.
    pub(super) fn bytes(&self) -> u64 {
        self.records + self.other_tables
    }

    /// Returns the size of all rows that were removed or replaced since the store was opened.
    pub(super) fn removed(&self) -> u64 {
        self.removed
    }

    /// Adds a record with these lengths of key and value.
    pub(in crate::disk) fn add_record(&mut self, key: usize, value: usize) {
        self.records += weight(key, value);
    }

    /// Updates the size for `writes`, before they are added to `pending`. Damaged rows count as
    /// empty: the generation notes the damage, and its whole content is replaced.
    pub(super) fn count(
        &mut self,
        generation: &Generation,
        pending: &PendingRows,
        writes: &[Write],
    ) -> Result<(), StorageFault> {
        // Sorted by key, so that neighbouring rows are read together.
        let mut rows: BTreeMap<(Table, &[u8]), u64> = BTreeMap::new();
        for write in writes {
            let after = write.value.as_ref().map(|value| weight(write.key.len(), value.len()));
            match (after, write.table) {
                // Records are written only once, so there is no old value.
                (Some(after), Table::Key) => self.records += after,
                (None, Table::Key) => _ = rows.insert((Table::Key, &write.key), 0),
                (after, table) if is_weighed(table) => {
                    rows.insert((table, &write.key), after.unwrap_or(0));
                }
                _ => {}
            }
        }
        for ((table, key), after) in rows {
            let before = match pending.get(table, key) {
                Some(written) => written.map(|value| value.len()),
                None => size_of(generation, table, key)?,
            };
            let before = match before {
                None if table == Table::Key => size_in(writes, key),
                before => before,
            };
            let before = before.map_or(0, |value| weight(key.len(), value));
            self.removed += before;
            match table {
                Table::Key => self.records = self.records.saturating_sub(before),
                _ => self.other_tables = (self.other_tables + after).saturating_sub(before),
            }
        }
        Ok(())
    }
}

/// Returns the size of a stored value. On damage, returns `None`, and the generation notes it.
fn size_of(
    generation: &Generation,
    table: Table,
    key: &[u8],
) -> Result<Option<usize>, StorageFault> {
    // Held to the end, because a defragmentation may be moving the record.
    let segments = (table == Table::Key).then(|| generation.segments());
    if let Some(segments) = &segments {
        let size = segments.size_of(key);
        if size.is_some() || !segments.may_be_loose(key) {
            return Ok(size);
        }
    }
    match generation.table(table).size_of(key).map_err(|e| generation.read_fault(&e)) {
        Err(fault) if fault.is_damage => Ok(None),
        size => Ok(size?.map(|size| size as usize)),
    }
}

/// Returns the size of a record that is written and removed in the same batch.
fn size_in(writes: &[Write], key: &[u8]) -> Option<usize> {
    let mut records = writes.iter().filter(|write| write.table == Table::Key && write.key == key);
    records.find_map(|write| write.value.as_ref().map(|value| value.len()))
}

/// Whether a table is measured row by row. `meta` has only a few rows, written with each batch.
fn is_weighed(table: Table) -> bool {
    !matches!(table, Table::Key | Table::Meta | Table::KeyMetadata)
}

pub(super) const fn weight(key: usize, value: usize) -> u64 {
    key as u64 + value as u64 + ROW_BYTES
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::LogIndex;
    use quorate_core::output::Batch;

    use super::*;
    use crate::disk::store::Store;
    use crate::disk::store::tests::{key, older_store};
    use crate::disk::{CompactionPriority, StateWrite, memory_dir};

    fn put(number: u64, bytes: usize) -> Write {
        Write { table: Table::Key, key: key(number), value: Some(vec![7; bytes].into()) }
    }

    fn remove(number: u64) -> Write {
        Write { table: Table::Key, key: key(number), value: None }
    }

    fn write(store: &mut Store, writes: Vec<Write>) {
        let batch = Batch { index: LogIndex(1), writes, ..Batch::default() };
        assert!(store.write(batch).unwrap());
    }

    /// The size of all records, read one by one.
    fn weighed(store: &Store) -> u64 {
        let mut bytes = 0;
        let mut visit = |key: &[u8], value: &Bytes| {
            bytes += weight(key.len(), value.len());
            std::ops::ControlFlow::Continue(())
        };
        store.snapshot().scan(Table::Key, b"", b"", &mut visit).unwrap();
        bytes
    }

    #[test]
    fn deletion_subtracts_the_size_that_insertion_added() {
        let root = memory_dir();
        let mut store = Store::open(root.path()).unwrap();
        // Many small rows, and a large one that is replaced again and again.
        write(&mut store, (0..2_000).map(|n| put(n, 3)).collect());
        for n in 2_000..2_100 {
            write(&mut store, vec![put(n, 90_000), remove(n - 1)]);
            if n % 30 == 0 {
                store.defragment()(CompactionPriority::AtOnce).unwrap();
            }
        }
        assert_eq!(store.size().in_use, 1_999 * 44 + 90_041);
        assert_eq!(store.size().in_use, weighed(&store));
        // After the small ones are removed, the size is that of the large one.
        write(&mut store, (0..1_999).map(remove).collect());
        assert_eq!(store.size().in_use, 90_041);
        assert_eq!(store.size().removed, 2_000 * 44 + 99 * 90_041);
        store.sync().unwrap();
        drop(store);
        assert_eq!(Store::open(root.path()).unwrap().size().in_use, 90_041);
    }

    #[test]
    fn the_stored_size_is_that_of_the_stored_rows() {
        let root = memory_dir();
        let mut store = Store::open(root.path()).unwrap();
        write(&mut store, vec![put(1, 100)]);
        store.release().unwrap();
        // A crash loses this row.
        write(&mut store, vec![put(2, 100)]);
        drop(store);
        let store = Store::open(root.path()).unwrap();
        assert_eq!(store.size().in_use, weighed(&store));
        assert_eq!(store.size().in_use, 141);
    }

    #[test]
    fn a_record_may_come_and_go_in_one_batch_or_never_have_been() {
        let root = memory_dir();
        let mut store = Store::open(root.path()).unwrap();
        write(&mut store, vec![put(1, 100), put(2, 50), remove(1), remove(3)]);
        assert_eq!(store.size().in_use, 91);
        assert_eq!(store.size().in_use, weighed(&store));
    }

    #[test]
    fn stored_size_estimate_is_replaced_by_a_count() {
        let root = memory_dir();
        let mut store = older_store(root.path());
        write(&mut store, (0..100).map(|n| put(n, 50_000)).collect());
        store.sync().unwrap();
        // An estimate as early releases stored it: rows and bytes, here far too many.
        store.generation.notes.insert(KEY, [[0xff; 8], [0x7f; 8]].concat()).unwrap();
        drop(store);
        let store = Store::open(root.path()).unwrap();
        assert_eq!(store.size().in_use, 100 * 50_041);
    }
}
