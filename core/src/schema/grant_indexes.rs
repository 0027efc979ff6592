//! The log index of a lease's grant, which tells leases with the same ID apart.
//!
//! ```text
//!   10: grant 7 | 11: revoke 7 | 12: grant 7 | 13: expiry of 7, granted at 10     has no effect
//! ```
//!
//! Indexes are appended to etcd's messages as one more field: to a lease's row, and to the entry of
//! an expiry or of checkpoints. A lease from before [`ApplyRules::GrantIndexes`] has the index 0.
//!
//! Invariant: under other rules, and in snapshots in etcd's format, no row has an index.
//!
//! [`ApplyRules::GrantIndexes`]: crate::member::ApplyRules::GrantIndexes

use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb::GrantIndexes;
use quorate_proto::leasepb;

use crate::error::StorageFault;
use crate::ids::LogIndex;
use crate::storage::{StateRead, Table, Write};

/// Returns an encoded message with these indexes.
pub(crate) fn append(message: &[u8], indexes: impl IntoIterator<Item = LogIndex>) -> Bytes {
    let indexes = indexes.into_iter().map(LogIndex::get).collect();
    [message, &GrantIndexes { indexes }.encode_to_vec()].concat().into()
}

/// Returns the indexes in an encoded message.
pub(crate) fn load(message: &[u8]) -> impl Iterator<Item = LogIndex> + use<> {
    GrantIndexes::decode(message).unwrap_or_default().indexes.into_iter().map(LogIndex)
}

/// Returns writes that remove the grant index from every lease's row that has one. A cluster that
/// is restored from a snapshot has another log, and etcd knows no such indexes.
pub fn stripped_rows(snapshot: &dyn StateRead) -> Result<Vec<Write>, StorageFault> {
    let mut rows = Vec::new();
    snapshot.scan(Table::Lease, &[], &[], &mut |key, value| {
        if load(value).next().is_some()
            && let Ok(lease) = leasepb::Lease::decode(value.clone())
        {
            let key = Bytes::copy_from_slice(key);
            let value = Some(lease.encode_to_vec().into());
            rows.push(Write { table: Table::Lease, key, value });
        }
        ControlFlow::Continue(())
    })?;
    Ok(rows)
}
