//! One machine with a complete member. `Lifecycle` runs first and decides how the member starts.
//! Once it has opened the member, a `Shell` runs `Replica` (Raft) and `State` (the key-value state
//! machine) on a disk in memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::Machine;
use quorate_core::autopilot::Settings;
use quorate_core::config::Peer;
use quorate_core::ids::Term;
use quorate_core::in_memory::{Disk, Packet, Shell};
use quorate_core::lifecycle::{Identity, Input, Lifecycle, Output};
use quorate_core::member::{Config, Facts, Note};
use quorate_core::membership::MemberRecord;
use quorate_core::start::{Answer, BlankLog, Decision, Flags, Greeting, HistoryId, Opened, Start};
use quorate_core::storage::LogContents;
use quorate_core::time::{Duration, Time};
use quorate_proto::etcdserverpb as pb;
use quorate_sim_tests::failure::Found;

use crate::cli::orders::ids::{CLUSTER, MEMBERS, id_of};
use crate::cli::orders::search::Violation;

pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest tick with which followers still suspect a silent leader. Shorter ones add idle
/// steps.
pub(super) const TICK: Duration = Duration::from_millis(250);

/// All that a data directory holds.
#[derive(Clone, Default)]
pub(super) struct Directory {
    pub(super) disk: Disk,
    has_log: bool,
    identity: Option<Identity>,
    pub(super) is_first_log: bool,
}

/// The part of a step's result that others see.
#[derive(Default)]
pub(super) struct Effects {
    /// The peers that the member has asked about their cluster.
    pub(super) asked: Vec<u64>,
    pub(super) packets: Vec<Packet>,
    pub(super) elected_in: Vec<Term>,
}

#[derive(Default)]
pub(super) struct Host {
    number: u64,
    /// How often a process has started on this machine.
    boots: u64,
    /// The data directory at the end of the last step.
    pub(super) directory: Directory,
    lifecycle: Option<Lifecycle>,
    shell: Option<Shell>,
    /// The peers that have sent their greeting (IDs, URLs and history) to this process.
    pub(super) greeted_by: BTreeSet<u64>,
}

fn url(member: u64) -> String {
    format!("http://m{member}:2380")
}

fn member_at(asked: &str) -> u64 {
    MEMBERS.into_iter().find(|member| url(*member) == asked).expect("the URL of a member")
}

fn founders() -> Vec<Peer> {
    let peer = |it| Peer { id: id_of(it), name: format!("m{it}"), peer_urls: vec![url(it)] };
    MEMBERS.map(peer).into()
}

impl Host {
    /// Starts a process, always with the flags of an initial member of a new cluster.
    pub(super) fn start(&mut self, now: Time, number: u64) -> Result<(), Violation> {
        self.number = number;
        self.boots += 1;
        let cluster = CLUSTER;
        let member = id_of(number);
        let peers = founders();
        self.greeted_by.clear();
        let stored = self.directory.identity.clone();
        let seed = number << 32 | self.boots;
        let lifecycle = self.lifecycle.insert(Lifecycle::new(Settings::default(), stored, seed));
        let is_first = self.directory.is_first_log;
        if self.directory.disk.log != LogContents::default() {
            let has_served = !is_first;
            return self
                .open(now, Decision { cluster, member, peers, is_founder: false, has_served });
        }
        let flags =
            Flags { cluster, member, peers, is_new: true, election_timeout: ELECTION_TIMEOUT };
        let log = self.directory.has_log.then_some(BlankLog { cluster, member, is_first });
        lifecycle.start(Start::new(flags, log, now));
        Ok(())
    }

    /// Ends the process, and replaces its directory.
    pub(super) fn replace(&mut self, directory: Directory) {
        *self = Self { boots: self.boots, directory, ..Self::default() };
    }

    fn open(&mut self, now: Time, decision: Decision) -> Result<(), Violation> {
        let Decision { cluster, member, peers, is_founder, has_served } = decision;
        let mut config = Config::shipped();
        config.member = member;
        config.cluster = cluster;
        config.has_served = has_served;
        config.name = format!("m{}", self.number);
        config.client_urls = vec![format!("http://{}:2379", config.name)];
        config.bootstrap = if is_founder { peers.clone() } else { Vec::new() };
        config.heartbeat_interval = TICK;
        config.election_timeout = ELECTION_TIMEOUT;
        config.boot = self.boots << 20;
        config.stands_first = is_founder && self.number == 1;
        self.directory.has_log = true;
        self.directory.is_first_log |= !has_served;
        let disk = &self.directory.disk;
        let shell = Shell::open(&config, disk.clone(), now).map_err(|it| self.fail(&it.what))?;
        let opened = Opened::of(&config, &disk.log, shell.state.history(), peers.clone());
        self.lifecycle.as_mut().expect("a process runs").open(opened, &disk.log, &peers, now);
        self.shell = Some(shell);
        self.greeted_by.clear();
        Ok(())
    }

    fn fail(&self, why: &str) -> Violation {
        Violation { found: Found::Crash, text: format!("member {} stops: {why}", self.number) }
    }

    pub(super) fn facts(&self) -> Option<&Facts> {
        self.shell.as_ref().map(|shell| &**shell.view().facts())
    }

    /// The member, if it is open, ready for an input.
    pub(super) fn shell(&mut self, now: Time) -> Option<&mut Shell> {
        let shell = self.shell.as_mut()?;
        shell.now = now;
        Some(shell)
    }

    pub(super) fn timer(&self) -> Option<Time> {
        let wakes = [
            self.lifecycle.as_ref().and_then(Lifecycle::poll_timeout),
            self.shell.as_ref().and_then(Shell::poll_timeout),
        ];
        wakes.into_iter().flatten().map(|wake| wake.at).min()
    }

    pub(super) fn handle_timeout(&mut self, now: Time) {
        self.lifecycle.iter_mut().for_each(|lifecycle| lifecycle.handle_timeout(now));
        self.shell(now).into_iter().for_each(Shell::handle_timeout);
    }

    pub(super) fn handle(&mut self, now: Time, input: Input) {
        if let Some(lifecycle) = &mut self.lifecycle {
            lifecycle.handle(now, input);
        }
    }

    fn identity(&self) -> Option<Identity> {
        self.lifecycle.as_ref()?.identity()
    }

    /// The greeting that a peer gets when this member connects to it; `None` until the member is
    /// open.
    pub(super) fn greeting(&self) -> Option<Input> {
        let history = self.shell.as_ref().and(self.lifecycle.as_ref())?.history();
        let from = id_of(self.number);
        let peer_urls = vec![url(self.number)];
        let greeting = Greeting { cluster: CLUSTER, from, peer_urls, history };
        Some(Input::Greeted { greeting, identity: self.identity() })
    }

    /// The outcome of a question from `asker` to the member `asked`. `host` is that member's
    /// machine, or `None` if it cannot be reached.
    pub(super) fn ask(host: Option<&Self>, asked: u64, asker: u64) -> Input {
        let outcome = host.and_then(|it| it.answer(asker)).ok_or_else(|| "no connection".into());
        Input::Answered { url: url(asked), outcome, identity: host.and_then(Self::identity) }
    }

    fn answer(&self, asker: u64) -> Option<Answer> {
        if self.lifecycle.as_ref()?.is_starting() {
            return Some(Answer { history: Some(HistoryId::default()), ..Answer::default() });
        }
        let facts = self.facts()?;
        let record = |member: &pb::Member| MemberRecord {
            id: member.id,
            name: member.name.clone(),
            peer_urls: member.peer_ur_ls.clone(),
            client_urls: member.client_ur_ls.clone(),
            is_learner: member.is_learner,
        };
        Some(Answer {
            cluster: facts.cluster,
            members: facts.members.iter().map(record).collect(),
            own_urls: vec![url(asker)],
            applied: facts.applied,
            history: Some(facts.history),
            revision: None,
        })
    }

    pub(super) fn admits(&self, peer: u64) -> bool {
        self.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.admits(id_of(peer)))
    }

    pub(super) fn speaks_to(&self, peer: u64) -> bool {
        self.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.speaks_to(id_of(peer)))
    }

    /// Executes the outputs of all state machines, until none is left.
    pub(super) fn drain(&mut self, now: Time) -> Result<Effects, Violation> {
        let mut effects = Effects::default();
        let mut is_settled = false;
        loop {
            if let Some(output) = self.lifecycle.as_mut().and_then(Lifecycle::poll_output) {
                self.execute(now, output, &mut effects)?;
                is_settled = false;
            } else if is_settled {
                return Ok(effects);
            } else {
                self.settle_member(now, &mut effects).map_err(|why| self.fail(&why))?;
                is_settled = true;
            }
        }
    }

    fn execute(
        &mut self,
        now: Time,
        output: Output,
        effects: &mut Effects,
    ) -> Result<(), Violation> {
        match output {
            Output::Ask(question) => effects.asked.push(member_at(&question.url)),
            Output::Decided(Ok(decision)) => self.open(now, decision)?,
            Output::Decided(Err(why)) => return Err(self.fail(&format!("{why:?}"))),
            Output::Record(identity) => {
                self.directory.identity = Some(identity);
                self.handle(now, Input::Recorded);
            }
            Output::ToReplica(input) => {
                self.shell(now).expect("the member is open").replica.handle(now, input);
            }
            Output::FirstStart { is_certain } => self.directory.is_first_log |= is_certain,
            Output::Stop { advice, .. } => return Err(self.fail(&advice)),
            Output::DataLost { .. } | Output::Log(_) | Output::Warn(_) => {}
            Output::AskProfile { .. } | Output::Restore(_) | Output::Step(_) => {
                return Err(self.fail("the autopilot acts without --join"));
            }
        }
        Ok(())
    }

    fn settle_member(&mut self, now: Time, effects: &mut Effects) -> Result<(), String> {
        let (Some(shell), Some(lifecycle)) = (&mut self.shell, &mut self.lifecycle) else {
            return Ok(());
        };
        shell.now = now;
        shell.settle();
        if let Some(fault) = shell.outbox.fault.take() {
            return Err(fault.what);
        }
        lifecycle.observe(Arc::clone(shell.view().facts()));
        for note in shell.outbox.notes.drain(..) {
            if let Note::BecameLeader { term } = note {
                effects.elected_in.push(term);
            }
            Input::of_note(&note).into_iter().for_each(|input| lifecycle.handle(now, input));
        }
        shell.replica.check_invariants();
        lifecycle.check_invariants();
        effects.packets.append(&mut shell.outbox.packets);
        self.directory.disk = shell.disk.clone();
        Ok(())
    }
}
