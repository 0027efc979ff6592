//! Brings all founders of a cluster to etcd's rules, if one of them has begun with those.
//!
//! A founder that has a majority together with etcd's members does not wait for the other members
//! of Quorate. One of those may start late, and get entries before it meets etcd. So the first one
//! says in its announcement that it has begun beside etcd, and the others follow at that entry.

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
