//! The layout of every row in the store.
//!
//! | table | key | value |
//! |---|---|---|
//! | `key` | main, `_`, sub (8 bytes each, big endian); tombstones end in `t` | `mvccpb.KeyValue` |
//! | `meta` | `consistent_index`, `term` | 8 bytes, big endian |
//! | | `scheduledCompactRev`, `finishedCompactRev` | a revision with sub 0 |
//! | | `storageVersion` | `3.7.0` |
//! | | `confState` | JSON |
//! | | `quorate.digest`, `quorate.fenced`, `quorate.layout` | 8 bytes, big endian; not in etcd |
//! | | `quorate.adopted` | empty; not in etcd |
//! | | `quorate.checksum` | see [`checksum`]; not in etcd |
//! | | `quorate.history` | see [`history_id`]; not in etcd |
//! | | `quorate.limits`, `quorate.origin`, `quorate.roster` | a protocol buffer; not in etcd |
//! | `lease` | lease id (8 bytes, big endian) | `leasepb.Lease`, then [`grant_indexes`] |
//! | `alarm` | `etcdserverpb.AlarmMember` | empty |
//! | `auth`, `authUsers`, `authRoles` | names | as the module `auth` encodes them |
//! | `heads` | see [`key_metadata`]; not in etcd | records without their values |
//! | `cluster`, `members`, `members_removed` | names, hex ids | JSON, plain text |
//!
//! Worked example: `put foo=bar` on a fresh store becomes revision (2, 0), and its row in `key` is
//!
//! ```text
//! 0000000000000002 5f 0000000000000000 -> 0a03 666f6f 1002 1802 2001 2a03 626172
//!                                        key foo     c=2  m=2  v=1  value bar
//! ```
//!
//! Invariants
//! - Records are canonical: fields ascending, zero fields left out. The hash of history depends on
//!   it.
//! - Rows are untrusted when read: what does not parse is a
//!   [`StorageFault`](crate::error::StorageFault).
//!
//! Deliberately absent: rows that only one module reads; it defines their layout itself.
//!
//! See etcd v3.7.1 server/storage/schema/, server/storage/mvcc/revision.go

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_schema::*;

pub mod checksum;
pub(crate) mod extension;
pub mod grant_indexes;
pub mod history_id;
pub mod key_metadata;
pub mod layout;
pub(crate) mod lenient;
pub mod meta;
pub mod origin;
pub(crate) mod own_fields;
mod progress;
pub mod record;
pub mod revision;

pub(crate) use progress::{DIGEST, Progress, fenced_row};
pub use progress::{adopted_row, encode_metadata, is_adopted, stored_metadata};
pub use revision::{RevisionKey, RowKey};

/// All rows of `meta` that etcd does not have.
pub fn own_meta() -> impl Iterator<Item = &'static str> {
    OWN_META.into_iter().chain([history_id::NAME, origin::NAME, meta::ROSTER, meta::LIMITS])
}

/// The rows of `meta` with the operators' settings that a restored cluster keeps: the limits, the
/// quota, and the names of machines that were retired from the cluster.
#[cfg(feature = "internal")]
pub fn kept_settings(
    rows: &dyn crate::storage::StateRead,
) -> Result<alloc::vec::Vec<crate::storage::Write>, crate::error::StorageFault> {
    use crate::member::{Limits, Roster};
    let limits: Limits = extension::load(meta::LIMITS, rows)?;
    let has_limits = !limits.list.is_empty() || limits.quota_bytes > 0;
    // The new cluster has other members, so the roster's list of members is not kept.
    let Roster { retired, .. } = extension::load(meta::ROSTER, rows)?;
    let roster = (!retired.is_empty()).then(|| Roster { retired, ..Roster::default() });
    let roster = roster.map(|roster| extension::row(meta::ROSTER, &roster));
    Ok(roster
        .into_iter()
        .chain(has_limits.then(|| extension::row(meta::LIMITS, &limits)))
        .collect())
}

/// The first five of the rows in [`own_meta`], which lists all of them.
pub const OWN_META: [&str; 5] =
    [progress::ADOPTED, checksum::NAME, progress::DIGEST, meta::FENCED, layout::NAME];
