//! Makes all founders of a cluster apply entries by etcd's rules, if one of them has begun so.
//!
//! The *founders* are the cluster's initial members, and the *rules* are the version of the logic
//! that applies entries. A founder that forms a majority with etcd's members does not wait for the
//! other Quorate founders. One of those may start late, and receive entries before it learns that
//! some members run etcd. So the early founder says so in the entry that publishes its attributes,
//! and the others switch at that entry.

use alloc::vec::Vec;

use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::ReplicatedState;
use crate::error::StorageFault;
use crate::member::ApplyRules;
use crate::storage::Write;

impl ReplicatedState {
    /// Whether no majority has announced itself yet.
    fn is_being_founded(&self) -> bool {
        2 * self.members.published().len() <= self.members.voters().count()
    }

    /// Whether this request is the announcement of a founder that has begun beside etcd.
    pub(crate) fn announces_etcd_rules(&self, request: &InternalRaftRequest) -> bool {
        request.cluster_member_attr_set.is_some()
            && self.is_adopted
            && self.rules == ApplyRules::Etcd
            && self.is_being_founded()
    }

    /// Changes to etcd's rules before such an announcement is applied. Returns the rows to store.
    pub(super) fn apply_etcd_founding(&mut self) -> Result<Vec<Write>, StorageFault> {
        if self.rules != ApplyRules::First || !self.is_being_founded() {
            return Ok(Vec::new());
        }
        let writes = self.apply_rules(ApplyRules::Etcd.number())?;
        self.restart_digest_beside_etcd();
        Ok(writes)
    }
}
