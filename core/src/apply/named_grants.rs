//! Expiries and checkpoints name the grants they are meant for: see [`grant_indexes`].
//!
//! The leader proposes them from its applied state. Before they are applied, other entries may
//! revoke the lease and grant a new one with the same ID, which they must not end or shorten. So
//! they carry the log index of the grant. A client's revoke names no grant: it ends whichever lease
//! has the ID.

use alloc::vec::Vec;

use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::ReplicatedState;
use crate::ids::{LeaseId, LogIndex};
use crate::member::ApplyRules;
use crate::schema::grant_indexes;

impl ReplicatedState {
    /// Returns the grant index of each lease in an expiry or in checkpoints that this leader
    /// proposes.
    pub(crate) fn grant_indexes_for(&self, request: &InternalRaftRequest) -> Vec<LogIndex> {
        if self.rules < ApplyRules::GrantIndexes {
            return Vec::new();
        }
        let expired = request.lease_revoke.iter().map(|revoke| revoke.id);
        let checkpoints = request.lease_checkpoint.iter().flat_map(|all| &all.checkpoints);
        let leases = expired.chain(checkpoints.map(|checkpoint| checkpoint.id));
        leases.map(|id| self.leases.grant_index(LeaseId(id))).collect()
    }

    /// Removes from the request in an entry's `data` what was meant for earlier leases.
    pub(super) fn drop_outdated_lease_changes(
        &self,
        request: &mut InternalRaftRequest,
        data: &[u8],
    ) {
        let may_name = request.lease_revoke.is_some() || request.lease_checkpoint.is_some();
        if !may_name || self.rules < ApplyRules::GrantIndexes {
            return;
        }
        let mut named = grant_indexes::load(data);
        let mut is_outdated =
            |id| named.next().is_some_and(|index| index != self.leases.grant_index(LeaseId(id)));
        if request.lease_revoke.as_ref().is_some_and(|revoke| is_outdated(revoke.id)) {
            request.lease_revoke = None;
        }
        if let Some(all) = &mut request.lease_checkpoint {
            // A checkpoint of 0 seconds stays: it shortens nothing, and a renewal may wait for it.
            all.checkpoints.retain(|one| !is_outdated(one.id) || one.remaining_ttl == 0);
        }
    }
}
