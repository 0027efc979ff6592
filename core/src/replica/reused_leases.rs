//! The leader drops an expiry or checkpoint that would affect a later lease with the same ID.
//!
//! ```text
//!   applied | revoke 7 | grant 7 | expiry of 7     `State` had applied neither entry when it
//!                                  ^ dropped       proposed the expiry of the old lease
//! ```
//!
//! Entries name a lease by its ID alone, as etcd's do, and clients may choose IDs. Only the replica
//! knows all entries before a proposal, so it reads their content for this.
//!
//! The replica cannot know whether a revoke will be refused. So refused revokes and grants of an ID
//! delay an expiry as well, for as long as a pair of them is in the log at each attempt.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb::{LeaseCheckpointRequest, LeaseGrantRequest, LeaseRevokeRequest};

use super::proposals::Proposal;
use crate::raft::node::Node;

/// The fields of an `InternalRaftRequest` that concern leases. Others are skipped at no cost.
#[derive(Clone, PartialEq, Message)]
struct LeaseEntry {
    #[prost(message, optional, tag = "8")]
    grant: Option<LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    revoke: Option<LeaseRevokeRequest>,
    #[prost(message, optional, tag = "11")]
    checkpoint: Option<LeaseCheckpointRequest>,
}

impl LeaseEntry {
    fn of(data: &Bytes) -> Self {
        Self::decode(data.clone()).unwrap_or_default()
    }

    /// The leases that it ends or shortens. A checkpoint of 0 seconds only clears another.
    fn shortened(&self) -> impl Iterator<Item = i64> {
        let checkpoints = self.checkpoint.iter().flat_map(|request| &request.checkpoints);
        let checkpointed = checkpoints.filter(|it| it.remaining_ttl != 0).map(|it| it.id);
        checkpointed.chain(self.revoke.map(|revoke| revoke.id))
    }
}

/// The IDs that a sequence of entries revokes, and those of them that it then grants again.
#[derive(Default)]
struct LeaseIds {
    revoked: BTreeSet<i64>,
    reused: BTreeSet<i64>,
}

impl LeaseIds {
    fn note(&mut self, entry: &LeaseEntry) {
        self.reused.extend(entry.grant.map(|it| it.id).filter(|id| self.revoked.contains(id)));
        self.revoked.extend(entry.revoke.map(|it| it.id));
    }
}

/// Takes out the leader's own proposals that could shorten a lease which `State` did not know.
pub(super) fn take_outdated(proposals: &mut Vec<Proposal>, node: &Node) -> Vec<Proposal> {
    let shortens = |p: &Proposal| LeaseEntry::of(&p.data).shortened().next().is_some();
    let is_at_risk = |p: &Proposal| !p.may_forward && shortens(p);
    let Some(applied) = proposals.iter().find(|p| is_at_risk(p)).map(|p| p.applied) else {
        return Vec::new();
    };
    if applied < node.purged() {
        return proposals.extract_if(.., |p| is_at_risk(p)).collect();
    }
    let mut ids = LeaseIds::default();
    node.data_after(applied).for_each(|data| ids.note(&LeaseEntry::of(data)));
    let is_outdated = |p: &mut Proposal| {
        let entry = LeaseEntry::of(&p.data);
        ids.note(&entry);
        !p.may_forward && entry.shortened().any(|id| ids.reused.contains(&id))
    };
    proposals.extract_if(.., is_outdated).collect()
}
