//! Reads the log of a stopped etcd as etcd itself does at a start, for `utl adopt`.
//!
//! Before 3.7, etcd takes its members from its newest snapshot and the entries after it. It also
//! writes them to its database, but some releases leave those rows outdated.
//!
//! See etcd v3.5.1 `server/etcdserver/api/membership/cluster.go`

use alloc::vec::Vec;

use prost::Message as _;
use quorate_proto::raftpb::ConfChange;

use super::decode::{V2Request, decode_request};
use crate::error::StorageFault;
use crate::member::ApplyRules;
use crate::membership::{Change, Members};
use crate::storage::{Entry, EntryKind, StateRead, Write};

/// A request of etcd's old API that changes nothing which Quorate serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldCall {
    /// It changes a key of that API.
    Write,
    /// It reads, as a probe does, or lets such keys expire.
    Other,
}

impl OldCall {
    /// Returns `None` for any other entry.
    pub fn of(entry: &Entry) -> Option<Self> {
        let request = V2Request::decode(entry.data.clone()).ok();
        let request = request.filter(|_| entry.kind == EntryKind::Normal)?;
        match request.method.as_str() {
            "QGET" | "SYNC" => Some(Self::Other),
            // Members and the cluster's version are below this path.
            _ if request.path.starts_with("/0/") => None,
            "PUT" | "POST" | "DELETE" => Some(Self::Write),
            _ => None,
        }
    }
}

/// Returns the changes that these entries make to the rows of the members.
///
/// The log does not show etcd's limit of learners. So a second learner counts only if etcd
/// `has_stored` its ID, as that of a member or of a removed one.
pub fn replay_members(
    rows: &dyn StateRead,
    entries: &[Entry],
    has_stored: &dyn Fn(u64) -> bool,
) -> Result<Vec<Write>, StorageFault> {
    let mut members = Members::load(rows)?;
    let mut writes = Vec::new();
    for entry in entries {
        if entry.kind != EntryKind::ConfChange {
            let request = decode_request(&entry.data, ApplyRules::Etcd, &mut |_| true);
            let attributes = request.and_then(|request| request.cluster_member_attr_set);
            writes.extend(attributes.and_then(|attributes| members.apply_attributes(&attributes)));
            continue;
        }
        let Ok(encoded) = ConfChange::decode(entry.data.clone()) else { continue };
        let Some(change) = Change::load(&encoded) else { continue };
        if members.check_learners(&change, 1).is_ok() || has_stored(encoded.node_id) {
            // etcd has refused the same changes.
            writes.extend(members.apply_change(&change).unwrap_or_default());
        }
    }
    Ok(writes)
}
