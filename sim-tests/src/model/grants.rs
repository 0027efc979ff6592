//! Tracks which entry granted each lease. Lease IDs can be reused, so an expiry or a checkpoint may
//! name the log index of the grant that it means. If that is not the current lease's grant, it has
//! no effect.

use std::collections::BTreeMap;

use prost::Message as _;
use quorate_core::error::StorageFault;
use quorate_core::member::ApplyRules;
use quorate_core::storage::{Entry, Rows, Table};
use quorate_proto::etcdserverpb::{GrantIndexes, InternalRaftRequest};
use quorate_proto::leasepb::Lease;

use super::LEASE_TTL_MAX;
use super::stored::messages;

/// The log index of each lease's grant. It is 0 unless the cluster's apply rules have recorded
/// grant indexes ever since that grant.
#[derive(Debug, Default)]
pub(super) struct Grants(BTreeMap<i64, u64>);

impl Grants {
    /// Reads a member's store.
    pub(super) fn load(store: &Rows) -> Result<Self, StorageFault> {
        let ids = messages::<Lease>(store, Table::Lease)?.into_iter().map(|lease| lease.id);
        let kept = messages::<GrantIndexes>(store, Table::Lease)?.into_iter();
        Ok(Self(ids.zip(kept.map(|it| it.indexes.first().copied().unwrap_or(0))).collect()))
    }

    /// Removes from an entry's request the revoke or the checkpoints that name a lease that has
    /// ended.
    pub(super) fn strip(&self, entry: &Entry, request: &mut InternalRaftRequest) {
        let named = || GrantIndexes::decode(entry.data.clone()).unwrap_or_default().indexes;
        let is_over = |id: i64, index: &u64| self.0.get(&id) != Some(index);
        request.lease_revoke.take_if(|it| named().first().is_some_and(|at| is_over(it.id, at)));
        if let Some(all) = &mut request.lease_checkpoint {
            for (place, index) in named().iter().enumerate().rev() {
                let checkpoint = all.checkpoints[place];
                if checkpoint.remaining_ttl != 0 && is_over(checkpoint.id, index) {
                    all.checkpoints.remove(place);
                }
            }
        }
    }

    /// Processes a request that was not refused. `rules` are the apply rules after it.
    pub(super) fn apply(&mut self, index: u64, request: &InternalRaftRequest, rules: ApplyRules) {
        let is_kept = rules >= ApplyRules::GrantIndexes;
        if let Some(grant) = request.lease_grant.as_ref().filter(|it| it.ttl <= LEASE_TTL_MAX) {
            self.0.entry(grant.id).or_insert(if is_kept { index } else { 0 });
        }
        if let Some(revoke) = &request.lease_revoke {
            self.0.remove(&revoke.id);
        }
        if request.cluster_version_set.is_some() && !is_kept {
            self.0.values_mut().for_each(|index| *index = 0);
        }
    }
}
