//! Writes and reads the timestamps of a leader's clock, and drops the forwarded proposals that have
//! [expired](crate::raft::expiry).

use quorate_proto::raftpb::{self, MessageType};

use super::Replica;
use super::returns::is_return;
use crate::ids::{MemberId, Term};
use crate::member::{Note, ReplicaOutput};
use crate::raft::expiry::{has_expired, timestamp};

/// Whether this kind of message has a leader's timestamp. A member can learn of its leader from
/// each of these, or get a proposal back, and then needs one to forward proposals at once.
fn has_timestamp(message: &raftpb::Message) -> bool {
    use MessageType::{MsgApp, MsgHeartbeat, MsgSnap};
    matches!(message.r#type(), MsgApp | MsgHeartbeat | MsgSnap) || is_return(message)
}

/// Returns a leader's term and timestamp. The latter is in a field that these messages do not use
/// otherwise: see [`hints`](crate::raft::hints).
pub(super) fn timestamp_in(message: &raftpb::Message) -> Option<(Term, u64)> {
    has_timestamp(message).then_some((Term(message.term), message.request_snapshot))
}

impl Replica {
    pub(super) fn write_timestamp(&self, message: &mut raftpb::Message) {
        let Some(clock) = &self.leader_clock else { return };
        if has_timestamp(message) {
            message.request_snapshot = timestamp(self.now);
        } else if message.r#type() == MessageType::MsgProp {
            message.request_snapshot = clock.lower_bound_at(Term(message.term), self.now);
        }
    }

    /// Takes the timestamp of a message that this member has handled. Only then does it know
    /// whether the sender leads, because a newcomer's list of members may lack its leader.
    pub(super) fn note_timestamp(&mut self, from: MemberId, timestamp: Option<(Term, u64)>) {
        let (Some(clock), Some((term, timestamp))) = (&mut self.leader_clock, timestamp) else {
            return;
        };
        let role = self.node.role();
        if (role.leader, role.term) == (Some(from), term) {
            clock.handle_timestamp(self.now, term, timestamp);
        }
    }

    /// Removes the proposals that come too late from a forwarded message. Returns whether raft
    /// should get it.
    pub(super) fn screen_proposals(
        &mut self,
        from: MemberId,
        message: &mut raftpb::Message,
    ) -> bool {
        // A timestamp means something only on the clock of its term's leader, and etcd sends none.
        let is_own_term = self.node.role().is_leader && self.node.role().term.get() == message.term;
        if self.leader_clock.is_none() || !is_own_term || self.runs_etcd(from) {
            return true;
        }
        // Raft's checks report a message that was empty from the start.
        let was_empty = message.entries.is_empty();
        self.drop_expired(from, message);
        self.return_outdated(from, message);
        was_empty || !message.entries.is_empty()
    }

    fn drop_expired(&mut self, from: MemberId, message: &mut raftpb::Message) {
        let count = message.entries.len();
        // A proposal has no index yet, so that field carries its expiry.
        message.entries.retain(|entry| !has_expired(entry.index, self.now));
        if message.entries.len() < count {
            self.outputs.push_back(ReplicaOutput::Note(Note::ProposalsExpired { from }));
        }
    }
}
