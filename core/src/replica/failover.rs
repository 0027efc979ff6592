//! Holds an election before the election timeout when the leader seems to have failed. The rules
//! are in [`failover`](crate::raft::failover).
//!
//! A follower *watches* its leader, and *suspects* it if it is silent or refuses connections. Once
//! a majority suspects, the followers *stand* for election in turn, and each *backs* one candidate
//! per turn by answering its pre-vote.

use core::cmp::Reverse;

use quorate_proto::raftpb::{self, MessageType};

use super::Replica;
use crate::ids::{MemberId, Term};
use crate::input::Role;
use crate::member::{Note, ReplicaOutput, ToState};
use crate::raft::failover::{Failover, Rank, Voters};
use crate::raft::hints::{encode_suspicion, parse_suspicion};

impl Replica {
    /// Inspects a message before Raft does. Returns whether the message must be withheld from Raft.
    pub(super) fn intercept_for_failover(
        &mut self,
        from: MemberId,
        message: &raftpb::Message,
    ) -> bool {
        let now = self.now;
        let term = Term(message.term);
        let suspicion = parse_suspicion(message);
        let is_addressed = self.is_addressed(from, message);
        let Some(failover) = self.failover.as_mut().filter(|_| is_addressed) else {
            return suspicion.is_some();
        };
        // Messages can be handled before an overdue tick, so a pause must be noticed here, too.
        failover.note_late(now, now.since(self.next_tick));
        let stands = matches!(message.r#type(), MessageType::MsgPreVote | MessageType::MsgVote);
        if let Some(tolerance) = failover.note_alive(now, from, stands) {
            let note = Note::FalseAlarm { leader: from, tolerance };
            self.outputs.push_back(ReplicaOutput::Note(note));
        }
        if let Some(rank) = suspicion {
            failover.handle_report(now, term, rank);
            return true;
        }
        let Some((leader, _)) = failover.suspect() else { return false };
        let own_term = self.node.role().term;
        match message.r#type() {
            // The suspected leader's messages would make this member refuse the vote that it has
            // just promised to another candidate.
            MessageType::MsgApp | MessageType::MsgHeartbeat => {
                let has_promised = failover.backed(now).is_some_and(|it| it != self.leadership.own);
                from == leader && term == own_term && has_promised
            }
            kind @ (MessageType::MsgPreVote | MessageType::MsgVote)
                if term > own_term && (message.log_term, message.index) >= self.node.log_end() =>
            {
                // A request for a real vote is always answered: its sender has won the pre-vote.
                let may_answer = failover.back(now, from) || kind == MessageType::MsgVote;
                // Raft ignores candidates for as long as it believes in a leader.
                if may_answer {
                    self.node.forget_leader();
                }
                !may_answer
            }
            _ => false,
        }
    }

    /// Notes that a message of that member and term has been handled.
    pub(super) fn note_heard(&mut self, from: MemberId, term: Term) {
        let role = self.node.role();
        if role.leader == Some(from) {
            self.leadership.silent_ticks = 0;
        }
        let is_watched = self.may_replace_early(from);
        let Some(failover) = &mut self.failover else { return };
        if (role.leader, role.term) == (Some(from), term) && !role.is_leader && is_watched {
            failover.follow(self.now, from, term);
        } else {
            failover.handle_term(role.term);
        }
    }

    /// Whether every possible successor of `leader` would extend leases enough for an early
    /// election. A deposed etcd leader goes on renewing leases, and a successor that runs etcd does
    /// not account for that.
    fn may_replace_early(&self, leader: MemberId) -> bool {
        let is_other_voter = |member: &MemberId| *member != leader && self.node.is_voter(*member);
        !self.runs_etcd(leader) || !self.etcd_members.iter().any(is_other_voter)
    }

    /// Stops watching a leader that runs etcd, because the list of etcd members changes. Such a
    /// leader that has removed itself still renews leases, but its successor would no longer know
    /// that it ran etcd.
    pub(super) fn stop_watching_etcd_leader(&mut self) {
        if self.node.role().leader.is_some_and(|leader| self.runs_etcd(leader)) {
            self.failover.iter_mut().for_each(Failover::end_watch);
        }
    }

    /// Tells the others of a suspicion, and stands when it is this member's turn.
    pub(super) fn run_failover(&mut self) {
        let suspect = self.failover.as_ref().and_then(Failover::suspect);
        let Some((leader, refuses_connections)) = suspect else { return };
        let own = Rank {
            may_stand: self.may_campaign(),
            log_end: self.node.log_end(),
            priority: self.own_priority(),
            member: Reverse(self.leadership.own),
        };
        let mut others = self.node.expected_senders();
        others.retain(|member| *member != leader && !self.runs_etcd(*member));
        let Self { failover: Some(failover), node, .. } = self else { return };
        if !node.is_voter(own.id()) || node.lost_data().is_some() {
            return failover.end_watch();
        }
        let is_quorum_with = |members: &[MemberId]| node.is_quorum_with(members);
        let voters = Voters { own, others: others.len(), is_quorum_with };
        let actions = failover.poll_actions(self.now, &voters);
        for to in others.into_iter().filter(|_| actions.tells_others) {
            self.send(encode_suspicion(own, self.node.role().term, to));
        }
        if actions.is_agreed {
            let note = Note::LeaderSuspected { leader, refuses_connections };
            self.outputs.push_back(ReplicaOutput::Note(note));
        }
        if actions.stands {
            self.node.forget_campaign();
            self.node.campaign_now();
        }
    }

    /// Tells `State` if the leader of `before` was lost to an election that a majority wants, and
    /// that will therefore end quickly.
    pub(super) fn announce_election(&mut self, before: Role) {
        let (Some(failover), role) = (&mut self.failover, self.role) else { return };
        let is_wanted = role.term > before.term || failover.backed(self.now).is_some();
        failover.handle_term(role.term);
        if before.leader.is_some() && role.leader.is_none() && is_wanted {
            self.leadership.election_ends = Some(self.now + self.election_timeout);
            self.tell_state(ToState::Election { is_under_way: true });
        }
    }

    /// Tells `State` when an announced election is over, or has timed out.
    pub(super) fn announce_election_end(&mut self) {
        let ends = &mut self.leadership.election_ends;
        if ends.take_if(|at| *at <= self.now || self.role.leader.is_some()).is_some() {
            self.tell_state(ToState::Election { is_under_way: false });
        }
    }
}
