//! A machine, and the process on it. It executes outputs as the server does.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::Machine as _;
use quorate_core::address_book::AddressBook;
use quorate_core::autopilot::{Autopilot, FormerCluster, Join, Output, Settings};
use quorate_core::config::Peer;
use quorate_core::ids::{MemberId, Token};
use quorate_core::in_memory::{Disk, Shell};
use quorate_core::member::{Config, Facts, ReplicaInput, StateInput};
use quorate_core::start::{BlankLog, Decision, HistoryCheck, HistoryInput, HistoryOutput, Opened};
use quorate_core::storage::LogContents;
use quorate_core::time::{Duration, Time, Wake};

use super::oracle::Basis;
use super::{Event, World};
use crate::failure::Found;

#[derive(Default)]
pub(super) struct Host {
    pub(super) name: String,
    /// Empty once the machine is gone for good.
    pub(super) url: String,
    pub(super) data: Option<Data>,
    pub(super) former: Option<FormerCluster>,
    pub(super) process: Process,
    /// The number of its processes that have ended. Their events reach no later one.
    pub(super) run: u64,
    pub(super) armed: Option<Time>,
    pub(super) opened_at: Time,
    pub(super) logged_at: Time,
    /// When it has last had an answer of each member.
    pub(super) heard: BTreeMap<MemberId, Time>,
    pub(super) is_by_hand: bool,
    /// The times until which faults last.
    pub(super) cut_until: Time,
    pub(super) frozen_until: Time,
    /// It gets heartbeats but no data, as during a long snapshot.
    pub(super) stalled_until: Time,
    /// It answers as an older release does, from and until then.
    pub(super) old_release: std::ops::Range<Time>,
}

/// A data directory.
#[derive(Clone)]
pub(super) struct Data {
    pub(super) owner: BlankLog,
    /// The process has it while it runs.
    pub(super) disk: Disk,
    /// Its member's last facts, and since when they show a history. Only oracles read these.
    pub(super) facts: Arc<Facts>,
    pub(super) begun_at: Option<Time>,
}

#[derive(Default)]
pub(super) enum Process {
    #[default]
    Off,
    Joining(Box<Join>),
    Open(Box<Member>),
}

pub(super) struct Member {
    pub(super) shell: Shell,
    pub(super) autopilot: Autopilot,
    pub(super) check: HistoryCheck,
    pub(super) book: AddressBook,
    pub(super) facts: Arc<Facts>,
    /// The keys of the puts that wait for an answer.
    pub(super) puts: BTreeMap<Token, String>,
}

impl Host {
    pub(super) fn member(&self) -> Option<&Member> {
        if let Process::Open(member) = &self.process { Some(member) } else { None }
    }

    pub(super) fn member_mut(&mut self) -> Option<&mut Member> {
        if let Process::Open(member) = &mut self.process { Some(member) } else { None }
    }

    pub(super) fn exists(&self) -> bool {
        !self.url.is_empty()
    }

    pub(super) fn has_data_of(&self, member: u64) -> bool {
        self.data
            .as_ref()
            .is_some_and(|it| it.owner.member.get() == member && it.begun_at.is_some())
    }
}

impl World {
    pub(super) fn add_host(&mut self) -> usize {
        let (name, url) = (format!("m{}", self.hosts.len()), self.free_url());
        self.hosts.push(Host { name, url, ..Host::default() });
        self.hosts.len() - 1
    }

    /// One of the lowest free addresses, so that machines often get those of others.
    pub(super) fn free_url(&mut self) -> String {
        let is_free = |url: &String| self.hosts.iter().all(|host| host.url != *url);
        let mut free = (1..).map(|n| format!("http://10.0.0.{n}:2380")).filter(is_free);
        free.nth(self.rng.below(3) as usize).expect("there is no end of addresses")
    }

    fn settings(&self, host: usize) -> Settings {
        let (Host { name, url, .. }, mut settings) = (&self.hosts[host], Settings::default());
        (settings.name, settings.url) = (name.clone(), url.clone());
        settings.addresses = (0..self.names.len()).map(|n| format!("name-{n}")).collect();
        (settings.initial_voters, settings.replace_after) =
            (self.initial_voters, self.replace_after);
        settings.election_timeout = Duration::from_secs(1);
        settings
    }

    pub(super) fn start(&mut self, host: usize) {
        let it = &self.hosts[host];
        if !it.exists() || !matches!(it.process, Process::Off) {
            return;
        }
        if it.data.as_ref().is_some_and(|data| data.disk.log != LogContents::default()) {
            self.open(host, Vec::new(), false);
        } else {
            let (log, former) = (it.data.as_ref().map(|data| data.owner), it.former.clone());
            let join = Join::new(self.settings(host), log, former, self.rng.bits(), self.now);
            self.hosts[host].process = Process::Joining(Box::new(join));
        }
        self.log(host, &format!("starts at {}", self.hosts[host].url));
        self.turn(host);
    }

    pub(super) fn stop(&mut self, host: usize) {
        let it = &mut self.hosts[host];
        if let (Process::Open(member), Some(data)) = (std::mem::take(&mut it.process), &mut it.data)
        {
            data.disk = member.shell.disk;
            self.oracle.stopped.insert(data.owner.member, self.now);
        }
        (it.run, it.armed, it.frozen_until) = (it.run + 1, None, it.frozen_until.min(self.now));
    }

    fn follow_decision(&mut self, host: usize, decision: Decision) {
        let Decision { cluster, member, peers, is_founder, has_served } = decision;
        self.log(host, &format!("opens as {member} of {cluster}, founder: {is_founder}"));
        if is_founder {
            self.check_founding();
        }
        self.stop(host);
        let owner = BlankLog { cluster, member, is_first: !has_served };
        let (disk, facts, begun_at) = Default::default();
        self.hosts[host].data = Some(Data { owner, disk, facts, begun_at });
        // The process may end between the creation of its log and its first entry.
        if self.rng.below(20) == 0 {
            return self.after(0, 3_000, Event::Start(host));
        }
        self.open(host, peers, is_founder);
        self.turn(host);
    }

    fn open(&mut self, host: usize, peers: Vec<Peer>, is_founder: bool) {
        let (settings, now) = (self.settings(host), self.now);
        let data = self.hosts[host].data.as_mut().expect("a member has a data directory");
        let mut config = Config::of(data.owner.member, data.owner.cluster);
        (config.name, config.client_urls) = (settings.name.clone(), vec![settings.url.clone()]);
        (config.seed, config.boot) = (self.rng.bits(), now.0 / 1_000_000 + 1);
        config.has_served = !data.owner.is_first;
        config.bootstrap = if is_founder { peers.clone() } else { Vec::new() };
        config.stands_first = is_founder && peers[0].id == config.member;
        config.has_fast_failover = true;
        if self.seed.is_multiple_of(2) {
            (config.snapshot_count, config.snapshot_catchup_entries) = (20, 10);
        }
        let shell = Shell::open(&config, std::mem::take(&mut data.disk), now);
        let shell = shell.unwrap_or_else(|fault| panic!("a member does not open: {fault}"));
        let mut book = AddressBook::new(config.member);
        book.set_members(peers.iter().map(|peer| (peer.id, peer.peer_urls.clone())));
        let opened = Opened::of(&config, &shell.disk.log, shell.state.history(), peers);
        let autopilot = Autopilot::new(settings, &opened, now);
        let (check, (facts, puts)) = (HistoryCheck::new(opened, now), Default::default());
        let member = Member { shell, autopilot, check, book, facts, puts };
        self.hosts[host].opened_at = now;
        self.hosts[host].process = Process::Open(Box::new(member));
    }

    /// Fires the timers of a process, and executes all its outputs.
    pub(super) fn turn(&mut self, host: usize) {
        let now = self.now;
        self.settle(host);
        self.turn_check(host);
        let outputs: Vec<Output> = match &mut self.hosts[host].process {
            Process::Off => return,
            Process::Joining(join) => {
                join.handle_timeout(now);
                std::iter::from_fn(|| join.poll_output()).collect()
            }
            Process::Open(member) => {
                member.autopilot.handle_timeout(now);
                std::iter::from_fn(|| member.autopilot.poll_output()).collect()
            }
        };
        outputs.into_iter().for_each(|output| self.execute(host, output));
        let wake = match &self.hosts[host].process {
            Process::Off => None,
            Process::Joining(join) => join.poll_timeout(),
            Process::Open(it) => {
                Wake::earlier(it.shell.poll_timeout(), it.autopilot.poll_timeout())
            }
        };
        let Some(at) = wake.map(|wake| wake.at.max(now + Duration::from_millis(1))) else { return };
        if self.hosts[host].armed.is_none_or(|armed| at < armed || armed <= now) {
            self.hosts[host].armed = Some(at);
            self.at(at, Event::Timer(host));
        }
    }

    fn execute(&mut self, host: usize, output: Output) {
        let run = self.hosts[host].run;
        match output {
            Output::Ask { url, profile } => {
                self.after(1, 20, Event::Ask { host, run, url, profile })
            }
            Output::Log(text) | Output::Warn(text) => {
                self.hosts[host].logged_at = self.now;
                self.log(host, &text);
            }
            Output::Decided(decision) => self.follow_decision(host, decision),
            Output::Step(step) => {
                let (input, delay) = (StateInput::Autopilot(step), *self.rng.pick(&[1, 1, 1, 900]));
                self.outcome.inputs.insert(input.name());
                let Host { logged_at, ref heard, .. } = self.hosts[host];
                let basis = Basis { host, announced_at: logged_at, heard: heard.clone() };
                self.after(0, delay, Event::Step { host, run, input: Box::new(input), basis });
            }
            Output::Locate { member, url } => {
                self.hosts[host].member_mut().map(|it| it.book.locate(member, url));
            }
            // The operator follows the advice.
            Output::Stop(advice) => {
                self.log(host, &advice);
                self.check_copy(host);
                self.wipe(host);
            }
            other => panic!("the simulator does not execute {other:?}"),
        }
    }

    fn turn_check(&mut self, host: usize) {
        let now = self.now;
        while let Some(member) = self.hosts[host].member_mut() {
            member.check.handle_timeout(now);
            match member.check.poll_output() {
                None => return,
                Some(HistoryOutput::Ask(question)) => {
                    let outcome = self.ask_members(host, &question.url);
                    let input = HistoryInput::Answered { url: question.url, outcome };
                    self.hosts[host].member_mut().expect("it has asked").check.handle(now, input);
                }
                Some(HistoryOutput::NeverServed { .. }) => {
                    member.shell.replica.handle(now, ReplicaInput::NeverServed);
                }
                Some(HistoryOutput::Stop { advice, .. }) => self.fail(Found::Wrong, &advice),
                Some(HistoryOutput::DataLost { .. } | HistoryOutput::Warn(_)) => {}
            }
        }
    }

    /// Runs replica and state until they are idle.
    fn settle(&mut self, host: usize) {
        let Host { process: Process::Open(member), data: Some(data), .. } = &mut self.hosts[host]
        else {
            return;
        };
        let Member { shell, autopilot, check, book, facts, puts } = &mut **member;
        shell.now = self.now;
        if shell.poll_timeout().is_some_and(|wake| wake.at <= self.now) {
            shell.handle_timeout();
        }
        shell.settle();
        assert_eq!(shell.outbox.fault, None, "a member has halted");
        if shell.outbox.is_removed {
            let Ok(former) = autopilot.leave() else {
                assert!(!autopilot.is_removed_by_recovery(), "no member was recovered");
                self.count("step: a removed member is in doubt, and restarts");
                self.stop(host);
                return self.after(0, 5_000, Event::Start(host));
            };
            self.log(host, "sets its data aside");
            self.count("step: a removed member sets its data aside");
            self.wipe(host);
            self.hosts[host].former = Some(former);
            return;
        }
        for (token, result) in std::mem::take(&mut shell.outbox.responses) {
            self.oracle.acknowledged.extend(puts.remove(&token).filter(|_| result.is_ok()));
        }
        let packets = std::mem::take(&mut shell.outbox.packets);
        let before = std::mem::replace(facts, Arc::clone(shell.view().facts()));
        if !Arc::ptr_eq(&before, facts) {
            if before.members != facts.members || before.roster != facts.roster {
                shell.replica.check_invariants();
                shell.state.check_invariants();
                book.set_removed(&facts.removed);
                let members = facts.members.iter();
                book.set_members(members.map(|it| (MemberId(it.id), it.peer_ur_ls.clone())));
            }
            autopilot.observe(Arc::clone(facts));
            check.observe(Arc::clone(facts));
            data.facts = Arc::clone(facts);
            data.begun_at = data.begun_at.or((facts.history.first_entry != 0).then_some(self.now));
            let (facts, digest) = (Arc::clone(facts), shell.state.digest());
            self.check_view(&facts, digest);
        }
        packets.into_iter().for_each(|packet| self.send(host, packet));
    }
}
