//! Transfer of state snapshots between members.
//!
//! ```text
//! header(announcement)  rows(alarm) ..  rows(key) rows(key) ..  rows(meta)  end(count, checksum)
//! ```
//!
//! The sender reads a pinned snapshot table by table, in key order, at most [`CHUNK_BYTES_MAX`] at
//! a time. The receiver writes the rows into a new database. That database replaces the store, as
//! its next *generation*, once Raft has accepted the *announcement*, the `MsgSnap` message.
//!
//! Invariants:
//! - A received snapshot is valid only if it is complete: tables and keys are in strict order, the
//!   number of rows and the checksum match, and everything is synced.
//! - One snapshot is received at a time. The newest [`READY_MAX`] complete ones are kept.
//! - Each chunk is written only if the disk has room for it. A refused snapshot leaves no files.
//!
//! See etcd v3.7.1 `server/etcdserver/api/snap/db.go`, `api/rafthttp/snapshot_sender.go`

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_disk_snapshot::*;

mod compression;
mod database;
mod receive;
mod send;
#[cfg(test)]
mod tests;

pub(crate) use compression::{pack, unpack};
pub(super) use receive::copy;
pub use receive::{Incoming, SnapshotError};
pub use send::SnapshotChunks;

/// Maximum size of the rows in one chunk, unless a single row is larger.
pub const CHUNK_BYTES_MAX: usize = 1 << 20;
/// Maximum number of complete snapshots that wait to be installed.
pub const READY_MAX: usize = 2;
