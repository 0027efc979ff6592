//! The members of the cluster, replayed from the log independently of `core`.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use quorate_core::Request;
use quorate_core::storage::{Entry, EntryKind};
use quorate_proto::etcdserverpb::Member;
use quorate_proto::membershippb::ClusterMemberAttrSetRequest;
use quorate_proto::raftpb::{ConfChange, ConfChangeType as Kind, ConfState};

/// Current and removed members.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct MemberList {
    members: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
    /// The members whose addition included a name. Only automatic membership management does that.
    added_with_name: BTreeSet<u64>,
}

/// etcd's context of a membership change, as far as it matters here.
#[derive(Default, serde::Deserialize)]
struct Context {
    #[serde(rename = "peerURLs", default)]
    peer_urls: Option<Vec<String>>,
    #[serde(default)]
    name: String,
    #[serde(rename = "isPromote", default)]
    is_promote: bool,
}

impl MemberList {
    /// The members of a `ConfState`.
    pub(super) fn of(conf_state: &ConfState) -> Self {
        let all = |ids: &[u64], is_learner| {
            ids.iter()
                .map(|&id| (id, Member { id, is_learner, ..Member::default() }))
                .collect::<Vec<_>>()
        };
        let members = [all(&conf_state.voters, false), all(&conf_state.learners, true)].concat();
        Self { members: members.into_iter().collect(), ..Self::default() }
    }

    /// Applies a membership change. Returns whether it was valid.
    pub(super) fn apply(&mut self, change: &ConfChange) -> bool {
        let id = change.node_id;
        let context: Context = serde_json::from_slice(&change.context).unwrap_or_default();
        let peer_urls = context.peer_urls.unwrap_or_default();
        let others = self.members.iter().filter(|(other, _)| **other != id);
        let is_taken = others.flat_map(|(_, it)| &it.peer_ur_ls).any(|url| peer_urls.contains(url));
        match (change.r#type(), self.members.get_mut(&id)) {
            (Kind::ConfChangeAddNode, Some(known)) if context.is_promote => {
                std::mem::take(&mut known.is_learner)
            }
            (kind @ (Kind::ConfChangeAddNode | Kind::ConfChangeAddLearnerNode), None)
                if !is_taken && !context.is_promote && !self.removed.contains(&id) =>
            {
                let is_learner = kind == Kind::ConfChangeAddLearnerNode;
                self.added_with_name.extend((!context.name.is_empty()).then_some(id));
                self.members.insert(
                    id,
                    Member {
                        id,
                        name: context.name,
                        peer_ur_ls: peer_urls,
                        is_learner,
                        ..Member::default()
                    },
                );
                true
            }
            (Kind::ConfChangeRemoveNode, Some(_)) => {
                self.members.remove(&id);
                self.removed.insert(id)
            }
            (Kind::ConfChangeUpdateNode, Some(known)) if !is_taken => {
                known.peer_ur_ls = peer_urls;
                true
            }
            _ => false,
        }
    }

    /// Sets a member's name and client URLs.
    pub(super) fn publish(&mut self, set: ClusterMemberAttrSetRequest) {
        if let Some(member) = self.members.get_mut(&set.member_id) {
            let attributes = set.member_attributes.unwrap_or_default();
            member.name = attributes.name;
            member.client_ur_ls = attributes.client_urls;
        }
    }

    /// The members, in the form in which responses list them.
    pub(super) fn shown(&self) -> Vec<Member> {
        self.members.values().cloned().collect()
    }

    /// The IDs of removed members.
    pub(super) const fn removed(&self) -> &BTreeSet<u64> {
        &self.removed
    }

    /// Each member, and whether it is a learner.
    pub(super) fn list(&self) -> impl Iterator<Item = (u64, bool)> {
        self.members.iter().map(|(id, member)| (*id, member.is_learner))
    }

    pub(super) fn was_added_with_name(&self, id: u64) -> bool {
        self.added_with_name.contains(&id)
    }

    /// Whether that member was removed.
    pub(super) fn has_removed(&self, id: u64) -> bool {
        self.removed.contains(&id)
    }

    /// Describes how a `ConfState` differs from this list, if it does.
    pub(super) fn difference(&self, conf_state: &ConfState) -> Option<String> {
        let of = |is_learner: bool| {
            let wanted = self.list().filter(|(_, it)| *it == is_learner);
            wanted.map(|(id, _)| id).collect::<Vec<u64>>()
        };
        let voters = of(false);
        let learners = of(true);
        let is_joint =
            !conf_state.voters_outgoing.is_empty() || !conf_state.learners_next.is_empty();
        (is_joint || conf_state.voters != voters || conf_state.learners != learners).then(|| {
            let has = &conf_state.voters;
            let also = &conf_state.learners;
            format!("voters {has:?} and learners {also:?}, should be {voters:?} and {learners:?}")
        })
    }
}

/// The membership change in an entry, if it has one.
pub(super) fn parse_change(entry: &Entry) -> Option<ConfChange> {
    let is_change = entry.kind == EntryKind::ConfChange;
    is_change.then(|| ConfChange::decode(entry.data.clone()).ok())?
}
/// The kind of a membership change, its member, and its URLs.
pub(super) fn change_of(request: &Request) -> Option<(Kind, u64, &[String])> {
    Some(match request {
        Request::MemberAdd(add) if add.request.is_learner => {
            (Kind::ConfChangeAddLearnerNode, add.id.0, &add.request.peer_ur_ls)
        }
        Request::MemberAdd(add) => (Kind::ConfChangeAddNode, add.id.0, &add.request.peer_ur_ls),
        Request::MemberPromote(ask) => (Kind::ConfChangeAddNode, ask.id, &[]),
        Request::MemberRemove(ask) => (Kind::ConfChangeRemoveNode, ask.id, &[]),
        Request::MemberUpdate(ask) => (Kind::ConfChangeUpdateNode, ask.id, &ask.peer_ur_ls),
        _ => return None,
    })
}
