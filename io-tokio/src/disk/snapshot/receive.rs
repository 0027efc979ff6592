//! The receiving side of a snapshot transfer: writes the rows into a new database, ready to be
//! installed. The *announcement* is Raft's `MsgSnap` message, which is delivered only afterwards. A
//! *generation* is one complete store in a folder of its own; fjall is its storage engine.

use std::io;
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::sync::{Arc, MutexGuard, TryLockError};

use bytes::Bytes;
use prost::Message as _;
use quorate_core::disk_budget::{NoSpace, Work};
use quorate_core::error::StorageFault;
use quorate_core::ids::{LogIndex, Term};
use quorate_core::storage::{SnapshotMetadata, StateRead, Table};
use quorate_proto::peer::snapshot_chunk::Chunk;
use quorate_proto::peer::{SnapshotChunk, SnapshotEnd, SnapshotRow};
use quorate_proto::raftpb;

use super::READY_MAX;
use super::send::{SnapshotChunks, add_row};
use crate::disk::budget::SpaceClaim;
use crate::disk::store::{Change, Generation, PackedKey, StoredSize, store_fault, uses_segments};
use crate::disk::{SnapshotWrite, sync_tree};
use crate::mutex::Mutex;

/// The reason why a snapshot was not received.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// Another snapshot is being received.
    #[error("another snapshot is being received")]
    Busy,
    /// The disk is nearly full, or would be with the snapshot.
    #[error("this member's disk is nearly full")]
    Full,
    /// The stream ended before the snapshot did.
    #[error("the snapshot was cut off: its sender stopped or lost the connection")]
    CutOff,
    /// The sender broke the protocol, in this way.
    #[error("the snapshot is malformed: {0}")]
    Malformed(&'static str),
    /// This member's disk failed.
    #[error(transparent)]
    Fault(#[from] StorageFault),
}

/// Receives snapshots from the transport, and holds them for the store.
#[derive(Debug)]
pub struct Incoming {
    folder: PathBuf,
    /// Held while a snapshot is received.
    receiving: Mutex<()>,
    ready: Mutex<Vec<Staged>>,
}

/// A received snapshot that waits to be installed.
#[derive(Clone, Debug)]
struct Staged {
    index: LogIndex,
    term: Term,
    path: PathBuf,
}

impl SnapshotWrite for Incoming {
    fn receive(
        &self,
        chunks: &mut dyn Iterator<Item = SnapshotChunk>,
    ) -> Result<raftpb::Message, SnapshotError> {
        Self::receive(self, chunks)
    }

    fn receive_database(
        &self,
        announce: raftpb::Message,
        pieces: &mut dyn Iterator<Item = Result<Bytes, String>>,
    ) -> Result<raftpb::Message, SnapshotError> {
        self.receive_file(announce, pieces)
    }
}

impl Incoming {
    pub(in crate::disk) fn new(folder: &Path) -> Self {
        let folder = folder.to_path_buf();
        Self { folder, receiving: Mutex::default(), ready: Mutex::default() }
    }

    /// Receives one snapshot, header first; blocking. When it returns, the snapshot can be
    /// installed, and its announcement may be delivered to the replica.
    pub fn receive(
        &self,
        chunks: impl Iterator<Item = SnapshotChunk>,
    ) -> Result<raftpb::Message, SnapshotError> {
        let (_only_one, mut claim) = self.begin()?;
        self.take_in(chunks, &mut claim)
    }

    /// The folder of the store.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Begins to receive a snapshot, if there is no other and enough disk space.
    pub(super) fn begin(&self) -> Result<(MutexGuard<'_, ()>, SpaceClaim), SnapshotError> {
        let only_one = match self.receiving.try_lock() {
            Err(TryLockError::WouldBlock) => return Err(SnapshotError::Busy),
            Ok(guard) => guard,
            Err(TryLockError::Poisoned(guard)) => guard.into_inner(),
        };
        // The expected size is 0 because neither Quorate's nor etcd's protocol announces it.
        let claim = SpaceClaim::begin(Work::IncomingSnapshot, &self.folder, 0);
        Ok((only_one, claim.map_err(|_| SnapshotError::Full)?))
    }

    /// Makes a database of the chunks, and keeps it until it is installed.
    pub(super) fn take_in(
        &self,
        mut chunks: impl Iterator<Item = SnapshotChunk>,
        claim: &mut SpaceClaim,
    ) -> Result<raftpb::Message, SnapshotError> {
        let Some(Chunk::Header(header)) = chunks.next().and_then(|chunk| chunk.chunk) else {
            return Err(SnapshotError::Malformed("it does not begin with a header"));
        };
        let announce =
            header.announce.ok_or(SnapshotError::Malformed("its header holds no message"))?;
        let Some(metadata) = announce.snapshot.as_ref().and_then(|it| it.metadata.as_ref()) else {
            return Err(SnapshotError::Malformed("its message has no snapshot metadata"));
        };
        let index = LogIndex(metadata.index);
        let term = Term(metadata.term);
        let path = self.folder.join(format!("{:016x}-{:016x}.incoming", index.get(), term.get()));
        let staged = Staged { index, term, path };
        self.forget(&staged);
        let mut refusal = None;
        let chunks = chunks.map_while(|chunk| {
            claim.ask(chunk.encoded_len()).map_err(|it| refusal = Some(it)).ok().map(|()| chunk)
        });
        if let Err(error) = fill(&staged.path, chunks) {
            remove(&staged.path);
            return Err(refusal.map_or(error, give_up));
        }
        self.keep(staged);
        Ok(announce)
    }

    /// Removes the snapshot for `metadata` from the waiting ones, and returns its path.
    pub(in crate::disk) fn take(
        &self,
        metadata: &SnapshotMetadata,
    ) -> Result<PathBuf, StorageFault> {
        let mut ready = self.ready.lock();
        let at = ready.iter().position(|it| it.index == metadata.index && it.term == metadata.term);
        let Some(at) = at else {
            return Err(StorageFault::new(format!(
                "the received snapshot up to entry {} of term {} is missing; start the member \
                 again, and the leader sends a new one",
                metadata.index, metadata.term
            )));
        };
        Ok(ready.swap_remove(at).path)
    }

    fn keep(&self, staged: Staged) {
        let mut ready = self.ready.lock();
        ready.push(staged);
        ready.sort_by_key(|it| (it.index, it.term));
        if ready.len() > READY_MAX {
            remove(&ready.remove(0).path);
        }
    }

    /// Removes an earlier copy of a snapshot that is sent again.
    fn forget(&self, staged: &Staged) {
        self.ready.lock().retain(|it| it.path != staged.path);
        remove(&staged.path);
    }
}

/// Logs that a transfer was abandoned for lack of disk space, and returns the error for it.
pub(super) fn give_up(refusal: NoSpace) -> SnapshotError {
    tracing::warn!(error = %refusal, "gave up receiving a snapshot, and removed its files");
    SnapshotError::Full
}

/// Removes a snapshot that will not be installed. If that fails, the next start does it.
pub(super) fn remove(path: &Path) {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(
                path = %path.display(),
                %error,
                "cannot remove an unused snapshot; the next start tries again"
            );
        }
        _ => {}
    }
}

/// Creates a database of these rows in `path`.
pub(in crate::disk) fn copy(path: &Path, rows: Arc<dyn StateRead>) -> Result<(), StorageFault> {
    let mut broken = None;
    let chunks = SnapshotChunks::of_rows(rows).map_while(|chunk| match chunk {
        Ok(chunk) => Some(chunk),
        Err(fault) => {
            broken = Some(fault);
            None
        }
    });
    let filled = fill(path, chunks);
    match (broken, filled) {
        (Some(fault), _) | (None, Err(SnapshotError::Fault(fault))) => Err(fault),
        (None, Err(error)) => Err(StorageFault::new(error.to_string())),
        (None, Ok(())) => Ok(()),
    }
}

/// Creates the database in `path` from the chunks after the header.
fn fill(path: &Path, chunks: impl Iterator<Item = SnapshotChunk>) -> Result<(), SnapshotError> {
    let generation = Generation::open(path)?;
    let mut totals = ReceivedTotals::default();
    let mut chunks = chunks.filter_map(|chunk| chunk.chunk).peekable();
    let mut previous_table = None;
    while let Some(Chunk::Rows(rows)) = chunks.peek() {
        let table = Table::from_number(rows.table);
        if table.is_none() || table <= previous_table {
            return Err(SnapshotError::Malformed("its tables are unknown or out of order"));
        }
        previous_table = table;
        if let Some(table) = table {
            totals.receive_table(&generation, table, &mut chunks)?;
        }
    }
    match chunks.next() {
        Some(Chunk::End(end)) => totals.finish(&generation, &end)?,
        Some(_) => {
            return Err(SnapshotError::Malformed("it has an unexpected chunk after its rows"));
        }
        None => return Err(SnapshotError::CutOff),
    }
    drop(generation);
    // fjall does not sync the names of its tables' folders. All must be durable before the
    // installation, which only renames this folder.
    sync_tree(path)?;
    Ok(())
}

/// Counts and checksum of the rows received so far.
#[derive(Default)]
struct ReceivedTotals {
    rows: u64,
    crc: u32,
    size: StoredSize,
}

impl ReceivedTotals {
    /// Receives all rows of one table.
    fn receive_table(
        &mut self,
        generation: &Generation,
        table: Table,
        chunks: &mut Peekable<impl Iterator<Item = Chunk>>,
    ) -> Result<(), SnapshotError> {
        let failed = |e| store_fault("cannot write to", generation.path(), &e);
        let has_segments =
            table == Table::Key && generation.path().parent().is_some_and(uses_segments);
        let mut records = generation.segment_writer();
        let mut rows = generation.table(table).start_ingestion().map_err(failed)?;
        let mut last_key = Bytes::new();
        let is_same = |next: &Chunk| matches!(next, Chunk::Rows(it) if it.table == table as u32);
        while let Some(Chunk::Rows(chunk)) = chunks.next_if(is_same) {
            for row in chunk.rows {
                if row.key <= last_key || generation.check_key(&row.key).is_err() {
                    return Err(SnapshotError::Malformed(
                        "its rows are out of order or have invalid keys",
                    ));
                }
                self.count(table, &row);
                last_key = row.key.clone();
                match PackedKey::of(&row.key).filter(|_| has_segments) {
                    Some(key) => records.push(key, &row.value)?,
                    None => rows.write(row.key, row.value).map_err(failed)?,
                }
            }
        }
        rows.finish().map_err(failed)?;
        let mut change = Change::of(generation);
        change.append(records.sync()?);
        Ok(change.commit()?)
    }

    fn count(&mut self, table: Table, row: &SnapshotRow) {
        self.crc = add_row(self.crc, &row.key, &row.value);
        self.rows += 1;
        if table == Table::Key {
            self.size.add_record(row.key.len(), row.value.len());
        }
    }

    fn finish(self, generation: &Generation, end: &SnapshotEnd) -> Result<(), SnapshotError> {
        if (end.rows, end.crc) != (self.rows, self.crc) {
            return Err(SnapshotError::Malformed("its checksum does not match"));
        }
        let mut change = Change::of(generation);
        change.note_size(&self.size);
        change.note_checksum()?;
        change.commit()?;
        generation.sync()?;
        Ok(())
    }
}
