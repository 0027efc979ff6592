//! A cluster in which some members run etcd.
//!
//! ```text
//!   entry of an etcd member --understood?--yes--> applied
//!                                 '-------no--> this member halts before it applies the entry
//!   entry of this member ----harmless there?--> proposed, or refused
//! ```
//!
//! If all members run Quorate, they may skip an entry that none of them can read. Beside etcd,
//! which applies it, their states would silently diverge.
//!
//! The entries that must not leave this member are all in [`check_harmless`]:
//!
//! | Entry | What etcd does with it |
//! |---|---|
//! | a checkpoint of a lease | ends the lease when the noted time is over, renewed or not |
//! | an alarm CORRUPT raised or cleared by this member itself | leaves both to its operators |
//! | attributes of a member that was not added yet | panics, and again at each start |
//! | a key deleted by an open range and put in the same transaction | panics, or loses the key |
//!
//! *Beside etcd* means in such a cluster. There, the revoke of an expired lease carries no grant
//! index, and the leader takes the cluster back to etcd's *rules*: its way of applying entries.
//!
//! Digests and reports travel beside the log, and etcd has neither.

use alloc::format;
use alloc::vec::Vec;

use prost::Message as _;
use quorate_proto::etcdserverpb::{AlarmType, InternalRaftRequest};
use quorate_proto::raftpb::ConfChange;

use super::State;
use crate::apply::check_understood;
use crate::error::{Refusal, StorageFault};
use crate::ids::{LogIndex, MemberId};
use crate::membership::{Change, Members};
use crate::requests::pending::Waiter;
use crate::storage::{Entry, EntryKind};
use crate::time::Duration;
use crate::txn;

impl State {
    /// Replaces the list of members that run etcd.
    pub(super) fn handle_etcd_members(&mut self, members: Vec<MemberId>) {
        self.config.etcd_members = members;
        // Founders must all decide alike, however early each of them meets etcd.
        let is_joining = self.config.bootstrap.is_empty()
            && self.replicated.progress.metadata.index == LogIndex(0);
        if self.has_etcd_members() && is_joining {
            self.begin_beside_etcd();
        }
        self.announcer.on_facts();
    }

    /// Lets a new or restored cluster begin with etcd's rules, if the other Quorate voters are no
    /// majority: they then cannot have committed anything by other rules. If they are one, they
    /// elect a leader, and change the rules by an entry.
    pub(super) fn follow_etcd_founders(&mut self) {
        if !self.replicated.is_initial() || !self.has_etcd_members() {
            return;
        }
        let members = &self.replicated.members;
        let runs_etcd = |id: &MemberId| self.config.etcd_members.contains(id);
        let others = members.voters().filter(|id| !runs_etcd(id) && *id != self.config.member);
        let has_etcd_voter = members.voters().any(|id| runs_etcd(&id));
        if has_etcd_voter && 2 * others.count() <= members.voters().count() {
            self.begin_beside_etcd();
        }
    }

    fn begin_beside_etcd(&mut self) {
        if self.replicated.begin_beside_etcd() {
            self.applied_batch.has_new_facts = true;
            self.applied_batch.has_new_view = true;
        }
    }

    pub(super) fn has_etcd_members(&self) -> bool {
        !self.config.etcd_members.is_empty()
    }

    /// The time that a new leader adds to each lease, because its predecessor may still renew it.
    /// etcd asks no quorum for a renewal, and takes up to two election timeouts to notice that it
    /// has none. Fast failover elects its successor at the beginning of that time.
    pub(super) fn lease_extension(&self) -> Duration {
        let timeouts = if self.has_etcd_members() { 2 } else { 1 };
        timeouts * self.config.election_timeout
    }

    /// Checks that this member would apply an entry as etcd does.
    pub(super) fn check_entry(&self, entry: &Entry) -> Result<(), StorageFault> {
        let is_applied = entry.index <= self.replicated.progress.metadata.index;
        if is_applied || !self.has_etcd_members() {
            return Ok(());
        }
        let members = &self.replicated.members;
        check_understood(entry).and_then(|()| check_promotion(entry, members)).map_err(|what| {
            StorageFault::new(format!(
                "entry {} is {what}; etcd members apply it, so this one's data would differ: \
                 remove this member from the cluster",
                entry.index
            ))
        })
    }

    /// Refuses an entry that would harm etcd members, if there are any.
    pub(super) fn check_safe_for_etcd(
        &self,
        request: &InternalRaftRequest,
        waiter: &Waiter,
    ) -> Result<(), Refusal> {
        if !self.has_etcd_members() {
            return Ok(());
        }
        let is_own = !matches!(waiter, Waiter::Client(_) | Waiter::Physical(_));
        check_harmless(request, is_own, &self.replicated.members)
    }
}

/// A leader promotes only learners that it knows. If this member has never heard of one, it has
/// refused an addition that etcd accepted, and from here on would count another majority.
fn check_promotion(entry: &Entry, members: &Members) -> Result<(), &'static str> {
    if entry.kind != EntryKind::ConfChange {
        return Ok(());
    }
    match ConfChange::decode(entry.data.clone()).ok().as_ref().and_then(Change::load) {
        Some(Change::Promote(id)) if !members.contains(id) && !members.removed().contains(&id) => {
            Err("the promotion of a learner for which --max-learners had no room here")
        }
        _ => Ok(()),
    }
}

/// Whether etcd members can apply the request as it is meant; `is_own` if no client wants it.
fn check_harmless(
    request: &InternalRaftRequest,
    is_own: bool,
    members: &Members,
) -> Result<(), Refusal> {
    let shortens_lease = request
        .lease_checkpoint
        .as_ref()
        .is_some_and(|all| all.checkpoints.iter().any(|point| point.remaining_ttl > 0));
    let is_corrupt_alarm =
        request.alarm.as_ref().is_some_and(|alarm| alarm.alarm == AlarmType::Corrupt as i32);
    let is_unknown = request
        .cluster_member_attr_set
        .as_ref()
        .is_some_and(|set| !members.contains(MemberId(set.member_id)));
    if shortens_lease || (is_own && is_corrupt_alarm) || is_unknown {
        return Err(Refusal::NotCapable);
    }
    request.txn.as_ref().map_or(Ok(()), |txn| txn::check_open_deletes(txn))
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::{self as pb, LeaseCheckpoint, request_op::Request};
    use quorate_proto::membershippb::ClusterMemberAttrSetRequest;

    use super::*;

    fn check(is_own: bool, set: impl FnOnce(&mut InternalRaftRequest)) -> Result<(), Refusal> {
        let mut request = InternalRaftRequest::default();
        set(&mut request);
        check_harmless(&request, is_own, &Members::default())
    }

    #[test]
    fn entries_that_harm_etcd_are_not_proposed() {
        let checkpoint = |remaining_ttl| {
            let checkpoints = alloc::vec![LeaseCheckpoint { id: 1, remaining_ttl }];
            let request = pb::LeaseCheckpointRequest { checkpoints };
            check(true, |it| it.lease_checkpoint = Some(request.into()))
        };
        assert_eq!(checkpoint(6), Err(Refusal::NotCapable));
        assert_eq!(checkpoint(0), Ok(()), "it clears one");
        let alarm = |is_own, kind: AlarmType| {
            let request = pb::AlarmRequest { alarm: kind as i32, ..pb::AlarmRequest::default() };
            check(is_own, |it| it.alarm = Some(request.into()))
        };
        assert_eq!(alarm(true, AlarmType::Corrupt), Err(Refusal::NotCapable));
        assert_eq!(alarm(false, AlarmType::Corrupt), Ok(()), "an operator may");
        assert_eq!(alarm(true, AlarmType::Nospace), Ok(()));
        let attributes = ClusterMemberAttrSetRequest { member_id: 7, ..Default::default() };
        let announced = check(true, |it| it.cluster_member_attr_set = Some(attributes.into()));
        assert_eq!(announced, Err(Refusal::NotCapable));
        let delete = pb::DeleteRangeRequest {
            key: "a".into(),
            range_end: b"\0"[..].into(),
            ..Default::default()
        };
        let put = pb::PutRequest { key: "b".into(), ..pb::PutRequest::default() };
        let ops = [Request::RequestDeleteRange(delete), Request::RequestPut(put)];
        let success = ops.map(|op| pb::RequestOp { request: Some(op) }).into();
        let txn = pb::TxnRequest { success, ..pb::TxnRequest::default() };
        assert_eq!(check(false, |it| it.txn = Some(txn.into())), Err(Refusal::DuplicateKey));
    }
}
