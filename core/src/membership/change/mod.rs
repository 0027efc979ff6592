//! Membership changes: encoded for the log, and applied to the members and to raft's configuration.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_proto::raftpb::{ConfChange, ConfChangeType, ConfState};
use serde::{Deserialize, Serialize};

use super::{MemberRecord, Members};
use crate::error::Refusal;
use crate::ids::{MemberId, RequestId};
use crate::member::MemberKind;
use crate::storage::Write;

/// A change of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// Adds a new member, as voter or learner.
    Add(MemberRecord),
    /// Makes a learner a voter.
    Promote(MemberId),
    /// Changes a member's peer URLs.
    Update(MemberRecord),
    /// Removes a member for ever.
    Remove(MemberId),
}

/// etcd's context of a change, as JSON: a member, and whether it is promoted.
#[derive(Deserialize, Serialize)]
struct ConfChangeContext {
    #[serde(flatten)]
    record: MemberRecord,
    #[serde(rename = "isPromote", default)]
    is_promote: bool,
    /// Not in etcd: see [`Change::encode_checked`].
    #[serde(rename = "isChecked", default, skip_serializing_if = "core::ops::Not::not")]
    is_checked: bool,
}

impl ConfChangeContext {
    fn encode(&self) -> Bytes {
        let json = serde_json::to_vec(self);
        json.expect("strings and numbers always have a JSON form").into()
    }
}

impl Change {
    /// Decodes an entry's change; `None` if its context is invalid or names another member.
    pub(crate) fn load(change: &ConfChange) -> Option<Self> {
        let context = || {
            let context: ConfChangeContext = serde_json::from_slice(&change.context).ok()?;
            (context.record.id == change.node_id).then_some(context)
        };
        match change.r#type() {
            ConfChangeType::ConfChangeRemoveNode => Some(Self::Remove(MemberId(change.node_id))),
            ConfChangeType::ConfChangeUpdateNode => Some(Self::Update(context()?.record)),
            ConfChangeType::ConfChangeAddLearnerNode => Some(Self::Add(context()?.record)),
            ConfChangeType::ConfChangeAddNode => {
                let ConfChangeContext { record, is_promote, .. } = context()?;
                Some(if is_promote {
                    Self::Promote(MemberId(record.id))
                } else {
                    Self::Add(record)
                })
            }
        }
    }

    /// Whether [`Self::encode_checked`] made this entry.
    pub(crate) fn is_checked(change: &ConfChange) -> bool {
        serde_json::from_slice(&change.context)
            .is_ok_and(|context: ConfChangeContext| context.is_checked)
    }

    /// Encodes a change that the leader has checked. The entry for a new learner is marked as
    /// checked, so that members need not check the limit on learners again. etcd ignores the mark.
    pub(crate) fn encode_checked(&self, id: RequestId) -> ConfChange {
        let mut change = self.encode(id);
        if let Self::Add(record) = self
            && record.kind() == MemberKind::Learner
        {
            let context =
                ConfChangeContext { record: record.clone(), is_promote: false, is_checked: true };
            change.context = context.encode();
        }
        change
    }

    /// Encodes the change for the log, with the id of its request.
    pub(crate) fn encode(&self, id: RequestId) -> ConfChange {
        let context = |record: MemberRecord, is_promote| {
            ConfChangeContext { record, is_promote, is_checked: false }.encode()
        };
        let (kind, node_id, context) = match self.clone() {
            Self::Add(record) => {
                let kind = match record.kind() {
                    MemberKind::Voter => ConfChangeType::ConfChangeAddNode,
                    MemberKind::Learner => ConfChangeType::ConfChangeAddLearnerNode,
                };
                (kind, record.id, context(record, false))
            }
            Self::Promote(member) => {
                let record = MemberRecord { id: member.get(), ..MemberRecord::default() };
                (ConfChangeType::ConfChangeAddNode, record.id, context(record, true))
            }
            Self::Update(record) => {
                (ConfChangeType::ConfChangeUpdateNode, record.id, context(record, false))
            }
            Self::Remove(member) => {
                (ConfChangeType::ConfChangeRemoveNode, member.get(), Default::default())
            }
        };
        ConfChange { id: id.get(), r#type: kind as i32, node_id, context }
    }
}

impl Members {
    /// Applies a change, or refuses it. All members decide alike, because a refused entry stays in
    /// the log too. Only accepted changes affect raft's configuration.
    pub(crate) fn apply_change(&mut self, change: &Change) -> Result<Vec<Write>, Refusal> {
        self.check_change(change)?;
        Ok(match change {
            Change::Add(record) => self.insert(record.clone()),
            Change::Promote(member) => self.amend(*member, |known| known.is_learner = false),
            Change::Update(record) => {
                let urls = record.peer_urls.clone();
                self.amend(MemberId(record.id), |known| known.peer_urls = urls)
            }
            Change::Remove(member) => self.remove(*member),
        })
    }

    /// Whether a change is possible at all. Whether it is safe is checked before it is proposed.
    pub(crate) fn check_change(&self, change: &Change) -> Result<(), Refusal> {
        let known = |id: MemberId| self.members.get(&id).ok_or(Refusal::MemberNotFound);
        match change {
            Change::Add(record) => {
                let id = MemberId(record.id);
                // Raft takes 0 for no member. A removed member may still run, and send messages
                // under its ID.
                if id.get() == 0 || self.removed.contains(&id) {
                    return Err(Refusal::MemberNotFound);
                }
                if self.members.contains_key(&id) {
                    return Err(Refusal::MemberExist);
                }
                self.check_urls(id, &record.peer_urls)
            }
            Change::Promote(member) if known(*member)?.kind() == MemberKind::Learner => Ok(()),
            Change::Promote(_) => Err(Refusal::MemberNotLearner),
            Change::Update(record) => {
                known(MemberId(record.id))?;
                self.check_urls(MemberId(record.id), &record.peer_urls)
            }
            Change::Remove(member) => known(*member).map(|_| ()),
        }
    }

    /// Whether there is room for a learner that the change may add.
    pub(crate) fn check_learners(
        &self,
        change: &Change,
        learners_max: usize,
    ) -> Result<(), Refusal> {
        let learners =
            self.members.values().filter(|member| member.kind() == MemberKind::Learner).count();
        match change {
            Change::Add(record)
                if record.kind() == MemberKind::Learner && learners >= learners_max =>
            {
                Err(Refusal::TooManyLearners)
            }
            _ => Ok(()),
        }
    }

    /// Checks that no two members share a peer URL.
    fn check_urls(&self, id: MemberId, urls: &[String]) -> Result<(), Refusal> {
        let others = self.members.iter().filter(|(other, _)| **other != id);
        let mut taken = others.flat_map(|(_, record)| &record.peer_urls);
        let is_taken = taken.any(|url| urls.contains(url));
        if is_taken { Err(Refusal::PeerUrlExist) } else { Ok(()) }
    }

    fn amend(&mut self, id: MemberId, amend: impl FnOnce(&mut MemberRecord)) -> Vec<Write> {
        let Some(known) = self.members.get_mut(&id) else { return Vec::new() };
        amend(known);
        alloc::vec![known.row()]
    }
}

/// Applies `change` to raft's configuration.
pub(crate) fn apply_to_conf_state(state: &mut ConfState, change: &Change) {
    let (id, list) = match change {
        Change::Add(record) => match record.kind() {
            MemberKind::Voter => (record.id, Some(&mut state.voters)),
            MemberKind::Learner => (record.id, Some(&mut state.learners)),
        },
        Change::Promote(member) => {
            state.learners.retain(|&learner| learner != member.get());
            (member.get(), Some(&mut state.voters))
        }
        Change::Remove(member) => {
            state.voters.retain(|&voter| voter != member.get());
            state.learners.retain(|&learner| learner != member.get());
            (member.get(), None)
        }
        Change::Update(_) => return,
    };
    if let Some(list) = list {
        list.push(id);
        list.sort_unstable();
    }
}

#[cfg(test)]
mod tests;
