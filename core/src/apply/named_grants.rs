//! Expiries and checkpoints name the grants they are meant for: see [`grant_indexes`].
//!
//! The leader proposes them from its applied state, and does not know the entries in between. A
//! client's revoke names no grant: it ends whichever lease has the ID.

use alloc::vec::Vec;

use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::ReplicatedState;
use crate::ids::{LeaseId, LogIndex};
use crate::member::ApplyRules;
use crate::schema::grant_indexes;

impl ReplicatedState {
    /// Returns the indexes that an entry of the leader itself names.
    pub(crate) fn grants_meant_by(&self, request: &InternalRaftRequest) -> Vec<LogIndex> {
        if self.rules < ApplyRules::GrantIndexes {
            return Vec::new();
        }
        let expired = request.lease_revoke.iter().map(|revoke| revoke.id);
        let checkpoints = request.lease_checkpoint.iter().flat_map(|all| &all.checkpoints);
        let leases = expired.chain(checkpoints.map(|checkpoint| checkpoint.id));
        leases.map(|id| self.leases.grant_index(LeaseId(id))).collect()
    }

    /// Removes from the request in an entry's `data` what was meant for earlier leases.
    pub(super) fn drop_outdated(&self, request: &mut InternalRaftRequest, data: &[u8]) {
        let may_name = request.lease_revoke.is_some() || request.lease_checkpoint.is_some();
        if !may_name || self.rules < ApplyRules::GrantIndexes {
            return;
        }
        let mut named = grant_indexes::load(data);
        let mut is_outdated =
            |id| named.next().is_some_and(|index| index != self.leases.grant_index(LeaseId(id)));
        request.lease_revoke.take_if(|revoke| is_outdated(revoke.id));
        if let Some(all) = &mut request.lease_checkpoint {
            // One of 0 seconds only clears another, and a renewal may wait for it.
            all.checkpoints.retain(|one| !is_outdated(one.id) || one.remaining_ttl == 0);
        }
    }
}
