//! Shows this member's log to the check for [diverged logs](crate::raft::divergence).

use ::raft::eraftpb::EntryType;
use quorate_proto::raftpb::{Message, MessageType};

use super::Node;
use crate::ids::MemberId;
use crate::raft::divergence::{DivergenceCheck, DivergenceVerdict, EntryDigest, fingerprint};
use crate::raft::message::check_append;

impl Node {
    /// `None` if the log does not reach that index, or was cut after it.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        self.node.raft.raft_log.term(index).ok().filter(|term| *term != 0)
    }

    /// Returns the digest of an entry, if at least its term is known.
    pub(crate) fn digest(&self, index: u64) -> Option<EntryDigest> {
        let log = &self.node.raft.raft_log;
        let term = self.term_at(index)?;
        let entry = match index.checked_sub(log.unstable.offset) {
            Some(position) => log.unstable_entries().get(position as usize),
            None => self.node.store().get(index).filter(|entry| entry.term == term),
        };
        let fingerprint = entry
            .map_or(0, |it| fingerprint(it.get_entry_type() == EntryType::EntryNormal, &it.data));
        Some(EntryDigest { term, fingerprint })
    }

    /// Checks whether a message comes from a leader whose log has diverged from this one.
    pub(crate) fn check_divergence(
        &self,
        divergence: &mut DivergenceCheck,
        from: MemberId,
        message: &Message,
    ) -> DivergenceVerdict {
        // An invalid message proves nothing. It is refused later, before raft steps it.
        if self.validation_context(from, false).check_envelope(from, message).is_err() {
            return DivergenceVerdict::PassToRaft;
        }
        let (last_term, _) = self.log_end();
        let verdict = divergence.check_sender(message, last_term);
        // Raft rejects a deposed leader anyway, and a log that has lost data is no evidence.
        let is_comparable = verdict == DivergenceVerdict::PassToRaft
            && message.r#type() == MessageType::MsgApp
            && message.term >= self.node.raft.term
            && self.lost_data().is_none()
            && check_append(message).is_ok();
        if !is_comparable {
            return verdict;
        }
        divergence.check_append(message, self.committed().get(), |index| self.digest(index))
    }
}
