//! Matches proposals to the clients' calls that they carry, from outside the member.
//!
//! A member receives a call and later proposes an entry, which does not contain the call's number.
//! Values are never used twice, so equal contents identify the call.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::Request;
use quorate_core::ids::{MemberId, RequestId, Term};
use quorate_core::member::ToReplica;
use quorate_core::peer::Message;
use quorate_core::storage::EntryKind;
use quorate_proto::etcdserverpb::InternalRaftRequest;
use quorate_proto::peer::PeerMessage;
use quorate_proto::raftpb::{ConfChange, ConfChangeType as Kind};

use crate::world::observe::{CallId, Observation};

/// The proposals of one run of a member, and the calls that it may still propose.
#[derive(Default)]
pub(crate) struct Proposals {
    /// The deadline of the proposal that comes next.
    pub(crate) deadline: Option<ToReplica>,
    /// IDs of all proposals.
    made: BTreeSet<RequestId>,
    /// Calls without a proposal so far.
    open: Vec<(CallId, Request)>,
    /// Unproposed membership changes that were already answered: a leader may still propose one
    /// after its caller gave up.
    abandoned_changes: Vec<Request>,
}

impl Proposals {
    /// Records a call that the member has received.
    pub(crate) fn note(&mut self, call: CallId, request: Request) {
        self.open.push((call, request));
    }

    /// Removes a call that was answered.
    pub(crate) fn forget(&mut self, call: CallId) {
        let Some(at) = self.open.iter().position(|(open, _)| *open == call) else { return };
        let (_, request) = self.open.remove(at);
        self.abandoned_changes.extend(target(&request).is_some().then_some(request));
    }

    /// Returns the observation for the oracles if `message` is a proposal.
    pub(crate) fn observe(&mut self, member: MemberId, message: &ToReplica) -> Option<Observation> {
        let ToReplica::Propose { id, data, kind, in_term, .. } = message else { return None };
        let call = self.take(member, *id, *kind, data);
        Some(Observation::Proposed { member, id: *id, term: *in_term, call, data: data.clone() })
    }

    /// Reports a membership change that is forwarded to the leader, which counts as proposed.
    pub(crate) fn observe_sent(
        &mut self,
        member: MemberId,
        message: &PeerMessage,
    ) -> Option<Observation> {
        let Some(Message::ChangeRequest(request)) = &message.message else { return None };
        let id = RequestId(request.id);
        let term = Term(request.term);
        let data = request.change.clone();
        let call = self.take(member, id, EntryKind::ConfChange, &data);
        Some(Observation::Proposed { member, id, term, call, data })
    }

    /// `member` made or forwarded a proposal. Returns its call, if this is the first proposal and
    /// the call is certain.
    fn take(
        &mut self,
        member: MemberId,
        id: RequestId,
        kind: EntryKind,
        data: &Bytes,
    ) -> Option<CallId> {
        // Repeated proposals, and those forwarded by other members, belong to no new call.
        let is_new = id.is_of(member) && self.made.insert(id);
        if !is_new || self.open.is_empty() {
            return None;
        }
        let mut open = self.open.iter();
        let found = if kind == EntryKind::Normal {
            let entry = InternalRaftRequest::decode(data.clone()).ok()?;
            open.position(|(_, request)| carries(&entry, request))?
        } else {
            let change = ConfChange::decode(data.clone()).ok()?;
            if let Some(position) =
                self.abandoned_changes.iter().position(|request| is_change_for(&change, request))
            {
                self.abandoned_changes.remove(position);
                return None;
            }
            open.position(|(_, request)| is_change_for(&change, request))?
        };
        Some(self.open.remove(found).0)
    }
}

/// Whether a proposal carries this request. Values are never used twice, so equal contents are the
/// same request. Equal deletions are matched in order, which makes no difference.
fn carries(entry: &InternalRaftRequest, request: &Request) -> bool {
    match request {
        Request::Put(put) => entry.put.as_ref() == Some(put),
        Request::DeleteRange(delete) => entry.delete_range.as_deref() == Some(delete),
        Request::Txn(txn) => entry.txn.as_deref() == Some(txn),
        Request::Compact(compact) => entry.compaction.as_deref() == Some(compact),
        Request::LeaseGrant(grant) => entry
            .lease_grant
            .as_ref()
            .is_some_and(|g| g.ttl == grant.ttl && (grant.id == 0 || g.id == grant.id)),
        Request::LeaseRevoke(revoke) => entry.lease_revoke.as_deref() == Some(revoke),
        Request::Alarm(alarm) => entry.alarm.as_deref() == Some(alarm),
        Request::Auth(auth) => InternalRaftRequest { header: None, ..entry.clone() } == **auth,
        _ => false,
    }
}

/// Whether a membership change is the one that a request asks for.
fn is_change_for(change: &ConfChange, request: &Request) -> bool {
    target(request)
        .is_some_and(|(kinds, id)| kinds.contains(&change.r#type()) && change.node_id == id)
}

/// The type of membership change a request asks for, and the member it concerns.
fn target(request: &Request) -> Option<(&'static [Kind], u64)> {
    Some(match request {
        Request::MemberAdd(ask) => {
            (&[Kind::ConfChangeAddNode, Kind::ConfChangeAddLearnerNode], ask.id.get())
        }
        Request::MemberPromote(ask) => (&[Kind::ConfChangeAddNode], ask.id),
        Request::MemberRemove(ask) => (&[Kind::ConfChangeRemoveNode], ask.id),
        Request::MemberUpdate(ask) => (&[Kind::ConfChangeUpdateNode], ask.id),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::MemberRemoveRequest;

    use super::*;

    #[test]
    fn change_proposed_after_its_call_ended_is_not_attributed_to_another() {
        let mut proposals = Proposals::default();
        let member = MemberId(1);
        let remove = || Request::MemberRemove(MemberRemoveRequest { id: 3 });
        let change = ConfChange {
            r#type: Kind::ConfChangeRemoveNode as i32,
            node_id: 3,
            ..ConfChange::default()
        };
        let data = Bytes::from(change.encode_to_vec());
        // The upper bits of a request ID identify the member.
        let [first, second] = [1, 2].map(|n| RequestId((1 << 48) + n));
        proposals.note(CallId(7), remove());
        proposals.forget(CallId(7));
        proposals.note(CallId(8), remove());
        let mut take = |id| proposals.take(member, id, EntryKind::ConfChange, &data);
        assert_eq!(take(first), None);
        assert_eq!(take(second), Some(CallId(8)));
    }
}
