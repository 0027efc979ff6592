//! Tracks the size of the store.
//!
//! *In use* is the size of live rows: keys, values and a constant for each. It is updated with each
//! write, and the size of all records (the `key` table) is stored in each batch. The size of a
//! removed row is read before its removal, because errors of estimates would add up. The other
//! tables are small, and are measured at each start.
//!
//! Early releases stored an estimate. Such a store is measured in the background after its start.
//! Until that has ended, its disk space counts as in use.
//!
//! *Allocated* is the disk space of fjall's tables, or the size in use if that is more (tables are
//! compressed, and the newest rows are in write buffers). It falls some time after a compaction, or
//! at once by a defragmentation. An empty store has a few hundred bytes of either. Key metadata
//! repeats the records, and counts in neither.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Instant;

use fjall::{Keyspace, Readable, Snapshot};
use quorate_core::error::StorageFault;
use quorate_core::storage::{Table, Write};

use super::Generation;
use super::pending::Pending;
use crate::background;

/// Size of a row in addition to its key and value.
const ROW_BYTES: u64 = 24;
/// Key of the row with the size of all records, in 8 bytes. An early release's estimate has 16.
const KEY: &[u8] = b"records";
/// Bytes measured between two pauses.
const STEP_BYTES: u64 = 1 << 20;
/// Length of a pause, as a multiple of the time that the step before it took.
const REST_FACTOR: u32 = 3;
/// Niceness of the measuring thread, so that it does not delay the start.
const NICENESS: i32 = 10;

/// The size of live rows, in bytes.
#[derive(Default)]
pub(in crate::disk) struct StoredSize {
    /// Change of the records' size since the store was opened.
    records: i64,
    /// The records' size when the store was opened.
    before: Before,
    /// Size of the other tables.
    other_tables: u64,
    /// Size of all rows removed since the store was opened.
    removed: u64,
}

/// The size of a store's records when it was opened.
enum Before {
    Known(u64),
    Counting { assumed: u64, recount: Recount },
}

impl Default for Before {
    fn default() -> Self {
        Self::Known(0)
    }
}

impl Before {
    /// Returns the size, if it is known.
    fn known(&self) -> Option<u64> {
        match self {
            Self::Known(bytes) => Some(*bytes),
            Self::Counting { recount, .. } => recount.counted.get().copied(),
        }
    }

    fn bytes(&self) -> u64 {
        match self {
            Self::Known(bytes) => *bytes,
            Self::Counting { assumed, .. } => self.known().unwrap_or(*assumed),
        }
    }
}

impl StoredSize {
    /// Reads the stored size of the records, and measures the other tables.
    pub(super) fn load(generation: &Generation) -> Result<Self, StorageFault> {
        let failed = |e| generation.read_fault(&e);
        let mut size = Self::default();
        if let Some(value) = generation.size.get(KEY).map_err(failed)? {
            size.before = match <[u8; 8]>::try_from(&value[..]) {
                Ok(bytes) => Before::Known(u64::from_le_bytes(bytes)),
                Err(_) => Before::Counting {
                    assumed: generation.bytes_occupied() + generation.database.write_buffer_size(),
                    recount: Recount::begin(generation),
                },
            };
        }
        for table in Table::ALL.iter().filter(|table| is_weighed(**table)) {
            for row in generation.table(*table).iter() {
                let (key, value) = row.into_inner().map_err(failed)?;
                size.other_tables += weight(key.len(), value.len());
            }
        }
        Ok(size)
    }

    /// Encodes the row with the records' size. `None` while the size is an estimate, so that the
    /// next start measures again.
    pub(super) fn encode(&self) -> Option<(&'static [u8], [u8; 8])> {
        self.before.known()?;
        Some((KEY, self.record_bytes().to_le_bytes()))
    }

    /// Returns the size of all live rows.
    pub(super) fn bytes(&self) -> u64 {
        self.record_bytes() + self.other_tables
    }

    fn record_bytes(&self) -> u64 {
        self.before.bytes().saturating_add_signed(self.records)
    }

    /// Returns the size of all rows that were removed or replaced since the store was opened.
    pub(super) fn removed(&self) -> u64 {
        self.removed
    }

    /// Adds a record with these lengths of key and value.
    pub(in crate::disk) fn add_record(&mut self, key: usize, value: usize) {
        self.records += weight(key, value).cast_signed();
    }

    /// Updates the size for `writes`, before they are added to `pending`. Rows that cannot be read
    /// count as empty: the generation notes the damage, and its whole content is replaced.
    pub(super) fn count(&mut self, generation: &Generation, pending: &Pending, writes: &[Write]) {
        // Sorted by key, so that neighbouring rows are read together.
        let mut rows: BTreeMap<(Table, &[u8]), u64> = BTreeMap::new();
        for write in writes {
            let after = write.value.as_ref().map(|value| weight(write.key.len(), value.len()));
            match (after, write.table) {
                // Records are written only once, so there is no old value.
                (Some(after), Table::Key) => self.records += after.cast_signed(),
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
                None => size_of(generation, table, key),
            };
            let before = match before {
                None if table == Table::Key => size_in(writes, key),
                before => before,
            };
            let before = before.map_or(0, |value| weight(key.len(), value));
            self.removed += before;
            match table {
                Table::Key => self.records -= before.cast_signed(),
                _ => self.other_tables = (self.other_tables + after).saturating_sub(before),
            }
        }
    }
}

/// Returns the size of a stored value. On damage, returns `None`, and the generation notes it.
fn size_of(generation: &Generation, table: Table, key: &[u8]) -> Option<usize> {
    match generation.table(table).size_of(key) {
        Ok(size) => size.map(|size| size as usize),
        Err(error) => {
            generation.read_fault(&error);
            None
        }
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

const fn weight(key: usize, value: usize) -> u64 {
    key as u64 + value as u64 + ROW_BYTES
}

/// Measures the records on a background thread, which ends when this is dropped.
struct Recount {
    counted: Arc<OnceLock<u64>>,
    /// Dropped to end the thread.
    end: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Recount {
    /// Starts to measure the present records. If no thread can be started, the estimate stays.
    fn begin(generation: &Generation) -> Self {
        let (end, ended) = channel();
        let counted = Arc::new(OnceLock::new());
        let (snapshot, result) = (generation.database.snapshot(), Arc::clone(&counted));
        let records = generation.table(Table::Key).clone();
        let work = move || match count_all(&snapshot, &records, &ended) {
            Ok(Some(bytes)) => {
                tracing::info!(bytes, "measured the size of the store, which was an estimate");
                _ = result.set(bytes);
            }
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot measure the size of the store: it is an estimate");
            }
        };
        let thread = background::start("recount", NICENESS, work);
        let thread = thread.inspect_err(|error| {
            tracing::warn!(%error, "cannot measure the size of the store: it is an estimate");
        });
        let thread = thread.ok();
        Self { counted, end: Some(end), thread }
    }
}

impl Drop for Recount {
    fn drop(&mut self) {
        self.end.take();
        // The thread uses the store's files until it ends.
        self.thread.take().map(JoinHandle::join);
    }
}

/// Returns the size of all records; `None` if it was stopped.
fn count_all(
    snapshot: &Snapshot,
    records: &Keyspace,
    ended: &Receiver<()>,
) -> Result<Option<u64>, fjall::Error> {
    let (mut bytes, mut rested_at, mut begun) = (0, 0, Instant::now());
    for row in snapshot.iter(records) {
        let (key, value) = row.into_inner()?;
        bytes += weight(key.len(), value.len());
        if bytes - rested_at < STEP_BYTES {
            continue;
        }
        let rest = begun.elapsed() * REST_FACTOR;
        if ended.recv_timeout(rest) != Err(RecvTimeoutError::Timeout) {
            return Ok(None);
        }
        (rested_at, begun) = (bytes, Instant::now());
    }
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use quorate_core::ids::LogIndex;
    use quorate_core::output::Batch;

    use super::*;
    use crate::disk::store::Store;
    use crate::disk::{CompactionPriority, StateWrite, memory_dir};

    fn key(number: u64) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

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
        assert_eq!(store.size().in_use, 1_999 * 35 + 90_032);
        assert_eq!(store.size().in_use, weighed(&store));
        // After the small ones are removed, the size is that of the large one.
        write(&mut store, (0..1_999).map(remove).collect());
        assert_eq!(store.size().in_use, 90_032);
        assert_eq!(store.size().removed, 2_000 * 35 + 99 * 90_032);
        store.sync().unwrap();
        drop(store);
        assert_eq!(Store::open(root.path()).unwrap().size().in_use, 90_032);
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
        assert_eq!(store.size().in_use, 132);
    }

    #[test]
    fn a_record_may_come_and_go_in_one_batch_or_never_have_been() {
        let root = memory_dir();
        let mut store = Store::open(root.path()).unwrap();
        write(&mut store, vec![put(1, 100), put(2, 50), remove(1), remove(3)]);
        assert_eq!(store.size().in_use, 82);
        assert_eq!(store.size().in_use, weighed(&store));
    }

    #[test]
    fn stored_size_estimate_is_replaced_by_a_count() {
        let root = memory_dir();
        let mut store = Store::open(root.path()).unwrap();
        write(&mut store, (0..100).map(|n| put(n, 50_000)).collect());
        store.sync().unwrap();
        // An estimate as early releases stored it: rows and bytes, here far too many.
        store.generation.size.insert(KEY, [[0xff; 8], [0x7f; 8]].concat()).unwrap();
        drop(store);
        let mut store = Store::open(root.path()).unwrap();
        assert!(store.size().in_use <= 2 * weighed(&store), "{:?}", store.size());
        write(&mut store, vec![put(200, 10), remove(0), remove(1)]);
        let due = Instant::now() + Duration::from_secs(60);
        while store.size().in_use != weighed(&store) {
            assert!(Instant::now() < due, "{:?}", store.size());
            std::thread::sleep(Duration::from_millis(10));
        }
        write(&mut store, vec![remove(2)]);
        store.sync().unwrap();
        drop(store);
        let store = Store::open(root.path()).unwrap();
        assert!(matches!(store.size.before, Before::Known(_)), "it was stored");
        assert_eq!(store.size().in_use, weighed(&store));
    }

    #[test]
    fn recount_stops_when_its_store_closes() {
        let root = memory_dir();
        let mut store = Store::open(root.path()).unwrap();
        write(&mut store, (0..100).map(|n| put(n, 100_000)).collect());
        store.sync().unwrap();
        store.generation.size.insert(KEY, [1; 16]).unwrap();
        for _ in 0..3 {
            drop(store);
            store = Store::open(root.path()).unwrap();
            assert!(matches!(store.size.before, Before::Counting { .. }), "nothing was stored");
        }
    }
}
