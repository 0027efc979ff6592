//! Acts on the findings about [parted logs](crate::raft::parted_logs).

use quorate_proto::raftpb;

use super::Replica;
use crate::ids::MemberId;
use crate::member::{Note, ReplicaOutput};
use crate::raft::parted_logs::Finding;

impl Replica {
    /// Takes a message that comes from another history, or is about one. Returns whether it did.
    pub(super) fn handle_parted_log(&mut self, from: MemberId, message: &raftpb::Message) -> bool {
        // The read index of etcd's only voter can be too low after its restart.
        if self.runs_etcd(from) {
            return false;
        }
        let is_outvoted = match self.node.check_history(&mut self.parted_logs, from, message) {
            Finding::Usual => return false,
            Finding::Dropped => return true,
            Finding::Parted => false,
            Finding::Outvoted => true,
        };
        if self.node.role().leader == Some(from) {
            self.node.forget_leader();
        }
        let note = Note::OtherHistory { leader: from, is_outvoted };
        self.outputs.push_back(ReplicaOutput::Note(note));
        true
    }

    pub(super) fn ask_doubtful_leader(&mut self) {
        let has_leader = self.node.role().leader.is_some();
        if let Some(question) = self.parted_logs.on_tick(has_leader, self.node.committed().get()) {
            self.send(question);
        }
    }
}
