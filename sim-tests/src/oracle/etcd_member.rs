//! A model of a member that runs etcd. It reports a violation for each entry that would harm a real
//! etcd in a mixed cluster.
//!
//! | Entry | What etcd does with it |
//! |---|---|
//! | no ID, an unknown request, a joint change, a context that names another member | panics |
//! | attributes of a member that was never added, a version above its own | panics |
//! | a key deleted by an open range and put in the same transaction | panics, or loses the key |
//! | an ID that was used before | answers the wrong caller |
//! | a checkpoint of a lease | ends the lease when the noted time is over, renewed or not |
//! | the index of a grant, rules of Quorate | ignores them, so its data differs |
//! | an alarm CORRUPT that no client asked for | waits for an operator |
//!
//! A member may propose the last three kinds, and the transactions of the third row, as long as it
//! does not know of a member that runs etcd.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use quorate_core::ids::{MemberId, RequestId};
use quorate_core::member::ApplyRules;
use quorate_core::storage::{Entry, EntryKind};
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{CallId, Observation, Observer, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_proto::etcdserverpb::{AlarmType, GrantIndexes, InternalRaftRequest};
use quorate_proto::raftpb::ConfChangeType as Kind;

use super::cluster::{Clusters, Version, parse_version};
use super::member_list::parse_change;
use super::wrong;
use crate::model::puts_into_open_deletion;

const NAME: &str = "etcd";
/// The newest etcd that a cluster may have.
const VERSION: Version = (3, 7);

/// The oracle `etcd`.
#[derive(Debug, Default)]
pub(super) struct EtcdMember {
    /// Whether any member has ever known of a member that runs etcd.
    has_joined: bool,
    /// Since when each member knows of etcd, and the ID of the last call before that time.
    known: BTreeMap<MemberId, (Time, u64)>,
    last_call: u64,
    clusters: Clusters,
    proposed: BTreeSet<RequestId>,
    /// The request IDs of the committed entries.
    applied: BTreeSet<u64>,
}

impl Observer for EtcdMember {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        let checked = match seen {
            Observation::Called { call, .. } => {
                self.last_call = call.0;
                Ok(())
            }
            Observation::Committed { entries, .. } => entries.iter().try_for_each(|entry| {
                let checked = self.apply(entry);
                checked.map_err(|harm| format!("entry {} has {harm}", entry.index))
            }),
            Observation::Proposed { member, id, call, data, .. } if self.proposed.insert(*id) => {
                self.check_proposal(at, *member, *call, data)
                    .map_err(|harm| format!("member {member} proposes {harm}"))
            }
            _ => Ok(()),
        };
        checked.map_err(|what| wrong(NAME, format!("{what}, which harms a member of etcd")))
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        match *seen {
            ShellObservation::EtcdKnown { member, has_etcd_members: true } => {
                self.has_joined = true;
                self.known.entry(member).or_insert((at, self.last_call));
            }
            ShellObservation::EtcdKnown { member, .. } => drop(self.known.remove(&member)),
            _ => {}
        }
        Ok(())
    }
}

fn fail_if(is_harmful: bool, harm: &'static str) -> Result<(), &'static str> {
    if is_harmful { Err(harm) } else { Ok(()) }
}

impl EtcdMember {
    fn apply(&mut self, entry: &Entry) -> Result<(), &'static str> {
        if entry.index.0 <= self.clusters.committed() {
            return Ok(());
        }
        self.clusters.commit(std::slice::from_ref(entry));
        match entry.kind {
            _ if !self.has_joined || entry.data.is_empty() => Ok(()),
            EntryKind::ConfChangeV2 => Err("a joint change"),
            EntryKind::ConfChange => {
                let change = parse_change(entry).ok_or("a change that cannot be read")?;
                let context = serde_json::from_slice::<serde_json::Value>(&change.context).ok();
                let is_named = context.is_some_and(|context| context["id"] == change.node_id);
                let is_removal = change.r#type() == Kind::ConfChangeRemoveNode;
                fail_if(!is_named && !is_removal, "a context that names another member")
            }
            // Entries that the library does not decode are etcd's own.
            EntryKind::Normal => InternalRaftRequest::decode(entry.data.clone())
                .map_or(Ok(()), |request| self.apply_request(request)),
        }
    }

    fn apply_request(&mut self, mut request: InternalRaftRequest) -> Result<(), &'static str> {
        let id = request.header.take().map_or(0, |header| header.id);
        fail_if(id == 0, "no ID")?;
        fail_if(!self.applied.insert(id), "an ID that was used before")?;
        fail_if(request == InternalRaftRequest::default(), "no known request")?;
        let version = request.cluster_version_set.and_then(|set| parse_version(&set.ver));
        fail_if(version > Some(VERSION), "a version above etcd's")?;
        let Some(set) = request.cluster_member_attr_set else { return Ok(()) };
        let members = &self.clusters.at(u64::MAX).1.members;
        let is_known = members.list().any(|(id, _)| id == set.member_id);
        fail_if(!is_known && !members.has_removed(set.member_id), "attributes of no member")?;
        fail_if(set.member_attributes.is_none(), "no attributes")
    }

    fn check_proposal(
        &self,
        at: Time,
        member: MemberId,
        call: Option<CallId>,
        data: &Bytes,
    ) -> Result<(), &'static str> {
        // A proposal at the same instant, or for an earlier call, may have been prepared before the
        // member knew of etcd.
        let knew = |(since, last_call): &(Time, u64)| {
            *since < at && call.is_none_or(|call| call.0 > *last_call)
        };
        if !self.known.get(&member).is_some_and(knew) {
            return Ok(());
        }
        let Ok(request) = InternalRaftRequest::decode(data.clone()) else { return Ok(()) };
        let mut checkpoints = request.lease_checkpoint.iter().flat_map(|it| &it.checkpoints);
        fail_if(checkpoints.any(|it| it.remaining_ttl > 0), "a checkpoint of a lease")?;
        let grants = GrantIndexes::decode(data.clone()).unwrap_or_default();
        fail_if(!grants.indexes.is_empty(), "the index of a grant")?;
        let rules = request.cluster_version_set.map_or(0, |set| set.apply_rules);
        fail_if(rules > ApplyRules::Etcd.number(), "rules of Quorate")?;
        let is_corrupt = request.alarm.is_some_and(|it| it.alarm == AlarmType::Corrupt as i32);
        fail_if(is_corrupt && call.is_none(), "an alarm CORRUPT of its own")?;
        let is_lost = request.txn.is_some_and(|txn| puts_into_open_deletion(&txn));
        fail_if(is_lost, "a put of a key that an open range deletes")
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::{LogIndex, Term};
    use quorate_proto::etcdserverpb as pb;
    use quorate_proto::membershippb::ClusterMemberAttrSetRequest;

    use super::*;

    const MEMBER: MemberId = MemberId(1);

    fn beside_etcd(has_etcd_members: bool) -> EtcdMember {
        let mut oracle = EtcdMember::default();
        let known = ShellObservation::EtcdKnown { member: MEMBER, has_etcd_members };
        oracle.observe_shell(Time(0), &known).unwrap();
        oracle
    }

    #[test]
    fn checkpoint_harms_only_a_member_of_etcd() {
        let checkpoints = vec![pb::LeaseCheckpoint { id: 7, remaining_ttl: 5 }];
        let lease_checkpoint = Some(pb::LeaseCheckpointRequest { checkpoints }.into());
        let data =
            InternalRaftRequest { lease_checkpoint, ..<_>::default() }.encode_to_vec().into();
        let check = |has_etcd| beside_etcd(has_etcd).check_proposal(Time(1), MEMBER, None, &data);
        assert_eq!([check(false), check(true)], [Ok(()), Err("a checkpoint of a lease")]);
    }

    #[test]
    fn entries_that_end_etcd_are_found() {
        let mut oracle = beside_etcd(true);
        let mut apply = |index, id, request: InternalRaftRequest| {
            let header = Some(pb::RequestHeader { id, ..<_>::default() });
            let data = InternalRaftRequest { header, ..request }.encode_to_vec().into();
            oracle.apply(&Entry { index: LogIndex(index), term: Term(2), data, ..<_>::default() })
        };
        let put = || InternalRaftRequest { put: Some(<_>::default()), ..<_>::default() };
        assert_eq!(apply(1, 5, put()), Ok(()));
        assert_eq!(apply(2, 5, put()), Err("an ID that was used before"));
        assert_eq!(apply(3, 6, <_>::default()), Err("no known request"));
        let set = ClusterMemberAttrSetRequest { member_id: 9, member_attributes: None };
        let set =
            InternalRaftRequest { cluster_member_attr_set: Some(set.into()), ..<_>::default() };
        assert_eq!(apply(4, 7, set), Err("attributes of no member"));
    }
}
