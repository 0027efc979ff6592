//! The invariants of the Raft node, and the accessors that only the invariant checks of `Replica`
//! use.

use ::raft::StateRole;

use super::Node;
use super::snapshots::CutRule;
use crate::ids::LogIndex;
use crate::invariants::is_affordable;
use crate::time::Time;

impl Node {
    /// Panics if the crate has work left after a drain, or if a copy of its state differs.
    pub(crate) fn check_invariants(&self, now: Time) {
        let raft = &self.node.raft;
        let log = self.node.store();
        assert!(raft.msgs.is_empty(), "raft has unsent messages: {:?}", raft.msgs);
        assert!(raft.read_states.is_empty(), "raft has unreported reads: {:?}", raft.read_states);
        assert!(!self.has_unwritten(), "raft has entries or a snapshot for no batch");
        assert_eq!(
            (self.written.term.get(), self.written.vote),
            (raft.term, raft.vote),
            "the written term and vote are not raft's"
        );
        assert_eq!(
            raft.randomized_election_timeout(),
            self.election_timeouts.timeout(raft.term),
            "raft's election timeout is not the derived one"
        );
        assert!(
            self.early_reads.is_empty()
                || (raft.state == StateRole::Leader && !raft.commit_to_current_term()),
            "{} barriers wait, but not for a leader's first commit",
            self.early_reads.len()
        );
        log.check_invariants(now, self.applied().get(), self.accepted().get());
        self.data_loss.check_invariants(raft.term);
        self.history.check_invariants(self.purged(), self.emitted);
        self.check_changes(now);
    }

    /// Raft's members are those of the last change that `State` has decided.
    fn check_changes(&self, now: Time) {
        let open = self.applied().next()..=self.emitted;
        let stray = self.handed_out.keys().find(|index| !open.contains(index));
        assert_eq!(stray, None, "a change waits for a decision outside the entries {open:?}");
        let progress = self.node.raft.prs();
        if !is_affordable(2 * progress.iter().len(), now) {
            return;
        }
        let noted = self.history.newest().expect("the newest configuration is known");
        let voters = || noted.voters.iter().chain(&noted.voters_outgoing);
        let is_noted = |id| voters().chain(&noted.learners).any(|it| it == id);
        assert!(
            voters().all(|id| progress.conf().voters().contains(*id))
                && noted.learners.iter().all(|id| progress.conf().learners().contains(id))
                && progress.iter().all(|(id, _)| is_noted(id)),
            "raft has {:?}, but the history of configurations ends with {noted:?}",
            self.conf_state()
        );
    }

    /// Panics if the log, which was just cut for `stored`, is longer than it has a reason to be.
    pub(crate) fn check_cut(&self, stored: LogIndex, rule: &CutRule) {
        if self.node.snap().is_some() {
            return;
        }
        let start = self.purged().get();
        let receivers = &self.receivers;
        let needed = receivers.values().copied().min();
        assert!(
            needed.is_none_or(|index| index >= start && self.role().is_leader),
            "the log begins after {start} in {:?}, but is kept for {receivers:?}",
            self.role()
        );
        let wanted = self.cut_point(stored, rule);
        let possible = self.history.known_at(wanted.min(needed.unwrap_or(wanted)));
        assert_eq!(
            possible.map(|(index, _)| index),
            Some(start),
            "the log is not cut where it can be"
        );
    }

    /// Panics if a member that needs a snapshot could take a step towards one, and has not.
    pub(crate) fn check_snapshot_is_sought(&self) {
        let raft = &self.node.raft;
        if raft.state == StateRole::Leader {
            let successor = self.successor(|_| true).filter(|_| !self.is_handing_over());
            return assert_eq!(successor, None, "a leader that needs a snapshot keeps leading");
        }
        let may_ask = raft.raft_log.last_term() == raft.term.max(1) && raft.snap().is_none();
        assert!(!may_ask || self.has_asked_snapshot(), "a follower has not asked for its snapshot");
    }

    /// The index of the snapshot that raft may announce.
    pub(crate) fn offered_snapshot(&self) -> Option<LogIndex> {
        self.node.store().offered_snapshot().map(LogIndex)
    }

    pub(crate) fn has_asked_snapshot(&self) -> bool {
        self.node.raft.pending_request_snapshot != 0
    }

    pub(crate) fn withholds_first_entry(&self) -> bool {
        self.node.store().withholds_first
    }

    /// Whether a campaign without a timeout would be of no use now.
    pub(crate) fn has_campaigned(&self) -> bool {
        let raft = &self.node.raft;
        !raft.promotable() || self.campaigned_at == Some((raft.term, raft.raft_log.applied))
    }
}
