//! A generation of the store: one fjall database with a keyspace for each table, and one for the
//! stored size.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use fjall::compaction::Leveled;
use fjall::{
    AbstractTree as _, Database, Keyspace, KeyspaceCreateOptions, PersistMode, Readable, SeqNo,
};
use quorate_core::disk_budget::Work;
use quorate_core::error::StorageFault;
use quorate_core::schema::{checksum, meta};
use quorate_core::storage::{Table, Write};

use super::deferred_deletion::DeferredDeletion;
use super::journal_check::Reach;
use super::merge_space::{self, Merges};
use super::pace::{self, TableFolders};
use super::record_cache::RecordCache;
use super::{StoredSize, checkpoint, journal_check, tree_check};
use crate::background;
use crate::disk::budget::Claim;
use crate::disk::{CompactionPriority, fault, sync_folder, sync_tree};
use crate::logging::last_store_error;

/// Maximum memory of fjall's block cache. Records have their own cache.
const CACHE_BYTES: u64 = 32 << 20;
/// Size at which the records' write buffer is flushed.
const RECORDS_BUFFER_BYTES: u64 = 16 << 20;
/// Size at which the write buffer of any other table is flushed.
const TABLE_BUFFER_BYTES: u64 = 2 << 20;
/// Maximum size of fjall's journals.
const JOURNALS_BYTES: u64 = 128 << 20;
/// Maximum size of records that are compacted incrementally, since that may make one file of them.
const INCREMENTAL_BYTES_MAX: u64 = 1 << 30;
/// Number of fjall's workers: flushes must go on during compactions.
const WORKERS: usize = 2;
/// Niceness of the workers: requests come before compactions, which still progress on a busy
/// machine.
const WORKERS_NICENESS: i32 = 5;
/// Maximum number of files that fjall keeps open.
const FILES_MAX: usize = 256;
/// fjall's limit for the length of keys.
pub(super) const KEY_BYTES_MAX: usize = u16::MAX as usize;
/// Name of a file that exists while the database is closed, if the last process ended with a
/// successful sync.
const SYNCED: &str = "synced";

/// A database and its folder. After `retire`, dropping the last handle removes the folder.
pub(in crate::disk) struct Generation {
    tables: Vec<Keyspace>,
    pub(super) size: Keyspace,
    pub(super) record_cache: RecordCache,
    pub(super) database: Database,
    /// Whether nothing is written any more. Running compactions then stop pausing.
    is_over: Arc<AtomicBool>,
    pub(super) merges: Arc<Merges>,
    /// The first failure to read.
    damage: OnceLock<StorageFault>,
    /// The end of the journals when the database was opened.
    reach: Option<Reach>,
    /// Whether the journals lacked synced batches.
    has_lost_batches: bool,
    /// Dropped last, after the database is closed.
    folder: Folder,
}

struct Folder {
    path: PathBuf,
    is_retired: AtomicBool,
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.is_retired.load(Ordering::Acquire)
            && let Err(error) = super::kept::dispose(&self.path)
        {
            tracing::warn!(
                path = %self.path.display(),
                %error,
                "cannot remove an old store; the next start tries again"
            );
        }
    }
}

impl Drop for Generation {
    /// Closing the database waits for its merges, which may be waiting for space.
    fn drop(&mut self) {
        self.end();
    }
}

/// Runs `start` on a thread with a higher niceness, which the workers that it starts inherit.
fn below_others<T: Send>(start: impl FnOnce() -> T + Send) -> T {
    let body = || {
        background::give_way(WORKERS_NICENESS);
        start()
    };
    let started = std::thread::scope(|scope| scope.spawn(body).join());
    started.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

impl Generation {
    /// Opens the database in `path`, or creates it.
    pub(in crate::disk) fn open(path: &Path) -> Result<Self, StorageFault> {
        let reach = if path.is_dir() { Some(check(path)?) } else { None };
        let this = Self::open_checked(path, reach)?;
        this.settle_checksum()?;
        Ok(this)
    }

    fn open_checked(path: &Path, reach: Option<Reach>) -> Result<Self, StorageFault> {
        let failed = |e| store_fault("cannot open", path, &e);
        let table_folders = TableFolders::default();
        let is_over = Arc::default();
        let merges = Merges::new(path, &is_over);
        let (paced, budgeted) = (table_folders.clone(), Arc::clone(&merges));
        let filters = move |table: &str| Some(budgeted.around(table, paced.of(table)));
        let builder = Database::builder(path)
            .cache_size(CACHE_BYTES)
            .max_journaling_size(JOURNALS_BYTES)
            .max_cached_files(Some(FILES_MAX))
            .manual_journal_persist(true)
            .with_compaction_filter_factories(Arc::new(filters))
            .worker_threads(WORKERS);
        let database = below_others(|| builder.open()).map_err(failed)?;
        let keyspace = |name: &str, bytes| {
            let options = || {
                KeyspaceCreateOptions::default()
                    .max_memtable_size(bytes)
                    .manual_journal_persist(true)
            };
            let keyspace = database.keyspace(name, options).map_err(failed)?;
            table_folders.know(&keyspace);
            Ok(keyspace)
        };
        let table = |table: &Table| {
            let is_records = *table == Table::Key;
            let bytes = if is_records { RECORDS_BUFFER_BYTES } else { TABLE_BUFFER_BYTES };
            keyspace(table.name(), bytes)
        };
        let tables = Table::ALL.iter().map(table).collect::<Result<Vec<_>, _>>()?;
        let size = keyspace("quorate_tally", TABLE_BUFFER_BYTES)?;
        let folder = Folder { path: path.to_path_buf(), is_retired: AtomicBool::new(false) };
        // Tables of new records are written before the batch that makes them valid
        // (`checkpoint.rs`), except by the first release.
        let is_noted = size.contains_key(checkpoint::NAME).map_err(failed)?;
        let journaled = Table::ALL.into_iter().filter(|table| !is_noted || *table != Table::Key);
        let journaled = journaled.map(|table| &tables[table as usize]);
        let has_lost_batches = reach.as_ref().is_some_and(|reach| has_lost(reach, journaled));
        Ok(Self {
            tables,
            size,
            record_cache: RecordCache::new(),
            database,
            is_over,
            merges,
            damage: OnceLock::new(),
            reach,
            has_lost_batches,
            folder,
        })
    }

    /// Removes a stale checksum. Releases that do not know the core's checksum write batches
    /// without updating it. If there is no checksum, lost batches can only be detected by their
    /// numbers, which happens here.
    fn settle_checksum(&self) -> Result<(), StorageFault> {
        let table = self.table(Table::Meta);
        let written = |name: &str| {
            let row = table.tree.get_internal_entry(name.as_bytes(), SeqNo::MAX);
            let row = row.map_err(|e| self.read_fault(&e.into()))?;
            Ok::<_, StorageFault>(row.map(|row| row.key.seqno))
        };
        let Some(checksum) = written(checksum::NAME)? else {
            let is_certain = self.reach.as_ref().is_some_and(|reach| reach.last.is_some());
            let fault = || self.place(StorageFault::damage("data that was synced is missing"));
            return if self.has_lost_batches && is_certain { Err(fault()) } else { Ok(()) };
        };
        if written(meta::CONSISTENT_INDEX)? == Some(checksum) {
            return Ok(());
        }
        let removed = table.remove(checksum::NAME);
        removed.map_err(|e| store_fault("cannot write to", self.path(), &e))
    }

    /// Returns the last key of a table that is in a finished file. If the journal lost synced
    /// batches, returns `None`, because removed rows may have reappeared in any file.
    pub(super) fn flushed_until(&self, table: Table) -> Option<Bytes> {
        if self.has_lost_batches {
            return None;
        }
        let version = self.table(table).tree.current_version();
        let last = version.iter_tables().map(|file| file.metadata.key_range.max()).max();
        last.map(|key| Bytes::copy_from_slice(key))
    }

    /// Adds the store's path and the end of its journals to a fault.
    pub(super) fn place(&self, fault: StorageFault) -> StorageFault {
        let journal = self.reach.as_ref().map(|reach| format!("; its journal {}", reach.place));
        let (path, journal) = (self.path().display(), journal.unwrap_or_default());
        StorageFault { what: format!("{} (the store in {path}{journal})", fault.what), ..fault }
    }

    /// Notes that everything is synced, so that the next start need not rewrite the journal.
    pub(super) fn note_synced(&self) {
        let noted = std::fs::write(self.path().join(SYNCED), b"").map_err(drop);
        // A failure is harmless: the journal is written again, which only takes time.
        let _ = noted.and_then(|()| sync_folder(self.path()).map_err(drop));
    }

    /// Returns a table's keyspace.
    pub(in crate::disk) fn table(&self, table: Table) -> &Keyspace {
        &self.tables[table as usize]
    }

    /// Returns the keyspaces of all tables, and that of the size.
    pub(super) fn keyspaces(&self) -> impl Iterator<Item = &Keyspace> {
        self.tables.iter().chain([&self.size])
    }

    /// Returns the path of its folder.
    pub(in crate::disk) fn path(&self) -> &Path {
        &self.folder.path
    }

    /// Writes rows atomically, with the store's size after them and a row beside it. The keys must
    /// have been checked.
    pub(in crate::disk) fn commit(
        &self,
        writes: Vec<Write>,
        size: Option<&StoredSize>,
        note: Option<(&'static [u8], Vec<u8>)>,
    ) -> Result<(), StorageFault> {
        let mut batch = self.database.batch();
        for write in writes {
            let table = self.table(write.table);
            match write.value {
                Some(value) => batch.insert(table, write.key, value),
                None => batch.remove(table, write.key),
            }
        }
        if let Some(size) = size {
            self.record_cache.fit(size.bytes());
        }
        if let Some((key, value)) = size.and_then(StoredSize::encode) {
            batch.insert(&self.size, key, value);
        }
        if let Some((key, value)) = note {
            batch.insert(&self.size, key, value);
        }
        batch.commit().map_err(|e| store_fault("cannot write to", self.path(), &e))
    }

    /// Fails for keys on which fjall would panic.
    pub(in crate::disk) fn check_key(&self, key: &[u8]) -> Result<(), StorageFault> {
        if (1..=KEY_BYTES_MAX).contains(&key.len()) {
            return Ok(());
        }
        Err(StorageFault::new(format!(
            "the store in {} cannot hold a row whose key has {} bytes",
            self.path().display(),
            key.len()
        )))
    }

    /// Makes all written batches durable.
    pub(in crate::disk) fn sync(&self) -> Result<(), StorageFault> {
        // The system reports a failed sync only once, maybe to a worker. The second call fails if a
        // worker got the error.
        let synced = self.database.persist(PersistMode::SyncAll);
        let synced = synced.and_then(|()| self.database.persist(PersistMode::Buffer));
        synced.map_err(|e| store_fault("cannot sync", self.path(), &e))
    }

    pub(super) fn is_empty(&self) -> Result<bool, StorageFault> {
        let snapshot = self.database.snapshot();
        for table in &self.tables {
            if !snapshot.is_empty(table).map_err(|e| self.read_fault(&e))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Compacts every table. Includes the keyspace of the size, since a journal is only removed
    /// when no keyspace needs it. `in_use` is the size of all live rows.
    pub(super) fn compact(
        &self,
        priority: CompactionPriority,
        work: Work,
        in_use: u64,
    ) -> Result<(), StorageFault> {
        let mut deferred = DeferredDeletion::default();
        let mut merge = |table: &Keyspace| {
            if priority == CompactionPriority::AtOnce {
                return table.major_compact();
            }
            deferred.hold(&pace::files_folder(table));
            let is_incremental = priority == CompactionPriority::Incremental
                && table == self.table(Table::Key)
                && table.disk_space() <= INCREMENTAL_BYTES_MAX;
            pace::give_way(table, &self.is_over, || match is_incremental {
                true => self.merge_removals(table),
                false => table.major_compact(),
            })
        };
        for table in self.keyspaces() {
            // The copy has only live rows, and is no larger than what it replaces.
            let bytes = (table.disk_space() + table.tree.active_memtable().size()).min(in_use);
            // Asked before the flush, whose file may make fjall begin the same merge by itself.
            let claim = Claim::begin(work, self.path(), bytes).map_err(|refusal| {
                fault("cannot defragment the store in", self.path(), &io::Error::other(refusal))
            })?;
            let flushed = table.rotate_memtable_and_wait();
            let merged = flushed.and_then(|()| merge_space::within(claim, table, || merge(table)));
            merged.map_err(|e| match store_fault("cannot defragment", self.path(), &e) {
                fault if fault.is_damage => self.read_fault(&e),
                fault => fault,
            })?;
        }
        if priority != CompactionPriority::AtOnce {
            deferred.give_back(Arc::clone(&self.is_over));
        }
        Ok(())
    }

    /// Merges the newest files with those that they overlap. After a compaction they contain its
    /// removals (`checkpoint.rs`). Files of new records overlap no other, so fjall has moved them
    /// to the last level.
    fn merge_removals(&self, table: &Keyspace) -> fjall::Result<()> {
        // With a smaller size, fjall would begin a level for them, and remove nothing.
        let size = table.disk_space();
        let strategy = Leveled::default().with_l0_threshold(1).with_table_target_size(size);
        let unused_before = self.database.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
        Ok(table.tree.compact(Arc::new(strategy), unused_before)?)
    }

    /// Removes files that were compacted and that no snapshot uses. fjall only does that when it
    /// flushes a write buffer, and only for files older than the last write.
    pub(super) fn release(&self, size: &StoredSize) -> Result<(), StorageFault> {
        self.commit(Vec::new(), Some(size), None)?;
        let rotated = self.size.rotate_memtable();
        rotated.map(|_| ()).map_err(|e| store_fault("cannot write to", self.path(), &e))
    }

    /// Returns the disk space of the tables. Excludes write buffers, which are in memory and may
    /// mostly hold removed rows; journals, which are preallocated; and the key metadata, which is
    /// redundant.
    pub(super) fn bytes_occupied(&self) -> u64 {
        let told = Table::ALL.iter().filter(|table| **table != Table::KeyMetadata);
        told.map(|table| self.table(*table).disk_space()).sum()
    }

    /// Notes that nothing will be written any more.
    pub(super) fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    /// Ends this generation; its folder is removed with the last reader.
    pub(super) fn retire(self: Arc<Self>) {
        self.end();
        self.folder.is_retired.store(true, Ordering::Release);
    }

    /// Creates the fault for a failed read. Any such failure counts as damage, and the first one is
    /// remembered.
    pub(super) fn read_fault(&self, error: &fjall::Error) -> StorageFault {
        let fault = store_fault("cannot read from", self.path(), error);
        self.damage.get_or_init(|| StorageFault { is_damage: true, ..fault }).clone()
    }

    /// Returns the first failure to read, if any.
    pub(super) fn damage(&self) -> Option<&StorageFault> {
        self.damage.get()
    }
}

/// Whether these tables have rows of newer batches than the journals. Then the journals lost
/// batches, since rows are written to tables only after the journal is synced.
fn has_lost<'a>(reach: &Reach, tables: impl Iterator<Item = &'a Keyspace>) -> bool {
    let newest = tables.filter_map(|it| it.tree.get_highest_persisted_seqno()).max();
    match reach.last {
        Some(last) => newest > Some(last),
        None => reach.is_torn && newest.is_some(),
    }
}

/// Verifies the files of a closed database, and repairs what a crash left.
fn check(path: &Path) -> Result<Reach, StorageFault> {
    let is_synced = std::fs::remove_file(path.join(SYNCED)).is_ok();
    // The process may have crashed before it synced the names of new files, and fjall removes the
    // files that they replaced. The note must be gone before anything is written.
    sync_tree(path)?;
    tree_check::check_versions(path)?;
    journal_check::check(path, is_synced)
}

/// Converts an error of fjall into a fault that says what to do.
pub(in crate::disk) fn store_fault(what: &str, path: &Path, error: &fjall::Error) -> StorageFault {
    use fjall::{Error, LsmError};
    let what = format!("{what} the store in");
    match error {
        Error::Io(io) | Error::Storage(LsmError::Io(io)) => fault(&what, path, io),
        Error::Poisoned => {
            let why = last_store_error().unwrap_or_else(|| "the log may say why".to_owned());
            match damaged_file(path) {
                Some(file) => StorageFault::damage(format!(
                    "{what} {}: an earlier background write failed ({why}){file}",
                    path.display()
                )),
                None => StorageFault::new(format!(
                    "{what} {}: an earlier background write failed ({why}); repair the disk or \
                     free space on it, then start again: no data is lost",
                    path.display()
                )),
            }
        }
        Error::Locked => StorageFault::new(format!(
            "{what} {}: another process uses it; stop that one first",
            path.display()
        )),
        error => {
            let file = damaged_file(path).unwrap_or_default();
            StorageFault::damage(format!("{what} {}: {error:?}{file}", path.display()))
        }
    }
}

/// Names the damaged file, because fjall's errors do not. May have to read the whole database.
fn damaged_file(database: &Path) -> Option<String> {
    let file = tree_check::find_damaged(database)?;
    Some(format!("; {} is damaged", file.display()))
}
