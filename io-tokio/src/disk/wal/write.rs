//! Writes the log: appends records, syncs them, creates new segments and removes old ones.
//!
//! A *marker* is a snapshot record, which says that the store has all entries up to its index. A
//! *step* is what is written between two syncs.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use prost::encoding::encode_varint;
use quorate_core::error::StorageFault;
use quorate_core::ids::LogIndex;
use quorate_core::output::Persist;
use quorate_core::storage::{Entry, EntryKind, HardState, SnapshotMetadata};
use quorate_proto::{etcdserverpb, walpb};

use super::frame::{self, RecordKind, frame_bytes_max};
use super::name::{DRAFT_SUFFIX, SegmentName};
use super::read::SegmentNames;
use super::synced::{SyncedPosition, SyncedPositionFile};
use super::write_buffer::Frames;
use super::{STEP_BYTES_MAX, Settings, ZEROS_AHEAD_BYTES};
use crate::disk::first_log::FirstLog;
use crate::disk::identity::IdentityFile;
use crate::disk::removal::FileToFree;
use crate::disk::{
    AppendCost, LogWrite, MemberIdentity, allocate, create_folder, fault, sync_folder,
};

/// A sync that takes longer is logged, as in etcd.
const SYNC_EXPECTED: Duration = Duration::from_secs(1);

/// A log that is open for writing.
#[derive(Debug)]
pub struct LogWriter {
    folder: PathBuf,
    /// All segments, oldest first; the last one is being written.
    names: SegmentNames,
    file: File,
    /// Allocated size of the file.
    size: u64,
    /// Offset of the next write.
    offset: u64,
    /// Offset up to which records or zeros were written.
    filled: u64,
    /// Moving average of the bytes written at once.
    average_bytes: u64,
    /// Whether the file system reserves the blocks of a segment.
    has_blocks: bool,
    /// Bytes written and not yet synced.
    unsynced: u64,
    crc: u32,
    last: LogIndex,
    hard_state: HardState,
    metadata: Vec<u8>,
    frames: Frames,
    /// The data of the record being encoded, without that of an entry.
    data: Vec<u8>,
    /// What the current append took so far.
    cost: AppendCost,
    synced_position: SyncedPositionFile,
    settings: Settings,
    /// The first failure. After it, nothing is written any more.
    broken: Option<StorageFault>,
}

/// The end of an existing log that is opened.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tail {
    pub(super) crc: u32,
    pub(super) offset: u64,
    /// The bytes from here to `offset` are written again, because their sync may have failed. It is
    /// the earliest offset at which the last step (the writes between two syncs) can begin.
    pub(super) rewrite_from: u64,
    pub(super) last: LogIndex,
    pub(super) hard_state: HardState,
}

/// Creates the log of a new member in `folder`, which must not hold one. The operation is atomic.
///
/// The folder may exist, and is never replaced: it may be a mount point or a link, and hold files
/// of others.
pub fn create(
    folder: &Path,
    identity: MemberIdentity,
    settings: &Settings,
) -> Result<(), StorageFault> {
    if super::exists(folder) {
        return Err(StorageFault::new(format!("{} already holds a log", folder.display())));
    }
    create_folder(folder)?;
    // Notes about a log whose segments were removed do not hold for the new one.
    FirstLog::beside(folder).remove()?;
    IdentityFile::beside(folder).remove()?;
    SyncedPosition::remove(folder)?;
    let name = SegmentName { sequence: 0, first: LogIndex(0) };
    let mut crc = 0;
    let metadata = encode_metadata(identity);
    let start = SnapshotMetadata::default();
    let header = encode_segment_header(&mut crc, &metadata, &HardState::default(), Some(&start));
    make_segment(folder, name, &header, settings.segment_bytes).map(drop)
}

impl LogWriter {
    pub(super) fn resume(
        folder: &Path,
        names: SegmentNames,
        tail: Tail,
        identity: MemberIdentity,
        settings: Settings,
    ) -> Result<Self, StorageFault> {
        let name = names.last().map(SegmentName::to_string).unwrap_or_default();
        let path = folder.join(name);
        let file = open_segment(&path)?;
        let (size, has_blocks) = clean_tail(&file, &path, &tail, settings.segment_bytes)?;
        Ok(Self {
            folder: folder.to_path_buf(),
            names,
            file,
            size,
            offset: tail.offset,
            filled: tail.offset,
            average_bytes: 0,
            has_blocks,
            unsynced: 0,
            crc: tail.crc,
            last: tail.last,
            hard_state: tail.hard_state,
            metadata: encode_metadata(identity),
            frames: Frames::default(),
            data: Vec::new(),
            cost: AppendCost::default(),
            synced_position: SyncedPositionFile::open(folder)?,
            settings,
            broken: None,
        })
    }

    /// Returns the index of the last entry.
    pub fn last(&self) -> LogIndex {
        self.last
    }

    /// Restarts the log after a snapshot: begins a new segment with the snapshot's marker, and
    /// removes all other segments.
    pub(super) fn start_over(&mut self, snapshot: &SnapshotMetadata) -> Result<(), StorageFault> {
        self.sync()?;
        self.hard_state.commit = self.hard_state.commit.max(snapshot.index);
        let first = self.last.next().min(snapshot.index);
        self.begin_segment(first, Some(snapshot))?;
        self.last = snapshot.index;
        // The old segments go last. Until the new one is durable, they have the only copy of the
        // term and the vote.
        self.drop_segments(self.names.len() - 1)
    }

    fn append_batch(&mut self, batch: &Persist) -> Result<(), StorageFault> {
        if let Some(snapshot) = &batch.snapshot {
            self.start_over(snapshot)?;
        }
        for entry in &batch.entries {
            self.append_entry(entry)?;
        }
        // The hard state comes last, so that a crash cannot leave a commit index without its
        // entries.
        batch.hard_state.map_or(Ok(()), |state| self.append_hard_state(state))
    }

    fn append_hard_state(&mut self, state: HardState) -> Result<(), StorageFault> {
        self.hard_state = state;
        self.data.clear();
        encode_hard_state(&mut self.data, &state);
        self.append_record(RecordKind::HardState, &Bytes::new())
    }

    fn append_entry(&mut self, entry: &Entry) -> Result<(), StorageFault> {
        if entry.index > self.last.next() {
            return Err(StorageFault::new(format!(
                "cannot append entry {} to a log that ends at entry {}",
                entry.index, self.last
            )));
        }
        self.last = entry.index;
        self.data.clear();
        encode_entry_start(&mut self.data, entry);
        self.append_record(RecordKind::Entry, &entry.data)
    }

    /// Appends a record with the data in `self.data` and `tail`. Syncs or begins a new segment
    /// first, if needed.
    fn append_record(&mut self, kind: RecordKind, tail: &Bytes) -> Result<(), StorageFault> {
        let bytes = frame_bytes_max(self.data.len() + tail.len());
        let pending = self.unsynced + self.frames.bytes();
        // The next start accepts torn records only within one step of the end. With more unsynced
        // bytes, the remains of a crash would look like damage.
        if pending > 0 && pending + bytes > STEP_BYTES_MAX {
            self.sync()?;
        }
        if self.offset + self.frames.bytes() + bytes > self.size {
            self.roll_segment(bytes)?;
        }
        self.crc = crc32c::crc32c_append(crc32c::crc32c_append(self.crc, &self.data), tail);
        self.frames.push(kind, self.crc, &self.data, tail);
        Ok(())
    }

    /// Begins a new segment, and enlarges it if the record is longer than a segment.
    fn roll_segment(&mut self, bytes: u64) -> Result<(), StorageFault> {
        self.sync()?;
        self.begin_segment(self.last.max(LogIndex(1)), None)?;
        if self.offset + bytes > self.size {
            self.size = self.offset + bytes;
            allocate(&self.file, self.size)
                .map_err(|e| fault("cannot extend", &self.path(), &e))?;
            self.sync_file()?;
        }
        Ok(())
    }

    /// Ends the present segment and begins a new one.
    fn begin_segment(
        &mut self,
        first: LogIndex,
        snapshot: Option<&SnapshotMetadata>,
    ) -> Result<(), StorageFault> {
        // Only the last segment may have a torn end, so this one is complete and durable before its
        // successor exists.
        self.file.set_len(self.offset).map_err(|e| fault("cannot cut", &self.path(), &e))?;
        self.sync_file()?;
        let sequence = self.names.last().map_or(0, |name| name.sequence + 1);
        let name = SegmentName { sequence, first };
        let header =
            encode_segment_header(&mut self.crc, &self.metadata, &self.hard_state, snapshot);
        self.file = make_segment(&self.folder, name, &header, self.settings.segment_bytes)?;
        self.names.push(name);
        self.size = self.settings.segment_bytes;
        self.offset = header.len() as u64;
        self.filled = self.offset;
        Ok(())
    }

    fn write_out(&mut self) -> Result<(), StorageFault> {
        let bytes = self.frames.bytes();
        if bytes == 0 {
            return Ok(());
        }
        let start = Instant::now();
        let end = self.offset + bytes;
        self.average_bytes = (self.average_bytes * 7 + bytes) / 8;
        if end > self.filled {
            if self.average_bytes <= self.settings.zeros_for_bytes_max || !self.has_blocks {
                self.write_zeros(end)?;
            }
            self.filled = self.filled.max(end);
        }
        let outcome = self.frames.write_out(&self.file, self.offset);
        outcome.map_err(|e| fault("cannot write", &self.path(), &e))?;
        self.offset = end;
        self.unsynced += bytes;
        self.cost.bytes += bytes;
        self.cost.write_time += start.elapsed();
        Ok(())
    }

    /// Writes zeros ahead of the records, so that the blocks are allocated before later syncs.
    fn write_zeros(&mut self, end: u64) -> Result<(), StorageFault> {
        let until = (end + ZEROS_AHEAD_BYTES).min(self.size);
        let zeros = vec![0; until.saturating_sub(end.max(self.filled)) as usize];
        let outcome = self.file.write_all_at(&zeros, end.max(self.filled));
        outcome.map_err(|e| fault("cannot write", &self.path(), &e))?;
        self.filled = until.max(end);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageFault> {
        self.write_out()?;
        if self.unsynced > 0 {
            self.sync_file()?;
            self.unsynced = 0;
            // Noted only after the sync: the next start reports damage if the log ends before the
            // note.
            let sequence = self.names.last().map_or(0, |name| name.sequence);
            self.synced_position.write(SyncedPosition { sequence, offset: self.offset });
        }
        Ok(())
    }

    fn sync_file(&mut self) -> Result<(), StorageFault> {
        let start = Instant::now();
        let outcome = self.settings.faults.before_sync().and_then(|()| self.file.sync_data());
        let took = start.elapsed();
        self.cost.sync_time += took;
        if took > SYNC_EXPECTED {
            tracing::warn!(
                ?took,
                "expected-duration" = ?SYNC_EXPECTED,
                path = %self.path().display(),
                "slow fdatasync"
            );
        }
        outcome.map_err(|e| fault("cannot sync", &self.path(), &e))
    }

    fn path(&self) -> PathBuf {
        self.folder.join(self.names.last().map(SegmentName::to_string).unwrap_or_default())
    }

    /// Removes the oldest `count` segments.
    fn drop_segments(&mut self, count: usize) -> Result<(), StorageFault> {
        if count == 0 {
            return Ok(());
        }
        let mut held = Vec::new();
        for name in self.names.drain(..count) {
            let path = self.folder.join(name.to_string());
            held.extend(FileToFree::hold(&path));
            std::fs::remove_file(&path).map_err(|e| fault("cannot remove", &path, &e))?;
        }
        sync_folder(&self.folder)?;
        // If no thread can be started, their space is freed at once.
        let free = || held.into_iter().for_each(FileToFree::free);
        let _ = crate::background::start("old segments", 0, free);
        Ok(())
    }

    /// Runs `work`, unless an earlier call has failed. Remembers a failure.
    fn unless_broken<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, StorageFault>,
    ) -> Result<T, StorageFault> {
        // After a failed fsync the kernel may mark the unwritten pages as clean. A second fsync
        // would then succeed although the records are not on the disk.
        if let Some(fault) = &self.broken {
            return Err(fault.clone());
        }
        let outcome = work(self);
        self.broken = outcome.as_ref().err().cloned();
        outcome
    }
}

impl LogWrite for LogWriter {
    fn append(&mut self, batches: &[Persist]) -> Result<AppendCost, StorageFault> {
        self.unless_broken(|log| {
            log.cost = AppendCost::default();
            for batch in batches {
                log.append_batch(batch)?;
            }
            log.sync()?;
            Ok(log.cost)
        })
    }

    /// Writes the marker, then removes the segments that end before it. The segment with the
    /// marker's own index stays: etcd's tools look for the marker by the names of files.
    fn cut(&mut self, snapshot: &SnapshotMetadata) -> Result<(), StorageFault> {
        self.unless_broken(|log| {
            if log.hard_state.commit < snapshot.index {
                // The entries up to the marker are committed, and etcd's tools ignore a marker
                // beyond the commit index.
                log.append_hard_state(HardState { commit: snapshot.index, ..log.hard_state })?;
            }
            log.data = encode_snapshot(snapshot);
            log.append_record(RecordKind::Snapshot, &Bytes::new())?;
            log.sync()?;
            // The marker is durable by now. Otherwise a crash could leave a log that lacks its
            // first entries and does not say where it begins.
            let kept = log.names.iter().rposition(|name| name.first <= snapshot.index);
            log.drop_segments(kept.unwrap_or(0))
        })
    }
}

fn open_segment(path: &Path) -> Result<File, StorageFault> {
    let opened = OpenOptions::new().write(true).read(true).open(path);
    opened.map_err(|e| fault("cannot open", path, &e))
}

/// Zeros everything after the last valid record, so that remains of a crash cannot mix with new
/// records, and extends the file to the size of a segment. Writes the last step again: after a
/// failed sync it may be only in the page cache, marked as clean, so that no later sync would write
/// it. Returns the file's size, and whether its blocks are reserved.
fn clean_tail(
    file: &File,
    path: &Path,
    tail: &Tail,
    size_min: u64,
) -> Result<(u64, bool), StorageFault> {
    let work = || {
        let size = file.metadata()?.len().max(size_min);
        let mut step = vec![0; (tail.offset - tail.rewrite_from) as usize];
        file.read_exact_at(&mut step, tail.rewrite_from)?;
        file.write_all_at(&step, tail.rewrite_from)?;
        file.set_len(tail.offset)?;
        let has_blocks = allocate(file, size)?;
        file.sync_all()?;
        Ok((size, has_blocks))
    };
    work().map_err(|e| fault("cannot prepare", path, &e))
}

/// Creates and syncs a segment under a temporary name, then renames it.
fn make_segment(
    folder: &Path,
    name: SegmentName,
    header: &[u8],
    bytes: u64,
) -> Result<File, StorageFault> {
    let path = folder.join(name.to_string());
    // A segment without its first records counts as damage, so it gets its real name only when they
    // are durable.
    let draft = folder.join(format!("{name}{DRAFT_SUFFIX}"));
    let mut options = OpenOptions::new();
    options.write(true).read(true).create(true).truncate(true).mode(0o600);
    let work = || {
        let file = options.open(&draft)?;
        allocate(&file, bytes.max(header.len() as u64))?;
        file.write_all_at(header, 0)?;
        file.sync_all()?;
        std::fs::rename(&draft, &path)?;
        Ok(file)
    };
    let file = work().map_err(|e| fault("cannot create", &path, &e))?;
    sync_folder(folder)?;
    Ok(file)
}

/// Encodes the first records of a segment, with a marker if the log starts over.
fn encode_segment_header(
    crc: &mut u32,
    metadata: &[u8],
    state: &HardState,
    snapshot: Option<&SnapshotMetadata>,
) -> Vec<u8> {
    let mut frames = Vec::new();
    frame::encode(&mut frames, RecordKind::Crc, *crc, &[]);
    let mut add = |kind, data: &[u8]| {
        *crc = crc32c::crc32c_append(*crc, data);
        frame::encode(&mut frames, kind, *crc, data);
    };
    add(RecordKind::Metadata, metadata);
    if *state != HardState::default() {
        let mut data = Vec::new();
        encode_hard_state(&mut data, state);
        add(RecordKind::HardState, &data);
    }
    if let Some(snapshot) = snapshot {
        add(RecordKind::Snapshot, &encode_snapshot(snapshot));
    }
    frames
}

fn encode_metadata(identity: MemberIdentity) -> Vec<u8> {
    let node_id = identity.member.get();
    let cluster_id = identity.cluster.get();
    etcdserverpb::Metadata { node_id, cluster_id }.encode_to_vec()
}

fn encode_snapshot(snapshot: &SnapshotMetadata) -> Vec<u8> {
    let conf_state = Some(snapshot.conf_state.clone());
    walpb::Snapshot { index: snapshot.index.get(), term: snapshot.term.get(), conf_state }
        .encode_to_vec()
}

/// Encodes all three fields even if they are zero, as etcd does.
fn encode_hard_state(out: &mut Vec<u8>, state: &HardState) {
    for (key, number) in [(0x08, state.term.get()), (0x10, state.vote), (0x18, state.commit.get())]
    {
        out.push(key);
        encode_varint(number, out);
    }
}

/// Encodes an entry up to its data. All four fields are encoded even if they are zero or empty: the
/// data field distinguishes an entry from a hard state.
fn encode_entry_start(out: &mut Vec<u8>, entry: &Entry) {
    let kind = match entry.kind {
        EntryKind::Normal => 0,
        EntryKind::ConfChange => 1,
        EntryKind::ConfChangeV2 => 2,
    };
    for (key, number) in [(0x08, kind), (0x10, entry.term.get()), (0x18, entry.index.get())] {
        out.push(key);
        encode_varint(number, out);
    }
    out.push(0x22);
    encode_varint(entry.data.len() as u64, out);
}
