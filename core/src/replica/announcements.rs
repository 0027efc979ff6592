//! Tells `State`, the state machine that applies entries, what has changed in consensus: the role,
//! the followers, the commit index and the end of the log.

use super::Replica;
use crate::evidence::LogPosition;
use crate::ids::{LogIndex, Term};
use crate::input::Role;
use crate::member::ToState;
use crate::raft::fitness::Fitness;

impl Replica {
    /// Reports the active and in-sync followers, if they changed.
    pub(super) fn announce_followers(&mut self) {
        let is_heard = |member| self.has_heard(member);
        let followers = self.node.followers(is_heard);
        if followers != self.followers {
            self.followers = followers.clone();
            self.tell_state(ToState::Followers(followers));
        }
    }

    pub(super) fn announce_role(&mut self, why: &'static str) {
        let before = self.role;
        let role = self.node.role();
        self.announce_log_end(role);
        if role == before {
            return;
        }
        self.end_batches();
        self.role = role;
        if let Some(priorities) = &mut self.priorities {
            priorities.handle_role(self.now, |id| self.node.has_member(id));
        }
        self.paused.forget();
        self.fitness.iter_mut().for_each(Fitness::forget_leader);
        self.read_quorum.forget();
        self.note_role(before, why);
        self.announce_election(before);
        self.tell_state(ToState::Role(role));
        self.announce_election_end();
        for context in self.barriers.take_lost() {
            if before.is_leader {
                crate::probe!("leader deposed with a read waiting");
            }
            self.tell_state(ToState::BarrierLost { context });
        }
    }

    pub(super) fn announce_commit(&mut self) {
        let index = self.node.committed();
        if index > self.announced_commit {
            self.announced_commit = index;
            self.tell_state(ToState::CommitIndex { index });
        }
    }

    /// Tells `State` where the log ends. It does so only while there is no leader.
    fn announce_log_end(&mut self, role: Role) {
        if role.leader.is_some() {
            self.announced_end = None;
            return;
        }
        let (term, index) = self.node.log_end();
        let end = LogPosition { term, index };
        if self.announced_end.replace(end) != Some(end) {
            self.tell_state(ToState::LogEnd { term: Term(term), index: LogIndex(index) });
        }
    }
}
