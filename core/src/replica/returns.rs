//! Returns the forwarded proposals that have waited through a [silence](crate::raft::silences) of
//! their sender, and takes back this member's own.

use alloc::vec::Vec;

use prost::Message;
use quorate_proto::etcdserverpb::RequestHeader;
use quorate_proto::raftpb::{self, MessageType};

use super::Replica;
use crate::ids::{MemberId, RequestId, Term};
use crate::limits::PENDING_REQUESTS_MAX;
use crate::member::ToState;
use crate::raft::silences::silence_min;

/// The header of an `InternalRaftRequest`. A leader need not decode the request itself.
#[derive(Message)]
struct HeaderOnly {
    #[prost(message, optional, tag = "100")]
    header: Option<RequestHeader>,
}

/// Returns the ID under which its sender can propose an entry again.
fn request_id(entry: &raftpb::Entry) -> Option<u64> {
    if entry.r#type() != raftpb::EntryType::EntryNormal {
        return None;
    }
    Some(HeaderOnly::decode(entry.data.clone()).ok()?.header?.id)
}

/// Whether a message is a leader's return of proposals.
pub(super) fn is_return(message: &raftpb::Message) -> bool {
    message.r#type() == MessageType::MsgProp && message.reject
}

impl Replica {
    /// Moves the proposals that must be returned from a forwarded message into an answer.
    pub(super) fn return_outdated(&mut self, from: MemberId, message: &mut raftpb::Message) {
        let Some(heard) = self.heard.get(&from) else { return };
        if !heard.has_outlasted_silence(message.request_snapshot, silence_min(self.tick)) {
            return;
        }
        let mut returned = Vec::new();
        message.entries.retain(|entry| {
            let Some(id) = request_id(entry) else { return true };
            returned.push(raftpb::Entry { index: id, ..raftpb::Entry::default() });
            false
        });
        if returned.is_empty() {
            return;
        }
        // This type of message is never duplicated, and is kept while a connection is replaced.
        let answer = raftpb::Message {
            r#type: MessageType::MsgProp.into(),
            from: self.leadership.own.get(),
            to: from.get(),
            term: message.term,
            reject: true,
            entries: returned,
            ..raftpb::Message::default()
        };
        self.send_when_durable(Vec::from([answer]));
    }

    /// Counts proposals that this member has forwarded.
    pub(super) fn note_forwarded(&mut self, count: usize) {
        self.returnable = PENDING_REQUESTS_MAX.min(self.returnable + count);
    }

    pub(super) fn handle_return(&mut self, from: MemberId, message: &raftpb::Message) {
        // An older release takes it for a proposal, which only a leader would accept.
        if self.leader_clock.is_none() || !self.is_addressed(from, message) {
            return;
        }
        let in_term = Term(message.term);
        for entry in message.entries.iter().take(self.returnable) {
            self.returnable -= 1;
            self.tell_state(ToState::ProposalReturned { id: RequestId(entry.index), in_term });
        }
    }
}
