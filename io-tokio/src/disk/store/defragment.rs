//! Defragmentation: gives the space of removed rows back, a segment at a time.
//!
//! A *record* is one revision of one key, and a *segment* is an append-only file of records. A
//! *loose* record is stored in fjall, the storage engine, instead. A segment is *listed* once the
//! store's list of segments has it; a file that is not listed is garbage.
//!
//! 1. Loose records move to segments, if there is space for a copy of all: fjall frees theirs only
//!    in step 3. No copy is listed before the last is written, so a move that is given up leaves
//!    nothing behind.
//! 2. The segments that the core [chooses](plan_rewrites) are copied without their garbage.
//! 3. fjall merges its tables, which are small once they have no records. An incremental run
//!    merges only those that had loose records, or that have needless files.
//!
//! Each rewrite is atomic and durable, so a crash loses at most one of them. The replaced files
//! go before the next one, unless a reader still needs them.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fjall::{AbstractTree as _, Keyspace};
use quorate_core::disk_budget::{NoSpace, STORE_SEGMENT_BYTES, Work, plan_rewrites};
use quorate_core::error::StorageFault;
use quorate_core::storage::{Table, Write};
use tracing::{info, warn};

use super::segments::{AppendedBlocks, PackedKey, Segment, SegmentFile};
use super::{Change, Generation, blame_unreadable, store_fault};
use crate::disk::budget::{self, SpaceClaim};
use crate::disk::removal::FileToFree;
use crate::disk::{CompactionPriority, fault};

/// Bytes copied between two pauses.
const PIECE_BYTES: usize = 1 << 20;
/// How long to wait until readers have left replaced files, and the interval of checks.
const READERS_TIMEOUT: Duration = Duration::from_millis(500);
const READERS_INTERVAL: Duration = Duration::from_millis(2);
/// Interval of log lines while records are moved.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// A table of at most this size is so cheap to merge that it is worth it just to save files.
const SMALL_TABLE_BYTES: u64 = 256 << 10;

/// One run.
pub(super) struct Defragmentation {
    pub(super) generation: Arc<Generation>,
    pub(super) work: Work,
    pub(super) uses_segments: bool,
    /// The size of all live rows.
    pub(super) in_use: u64,
    /// The last key of the segments that will not grow any more.
    pub(super) sealed_until: Option<PackedKey>,
}

/// Leaves the disk and the processor to others for half of the time.
struct Throttle {
    gives_way: bool,
    waits_for_readers: bool,
    since: Instant,
    bytes: usize,
}

impl Throttle {
    fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes >= PIECE_BYTES {
            self.pause();
        }
    }

    fn pause(&mut self) {
        crate::test_points::pass("defragment-step");
        if self.gives_way {
            sleep(self.since.elapsed());
        }
        self.since = Instant::now();
        self.bytes = 0;
    }

    /// Removes a file on this thread, once readers have released it. If they keep it too long, the
    /// last reader removes it, and this run stops waiting for readers: a slow client must not hold
    /// up the freeing of space.
    fn remove(&mut self, file: Arc<SegmentFile>) {
        file.set_kept(false);
        let deadline = Instant::now() + READERS_TIMEOUT;
        while self.waits_for_readers && Arc::strong_count(&file) > 1 {
            sleep(READERS_INTERVAL);
            self.waits_for_readers = Instant::now() < deadline;
        }
        let is_unused = self.gives_way && Arc::strong_count(&file) == 1;
        let to_free = is_unused.then(|| FileToFree::hold(&file.path())).flatten();
        drop(file);
        to_free.into_iter().for_each(FileToFree::free);
        self.since = Instant::now();
    }
}

impl Defragmentation {
    pub(super) fn run(self, priority: CompactionPriority) -> Result<(), StorageFault> {
        crate::test_points::pass("defragment");
        let _only_one = self.generation.defragmenting.lock();
        let gives_way = priority != CompactionPriority::AtOnce;
        let since = Instant::now();
        let waits_for_readers = gives_way;
        let throttle = &mut Throttle { gives_way, waits_for_readers, since, bytes: 0 };
        let is_incremental = priority == CompactionPriority::Incremental;
        let records = self.generation.table(Table::Key);
        let has_loose = self.generation.segments().loose_from.is_some() || records.disk_space() > 0;
        // A failed move does not end the run: if space was lacking, garbage must be freed urgently.
        let moved = self.move_loose_records(throttle);
        let is_complete = !is_incremental && self.work == Work::RequestedDefragmentation;
        for first_keys in self.plan(is_complete) {
            self.rewrite(&first_keys, throttle)?;
        }
        let needs_merge = |table: &&Keyspace| match *table == records {
            true => moved.is_ok() && (has_loose || !is_incremental),
            false => !is_incremental || self.has_needless_files(table),
        };
        self.generation.keyspaces().filter(needs_merge).try_for_each(|table| self.merge(table))?;
        match moved {
            // Reported as a success, because a failure would delay the next automatic run.
            Err(fault) if self.work == Work::AutomaticDefragmentation => {
                warn!(error = fault.what, "cannot move the store's records to segments yet");
                Ok(())
            }
            moved => moved,
        }
    }

    /// Returns the first keys of the segments for each step.
    fn plan(&self, is_complete: bool) -> Vec<Vec<Bytes>> {
        let segments = self.generation.segments().clone();
        let is_sealed = |segment: &&Arc<Segment>| Some(segment.last_key()) <= self.sealed_until;
        let sealed: Vec<_> = segments.iter().take_while(is_sealed).collect();
        let sizes: Vec<_> = sealed.iter().map(|segment| segment.size()).collect();
        let steps = plan_rewrites(&sizes, is_complete).into_iter();
        steps.map(|step| sealed[step].iter().map(|segment| segment.first_key()).collect()).collect()
    }

    /// Replaces neighbouring segments by a copy of their live records.
    fn rewrite(&self, first_keys: &[Bytes], throttle: &mut Throttle) -> Result<(), StorageFault> {
        let generation = &*self.generation;
        let old: Vec<Arc<Segment>> = {
            let segments = generation.segments();
            first_keys.iter().filter_map(|key| segments.at(key).cloned()).collect()
        };
        let mut claim = self.claim(old.iter().map(|segment| segment.copy_bytes()).sum())?;
        let mut writer = generation.segment_writer();
        for record in old.iter().flat_map(|segment| segment.live()) {
            if generation.is_over() {
                return Ok(());
            }
            let (key, value) = record.map_err(|fault| generation.note_damage(fault))?;
            claim.ask(value.len()).map_err(|refusal| self.refused(refusal))?;
            writer.push(key, &value)?;
            throttle.add(value.len());
        }
        let appended = writer.sync()?;
        let mut change = Change::of(generation);
        if generation.is_over() {
            return Ok(());
        }
        // Writes went on during the copy. Records that they removed are still in the copy, and
        // would come back unless this change removes them again.
        let mut removed = Vec::new();
        for segment in &old {
            let first_key = segment.first_key();
            removed.extend(change.segments.at(&first_key).map(|now| now.removed_since(segment)));
            change.unlist(&first_key)?;
        }
        change.append(appended);
        for key in removed.into_iter().flatten() {
            change.write(Write { table: Table::Key, key, value: None });
        }
        change.commit()?;
        generation.sync()?;
        // The old files go only after the sync: until then, a crash brings back the list that names
        // them.
        let files: Vec<_> = old.into_iter().map(|segment| Arc::clone(&segment.file)).collect();
        files.into_iter().for_each(|file| throttle.remove(file));
        Ok(())
    }

    fn move_loose_records(&self, throttle: &mut Throttle) -> Result<(), StorageFault> {
        let generation = &*self.generation;
        while self.uses_segments && generation.can_move_loose_records() && !generation.is_over() {
            let mut copies = self.copy_loose_records(throttle)?.into_iter();
            crate::test_points::pass("records-copied");
            while !generation.is_over() && self.replace_with_copy(copies.next())? {
                generation.sync()?;
                throttle.pause();
            }
            if !generation.can_move_loose_records() {
                info!("moved the store's records to segments");
            }
        }
        Ok(())
    }

    /// The most space that a copy of the loose records is expected to take. The copy compresses at
    /// least as well as fjall's files, except that blocks stay uncompressed if they would shrink by
    /// less than an eighth. Hence the factor of 8/7.
    fn loose_bytes(&self) -> u64 {
        let generation = &*self.generation;
        let moved: u64 = generation.segments().iter().map(|segment| segment.size().live).sum();
        let files = generation.table(Table::Key).disk_space();
        let stored = files + files / 7 + generation.database.write_buffer_size();
        stored.min(self.in_use.saturating_sub(moved))
    }

    /// Copies the loose records up to the next segment. The new files are deleted again unless the
    /// caller lists them.
    fn copy_loose_records(
        &self,
        throttle: &mut Throttle,
    ) -> Result<Vec<AppendedBlocks>, StorageFault> {
        let generation = &*self.generation;
        let mut claim = self.claim(self.loose_bytes())?;
        let mut writer = generation.segment_writer();
        let mut next = generation.segments().loose_from.clone();
        let mut copied = 0;
        let mut logged_at = None::<Instant>;
        while let Some(from) = next.take().filter(|_| !generation.is_over()) {
            if logged_at.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
                info!(
                    moved = copied,
                    total = self.in_use,
                    "moving the store's records to segments"
                );
                logged_at = Some(Instant::now());
            }
            // Read in pieces, because an iterator keeps the files that fjall has replaced.
            let rows = generation.table(Table::Key).range::<&[u8], _>(&from[..]..);
            let Some(until) = generation.segments().gap_from(&from) else { break };
            let piece_end = copied + STORE_SEGMENT_BYTES;
            for row in rows {
                let (key, value) = row.into_inner().map_err(|e| generation.read_fault(&e))?;
                let fits = until.as_ref().is_none_or(|until| key[..] < until[..]);
                let Some(packed) = PackedKey::of(&key).filter(|_| fits) else { break };
                if copied >= piece_end {
                    next = Some(packed.to_bytes());
                    break;
                }
                claim.ask(value.len()).map_err(|refusal| self.refused(refusal))?;
                writer.push(packed, &value)?;
                throttle.add(value.len());
                copied += super::size::weight(key.len(), value.len());
            }
        }
        writer.sync()
    }

    /// Replaces the first loose records by their copy, and returns whether it did. Without a copy,
    /// only finds the first loose record.
    fn replace_with_copy(&self, copy: Option<AppendedBlocks>) -> Result<bool, StorageFault> {
        let generation = &*self.generation;
        let mut change = Change::of(generation);
        let Some(from) = change.segments.loose_from.clone() else { return Ok(false) };
        let removal = |key| Write { table: Table::Key, key, value: None };
        // Keys that remain in this set after the loop were removed while they were being copied.
        let mut copied: BTreeSet<PackedKey> = copy.iter().flat_map(AppendedBlocks::keys).collect();
        let last = copied.last().map(|key| key.to_bytes());
        let mut rest_from = None;
        for row in generation.table(Table::Key).range::<&[u8], _>(&from[..]..) {
            let key = Bytes::copy_from_slice(&row.key().map_err(|e| generation.read_fault(&e))?);
            if !PackedKey::of(&key).is_some_and(|packed| copied.remove(&packed)) {
                rest_from = Some(key);
                break;
            }
            change.write(removal(key));
        }
        if rest_from.is_some() && rest_from < last {
            // A loose record was written among the copied ones.
            return Ok(false);
        }
        change.segments.loose_from = rest_from;
        change.append(Vec::from_iter(copy));
        copied.into_iter().for_each(|key| change.write(removal(key.to_bytes())));
        change.commit().map(|()| last.is_some())
    }

    /// Whether a small, idle table should be merged because it has more files than its rows need.
    /// fjall never merges files whose keys do not overlap, so a table such as that of the removed
    /// members would gain a file, and an open descriptor, with each flush.
    fn has_needless_files(&self, table: &Keyspace) -> bool {
        // A table that is being written would soon have another file anyway.
        if !table.tree.active_memtable().is_empty() {
            return false;
        }
        if table.disk_space() > SMALL_TABLE_BYTES {
            return false;
        }
        // A merge that waited for space would hold up the next run, which frees space.
        if budget::observe(self.generation.path()).is_some_and(|(_, is_low)| is_low) {
            return false;
        }
        let files_needed = if table.is_empty().is_ok_and(|is_empty| is_empty) { 0 } else { 1 };
        table.table_count() > files_needed
    }

    /// Makes fjall merge all files of a table.
    fn merge(&self, table: &Keyspace) -> Result<(), StorageFault> {
        let generation = &*self.generation;
        if generation.is_over() {
            return Ok(());
        }
        let is_empty = table.is_empty().map_err(|e| generation.read_fault(&e))?;
        // The space is claimed before the flush, whose new file may make fjall begin the same merge
        // by itself.
        let _claim = self.claim(if is_empty { 0 } else { table.disk_space().min(self.in_use) })?;
        let merged = table.rotate_memtable_and_wait().and_then(|()| table.major_compact());
        let merged = merged.map_err(|e| store_fault("cannot defragment", generation.path(), &e));
        merged.map_err(|fault| match blame_unreadable(generation.path(), fault) {
            fault if fault.is_damage => generation.note_damage(fault),
            fault => fault,
        })
    }

    fn claim(&self, bytes: u64) -> Result<SpaceClaim, StorageFault> {
        let claim = SpaceClaim::begin(self.work, self.generation.path(), bytes);
        claim.map_err(|refusal| self.refused(refusal))
    }

    fn refused(&self, refusal: NoSpace) -> StorageFault {
        fault("cannot defragment the store in", self.generation.path(), &io::Error::other(refusal))
    }
}
