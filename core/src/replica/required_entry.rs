//! Keeps this member from voting for a log that lacks a committed entry which a peer has reported.
//!
//! Raft needs no such rule, because a majority of voters has each committed entry. But a voter that
//! was rolled back to an old copy of its data has forgotten entries that it acknowledged. The
//! [comparison with the peers' data](crate::evidence) says which entry is required.

use quorate_proto::raftpb::{Message, MessageType};

use super::Replica;
use crate::evidence::LogPosition;
use crate::ids::MemberId;

/// See [`ReplicaInput::RequireEntry`](crate::member::ReplicaInput::RequireEntry).
#[derive(Debug, Default)]
pub(super) struct RequiredEntry {
    pub(super) holder: Option<MemberId>,
    pub(super) position: LogPosition,
}

impl Replica {
    /// Whether a log with this last term and index may get this member's vote.
    pub(super) fn may_be_elected(&self, (term, index): (u64, u64)) -> bool {
        let RequiredEntry { holder, position } = self.required;
        // This member follows no leader of another history, so it must not wait for one.
        LogPosition { term, index } >= position
            || holder.is_some_and(|holder| self.divergence.has_diverged(holder))
    }

    /// Whether a message asks for a vote for a log that lacks the required entry.
    pub(super) fn candidate_lacks_required_entry(&self, message: &Message) -> bool {
        matches!(message.r#type(), MessageType::MsgVote | MessageType::MsgPreVote)
            && !self.may_be_elected((message.log_term, message.index))
    }
}
