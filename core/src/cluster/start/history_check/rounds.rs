//! Decides when a member asks its peers, and what follows once all questions have an outcome.
//!
//! A *round* is one question to each known URL of a peer. The first one begins when the member
//! opens. Another one follows each second, for as long as a peer is blocked or an answer is needed.
//!
//! A member without data also learns from a round whether it *has served*: whether it was running
//! before, and so has lost its data. It has then forgotten its votes and acknowledgements, and must
//! not vote (`raft/lost_data.rs`). An answer can be outdated, so candidates say the same in their
//! vote requests.

use alloc::vec::Vec;

use super::{DataLoss, HistoryCheck};
use crate::config::Peer;
use crate::evidence::Situation;
use crate::ids::MemberId;
use crate::start::{HistoryId, HistoryOutput, Question};
use crate::time::{Duration, Time};

/// Time between two rounds, while one is needed.
const PAUSE: Duration = Duration::from_secs(1);
/// Time between two rounds if a peer has greeted meanwhile, or the replica has reported a loss.
const SHORT_PAUSE: Duration = Duration::from_millis(50);
/// Time by which a round is put off while the applied membership does not show the peers yet.
const VIEW_PAUSE: Duration = Duration::from_millis(20);

impl HistoryCheck {
    /// Like [`handle_timeout`](crate::Machine::handle_timeout). A single voter also asks at these
    /// `routes` of the address book.
    pub(crate) fn on_timeout(&mut self, now: Time, routes: impl FnOnce() -> Vec<Peer>) {
        self.election.handle_timeout(now);
        if self.next_round_at().is_none_or(|at| now < at) {
            return;
        }
        // A round without peers would be complete at once, and let the election begin unchecked.
        if !self.has_applied_membership() {
            self.idle_since = now;
            self.first_round_at = Some(now + VIEW_PAUSE);
            return;
        }
        self.first_round_at = None;
        let routes = if self.single_voter.is_some() { routes() } else { Vec::new() };
        self.begin_round(now, routes);
    }

    /// Panics if something is unsettled that no round will settle, or if an answer has outlived its
    /// peer. Simulators call it after each drain; a server never does.
    pub fn check_invariants(&self) {
        let Self { own, facts, survey, shares_history, data_loss, .. } = self;
        if self.is_stopped {
            return;
        }
        survey.check_invariants(own.member, shares_history.keys().copied());
        let greetings = survey.greetings();
        let foreign = greetings.iter().find(|greeting| greeting.cluster != own.cluster);
        assert_eq!(foreign, None, "a greeting of another cluster is kept");
        assert!(self.greeted_logs.len() <= greetings.len(), "old logs are kept: {self:?}");
        if facts.history != HistoryId::default() {
            assert_eq!(own.history, facts.history, "the member greets with another history");
        }
        let refused = self.find_blocked_peer();
        let is_unsettled = refused.is_some() || own.may_be_first || data_loss.is_some();
        let due = self.idle_since + if data_loss.is_some() { SHORT_PAUSE } else { PAUSE };
        let wake = self.next_round_at();
        let is_timer_right = match survey.is_complete() {
            true => !is_unsettled || wake.is_some_and(|at| at <= due),
            false => wake.is_none(),
        };
        assert!(
            is_timer_right,
            "the timer is at {wake:?}, with the refused peer {refused:?}: {self:?}"
        );
    }

    /// When the next round is due; `None` while one is under way, or if none is needed.
    pub(super) fn next_round_at(&self) -> Option<Time> {
        if self.is_stopped || !self.survey.is_complete() {
            return None;
        }
        let pause = if self.survey.has_news { SHORT_PAUSE } else { PAUSE };
        let next = self.needs_round().then(|| self.idle_since + pause);
        self.first_round_at.into_iter().chain(next).min()
    }

    /// If all questions have an outcome, reports whether a member without data has served.
    pub(super) fn finish_round_if_complete(&mut self, now: Time) {
        if !self.survey.is_complete() {
            return;
        }
        self.idle_since = now;
        let data_loss = self.data_loss.take();
        if !self.own.may_be_first && data_loss.is_none() {
            return;
        }
        let has_served = self.has_served();
        let silent = self.survey.silent(self.own.cluster);
        self.own.may_be_first = has_served.is_none() && self.has_only_initial_entries();
        if has_served == Some(false) {
            self.outputs.push_back(HistoryOutput::NeverServed { is_certain: silent.is_empty() });
        } else if let Some(DataLoss { leader }) = data_loss {
            self.outputs.push_back(HistoryOutput::DataLost { leader, silent });
        }
    }

    fn needs_round(&self) -> bool {
        self.own.may_be_first
            || self.data_loss.is_some()
            || self.situation(self.own.member) == Situation::Restored
            || self.unchecked_learners().next().is_some()
            || self.election.peer_with_missing_entries().is_some()
            || self.find_blocked_peer().is_some()
    }

    /// A peer that has greeted or answered, and whose messages are dropped.
    fn find_blocked_peer(&self) -> Option<MemberId> {
        let greeted = self.survey.greetings().iter().map(|greeting| greeting.from);
        greeted.chain(self.shares_history.keys().copied()).find(|peer| !self.admits(*peer))
    }

    /// Whether the applied membership shows the peers that this member must ask first.
    fn has_applied_membership(&self) -> bool {
        match &self.single_voter {
            // It would take a member whose addition it has yet to apply for a foreign one.
            Some(voter) => self.facts.applied.get() >= voter.log_at_open.committed.index,
            None => !self.facts.members.is_empty() || !self.election.is_suspended(),
        }
    }

    fn begin_round(&mut self, now: Time, routes: Vec<Peer>) {
        let members = self.facts.members.iter().map(|member| Peer {
            id: MemberId(member.id),
            name: member.name.clone(),
            peer_urls: member.peer_ur_ls.clone(),
        });
        // The flags of a member with data may name machines that are long gone, and a suspended
        // election would wait for those questions to time out.
        let of_flags = self.own.peers.iter().filter(|_| !self.election.is_suspended()).cloned();
        let listed: Vec<Peer> = members.chain(routes).chain(of_flags).collect();
        let compares_revisions =
            self.has_only_initial_entries() && self.own.history != HistoryId::default();
        let targets = self.survey.begin(self.own.member, &listed);
        self.shares_history.retain(|peer, _| targets.iter().any(|target| target.member == *peer));
        for target in targets {
            // A peer reads all its keys to tell its revision, so one that has passed is spared.
            let has_passed = self.shares_history.get(&target.member) == Some(&true);
            let needs_revision = compares_revisions && !has_passed;
            let question = Question { url: target.url.clone(), needs_revision };
            self.outputs.push_back(HistoryOutput::Ask(question));
        }
        // A round without targets gets no answer that would finish it.
        self.finish_round_if_complete(now);
    }

    /// Whether this member has served before; `None` if the answers do not tell.
    fn has_served(&self) -> Option<bool> {
        if self.is_replacement {
            return Some(true);
        }
        // Peers of another history know nothing about this one.
        if !self.shares_history.values().any(|shares| *shares) {
            return None;
        }
        self.survey.has_served(self.own.cluster, self.own.member)
    }
}
