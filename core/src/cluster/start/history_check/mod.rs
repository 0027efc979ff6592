//! Checks that a running member and its peers have the same history, before Raft relies on that.
//!
//! Raft assumes that no disk goes back in time, and that members with one cluster ID began with the
//! same data. Operators break both: they start a member on an empty directory, on an *old copy* of
//! its directory, or on a restored snapshot. So a member compares its [evidence](crate::evidence),
//! which is the description of its data, with that of each peer.
//!
//! ```text
//!   greeting or answer --compare, decide--> admit the peer, or block its messages
//!                                           elect only a log that has the peer's entries
//!                                           stop this member
//! ```
//!
//! This file has the state, and tells which peers are admitted. `peers` compares, and `rounds`
//! asks.
//!
//! A *single voter* is the only voting member of its cluster, which may also have learners. The
//! *initial entries* are those of a founding or a restore, which no leader has written.
//!
//! Invariants
//! - A restored member takes no message of a peer until that peer has answered. Raft would take the
//!   peer's log for the continuation of its own, or replace its data.
//! - A single voter elects itself, so no other voter can keep an old copy from beginning a second
//!   history. If it has learners, it campaigns only after one round of questions. It exchanges no
//!   message with a peer of an earlier run until that peer has answered.

mod peers;
mod rounds;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::first_election::{self, FirstElection};
use super::survey::Survey;
use super::{HistoryId, HistoryInput, HistoryOutput, Opened, advice, own_log};
use crate::evidence::{Action, Evidence, LogState, PeerPrecedence, Relation, decide};
use crate::ids::{LogIndex, MemberId};
use crate::machine::Machine;
use crate::member::{Facts, ReplicaInput};
use crate::storage::LogContents;
use crate::time::{Duration, Time, Wake};
use crate::view::View;

/// Time after which a member says that it waits for the writes of a peer.
const EXPLAINS_AFTER: Duration = Duration::from_secs(5);

/// The state of a member that has opened as a single voter, and has got no other voter since.
#[derive(Debug)]
struct SingleVoter {
    /// Unless this member is an old copy, no peer had more entries than this log.
    log_at_open: LogState,
    /// The learners in that log that have not shown yet that they have no further entries.
    unchecked_learners: BTreeSet<MemberId>,
}

/// The replica's report that this member lacks entries which it may have acknowledged.
#[derive(Clone, Copy, Debug)]
struct DataLoss {
    /// The leader that was asked for a snapshot.
    leader: Option<MemberId>,
}

/// Compares a running member's history with those of its peers.
#[derive(Debug)]
pub struct HistoryCheck {
    own: Opened,
    facts: Arc<Facts>,
    log: LogState,
    single_voter: Option<SingleVoter>,
    election: FirstElection,
    /// The peers' greetings, and the questions and answers of the present round.
    survey: Survey,
    /// When to begin the round that a suspended election waits for.
    first_round_at: Option<Time>,
    /// The log in the last greeting of each peer.
    greeted_logs: BTreeMap<MemberId, LogState>,
    /// The peers whose greetings show a history that began differently.
    foreign_peers: BTreeSet<MemberId>,
    /// Whether each peer that has answered shares this member's history.
    shares_history: BTreeMap<MemberId, bool>,
    /// It is reported at the end of a round, unless the peers say that this member never served.
    data_loss: Option<DataLoss>,
    /// When the last round ended, or else when this check was created.
    idle_since: Time,
    /// Whether a peer has recorded an earlier data directory of this member.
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
            log: LogState::default(),
            single_voter: None,
            election: FirstElection::default(),
            survey,
            first_round_at: None,
            greeted_logs: BTreeMap::new(),
            foreign_peers: BTreeSet::new(),
            shares_history: BTreeMap::new(),
            data_loss: None,
            idle_since: now,
            is_replacement: false,
            is_stopped: false,
            outputs: VecDeque::new(),
        }
    }

    /// Like [`new`](Self::new), for a shell that passes [`poll_replica`](Self::poll_replica) on.
    pub(crate) fn with_log(
        own: Opened,
        contents: &LogContents,
        log: LogState,
        election_timeout: Duration,
        now: Time,
    ) -> Self {
        let learners = own_log::learners_of_single_voter(own.member, contents);
        let suspended_until = match &learners {
            // Only a learner can show that a single voter is an old copy. So the end of the first
            // round resumes its election, and no timer does.
            Some(learners) => (!learners.is_empty()).then_some(Time::FAR),
            // A member of etcd votes at once after its start, so this one waits only briefly.
            None => contents.has_data().then(|| now + election_timeout / 2),
        };
        Self {
            log,
            single_voter: learners
                .map(|unchecked_learners| SingleVoter { log_at_open: log, unchecked_learners }),
            election: FirstElection::new(election_timeout, suspended_until),
            first_round_at: suspended_until.map(|_| now),
            ..Self::new(own, now)
        }
    }

    /// Takes the facts of the member's newest view. Call it now and then, and before each answer.
    pub fn observe(&mut self, facts: Arc<Facts>) {
        if self.is_stopped {
            return;
        }
        facts.update(&mut self.log);
        self.facts = facts;
        // A founder's first views are from before its first entry, and have no history yet. They
        // must not erase the one with which it was opened.
        if !self.has_only_initial_entries() || self.facts.history != HistoryId::default() {
            self.own.history = self.facts.history;
        }
        let facts = &*self.facts;
        if facts.role.leader.is_some() {
            self.election.on_leader();
        }
        self.election.forget(|peer| facts.removed.contains(&peer));
        if let Some(SingleVoter { log_at_open, unchecked_learners }) = &mut self.single_voter {
            unchecked_learners.retain(|learner| !facts.removed.contains(learner));
            let has_new_entries = facts.applied.get() > log_at_open.end.unwrap_or_default().index;
            // With a second voter, peers may have entries that did not come from this member. But
            // while the old log is applied again, it may show voters that were removed later.
            if has_new_entries && facts.voters().count() > 1 {
                self.single_voter = None;
            }
        }
        self.update_foreign_peers();
    }

    /// The history with which this member greets others.
    pub const fn history(&self) -> HistoryId {
        self.own.history
    }

    /// Whether that peer's messages and snapshots may reach this member.
    pub fn admits(&self, peer: MemberId) -> bool {
        if self.is_stopped || self.foreign_peers.contains(&peer) || self.is_unchecked(peer) {
            return false;
        }
        if let Some(shares_history) = self.shares_history.get(&peer) {
            return *shares_history;
        }
        decide(self.situation(peer), Relation::Unknown, PeerPrecedence::None) == Action::Proceed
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

    /// This member's log, as it shows that to others.
    pub(crate) const fn log(&self) -> LogState {
        self.log
    }

    /// Notes that this member has had another directory. Returns whether that is news.
    pub(crate) const fn note_replacement(&mut self) -> bool {
        !core::mem::replace(&mut self.is_replacement, true)
    }

    /// The learners that may have writes which this single voter has forgotten.
    pub(crate) fn unchecked_learners(&self) -> impl Iterator<Item = MemberId> {
        self.single_voter.iter().flat_map(|voter| voter.unchecked_learners.iter().copied())
    }

    /// The replica's next input. `may_be_copy` is set while the autopilot looks for another process
    /// with this member's ID.
    pub(crate) fn poll_replica(&mut self, may_be_copy: bool) -> Option<ReplicaInput> {
        let has_asked = self.first_round_at.is_none() && self.survey.is_complete();
        // A copy of a single voter would elect itself, too, and the learners would follow it.
        let must_wait = self.single_voter.is_some() && (may_be_copy || self.is_stopped);
        if has_asked && !must_wait {
            self.election.resume();
        }
        self.election.poll_input()
    }

    /// Says for whose writes this member waits, if that has lasted, as the rest of "the cluster ".
    pub(crate) fn explain_wait(&self, now: Time) -> Option<String> {
        let (holder, since) = self.election.peer_with_missing_entries()?;
        let listed = self.facts.members.iter().find(|member| member.id == holder.get());
        let name = listed.map(|member| member.name.clone());
        let name = name.filter(|name| !name.is_empty());
        let label = name.unwrap_or_else(|| format!("member {holder}"));
        (now.since(since) >= EXPLAINS_AFTER).then(|| first_election::explain(&label))
    }

    /// Whether this member has applied nothing but what its cluster begins with.
    fn has_only_initial_entries(&self) -> bool {
        self.own.initial_index.is_some_and(|index| self.facts.applied <= index)
    }

    /// Whether that peer may have entries which this single voter has forgotten.
    fn is_unchecked(&self, peer: MemberId) -> bool {
        // An old copy does not know the members that were added after it was taken.
        let is_suspect =
            |voter: &SingleVoter| voter.unchecked_learners.contains(&peer) || !self.has_known(peer);
        self.single_voter.as_ref().is_some_and(is_suspect)
    }

    /// Whether that peer is a member, or was removed.
    fn has_known(&self, peer: MemberId) -> bool {
        let Facts { members, removed, .. } = &*self.facts;
        Evidence { members, removed, ..Evidence::default() }.has_known(peer)
    }

    /// Ends the member with this advice. Only the first call counts.
    pub(crate) fn stop(&mut self, advice: String) {
        if !core::mem::replace(&mut self.is_stopped, true) {
            let is_lasting = !self.has_only_initial_entries();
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
                self.data_loss = Some(DataLoss { leader });
                self.survey.has_news = true;
            }
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.on_timeout(now, Vec::new);
    }

    fn poll_output(&mut self) -> Option<HistoryOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        let times = [self.next_round_at(), self.election.poll_timeout()];
        times.into_iter().flatten().min().map(|at| Wake { at, timer: "history check" })
    }
}
