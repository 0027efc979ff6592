//! Passes a peer's messages to Raft, after the parts of the replica that must see them first.

use quorate_proto::raftpb::{self, MessageType};

use super::Replica;
use super::returns::is_return;
use crate::ids::{MemberId, Term};
use crate::input::Followers;
use crate::member::ReplicaOutput;
use crate::raft::silences::{Heard, silence_min};

impl Replica {
    pub(super) fn handle_peer(&mut self, from: MemberId, message: raftpb::Message) {
        let term = Term(message.term);
        if self.handle_divergence(from, &message) || self.handle_lost_data_message(from, &message) {
            // Raft does not get this message, but its sender is not silent.
            return self.note_heard(from, term);
        }
        if self.node.has_member(from) {
            let heard = self.heard.entry(from).or_insert(Heard::first(self.now));
            heard.handle_message(self.now, silence_min(self.tick));
            let is_answer =
                matches!(message.r#type(), MessageType::MsgAppResp | MessageType::MsgHeartbeatResp);
            if is_answer && self.role.is_leader {
                self.leadership.answered.insert(from, self.now);
            }
        }
        if self.candidate_lacks_required_entry(&message)
            || self.intercept_for_failover(from, &message)
        {
            return;
        }
        self.read_hints(from, &message);
        self.note_commit(from, &message);
        self.step_message(from, message);
        self.note_heard(from, term);
    }

    /// Gives raft a message, which may have waited since its sender was heard.
    pub(super) fn step_message(&mut self, from: MemberId, mut message: raftpb::Message) {
        if is_return(&message) {
            return self.handle_return(from, &message);
        }
        let is_proposal = message.r#type() == MessageType::MsgProp;
        if is_proposal && self.runs_etcd(from) {
            // etcd's followers do not say for which term a proposal is, and never repeat it.
            message.term = self.node.role().term.get();
        }
        if is_proposal && self.node.is_handing_over() {
            return self.forwarded.push(from, message);
        }
        if is_proposal && !self.screen_proposals(from, &mut message) {
            return;
        }
        self.node.drop_unproven_commit(&mut message);
        let may_campaign = self.may_campaign();
        let is_awaited = self.read_quorum.awaits(&message);
        match self.node.handle_message(from, message, may_campaign) {
            Err(how) => self.outputs.push_back(ReplicaOutput::Misbehaved { from, how }),
            Ok(()) if is_awaited && self.node.is_voter(from) => {
                let is_quorum = |answered: &[MemberId]| self.node.is_quorum_with(answered);
                self.read_quorum.handle_answer(self.now, from, is_quorum);
            }
            Ok(()) => {}
        }
        if let Some(batches) = self.batches.as_mut().filter(|_| is_proposal && self.role.is_leader)
            && self.node.has_member(from)
        {
            batches.note_proposed(from, self.node.accepted());
        }
        // Clients that promote a learner often wait only for its first message.
        let Followers { active, in_sync } = &self.followers;
        let is_known = in_sync.contains(&from) && active.contains(&from);
        if self.role.is_leader && !is_known && !self.node.is_voter(from) {
            self.announce_followers();
        }
    }
}
