//! Decides what a member without entries becomes.
//!
//! | Peers answer | `--initial-cluster-state new` | `existing` |
//! |---|---|---|
//! | a cluster with data has a member at these URLs | join it | join it |
//! | the same, but it has another ID and that member has served | refuse | join it |
//! | the cluster has no such member | refuse if it has the flags' ID | refuse |
//! | nothing, but one outside the flags greets under the flags' ID | wait | refuse |
//! | nothing, or only that they are new as well | found the cluster | refuse |
//!
//! A member that joins although it has served has lost its data, and waits for a snapshot
//! (`raft/lost_data.rs`). The flags of the first member of a cluster that grew name nobody to ask.
//! But the others keep connecting to it, so a member listens for them before it founds a cluster.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::survey::Survey;
use super::{Answer, Greeting, Question};
use crate::config::Peer;
use crate::evidence::{Action, Evidence, PeerPrecedence, Situation, compare, decide};
use crate::ids::{ClusterId, MemberId};
use crate::machine::Machine;
use crate::membership::MemberRecord;
use crate::time::{Duration, Time, Wake};

/// Shortest time of listening. Members of Quorate connect again every 0.5 s, etcd's every 0.1 s.
pub(crate) const LISTENING_MIN: Duration = Duration::from_millis(1_500);
/// Time for which a member that joins waits for peers that are still starting.
const STARTING_MAX: Duration = Duration::from_secs(5);
/// A round that takes this long without an answer has timed out: its peers may only be busy.
const SLOW_ROUND: Duration = Duration::from_secs(1);
/// Time for which a member that joins asks such peers again. etcd waits 10 s for each peer.
const BUSY_MAX: Duration = Duration::from_secs(20);
/// Time between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(100);

/// The cluster that the flags describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flags {
    /// The ID that the cluster has if these members found it.
    pub cluster: ClusterId,
    /// The ID that this member then has.
    pub member: MemberId,
    /// `--initial-cluster`, sorted by ID.
    pub peers: Vec<Peer>,
    /// Whether `--initial-cluster-state` is `new`.
    pub is_new: bool,
    /// `--election-timeout`. Where it is long, members are far apart.
    pub election_timeout: Duration,
}

/// A log that an earlier start created, and that has only its owner's IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlankLog {
    /// The owner's cluster.
    pub cluster: ClusterId,
    /// The owner.
    pub member: MemberId,
    /// Whether the log is known to be its owner's first.
    pub is_first: bool,
}

/// Inputs of [`Start`].
#[derive(Clone, Debug)]
pub enum StartInput {
    /// A peer of any cluster has connected.
    Greeted(Greeting),
    /// The outcome of a [`Question`].
    Answered {
        /// The question's URL.
        url: String,
        /// The answer, or why there is none.
        outcome: Result<Answer, String>,
    },
}

/// Outputs of [`Start`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartOutput {
    /// To a peer.
    Ask(Question),
    /// To the log file: what happened, and what to do.
    Warn(String),
    /// The last output.
    Decided(Result<Decision, StartRefusal>),
}

/// The role in which a member without entries begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its ID.
    pub member: MemberId,
    /// All members; none if it waits until one speaks to it.
    pub peers: Vec<Peer>,
    /// Whether its log begins with the entries that add these members. Else a leader fills it.
    pub is_founder: bool,
    /// For [`Config::has_served`](crate::member::Config::has_served). If false, note that beside
    /// the log.
    pub has_served: bool,
}

/// Why a member does not start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartRefusal {
    /// No member of the cluster to join answers, for these reasons.
    NoAnswer(String),
    /// The running cluster has these members, and none at this one's URLs.
    NotListed(Vec<MemberRecord>),
    /// The flags contradict what peers say: what happened, and what to do.
    Contradiction(String),
}

/// Decides whether a member without data founds a cluster, joins one, waits or refuses.
#[derive(Debug)]
pub struct Start {
    flags: Flags,
    log: Option<BlankLog>,
    since: Time,
    round_since: Time,
    survey: Survey,
    /// When the next round begins; `None` during one, and after the decision.
    next_at: Option<Time>,
    has_warned: bool,
    outputs: VecDeque<StartOutput>,
}

impl Start {
    /// Begins with the flags, and with the log if the disk has one.
    pub fn new(flags: Flags, log: Option<BlankLog>, now: Time) -> Self {
        let survey = Survey::default();
        let outputs = VecDeque::new();
        let since = now;
        let round_since = now;
        let next_at = Some(now);
        Self { flags, log, since, round_since, survey, next_at, has_warned: false, outputs }
    }

    /// Like [`new`](Self::new) on an empty disk, if all peer URLs and the token were made up for
    /// this start. No cluster can know them, so the member founds its own without asking.
    pub fn at_new_urls(flags: Flags, now: Time) -> Self {
        let mut start = Self { next_at: None, ..Self::new(flags, None, now) };
        start.conclude(Ok(Decision { has_served: false, ..start.found() }));
        start
    }

    /// Panics unless this state machine waits either for answers or for its timer. Simulators call
    /// it after each drain before the decision; a server never does.
    pub fn check_invariants(&self) {
        self.survey.check_invariants(self.flags.member, core::iter::empty());
        let wake = self.poll_timeout().map(|wake| wake.at);
        assert!(
            wake.is_some() == self.survey.is_complete()
                && wake.is_none_or(|at| at >= self.round_since + PAUSE),
            "the timer is at {wake:?} after a round that began at {}: {:?}",
            self.round_since,
            self.survey
        );
    }

    fn begin_round(&mut self, now: Time) {
        self.next_at = None;
        self.round_since = now;
        let Flags { cluster, member, is_new, .. } = self.flags;
        // Only a first start that was cut short can still found its cluster.
        let may_found = |log: BlankLog| is_new && (log.cluster, log.member) == (cluster, member);
        if self.log.is_some_and(|log| !may_found(log)) {
            return self.conclude(Err(StartRefusal::NoAnswer(String::new())));
        }
        for target in self.survey.begin(member, &self.flags.peers) {
            let question = Question { url: target.url.clone(), needs_revision: is_new };
            self.outputs.push_back(StartOutput::Ask(question));
        }
        self.end_round(now);
    }

    fn end_round(&mut self, now: Time) {
        if !self.survey.is_complete() {
            return;
        }
        match self.decide(now) {
            Some(outcome) => self.conclude(outcome),
            None => self.next_at = Some(now + PAUSE),
        }
    }

    /// A member that has a log keeps its IDs, whatever others say.
    fn conclude(&mut self, outcome: Result<Decision, StartRefusal>) {
        let outcome = match (self.log, outcome) {
            (None, outcome) => outcome,
            (Some(log), Ok(it)) if (it.cluster, it.member) == (log.cluster, log.member) => {
                Ok(Decision { has_served: it.has_served && !log.is_first, ..it })
            }
            (Some(BlankLog { cluster, member, is_first }), _) => {
                let peers = Vec::new();
                let has_served = !is_first;
                Ok(Decision { cluster, member, peers, is_founder: false, has_served })
            }
        };
        self.outputs.push_back(StartOutput::Decided(outcome));
    }

    /// Returns `None` if another round may tell more.
    fn decide(&mut self, now: Time) -> Option<Result<Decision, StartRefusal>> {
        let waited = now.since(self.since);
        let Flags { cluster, is_new, election_timeout, .. } = self.flags;
        let answers = || self.survey.answers().map(|(_, answer)| answer);
        let running = || answers().filter(|answer| self.is_running(answer));
        let listing = running().filter_map(|it| Some((it, MemberId(self.find_own(it)?.id))));
        let newest = listing.max_by_key(|(it, _)| (it.cluster == cluster, it.applied));
        if let Some((answer, own)) = newest {
            return Some(self.join(answer.clone(), own));
        }
        let is_starting = answers().any(|answer| answer.members.is_empty());
        // A peer that is starting lists no members yet, but may list this one in a moment.
        let awaits_starting_peer = !is_new && is_starting && waited < STARTING_MAX;
        if self.survey.has_news || awaits_starting_peer {
            return None;
        }
        if let Some(answer) = running().find(|it| !is_new || it.cluster == cluster) {
            return Some(Err(StartRefusal::NotListed(answer.members.clone())));
        }
        let has_listened = waited >= LISTENING_MIN.max(election_timeout);
        if !is_new {
            let reasons = match is_starting {
                true => "its members are still starting".into(),
                false => self.survey.failures().join("; "),
            };
            let may_be_busy = now.since(self.round_since) >= SLOW_ROUND && waited < BUSY_MAX;
            return (has_listened && !may_be_busy).then_some(Err(StartRefusal::NoAnswer(reasons)));
        }
        if self.has_grown(has_listened) {
            return None;
        }
        let has_heard_all = self.flags.peers.len() > 1 && self.survey.has_heard_all();
        (has_listened || has_heard_all).then(|| Ok(self.found()))
    }

    /// Whether the answer is of a cluster that can only be joined.
    fn is_running(&self, answer: &Answer) -> bool {
        let is_restored = answer.history.map_or(answer.revision != Some(1), |it| it.is_restored());
        let is_restored = is_restored && answer.cluster == self.flags.cluster;
        let relation = compare(&Evidence::default(), &answer.evidence(MemberId(0), &[], None));
        let has_data = decide(Situation::Empty, relation, PeerPrecedence::None) == Action::Join;
        !answer.members.is_empty() && (!self.flags.is_new || has_data || is_restored)
    }

    /// This member in an answer. A founder keeps its ID if its URLs were changed.
    fn find_own<'a>(&self, answer: &'a Answer) -> Option<&'a MemberRecord> {
        let is_founder = self.flags.is_new && answer.cluster == self.flags.cluster;
        answer.at_own_urls().or_else(|| answer.find(self.flags.member).filter(|_| is_founder))
    }

    /// Whether a peer outside the flags has greeted under their cluster ID: that cluster exists.
    fn has_grown(&mut self, may_warn: bool) -> bool {
        let is_listed = |member| self.flags.peers.iter().any(|peer| peer.id == member);
        let mut greetings = self.survey.greetings().iter();
        let later = greetings.find(|it| it.cluster == self.flags.cluster && !is_listed(it.from));
        let Some(Greeting { cluster, from, peer_urls, .. }) = later else { return false };
        if may_warn && !core::mem::replace(&mut self.has_warned, true) {
            self.outputs.push_back(StartOutput::Warn(format!(
                "this member has no data, but its cluster {cluster} exists: member {from} at {} \
                 has connected. It waits until a member with data answers. To found another \
                 cluster, change --initial-cluster-token",
                peer_urls.join(",")
            )));
        }
        true
    }

    fn found(&self) -> Decision {
        let Flags { cluster, member, peers, .. } = self.flags.clone();
        // Other founders may have been silent, or have lost their data as well.
        let has_served = peers.len() > 1;
        Decision { cluster, member, peers, is_founder: true, has_served }
    }

    fn join(&mut self, answer: Answer, member: MemberId) -> Result<Decision, StartRefusal> {
        let Answer { cluster, members, .. } = answer;
        let has_served = self.survey.has_served(cluster, member);
        if self.flags.is_new && cluster != self.flags.cluster {
            if has_served == Some(true) {
                return Err(StartRefusal::Contradiction(format!(
                    "member {member} has already been bootstrapped: the running cluster {cluster} \
                     has it at this member's peer URLs, and the flags describe another cluster. To \
                     get that cluster's data, start with --initial-cluster-state existing. To \
                     found a new cluster, stop the members of the running one first"
                )));
            }
            self.outputs.push_back(StartOutput::Warn(format!(
                "the running cluster {cluster} has added this member, so it joins that one and \
                 founds none: set --initial-cluster-state existing"
            )));
        }
        // A silent member may know better, and the note beside the log outlives this answer.
        let has_served = has_served != Some(false) || !self.survey.silent(cluster).is_empty();
        let peer = |member: MemberRecord| Peer {
            id: MemberId(member.id),
            name: member.name,
            peer_urls: member.peer_urls,
        };
        let peers = members.into_iter().map(peer).collect();
        Ok(Decision { cluster, member, peers, is_founder: false, has_served })
    }
}

impl Machine for Start {
    type Input = StartInput;
    type Output = StartOutput;

    fn handle(&mut self, now: Time, input: StartInput) {
        match input {
            StartInput::Greeted(greeting) => self.survey.handle_greeting(greeting),
            StartInput::Answered { url, outcome } => {
                if self.survey.handle_answer(&url, outcome).is_some() {
                    self.end_round(now);
                }
            }
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        if let Some(at) = self.next_at.filter(|at| *at <= now) {
            // A process that did not run has not listened.
            self.since += now.since(at);
            self.begin_round(now);
        }
    }

    fn poll_output(&mut self) -> Option<StartOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.next_at.map(|at| Wake { at, timer: "start" })
    }
}
