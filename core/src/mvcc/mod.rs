//! Keys and their history: the state behind every read, write, watch and compaction.
//!
//! A mutation takes one main revision; its changes are numbered from 0 within it. Each change is an
//! immutable record: (main, sub) -> key, value, lease, create revision, mod revision, version. The
//! [`index`] lists the revisions of each key; the records are in the store's snapshot or, until
//! their batch is stored, in memory.
//!
//! ```text
//!  put a=1; put b=2; txn { put a=3, del b }; put a=4
//!
//!  records   (2,0) a=1   (3,0) b=2   (4,0) a=3   (4,1) b gone   (5,0) a=4
//!            '---------- snapshot ----------------------------'    '-- recent --'
//!  index     a: 2.0  4.0  5.0        b: 3.0  4.1(tombstone)
//!
//!  read a at 4 -> index: 4.0 -> record (4,0) -> 3
//!  changes 3..=4 -> records (3,0) (4,0) (4,1) in order
//!  compact to 4 -> drops (2,0) and (3,0); the tombstone (4,1) stays until the next one
//! ```
//!
//! Key metadata (records without values) has a table of its own, which a start reads instead.
//!
//! [`Mvcc`] is the current state; [`Writer`] makes one mutation; [`KvView`] is an immutable view
//! that any thread may read. The current state is a view itself, so there is one way to read.
//!
//! Invariants
//! - `compacted <= revision`; a fresh store is at revision 1, compacted at -1.
//! - Every version in the index from the compacted revision on has its record: in the view's
//!   snapshot if its main revision is at most `stored`, in memory otherwise.
//! - A mutation that changes nothing takes no revision.
//! - A view never changes, whatever is written, stored or compacted after it was taken.
//! - Work that grows with the store (compaction, the hash that goes with it) runs in *slices*:
//!   bounded steps, between which other requests are served.
//!
//! Deliberately absent: leases (a record only names one; the lessor follows the events), watches,
//! permissions, quotas, and clients that wait for a compaction.
//!
//! See etcd v3.7.1 server/storage/mvcc/

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_mvcc::*;

mod chunks;
mod compact;
mod current_state;
mod encoded_keys;
mod hash;
mod history_reads;
#[doc(hidden)]
pub mod index;
mod invariants;
mod key_metadata;
pub(crate) mod listing;
pub(crate) mod range;
mod records;
mod revision_list;
mod sizes;
mod view;
mod writer;

pub use crate::schema::{RevisionKey, RowKey};
pub use chunks::{Chunk, Chunks, Encoded, Step};
pub use compact::Slice;
pub use current_state::Mvcc;
pub use hash::KvHash;
pub use key_metadata::check_key_metadata;
pub use range::{Hold, RangeResult, ReadBudget};
pub use view::KvView;
pub use writer::{Outcome, Writer};
