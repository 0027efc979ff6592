//! A key store on top of an in-memory snapshot, which stores batches on request.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use quorate_core::error::StorageFault;
use quorate_core::history::{Changes, KeyRange};
use quorate_core::ids::{LeaseId, Revision};
use quorate_core::mvcc::{Mvcc, Outcome, Writer, check_key_metadata};
use quorate_core::storage::{RecordsKey, Rows, StateRead, Table, Write};

/// A cache by record names, with a count of its hits: nothing is ever evicted.
#[derive(Clone, Default)]
pub(crate) struct Memory(Arc<Mutex<(BTreeMap<RecordsKey, Bytes>, usize)>>);

impl Memory {
    /// Returns the number of cached entries and of hits.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let memory = self.0.lock().unwrap();
        (memory.0.len(), memory.1)
    }
}

/// A snapshot with a cache.
struct Remembering {
    rows: Rows,
    memory: Memory,
}

impl StateRead for Remembering {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        self.rows.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        self.rows.scan(table, from, until, visit)
    }

    fn cached(
        &self,
        name: &RecordsKey,
        make: &mut dyn FnMut() -> Result<Option<Bytes>, StorageFault>,
    ) -> Result<Option<Bytes>, StorageFault> {
        let mut memory = self.memory.0.lock().unwrap();
        if let Some(found) = memory.0.get(name).cloned() {
            memory.1 += 1;
            return Ok(Some(found));
        }
        let made = make()?;
        made.iter().for_each(|made| drop(memory.0.insert(*name, made.clone())));
        Ok(made)
    }
}

/// Records per row of key metadata: so few that there are many rows.
const KEY_METADATA_MAX: usize = 3;

/// A key store with its snapshot; batches wait until they are stored.
pub(crate) struct KvStore {
    pub(crate) mvcc: Mvcc,
    pub(crate) snapshot: Rows,
    pub(crate) memory: Memory,
    waiting: Vec<(Revision, Vec<Write>)>,
}

impl KvStore {
    pub(crate) fn new() -> Self {
        Self::open(Rows::default())
    }

    pub(crate) fn open(snapshot: Rows) -> Self {
        Self::open_with(snapshot, Memory::default())
    }

    fn open_with(rows: Rows, memory: Memory) -> Self {
        let snapshot = Remembering { rows: rows.clone(), memory: memory.clone() };
        let mvcc = Mvcc::open_showing(Arc::new(snapshot), KEY_METADATA_MAX, &mut |_| ()).unwrap();
        Self { mvcc, snapshot: rows, memory, waiting: Vec::new() }
    }

    /// Runs one mutation.
    pub(crate) fn mutate<T>(&mut self, run: impl FnOnce(&mut Writer<'_>) -> T) -> (T, Outcome) {
        let mut writer = self.mvcc.writer();
        let answer = run(&mut writer);
        let outcome = writer.finish();
        let mut writes = outcome.writes.clone();
        // Full rows may leave later.
        if outcome.revision.get() % 4 == 0 {
            writes.extend(std::iter::from_fn(|| self.mvcc.poll_key_metadata()));
        }
        self.waiting.push((outcome.revision, writes));
        (answer, outcome)
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) -> Revision {
        let key = bytes(key);
        let value = bytes(value);
        self.mutate(|writer| writer.put(&key, &value, LeaseId(0))).1.revision
    }

    pub(crate) fn delete(&mut self, key: &str) -> Option<Changes> {
        let range = KeyRange::One(bytes(key));
        self.mutate(|writer| writer.delete_range(&range)).1.changes
    }

    /// Schedules a compaction, without running it.
    pub(crate) fn schedule(&mut self, revision: i64) {
        let writes = self.mvcc.compact(Revision(revision)).unwrap();
        self.waiting.push((self.mvcc.revision(), writes));
    }

    /// Runs one compaction slice; returns the revision it finished, if any.
    pub(crate) fn slice(&mut self, work_max: usize) -> Option<Revision> {
        let slice = self.mvcc.compact_slice(work_max).unwrap()?;
        self.waiting.push((self.mvcc.revision(), slice.writes));
        slice.finished
    }

    pub(crate) fn compact(&mut self, revision: i64) {
        self.schedule(revision);
        while self.mvcc.is_compacting() {
            self.slice(3);
        }
    }

    /// Stores the first `batches` waiting batches.
    pub(crate) fn store(&mut self, batches: usize) {
        for (revision, writes) in self.waiting.drain(..batches.min(self.waiting.len())) {
            self.snapshot.write(&writes);
            check_key_metadata(&self.snapshot).unwrap();
            let snapshot = Remembering { rows: self.snapshot.clone(), memory: self.memory.clone() };
            self.mvcc.on_stored(revision, Arc::new(snapshot));
        }
    }

    /// Stores everything and reopens the store.
    pub(crate) fn reopen(&mut self) {
        self.store(usize::MAX);
        *self = Self::open_with(self.snapshot.clone(), self.memory.clone());
    }

    /// Returns the rows of the table `key`, as main.sub with a `t` for tombstones.
    pub(crate) fn rows(&mut self) -> Vec<String> {
        self.store(usize::MAX);
        let rows = self.snapshot.0.keys().filter(|(table, _)| *table == Table::Key);
        rows.map(|(_, row)| {
            let row = quorate_core::mvcc::RowKey::parse(row).unwrap();
            let metadata = if row.is_tombstone { "t" } else { "" };
            format!("{}.{}{metadata}", row.at.main, row.at.sub)
        })
        .collect()
    }
}

pub(crate) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}
