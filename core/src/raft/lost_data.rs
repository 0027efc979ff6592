//! A member that lost its data: what it may do until it has a snapshot.
//!
//! Its log is empty, and yet it may have acknowledged entries and voted. What it would say now
//! could contradict that: its vote could elect a member that lacks committed entries, and its
//! answers could let a deposed leader go on leading.
//!
//! ```text
//!   member without data                       leader of term 7
//!        <------------ heartbeat, append -----------
//!        -- asks for a snapshot, with its boot ---->  appends an empty entry, waits until a
//!        -- asks again -------------------------->    quorum (without that member) has it
//!        <--- snapshot with that entry, for boot ---
//!   recovered: term 7, with the vote it gave in that term, or else one for that leader
//! ```
//!
//! A "boot" is a number that identifies one start of a member. A snapshot is "confirmed" for a boot
//! if it contains the empty entry that the leader appended for that boot's request. A member "has
//! data" if its log goes beyond the entries of term 1, with which every new cluster begins.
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
//! - Members of a new cluster, of which none has data, follow plain Raft among themselves.
//!
//! A member that was started from an old copy of its directory is treated alike, as soon as a
//! leader's heartbeat commits entries that it lacks: a leader sends a follower no commit index
//! beyond what that follower has acknowledged. The log of a later leader completes it, too.
//!
//! Deliberately absent: telling a new cluster's first member from one that lost its data when no
//! member with data can be reached (see [`start`](crate::start)). Before a leader speaks, only its
//! peers' [evidence](crate::evidence) keeps an old copy from a wrong vote.

use quorate_proto::raftpb::{self, MessageType as Kind};

/// What a member that has lost its data does with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handling {
    /// It is handled as by any other member.
    PassToRaft,
    /// It gets no answer.
    Ignore,
    /// Its sender leads, and is asked for a snapshot.
    AskSnapshot,
}

/// The result of [`LostData::check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MessageCheck {
    pub(crate) handling: Handling,
    /// Whether the message shows that the cluster has data which this member lacks.
    pub(crate) shows_data: bool,
}

/// The state of a member that has lost its data, or may have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LostData {
    /// Identifies this start; never 0.
    pub(crate) boot: u64,
    pub(crate) term: u64,
    pub(crate) vote: u64,
    /// The end of the log: the entries every member of a new cluster begins with, or an old copy.
    pub(crate) last_index: u64,
    /// Whether this member has met one with data since it started, or one that knows its earlier
    /// directory.
    pub(crate) has_met_data: bool,
    /// If its log is an old copy: the term of the leader that showed it.
    pub(crate) old_copy_found_in: Option<u64>,
}

impl LostData {
    /// Decides how to handle a message.
    pub(crate) fn check(&self, message: &raftpb::Message) -> MessageCheck {
        match message.r#type() {
            Kind::MsgVote | Kind::MsgPreVote => self.check_candidate(message),
            Kind::MsgVoteResp | Kind::MsgPreVoteResp => self.check_voter(message),
            Kind::MsgSnap if message.blank_boot == self.boot => {
                MessageCheck { handling: Handling::PassToRaft, shows_data: true }
            }
            Kind::MsgApp | Kind::MsgHeartbeat | Kind::MsgSnap => self.check_leader(message),
            // Other messages are meant for the role that this member had before the loss.
            _ => MessageCheck { handling: Handling::Ignore, shows_data: false },
        }
    }

    /// Checks a request for a vote or pre-vote. Raft's comparison of logs protects nothing here,
    /// because any candidate is ahead of an empty log.
    fn check_candidate(&self, request: &raftpb::Message) -> MessageCheck {
        let shows_data = request.log_term > 1 || request.index > self.last_index;
        // With two voters, the other one has everything that this one can have acknowledged.
        let is_in_every_quorum = request.in_every_quorum;
        // This member has already voted for the candidate, which may have led since then and
        // crashed before it had filled this log. An old copy's vote dates from before the loss.
        let has_own_vote = self.old_copy_found_in.is_none()
            && request.from == self.vote
            && request.log_term <= self.term;
        // Without this case, a new cluster could never elect its first leader.
        let are_both_new = !shows_data && !self.has_met_data;
        let may_vote = is_in_every_quorum || has_own_vote || are_both_new;
        let handling = if may_vote { Handling::PassToRaft } else { Handling::Ignore };
        MessageCheck { handling, shows_data }
    }

    /// Checks an answer to this member's own campaign. It may win only in a new cluster.
    fn check_voter(&self, answer: &raftpb::Message) -> MessageCheck {
        let shows_data = answer.commit_term > 1;
        let is_cluster_new = !shows_data && !self.has_met_data;
        // This member need not adopt a later term from a refusal: that term's candidate will ask.
        let is_refusal_in_later_term = answer.reject && answer.term > self.term;
        let is_counted = is_cluster_new && !is_refusal_in_later_term;
        let handling = if is_counted { Handling::PassToRaft } else { Handling::Ignore };
        MessageCheck { handling, shows_data }
    }

    /// Checks an append, a heartbeat, or a snapshot that is not confirmed for this boot.
    fn check_leader(&self, message: &raftpb::Message) -> MessageCheck {
        let pass_to_raft = MessageCheck { handling: Handling::PassToRaft, shows_data: false };
        // Raft's answer tells a deposed leader of the later term, so that it steps down.
        if message.term < self.term {
            return pass_to_raft;
        }
        // A leader can fill this log by appends only if it was elected after the loss. An earlier
        // one still counts what this member acknowledged before.
        let is_elected_after_loss = match self.old_copy_found_in {
            Some(term) => message.term > term,
            None => message.term == self.term && message.from == self.vote,
        };
        let counts_lost_entries =
            message.r#type() == Kind::MsgHeartbeat && message.commit > self.last_index;
        if is_elected_after_loss && !counts_lost_entries {
            return pass_to_raft;
        }
        MessageCheck { handling: Handling::AskSnapshot, shows_data: true }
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
        let lost_data = LostData {
            boot: 1,
            term: 1,
            vote: 0,
            last_index: 3,
            has_met_data: false,
            old_copy_found_in: None,
        };
        let check = |log_term, index| {
            let r#type = Kind::MsgVote as i32;
            let request =
                raftpb::Message { r#type, from: 2, log_term, index, ..Default::default() };
            lost_data.check(&request)
        };
        let ignored = MessageCheck { handling: Handling::Ignore, shows_data: true };
        assert_eq!(check(1, 3), MessageCheck { handling: Handling::PassToRaft, shows_data: false });
        assert_eq!(check(1, 4), ignored);
        assert_eq!(check(2, 3), ignored);
    }
}
