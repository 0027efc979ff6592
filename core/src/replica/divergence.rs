//! Acts on the check for [diverged logs](crate::raft::divergence).

use quorate_proto::raftpb;

use super::Replica;
use crate::ids::MemberId;
use crate::member::{Note, ReplicaOutput};
use crate::raft::divergence::DivergenceVerdict;

impl Replica {
    /// Handles a message from a diverged leader, or the answer to a query about one. Returns
    /// whether it has consumed the message.
    pub(super) fn handle_divergence(&mut self, from: MemberId, message: &raftpb::Message) -> bool {
        // The read index of etcd's only voter can be too low after its restart, which would look
        // like a divergence.
        if self.runs_etcd(from) {
            return false;
        }
        let is_outvoted = match self.node.check_divergence(&mut self.divergence, from, message) {
            DivergenceVerdict::PassToRaft => return false,
            DivergenceVerdict::Drop => return true,
            DivergenceVerdict::Diverged => false,
            DivergenceVerdict::Outvoted => true,
        };
        if self.node.role().leader == Some(from) {
            self.node.forget_leader();
        }
        let note = Note::OtherHistory { leader: from, is_outvoted };
        self.outputs.push_back(ReplicaOutput::Note(note));
        true
    }

    /// Asks a leader that has diverged, or may have, for a read index.
    pub(super) fn query_diverged_leader(&mut self) {
        let has_leader = self.node.role().leader.is_some();
        if let Some(query) = self.divergence.on_tick(has_leader, self.node.committed().get()) {
            self.send(query);
        }
    }
}
