//! Tests fast failover and leader priorities.
//!
//! Members are told that a peer refuses their connections, both when that peer has stopped and when
//! it has not. At the end of a run, an idle cluster gets one of two trials. With priorities,
//! leadership must reach the member with the highest one. Otherwise the leader is killed, and must
//! be replaced in the time that the messages of one election take.

use quorate_core::member::ReplicaInput;
use quorate_core::time::Duration;

use crate::world::driver::{Phase, World};
use crate::world::factory::Factory;
use crate::world::network::Place;
use crate::world::observe::{Observer, Stop, Verdict};
use crate::world::plan::Setup;
use crate::world::shell_observation::ShellObservation;

/// Election timeouts until the preferred member leads: the longest probations of two members after
/// a burst of failures. Each may also be as long as the run so far.
const PREFERRED_ELECTIONS_MAX: u32 = 700;
/// Extra heartbeat intervals for a cluster of more than three members, in which two candidates may
/// split the pre-votes.
const SPLIT_TICKS: u32 = 4;

/// The progress of the trials.
#[derive(Debug, Default)]
pub(crate) struct LeadershipTrials {
    has_killed: bool,
    /// The time by which the preferred member must lead.
    preferred_by: Option<u64>,
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Tells a member, one round trip later, that another one refuses its connection.
    fn refuse(&mut self, node: usize, by: usize) {
        let from = Place::Member(node);
        let to = Place::Member(by);
        if node != by && self.nodes[node].is_up() && !self.network.is_cut(self.now(), from, to) {
            let input = ReplicaInput::ConnectionRefused { by: self.nodes[by].id() };
            self.learn(node, 2 * self.network.latency(from, to), input);
        }
    }

    fn refuse_all(&mut self, by: usize) {
        (0..self.nodes.len()).for_each(|node| self.refuse(node, by));
    }

    /// After half of all stops, the member's machine is still up and refuses connections.
    pub(crate) fn refuse_after_stop(&mut self, node: usize) {
        if self.nodes[node].config.has_fast_failover && self.nodes[node].rng.one_in(2) {
            self.refuse_all(node);
        }
    }

    /// Sometimes tells the receiver of a message, or all members, that its sender is gone.
    pub(crate) fn refuse_falsely(&mut self, node: usize, by: usize) {
        let rng = &mut self.nodes[node].rng;
        let hits =
            |it: &Setup| matches!(it, Setup::FastFailover { chance } if rng.hits(*chance as u32));
        if self.phase == Phase::Faults && self.setup.iter().any(hits) {
            self.count_fired("false-refusal");
            if self.nodes[node].rng.one_in(4) { self.refuse_all(by) } else { self.refuse(node, by) }
        }
    }

    /// Takes the next step of the trials. Returns false if none is left.
    pub(crate) fn try_leadership(&mut self) -> bool {
        let Some(leader) = self.leader() else { return false };
        if self.has_priorities() { self.await_preferred(leader) } else { self.kill_leader(leader) }
    }

    /// Whether some member is preferred as the leader.
    pub(crate) fn has_priorities(&self) -> bool {
        self.setup.iter().any(|setup| matches!(setup, Setup::LeaderPriority { .. }))
    }

    fn await_preferred(&mut self, leader: usize) -> bool {
        let now = self.now();
        let config = &self.nodes[leader].config;
        let is_higher =
            |it: &usize| self.nodes[*it].config.leader_priority > config.leader_priority;
        let Some(preferred) = self.working_voters().into_iter().find(is_higher) else {
            return false;
        };
        let deadline = 3 * now + self.longest(PREFERRED_ELECTIONS_MAX * config.election_timeout);
        if now > *self.calm.trials.preferred_by.get_or_insert(deadline) {
            let leader = self.nodes[leader].id();
            let preferred = self.nodes[preferred].id();
            let what = format!("member {leader} keeps leading, although {preferred} is preferred");
            self.object(Verdict::Liveness, "failover", what);
        }
        self.calm.disturbed_at = now;
        true
    }

    fn kill_leader(&mut self, leader: usize) -> bool {
        let config = &self.nodes[leader].config;
        let ticks = if self.member_list.members.len() > 3 { SPLIT_TICKS } else { 0 };
        let within = self.response_time_max() + self.longest(ticks * config.heartbeat_interval);
        // Otherwise raft's own timeout may come first.
        let is_quick = within
            < self.shortest(config.election_timeout.saturating_sub(config.heartbeat_interval));
        let is_possible = config.has_fast_failover && self.quorum_survives(self.lost | 1 << leader);
        if !is_quick || !is_possible || std::mem::replace(&mut self.calm.trials.has_killed, true) {
            return false;
        }
        self.count_fired("leader-killed-at-rest");
        self.crash(leader, within, Stop::Crash);
        self.refuse_all(leader);
        self.tell_shell(&ShellObservation::LeaderKilled { within: Duration::from_nanos(within) });
        self.calm.disturbed_at = self.now() + within;
        true
    }
}
