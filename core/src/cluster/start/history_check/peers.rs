//! Compares a peer's greeting or answer with this member's data, and acts on the result.
//!
//! A *greeting* is what a peer says when it connects. It has no list of members, so it can block
//! the peer or delay an election, but never stop this member. An *answer* has that list. A
//! *foreign* peer has this cluster's ID, but a history that began differently.

use alloc::string::String;

use quorate_proto::etcdserverpb::Member;

use super::HistoryCheck;
use crate::evidence::{
    Action, Evidence, LogState, PeerPrecedence, Relation, Situation, compare, decide,
};
use crate::identity::Identity;
use crate::ids::MemberId;
use crate::start::advice::{self, Difference};
use crate::start::{Answer, Greeting, HistoryOutput};
use crate::time::Time;

impl HistoryCheck {
    /// Takes the greeting of a peer that has connected, with the identity of its data directory if
    /// it has sent one.
    pub(crate) fn handle_greeting(
        &mut self,
        now: Time,
        greeting: Greeting,
        identity: Option<&Identity>,
    ) {
        if self.is_stopped || greeting.cluster != self.own.cluster {
            return;
        }
        let log = identity.and_then(|identity| identity.log).unwrap_or_default();
        self.greeted_logs.insert(greeting.from, log);
        let peer = self.evidence_of_greeting(&greeting);
        self.survey.handle_greeting(greeting);
        // The survey keeps a bounded number of greetings, and so bounds the logs, too.
        let greetings = self.survey.greetings();
        self.greeted_logs.retain(|peer, _| greetings.iter().any(|kept| kept.from == *peer));
        self.update_foreign_peers();

        let relation = compare(&self.own_evidence(peer.member), &peer);
        let action = decide(self.situation(peer.member), relation, PeerPrecedence::None);
        self.update_election(now, &peer, action);
    }

    /// Takes the outcome of the question to `url`, with the identity of the peer's data directory
    /// if it has sent one.
    pub(crate) fn handle_answer(
        &mut self,
        now: Time,
        url: &str,
        outcome: Result<Answer, String>,
        identity: Option<&Identity>,
    ) {
        if self.is_stopped {
            return;
        }
        let identity = identity.filter(|identity| identity.cluster == self.own.cluster.get());
        if let Some(replaced) = identity.filter(|identity| identity.is_replacement) {
            self.survey.note_replaced_peer(MemberId(replaced.member));
        }
        let answer = outcome.clone().ok();
        let Some(expected) = self.survey.handle_answer(url, outcome) else { return };
        if let Some(answer) = answer {
            // An address can pass to another member, so the identity says best who has answered.
            let peer = identity.map_or(expected, |identity| MemberId(identity.member));
            let is_of_cluster = answer.cluster == self.own.cluster;
            // The expected peer is not at its address any more. An election that still required its
            // entries might never find a candidate that has them.
            if peer != expected || !is_of_cluster {
                self.election.forget(|holder| holder == expected);
            }
            if is_of_cluster && peer != self.own.member {
                let members = answer.members_for(self.own.member);
                self.act_on_answer(now, url, expected, &answer.evidence(peer, &members, identity));
            }
        }
        if !self.is_stopped {
            self.finish_round_if_complete(now);
        }
    }

    /// Takes the replica's report that most voters follow a leader whose log contradicts its own.
    pub(crate) fn handle_outvoted(&mut self, leader: MemberId) {
        let action = decide(self.situation(leader), Relation::Forked, PeerPrecedence::Confirmed);
        if action == Action::Stop {
            self.stop(advice::outvoted(self.own.cluster, leader));
        }
    }

    /// Compares all greetings again, since this member may learn its own origin only after them.
    pub(super) fn update_foreign_peers(&mut self) {
        let is_foreign = |greeting: &&Greeting| {
            let peer = self.evidence_of_greeting(greeting);
            compare(&self.own_evidence(greeting.from), &peer) == Relation::Foreign
        };
        let foreign = self.survey.greetings().iter().filter(is_foreign);
        self.foreign_peers = foreign.map(|greeting| greeting.from).collect();
    }

    /// This member's situation towards that peer, which selects the rows of [`decide`].
    pub(super) fn situation(&self, peer: MemberId) -> Situation {
        if self.has_only_initial_entries() && self.own.history.is_restored() {
            return Situation::Restored;
        }
        if self.is_single_voter_for(peer) {
            return Situation::SingleVoter { may_have_campaigned: !self.election.is_suspended() };
        }
        if self.has_only_initial_entries() { Situation::Founded } else { Situation::Member }
    }

    /// Stops this member, blocks the peer or admits it. `expected` is the peer that was asked.
    fn act_on_answer(&mut self, now: Time, url: &str, expected: MemberId, peer: &Evidence<'_>) {
        let own = self.own_evidence(peer.member);
        let situation = self.situation(peer.member);
        let relation = compare(&own, peer);
        let precedence = match relation {
            Relation::Foreign => self.precedence_of_foreign(&own, peer),
            _ => PeerPrecedence::None,
        };
        let action = decide(situation, relation, precedence);
        let difference = Difference { own: &own, peer, url, situation, relation };
        if action == Action::Stop {
            return self.stop(difference.why_stopped());
        }
        let is_blocked = action == Action::BlockPeer;
        let warning = is_blocked.then(|| difference.why_blocked());

        // Results are kept only for the peers that a round asks. If the flags name another ID for
        // this URL, the result stays under that ID until a round knows the right one.
        let asked_as = if self.survey.asks(peer.member) { peer.member } else { expected };
        let was_blocked = self.shares_history.insert(asked_as, !is_blocked) == Some(false);
        if !is_blocked && let Some(voter) = &mut self.single_voter {
            voter.unchecked_learners.remove(&peer.member);
        }
        // A blocked peer is asked again in each round, which must not repeat the warning.
        if !was_blocked {
            self.outputs.extend(warning.map(HistoryOutput::Warn));
        }
        self.update_election(now, peer, action);
    }

    /// Lets the election require the peer's entries, or not any more, as `action` says.
    fn update_election(&mut self, now: Time, peer: &Evidence<'_>, action: Action) {
        let facts = &*self.facts;
        if facts.role.leader.is_some() || facts.removed.contains(&peer.member) {
            return;
        }
        let is_peer_as_learner =
            |member: &Member| member.id == peer.member.get() && member.is_learner;
        let is_voter = !facts.members.iter().any(is_peer_as_learner);
        self.election.on_peer_compared(now, peer, action, is_voter);
    }

    /// Decides whether a foreign peer's history takes precedence over this member's own.
    fn precedence_of_foreign(&self, own: &Evidence<'_>, peer: &Evidence<'_>) -> PeerPrecedence {
        if peer.find(own.member).is_none() {
            return PeerPrecedence::None;
        }
        // That history has acknowledged no write yet, so only the data that it began with counts.
        if !peer.has_begun {
            let began_with_more = peer.origin.first_revision > own.origin.first_revision;
            return if began_with_more {
                PeerPrecedence::Unconfirmed
            } else {
                PeerPrecedence::None
            };
        }
        // One misconfigured peer must not stop the members of a sound cluster, so it takes a
        // majority of the other history's voters.
        let voters = || peer.members.iter().filter(|member| !member.is_learner);
        let confirming = voters().filter(|voter| self.has_answered_as_foreign(MemberId(voter.id)));
        let has_majority = 2 * confirming.count() > voters().count();
        // This member is a majority by itself, so it would serve on if it waited for more answers.
        let is_unknown_to_single_voter =
            self.facts.voters().count() <= 1 && !own.has_known(peer.member);
        if has_majority || is_unknown_to_single_voter {
            return PeerPrecedence::Confirmed;
        }
        PeerPrecedence::Unconfirmed
    }

    /// Whether that peer has answered in this round, from a foreign history that has had a leader.
    fn has_answered_as_foreign(&self, peer: MemberId) -> bool {
        self.survey.answers().any(|(target, answer)| {
            let is_its_answer = target.member == peer && answer.cluster == self.own.cluster;
            if !is_its_answer || !answer.has_begun() {
                return false;
            }
            let members = answer.members_for(self.own.member);
            let theirs = answer.evidence(peer, &members, None);
            compare(&self.own_evidence(peer), &theirs) == Relation::Foreign
        })
    }

    /// Whether this member is a single voter, and this process has sent that peer no entry.
    fn is_single_voter_for(&self, peer: MemberId) -> bool {
        let facts = &*self.facts;
        let leads_alone = facts.role.is_leader && facts.members.len() == 1 && !facts.is_fenced;
        self.is_unchecked(peer) || (leads_alone && !self.has_known(peer))
    }

    /// This member's own evidence, for a comparison with that peer.
    fn own_evidence(&self, peer: MemberId) -> Evidence<'_> {
        // An old copy that has elected itself appends entries. Its present log could then be as
        // long as the learner's, and hide that it had lost some.
        let log = match &self.single_voter {
            Some(voter) if self.is_unchecked(peer) => voter.log_at_open,
            _ => self.log,
        };
        Evidence {
            cluster: self.own.cluster,
            member: self.own.member,
            origin: self.own.history,
            has_begun: !self.has_only_initial_entries(),
            log: LogState { is_only_voter: self.is_single_voter_for(peer), ..log },
            members: &self.facts.members,
            removed: &self.facts.removed,
            ..Evidence::default()
        }
    }

    fn evidence_of_greeting(&self, greeting: &Greeting) -> Evidence<'static> {
        let log = self.greeted_logs.get(&greeting.from).copied().unwrap_or_default();
        let Greeting { cluster, from: member, history: origin, .. } = *greeting;
        Evidence { cluster, member, origin, has_begun: log.has_data(), log, ..Evidence::default() }
    }
}
