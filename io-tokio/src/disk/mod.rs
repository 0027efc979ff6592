//! The Raft log and the key-value store on disk.
//!
//! ```text
//! <data-dir>/quorate-unfinished          while a tool writes the directory    -> unfinished.rs
//! <data-dir>/member/lock                 locked while a process uses the directory
//! <data-dir>/member/wal/                 the Raft log, in etcd's format       -> wal/
//! <data-dir>/member/store/<n>/           the replicated state                 -> store/
//! <data-dir>/member/store/*.incoming/    a snapshot that is being received    -> snapshot/
//! ```
//!
//! The store can be rebuilt from the log or from peers. It may be behind the log, whose entries are
//! then applied again. Right after a snapshot was installed it may be ahead of the log, which then
//! starts over. But if it is behind the log's *beginning*, it lost synced data and counts as
//! damaged.
//!
//! Crashes during the installation of a snapshot (`recovery.rs` distinguishes them):
//!
//! | Crash | Files found | Next start |
//! |---|---|---|
//! | while receiving | an incomplete `.incoming` | removes it; the leader sends again |
//! | before the rename | a complete `.incoming` | removes it; the leader sends again |
//! | after the rename | `<n>`, `<n+1>`, an old log | removes `<n>`; the log starts over |
//! | after the log's marker | `<n>`, `<n+1>`, a log after it | removes `<n>` |
//!
//! Invariants:
//! - A failed write or sync ends the process; nothing is retried.
//! - One process at a time: the lock is taken before anything is read.
//!
//! Deliberately absent: rules of consensus, and the meaning of rows.
//!
//! See etcd v3.7.1 `server/etcdserver/bootstrap.go`, `server/storage/`

#[doc(hidden)]
pub use crate::released::in_disk::*;
#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_disk::*;

pub(crate) mod budget;
pub(crate) mod compression;
pub mod dir;
pub mod etcd_members;
pub mod faults;
pub mod first_log;
pub(crate) mod identity;
pub(crate) mod other_history;
pub mod read_ahead;
pub mod recovery;
mod removal;
pub(crate) mod set_aside;
pub mod snapshot;
pub(crate) mod staged;
pub mod store;
pub(crate) mod store_errors;
#[doc(hidden)]
pub mod unfinished;
pub(crate) mod unreadable;
pub mod wal;
pub(crate) mod without_join;

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::ids::{ClusterId, MemberId};
use quorate_core::memory_budget::MemoryBudget;
use quorate_core::output::{Batch, Persist};
use quorate_core::storage::{SnapshotMetadata, StateRead};
use quorate_proto::peer::SnapshotChunk;
use quorate_proto::raftpb;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::{Errno, retry_on_intr};

pub use crate::io_fault::fault;
pub use dir::DataDir;
use snapshot::SnapshotError;
#[cfg(feature = "internal")]
pub use without_join::WithoutJoin;

/// The owner of a data directory; fixed when the directory is initialised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberIdentity {
    /// The member.
    pub member: MemberId,
    /// Its cluster.
    pub cluster: ClusterId,
}

/// What an append to the log took.
#[derive(Clone, Copy, Debug, Default)]
pub struct AppendCost {
    /// Time of the writes, without the syncs.
    pub write_time: Duration,
    /// Time of the syncs.
    pub sync_time: Duration,
    /// Size of the records written.
    pub bytes: u64,
}

/// Writes the log. After a failure, every further call fails.
pub trait LogWrite: Send {
    /// Writes batches in order and syncs once. A batch with a snapshot discards the log and
    /// restarts it after the snapshot's index.
    fn append(&mut self, batches: &[Persist]) -> Result<AppendCost, StorageFault>;

    /// Notes that the store has everything up to `metadata`, and removes segments that end before.
    fn cut(&mut self, metadata: &SnapshotMetadata) -> Result<(), StorageFault>;
}

/// Writes the store. After a failure, every further write fails.
pub trait StateWrite: Send {
    /// Writes the batch atomically, without a sync. Returns false if the batch was dropped because
    /// it belongs to an earlier *epoch*: it was made before the last snapshot was installed.
    fn write(&mut self, batch: Batch) -> Result<bool, StorageFault>;

    /// Makes all written batches durable.
    fn sync(&mut self) -> Result<(), StorageFault>;

    /// Memory of the batches that wait for the next sync, in bytes.
    fn unsynced(&self) -> u64 {
        0
    }

    /// The value of [`unsynced`](Self::unsynced) at which a sync is due.
    fn unsynced_max(&self) -> u64 {
        MemoryBudget::new(None, 0).new_rows
    }

    /// Returns a snapshot of the present content.
    fn snapshot(&self) -> Arc<dyn StateRead>;

    /// Replaces the content by the received snapshot for `metadata`. Batches of earlier epochs are
    /// dropped from then on.
    fn install(&mut self, metadata: &SnapshotMetadata) -> Result<Arc<dyn StateRead>, StorageFault>;

    /// Syncs the store, and returns a function that defragments it. That takes long, and may run on
    /// any thread.
    fn defragment(&mut self) -> Defragment;

    /// Like `defragment`, for a run that no client asked for: it uses less of the free space.
    fn defragment_automatically(&mut self) -> Defragment {
        self.defragment()
    }

    /// Removes files that were replaced and that no snapshot uses any more. Later snapshots do not
    /// use them.
    fn release(&mut self) -> Result<(), StorageFault>;

    /// Returns the first damage that was found since the content was last replaced, if any.
    fn damage(&self) -> Option<StorageFault>;

    /// Returns the size of the store.
    fn size(&self) -> Size;

    /// The disk space that the records take, divided by their uncompressed size.
    fn compression_ratio(&self) -> f64 {
        1.0
    }

    /// Whether a defragmentation would convert records from an older release's format.
    fn is_outdated(&self) -> bool {
        false
    }
}

/// Receives snapshots of other members' stores. The transport fills it, the store takes from it.
pub trait SnapshotWrite: Send + Sync {
    /// Receives one snapshot, header first; blocking. When it returns, the snapshot can be
    /// installed, and its announcement may be delivered to the replica.
    fn receive(
        &self,
        chunks: &mut dyn Iterator<Item = SnapshotChunk>,
    ) -> Result<raftpb::Message, SnapshotError>;

    /// Like `receive`, from an etcd member: the announcement comes first, then the pieces of its
    /// bbolt database.
    fn receive_database(
        &self,
        _announce: raftpb::Message,
        _pieces: &mut dyn Iterator<Item = Result<Bytes, String>>,
    ) -> Result<raftpb::Message, SnapshotError> {
        Err(SnapshotError::Malformed("etcd's databases are not supported here"))
    }
}

/// See [`StateWrite::defragment`].
pub type Defragment = Box<dyn FnOnce(CompactionPriority) -> Result<(), StorageFault> + Send>;

/// The priority of a defragmentation, and what it may leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionPriority {
    /// Runs as fast as the disk allows, because nothing else uses it.
    AtOnce,
    /// Pauses often, so that others have the disk most of the time.
    GivesWay,
    /// Like `GivesWay`, but rewrites only the segments with the most garbage, and small tables.
    Incremental,
}

/// The size of the store, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// Size of live rows and of garbage, before compression.
    pub allocated: u64,
    /// Size of live rows.
    pub in_use: u64,
    /// Size of rows removed since the store was opened. They may still occupy disk space.
    pub removed: u64,
    /// Free space on the disk; if the log has its own, on the one that is fuller.
    pub disk_free: u64,
    /// Whether the disk is so full that the log and the store may soon not grow any more.
    pub is_disk_low: bool,
}

/// Whether a read failed because of the system, and not because its file is missing, cut off or
/// invalid.
fn is_system_error(error: &io::Error) -> bool {
    match error.kind() {
        io::ErrorKind::NotFound => false,
        kind => kind == io::ErrorKind::OutOfMemory || error.raw_os_error().is_some(),
    }
}

/// Makes created and removed names in `folder` durable. An empty path means the current folder.
pub fn sync_folder(folder: &Path) -> Result<(), StorageFault> {
    let folder = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
    let synced = File::open(folder).and_then(|file| file.sync_all());
    synced.map_err(|e| fault("cannot sync", folder, &e))
}

/// Makes a folder and everything below it durable.
pub(crate) fn sync_tree(folder: &Path) -> Result<(), StorageFault> {
    for entry in std::fs::read_dir(folder).map_err(|e| fault("cannot list", folder, &e))? {
        let path = entry.map_err(|e| fault("cannot list", folder, &e))?.path();
        if path.is_dir() {
            sync_tree(&path)?;
        } else {
            let synced = File::open(&path).and_then(|file| file.sync_all());
            synced.map_err(|e| fault("cannot sync", &path, &e))?;
        }
    }
    sync_folder(folder)
}

/// Creates a folder that only its owner can enter, and makes its name durable. Leaves an existing
/// folder as it is.
pub(crate) fn create_folder(folder: &Path) -> Result<(), StorageFault> {
    use std::os::unix::fs::DirBuilderExt;
    if folder.is_dir() {
        return Ok(());
    }
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.map_err(|e| fault("cannot create", folder, &e))?;
    sync_parent(folder)
}

/// Makes the name of a folder durable. Its parent is not ours: it may be unreadable, or on a
/// read-only file system, which cannot sync.
fn sync_parent(path: &Path) -> Result<(), StorageFault> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let Err(error) = File::open(parent).and_then(|file| file.sync_all()) else { return Ok(()) };
    match error.kind() {
        InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported => Ok(()),
        _ => Err(fault("cannot sync", parent, &error)),
    }
}

/// Writes a small file durably, whole or not at all.
fn replace_file(path: &Path, content: &[u8]) -> Result<(), StorageFault> {
    let draft = path.with_extension("tmp");
    let work = || {
        let mut file = File::create(&draft)?;
        io::Write::write_all(&mut file, content)?;
        file.sync_all()?;
        // Only after the sync: a crash could otherwise leave the new name on an empty file.
        std::fs::rename(&draft, path)
    };
    work().map_err(|error| fault("cannot write", path, &error))?;
    sync_folder(path.parent().unwrap_or(path))
}

/// Removes a file durably, if it exists.
fn remove_if_present(path: &Path) -> Result<(), StorageFault> {
    match std::fs::remove_file(path) {
        Ok(()) => sync_folder(path.parent().unwrap_or(path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(fault("cannot remove", path, &error)),
    }
}

/// Reserves the blocks of a file up to `bytes`. If the file system cannot, only sets the file's
/// length, and returns false.
fn allocate(file: &File, bytes: u64) -> io::Result<bool> {
    let reserve = |from, length| fallocate(file, FallocateFlags::empty(), from, length);
    match in_pieces(bytes, reserve) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => file.set_len(bytes).map(|()| false),
        outcome => Ok(outcome.map(|()| true)?),
    }
}

/// Reserves up to `bytes` in short calls, and repeats those that a signal interrupts. tmpfs undoes
/// an interrupted call, so a long one might never end while a profile is recorded.
fn in_pieces(
    bytes: u64,
    reserve: impl Fn(u64, u64) -> rustix::io::Result<()>,
) -> rustix::io::Result<()> {
    const PIECE_BYTES: u64 = 4 << 20;
    let mut from = 0;
    while from < bytes {
        let length = PIECE_BYTES.min(bytes - from);
        retry_on_intr(|| reserve(from, length))?;
        from += length;
    }
    Ok(())
}

/// Creates a folder for a test's files, in memory if possible, where syncs cost nothing.
#[cfg(test)]
pub(crate) fn memory_dir() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    let made = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    made.expect("a folder for temporary files")
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn space_is_reserved_although_signals_interrupt_it() {
        let calls = RefCell::new(Vec::new());
        let reserve = |from, length| {
            calls.borrow_mut().push((from >> 20, length >> 20));
            if calls.borrow().len() % 3 == 0 { Ok(()) } else { Err(Errno::INTR) }
        };
        in_pieces(9 << 20, reserve).unwrap();
        let expected = [[(0_u64, 4_u64); 3], [(4, 4); 3], [(8, 1); 3]].concat();
        assert_eq!(*calls.borrow(), expected);
        assert_eq!(in_pieces(9 << 20, |_, _| Err(Errno::NOSPC)), Err(Errno::NOSPC));
    }

    #[test]
    fn files_are_as_long_as_was_reserved() {
        let dir = memory_dir();
        let file = File::create(dir.path().join("file")).unwrap();
        for bytes in [5_000, (4 << 20) + 1] {
            allocate(&file, bytes).unwrap();
            assert_eq!(file.metadata().unwrap().len(), bytes);
        }
    }
}
