//! bbolt files: etcd's database format, also used for snapshots.
//!
//! ```text
//! page   0      1      2     3     4            5 ..
//!      | meta | meta | leaf | leaf | branch ... | leaf: the root |  [32 bytes: SHA-256]
//!                      `- rows of `alarm`, `auth`, ... in order     in snapshots only
//! ```
//!
//! Buckets are trees of pages: branches name the first key of each child, leaves hold rows. The
//! root is a bucket of buckets. A bucket whose rows fit into a quarter of a page is stored in the
//! root itself (*inline*). A page that is too small for its content continues in *overflow* pages.
//!
//! *Writing* ([`BoltSnapshot`]) streams: rows are read in order, so pages can be sent in order. The
//! first page already contains the number of the last, so a first pass over the pinned snapshot
//! measures, and a second one writes. Both hold at most one page for each level of a tree.
//! *Reading* ([`BoltFile`]) gives a snapshot like any other
//! ([`StateRead`](quorate_core::storage::StateRead)).
//!
//! Invariants
//! - Written files pass bbolt's own check, and have the shape that it needs to change them
//!   (`tree.rs`). Equal rows give equal files.
//! - Nothing read from a file is trusted: each page is validated whenever it is read, and opening a
//!   file checks all its pages against each other.
//!
//! Deliberately absent: changing a file, the list of free pages (etcd does not store it either),
//! nested buckets. Existing libraries map files into memory, which needs unsafe code, and none of
//! them writes to a stream.
//!
//! See bbolt v1.5.0 `internal/common/`, `node.go`, `tx_check.go`

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_bolt::*;

mod check;
mod format;
mod read;
#[cfg(test)]
mod tests;
mod tree;
mod write;

pub use read::BoltFile;
pub(crate) use write::as_saved;
pub use write::{BoltSnapshot, PIECE_BYTES, as_etcds};

/// Length of the checksum after a snapshot's database.
pub const HASH_BYTES: usize = 32;
/// The length of a database is a multiple of this, which shows whether a checksum follows.
const SECTOR_BYTES: u64 = 512;
