//! Excuses for a run in which a member lost its disk. An excuse is a documented reason why a broken
//! invariant is no violation: the member could not know that it had lost anything.
//!
//! A run has an excuse only if the member, while it could not know of the loss, has cast a vote
//! that the lost disk would have forbidden.

use quorate_core::storage::{HardState, LogContents};
use quorate_proto::raftpb::{Message, MessageType};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cli::orders) enum Excuse {
    /// The emptied member looks like an initial member that starts late, and has heard only from a
    /// member that has no data either.
    EmptyMajority,
    /// The member with an old copy of its disk looks as if it had been down since the copy was
    /// made. Only a leader tracks what its followers have, so other members cannot reveal the loss.
    UnnoticedCopy,
}

impl Excuse {
    pub(in crate::cli::orders) const fn describe(self) -> &'static str {
        match self {
            Self::EmptyMajority => "an emptied member votes before it hears a member with data",
            Self::UnnoticedCopy => {
                "a rolled-back member votes before a leader credits it with more"
            }
        }
    }
}

/// Term and index of the last entry.
pub(super) fn end_of(log: &LogContents) -> (u64, u64) {
    let last = log.entries.last().map(|entry| (entry.term, entry.index));
    let (term, index) = last.unwrap_or((log.metadata.term, log.metadata.index));
    (term.get(), index.get())
}

/// The term, vote and end of the log on a lost disk, and whether its member can know of the loss.
pub(super) struct LostPromises {
    hard_state: HardState,
    log_end: (u64, u64),
    /// The last index of the old copy that replaced the disk; `None` if the new disk is empty.
    copy_end: Option<u64>,
    can_know: bool,
    pub(super) excuse: Option<Excuse>,
}

impl LostPromises {
    pub(super) fn new(lost: &LogContents, copy: Option<&LogContents>) -> Self {
        let hard_state = lost.hard_state;
        let log_end = end_of(lost);
        let copy_end = copy.map(|log| end_of(log).1);
        Self { hard_state, log_end, copy_end, can_know: false, excuse: None }
    }

    /// Notes an answer or a message from a peer that has an entry of a leader.
    pub(super) fn note_peer_with_data(&mut self) {
        self.can_know |= self.copy_end.is_none();
    }

    /// Notes a message. A heartbeat that commits beyond the end of the copy reveals the loss.
    pub(super) fn note_received(&mut self, message: &Message) {
        let commits_beyond_copy = self.copy_end.is_some_and(|end| message.commit > end);
        self.can_know |= message.r#type() == MessageType::MsgHeartbeat && commits_beyond_copy;
    }

    /// `candidate_end` is the end of the log of the member that would get the vote.
    pub(super) fn note_sent(&mut self, message: &Message, candidate_end: (u64, u64)) {
        let term = self.hard_state.term.get();
        let vote = self.hard_state.vote;
        let is_behind = message.term < term || candidate_end < self.log_end;
        let is_forbidden = match message.r#type() {
            MessageType::MsgVote => is_behind || message.term == term,
            MessageType::MsgVoteResp => {
                let has_voted_for_other = ![0, message.to].contains(&vote);
                is_behind || (message.term == term && has_voted_for_other)
            }
            _ => false,
        };
        if is_forbidden && !message.reject && !self.can_know {
            self.excuse =
                Some(self.copy_end.map_or(Excuse::EmptyMajority, |_| Excuse::UnnoticedCopy));
        }
    }
}
