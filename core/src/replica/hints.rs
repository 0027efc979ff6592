//! Writes and reads [hints](crate::raft::hints), the extra information that members put in unused
//! fields of Raft's messages. A leader uses them to [batch appends](crate::raft::append_batches),
//! and to move leadership by [priority](crate::raft::priorities).

use alloc::vec::Vec;

use bytes::Bytes;
use quorate_proto::raftpb::{self, MessageType};

use super::Replica;
use crate::ids::MemberId;
use crate::limits::APPLY_GAP_MAX;
use crate::raft::append_batches::AppendBatches;
use crate::raft::divergence::add_disputed_digest;
use crate::raft::hints::{UNFIT, UNWATCHED, short_id};
use crate::raft::priorities::PriorityAction;

impl Replica {
    /// Whether a message comes from another member and is addressed to this one. Hints are read
    /// before the raft crate checks that.
    pub(super) fn is_addressed(&self, from: MemberId, message: &raftpb::Message) -> bool {
        let own = self.leadership.own;
        (message.from, message.to) == (from.get(), own.get())
            && from != own
            && self.node.has_member(from)
    }

    pub(super) fn own_priority(&self) -> i64 {
        let Some(priorities) = &self.priorities else { return 0 };
        let unapplied = self.node.committed().get().saturating_sub(self.node.applied().get());
        let is_fit = self.may_campaign() && unapplied < APPLY_GAP_MAX;
        if is_fit { priorities.own } else { UNFIT }
    }

    pub(super) fn write_hints(&mut self, message: &mut raftpb::Message) {
        if self.runs_etcd(MemberId(message.to)) {
            return;
        }
        self.write_timestamp(message);
        let configured = self.priorities.as_ref().map_or(0, |it| it.own);
        match message.r#type() {
            MessageType::MsgApp => {
                // A later leader may have replaced the entry while this append waited.
                let before =
                    self.node.digest(message.index).filter(|it| it.term == message.log_term);
                message.reject_hint = before.map_or(0, |digest| digest.fingerprint);
                message.priority = configured;
            }
            MessageType::MsgReadIndexResp => {
                add_disputed_digest(message, |index| self.node.digest(index))
            }
            MessageType::MsgHeartbeat => {
                message.reject_hint = self.node.shared(&self.cut_rule);
                message.commit_term = self.node.term_at(message.commit).unwrap_or(0);
                message.priority = configured;
            }
            MessageType::MsgHeartbeatResp => {
                message.priority = self.own_priority();
                let unreached = self.priorities.as_mut().and_then(|it| it.unreached.pop_first());
                message.reject_hint = unreached.map_or(0, short_id);
            }
            MessageType::MsgAppResp if self.batches.is_some() && !self.has_watchers => {
                message.context = UNWATCHED;
            }
            _ => {}
        }
    }

    pub(super) fn read_hints(&mut self, from: MemberId, message: &raftpb::Message) {
        if message.term < self.role.term.get() || !self.is_addressed(from, message) {
            return;
        }
        if let (MessageType::MsgApp | MessageType::MsgHeartbeat, Some(priorities)) =
            (message.r#type(), &mut self.priorities)
        {
            priorities.note_leader(self.now, from, message.priority);
        }
        match (message.r#type(), &mut self.priorities, &mut self.batches) {
            _ if message.term > self.role.term.get() => {}
            (MessageType::MsgHeartbeat, ..) => self.cut_rule.shared = message.reject_hint,
            _ if !self.role.is_leader => {}
            (MessageType::MsgHeartbeatResp, Some(priorities), _) if self.node.is_voter(from) => {
                priorities.handle_answer(self.now, from, message.priority, message.reject_hint);
            }
            (MessageType::MsgAppResp, _, Some(batches)) => batches.handle_answer(self.now, message),
            _ => {}
        }
    }

    /// Hands leadership to a follower of higher priority that has kept up.
    pub(super) fn follow_priorities(&mut self) {
        let Self { priorities: Some(priorities), node, paused, .. } = self else { return };
        if !node.role().is_leader || node.is_handing_over() {
            return;
        }
        priorities.note_leader(self.now, self.leadership.own, priorities.own);
        let may_lead = |member| node.is_voter(member) && !paused.contains(member);
        let matched = |member| node.matched(member).filter(|_| may_lead(member));
        match priorities.on_tick(self.now, node.accepted(), matched) {
            Some(PriorityAction::TestDisk) => _ = node.propose([(Bytes::new(), 0)].into_iter()),
            Some(PriorityAction::HandOver(to)) => {
                self.hand_over(Some(to), "that member has a higher --leader-priority");
            }
            None => {}
        }
    }

    /// Returns those of a leader's messages that are not held back for a batch.
    pub(super) fn batch_appends(&mut self, messages: Vec<raftpb::Message>) -> Vec<raftpb::Message> {
        let Self { batches: Some(batches), node, .. } = self else { return messages };
        batches.pass(self.now, messages, |it| node.is_voter(it), |it| node.is_quorum_with(it))
    }

    /// Sends all appends that are held back for batching, because the leader or the members change.
    pub(super) fn end_batches(&mut self) {
        let held = self.batches.as_mut().map(AppendBatches::take_all);
        self.send_when_durable(held.unwrap_or_default());
    }
}
