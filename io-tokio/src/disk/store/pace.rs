//! Rate limit for compactions, so that they do not delay other writes.
//!
//! fjall compacts a table as fast as the disk allows, in files of 64 MB. Here, a compaction syncs
//! its output after each piece (`new_files.rs`). A compaction of low priority then pauses, for a
//! multiple of the time that the piece took.
//!
//! fjall calls a *compaction filter* for each row, on the compaction's own thread. The filter syncs
//! and pauses, and keeps every row.
//!
//! Deliberately absent: flushes of write buffers, for which fjall calls no filter.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use fjall::Keyspace;
use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};

use super::new_files::NewFiles;

/// Minimum size of a piece. Its sync takes hardly longer than the shortest possible; with eight
/// times the size it would take five times as long.
const PIECE_BYTES: usize = 128 << 10;
/// Length of a pause, as a multiple of the time that its piece took.
const REST_FACTOR: u32 = 3;
/// With so many files waiting for a compaction, there are no pauses: fjall begins no other
/// compaction of the table before this one ends, and blocks writers at 20 files.
const WAITING_MAX: usize = 12;
/// fjall's folder for the files of a table.
const FILES_FOLDER: &str = "tables";

thread_local! {
    /// The pauses of the next compaction that begins on this thread.
    static NEXT: RefCell<Option<MergePauses>> = const { RefCell::new(None) };
}

/// Runs `merge`, which compacts `table` on this thread, with pauses until `is_over`.
pub(super) fn give_way<T>(
    table: &Keyspace,
    is_over: &Arc<AtomicBool>,
    merge: impl FnOnce() -> T,
) -> T {
    NEXT.set(Some(MergePauses { table: table.clone(), is_over: Arc::clone(is_over) }));
    let outcome = merge();
    // If there was nothing to compact, the pauses were not taken.
    NEXT.take();
    outcome
}

/// Returns the folder of a table's files.
pub(super) fn files_folder(table: &Keyspace) -> PathBuf {
    table.path().join(FILES_FOLDER)
}

/// The folders of all opened tables, by the tables' names.
#[derive(Clone, Default)]
pub(super) struct TableFolders(Arc<Mutex<BTreeMap<String, PathBuf>>>);

impl TableFolders {
    /// Returns the factory of a table's compaction filters, for [`fjall::DatabaseBuilder`].
    pub(super) fn of(&self, table: &str) -> Arc<dyn Factory> {
        Arc::new(PaceFactory { table: table.to_owned(), known: self.clone() })
    }

    /// Adds an opened table.
    pub(super) fn know(&self, table: &Keyspace) {
        let folder = files_folder(table);
        self.folders().insert(table.name().to_string(), folder);
    }

    fn folders(&self) -> MutexGuard<'_, BTreeMap<String, PathBuf>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct PaceFactory {
    table: String,
    known: TableFolders,
}

impl Factory for PaceFactory {
    fn name(&self) -> &str {
        "pace"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        let files = self.known.folders().get(&self.table).cloned().map(NewFiles::of);
        Box::new(Pace::new(files, NEXT.take()))
    }
}

/// The filter of one compaction.
struct Pace {
    /// `None` while the database is being opened.
    files: Option<NewFiles>,
    /// `None` for a compaction without pauses.
    rests: Option<MergePauses>,
    /// Size and start of the present piece.
    bytes: usize,
    since: Instant,
    /// Duration of the last sync. A compaction spends at most half of its time on syncs, so that it
    /// also progresses on a slow disk.
    synced_in: Duration,
}

/// Decides when a compaction pauses.
struct MergePauses {
    table: Keyspace,
    /// Whether the store is closing and waits for the compaction to end.
    is_over: Arc<AtomicBool>,
}

impl CompactionFilter for Pace {
    fn filter_item(&mut self, row: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        self.bytes += row.key().len() + row.value()?.len();
        if self.is_piece() {
            self.end_piece()?;
        }
        Ok(Verdict::Keep)
    }
}

impl Pace {
    fn new(files: Option<NewFiles>, rests: Option<MergePauses>) -> Self {
        Self { files, rests, bytes: 0, since: Instant::now(), synced_in: Duration::ZERO }
    }

    fn is_piece(&self) -> bool {
        self.bytes >= PIECE_BYTES && self.since.elapsed() >= self.synced_in
    }

    fn end_piece(&mut self) -> io::Result<()> {
        let begun = Instant::now();
        if let Some(files) = &mut self.files {
            files.sync()?;
        }
        self.synced_in = begun.elapsed();
        if self.rests.as_ref().is_some_and(MergePauses::is_due) {
            std::thread::sleep(self.since.elapsed() * REST_FACTOR);
        }
        (self.bytes, self.since) = (0, Instant::now());
        Ok(())
    }
}

impl MergePauses {
    fn is_due(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed) && self.table.l0_table_count() < WAITING_MAX
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::atomic::AtomicUsize;

    use super::*;

    fn open(folder: &Path) -> (fjall::Database, Keyspace) {
        let table_folders = TableFolders::default();
        let factory = table_folders.clone();
        let builder = fjall::Database::builder(folder);
        let builder = builder
            .with_compaction_filter_factories(Arc::new(move |table: &str| Some(factory.of(table))));
        let database = builder.worker_threads(2).open().unwrap();
        let table = database.keyspace("rows", || {
            // The threshold keeps fjall from compacting by itself.
            let strategy = Arc::new(fjall::compaction::Leveled::default().with_l0_threshold(100));
            fjall::KeyspaceCreateOptions::default().compaction_strategy(strategy)
        });
        let table = table.unwrap();
        table_folders.know(&table);
        (database, table)
    }

    fn add_file(table: &Keyspace) {
        table.insert("key", "value").unwrap();
        table.rotate_memtable_and_wait().unwrap();
    }

    #[test]
    fn a_merge_that_was_asked_to_give_way_does_and_no_other() {
        let folder = crate::disk::memory_dir();
        let (_database, table) = open(folder.path());
        let is_left = || NEXT.with_borrow(Option::is_some);
        for _ in 0..2 {
            add_file(&table);
        }
        let is_over = Arc::default();
        give_way(&table, &is_over, || {
            assert!(is_left());
            table.major_compact().unwrap();
            assert!(!is_left(), "the merge has it");
        });
        give_way(&table, &is_over, || ());
        assert!(!is_left(), "the next merge does not get it");
    }

    #[test]
    fn a_merge_rests_unless_files_wait_or_all_is_over() {
        let folder = crate::disk::memory_dir();
        let (_database, table) = open(folder.path());
        let rests = MergePauses { table: table.clone(), is_over: Arc::default() };
        assert!(rests.is_due());
        while table.l0_table_count() < WAITING_MAX {
            assert!(rests.is_due());
            add_file(&table);
        }
        assert!(!rests.is_due(), "files wait");
        table.major_compact().unwrap();
        assert!(rests.is_due());
        rests.is_over.store(true, Ordering::Relaxed);
        assert!(!rests.is_due());
    }

    #[test]
    fn a_merge_that_has_just_waited_for_a_sync_works_as_long_before_the_next() {
        let mut pace = Pace::new(None, None);
        assert!(!pace.is_piece());
        pace.bytes = PIECE_BYTES;
        assert!(pace.is_piece());
        pace.synced_in = Duration::from_secs(3_600);
        assert!(!pace.is_piece());
        pace.end_piece().unwrap();
        assert_eq!(pace.bytes, 0);
        assert!(pace.synced_in < Duration::from_secs(3_600), "of the last sync, not the longest");
    }

    /// Filters like `Pace`, and counts pieces.
    struct Counting(Pace, Arc<AtomicUsize>);

    impl CompactionFilter for Counting {
        fn filter_item(&mut self, row: ItemAccessor<'_>, on: &Context) -> CompactionFilterResult {
            let before = self.0.bytes;
            let verdict = self.0.filter_item(row, on);
            self.1.fetch_add(usize::from(self.0.bytes < before), Ordering::Relaxed);
            verdict
        }
    }

    struct Counter(Arc<AtomicUsize>);

    impl Factory for Counter {
        fn name(&self) -> &str {
            "counter"
        }

        fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
            Box::new(Counting(Pace::new(None, None), Arc::clone(&self.0)))
        }
    }

    #[test]
    fn a_merge_of_many_rows_has_pieces_and_keeps_every_row() {
        let folder = crate::disk::memory_dir();
        let pieces = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&pieces);
        let builder = fjall::Database::builder(folder.path()).worker_threads(2);
        let builder = builder.with_compaction_filter_factories(Arc::new(move |_: &str| {
            Some(Arc::new(Counter(Arc::clone(&counter))) as Arc<dyn Factory>)
        }));
        let database = builder.open().unwrap();
        let table = database.keyspace("rows", fjall::KeyspaceCreateOptions::default).unwrap();
        let value = vec![7; PIECE_BYTES / 16];
        for key in 0..64_u64 {
            table.insert(key.to_be_bytes(), &value).unwrap();
        }
        table.rotate_memtable_and_wait().unwrap();
        table.major_compact().unwrap();
        assert!((1..=4).contains(&pieces.load(Ordering::Relaxed)), "{pieces:?}");
        assert_eq!(table.len().unwrap(), 64);
    }
}
