//! Defragmentation: gives the space of removed rows back, a segment at a time.
//!
//! 1. Loose records move to segments.
//! 2. The segments that the core [chooses](plan_rewrites) are copied without their garbage.
//! 3. fjall merges its tables, which are small once they have no records.
//!
//! Each step is atomic and durable, so a crash loses at most one step's work. The replaced files
//! go before the next step, unless a reader still needs them.

use std::io;
use std::sync::{Arc, PoisonError};
use std::thread::sleep;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fjall::Keyspace;
use quorate_core::disk_budget::{NoSpace, STORE_SEGMENT_BYTES, Work, plan_rewrites};
use quorate_core::error::StorageFault;
use quorate_core::storage::{Table, Write};
use tracing::info;

use super::segments::{PackedKey, Segment, SegmentFile};
use super::{Change, Generation, store_fault};
use crate::disk::budget::Claim;
use crate::disk::removal::Doomed;
use crate::disk::{CompactionPriority, fault};

/// Bytes copied between two pauses.
const PIECE_BYTES: usize = 1 << 20;
/// How long to wait until readers have left replaced files, and the interval of checks.
const READERS_TIMEOUT: Duration = Duration::from_millis(500);
const READERS_INTERVAL: Duration = Duration::from_millis(2);
/// Interval of log lines while records are moved.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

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
struct Pace {
    gives_way: bool,
    waits_for_readers: bool,
    since: Instant,
    bytes: usize,
}

impl Pace {
    fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes >= PIECE_BYTES {
            self.rest();
        }
    }

    fn rest(&mut self) {
        if self.gives_way {
            sleep(self.since.elapsed());
        }
        (self.since, self.bytes) = (Instant::now(), 0);
    }

    /// Removes a file on this thread. If readers keep it for long, the last of them removes it, and
    /// this run does not wait again: garbage must not pile up behind a slow client.
    fn remove(&mut self, file: Arc<SegmentFile>) {
        file.set_kept(false);
        let deadline = Instant::now() + READERS_TIMEOUT;
        while self.waits_for_readers && Arc::strong_count(&file) > 1 {
            sleep(READERS_INTERVAL);
            self.waits_for_readers = Instant::now() < deadline;
        }
        let is_unused = self.gives_way && Arc::strong_count(&file) == 1;
        let doomed = is_unused.then(|| Doomed::hold(&file.path())).flatten();
        drop(file);
        doomed.into_iter().for_each(Doomed::free);
        self.since = Instant::now();
    }
}

impl Defragmentation {
    pub(super) fn run(self, priority: CompactionPriority) -> Result<(), StorageFault> {
        let _only_one =
            self.generation.defragmenting.lock().unwrap_or_else(PoisonError::into_inner);
        let gives_way = priority != CompactionPriority::AtOnce;
        let (since, waits_for_readers) = (Instant::now(), gives_way);
        let pace = &mut Pace { gives_way, waits_for_readers, since, bytes: 0 };
        let is_incremental = priority == CompactionPriority::Incremental;
        let records = self.generation.table(Table::Key);
        let has_loose = self.generation.segments().loose_from.is_some() || records.disk_space() > 0;
        if self.uses_segments {
            self.move_loose_records(pace)?;
        }
        let is_complete = !is_incremental && self.work == Work::RequestedDefragmentation;
        for first_keys in self.plan(is_complete) {
            self.rewrite(&first_keys, pace)?;
        }
        let is_due = |table: &&Keyspace| !is_incremental || has_loose && *table == records;
        self.generation.keyspaces().filter(is_due).try_for_each(|table| self.merge(table))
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
    fn rewrite(&self, first_keys: &[Bytes], pace: &mut Pace) -> Result<(), StorageFault> {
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
            pace.add(value.len());
        }
        let appended = writer.sync()?;
        let mut change = Change::of(generation);
        if generation.is_over() {
            return Ok(());
        }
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
        let files: Vec<_> = old.into_iter().map(|segment| Arc::clone(&segment.file)).collect();
        files.into_iter().for_each(|file| pace.remove(file));
        Ok(())
    }

    fn move_loose_records(&self, pace: &mut Pace) -> Result<(), StorageFault> {
        let (mut bytes, mut told_at) = (0, None::<Instant>);
        while self.generation.can_move_loose_records() && !self.generation.is_over() {
            if told_at.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
                info!(moved = bytes, total = self.in_use, "moving the store's records to segments");
                told_at = Some(Instant::now());
            }
            bytes += self.move_segment()?;
            self.generation.sync()?;
            pace.rest();
        }
        if told_at.is_some() && !self.generation.is_over() {
            info!(moved = bytes, "moved the store's records to segments");
        }
        Ok(())
    }

    /// Moves the first loose records, and returns their size. Checkpoints wait meanwhile, so that
    /// these records stay as they are.
    fn move_segment(&self) -> Result<u64, StorageFault> {
        let generation = &*self.generation;
        let (mut claim, mut writer) = (self.claim(0)?, generation.segment_writer());
        let mut change = Change::of(generation);
        let Some(from) = change.segments.loose_from.clone() else { return Ok(0) };
        let Some(until) = change.segments.gap_from(&from) else { return Ok(0) };
        let (mut bytes, mut rest_from) = (0, None);
        for row in generation.table(Table::Key).range::<&[u8], _>(&from[..]..) {
            let (key, value) = row.into_inner().map_err(|e| generation.read_fault(&e))?;
            let key = Bytes::copy_from_slice(&key);
            let fits = bytes < STORE_SEGMENT_BYTES && until.as_ref().is_none_or(|it| key < it);
            let Some(packed) = PackedKey::of(&key).filter(|_| fits) else {
                rest_from = Some(key);
                break;
            };
            claim.ask(value.len()).map_err(|refusal| self.refused(refusal))?;
            writer.push(packed, &value)?;
            bytes += super::size::weight(key.len(), value.len());
            change.write(Write { table: Table::Key, key, value: None });
        }
        change.append(writer.sync()?);
        change.segments.loose_from = rest_from;
        change.commit().map(|()| bytes)
    }

    /// Makes fjall merge all files of a table.
    fn merge(&self, table: &Keyspace) -> Result<(), StorageFault> {
        let generation = &*self.generation;
        if generation.is_over() {
            return Ok(());
        }
        let is_empty = table.is_empty().map_err(|e| generation.read_fault(&e))?;
        // Asked before the flush, whose file may make fjall begin the same merge by itself.
        let _claim = self.claim(if is_empty { 0 } else { table.disk_space().min(self.in_use) })?;
        let merged = table.rotate_memtable_and_wait().and_then(|()| table.major_compact());
        merged.map_err(|e| match store_fault("cannot defragment", generation.path(), &e) {
            fault if fault.is_damage => generation.note_damage(fault),
            fault => fault,
        })
    }

    fn claim(&self, bytes: u64) -> Result<Claim, StorageFault> {
        let claim = Claim::begin(self.work, self.generation.path(), bytes);
        claim.map_err(|refusal| self.refused(refusal))
    }

    fn refused(&self, refusal: NoSpace) -> StorageFault {
        fault("cannot defragment the store in", self.generation.path(), &io::Error::other(refusal))
    }
}
