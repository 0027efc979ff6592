//! Makes fjall's compactions ask the disk budget, through their filters (see `pace.rs`).
//!
//! A merge writes a copy of its live rows before its old files go. If it is refused:
//! - That of a defragmentation fails. Its files are removed here, since fjall would keep them until
//!   the next start.
//! - One that fjall began waits for space, because fjall takes no write after its failure.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor,
};
use fjall::{AbstractTree as _, Keyspace};
use quorate_core::disk_budget::{NoSpace, Work};
use tracing::warn;

use super::new_files::file_numbers;
use super::pace::files_folder;
use crate::disk::budget::Claim;

/// Interval at which a waiting merge asks again.
const ASK_INTERVAL: Duration = Duration::from_millis(250);

thread_local! {
    /// The table and the claim of the next compaction that begins on this thread.
    static NEXT: RefCell<Option<(Keyspace, Claim)>> = const { RefCell::new(None) };
}

/// Runs `merge`, which compacts `table` on this thread, and fails it when `claim` is refused.
pub(super) fn within<T>(claim: Claim, table: &Keyspace, merge: impl FnOnce() -> T) -> T {
    NEXT.set(Some((table.clone(), claim)));
    let outcome = merge();
    // If there was nothing to compact, the claim was not taken.
    NEXT.take();
    outcome
}

/// The merges of one database.
pub(super) struct Merges {
    folder: PathBuf,
    /// Whether the database is closing, and waits for its merges.
    is_over: Arc<AtomicBool>,
    /// By the names of the tables.
    counts: Mutex<BTreeMap<String, Counts>>,
    ingestion: Mutex<()>,
}

/// Numbers of a table's merges.
#[derive(Clone, Copy, Default)]
struct Counts {
    begun: u64,
    ended: u64,
}

impl Merges {
    pub(super) fn new(folder: &Path, is_over: &Arc<AtomicBool>) -> Arc<Self> {
        let (folder, is_over) = (folder.to_path_buf(), Arc::clone(is_over));
        Arc::new(Self { folder, is_over, counts: Mutex::default(), ingestion: Mutex::default() })
    }

    /// Returns a factory of a table's filters that ask the budget before those of `inner` run.
    pub(super) fn around(
        self: &Arc<Self>,
        table: &str,
        inner: Arc<dyn Factory>,
    ) -> Arc<dyn Factory> {
        Arc::new(BudgetFactory { merges: Arc::clone(self), table: table.to_owned(), inner })
    }

    /// Must be held while a checkpoint has files that their table does not list yet.
    pub(super) fn lock_ingestion(&self) -> MutexGuard<'_, ()> {
        self.ingestion.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the counts of a table, and returns them.
    fn count(&self, table: &str, change: impl FnOnce(&mut Counts)) -> Counts {
        let mut tables = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let counts = tables.entry(table.to_owned()).or_default();
        change(counts);
        *counts
    }
}

struct BudgetFactory {
    merges: Arc<Merges>,
    table: String,
    inner: Arc<dyn Factory>,
}

impl Factory for BudgetFactory {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn make_filter(&self, context: &Context) -> Box<dyn CompactionFilter> {
        let counts = self.merges.count(&self.table, |counts| counts.begun += 1);
        let (claim, output) = match NEXT.take() {
            Some((table, claim)) => {
                let before = file_numbers(&files_folder(&table)).ok();
                (Some(claim), Some(Output { table, before, counts }))
            }
            None => (Claim::begin(Work::StoreMerge, &self.merges.folder, 0).ok(), None),
        };
        let (merges, table) = (Arc::clone(&self.merges), self.table.clone());
        let inner = self.inner.make_filter(context);
        Box::new(BudgetFilter { merges, table, inner, claim, output, is_writing: false })
    }
}

/// The filter of one compaction.
struct BudgetFilter {
    merges: Arc<Merges>,
    table: String,
    inner: Box<dyn CompactionFilter>,
    claim: Option<Claim>,
    /// `None` if fjall began the merge.
    output: Option<Output>,
    /// Whether it is between its first row and its end. At other times fjall holds locks that a
    /// flush needs.
    is_writing: bool,
}

impl CompactionFilter for BudgetFilter {
    fn filter_item(&mut self, row: ItemAccessor<'_>, on: &Context) -> CompactionFilterResult {
        self.is_writing = true;
        self.ask(row.key().len() + row.value()?.len()).map_err(io::Error::other)?;
        self.inner.filter_item(row, on)
    }

    fn finish(mut self: Box<Self>) {
        self.is_writing = false;
    }
}

impl BudgetFilter {
    fn ask(&mut self, bytes: usize) -> Result<(), NoSpace> {
        let Some(claim) = &mut self.claim else { return Ok(()) };
        let Err(refusal) = claim.ask(bytes) else { return Ok(()) };
        if self.output.is_some() {
            // Now, while no other merge can take the same files.
            self.remove_output();
            return Err(refusal);
        }
        warn!(error = %refusal, "the store waits for disk space to merge its files");
        while !self.merges.is_over.load(Ordering::Relaxed) {
            std::thread::sleep(ASK_INTERVAL);
            if claim.ask(bytes).is_ok() {
                return Ok(());
            }
        }
        Err(refusal)
    }

    fn remove_output(&mut self) {
        if let Some(output) = self.output.take()
            && let Err(error) = output.remove(&self.merges, &self.table)
        {
            warn!(%error, "cannot remove the files of a failed merge; the next start does it");
        }
    }
}

impl Drop for BudgetFilter {
    fn drop(&mut self) {
        // A read or a write has failed.
        if self.is_writing {
            self.remove_output();
        }
        self.merges.count(&self.table, |counts| counts.ended += 1);
    }
}

/// The files that a merge writes. fjall does not name them.
struct Output {
    table: Keyspace,
    /// The table's files and its merges when this one began.
    before: Option<BTreeSet<u64>>,
    counts: Counts,
}

impl Output {
    /// Removes the new files that the table does not list once flushes and checkpoints under way
    /// have ended. Those are this merge's, unless another one ran: it has unlisted files too, and
    /// readers may still need the files that it replaced.
    fn remove(self, merges: &Merges, name: &str) -> io::Result<()> {
        let folder = files_folder(&self.table);
        let before = self.before.ok_or_else(|| io::Error::other("their folder was unreadable"))?;
        let mut new = &file_numbers(&folder)? - &before;
        drop(merges.lock_ingestion());
        drop(self.table.tree.get_flush_lock());
        for file in self.table.tree.current_version().iter_tables() {
            new.remove(&file.id());
        }
        let Counts { begun, ended } = self.counts;
        if begun != ended + 1 || merges.count(name, |_| ()).begun != begun {
            return Err(io::Error::other("another merge wrote to the same folder"));
        }
        new.iter().try_for_each(|number| std::fs::remove_file(folder.join(number.to_string())))
    }
}
