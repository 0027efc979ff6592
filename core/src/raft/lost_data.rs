//! A member that lost its data: what it may do until it has a snapshot.
//!
//! Its log is blank, and yet it may have acknowledged entries and voted. What it would say now
//! could contradict that: its vote could elect a member without acknowledged entries, and its
//! answers could let a deposed leader go on leading.
//!
//! ```text
//!   blank member                              leader of term 7
//!        <------------ heartbeat, append -----------
//!        -- asks for a snapshot, with its boot ---->  appends an empty entry, waits until a
//!        -- asks again -------------------------->    quorum (without the blank member) has it
//!        <--- snapshot with that entry, for boot ---
//!   recovered: term 7, with the vote it gave in that term, or else one for that leader
//! ```
//!
//! Why that is enough: a quorum without this member followed the leader after the loss, so no later
//! leader had been elected before it, and none can be without that entry. Everything this member
//! acknowledged and that was committed is in the snapshot.
//!
//! Invariants
//! - Until the snapshot is installed, only votes that `check_candidate` allows are written, and
//!   entries of leaders elected with them. So a log is complete once it has an entry of such a
//!   leader's term. Until then, its member gets no pre-vote from another one without data.
//! - A snapshot counts only if it was confirmed for this very start: one sent before the loss may
//!   lack what was acknowledged after it.
//! - Members of a new cluster, whose logs are all blank, follow plain Raft among themselves.
//!
//! A member that was started from an old copy of its directory is treated alike, as soon as a
//! leader credits it with entries that it lacks. The log of a later leader completes it, too.
//!
//! Deliberately absent: telling a new cluster's first member from one that lost its data when no
//! member with data can be reached (see [`start`](crate::start)). Before a leader speaks, only its
//! peers' [evidence](crate::evidence) keeps an old copy from a wrong vote.

use quorate_proto::raftpb::{self, MessageType as Kind};

/// The treatment of a message by a blank member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handling {
    /// Handled as by any other member.
    Usual,
    /// It gets no answer.
    Ignore,
    /// Its sender leads, and is asked for a snapshot.
    AskSnapshot,
}

/// A member that has lost its data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Blank {
    /// This start; never 0.
    pub(crate) boot: u64,
    pub(crate) term: u64,
    pub(crate) vote: u64,
    /// The end of the log: the entries every member of a new cluster begins with, or an old copy.
    pub(crate) last_index: u64,
    /// Whether this member has met one with data since it started, or one that knows its earlier
    /// directory.
    pub(crate) has_met_data: bool,
    /// If its log is an old copy: the term of the leader that showed it.
    pub(crate) lost_in: Option<u64>,
}

impl Blank {
    /// Returns how to handle a message, and whether its sender has data.
    pub(crate) fn check(&self, message: &raftpb::Message) -> (Handling, bool) {
        match message.r#type() {
            Kind::MsgVote | Kind::MsgPreVote => self.check_candidate(message),
            Kind::MsgSnap if message.blank_boot == self.boot => (Handling::Usual, true),
            Kind::MsgApp | Kind::MsgHeartbeat | Kind::MsgSnap => self.check_leader(message),
            Kind::MsgVoteResp | Kind::MsgPreVoteResp => {
                let has_data = message.commit_term > 1;
                // A higher term binds nobody here: its candidate will ask.
                let is_refusal_of_later = message.reject && message.term > self.term;
                let is_useless = has_data || self.has_met_data || is_refusal_of_later;
                (if is_useless { Handling::Ignore } else { Handling::Usual }, has_data)
            }
            // Meant for what this member was before.
            _ => (Handling::Ignore, false),
        }
    }

    fn check_candidate(&self, message: &raftpb::Message) -> (Handling, bool) {
        let has_data = message.log_term > 1 || message.index > self.last_index;
        // A leader that began with this member's vote could have filled its log before a crash.
        let is_elected_here =
            self.lost_in.is_none() && message.from == self.vote && message.log_term <= self.term;
        // With two voters, the other one has everything that this one can have acknowledged.
        let is_only_other = message.in_every_quorum;
        let are_both_new = !has_data && !self.has_met_data;
        let may_vote = is_only_other || is_elected_here || are_both_new;
        (if may_vote { Handling::Usual } else { Handling::Ignore }, has_data)
    }

    fn check_leader(&self, message: &raftpb::Message) -> (Handling, bool) {
        // It steps down when it hears of the later term.
        if message.term < self.term {
            return (Handling::Usual, false);
        }
        // A leader this member has just elected began with it; unless it credits this member with
        // entries that are not here.
        let is_elected_here = (message.term, message.from) == (self.term, self.vote);
        let is_credited =
            message.r#type() == Kind::MsgHeartbeat && message.commit > self.last_index;
        let may_fill = self.lost_in.map_or(is_elected_here, |term| message.term > term);
        if may_fill && !is_credited {
            return (Handling::Usual, false);
        }
        (Handling::AskSnapshot, true)
    }

    /// The request for a snapshot, in answer to a leader's message. A leader of an older version
    /// takes it for a late rejection, and ignores it.
    pub(crate) fn ask_snapshot(&self, message: &raftpb::Message) -> raftpb::Message {
        raftpb::Message {
            r#type: Kind::MsgAppResp as i32,
            to: message.from,
            from: message.to,
            term: message.term,
            reject: true,
            blank_boot: self.boot,
            ..raftpb::Message::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidate_with_more_than_the_initial_entries_gets_no_vote() {
        let blank =
            Blank { boot: 1, term: 1, vote: 0, last_index: 3, has_met_data: false, lost_in: None };
        let check = |log_term, index| {
            let r#type = Kind::MsgVote as i32;
            blank.check(&raftpb::Message { r#type, from: 2, log_term, index, ..Default::default() })
        };
        assert_eq!(check(1, 3), (Handling::Usual, false));
        assert_eq!(check(1, 4), (Handling::Ignore, true));
        assert_eq!(check(2, 3), (Handling::Ignore, true));
    }
}
