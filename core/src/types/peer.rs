//! Messages between members.

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_peer::*;

pub use quorate_proto::peer::{PeerMessage, peer_message::Message};
pub use quorate_proto::raftpb;

/// A message's class. Each has its own ordered stream: urgent messages never wait for bulky ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// Votes, heartbeats, their answers, ReadIndex messages, leadership transfer.
    Urgent,
    /// Appends, their answers, forwarded proposals.
    Bulk,
    /// Announcements of a snapshot; the transport streams the snapshot with them.
    Snapshot,
}

impl Class {
    /// The class of a message.
    pub fn of(message: &Message) -> Self {
        use raftpb::MessageType as Kind;
        match message {
            Message::Ask(_)
            | Message::Answer(_)
            | Message::ChangeRequest(_)
            | Message::ChangeRefusal(_)
            | Message::Report(_)
            | Message::Correction(_) => Self::Urgent,
            Message::Raft(raft) => match raft.r#type() {
                Kind::MsgSnap => Self::Snapshot,
                Kind::MsgApp | Kind::MsgAppResp | Kind::MsgProp => Self::Bulk,
                _ => Self::Urgent,
            },
        }
    }
}

/// Whether a message is still useful if it is delivered late, because it belongs to one term or one
/// question and no newer message replaces it. All other messages report a current state, which raft
/// sends anew.
pub fn stays_valid(message: &Message) -> bool {
    match message {
        Message::Ask(_) | Message::ChangeRequest(_) => true,
        Message::Raft(raft) => raft.r#type() == raftpb::MessageType::MsgProp,
        Message::Answer(_)
        | Message::ChangeRefusal(_)
        | Message::Report(_)
        | Message::Correction(_) => false,
    }
}
