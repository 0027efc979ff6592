//! Encodes *hints*: extra information that members send each other in fields that Raft's messages
//! leave empty.
//!
//! A follower *suspects* a leader that seems to have failed, and tells the other followers its rank
//! as a candidate, so that they can hold an early election (`failover.rs`). A member *may stand* if
//! it is able to be a candidate.
//!
//! etcd and earlier releases of Quorate ignore all hints, so they need no negotiation. Between
//! members that know frames of version 2, `transport/peers/adapter/mod.rs` of the server sends each
//! hint as a typed field.
//!
//! | Message | Field | Meaning |
//! |---|---|---|
//! | `MsgHeartbeat` | `reject_hint` | the last entry that all members have |
//! | `MsgHeartbeat` | `commit_term` | the term of the entry that it commits, unless that is cut |
//! | `MsgApp` | `reject_hint` | the [fingerprint](super::divergence) of the entry before it |
//! | `MsgReadIndexResp` | `log_term`, `reject_hint` | term and fingerprint of a disputed entry |
//! | `MsgApp`, `MsgHeartbeat` | `priority` | the sender's priority |
//! | `MsgHeartbeatResp` | `priority` | the sender's priority, or [`UNFIT`] |
//! | `MsgHeartbeatResp` | `reject_hint` | the [`short_id`] of a voter that it cannot reach |
//! | `MsgHeartbeatResp` to a follower | `reject` | the sender suspects the leader of this term |
//! | that message | `log_term`, `index` | the end of the sender's log |
//! | that message | `reject_hint` | 1 if the sender may stand |
//! | `MsgAppResp` | `context` | [`UNWATCHED`] |
//! | `MsgApp`, `MsgHeartbeat`, `MsgSnap` | `request_snapshot` | a [timestamp](super::expiry) |
//! | `MsgProp` | `index` of each entry | the timestamp at which it expires |
//! | `MsgProp` | `request_snapshot` | the timestamp at which it was made |
//! | `MsgProp` from a leader | `reject` | the leader [returns](super::silences) proposals |
//! | that message | `index` of each entry | the ID of a returned proposal |

use core::cmp::Reverse;

use bytes::Bytes;
use quorate_proto::raftpb::{Message, MessageType};

use super::failover::Rank;
use super::message::NUMBER_MAX;
use crate::ids::{MemberId, Term};

/// The priority of a member that should not lead now.
pub(crate) const UNFIT: i64 = i64::MIN;
/// The sender has no watchers, so its appends may be batched.
pub(crate) const UNWATCHED: Bytes = Bytes::from_static(b"u");

/// Shortens a member's ID so that it fits a field meant for log indexes, where 0 means none. All
/// releases refuse a message with a full 64-bit ID there.
pub(crate) const fn short_id(member: MemberId) -> u64 {
    member.get() % NUMBER_MAX + 1
}

pub(crate) fn encode_suspicion(own: Rank, term: Term, to: MemberId) -> Message {
    let (log_term, index) = own.log_end;
    Message {
        r#type: MessageType::MsgHeartbeatResp as i32,
        to: to.get(),
        from: own.id().get(),
        term: term.get(),
        log_term,
        index,
        reject: true,
        reject_hint: own.may_stand.into(),
        priority: own.priority,
        ..Message::default()
    }
}

/// Returns the sender's rank, if this message is a suspicion.
pub(crate) fn parse_suspicion(message: &Message) -> Option<Rank> {
    (message.r#type() == MessageType::MsgHeartbeatResp && message.reject).then_some(Rank {
        may_stand: message.reject_hint == 1,
        log_end: (message.log_term, message.index),
        priority: message.priority,
        member: Reverse(MemberId(message.from)),
    })
}
