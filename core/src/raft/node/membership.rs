//! Raft's membership: who votes, how that changes, and the state of a leader's followers.
//!
//! ```text
//!   propose_change --> log --committed--> handed out --checked by `State`--> handle_changed
//! ```
//!
//! A change takes effect when `State` has applied its entry and accepted it, so that raft's voters
//! and the stored members change together or not at all.

use alloc::vec::Vec;

use ::raft::eraftpb::{self, MessageType};
use ::raft::{RawNode, StateRole};
use bytes::Bytes;
use quorate_proto::raftpb;

use super::Node;
use crate::ids::{LogIndex, MemberId};
use crate::input::Followers;
use crate::raft::confchange::{self, encode_conf_state};
use crate::raft::log::Log;
use crate::raft::message::export_entry;
use crate::storage::{Entry, EntryKind};

/// The effect of a membership change on this member.
#[derive(Default)]
pub(crate) struct ChangeEffect {
    /// Whether it was removed.
    pub(crate) is_removed: bool,
    /// Why it gave up leadership, if it did; empty if it did not.
    pub(crate) gave_up: &'static str,
}

impl Node {
    /// Returns the current voters and learners.
    pub(crate) fn conf_state(&self) -> raftpb::ConfState {
        encode_conf_state(&self.node.raft.prs().conf().to_conf_state())
    }

    /// Whether this member must ignore the commit index of a leader's message, because it has
    /// committed nothing yet and would stop at an early membership. In that one it might be the
    /// only voter, and would then lead a cluster of its own. There are two cases:
    /// - The index covers only some of the entries that add the founders, which alone have term 1.
    /// - The index is from before the leader's term, and this member has voted for that leader. It
    ///   may be a founder that lost its data, and now gets the log of the time when it was alone.
    pub(super) fn commits_early_membership(&self, message: &eraftpb::Message) -> bool {
        let log = &self.node.raft.raft_log;
        let commit = match message.get_msg_type() {
            _ if log.committed > 0 => return false,
            MessageType::MsgHeartbeat => message.commit,
            MessageType::MsgAppend => {
                message.commit.min(message.entries.last().map_or(message.index, |it| it.index))
            }
            _ => return false,
        };
        // A full log takes no more entries until some are applied.
        let awaits_term = self.node.raft.vote == message.from && !self.is_full();
        let term_min = if awaits_term { message.term } else { 2 };
        let is_late_enough = |index: u64| {
            log.term(index).is_ok_and(|term| term >= term_min)
                || message.entries.iter().any(|it| it.index == index && it.term >= term_min)
        };
        // If the next entry is late enough, the index covers all the earlier ones.
        !is_late_enough(commit) && !is_late_enough(commit.saturating_add(1))
    }

    /// Whether `member` is in the cluster.
    pub(crate) fn has_member(&self, member: MemberId) -> bool {
        self.node.raft.prs().get(member.get()).is_some()
    }

    /// Returns the last entry that `member` has acknowledged to this leader.
    pub(crate) fn matched(&self, member: MemberId) -> Option<LogIndex> {
        self.node.raft.prs().get(member.get()).map(|progress| LogIndex(progress.matched))
    }

    /// Whether `member` is a voter.
    pub(crate) fn is_voter(&self, member: MemberId) -> bool {
        self.node.raft.prs().conf().voters().contains(member.get())
    }

    /// Returns the members that should be heard from without a leader, by id: for a voter the other
    /// voters, for a learner only the leader it followed last.
    pub(crate) fn expected_senders(&self) -> Vec<MemberId> {
        let own = MemberId(self.node.raft.id);
        if !self.is_voter(own) {
            return self.role().leader.or(self.forgotten_leader).into_iter().collect();
        }
        let all = self.node.raft.prs().iter().map(|(&id, _)| MemberId(id));
        let mut senders: Vec<_> = all.filter(|&id| id != own && self.is_voter(id)).collect();
        senders.sort_unstable();
        senders
    }

    /// Whether these and this member are a quorum: during a joint change, of both configurations.
    pub(crate) fn is_quorum_with(&self, others: &[MemberId]) -> bool {
        let raft = &self.node.raft;
        let all = others.iter().map(|member| member.get()).chain([raft.id]);
        raft.prs().has_quorum(&all.collect())
    }

    /// Whether these members are a quorum by themselves.
    pub(crate) fn is_quorum(&self, members: &[MemberId]) -> bool {
        self.node.raft.prs().has_quorum(&members.iter().map(|member| member.get()).collect())
    }

    /// Appends a membership change, as leader. Returns whether it was accepted: not while another
    /// is under way.
    pub(crate) fn propose_change(&mut self, data: Bytes) -> bool {
        let raft = &self.node.raft;
        if raft.state != StateRole::Leader || raft.has_pending_conf() || self.is_full() {
            return false;
        }
        let mut entry = eraftpb::Entry { data, ..eraftpb::Entry::default() };
        entry.set_entry_type(eraftpb::EntryType::EntryConfChange);
        let mut message = self.own_message(MessageType::MsgPropose);
        message.set_entries(Vec::from([entry]).into());
        self.propose_changes(message);
        true
    }

    /// Appends proposals with membership changes, as leader. The crate would decode them, and it
    /// knows fewer types than etcd. Its rules are kept: one change at a time, and a joint
    /// configuration is left before anything else. A change that breaks them becomes an empty
    /// entry.
    pub(super) fn propose_changes(&mut self, mut message: eraftpb::Message) {
        let raft = &mut self.node.raft;
        if raft.lead_transferee.is_some() {
            return;
        }
        let is_joint = !raft.prs().conf().to_conf_state().voters_outgoing.is_empty();
        let mut entries = message.take_entries().into_vec();
        let next = raft.raft_log.last_index() + 1;
        for (entry, index) in entries.iter_mut().zip(next..) {
            if entry.get_entry_type() == eraftpb::EntryType::EntryNormal {
                continue;
            }
            let change = confchange::parse_change(&export_entry(entry));
            let leaves = change.is_some_and(|change| change.leave_joint());
            if raft.has_pending_conf() || is_joint != leaves {
                *entry = eraftpb::Entry::default();
            } else {
                raft.pending_conf_index = index;
            }
        }
        self.call(|node| {
            if node.raft.append_entry(&mut entries) {
                node.raft.bcast_append();
            }
        });
    }

    /// Keeps committed membership changes until `State` has accepted them.
    pub(super) fn note_changes(&mut self, committed: &[Entry]) {
        let changes = committed.iter().filter(|entry| entry.kind != EntryKind::Normal);
        self.handed_out.extend(changes.map(|entry| (entry.index, entry.clone())));
    }

    /// Applies the membership change at `index`, if `State` has accepted it.
    pub(crate) fn handle_changed(&mut self, index: LogIndex, is_accepted: bool) -> ChangeEffect {
        // A snapshot that was installed meanwhile contains the resulting membership.
        let Some(entry) = self.handed_out.remove(&index) else { return ChangeEffect::default() };
        // So does one that has only arrived: the raft crate adopts its members at once.
        if self.node.snap().is_some() {
            return ChangeEffect::default();
        }
        let change = is_accepted.then(|| confchange::parse_change(&entry)).flatten();
        let effect = change.map_or_else(ChangeEffect::default, |change| self.apply_change(&change));
        self.history.note(index, self.conf_state());
        effect
    }

    /// Applies a change. One that raft does not allow has no effect, on all members alike.
    fn apply_change(&mut self, change: &eraftpb::ConfChangeV2) -> ChangeEffect {
        let is_member = |node: &RawNode<Log>| node.raft.prs().get(node.raft.id).is_some();
        let was_member = is_member(&self.node);
        let _ = self.call(|node| node.apply_conf_change(change));
        let mut effect = ChangeEffect::default();
        let raft = &self.node.raft;
        // The crate would look for the leader among the members at its next commit, and panic.
        if raft.state == StateRole::Leader && !raft.promotable() {
            self.step_down();
            effect.gave_up = "this member does not vote any more";
            crate::probe!("leader removed itself");
        }
        effect.is_removed = was_member && !is_member(&self.node);
        effect
    }

    /// Returns the state of a leader's followers; `is_heard` tells which it has heard from lately.
    pub(crate) fn followers(&self, is_heard: impl Fn(MemberId) -> bool) -> Followers {
        let raft = &self.node.raft;
        if raft.state != StateRole::Leader {
            return Followers::default();
        }
        let last = raft.raft_log.last_index();
        let mut followers = Followers::default();
        for (&id, progress) in raft.prs().iter() {
            let member = MemberId(id);
            let is_self = id == raft.id;
            if is_self || is_heard(member) {
                followers.active.push(member);
            }
            // As in etcd, a learner may be promoted once it has nine tenths of the log.
            let has_caught_up = u128::from(progress.matched) * 10 >= u128::from(last) * 9;
            if is_self || (has_caught_up && !self.lacks_data(id, progress.matched)) {
                followers.in_sync.push(member);
            }
        }
        // The raft crate keeps its members in hash order.
        followers.active.sort_unstable();
        followers.in_sync.sort_unstable();
        followers
    }
}

/// Whether a message proposes a membership change.
pub(super) fn has_change(message: &eraftpb::Message) -> bool {
    let is_change =
        |entry: &eraftpb::Entry| entry.get_entry_type() != eraftpb::EntryType::EntryNormal;
    message.get_msg_type() == MessageType::MsgPropose && message.get_entries().iter().any(is_change)
}
