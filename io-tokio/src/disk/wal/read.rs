//! Opens the Raft log: reads all segment files in order, and prepares the last one for writing.

use std::path::{Path, PathBuf};

use prost::Message;
use quorate_core::error::StorageFault;
use quorate_core::ids::{ClusterId, LogIndex, MemberId, Term};
use quorate_core::storage::{Entry, EntryKind, HardState, LogContents, LogRead, SnapshotMetadata};
use quorate_proto::{etcdserverpb, raftpb, walpb};

use super::frame::{Record, RecordKind};
use super::name::{self, DRAFT_SUFFIX, SegmentName};
use super::rebuild::{self, LogBuilder, RebuiltLog};
use super::scan::{Scan, ScanResult};
use super::synced::{self, SyncedPosition};
use super::write::{LogWriter, Tail};
use super::{STEP_BYTES_MAX, Settings, damaged};
use crate::disk::{MemberIdentity, fault, sync_folder};

/// The content of a log, with which the replica opens.
#[derive(Debug)]
pub struct FoundLog {
    stored: SnapshotMetadata,
    contents: LogContents,
}

impl FoundLog {
    /// Returns the position before the first entry.
    pub fn snapshot_metadata(&self) -> &SnapshotMetadata {
        &self.contents.metadata
    }
}

impl LogRead for FoundLog {
    fn load(&self, stored: &SnapshotMetadata) -> Result<LogContents, StorageFault> {
        if stored.index != self.stored.index {
            return Err(StorageFault::new(format!(
                "the log was opened for a store at entry {}, but the store is at entry {}",
                self.stored.index, stored.index
            )));
        }
        Ok(self.contents.clone())
    }
}

/// Opens the log in `folder`, for a store that durably holds everything up to `stored`.
///
/// Removes incomplete records that a crash left at the end. If the log does not reach `stored`, it
/// is discarded and restarts after that position.
pub fn open(
    folder: &Path,
    stored: &SnapshotMetadata,
    settings: Settings,
) -> Result<(MemberIdentity, FoundLog, LogWriter), StorageFault> {
    remove_drafts(folder)?;
    // The process may have crashed after it renamed a segment, but before it synced the name.
    sync_folder(folder)?;
    let ScannedLog { identity, names, tail, rebuilt } = ScannedLog::read(folder, stored)?;
    let mut writer = LogWriter::resume(folder, names, tail, identity, settings)?;
    if rebuilt.starts_over {
        writer.start_over(stored)?;
    }
    Ok((identity, FoundLog { stored: stored.clone(), contents: rebuilt.contents }, writer))
}

/// Reads the log in `folder` like [`open`], but changes nothing. Also returns the paths of its
/// segments, oldest first.
pub fn read(
    folder: &Path,
    stored: &SnapshotMetadata,
) -> Result<(MemberIdentity, FoundLog, Vec<PathBuf>), StorageFault> {
    let ScannedLog { identity, names, rebuilt, .. } = ScannedLog::read(folder, stored)?;
    let segments = names.iter().map(|name| folder.join(name.to_string())).collect();
    Ok((identity, FoundLog { stored: stored.clone(), contents: rebuilt.contents }, segments))
}

/// Everything read from a log.
struct ScannedLog {
    identity: MemberIdentity,
    names: SegmentNames,
    tail: Tail,
    rebuilt: RebuiltLog,
}

impl ScannedLog {
    fn read(folder: &Path, stored: &SnapshotMetadata) -> Result<Self, StorageFault> {
        let mut reader = LogReader::new(stored);
        let names = name::list(folder)?;
        let Some(tail_name) = names.last().copied() else {
            return Err(rebuild::refuse(folder, "it has no segments"));
        };
        let mut tail = None;
        for name in &names {
            tail = Some(reader.segment(folder.join(name.to_string()), *name == tail_name)?);
        }
        let end = tail.unwrap_or_default();
        check_end(folder, tail_name, &end)?;
        let SegmentEnd { crc, offset, last_frame, .. } = end;
        let Some(metadata) = reader.metadata else {
            return Err(rebuild::refuse(folder, "it does not name its member and cluster"));
        };
        let identity = MemberIdentity::parse(&metadata);
        let last = reader.builder.last().unwrap_or_default();
        let rebuilt = reader.builder.finish().map_err(|gap| rebuild::refuse_gap(folder, gap))?;
        let rewrite_from = last_frame.min(offset.saturating_sub(STEP_BYTES_MAX));
        let tail =
            Tail { crc, offset, rewrite_from, last, hard_state: rebuilt.contents.hard_state };
        Ok(Self { identity, names, tail, rebuilt })
    }
}

/// Fails if the last segment ends before the position that was noted at the last sync. That is
/// allowed only in a copy of a running member's log.
fn check_end(folder: &Path, last: SegmentName, end: &SegmentEnd) -> Result<(), StorageFault> {
    let synced = SyncedPosition::read(folder).filter(|synced| synced.sequence == last.sequence);
    let Some(SyncedPosition { offset, .. }) = synced.filter(|synced| synced.offset > end.offset)
    else {
        return Ok(());
    };
    let path = folder.join(last.to_string());
    if end.is_copy {
        tracing::warn!(
            path = %path.display(),
            "missing-bytes" = offset - end.offset,
            "the log is a copy of a running member's, and lacks what that member wrote meanwhile"
        );
        return Ok(());
    }
    let why = format!(
        "records that were synced, up to offset {offset}, are gone (if this is a copy of a running \
         member's directory, remove {})",
        folder.join(synced::NAME).display()
    );
    Err(damaged(&path, end.offset, &why))
}

/// Reads the member and the cluster of a log, without opening it for writing.
pub fn read_identity(folder: &Path) -> Result<MemberIdentity, StorageFault> {
    let names = name::list(folder)?;
    let Some(first) = names.first() else {
        return Err(rebuild::refuse(folder, "it has no segments"));
    };
    let mut scan = Scan::open(folder.join(first.to_string()), 0, names.len() == 1)?;
    let mut reader = LogReader::new(&SnapshotMetadata::default());
    while reader.metadata.is_none() {
        match scan.next()? {
            ScanResult::Record(record) => reader.take(&scan, record)?,
            ScanResult::End | ScanResult::Torn => {
                return Err(scan.damage("the metadata record is missing"));
            }
        }
    }
    let metadata = reader.metadata.unwrap_or_default();
    Ok(MemberIdentity::parse(&metadata))
}

/// Returns the newest position at which the log may begin, without opening it for writing.
pub fn beginning(folder: &Path) -> Result<SnapshotMetadata, StorageFault> {
    let end = SnapshotMetadata { index: LogIndex(u64::MAX), ..SnapshotMetadata::default() };
    let mut reader = LogReader::new(&end);
    let names = name::list(folder)?;
    for (position, name) in names.iter().enumerate() {
        reader.segment(folder.join(name.to_string()), position + 1 == names.len())?;
    }
    Ok(reader.builder.into_snapshot())
}

/// Removes segments that a crash left under their temporary names.
fn remove_drafts(folder: &Path) -> Result<(), StorageFault> {
    let list = std::fs::read_dir(folder).map_err(|e| fault("cannot list", folder, &e))?;
    for entry in list {
        let path = entry.map_err(|e| fault("cannot list", folder, &e))?.path();
        let segment = path.file_name().and_then(|file| file.to_str()?.strip_suffix(DRAFT_SUFFIX));
        if segment.and_then(SegmentName::parse).is_some() {
            std::fs::remove_file(&path).map_err(|e| fault("cannot remove", &path, &e))?;
        }
    }
    Ok(())
}

/// The end of a segment's records.
#[derive(Clone, Copy, Default)]
struct SegmentEnd {
    crc: u32,
    offset: u64,
    last_frame: u64,
    /// Whether the log was copied while it was written, which explains an early end.
    is_copy: bool,
}

/// Checks the order of the records in each segment, and passes them to a [`LogBuilder`].
struct LogReader {
    builder: LogBuilder,
    metadata: Option<etcdserverpb::Metadata>,
    crc: u32,
    /// Records read of the present segment.
    records: u64,
}

impl LogReader {
    fn new(stored: &SnapshotMetadata) -> Self {
        Self { builder: LogBuilder::new(stored), metadata: None, crc: 0, records: 0 }
    }

    /// Reads one segment to its end.
    fn segment(&mut self, path: PathBuf, is_last: bool) -> Result<SegmentEnd, StorageFault> {
        let is_copy = is_last && path.parent().is_some_and(synced::is_copy);
        let mut scan = Scan::open(path, self.crc, is_last)?;
        scan.is_copy = is_copy;
        self.records = 0;
        while let ScanResult::Record(record) = scan.next()? {
            self.take(&scan, record)?;
        }
        if self.records < 2 {
            return Err(scan.damage("the first records of the segment are missing"));
        }
        self.crc = scan.crc;
        Ok(SegmentEnd {
            crc: scan.crc,
            offset: scan.offset,
            last_frame: scan.last,
            is_copy: scan.is_copy,
        })
    }

    fn take(&mut self, scan: &Scan, record: Record) -> Result<(), StorageFault> {
        let position = self.records;
        self.records += 1;
        match record.kind {
            RecordKind::Crc if position == 0 => Ok(()),
            RecordKind::Metadata if position == 1 => self.metadata(&record),
            RecordKind::Crc | RecordKind::Metadata => {
                Err("this kind of record belongs at the start of a segment")
            }
            _ if position < 2 => Err("the first records of the segment are missing"),
            RecordKind::Entry => {
                parse_entry(&record).and_then(|entry| self.builder.add_entry(entry))
            }
            RecordKind::HardState => {
                parse_hard_state(&record).map(|it| self.builder.hard_state = it)
            }
            RecordKind::Snapshot => {
                parse_snapshot(&record).map(|snapshot| self.builder.add_marker(snapshot))
            }
        }
        .map_err(|why| scan.damage(why))
    }

    fn metadata(&mut self, record: &Record) -> Result<(), &'static str> {
        let metadata = etcdserverpb::Metadata::decode(record.data.clone())
            .map_err(|_| "the metadata does not decode")?;
        match self.metadata.replace(metadata) {
            Some(before) if self.metadata.as_ref() != Some(&before) => {
                Err("the metadata differs from the previous segment's")
            }
            _ => Ok(()),
        }
    }
}

impl MemberIdentity {
    fn parse(metadata: &etcdserverpb::Metadata) -> Self {
        Self { member: MemberId(metadata.node_id), cluster: ClusterId(metadata.cluster_id) }
    }
}

fn parse_entry(record: &Record) -> Result<Entry, &'static str> {
    let entry =
        raftpb::Entry::decode(record.data.clone()).map_err(|_| "an entry does not decode")?;
    let kind = match entry.r#type {
        0 => EntryKind::Normal,
        1 => EntryKind::ConfChange,
        2 => EntryKind::ConfChangeV2,
        _ => return Err("an entry has an unknown type"),
    };
    let term = Term(entry.term);
    let index = LogIndex(entry.index);
    Ok(Entry { term, index, kind, data: entry.data })
}

fn parse_hard_state(record: &Record) -> Result<HardState, &'static str> {
    let state = raftpb::HardState::decode(record.data.clone())
        .map_err(|_| "a hard state does not decode")?;
    Ok(HardState { term: Term(state.term), vote: state.vote, commit: LogIndex(state.commit) })
}

fn parse_snapshot(record: &Record) -> Result<SnapshotMetadata, &'static str> {
    let snapshot = walpb::Snapshot::decode(record.data.clone())
        .map_err(|_| "snapshot metadata does not decode")?;
    Ok(SnapshotMetadata {
        index: LogIndex(snapshot.index),
        term: Term(snapshot.term),
        conf_state: snapshot.conf_state.unwrap_or_default(),
    })
}

/// The names of a log's segments, oldest first.
pub(super) type SegmentNames = Vec<SegmentName>;
