//! Checks that a running member and its peers have one history, and whether it ever served.
//!
//! A peer under the same cluster ID has another history if
//! - its [`HistoryId`] differs;
//! - this member leads a cluster of one, and has never heard of that peer;
//! - this member was just restored, and the peer has less than it, or knows it as having served.
//!
//! Messages of such a peer are dropped. This member stops if the other history counts it as its own
//! and is the one to go on: see [`HistoryCheck::must_yield`]. So one member's mistake does not stop
//! a healthy cluster.
//!
//! A member without data asks whether it has served, because then it must not vote
//! (`raft/lost_data.rs`). An answer can be outdated, so candidates say it in their requests, too.
//!
//! Invariant: a restored member takes no message of a peer before that has answered. Raft would
//! take the other's log for the continuation of its own, or replace its data.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::survey::Survey;
use super::{Answer, Greeting, HistoryId, Question, is_published};
use crate::config::Peer;
use crate::ids::{ClusterId, LogIndex, MemberId};
use crate::machine::Machine;
use crate::member::{Config, Facts};
use crate::storage::LogContents;
use crate::time::{Duration, Time, Wake};
use crate::view::View;

/// Time between two rounds of questions, while something is open.
const PAUSE: Duration = Duration::from_secs(1);
/// Time between two rounds if a peer has greeted meanwhile.
const SHORT_PAUSE: Duration = Duration::from_millis(50);

/// A member as it was opened.
#[derive(Clone, Debug, Default)]
pub struct Opened {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its ID.
    pub member: MemberId,
    /// The members that it was told of at its start, or else those of its flags.
    pub peers: Vec<Peer>,
    /// Whether it has no data, and does not know whether it ever had any.
    pub may_be_first: bool,
    /// The last entry of its log, if it has none of a leader.
    pub initial_index: Option<LogIndex>,
    /// Its history, as far as it is known before the first view.
    pub history: HistoryId,
}

impl Opened {
    /// Describes a member that is opened with this log. `stored` is its state's history.
    pub fn of(config: &Config, log: &LogContents, stored: HistoryId, peers: Vec<Peer>) -> Self {
        let is_founder = *log == LogContents::default() && !config.bootstrap.is_empty();
        let last = match log.entries.last() {
            _ if is_founder => LogIndex(config.bootstrap.len() as u64),
            Some(entry) => entry.index,
            None => log.metadata.index,
        };
        let is_empty = is_founder || log.metadata.index == LogIndex(0) && last > LogIndex(0);
        let is_initial = !log.has_data();
        let empty = HistoryId { first_revision: 1, first_entry: 0 };
        Self {
            cluster: config.cluster,
            member: config.member,
            peers,
            may_be_first: config.has_served && is_initial,
            initial_index: is_initial.then_some(last),
            history: if is_empty && is_initial { empty } else { stored },
        }
    }
}

/// Inputs of [`HistoryCheck`].
#[derive(Clone)]
pub enum HistoryInput {
    #[doc(hidden)]
    #[deprecated(note = "use `HistoryCheck::observe`")]
    #[allow(deprecated)]
    Viewed { facts: Arc<crate::released::Facts>, history: HistoryId },
    /// A peer has connected.
    Greeted(Greeting),
    /// The outcome of a [`Question`].
    Answered {
        /// The question's URL.
        url: String,
        /// The answer, or why there is none.
        outcome: Result<Answer, String>,
    },
    /// The replica has noted [`DataLost`](crate::member::Note::DataLost).
    DataLost {
        /// The leader that it has asked for a snapshot.
        leader: Option<MemberId>,
    },
}

/// Outputs of [`HistoryCheck`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryOutput {
    /// To a peer.
    Ask(Question),
    /// To the replica: [`NeverServed`](crate::member::ReplicaInput::NeverServed).
    NeverServed {
        /// Whether all peers agree, so that it may be noted beside the log.
        is_certain: bool,
    },
    /// To the log file: this member did lose its data.
    DataLost {
        /// The leader that it has asked for a snapshot.
        leader: Option<MemberId>,
        /// The members that do not answer.
        silent: Vec<String>,
    },
    /// To the log file: what happened, and what to do.
    Warn(String),
    /// Stop serving at once, and end. The data stays.
    Stop {
        /// The operator reads here what happened, and what to do.
        advice: String,
        /// Whether later starts must be refused, too: the member would serve before it is greeted.
        is_lasting: bool,
    },
}

/// Compares a running member's history with those of its peers.
#[derive(Debug)]
pub struct HistoryCheck {
    own: Opened,
    facts: Arc<Facts>,
    survey: Survey,
    /// Whether each peer that has answered shares this member's history.
    shares_history: BTreeMap<MemberId, bool>,
    /// A loss of data that waits for the end of a round, with the leader that was asked.
    loss: Option<Option<MemberId>>,
    /// When the last round ended, or else when the machine began.
    idle_since: Time,
    /// Whether a peer has recorded an earlier directory of this member.
    is_replacement: bool,
    is_stopped: bool,
    outputs: VecDeque<HistoryOutput>,
}

impl HistoryCheck {
    /// Begins to check that member.
    pub fn new(own: Opened, now: Time) -> Self {
        let mut survey = Survey::default();
        survey.has_news = true;
        Self {
            own,
            facts: Arc::default(),
            survey,
            shares_history: BTreeMap::new(),
            loss: None,
            idle_since: now,
            is_replacement: false,
            is_stopped: false,
            outputs: VecDeque::new(),
        }
    }

    /// Takes the facts of the member's newest view. Call it now and then, and before each answer.
    pub fn observe(&mut self, facts: Arc<Facts>) {
        if self.is_stopped {
            return;
        }
        self.facts = facts;
        // A founder's first views are from before its first entry.
        if !self.is_initial() || self.facts.history != HistoryId::default() {
            self.own.history = self.facts.history;
        }
    }

    /// Notes that this member has had another directory. Returns whether that is news.
    pub(crate) const fn note_replacement(&mut self) -> bool {
        !core::mem::replace(&mut self.is_replacement, true)
    }

    /// Notes that the answer of that peer comes from a directory which replaces a lost one.
    pub(crate) fn note_replaced_peer(&mut self, peer: MemberId) {
        self.survey.note_replaced_peer(peer);
    }

    /// Stops this member, because a majority follows a leader whose log contradicts its own.
    pub(crate) fn give_way_to(&mut self, leader: MemberId) {
        self.stop(format!(
            "a majority follows member {leader}, which has another history under cluster ID {}: \
             machines were put back to old copies, and each side may have writes that the other \
             lacks. This member serves no more, and keeps its data. To get the others' data, move \
             its data directory to a safe place and start it again. If its own data counts, stop \
             the others, move their data directories away, and run `quorate utl recover` here",
            self.own.cluster
        ));
    }

    /// The history with which this member greets others.
    pub const fn history(&self) -> HistoryId {
        self.own.history
    }

    /// Whether that peer's messages and snapshots may reach this member.
    pub fn admits(&self, peer: MemberId) -> bool {
        let differs = |it: &Greeting| it.from == peer && it.history.differs(self.own.history);
        let is_trusted = || !self.is_just_restored() && !self.is_impossible(peer);
        !self.is_stopped
            && !self.survey.greetings().iter().any(differs)
            && self.shares_history.get(&peer).copied().unwrap_or_else(is_trusted)
    }

    /// Whether a received snapshot may repair the state that `view` shows. Revisions never fall, so
    /// a later one with a lower revision lacks data that this member has. Then the member stops.
    pub fn admits_snapshot(&mut self, view: &View, index: LogIndex, revision: i64) -> bool {
        let own = view.kv().revision().get();
        let is_emptier = view.facts().is_fenced && index >= view.facts().applied && revision < own;
        if is_emptier {
            self.stop(format!(
                "this member's data differs from the leader's, which has less: revision \
                 {revision}, not {own}. It is not replaced. If it is the data that counts, save it \
                 with `quorate utl snapshot save` and restore that on all members. If not, move \
                 this member's data directory to a safe place, start it again, and run `alarm \
                 disarm`"
            ));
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
        if facts.history != HistoryId::default() {
            assert_eq!(own.history, facts.history, "the member greets with another history");
        }
        let mut peers = survey.greetings().iter().map(|it| &it.from).chain(shares_history.keys());
        let refused = peers.find(|peer| !self.admits(**peer));
        let is_open = refused.is_some() || own.may_be_first || loss.is_some();
        let due = self.idle_since + if loss.is_some() { SHORT_PAUSE } else { PAUSE };
        let wake = self.poll_timeout().map(|wake| wake.at);
        assert!(
            match survey.is_complete() {
                true => !is_open || wake.is_some_and(|at| at <= due),
                false => wake.is_none(),
            },
            "the timer is at {wake:?}, with the refused peer {refused:?}: {self:?}"
        );
    }

    /// Whether this member has applied nothing but what its cluster begins with.
    fn is_initial(&self) -> bool {
        self.own.initial_index.is_some_and(|index| self.facts.applied <= index)
    }

    fn is_just_restored(&self) -> bool {
        self.is_initial() && self.own.history.is_restored()
    }

    fn has_known(&self, peer: MemberId) -> bool {
        self.facts.members.iter().any(|member| member.id == peer.get())
            || self.facts.removed.contains(&peer)
    }

    /// Whether the peer cannot have got entries in this member's history: only this one sends any.
    fn is_impossible(&self, peer: MemberId) -> bool {
        let Facts { role, members, is_fenced, .. } = &*self.facts;
        role.is_leader && members.len() == 1 && !is_fenced && !self.has_known(peer)
    }

    fn has_other_history(&self, peer: MemberId, answer: &Answer) -> bool {
        let has_less = answer.revision.is_some_and(|it| it < self.own.history.first_revision);
        // Another member at its URLs has replaced it.
        let has_served =
            answer.find(self.own.member).map_or(answer.at_own_urls().is_some(), is_published);
        answer.cluster == self.own.cluster
            && !answer.members.is_empty()
            && (answer.history().differs(self.own.history)
                || self.is_impossible(peer)
                || self.is_just_restored() && (has_less || has_served))
    }

    /// Whether this member gives way to a peer of another history. The peer must list this member,
    /// and be ahead of it: it has begun and this one has not; this one is the only voter, and has
    /// never heard of the peer; or a quorum of the peer's voters follows it.
    fn must_yield(&self, peer: MemberId, answer: &Answer) -> bool {
        if answer.find(self.own.member).or_else(|| answer.at_own_urls()).is_none() {
            return false;
        }
        if self.is_initial() {
            let has_more = answer.history().first_revision > self.own.history.first_revision;
            return answer.has_begun() || has_more;
        }
        let voters = answer.members.iter().filter(|member| member.kind().votes());
        let follows = |voter: MemberId| {
            self.survey.answers().any(|(target, it)| {
                target.member == voter && it.has_begun() && self.has_other_history(voter, it)
            })
        };
        let followers = voters.clone().filter(|voter| follows(MemberId(voter.id))).count();
        let is_outgrown = self.facts.voters().count() <= 1 && !self.has_known(peer);
        answer.has_begun() && (is_outgrown || 2 * followers > voters.count())
    }

    /// Whether a round of questions is needed.
    fn has_reason_to_ask(&self) -> bool {
        let is_suspect =
            |it: &Greeting| it.history.differs(self.own.history) || self.is_impossible(it.from);
        self.own.may_be_first
            || self.loss.is_some()
            || self.is_just_restored()
            || self.survey.greetings().iter().any(is_suspect)
            || self.shares_history.values().any(|shares| !shares)
    }

    fn begin_round(&mut self, now: Time) {
        let members = self.facts.members.iter().map(|member| Peer {
            id: MemberId(member.id),
            name: member.name.clone(),
            peer_urls: member.peer_ur_ls.clone(),
        });
        let listed: Vec<Peer> = members.chain(self.own.peers.iter().cloned()).collect();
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

    fn handle_answer(&mut self, now: Time, url: &str, outcome: Result<Answer, String>) {
        let answer = outcome.clone().ok().filter(|answer| answer.cluster == self.own.cluster);
        let Some(peer) = self.survey.handle_answer(url, outcome) else { return };
        if let Some(answer) = answer {
            let is_other = self.has_other_history(peer, &answer);
            let was_other = self.shares_history.insert(peer, !is_other) == Some(false);
            if is_other && self.must_yield(peer, &answer) {
                return self.stop(self.advice(url));
            }
            if is_other && !was_other {
                self.outputs.push_back(HistoryOutput::Warn(format!(
                    "member {peer} at {url} has another history under this cluster's ID, so its \
                     messages are dropped: it was restored from another snapshot, or one of both \
                     began empty. Stop it, and read its log"
                )));
            }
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
        let has_served = self.survey.has_served(self.own.cluster, self.own.member);
        // Peers of another history know nothing about this one.
        let has_served = has_served.filter(|_| self.shares_history.values().any(|shares| *shares));
        let has_served = if self.is_replacement { Some(true) } else { has_served };
        let silent = self.survey.silent(self.own.cluster);
        self.own.may_be_first = has_served.is_none() && self.is_initial();
        if has_served == Some(false) {
            self.outputs.push_back(HistoryOutput::NeverServed { is_certain: silent.is_empty() });
        } else if let Some(leader) = loss {
            self.outputs.push_back(HistoryOutput::DataLost { leader, silent });
        }
    }

    fn advice(&self, url: &str) -> String {
        let (what, choice) = match (self.is_initial(), self.own.history.is_restored()) {
            (true, true) => (
                "this member was restored from a snapshot",
                "To restore the cluster, stop all members and restore the same snapshot on each, \
                 with a new --initial-cluster-token. With --join, restore it on only one, and \
                 start the others empty",
            ),
            (true, false) => (
                "this member began an empty cluster",
                "To found another cluster, change --initial-cluster-token as well",
            ),
            (false, _) => (
                "this member may have been started on an empty directory, an old copy or a \
                 restored snapshot",
                "If the others are only learners, also run `quorate utl recover` on one of them. \
                 If this member's data is the one that counts, stop the other members, and move \
                 their data directories away",
            ),
        };
        format!(
            "the member at {url} has another history under cluster ID {}, and {what}. It serves \
             no more, and keeps its data. To get the others' data, move its data directory to a \
             safe place and start it again. {choice}",
            self.own.cluster
        )
    }

    fn stop(&mut self, advice: String) {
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
            HistoryInput::Greeted(greeting) if greeting.cluster != self.own.cluster => {}
            HistoryInput::Greeted(greeting) => self.survey.handle_greeting(greeting),
            HistoryInput::Answered { url, outcome } => self.handle_answer(now, &url, outcome),
            HistoryInput::DataLost { leader } => {
                self.loss = Some(leader);
                self.survey.has_news = true;
            }
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        if self.poll_timeout().is_some_and(|wake| wake.at <= now) {
            self.begin_round(now);
        }
    }

    fn poll_output(&mut self) -> Option<HistoryOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        let is_due = !self.is_stopped && self.survey.is_complete() && self.has_reason_to_ask();
        let pause = if self.survey.has_news { SHORT_PAUSE } else { PAUSE };
        is_due.then(|| Wake { at: self.idle_since + pause, timer: "history check" })
    }
}
