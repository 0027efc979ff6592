//! The Raft log on disk, in etcd's WAL format.
//!
//! ```text
//! wal/0000000000000000-0000000000000000.wal   crc metadata marker(0) entry entry hardstate ...
//! wal/0000000000000001-00000000000186a1.wal   crc metadata hardstate entry entry ... 0 0 0 0
//! ```
//!
//! A segment is preallocated at its full size. While writes are small, zeros are written a little
//! ahead of them, in the same sync, so that most syncs change no metadata of the file. Large writes
//! would cost the disk twice their bytes that way. A rolling CRC-32C chains the records, also from
//! one segment to the next.
//!
//! *Group commit*: [`LogWrite::append`](super::LogWrite::append) takes any number of batches and
//! syncs once. *Steps*: at most [`STEP_BYTES_MAX`] are written between two syncs, or one single
//! longer record.
//!
//! Invariants:
//! - Opening returns everything that was reported as persisted, or fails. It only cuts what a crash
//!   can have interrupted: in the last segment, a frame with whole sectors of zeros, at most one
//!   step from the last byte written, after the synced part (`synced.rs`). Any other damage is an
//!   error with the file, the offset and what to do. A copy of an open log may end earlier, where
//!   the log ended when it was copied.
//! - Lengths read from a file are checked against its size before they are used.
//! - A failed write or sync is never retried: all further calls fail.
//! - A file's name is durable before its content counts.
//!
//! Deliberately absent: a spare segment made ahead of time (allocating one takes as long as one
//! sync), a limit to the number of segments (the core decides what is removed), reading entries
//! while running (the core keeps those it needs).
//!
//! See etcd v3.7.1 `server/storage/wal/`

mod frame;
mod name;
mod read;
mod rebuild;
mod scan;
mod synced;
#[cfg(test)]
mod tests;
mod write;
mod write_buffer;

use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_core::error::StorageFault;

pub(super) use name::{exists, remove};
pub use read::{FoundLog, beginning, open, read, read_identity};
pub(super) use synced::has_note;
pub use write::{LogWriter, create};

use super::faults::{LogFaults, NoFaults};
use super::{fault, unreadable};

/// Size of a segment, the same as in etcd.
pub const SEGMENT_BYTES: u64 = 64_000_000;

/// Zeros are written ahead only while writes are at most this large on average. For larger writes,
/// the zeros cost more than the three blocks of file metadata that they save.
const ZEROS_FOR_BYTES_MAX: u64 = 12 << 10;

/// The settings of a log.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Size of new segments.
    pub segment_bytes: u64,
    /// Zeros are written ahead while writes have at most this size on average.
    pub zeros_for_bytes_max: u64,
    /// Injected faults, for tests.
    pub faults: Arc<dyn LogFaults>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            segment_bytes: SEGMENT_BYTES,
            zeros_for_bytes_max: ZEROS_FOR_BYTES_MAX,
            faults: Arc::new(NoFaults),
        }
    }
}

/// Maximum number of bytes written between two syncs, unless one record is longer.
pub const STEP_BYTES_MAX: u64 = 1 << 20;
/// Bytes of zeros that are written ahead of the records at once.
const ZEROS_AHEAD_BYTES: u64 = 256 << 10;

/// Advice for operators whose log cannot be used.
const REMEDY: &str = "with --join, move its data directory and any --wal-dir away, and start it \
                      again. Otherwise remove this member from the cluster, move them away, and \
                      add it again; if it is the only member, restore a snapshot";

/// Creates a fault with file, offset, reason and advice.
fn damaged(path: &Path, offset: u64, why: &str) -> StorageFault {
    StorageFault::new(format!(
        "log segment {} is damaged at offset {offset}: {why}; {REMEDY}",
        path.display()
    ))
}

/// Creates the fault for a failed read in the log's folder. Only a bad block gets the advice.
pub(super) fn read_fault(path: &Path, error: &io::Error) -> StorageFault {
    if !unreadable::is_bad_block(error) {
        return fault("cannot read", path, error);
    }
    StorageFault::new(format!(
        "{} is damaged: {}; if another start fails too, {REMEDY}",
        path.display(),
        unreadable::note(error)
    ))
}
