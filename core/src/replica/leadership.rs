//! Hands leadership over, detects a missing leader, and reports both to operators. To *note*
//! something is to emit a `Note`, an event that the server can log.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::Replica;
use crate::ids::MemberId;
use crate::input::Role;
use crate::member::{Config, Note, ReplicaOutput};
use crate::raft::own_disk_lag::StallAction;
use crate::time::{Duration, Time};

/// The number of election timeouts after which a missing leader is reported. Most elections take
/// less, and within this time every reachable member sends something.
pub(super) const ELECTIONS_MAX: u32 = 3;

#[derive(Debug)]
pub(super) struct Leadership {
    pub(super) own: MemberId,
    pub(super) note_interval: Duration,
    /// The successor of this leader, and the reason for the transfer.
    pub(super) handover: Option<(MemberId, &'static str)>,
    pub(super) outage: Option<LeaderOutage>,
    /// If `State` was told that an election is under way: the time at which it counts as failed.
    pub(super) election_ends: Option<Time>,
    /// Ticks since the last message of the leader that this member follows.
    pub(super) silent_ticks: u32,
    /// When each follower last answered this leader. Other messages do not count, because a
    /// follower that only sends may not hear the leader.
    pub(super) answered: BTreeMap<MemberId, Time>,
}

/// There is no leader, or it cannot be reached.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaderOutage {
    pub(super) since: Time,
    pub(super) noted_at: Option<Time>,
}

impl Leadership {
    pub(super) fn new(config: &Config) -> Self {
        let own = config.member;
        let note_interval = config.note_interval;
        Self {
            own,
            note_interval,
            handover: None,
            outage: None,
            election_ends: None,
            silent_ticks: 0,
            answered: BTreeMap::new(),
        }
    }
}

impl Replica {
    /// Hands leadership to `to`, or to the best active voter. Returns whether the transfer began.
    pub(super) fn hand_over(&mut self, to: Option<MemberId>, why: &'static str) -> bool {
        let is_chosen = to.is_none();
        let to = to.or_else(|| self.priorities.as_ref()?.successor(self.now));
        let to = to.or_else(|| self.node.successor(|member| self.has_answered(member)));
        self.end_batches();
        let before = self.node.transferee();
        let has_begun = to.is_some_and(|to| self.node.transfer_leader(to));
        let transferee = self.node.transferee();
        if transferee != before {
            self.leadership.handover = transferee.map(|to| (to, why));
            let note = transferee.map(|to| Note::HandsOver { to, is_chosen });
            self.outputs.extend(note.map(ReplicaOutput::Note));
        }
        has_begun
    }

    pub(super) fn run_stall_watch(&mut self) {
        if let Some(number) = self.unsynced.poll_stall(self.now) {
            self.outputs.push_back(ReplicaOutput::Note(Note::LogStalled { number }));
        }
        let has_stalled = self.node.role().is_leader && self.unsynced.is_stalled();
        match self.lag.poll_stall(self.now, has_stalled) {
            Some(StallAction::HandOver) => {
                crate::probe!("leadership transferred for a stalled disk");
                self.hand_over(None, "this member's disk does not answer");
            }
            Some(StallAction::StepDown) => {
                crate::probe!("leader stepped down for a stalled disk");
                self.node.step_down();
                self.announce_role("this member's disk does not answer");
            }
            None => {}
        }
    }

    /// Hands leadership over if this leader's disk is slower than a quorum's.
    pub(super) fn watch_lag(&mut self) {
        if !self.role.is_leader {
            self.lag.forget();
            return;
        }
        let committed = self.node.committed();
        let persisted = self.node.persisted();
        let Some(by) = self.lag.observe(self.now, committed, persisted) else { return };
        if self.hand_over(None, "this member's disk is slower than those of a majority") {
            crate::probe!("leadership transferred for a slow disk");
            self.outputs.push_back(ReplicaOutput::Note(Note::LogLags { by }));
        }
    }

    /// Forgets a transfer that raft has given up.
    pub(super) fn check_handover(&mut self) {
        if self.node.role().is_leader && !self.node.is_handing_over() {
            self.leadership.handover = None;
        }
    }

    /// Notes a change of the role; `why` is the reason, if this member decided it.
    pub(super) fn note_role(&mut self, before: Role, why: &'static str) {
        let role = self.role;
        self.leadership.answered.clear();
        let handover = self.leadership.handover.take().filter(|_| role.term > before.term);
        if before.is_leader {
            // Within its term, a leader steps down only by its own decision, or by CheckQuorum.
            let has_lost_quorum = role.term == before.term && why.is_empty();
            let (to, why) = match handover {
                _ if has_lost_quorum => (None, "no quorum answers"),
                _ if !why.is_empty() => (None, why),
                Some((to, why)) => (Some(to), why),
                None => (None, "another member started an election"),
            };
            let note = Note::SteppedDown { term: before.term, to, why };
            self.outputs.push_back(ReplicaOutput::Note(note));
            if has_lost_quorum {
                self.note_outage();
            }
        }
        let note = match role.leader {
            Some(_) if role.is_leader => Note::BecameLeader { term: role.term },
            Some(leader) => Note::Follows { leader, term: role.term },
            None => return,
        };
        self.outputs.push_back(ReplicaOutput::Note(note));
    }

    /// Notes that there is no leader: once an election should have ended, and then regularly.
    pub(super) fn watch_leader(&mut self) {
        self.forget_silent_leader();
        let Role { leader, is_leader, .. } = self.node.role();
        if is_leader || leader.is_some_and(|leader| self.has_heard(leader)) {
            let outage = self.leadership.outage.take();
            if let Some(LeaderOutage { since, noted_at: Some(_) }) = outage {
                let note = Note::LeaderFound { after: self.now.since(since) };
                self.outputs.push_back(ReplicaOutput::Note(note));
            }
            return;
        }
        // A member asks the others whether they have agreed on its removal only while it has no
        // leader. A voter with a failing disk never campaigns, so raft would not forget its leader.
        if self.removal_grace.is_some() {
            self.node.forget_leader();
        }
        // A member without data reports its condition elsewhere.
        if !self.node.has_member(self.leadership.own) || self.node.awaits_data() {
            self.leadership.outage = None;
            return;
        }
        // A voter forgets a silent leader when it campaigns. A learner never would, and its
        // watchers would wait for changes that cannot come.
        if !self.node.is_voter(self.leadership.own) {
            self.node.forget_leader();
        }
        let new = LeaderOutage { since: self.now, noted_at: None };
        let LeaderOutage { since, noted_at } = *self.leadership.outage.get_or_insert(new);
        let is_due = match noted_at {
            Some(at) => self.now.since(at) >= self.leadership.note_interval,
            None => self.now.since(since) >= ELECTIONS_MAX * self.election_timeout,
        };
        if is_due {
            self.note_outage();
        }
    }

    /// Forgets a leader that has been silent for long. Raft does so only when it campaigns, so a
    /// member that may not campaign would name its leader for ever, and keep operators from a
    /// recovery.
    fn forget_silent_leader(&mut self) {
        let Role { leader, is_leader, .. } = self.node.role();
        let ticks = &mut self.leadership.silent_ticks;
        *ticks = if leader.is_some() && !is_leader { *ticks + 1 } else { 0 };
        if self.tick * *ticks > ELECTIONS_MAX * self.election_timeout {
            self.node.forget_leader();
        }
    }

    /// Notes the absence of a leader, and the members that are silent.
    fn note_outage(&mut self) {
        let since = self.leadership.outage.map_or(self.now, |outage| outage.since);
        self.leadership.outage = Some(LeaderOutage { since, noted_at: Some(self.now) });
        // Heartbeats and their answers came at each tick, until the quorum or the leader was lost.
        let recently = self.now - ELECTIONS_MAX * self.election_timeout;
        let heard_since = recently.max(since - self.election_timeout / 2);
        let is_silent = |member: &MemberId| self.last_heard(*member) < Some(heard_since);
        let (silent, answering): (Vec<_>, Vec<_>) =
            self.node.expected_senders().into_iter().partition(is_silent);
        // Voters have no reason to speak to a learner while nobody leads.
        let is_voter = self.node.is_voter(self.leadership.own);
        let has_quorum = !is_voter || self.node.is_quorum_with(&answering);
        self.outputs.push_back(ReplicaOutput::Note(Note::NoLeader { silent, has_quorum }));
    }

    /// Whether that follower has answered within an election timeout.
    fn has_answered(&self, member: MemberId) -> bool {
        let answered_at = self.leadership.answered.get(&member);
        answered_at.is_some_and(|at| self.now.since(*at) < self.election_timeout)
    }

    /// Whether that member was heard from within an election timeout.
    pub(super) fn has_heard(&self, member: MemberId) -> bool {
        self.last_heard(member).is_some_and(|at| self.now.since(at) < self.election_timeout)
    }

    pub(super) fn last_heard(&self, member: MemberId) -> Option<Time> {
        self.heard.get(&member).map(|heard| heard.last_at)
    }
}
