//! Writes and reads the stamps of a leader's clock, and drops the forwarded proposals that have
//! [expired](crate::raft::expiry).

use quorate_proto::raftpb::{self, MessageType};

use super::Replica;
use crate::ids::{MemberId, Term};
use crate::member::{Note, ReplicaOutput};
use crate::raft::expiry::{has_expired, stamp};

/// Whether a member can learn of its leader from this message, and then forward proposals at once.
fn is_stamped(message: &raftpb::Message) -> bool {
    use MessageType::{MsgApp, MsgHeartbeat, MsgSnap};
    matches!(message.r#type(), MsgApp | MsgHeartbeat | MsgSnap)
}

pub(super) fn stamp_in(message: &raftpb::Message) -> Option<(Term, u64)> {
    is_stamped(message).then_some((Term(message.term), message.request_snapshot))
}

impl Replica {
    pub(super) fn write_stamp(&self, message: &mut raftpb::Message) {
        if self.leader_clock.is_some() && is_stamped(message) {
            message.request_snapshot = stamp(self.now);
        }
    }

    /// Takes the stamp of a message that this member has handled. Only then does it know whether
    /// the sender leads, because a newcomer's list of members may lack its leader.
    pub(super) fn note_stamp(&mut self, from: MemberId, stamp: Option<(Term, u64)>) {
        let (Some(clock), Some((term, stamp))) = (&mut self.leader_clock, stamp) else { return };
        let role = self.node.role();
        if (role.leader, role.term) == (Some(from), term) {
            clock.handle_stamp(self.now, term, stamp);
        }
    }

    /// Returns whether any proposal of this forwarded message is left.
    pub(super) fn drop_expired(&mut self, from: MemberId, message: &mut raftpb::Message) -> bool {
        let is_own_term = self.node.role().is_leader && self.node.role().term.get() == message.term;
        if self.leader_clock.is_none() || !is_own_term || self.runs_etcd(from) {
            return true;
        }
        let count = message.entries.len();
        message.entries.retain(|entry| !has_expired(entry.index, self.now));
        if message.entries.len() == count {
            return true;
        }
        self.outputs.push_back(ReplicaOutput::Note(Note::ProposalsExpired { from }));
        !message.entries.is_empty()
    }
}
