//! Shows this member's log to the check for [parted logs](crate::raft::parted_logs).

use ::raft::eraftpb::EntryType;
use quorate_proto::raftpb::{Message, MessageType};

use super::Node;
use crate::ids::MemberId;
use crate::raft::message::check_append;
use crate::raft::parted_logs::{Finding, PartedLogs, Stamp, fingerprint};

impl Node {
    /// `None` if the log does not reach that index, or was cut after it.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        self.node.raft.raft_log.term(index).ok().filter(|term| *term != 0)
    }

    pub(crate) fn stamp(&self, index: u64) -> Option<Stamp> {
        let log = &self.node.raft.raft_log;
        let term = self.term_at(index)?;
        let entry = match index.checked_sub(log.unstable.offset) {
            Some(position) => log.unstable_entries().get(position as usize),
            None => self.node.store().get(index).filter(|entry| entry.term == term),
        };
        let fingerprint = entry
            .map_or(0, |it| fingerprint(it.get_entry_type() == EntryType::EntryNormal, &it.data));
        Some(Stamp { term, fingerprint })
    }

    /// An invalid message proves nothing. It is refused later, as all others are.
    pub(crate) fn check_history(
        &self,
        logs: &mut PartedLogs,
        from: MemberId,
        message: &Message,
    ) -> Finding {
        if self.standing(from, false).check_envelope(from, message).is_err() {
            return Finding::Usual;
        }
        let finding = logs.check_sender(message, self.log_end().0);
        let is_comparable = finding == Finding::Usual
            && message.r#type() == MessageType::MsgApp
            && message.term >= self.node.raft.term
            && self.blank().is_none()
            && check_append(message).is_ok();
        if !is_comparable {
            return finding;
        }
        logs.check_append(message, self.committed().get(), |index| self.stamp(index))
    }
}
