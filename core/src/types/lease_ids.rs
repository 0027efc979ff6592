//! The IDs of all leases, as a copy-on-write set, so that snapshots of the member's state (views)
//! can share it.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use crate::ids::LeaseId;
use crate::rng::mix;

const SHARDS: usize = 64;

/// Sorted lists of IDs, sharded by hash. Cloning is O(1), and a change to a shared set copies the
/// IDs of only one shard.
#[derive(Clone, Default)]
pub(crate) struct LeaseIds(Arc<Vec<Arc<Vec<LeaseId>>>>);

fn shard_of(id: LeaseId) -> usize {
    (mix(id.get().cast_unsigned()) % SHARDS as u64) as usize
}

impl LeaseIds {
    pub(crate) fn contains(&self, id: LeaseId) -> bool {
        self.0.get(shard_of(id)).is_some_and(|shard| shard.binary_search(&id).is_ok())
    }

    pub(crate) fn set(&mut self, id: LeaseId, exists: bool) {
        let shards = Arc::make_mut(&mut self.0);
        shards.resize_with(SHARDS, Arc::default);
        let shard = Arc::make_mut(&mut shards[shard_of(id)]);
        match shard.binary_search(&id) {
            Err(place) if exists => shard.insert(place, id),
            Ok(place) if !exists => _ = shard.remove(place),
            _ => {}
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &LeaseId> {
        self.0.iter().flat_map(|shard| shard.iter())
    }
}

impl PartialEq for LeaseIds {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl fmt::Debug for LeaseIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
