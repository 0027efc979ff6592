//! Drives the machines that decide who a member is and whom it reaches, as production does: `Start`
//! before the member opens, `HistoryCheck` and the address book while it runs.
//!
//! ```text
//!   Ask --latency--> the process at that URL, as it is then --latency--> Answered
//! ```
//!
//! A question over a link that is cut fails at once, or by a timeout.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::address_book::AddressBook;
use quorate_core::config::Peer;
use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::member::{Config, ReplicaInput};
use quorate_core::membership::MemberRecord;
use quorate_core::start::{
    Answer, BlankLog, Decision, Flags, Greeting, HistoryCheck, HistoryId, HistoryInput,
    HistoryOutput, Opened, Question, Start, StartInput, StartOutput, StartRefusal,
};
use quorate_core::storage::LogContents;
use quorate_core::time::{Time, Wake};
use quorate_core::{Machine, View};
use quorate_proto::etcdserverpb as pb;

use super::driver::{Event, MILLISECOND, SECOND, World};
use super::factory::Factory;
use super::network::Place;
use super::observe::{Observer, Verdict};
use super::queue::Class;
use super::spin::Spin;

/// Time after which a supervisor starts a process again that has refused.
const RESTART: u64 = 200 * MILLISECOND;
/// Time after which production gives a question up.
const ANSWER_MAX: u64 = 2 * SECOND;
/// Time after which production connects again.
const DIAL_INTERVAL: u64 = 500 * MILLISECOND;

/// A message that a member's `Start` or `HistoryCheck` sends or gets.
pub(super) enum Exchange {
    /// Its question arrives at this URL.
    Question(String),
    /// The outcome of that question returns.
    Answer(String, Result<Answer, String>),
    /// The machine of this number connects to it.
    Greeting(usize),
}

/// What a machine knows of itself and of its peers.
pub(super) struct Identity {
    pub(super) flags: Flags,
    /// The URLs that lead to this machine.
    pub(super) urls: Vec<String>,
    /// Whether the disk has a log, if only an empty one.
    pub(super) has_log: bool,
    /// Whether that log is known to be the member's first one.
    pub(super) is_first_log: bool,
    pub(super) book: AddressBook,
    start: Option<Start>,
    check: Option<HistoryCheck>,
    /// The machines that have greeted in this run, by number.
    greeted: BTreeSet<usize>,
    /// The instant of the next turn that is on its way; 0 if none is.
    armed: u64,
    /// Number of the machines of either kind that have ended. Their answers reach no later one.
    run: u64,
    spin: Spin,
}

impl Identity {
    /// One of the first members, or a spare machine.
    pub(super) fn new(config: &Config) -> Self {
        let Config { cluster, member, election_timeout, .. } = *config;
        let peers = config.bootstrap.clone();
        let own = peers.iter().find(|peer| peer.id == member);
        Self {
            urls: own.map_or_else(Vec::new, |peer| peer.peer_urls.clone()),
            flags: Flags { cluster, member, peers, is_new: true, election_timeout },
            has_log: false,
            is_first_log: false,
            book: AddressBook::new(member),
            start: None,
            check: None,
            greeted: BTreeSet::new(),
            armed: 0,
            run: 0,
            spin: Spin::default(),
        }
    }

    /// Whether the process runs, and has not decided who it is.
    pub(super) const fn is_starting(&self) -> bool {
        self.start.is_some()
    }

    /// The process ends.
    pub(super) fn end(&mut self) {
        (self.start, self.check, self.armed) = (None, None, 0);
        self.greeted.clear();
        self.run += 1;
    }

    /// Whether that peer's messages are taken.
    pub(super) fn admits(&self, peer: MemberId) -> bool {
        self.check.as_ref().is_some_and(|check| check.admits(peer))
    }

    /// Whether messages to that member arrive at the machine with these URLs.
    pub(super) fn routes_to(&self, member: MemberId, other: &Self) -> bool {
        self.book.urls_of(member).any(|url| other.urls.contains(url))
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Starts a process. One that has no entries decides first what it becomes.
    pub(super) fn start(&mut self, node: usize) {
        let member = &self.nodes[node];
        let is_running = member.is_up() || member.identity.is_starting();
        if is_running || member.is_lost || !member.is_member() {
            return;
        }
        self.put_old_copy_back(node);
        let now = self.now();
        if !self.nodes[node].is_blank() {
            return self.open(node, Vec::new());
        }
        if !self.may_start_blank(node) {
            return self.start_after(node, RESTART);
        }
        let member = &mut self.nodes[node];
        let (Config { cluster, member: id, .. }, identity) = (&member.config, &mut member.identity);
        let log = BlankLog { cluster: *cluster, member: *id, is_first: identity.is_first_log };
        let log = identity.has_log.then_some(log);
        identity.start = Some(Start::new(identity.flags.clone(), log, member.clock.local(now)));
        let may_mislead = member.has_lost_disk && identity.flags.is_new;
        // Wrong flags are used only if connections already wait at the port: see `mistakes`.
        for from in 0..self.nodes.len() {
            if may_mislead && self.dials(from, node) {
                self.greet(node, from);
            }
        }
        self.queue.push(now, Class::Machine, Event::Identify(node));
    }

    pub(super) fn start_after(&mut self, node: usize, rest: u64) {
        self.queue.push(self.now().saturating_add(rest), Class::Fault, Event::Start(node));
    }

    /// A turn of the machine that runs.
    pub(super) fn turn_identity(&mut self, node: usize) {
        if self.nodes[node].identity.armed <= self.now() {
            self.nodes[node].identity.armed = 0;
        }
        if self.nodes[node].identity.is_starting() {
            self.await_greetings(node);
            self.turn_start(node, None);
        } else {
            self.turn_check(node, None);
        }
    }

    /// Gives `Start` an input, and executes its outputs.
    fn turn_start(&mut self, node: usize, input: Option<StartInput>) {
        self.begin_step(node);
        let now = self.nodes[node].clock.local(self.now());
        let Some(mut start) = self.nodes[node].identity.start.take() else { return };
        input.into_iter().for_each(|input| start.handle(now, input));
        start.handle_timeout(now);
        while let Some(output) = start.poll_output()
            && self.nodes[node].identity.spin.count_output()
        {
            match output {
                StartOutput::Ask(Question { url, .. }) => self.ask(node, url),
                StartOutput::Warn(text) => self.note(Some(node), || format!("= {text}")),
                StartOutput::Decided(_) if self.nodes[node].is_lost => return,
                StartOutput::Decided(outcome) => return self.follow_decision(node, outcome),
            }
        }
        start.check_invariants();
        self.arm_identify(node, "start", now, start.poll_timeout());
        self.nodes[node].identity.start = Some(start);
    }

    fn follow_decision(&mut self, node: usize, outcome: Result<Decision, StartRefusal>) {
        let member = &mut self.nodes[node];
        member.identity.end();
        let (id, cluster) = (member.id(), member.config.cluster);
        match outcome {
            Ok(decision) if decision.cluster != cluster => {
                let what = format!("member {id} founds another cluster beside its own");
                self.object(Verdict::Correctness, "history", what);
            }
            Ok(Decision { member: decided, peers, is_founder, has_served, .. })
                if decided == id =>
            {
                member.identity.has_log = true;
                member.identity.is_first_log |= !has_served;
                member.config.bootstrap = if is_founder { peers.clone() } else { Vec::new() };
                self.open(node, peers);
            }
            // An outdated answer may list the member that had this URL before. That one is told of
            // its removal, and its operator starts it on an empty disk again.
            outcome => {
                if matches!(outcome, Err(StartRefusal::Contradiction(_))) {
                    if !member.has_lost_disk {
                        let what = format!("member {id} refuses its first start: {outcome:?}");
                        return self.object(Verdict::Crash, "start", what);
                    }
                    member.identity.flags.is_new = false;
                    self.count_fired("start-refused");
                }
                self.note(Some(node), || format!("= does not start: {outcome:?}"));
                self.start_after(node, RESTART);
            }
        }
    }

    /// A member has opened with this log. `known` are the members that `Start` has found.
    pub(super) fn begin_checks(&mut self, node: usize, log: &LogContents, known: Vec<Peer>) {
        let now = self.now();
        let member = &mut self.nodes[node];
        // A first view replaces them. Not all builds publish views.
        let first = if known.is_empty() { &member.config.bootstrap } else { &known };
        member.identity.book = AddressBook::new(member.config.member);
        member.identity.book.set_members(first.iter().map(|it| (it.id, it.peer_urls.clone())));
        let peers = if known.is_empty() { member.identity.flags.peers.clone() } else { known };
        let opened = Opened::of(&member.config, log, member.restored_history(), peers);
        member.identity.check = Some(HistoryCheck::new(opened, member.clock.local(now)));
        self.await_greetings(node);
        self.connect_anew(node);
        self.turn_check(node, None);
    }

    /// A member's view has other members, or another history.
    pub(super) fn follow_view(&mut self, node: usize, view: &View) {
        let book = &mut self.nodes[node].identity.book;
        let own_urls = book.own_urls().to_vec();
        book.set_removed(&view.facts().removed);
        if !view.facts().members.is_empty() {
            let members = view.facts().members.iter();
            book.set_members(members.map(|it| (MemberId(it.id), it.peer_ur_ls.clone())));
        }
        book.check_invariants();
        if book.own_urls() != own_urls {
            self.connect_anew(node);
        }
        self.queue.push(self.now(), Class::Machine, Event::Identify(node));
    }

    /// Gives the history check the newest view and an input, and executes its outputs.
    pub(super) fn turn_check(&mut self, node: usize, input: Option<HistoryInput>) {
        let now = self.nodes[node].clock.local(self.now());
        let Some(mut check) = self.nodes[node].identity.check.take() else { return };
        self.begin_step(node);
        if let Some(view) = &self.nodes[node].view {
            check.observe(Arc::clone(view.facts()));
        }
        input.into_iter().for_each(|input| check.handle(now, input));
        check.handle_timeout(now);
        while let Some(output) = check.poll_output()
            && self.nodes[node].identity.spin.count_output()
        {
            match output {
                HistoryOutput::Ask(Question { url, .. }) => self.ask(node, url),
                HistoryOutput::NeverServed { is_certain } => {
                    self.nodes[node].identity.is_first_log |= is_certain;
                    self.give_replica(node, ReplicaInput::NeverServed);
                }
                HistoryOutput::DataLost { .. } => {}
                HistoryOutput::Warn(text) => self.note(Some(node), || format!("= {text}")),
                HistoryOutput::Stop { advice, .. } => return self.follow_advice(node, &advice),
            }
        }
        check.check_invariants();
        self.arm_identify(node, "history check", now, check.poll_timeout());
        self.nodes[node].identity.check = Some(check);
    }

    /// Whether a member takes a complete snapshot at that index and revision.
    pub(super) fn admits_snapshot(&mut self, node: usize, index: LogIndex, revision: i64) -> bool {
        let member = &mut self.nodes[node];
        let (Some(check), Some(view)) = (&mut member.identity.check, &member.view) else {
            return true;
        };
        let is_admitted = check.admits_snapshot(view, index, revision);
        self.queue.push(self.queue.now(), Class::Machine, Event::Identify(node));
        is_admitted
    }

    /// Ends the turn of a machine, and schedules its timer.
    fn arm_identify(&mut self, node: usize, machine: &str, local: Time, wake: Option<Wake>) {
        if let Some(how) = self.nodes[node].identity.spin.end_turn(local, wake, 0) {
            return self.object_to_spin(node, machine, &how);
        }
        let Some(wake) = wake else { return };
        let at = self.nodes[node].clock.world(wake.at).max(self.now() + 1);
        let armed = &mut self.nodes[node].identity.armed;
        if *armed == 0 || at < *armed {
            *armed = at;
            self.queue.push(at, Class::Machine, Event::Identify(node));
        }
    }

    /// Whether the link between two machines works both ways.
    pub(super) fn is_linked(&self, a: usize, b: usize) -> bool {
        let (now, a, b) = (self.now(), Place::Member(a), Place::Member(b));
        a != b && !self.network.is_cut(now, a, b) && !self.network.is_cut(now, b, a)
    }

    /// Whether a running member keeps connecting to that machine, and gets through.
    pub(super) fn dials(&self, from: usize, at: usize) -> bool {
        let (from_node, at_node) = (&self.nodes[from], &self.nodes[at]);
        from_node.is_up()
            && self.is_linked(from, at)
            && from_node.identity.routes_to(at_node.id(), &at_node.identity)
    }

    /// The members that dial a machine get through, each with its next attempt.
    fn await_greetings(&mut self, node: usize) {
        for from in 0..self.nodes.len() {
            if self.dials(from, node) {
                let at = self.arrival_time(node, Some(from), DIAL_INTERVAL);
                self.schedule_exchange(node, at, Exchange::Greeting(from));
            }
        }
    }

    /// The time at which a message between a member and a machine arrives. Now and then it is up
    /// to `longest` late.
    fn arrival_time(&mut self, node: usize, other: Option<usize>, longest: u64) -> u64 {
        let (a, b) = (Place::Member(node), Place::Member(other.unwrap_or(node)));
        let (latency, order) = (self.network.latency(a, b), &mut self.orders[node]);
        let at = self.queue.now() + order.rng.between(latency, 2 * latency);
        order.delay(at, longest)
    }

    fn schedule_exchange(&mut self, node: usize, at: u64, exchange: Exchange) {
        let event = Event::Exchange(node, self.nodes[node].identity.run, Box::new(exchange));
        self.queue.push(at, Class::Network, event);
    }

    /// The machine to which a URL leads.
    fn machine_with(&self, url: &String) -> Option<usize> {
        self.nodes.iter().position(|it| it.identity.urls.contains(url))
    }

    fn ask(&mut self, node: usize, url: String) {
        let at = self.arrival_time(node, self.machine_with(&url), ANSWER_MAX / 2);
        self.schedule_exchange(node, at, Exchange::Question(url));
    }

    /// A message of a member's `Start` or `HistoryCheck` arrives, or one for it.
    pub(super) fn exchange(&mut self, node: usize, run: u64, exchange: Exchange) {
        let is_starting = self.nodes[node].identity.is_starting();
        match exchange {
            _ if run != self.nodes[node].identity.run => {}
            // No program could notice the wrong flags any more, so the operator does not use them.
            Exchange::Question(_) if is_starting && !self.may_start_blank(node) => {
                self.nodes[node].identity.end();
                self.start_after(node, RESTART);
            }
            Exchange::Question(url) => {
                let (other, outcome) = (self.machine_with(&url), self.answer_question(node, &url));
                let mut at = self.arrival_time(node, other, ANSWER_MAX / 2);
                let is_cut = other.is_some_and(|other| !self.is_linked(node, other));
                if is_cut && self.orders[node].rng.below(2) == 0 {
                    at = self.orders[node].end_of(at, ANSWER_MAX);
                }
                self.schedule_exchange(node, at, Exchange::Answer(url, outcome));
            }
            Exchange::Answer(url, outcome) if is_starting => {
                self.turn_start(node, Some(StartInput::Answered { url, outcome }));
            }
            Exchange::Answer(url, outcome) => {
                self.turn_check(node, Some(HistoryInput::Answered { url, outcome }));
            }
            Exchange::Greeting(from) if self.dials(from, node) => self.greet(node, from),
            Exchange::Greeting(_) => {}
        }
    }

    /// A member opens new connections: it greets with its first message on each.
    fn connect_anew(&mut self, node: usize) {
        for other in &mut self.nodes {
            other.identity.greeted.remove(&node);
        }
    }

    /// A running member greets a machine, unless its connection has done so.
    pub(super) fn greet(&mut self, at: usize, from: usize) {
        let (sender, receiver) = (&self.nodes[from], &self.nodes[at].identity);
        let Some(check) = &sender.identity.check else { return };
        if receiver.greeted.contains(&from) {
            return;
        }
        let greeting = Greeting {
            cluster: sender.config.cluster,
            from: sender.id(),
            peer_urls: sender.identity.book.own_urls().to_vec(),
            history: check.history(),
        };
        let now = self.nodes[at].clock.local(self.now());
        let receiver = &mut self.nodes[at].identity;
        if let Some(start) = &mut receiver.start {
            return start.handle(now, StartInput::Greeted(greeting));
        }
        receiver.greeted.insert(from);
        receiver.book.handle_greeting(greeting.from, &greeting.peer_urls);
        receiver.book.check_invariants();
        self.turn_check(at, Some(HistoryInput::Greeted(greeting)));
    }

    /// The answer of the process at that URL.
    fn answer_question(&self, node: usize, url: &String) -> Result<Answer, String> {
        let at = self.machine_with(url);
        let other = at.filter(|at| self.is_linked(node, *at)).map(|at| &self.nodes[at]);
        let other = other.filter(|it| it.is_up() || it.identity.is_starting());
        let other = other.ok_or_else(|| String::from("no connection"))?;
        let Some(view) = &other.view else {
            return Ok(Answer { history: Some(HistoryId::default()), ..Answer::default() });
        };
        let record = |member: &pb::Member| MemberRecord {
            id: member.id,
            peer_urls: member.peer_ur_ls.clone(),
            is_learner: member.is_learner,
            name: member.name.clone(),
            client_urls: member.client_ur_ls.clone(),
        };
        Ok(Answer {
            cluster: view.facts().cluster,
            members: view.facts().members.iter().map(record).collect(),
            own_urls: self.nodes[node].identity.urls.clone(),
            applied: view.facts().applied,
            history: Some(view.facts().history),
            revision: None,
        })
    }
}
