//! Tells the *shell*, the code that does the member's I/O, whether this member is *unfit*: unable
//! to serve clients while other members may. The rules are in [`fitness`](crate::raft::fitness).

use alloc::vec::Vec;

use quorate_proto::raftpb::{self, MessageType};

use super::Replica;
use crate::ids::{LogIndex, MemberId};
use crate::member::{Note, ReplicaOutput};
use crate::raft::fitness::{Contact, Fitness, ReplicaStatus};

impl Replica {
    /// Notes how far the leader has committed, if this is its message for this member.
    pub(super) fn note_commit(&mut self, from: MemberId, message: &raftpb::Message) {
        let is_from_leader = self.role.leader == Some(from)
            && self.role.term.get() == message.term
            && self.is_addressed(from, message);
        let Some(fitness) = self.fitness.as_mut().filter(|_| is_from_leader) else { return };
        match message.r#type() {
            _ if self.role.is_leader => {}
            MessageType::MsgApp => fitness.leader_commit = LogIndex(message.commit),
            MessageType::MsgHeartbeat => fitness.acknowledged = Some(LogIndex(message.commit)),
            _ => {}
        }
    }

    pub(super) fn watch_fitness(&mut self) {
        let Some(fitness) = &self.fitness else { return };
        let status = ReplicaStatus {
            contact: self.contact(fitness),
            committed: self.node.committed(),
            persisted: self.node.persisted(),
            applied: self.node.applied(),
            is_damaged: self.wants_snapshot,
            is_sole_voter: self.node.is_sole_voter(),
        };
        if let Some(fitness) = &mut self.fitness
            && fitness.on_tick(status)
        {
            self.outputs.push_back(ReplicaOutput::Note(Note::Fitness { unfit: fitness.unfit() }));
        }
    }

    fn contact(&self, fitness: &Fitness) -> Contact {
        let is_silent = |it: &MemberId| fitness.is_silent(self.now, self.last_heard(*it));
        let role = self.node.role();
        if !role.is_leader && role.leader.is_some_and(|leader| !is_silent(&leader)) {
            return Contact::Follows;
        }
        let (silent, heard): (Vec<_>, Vec<_>) =
            self.node.expected_senders().into_iter().partition(is_silent);
        if role.is_leader && (silent.is_empty() || self.node.is_quorum_with(&heard)) {
            return Contact::Leads;
        }
        // Voters do not tell a learner of their elections.
        let is_learner = !self.node.is_voter(self.leadership.own);
        if is_learner || self.node.is_quorum(&silent) { Contact::Lost } else { Contact::Leaderless }
    }
}
