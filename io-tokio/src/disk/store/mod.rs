//! The store: the replicated state on disk. Records are in append-only files called *segments*. All
//! other rows are in fjall, an LSM-tree storage engine. A *generation* is one complete store.
//!
//! ```text
//! member/store/0000000000000001/    a generation: a database of fjall, and `records/`
//! member/store/0000000000000002/    the next one: a snapshot that replaced it
//! member/store/damaged/             a damaged generation, set aside at a start
//! member/store/replaced/            a generation that differed from the majority's
//! ```
//!
//! One thread writes ([`StateWrite`]). Any thread reads, from immutable snapshots ([`StateRead`]).
//! Batches stay in memory until the next sync, which writes them all in one atomic checkpoint
//! (`checkpoint.rs`). The applied index is one of their rows. After a crash, what was not synced is
//! applied again from the log. So each record is written once to the log and once to the store.
//!
//! An installed snapshot becomes a new generation in its own folder, because readers may still use
//! snapshots of the old one. The old folder is removed with the last of them, or at the next start.
//! The newest generation is the valid one.
//!
//! A *record* is a row of the table `Key`: one revision of one key. The *epoch* counts the
//! snapshots installed since the start. `size.rs` explains the sizes.
//!
//! Invariants:
//! - Batches of an epoch before the last installation are dropped.
//! - After a failed write nothing is written any more.
//! - fjall gets at least two workers: a single one can deadlock.
//!
//! Deliberately absent: the meaning of rows.
//!
//! See etcd v3.7.1 `server/storage/backend/`

mod change;
mod checkpoint;
mod defragment;
mod format;
mod generation;
mod journal_check;
mod journal_removal;
mod kept;
mod merge_space;
mod pending;
mod placeholder;
mod record_cache;
mod segments;
mod size;
mod snapshot;
#[cfg(test)]
mod tests;
mod tree_check;

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::disk_budget::Work;
use quorate_core::error::StorageFault;
use quorate_core::memory_budget::MemoryBudget;
use quorate_core::output::Batch;
use quorate_core::schema::layout;
use quorate_core::start::is_kept_when_replaced;
use quorate_core::storage::{SnapshotMetadata, StateRead, Table, Write};

pub(super) use change::Change;
pub(super) use format::uses_segments;
pub(super) use generation::{Generation, store_fault};
pub(super) use segments::PackedKey;
pub(super) use size::StoredSize;

use super::snapshot::{Incoming, copy};
use super::{Defragment, Size, StateWrite, budget, create_folder, fault, sync_folder, sync_tree};
use checkpoint::Checkpoints;
use defragment::Defragmentation;
use generation::blame_unreadable;
use journal_removal::JournalRemoval;
use pending::PendingRows;
use snapshot::StoreSnapshot;

/// A store that is open for writing.
pub struct Store {
    folder: PathBuf,
    number: u64,
    generation: Arc<Generation>,
    checkpoints: Checkpoints,
    journals: JournalRemoval,
    /// The rows written since the last checkpoint.
    pending: PendingRows,
    size: StoredSize,
    /// Whether new records go to segments (`format.rs`).
    uses_segments: bool,
    memory_limit: Option<u64>,
    /// Number of snapshots installed in this run.
    epoch: u64,
    incoming: Arc<Incoming>,
    /// Whether nothing was written since the last sync.
    is_synced: bool,
    /// The first failure of a write or a sync. All later ones return it.
    broken: Option<StorageFault>,
    /// Folders whose disks are checked for free space: the store's and the log's.
    disks: Vec<PathBuf>,
}

impl Store {
    /// Opens the newest generation in `folder`, or creates the first. Removes older generations and
    /// incomplete snapshots.
    pub fn open(folder: &Path) -> Result<Self, StorageFault> {
        create_folder(folder)?;
        // The process may have crashed after it renamed a generation, but before it synced the
        // name.
        sync_folder(folder)?;
        let number = remove_old_generations(folder)?;
        let path = folder.join(name(number));
        if !path.is_dir() {
            format::begin_segments(folder)?;
            let draft = folder.join("first.incoming");
            drop(Generation::open(&draft)?);
            // fjall does not sync the names of its tables' folders.
            sync_tree(&draft)?;
            rename(&draft, &path, folder)?;
        }
        // fjall may begin a merge at once, which must leave room for the log.
        budget::observe(folder);
        let generation = Arc::new(open_guarded(&path)?);
        let checkpoints = Checkpoints::begin(&generation)?;
        let size = StoredSize::load(&generation)?;
        let incoming = Arc::new(Incoming::new(folder));
        let uses_segments = uses_segments(folder);
        let folder = folder.to_path_buf();
        let disks = vec![folder.clone()];
        Ok(Self {
            folder,
            number,
            generation,
            checkpoints,
            journals: JournalRemoval::default(),
            pending: PendingRows::default(),
            size,
            uses_segments,
            memory_limit: None,
            epoch: 0,
            incoming,
            is_synced: false,
            broken: None,
            disks,
        })
    }

    /// Creates a store of these rows in `folder`, which must not have one. The operation is atomic.
    pub fn create(folder: &Path, rows: Arc<dyn StateRead>) -> Result<(), StorageFault> {
        create_folder(folder)?;
        let number = remove_old_generations(folder)?;
        let path = folder.join(name(number));
        if path.exists() {
            return Err(StorageFault::new(format!("{} already holds a store", folder.display())));
        }
        format::begin_segments(folder)?;
        let draft = folder.join("first.incoming");
        copy(&draft, rows)?;
        rename(&draft, &path, folder)
    }

    /// Replaces a damaged store by one of these rows. Returns the path to which the damaged one was
    /// moved. The operation is atomic, even if the process crashes.
    pub fn renew(folder: &Path, writes: Vec<Write>) -> Result<PathBuf, StorageFault> {
        let number = remove_old_generations(folder)?;
        let damaged = folder.join(name(number));
        let draft = folder.join("renewed.incoming");
        let generation = Generation::open(&draft)?;
        // Only a store that waits for a snapshot is a placeholder. A store that is refilled from
        // the log begins without rows.
        if !writes.is_empty() {
            placeholder::create_marker(&draft)?;
        }
        let mut change = Change::of(&generation);
        writes.into_iter().for_each(|write| change.write(write));
        change.commit()?;
        generation.sync()?;
        drop(generation);
        sync_tree(&draft)?;
        // The new generation is in place before the damaged one moves, so that no crash leaves the
        // folder without a store.
        rename(&draft, &folder.join(name(number + 1)), folder)?;
        placeholder::set_aside(&damaged, folder)
    }

    /// Reads the rows of one table from a store whose other tables may be damaged.
    pub fn rescue(folder: &Path, table: Table) -> Result<Vec<Write>, StorageFault> {
        let generation =
            Arc::new(open_guarded(&folder.join(name(remove_old_generations(folder)?)))?);
        let mut rows = Vec::new();
        StoreSnapshot::take(&generation, PendingRows::default()).scan(
            table,
            &[],
            &[],
            &mut |key, value| {
                let key = Bytes::copy_from_slice(key);
                rows.push(Write { table, key, value: Some(value.clone()) });
                ControlFlow::Continue(())
            },
        )?;
        Ok(rows)
    }

    /// Also checks the disk of that folder for free space.
    pub(super) fn watch_disk_of(&mut self, folder: &Path) {
        self.disks.push(folder.to_path_buf());
    }

    /// Fits the caches and buffers to the memory that the member may use.
    pub(crate) fn limit_memory(&mut self, limit: Option<u64>) {
        self.memory_limit = limit;
        self.generation.record_cache.fit(self.memory());
    }

    fn memory(&self) -> MemoryBudget {
        MemoryBudget::new(self.memory_limit, self.size.bytes())
    }

    /// Returns the received snapshots that wait to be installed.
    pub fn incoming(&self) -> Arc<Incoming> {
        Arc::clone(&self.incoming)
    }

    /// Adds the store's path to a fault of data read from it.
    pub fn place(&self, fault: StorageFault) -> StorageFault {
        self.generation.place(fault)
    }

    /// Whether the store has no rows.
    pub fn is_empty(&self) -> Result<bool, StorageFault> {
        self.generation.is_empty()
    }

    fn unless_broken<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, StorageFault>,
    ) -> Result<T, StorageFault> {
        if let Some(fault) = &self.broken {
            return Err(fault.clone());
        }
        let outcome = work(self);
        self.broken = outcome.as_ref().err().cloned();
        outcome
    }

    /// Switches to segments once older releases, which cannot read them, can no longer use this
    /// store anyway.
    fn settle_format(&mut self) -> Result<(), StorageFault> {
        if !self.uses_segments
            && (self.generation.segments().last().is_some()
                || layout::allows_segments(self.snapshot().as_ref())?)
        {
            format::begin_segments(&self.folder)?;
            self.uses_segments = true;
        }
        Ok(())
    }

    fn defragment_as(&mut self, work: Work) -> Defragment {
        let sealed =
            self.sync().and_then(|()| self.unless_broken(|it| it.checkpoints.seal(&it.generation)));
        let sealed_until = match sealed {
            Ok(last) => last,
            Err(fault) => return Box::new(move |_| Err(fault)),
        };
        self.checkpoints.remove_unlisted();
        let generation = Arc::clone(&self.generation);
        let in_use = self.size.bytes();
        let uses_segments = self.uses_segments;
        let run = Defragmentation { generation, work, uses_segments, in_use, sealed_until };
        Box::new(move |priority| run.run(priority))
    }

    fn swap_in(&mut self, metadata: &SnapshotMetadata) -> Result<(), StorageFault> {
        let staged = self.incoming.take(metadata)?;
        let path = self.folder.join(name(self.number + 1));
        // This rename is the commit point: a start opens the generation with the highest number.
        // The old one is retired only after it.
        rename(&staged, &path, &self.folder)?;
        let generation = Arc::new(Generation::open(&path)?);
        self.checkpoints = Checkpoints::begin(&generation)?;
        self.pending = PendingRows::default();
        self.size = StoredSize::load(&generation)?;
        std::mem::replace(&mut self.generation, generation).retire();
        self.number += 1;
        self.epoch += 1;
        self.generation.record_cache.fit(self.memory());
        Ok(())
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.generation.end();
        // A defragmentation that is running may not have synced its last step yet.
        let is_not_defragmenting = self.generation.defragmenting.try_lock().is_ok();
        if self.is_synced && is_not_defragmenting && self.broken.is_none() {
            self.generation.note_synced();
        }
    }
}

impl StateWrite for Store {
    fn write(&mut self, batch: Batch) -> Result<bool, StorageFault> {
        // The state machine made this batch before it learned of the newest snapshot. Writing it
        // would put old rows over the snapshot's.
        if batch.epoch < self.epoch {
            return Ok(false);
        }
        self.unless_broken(|store| {
            for write in &batch.writes {
                store.generation.check_key(&write.key)?;
            }
            store.is_synced = false;
            store.size.count(&store.generation, &store.pending, &batch.writes)?;
            store.pending.add(batch.writes);
            Ok(true)
        })
    }

    fn sync(&mut self) -> Result<(), StorageFault> {
        self.unless_broken(|store| {
            if !store.pending.is_empty() {
                let Self { generation, pending, size, uses_segments, .. } = store;
                store.checkpoints.write(generation, pending, size, *uses_segments)?;
                store.checkpoints.remove_unlisted();
                store.pending = PendingRows::default();
                store.generation.record_cache.fit(store.memory());
            }
            store.journals.advance(&store.generation)?;
            store.generation.sync()?;
            store.is_synced = true;
            store.settle_format()
        })
    }

    fn unsynced(&self) -> u64 {
        self.pending.bytes()
    }

    fn unsynced_max(&self) -> u64 {
        self.memory().new_rows
    }

    fn snapshot(&self) -> Arc<dyn StateRead> {
        Arc::new(StoreSnapshot::take(&self.generation, self.pending.clone()))
    }

    fn install(&mut self, metadata: &SnapshotMetadata) -> Result<Arc<dyn StateRead>, StorageFault> {
        // The snapshot replaces damaged content, so writes may continue.
        self.broken.take_if(|fault| fault.is_damage);
        if is_kept_when_replaced(self.snapshot().as_ref()) && self.sync().is_ok() {
            kept::keep(self.generation.path())?;
        }
        self.unless_broken(|store| store.swap_in(metadata))?;
        Ok(self.snapshot())
    }

    fn defragment(&mut self) -> Defragment {
        self.defragment_as(Work::RequestedDefragmentation)
    }

    fn defragment_automatically(&mut self) -> Defragment {
        self.defragment_as(Work::AutomaticDefragmentation)
    }

    fn release(&mut self) -> Result<(), StorageFault> {
        // The size that is written below includes the pending rows, so they must be written first.
        self.sync()?;
        self.is_synced = false;
        self.unless_broken(|store| {
            let mut change = Change::of(&store.generation);
            change.note_size(&store.size);
            change.commit()?;
            store.generation.release()
        })
    }

    fn damage(&self) -> Option<StorageFault> {
        let failed = self.broken.as_ref().filter(|fault| fault.is_damage);
        self.generation.damage().or(failed).cloned()
    }

    fn size(&self) -> Size {
        let in_use = self.size.bytes();
        let allocated = self.generation.bytes_occupied().max(in_use);
        crate::test_points::pass("measure-disk");
        let disks = self.disks.iter().filter_map(|folder| budget::observe(folder));
        let fullest = disks.min_by_key(|(free, is_low)| (!is_low, *free));
        let (disk_free, is_disk_low) = fullest.unwrap_or_default();
        Size { allocated, in_use, removed: self.size.removed(), disk_free, is_disk_low }
    }

    fn compression_ratio(&self) -> f64 {
        self.generation.segments().compression_ratio()
    }

    fn is_outdated(&self) -> bool {
        self.uses_segments && self.generation.can_move_loose_records()
    }
}

/// Opens a generation that may be damaged. fjall panics on some damaged files.
fn open_guarded(path: &Path) -> Result<Generation, StorageFault> {
    let open = || Generation::open(path).map_err(|fault| blame_unreadable(path, fault));
    std::panic::catch_unwind(open).unwrap_or_else(|_| {
        let what = format!("the store in {} cannot be opened: it is damaged", path.display());
        Err(StorageFault::damage(what))
    })
}

/// Returns the name of a generation's folder.
fn name(number: u64) -> String {
    format!("{number:016x}")
}

/// Removes all but the newest generation. Returns its number, or 1 if there is none.
fn remove_old_generations(folder: &Path) -> Result<u64, StorageFault> {
    let mut numbers = Vec::new();
    let mut to_remove = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(|e| fault("cannot list", folder, &e))? {
        let path = entry.map_err(|e| fault("cannot list", folder, &e))?.path();
        let file = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        match u64::from_str_radix(file, 16) {
            Ok(number) if file.len() == 16 => numbers.push(number),
            _ if file.ends_with(".incoming") && file != format::NAME => to_remove.push(path),
            _ => {}
        }
    }
    let newest = numbers.iter().copied().max().unwrap_or(1);
    for number in numbers.into_iter().filter(|number| *number < newest) {
        let older = folder.join(name(number));
        if placeholder::is_marked(&folder.join(name(newest)))? {
            // A crash has interrupted `renew`.
            placeholder::set_aside(&older, folder)?;
        } else {
            to_remove.push(older);
        }
    }
    for path in to_remove {
        kept::dispose(&path).map_err(|e| fault("cannot remove", &path, &e))?;
    }
    Ok(newest)
}

fn rename(from: &Path, to: &Path, folder: &Path) -> Result<(), StorageFault> {
    std::fs::rename(from, to).map_err(|e| fault("cannot rename", from, &e))?;
    sync_folder(folder)
}
