//! A *generation* is one complete store in a folder of its own. Installing a snapshot creates the
//! next one.
//!
//! It consists of *segments*, the append-only files with the key-value records, and one database of
//! fjall, the storage engine. That has a keyspace for each table, and one for the store's *notes*
//! about itself. A *loose* record is stored in fjall instead of a segment.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock};

use bytes::Bytes;
use fjall::compaction::filter::Factory;
use fjall::{
    AbstractTree as _, Database, Error, Keyspace, KeyspaceCreateOptions, LsmError, PersistMode,
    Readable, SeqNo,
};
use quorate_core::error::StorageFault;
use quorate_core::schema::{checksum, meta};
use quorate_core::storage::Table;

use super::journal_check::JournalEnd;
use super::merge_space::MergeSpace;
use super::record_cache::RecordCache;
use super::segments::{SegmentFolder, SegmentWriter, Segments};
use super::{checkpoint, journal_check, tree_check};
use crate::background;
use crate::disk::store_errors::last_store_error;
use crate::disk::{fault, is_system_error, sync_folder, sync_tree, unreadable};
use crate::mutex::Mutex;

/// Maximum memory of fjall's block cache. Records have their own cache.
const CACHE_BYTES: u64 = 8 << 20;
/// Size at which the write buffer of a table is flushed.
const TABLE_BUFFER_BYTES: u64 = 2 << 20;
/// Maximum size of fjall's journals.
const JOURNALS_BYTES: u64 = 128 << 20;
/// Number of fjall's workers: flushes must go on during compactions.
const WORKERS: usize = 2;
/// Niceness of the workers: requests come before compactions, which still progress on a busy
/// machine.
const WORKERS_NICENESS: i32 = 5;
/// Maximum number of files that fjall keeps open.
const FILES_MAX: usize = 128;
/// fjall's limit for the length of keys.
pub(super) const KEY_BYTES_MAX: usize = u16::MAX as usize;
/// Name of a file that exists while the database is closed, if the last process ended with a
/// successful sync.
const SYNCED: &str = "synced";
/// A note with the checksum of all rows. If the table `meta` has another, one of the two keyspaces
/// lost batches, and the list of segments cannot be trusted.
pub(super) const CHECKSUM_COPY: &[u8] = b"checksum";

/// A database and its folder. After `retire`, dropping the last handle removes the folder.
pub(in crate::disk) struct Generation {
    tables: Vec<Keyspace>,
    pub(super) notes: Keyspace,
    /// The list of segments. It is locked while it does not match the database.
    segments: Mutex<Segments>,
    pub(super) segment_folder: Arc<SegmentFolder>,
    /// Held by the defragmentation that runs.
    pub(super) defragmenting: Mutex<()>,
    pub(super) record_cache: RecordCache,
    pub(super) database: Database,
    /// Whether nothing is written any more. Running defragmentations then stop.
    is_over: Arc<AtomicBool>,
    /// The first damage that a read found.
    damage: OnceLock<StorageFault>,
    /// The end of the journals when the database was opened.
    journal_end: Option<JournalEnd>,
    /// Whether the database lacked synced batches when it was opened.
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
fn with_low_priority<T: Send>(start: impl FnOnce() -> fjall::Result<T> + Send) -> fjall::Result<T> {
    let body = || {
        background::give_way(WORKERS_NICENESS);
        start()
    };
    std::thread::scope(|scope| {
        let started = std::thread::Builder::new().spawn_scoped(scope, body)?.join();
        started.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

impl Generation {
    /// Opens the database in `path`, or creates it.
    pub(in crate::disk) fn open(path: &Path) -> Result<Self, StorageFault> {
        let journal_end = if path.is_dir() { Some(check(path)?) } else { None };
        let mut this = Self::open_checked(path, journal_end)?;
        this.remove_stale_checksum()?;
        this.load_segments()?;
        Ok(this)
    }

    fn open_checked(path: &Path, journal_end: Option<JournalEnd>) -> Result<Self, StorageFault> {
        let failed = |e| store_fault("cannot open", path, &e);
        let is_over = Arc::default();
        let merges = MergeSpace { folder: path.to_path_buf(), is_over: Arc::clone(&is_over) };
        let merges: Arc<dyn Factory> = Arc::new(merges);
        let filters = move |_: &str| Some(Arc::clone(&merges));
        let builder = Database::builder(path)
            .cache_size(CACHE_BYTES)
            .max_journaling_size(JOURNALS_BYTES)
            .max_cached_files(Some(FILES_MAX))
            .manual_journal_persist(true)
            .with_compaction_filter_factories(Arc::new(filters))
            .worker_threads(WORKERS);
        let database = with_low_priority(|| builder.open()).map_err(failed)?;
        let options = || {
            KeyspaceCreateOptions::default()
                .max_memtable_size(TABLE_BUFFER_BYTES)
                .manual_journal_persist(true)
        };
        let keyspace = |name: &str| database.keyspace(name, options).map_err(failed);
        let tables = Table::ALL.iter().map(|table| keyspace(table.name()));
        let tables = tables.collect::<Result<Vec<_>, _>>()?;
        let notes = keyspace("quorate_tally")?;
        let folder = Folder { path: path.to_path_buf(), is_retired: AtomicBool::new(false) };
        // If this note exists, an older release wrote files of records before the batch that made
        // them valid. Those files may be newer than the journal, so the table `Key` is not compared
        // with it.
        let is_noted = notes.contains_key(checkpoint::LAST_RECORD).map_err(failed)?;
        let journaled = Table::ALL.into_iter().filter(|table| !is_noted || *table != Table::Key);
        let journaled = journaled.map(|table| &tables[table as usize]).chain([&notes]);
        let has_lost_batches = journal_end
            .as_ref()
            .is_some_and(|journal_end| journals_lost_batches(journal_end, journaled));
        Ok(Self {
            tables,
            notes,
            segments: Mutex::default(),
            segment_folder: SegmentFolder::within(path),
            defragmenting: Mutex::default(),
            record_cache: RecordCache::new(),
            database,
            is_over,
            damage: OnceLock::new(),
            journal_end,
            has_lost_batches,
            folder,
        })
    }

    /// Removes a stale checksum. Releases that do not know the core's checksum write batches
    /// without updating it. If there is no checksum, lost batches can only be detected by their
    /// numbers, which happens here.
    fn remove_stale_checksum(&self) -> Result<(), StorageFault> {
        let table = self.table(Table::Meta);
        let written = |name: &str| {
            let row = table.tree.get_internal_entry(name.as_bytes(), SeqNo::MAX);
            let row = row.map_err(|e| self.read_fault(&e.into()))?;
            Ok::<_, StorageFault>(row.map(|row| row.key.seqno))
        };
        let Some(checksum) = written(checksum::NAME)? else {
            let is_certain =
                self.journal_end.as_ref().is_some_and(|journal_end| journal_end.last.is_some());
            let fault = || self.place(StorageFault::damage("data that was synced is missing"));
            return if self.has_lost_batches && is_certain { Err(fault()) } else { Ok(()) };
        };
        if written(meta::CONSISTENT_INDEX)? == Some(checksum) {
            return Ok(());
        }
        let removed = table.remove(checksum::NAME);
        removed.map_err(|e| store_fault("cannot write to", self.path(), &e))
    }

    fn load_segments(&mut self) -> Result<(), StorageFault> {
        let failed = |e| self.read_fault(&e);
        let malformed = || self.place(StorageFault::damage("the list of segments is malformed"));
        let segments = Segments::load(&self.notes, &self.segment_folder).map_err(failed)?;
        let mut segments = segments.ok_or_else(malformed)?;
        let first = self.table(Table::Key).first_key_value().map(|row| row.key());
        segments.loose_from = first.transpose().map_err(failed)?.map(Bytes::from);
        self.has_lost_batches |=
            self.notes.get(CHECKSUM_COPY).map_err(failed)?.map(Bytes::from) != self.checksum()?;
        self.segments = Mutex::new(segments);
        Ok(())
    }

    /// Returns the stored checksum of all rows.
    pub(super) fn checksum(&self) -> Result<Option<Bytes>, StorageFault> {
        let row = self.table(Table::Meta).get(checksum::NAME);
        Ok(row.map_err(|e| self.read_fault(&e))?.map(Bytes::from))
    }

    /// Whether removed records may have reappeared, or others be missing.
    pub(super) fn has_lost_batches(&self) -> bool {
        self.has_lost_batches
    }

    /// Returns the present list of segments. Nothing is committed while it is held.
    pub(super) fn segments(&self) -> MutexGuard<'_, Segments> {
        self.segments.lock()
    }

    pub(in crate::disk) fn segment_writer(&self) -> SegmentWriter {
        SegmentWriter::new(&self.segment_folder)
    }

    /// Whether the first loose record can begin a segment.
    pub(super) fn can_move_loose_records(&self) -> bool {
        let segments = self.segments();
        segments.loose_from.as_ref().is_some_and(|first| segments.gap_from(first).is_some())
    }

    /// Adds the store's path and the end of its journals to a fault.
    pub(super) fn place(&self, fault: StorageFault) -> StorageFault {
        let journal = self
            .journal_end
            .as_ref()
            .map(|journal_end| format!("; its journal {}", journal_end.place));
        let path = self.path().display();
        let journal = journal.unwrap_or_default();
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

    /// Returns the keyspaces of all tables, and that of the notes.
    pub(super) fn keyspaces(&self) -> impl Iterator<Item = &Keyspace> {
        self.tables.iter().chain([&self.notes])
    }

    /// Returns the path of its folder.
    pub(in crate::disk) fn path(&self) -> &Path {
        &self.folder.path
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
        Ok(self.segments().iter().all(|segment| segment.size().live == 0))
    }

    /// Removes fjall's files that were merged and that no snapshot uses. fjall only does that when
    /// it flushes a write buffer, and only for files older than the last write.
    pub(super) fn release(&self) -> Result<(), StorageFault> {
        let rotated = self.notes.rotate_memtable();
        rotated.map(|_| ()).map_err(|e| store_fault("cannot write to", self.path(), &e))
    }

    /// Returns the size of all records in segments, and the disk space of fjall's tables. Excludes
    /// write buffers, which are in memory and may mostly hold removed rows; journals, which are
    /// preallocated; and the key metadata, which is redundant.
    pub(super) fn bytes_occupied(&self) -> u64 {
        let tables = Table::ALL.iter().filter(|table| **table != Table::KeyMetadata);
        tables.map(|table| self.table(*table).disk_space()).sum::<u64>() + self.segments().weight()
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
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

    /// Creates the fault for a failed read. It counts as damage, unless the system lacked
    /// something, such as descriptors.
    pub(super) fn read_fault(&self, error: &Error) -> StorageFault {
        let fault = store_fault("cannot read from", self.path(), error);
        match error {
            Error::Io(io) | Error::Storage(LsmError::Io(io)) if unreadable::is_bad_block(io) => {
                let path = self.path().display();
                let why = unreadable::note(io);
                self.note_damage(StorageFault::new(format!("{path} has a damaged table: {why}")))
            }
            Error::Io(io) | Error::Storage(LsmError::Io(io)) if is_system_error(io) => {
                StorageFault::of_system(fault)
            }
            _ => self.note_damage(fault),
        }
    }

    /// Like `read_fault`, for a fault that a read has already built. The first damage is
    /// remembered.
    pub(super) fn note_damage(&self, fault: StorageFault) -> StorageFault {
        if fault.is_of_system() {
            return fault;
        }
        self.damage.get_or_init(|| StorageFault { is_damage: true, ..fault }).clone()
    }

    /// Returns the first damage that a read found, if any.
    pub(super) fn damage(&self) -> Option<&StorageFault> {
        self.damage.get()
    }
}

/// Whether these tables have rows of newer batches than the journals. Then the journals lost
/// batches, since rows are written to tables only after the journal is synced.
fn journals_lost_batches<'a>(
    journal_end: &JournalEnd,
    tables: impl Iterator<Item = &'a Keyspace>,
) -> bool {
    let newest = tables.filter_map(|it| it.tree.get_highest_persisted_seqno()).max();
    match journal_end.last {
        Some(last) => newest > Some(last),
        None => journal_end.is_torn && newest.is_some(),
    }
}

/// Verifies the files of a closed database, and repairs what a crash left.
fn check(path: &Path) -> Result<JournalEnd, StorageFault> {
    let is_synced = std::fs::remove_file(path.join(SYNCED)).is_ok();
    // The process may have crashed before it synced the names of new files, and fjall removes the
    // files that they replaced. The removal of the file `SYNCED` must also be durable before
    // anything is written.
    sync_tree(path)?;
    tree_check::check_versions(path)?;
    journal_check::check(path, is_synced)
}

/// Converts an error of fjall into a fault that says what to do.
pub(in crate::disk) fn store_fault(what: &str, path: &Path, error: &Error) -> StorageFault {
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

/// Turns the fault of work that both reads and writes into damage, if a file of fjall is
/// unreadable. The error alone does not tell a failed read from a failed write.
pub(super) fn blame_unreadable(database: &Path, fault: StorageFault) -> StorageFault {
    if fault.is_damage {
        return fault;
    }
    unreadable::find(database, &SegmentFolder::is_at).map_or(fault, StorageFault::damage)
}

/// Names the damaged file, because fjall's errors do not. May have to read the whole database.
fn damaged_file(database: &Path) -> Option<String> {
    if let Some(unreadable) = unreadable::find(database, &SegmentFolder::is_at) {
        return Some(format!("; {unreadable}"));
    }
    let file = tree_check::find_damaged(database)?;
    Some(format!("; {} is damaged", file.display()))
}
