//! The member under test, number 1 of three. It runs the real `Start`, which asks the peers and
//! decides how the member starts. It then runs the real `HistoryCheck`, which checks that the
//! peers' data has the same origin (history) as its own.

use std::sync::Arc;

use quorate_core::Machine;
use quorate_core::config::Peer;
use quorate_core::ids::{ClusterId, LogIndex, MemberId};
use quorate_core::member::{Config, Facts};
use quorate_core::membership::MemberRecord;
use quorate_core::start::{
    Answer, Decision, Flags, Greeting, HistoryCheck, HistoryId, HistoryInput, HistoryOutput,
    Opened, Start, StartInput, StartOutput,
};
use quorate_core::storage::LogContents;
use quorate_core::time::{Duration, Time};
use quorate_proto::etcdserverpb as pb;

use crate::cli::orders::memo::Process;
use crate::cli::orders::search::{Violation, require};

/// The ID of the cluster that the member's flags describe.
pub(super) const OWN_CLUSTER: u64 = 1;
/// The history ID (first revision, first entry) of a cluster that began empty, and of a restored
/// one.
pub(super) const FOUNDED: (u64, u64) = (1, 7);
pub(super) const RESTORED: (u64, u64) = (5, 8);
/// The time after which a question fails if its peer is busy.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);

/// What the member's disk holds at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Disk {
    /// The flags list the members 1 to `listed`, and say `new` or `existing`.
    Empty {
        listed: u64,
        is_new: bool,
    },
    Restored,
    WithData,
}

/// How far a peer has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Phase {
    Down,
    /// It has not yet decided to which cluster it belongs.
    Starting,
    /// It has applied nothing.
    Opened,
    /// It lists the members, and has had no leader.
    Founded,
    /// The members 2 and 3 have served.
    Begun,
    /// All members have served.
    Served,
}

/// Everything that a peer reveals in its greeting and in its answers.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct PeerView {
    pub(super) id: u64,
    pub(super) cluster: u64,
    pub(super) history: (u64, u64),
    pub(super) phase: Phase,
}

fn url(id: u64) -> String {
    id.to_string()
}

fn peers(count: u64) -> Vec<Peer> {
    let peer = |id| Peer { id: MemberId(id), name: String::new(), peer_urls: vec![url(id)] };
    (1..=count).map(peer).collect()
}

fn history_at((first_revision, first_entry): (u64, u64), phase: Phase) -> HistoryId {
    match phase {
        Phase::Down | Phase::Starting | Phase::Opened => HistoryId::default(),
        Phase::Founded => HistoryId { first_revision, first_entry: 0 },
        Phase::Begun | Phase::Served => HistoryId { first_revision, first_entry },
    }
}

impl PeerView {
    fn greeting(self) -> Greeting {
        let cluster = ClusterId(self.cluster);
        let from = MemberId(self.id);
        let history = history_at(self.history, self.phase);
        Greeting { cluster, from, peer_urls: vec![url(self.id)], history }
    }

    fn outcome(self) -> Result<Answer, String> {
        let member = |id| {
            let since = if id == 1 { Phase::Served } else { Phase::Begun };
            let client_urls = Vec::from_iter((self.phase >= since).then(|| url(id)));
            MemberRecord { id, peer_urls: vec![url(id)], client_urls, ..MemberRecord::default() }
        };
        let answer = Answer {
            cluster: ClusterId(if self.phase >= Phase::Opened { self.cluster } else { 0 }),
            members: (1..=3).filter(|_| self.phase >= Phase::Founded).map(member).collect(),
            own_urls: vec![url(1)],
            applied: LogIndex(self.phase as u64),
            history: Some(history_at(self.history, self.phase)),
            revision: None,
        };
        (self.phase != Phase::Down).then_some(answer).ok_or_else(|| "no answer".into())
    }
}

#[derive(Debug, Hash)]
pub(super) enum Step {
    Start(Disk),
    Greeted(PeerView),
    Answered { peer: PeerView, is_late: bool },
    Timer,
}

/// An output that the invariants are about.
#[derive(Clone, Copy, Debug)]
pub(super) enum Effect {
    Asked(u64),
    Founded,
    /// The member believes that it has never served. If it is certain, it records that on its disk.
    NeverServed {
        is_certain: bool,
    },
    Stopped,
}

#[derive(Debug, Default)]
pub(super) struct Summary {
    pub(super) has_timer: bool,
    /// Whether it admits the peers 2 and 3, once it has opened.
    pub(super) admits: Option<[bool; 2]>,
}

#[derive(Debug, Default)]
pub(super) struct Asker {
    now: Time,
    start: Option<Start>,
    check: Option<HistoryCheck>,
}

impl Process for Asker {
    type Step = Step;
    type Effects = Vec<Effect>;
    type Summary = Summary;

    fn run(&mut self, step: &Step) -> Result<Vec<Effect>, Violation> {
        match *step {
            Step::Start(disk) => self.begin(disk),
            Step::Greeted(peer) => self.handle(StartInput::Greeted(peer.greeting())),
            Step::Answered { peer, is_late } => {
                self.now += if is_late { QUESTION_TIMEOUT } else { Duration::ZERO };
                self.handle(StartInput::Answered { url: url(peer.id), outcome: peer.outcome() });
            }
            Step::Timer => {
                self.now = self.timer().map_or(self.now, |at| at.max(self.now));
                self.start.iter_mut().for_each(|start| start.handle_timeout(self.now));
                self.check.iter_mut().for_each(|check| check.handle_timeout(self.now));
            }
        }
        self.drain()
    }

    fn check(&self) -> Result<Summary, Violation> {
        let admits = self.check.as_ref().map(|check| [2, 3].map(|id| check.admits(MemberId(id))));
        Ok(Summary { has_timer: self.timer().is_some(), admits })
    }
}

impl Asker {
    fn timer(&self) -> Option<Time> {
        let wake = self.start.as_ref().and_then(Start::poll_timeout);
        wake.or_else(|| self.check.as_ref()?.poll_timeout()).map(|wake| wake.at)
    }

    fn begin(&mut self, disk: Disk) {
        let cluster = ClusterId(OWN_CLUSTER);
        let member = MemberId(1);
        let (history, initial_index, applied) = match disk {
            Disk::Empty { listed, is_new } => {
                let peers = peers(listed);
                let election_timeout = Duration::from_secs(1);
                let flags = Flags { cluster, member, peers, is_new, election_timeout };
                self.start = Some(Start::new(flags, None, self.now));
                return;
            }
            Disk::Restored => (history_at(RESTORED, Phase::Founded), Some(LogIndex(3)), 3),
            Disk::WithData => (history_at(FOUNDED, Phase::Served), None, 10),
        };
        let peers = peers(3);
        let opened = Opened { cluster, member, peers, may_be_first: false, initial_index, history };
        let listed = |id| pb::Member { id, peer_ur_ls: vec![url(id)], ..pb::Member::default() };
        let mut facts = Facts::default();
        facts.applied = LogIndex(applied);
        facts.history = history;
        facts.members = (1..=3).map(listed).collect();
        self.check.insert(HistoryCheck::new(opened, self.now)).observe(Arc::new(facts));
    }

    /// Gives an input to the state machine that runs.
    fn handle(&mut self, input: StartInput) {
        match (&mut self.start, &mut self.check, input) {
            (Some(start), _, input) => start.handle(self.now, input),
            (_, Some(check), StartInput::Greeted(greeting)) => {
                check.handle(self.now, HistoryInput::Greeted(greeting));
            }
            (_, Some(check), StartInput::Answered { url, outcome }) => {
                check.handle(self.now, HistoryInput::Answered { url, outcome });
            }
            (None, None, _) => {}
        }
    }

    fn drain(&mut self) -> Result<Vec<Effect>, Violation> {
        let asked = |url: String| Effect::Asked(url.parse().expect("a URL is its member's number"));
        let mut effects = Vec::new();
        while let Some(output) = self.start.as_mut().and_then(Start::poll_output) {
            match output {
                StartOutput::Ask(question) => effects.push(asked(question.url)),
                StartOutput::Warn(_) => {}
                StartOutput::Decided(outcome) => {
                    let is_last =
                        |mut it: Start| it.poll_output().is_none() && it.poll_timeout().is_none();
                    require(self.start.take().is_some_and(is_last), || {
                        "the start goes on after its decision".into()
                    })?;
                    outcome.into_iter().for_each(|decision| self.open(decision, &mut effects));
                }
            }
        }
        while let Some(output) = self.check.as_mut().and_then(HistoryCheck::poll_output) {
            effects.extend(match output {
                HistoryOutput::Ask(question) => Some(asked(question.url)),
                HistoryOutput::NeverServed { is_certain } => {
                    Some(Effect::NeverServed { is_certain })
                }
                HistoryOutput::Stop { .. } => Some(Effect::Stopped),
                HistoryOutput::DataLost { .. } | HistoryOutput::Warn(_) => None,
            });
        }
        Ok(effects)
    }

    fn open(&mut self, decision: Decision, effects: &mut Vec<Effect>) {
        let Decision { cluster, member, peers, is_founder, has_served } = decision;
        effects.extend(is_founder.then_some(Effect::Founded));
        effects.extend((!has_served).then_some(Effect::NeverServed { is_certain: true }));
        let mut config = Config::of(member, cluster);
        config.has_served = has_served;
        config.bootstrap = if is_founder { peers.clone() } else { Vec::new() };
        let opened = Opened::of(&config, &LogContents::default(), HistoryId::default(), peers);
        // The state machine measures from its own start, so equal decisions lead to one state.
        self.now = Time::ZERO;
        self.check = Some(HistoryCheck::new(opened, self.now));
    }
}
