//! Collects the [evidence](crate::evidence) of a running member's peers, and does what the table
//! says about each.
//!
//! ```text
//!   greetings, answers --compare, decide--> admits the peer | requires its entries | stops
//! ```
//!
//! A greeting has no list of members, so only an answer can stop a member. A round of questions
//! goes to all peers when the member opens, and then each second while anything is unsettled.
//!
//! A member without data also asks whether it has served, because then it must not vote
//! (`raft/lost_data.rs`). An answer can be outdated, so candidates say it in their requests, too.
//!
//! Invariants
//! - A restored member takes no message of a peer before that has answered. Raft would take the
//!   other's log for the continuation of its own, or replace its data.
//! - The only voter elects itself, so no vote stands between an old copy and a second history. It
//!   stands only after one round, and exchanges no message with a peer of an earlier run until
//!   that has answered.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb::Member;

use super::advice::{self, Difference};
use super::first_election::{self, FirstElection};
use super::survey::Survey;
use super::{Answer, Greeting, HistoryId, HistoryInput, HistoryOutput, Opened, Question, own_log};
use crate::config::Peer;
use crate::evidence::{Action, Claim, Evidence, LogState, Relation, Stance, compare, decide};
use crate::identity::Identity;
use crate::ids::{LogIndex, MemberId};
use crate::machine::Machine;
use crate::member::{Facts, ReplicaInput};
use crate::storage::LogContents;
use crate::time::{Duration, Time, Wake};
use crate::view::View;

/// Time between two rounds of questions, while something is open.
const PAUSE: Duration = Duration::from_secs(1);
/// Time between two rounds if a peer has greeted meanwhile.
const SHORT_PAUSE: Duration = Duration::from_millis(50);
/// Time between two looks at a state that does not show the peers yet.
const VIEW_PAUSE: Duration = Duration::from_millis(20);
/// Time after which a member says that it waits for the writes of a peer.
const EXPLAINS_AFTER: Duration = Duration::from_secs(5);

/// A member that has opened as the only voter, and has got no other one since.
#[derive(Debug)]
struct OnlyVoter {
    /// Its log at that time. No peer can have got more from it.
    log: LogState,
    /// The learners of that time that have not shown yet that they have nothing more.
    unchecked: BTreeSet<MemberId>,
}

/// Compares a running member's history with those of its peers.
#[derive(Debug)]
pub struct HistoryCheck {
    own: Opened,
    facts: Arc<Facts>,
    log: LogState,
    only_voter: Option<OnlyVoter>,
    election: FirstElection,
    survey: Survey,
    /// When to begin the round of a member that has opened with data.
    first_round_at: Option<Time>,
    /// The log in the last greeting of each peer, and the peers whose greetings are foreign.
    greeted_logs: BTreeMap<MemberId, LogState>,
    foreign: BTreeSet<MemberId>,
    /// Whether each peer that has answered shares this member's history.
    shares_history: BTreeMap<MemberId, bool>,
    /// A loss of data that waits for the end of a round.
    loss: Option<Loss>,
    /// When the last round ended, or else when the machine began.
    idle_since: Time,
    /// Whether a peer has recorded an earlier directory of this member.
    is_replacement: bool,
    is_stopped: bool,
    outputs: VecDeque<HistoryOutput>,
}

#[derive(Clone, Copy, Debug)]
struct Loss {
    /// The leader that was asked for a snapshot.
    leader: Option<MemberId>,
}

impl HistoryCheck {
    /// Begins to check that member.
    pub fn new(own: Opened, now: Time) -> Self {
        let mut survey = Survey::default();
        survey.has_news = true;
        Self {
            own,
            facts: Arc::default(),
            log: LogState::default(),
            only_voter: None,
            election: FirstElection::default(),
            survey,
            first_round_at: None,
            greeted_logs: BTreeMap::new(),
            foreign: BTreeSet::new(),
            shares_history: BTreeMap::new(),
            loss: None,
            idle_since: now,
            is_replacement: false,
            is_stopped: false,
            outputs: VecDeque::new(),
        }
    }

    /// Like [`new`](Self::new), for a shell that passes [`poll_replica`](Self::poll_replica) on.
    pub(crate) fn with_log(
        own: Opened,
        (contents, log): (&LogContents, LogState),
        election_timeout: Duration,
        now: Time,
    ) -> Self {
        let learners = own_log::learners_of_only_voter(own.member, contents);
        let held_until = match &learners {
            Some(learners) => (!learners.is_empty()).then_some(Time::FAR),
            // The others would get this member's vote at once from etcd, so it waits only briefly.
            None => contents.has_data().then(|| now + election_timeout / 2),
        };
        Self {
            log,
            only_voter: learners.map(|unchecked| OnlyVoter { log, unchecked }),
            election: FirstElection::new(election_timeout, held_until),
            first_round_at: held_until.map(|_| now),
            ..Self::new(own, now)
        }
    }

    /// Takes the facts of the member's newest view. Call it now and then, and before each answer.
    pub fn observe(&mut self, facts: Arc<Facts>) {
        if self.is_stopped {
            return;
        }
        facts.update(&mut self.log);
        // A founder's first views are from before its first entry.
        self.facts = facts;
        if !self.is_initial() || self.facts.history != HistoryId::default() {
            self.own.history = self.facts.history;
        }
        let facts = &*self.facts;
        if facts.role.leader.is_some() {
            self.election.on_leader();
        }
        self.election.forget(|peer| facts.removed.contains(&peer));
        if let Some(OnlyVoter { log, unchecked }) = &mut self.only_voter {
            unchecked.retain(|learner| !facts.removed.contains(learner));
            let has_gone_on = facts.applied.get() > log.end.unwrap_or_default().index;
            // Peers may get entries from the new voter.
            if has_gone_on && facts.voters().count() > 1 {
                self.only_voter = None;
            }
        }
        self.find_foreign_greetings();
    }

    /// The history with which this member greets others.
    pub const fn history(&self) -> HistoryId {
        self.own.history
    }

    /// Whether that peer's messages and snapshots may reach this member.
    pub fn admits(&self, peer: MemberId) -> bool {
        if self.is_stopped || self.foreign.contains(&peer) || self.is_unchecked(peer) {
            return false;
        }
        let unanswered = || decide(self.stance(peer), Relation::Unknown, Claim::None);
        self.shares_history.get(&peer).copied().unwrap_or_else(|| unanswered() == Action::GoOn)
    }

    /// Whether a received snapshot may repair the state that `view` shows. Revisions never fall, so
    /// a later one with a lower revision lacks data that this member has. Then the member stops.
    pub fn admits_snapshot(&mut self, view: &View, index: LogIndex, revision: i64) -> bool {
        let own = view.kv().revision().get();
        let is_emptier = view.facts().is_fenced && index >= view.facts().applied && revision < own;
        if is_emptier {
            self.stop(advice::emptier_snapshot(revision, own));
        }
        !is_emptier
    }

    /// Panics if a question is open that no round will settle, or if an answer has outlived its
    /// peer. Simulators call it after each drain; a server never does.
    pub fn check_invariants(&self) {
        let Self { own, facts, survey, shares_history, loss, .. } = self;
        if self.is_stopped {
            return;
        }
        survey.check_invariants(own.member, shares_history.keys().copied());
        let foreign = survey.greetings().iter().find(|it| it.cluster != own.cluster);
        assert_eq!(foreign, None, "a greeting of another cluster is kept");
        assert!(self.greeted_logs.len() <= survey.greetings().len(), "old logs are kept: {self:?}");
        if facts.history != HistoryId::default() {
            assert_eq!(own.history, facts.history, "the member greets with another history");
        }
        let mut peers = survey.greetings().iter().map(|it| &it.from).chain(shares_history.keys());
        let refused = peers.find(|peer| !self.admits(**peer));
        let is_open = refused.is_some() || own.may_be_first || loss.is_some();
        let due = self.idle_since + if loss.is_some() { SHORT_PAUSE } else { PAUSE };
        let wake = self.next_round_at();
        assert!(
            match survey.is_complete() {
                true => !is_open || wake.is_some_and(|at| at <= due),
                false => wake.is_none(),
            },
            "the timer is at {wake:?}, with the refused peer {refused:?}: {self:?}"
        );
    }

    /// This member's log, as it shows that to others.
    pub(crate) const fn log(&self) -> LogState {
        self.log
    }

    /// Notes that this member has had another directory. Returns whether that is news.
    pub(crate) const fn note_replacement(&mut self) -> bool {
        !core::mem::replace(&mut self.is_replacement, true)
    }

    /// Follows the replica's finding that most voters follow a leader with a contradicting log.
    pub(crate) fn handle_outvoted(&mut self, leader: MemberId) {
        if decide(self.stance(leader), Relation::Forked, Claim::Prevails) == Action::Stop {
            self.stop(advice::outvoted(self.own.cluster, leader));
        }
    }

    /// The learners that may have writes which this only voter has forgotten.
    pub(crate) fn unchecked_learners(&self) -> impl Iterator<Item = MemberId> {
        self.only_voter.iter().flat_map(|voter| voter.unchecked.iter().copied())
    }

    /// The replica's next input. The learners of an only voter would also follow one that
    /// `may_be_copy`, so that does not stand yet.
    pub(crate) fn poll_replica(&mut self, may_be_copy: bool) -> Option<ReplicaInput> {
        let has_asked = self.first_round_at.is_none() && self.survey.is_complete();
        let must_wait = self.only_voter.is_some() && (may_be_copy || self.is_stopped);
        if has_asked && !must_wait {
            self.election.release();
        }
        self.election.poll_input()
    }

    /// Says for whose writes this member waits, if that has lasted, as the rest of "the cluster ".
    pub(crate) fn explain_wait(&self, now: Time) -> Option<String> {
        let (holder, since) = self.election.holder()?;
        let name = self.evidence(holder).find(holder).map(|member| member.name.clone());
        let name = name.filter(|name| !name.is_empty());
        let label = name.unwrap_or_else(|| format!("member {holder}"));
        (now.since(since) >= EXPLAINS_AFTER).then(|| first_election::explain(&label))
    }

    /// Whether this member has applied nothing but what its cluster begins with.
    fn is_initial(&self) -> bool {
        self.own.initial_index.is_some_and(|index| self.facts.applied <= index)
    }

    /// Whether that peer may have entries which this only voter has forgotten.
    fn is_unchecked(&self, peer: MemberId) -> bool {
        let is_suspect = |voter: &OnlyVoter| voter.unchecked.contains(&peer) || !self.knows(peer);
        self.only_voter.as_ref().is_some_and(is_suspect)
    }

    fn knows(&self, peer: MemberId) -> bool {
        let Facts { members, removed, .. } = &*self.facts;
        Evidence { members, removed, ..Evidence::default() }.has_known(peer)
    }

    /// Whether the peer has got no entry from this process, which alone sends any.
    fn is_only_voter_for(&self, peer: MemberId) -> bool {
        let Facts { role, members, is_fenced, .. } = &*self.facts;
        let leads_alone = role.is_leader && members.len() == 1 && !is_fenced;
        self.is_unchecked(peer) || leads_alone && !self.knows(peer)
    }

    fn stance(&self, peer: MemberId) -> Stance {
        if self.is_initial() && self.own.history.is_restored() {
            return Stance::Restored;
        }
        if self.is_only_voter_for(peer) {
            return Stance::OnlyVoter { has_stood: !self.election.is_held() };
        }
        if self.is_initial() { Stance::Founded } else { Stance::Member }
    }

    /// This member's own evidence, for a comparison with that peer.
    fn evidence(&self, peer: MemberId) -> Evidence<'_> {
        let opened_as = self.only_voter.as_ref().filter(|_| self.is_unchecked(peer));
        let log = opened_as.map_or(self.log, |voter| voter.log);
        Evidence {
            cluster: self.own.cluster,
            member: self.own.member,
            origin: self.own.history,
            has_begun: !self.is_initial(),
            log: LogState { is_only_voter: self.is_only_voter_for(peer), ..log },
            members: &self.facts.members,
            removed: &self.facts.removed,
            ..Evidence::default()
        }
    }

    fn evidence_in(&self, greeting: &Greeting) -> Evidence<'static> {
        let log = self.greeted_logs.get(&greeting.from).copied().unwrap_or_default();
        let Greeting { cluster, from: member, history: origin, .. } = *greeting;
        Evidence { cluster, member, origin, has_begun: log.has_data(), log, ..Evidence::default() }
    }

    /// This member may learn its own origin only after a greeting.
    fn find_foreign_greetings(&mut self) {
        let is_foreign = |greeting: &&Greeting| {
            compare(&self.evidence(greeting.from), &self.evidence_in(greeting)) == Relation::Foreign
        };
        let foreign = self.survey.greetings().iter().filter(is_foreign);
        self.foreign = foreign.map(|greeting| greeting.from).collect();
    }

    /// `shown` is the peer's record, if it has one.
    pub(crate) fn handle_greeting(
        &mut self,
        now: Time,
        greeting: Greeting,
        shown: Option<&Identity>,
    ) {
        if self.is_stopped || greeting.cluster != self.own.cluster {
            return;
        }
        let log = shown.and_then(|shown| shown.log).unwrap_or_default();
        self.greeted_logs.insert(greeting.from, log);
        let peer = self.evidence_in(&greeting);
        self.survey.handle_greeting(greeting);
        let greetings = self.survey.greetings();
        self.greeted_logs.retain(|peer, _| greetings.iter().any(|it| it.from == *peer));
        self.find_foreign_greetings();
        let relation = compare(&self.evidence(peer.member), &peer);
        self.weigh_for_election(
            now,
            &peer,
            decide(self.stance(peer.member), relation, Claim::None),
        );
    }

    fn weigh_for_election(&mut self, now: Time, peer: &Evidence<'_>, action: Action) {
        let facts = &*self.facts;
        if facts.role.leader.is_some() || facts.removed.contains(&peer.member) {
            return;
        }
        let is_learner = |member: &Member| member.id == peer.member.get() && member.is_learner;
        self.election.follow(now, peer, action, !facts.members.iter().any(is_learner));
    }

    /// `shown` is the record of the member that has answered, if it has one.
    pub(crate) fn handle_answer(
        &mut self,
        now: Time,
        url: &str,
        outcome: Result<Answer, String>,
        shown: Option<&Identity>,
    ) {
        if self.is_stopped {
            return;
        }
        let shown = shown.filter(|shown| shown.cluster == self.own.cluster.get());
        if let Some(replaced) = shown.filter(|shown| shown.is_replacement) {
            self.survey.note_replaced_peer(MemberId(replaced.member));
        }
        let answer = outcome.clone().ok();
        let Some(expected) = self.survey.handle_answer(url, outcome) else { return };
        if let Some(answer) = answer {
            // Addresses change hands, so the record says best who has answered.
            let peer = shown.map_or(expected, |shown| MemberId(shown.member));
            let is_of_cluster = answer.cluster == self.own.cluster;
            if peer != expected || !is_of_cluster {
                self.election.forget(|holder| holder == expected);
            }
            if is_of_cluster && peer != self.own.member {
                let members = answer.members_for(self.own.member);
                self.weigh_answer(now, url, expected, &answer.evidence(peer, &members, shown));
            }
        }
        if !self.is_stopped {
            self.end_round(now);
        }
    }

    fn weigh_answer(&mut self, now: Time, url: &str, expected: MemberId, peer: &Evidence<'_>) {
        let own = self.evidence(peer.member);
        let stance = self.stance(peer.member);
        let relation = compare(&own, peer);
        let claim =
            if relation == Relation::Foreign { self.claim(&own, peer) } else { Claim::None };
        let action = decide(stance, relation, claim);
        let difference = Difference { own: &own, peer, url, stance, relation };
        if action == Action::Stop {
            return self.stop(difference.why_stopped());
        }
        let warning = (action == Action::KeepApart).then(|| difference.why_apart());
        // The flags may have another ID for this URL, under which the verdict is kept until then.
        let key = if self.survey.asks(peer.member) { peer.member } else { expected };
        let was_apart = self.shares_history.insert(key, warning.is_none()) == Some(false);
        if let (None, Some(voter)) = (&warning, &mut self.only_voter) {
            voter.unchecked.remove(&peer.member);
        }
        self.outputs.extend(warning.filter(|_| !was_apart).map(HistoryOutput::Warn));
        self.weigh_for_election(now, peer, action);
    }

    /// The claim of a foreign peer's history on this member.
    fn claim(&self, own: &Evidence<'_>, peer: &Evidence<'_>) -> Claim {
        if peer.find(own.member).is_none() {
            return Claim::None;
        }
        if !peer.has_begun {
            let has_more = peer.origin.first_revision > own.origin.first_revision;
            return if has_more { Claim::Lists } else { Claim::None };
        }
        let confirms = |voter: &&Member| {
            let voter = MemberId(voter.id);
            self.survey.answers().any(|(target, answer)| {
                let members = answer.members_for(own.member);
                let is_foreign = || {
                    let theirs = answer.evidence(voter, &members, None);
                    compare(&self.evidence(voter), &theirs) == Relation::Foreign
                };
                let is_its_answer = target.member == voter && answer.cluster == own.cluster;
                is_its_answer && answer.has_begun() && is_foreign()
            })
        };
        let voters = || peer.members.iter().filter(|member| !member.is_learner);
        let has_majority = 2 * voters().filter(confirms).count() > voters().count();
        let is_news_to_only_voter = self.facts.voters().count() <= 1 && !own.has_known(peer.member);
        if has_majority || is_news_to_only_voter { Claim::Prevails } else { Claim::Lists }
    }

    /// Whether a round of questions is needed.
    fn has_reason_to_ask(&self) -> bool {
        let mut peers = self.survey.greetings().iter().map(|greeting| greeting.from);
        self.own.may_be_first
            || self.loss.is_some()
            || self.stance(self.own.member) == Stance::Restored
            || self.unchecked_learners().next().is_some()
            || self.election.holder().is_some()
            || peers.any(|peer| !self.admits(peer))
            || self.shares_history.keys().any(|peer| !self.admits(*peer))
    }

    fn next_round_at(&self) -> Option<Time> {
        if self.is_stopped || !self.survey.is_complete() {
            return None;
        }
        let pause = if self.survey.has_news { SHORT_PAUSE } else { PAUSE };
        let next = self.has_reason_to_ask().then(|| self.idle_since + pause);
        self.first_round_at.into_iter().chain(next).min()
    }

    /// Whether the state shows the members that this one must ask first.
    fn knows_its_peers(&self) -> bool {
        match &self.only_voter {
            // It would take the members that it has yet to apply for strangers.
            Some(voter) => self.facts.applied.get() >= voter.log.committed.index,
            None => !self.facts.members.is_empty() || !self.election.is_held(),
        }
    }

    /// Like [`handle_timeout`](Machine::handle_timeout). An only voter also asks at these `routes`.
    pub(crate) fn turn(&mut self, now: Time, routes: impl FnOnce() -> Vec<Peer>) {
        self.election.handle_timeout(now);
        if self.next_round_at().is_none_or(|at| now < at) {
            return;
        }
        if !self.knows_its_peers() {
            self.idle_since = now;
            self.first_round_at = Some(now + VIEW_PAUSE);
            return;
        }
        self.first_round_at = None;
        let routes = if self.only_voter.is_some() { routes() } else { Vec::new() };
        self.begin_round(now, routes);
    }

    fn begin_round(&mut self, now: Time, routes: Vec<Peer>) {
        let members = self.facts.members.iter().map(|member| Peer {
            id: MemberId(member.id),
            name: member.name.clone(),
            peer_urls: member.peer_ur_ls.clone(),
        });
        // The flags of a member with data may name machines that are long gone.
        let of_flags = self.own.peers.iter().filter(|_| !self.election.is_held()).cloned();
        let listed: Vec<Peer> = members.chain(routes).chain(of_flags).collect();
        let needs_revision = self.is_initial() && self.own.history != HistoryId::default();
        let targets = self.survey.begin(self.own.member, &listed);
        self.shares_history.retain(|peer, _| targets.iter().any(|it| it.member == *peer));
        for target in targets {
            let is_cleared = self.shares_history.get(&target.member) == Some(&true);
            let needs_revision = needs_revision && !is_cleared;
            let question = Question { url: target.url.clone(), needs_revision };
            self.outputs.push_back(HistoryOutput::Ask(question));
        }
        self.end_round(now);
    }

    fn end_round(&mut self, now: Time) {
        if !self.survey.is_complete() {
            return;
        }
        self.idle_since = now;
        let loss = self.loss.take();
        if !self.own.may_be_first && loss.is_none() {
            return;
        }
        let has_served = self.has_served();
        let silent = self.survey.silent(self.own.cluster);
        self.own.may_be_first = has_served.is_none() && self.is_initial();
        if has_served == Some(false) {
            self.outputs.push_back(HistoryOutput::NeverServed { is_certain: silent.is_empty() });
        } else if let Some(Loss { leader }) = loss {
            self.outputs.push_back(HistoryOutput::DataLost { leader, silent });
        }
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

    pub(crate) fn stop(&mut self, advice: String) {
        if !core::mem::replace(&mut self.is_stopped, true) {
            let is_lasting = !self.is_initial();
            self.outputs.push_back(HistoryOutput::Stop { advice, is_lasting });
        }
    }
}

impl Machine for HistoryCheck {
    type Input = HistoryInput;
    type Output = HistoryOutput;

    fn handle(&mut self, now: Time, input: HistoryInput) {
        match input {
            _ if self.is_stopped => {}
            #[allow(deprecated)]
            HistoryInput::Viewed { facts, history } => {
                self.observe(Arc::new(Facts { history, ..Facts::from(&*facts) }));
            }
            HistoryInput::Greeted(greeting) => self.handle_greeting(now, greeting, None),
            HistoryInput::Answered { url, outcome } => self.handle_answer(now, &url, outcome, None),
            HistoryInput::DataLost { leader } => {
                self.loss = Some(Loss { leader });
                self.survey.has_news = true;
            }
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.turn(now, Vec::new);
    }

    fn poll_output(&mut self) -> Option<HistoryOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        let times = [self.next_round_at(), self.election.poll_timeout()];
        times.into_iter().flatten().min().map(|at| Wake { at, timer: "history check" })
    }
}
