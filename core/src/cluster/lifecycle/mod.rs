//! One state machine for a process from its start to its end: who it is, whom it reaches, whose
//! messages count, and when it must stop.
//!
//! ```text
//!                 Start, or Join                      HistoryCheck, Autopilot
//!   new --start--> decides who it is --Decided, open--> runs beside Replica and State --> Stop
//!    '------------------- open, if the log has entries ---^
//!
//!   throughout: Directories, which records the data directories of peers, and the AddressBook
//! ```
//!
//! A shell must guarantee:
//! - It executes the outputs that follow [`Lifecycle::open`] before the replica's first turn.
//! - It calls [`Lifecycle::observe`] now and then, and before each input.
//! - It asks [`Lifecycle::admits`] for each message and snapshot that arrives, and
//!   [`Lifecycle::speaks_to`] for each that leaves, also for the news of a removal.
//!
//! `docs/internals/identity.md` has the rules, and `docs/identity.md` their exceptions.

mod directories;
mod interface;
pub mod recovery;
mod running;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;

use directories::Directories;
pub use interface::{Input, Output};
use quorate_proto::etcdserverpb::QuorateClusterStatus;
use running::Running;

use crate::address_book::AddressBook;
use crate::autopilot::{self, Autopilot, FormerCluster, Join, Profile, Reply, Settings};
use crate::backup::unattended;
use crate::config::Peer;
pub use crate::identity::Identity;
use crate::ids::{LogIndex, MemberId};
use crate::machine::Machine;
use crate::member::{Facts, ReplicaInput};
use crate::start::{
    Answer, BlankLog, Decision, Greeting, HistoryId, HistoryInput, Opened, Start, StartInput,
    StartOutput, StartRefusal,
};
use crate::storage::LogContents;
use crate::time::{Time, Wake};
use crate::view::View;

#[derive(Debug)]
enum Phase {
    /// The shell reads or creates the data directory.
    Opening,
    Starting(Box<Start>),
    Joining(Box<Join>),
    Running(Box<Running>),
}

/// Runs the start and the life of one member.
#[derive(Debug)]
pub struct Lifecycle {
    settings: Settings,
    seed: u64,
    phase: Phase,
    directories: Directories,
    book: AddressBook,
    has_new_routes: bool,
    /// The last reason for waiting of a start without `--join`.
    start_wait: String,
    /// The only member that may be recovered, and since when.
    promised: Option<(MemberId, Time)>,
    outputs: VecDeque<Output>,
}

impl Lifecycle {
    /// Begins a process. `stored` is the record beside its log, and `seed` is random.
    pub fn new(settings: Settings, stored: Option<Identity>, seed: u64) -> Self {
        Self {
            settings,
            seed,
            phase: Phase::Opening,
            directories: Directories::new(stored, seed),
            book: AddressBook::new(MemberId(0)),
            has_new_routes: false,
            start_wait: "it has no data, and asks the other members".into(),
            promised: None,
            outputs: VecDeque::new(),
        }
    }

    /// Decides by etcd's flags what a member without entries becomes.
    pub fn start(&mut self, start: Start) {
        self.phase = Phase::Starting(Box::new(start));
    }

    /// Decides by `--join` what a machine without entries becomes. If the decision has other IDs
    /// than `log`, the shell replaces that log.
    pub fn join(&mut self, log: Option<BlankLog>, former: Option<FormerCluster>, now: Time) {
        let join = Join::new(self.settings.clone(), log, former, self.seed, now);
        self.phase = Phase::Joining(Box::new(join.replacing_blank_log()));
    }

    /// The member opens with this log. It reaches the `known` members until it has a view.
    pub fn open(&mut self, opened: Opened, log: &LogContents, known: &[Peer], now: Time) {
        self.directories.open(opened.cluster, opened.member);
        self.directories.show_committed(log.hard_state.commit);
        self.book = AddressBook::new(opened.member);
        self.book.set_members(known.iter().map(|peer| (peer.id, peer.peer_urls.clone())));
        self.has_new_routes = true;
        let running = Running::new(self.settings.clone(), opened, log, known, now);
        self.phase = Phase::Running(Box::new(running));
    }

    /// Takes the facts of the member's newest view.
    pub fn observe(&mut self, facts: Arc<Facts>) {
        let Phase::Running(running) = &mut self.phase else { return };
        let before = &running.facts;
        // A shell may have no view yet.
        if facts.member != before.member || Arc::ptr_eq(before, &facts) {
            return;
        }
        if facts.members != before.members || facts.removed != before.removed {
            self.book.set_removed(&facts.removed);
            // Before the first entry is applied, a view has no members.
            if !facts.members.is_empty() {
                let members = facts.members.iter();
                self.book.set_members(members.map(|it| (MemberId(it.id), it.peer_ur_ls.clone())));
            }
            self.has_new_routes = true;
        }
        running.observe(facts);
    }

    /// Whether the process has not decided yet who it is.
    pub const fn is_starting(&self) -> bool {
        matches!(self.phase, Phase::Starting(_) | Phase::Joining(_))
    }

    /// The routes to other members.
    pub const fn book(&self) -> &AddressBook {
        &self.book
    }

    /// The address book, if its routes or this member's URLs may have changed since the last call.
    pub fn poll_routes(&mut self) -> Option<&AddressBook> {
        core::mem::take(&mut self.has_new_routes).then_some(&self.book)
    }

    /// The history with which this member greets others.
    pub fn history(&self) -> HistoryId {
        self.running().map(|running| running.check.history()).unwrap_or_default()
    }

    /// The record that goes with each greeting and answer.
    pub fn identity(&self) -> Option<Identity> {
        let log = Some(self.running()?.check.log());
        Some(Identity { log, ..self.directories.durable()?.clone() })
    }

    /// Whether this member's messages and snapshots may reach that peer.
    pub fn speaks_to(&self, peer: MemberId) -> bool {
        self.running().is_some_and(|running| running.check.admits(peer))
    }

    /// Whether that peer's messages and snapshots may reach this member.
    pub fn admits(&self, peer: MemberId) -> bool {
        self.speaks_to(peer) && !self.awaits_record(peer)
    }

    /// Whether that peer's messages count as soon as its directory is recorded.
    pub fn awaits_record(&self, peer: MemberId) -> bool {
        let Some(running) = self.running() else { return false };
        self.directories.lacks_record(peer, &running.facts) && running.check.admits(peer)
    }

    /// See [`HistoryCheck::admits_snapshot`](crate::start::HistoryCheck::admits_snapshot).
    pub fn admits_snapshot(&mut self, view: &View, index: LogIndex, revision: i64) -> bool {
        let Phase::Running(running) = &mut self.phase else { return false };
        running.check.admits_snapshot(view, index, revision)
    }

    /// Answers the profile of another machine; `None` while it starts without `--join`.
    pub fn answer(&mut self, now: Time, asker: &Profile) -> Option<Profile> {
        let mut profile = match &mut self.phase {
            Phase::Opening | Phase::Starting(_) => return None,
            Phase::Joining(join) => join.answer(asker),
            Phase::Running(running) => running.autopilot.answer(now, asker),
        };
        profile.identity = self.identity();
        Some(profile)
    }

    /// The autopilot of a member that is open, for the calls of operators.
    pub fn autopilot(&mut self) -> Option<&mut Autopilot> {
        let Phase::Running(running) = &mut self.phase else { return None };
        Some(&mut running.autopilot)
    }

    /// The leader's status, or else this machine's own diagnosis.
    pub fn status(&self, now: Time) -> QuorateClusterStatus {
        let name = &self.settings.name;
        match &self.phase {
            Phase::Opening => autopilot::before_start(name, "it opens its data directory"),
            Phase::Starting(_) => autopilot::before_start(name, &self.start_wait),
            Phase::Joining(join) => join.status(),
            Phase::Running(running) => running.autopilot.status(now),
        }
    }

    /// An operator asks for the status. A member without `--join` asks the others only then.
    pub fn look_around(&mut self, now: Time) {
        if let Some(autopilot) = self.autopilot() {
            autopilot.ask_for_status(now);
        }
    }

    /// Panics if one of the parts contradicts itself. Simulators call it after each drain.
    pub fn check_invariants(&self) {
        self.directories.check_invariants();
        self.book.check_invariants();
        match &self.phase {
            Phase::Opening | Phase::Joining(_) => {}
            Phase::Starting(start) => start.check_invariants(),
            Phase::Running(running) => running.check.check_invariants(),
        }
    }

    fn running(&self) -> Option<&Running> {
        if let Phase::Running(running) = &self.phase { Some(running) } else { None }
    }

    fn handle_greeting(&mut self, now: Time, greeting: Greeting, shown: Option<&Identity>) {
        match &mut self.phase {
            Phase::Opening => {}
            Phase::Starting(start) => start.handle(now, StartInput::Greeted(greeting)),
            Phase::Joining(join) => join.handle(now, autopilot::Input::Greeted(greeting)),
            Phase::Running(running) if greeting.cluster != running.facts.cluster => {}
            Phase::Running(running) => {
                self.has_new_routes |=
                    self.book.handle_greeting(greeting.from, &greeting.peer_urls);
                running.check.handle_greeting(now, greeting, shown);
            }
        }
    }

    fn handle_answer(
        &mut self,
        now: Time,
        url: String,
        outcome: Result<Answer, String>,
        from: Option<&Identity>,
    ) {
        match &mut self.phase {
            Phase::Opening | Phase::Joining(_) => {}
            Phase::Starting(start) => start.handle(now, StartInput::Answered { url, outcome }),
            Phase::Running(running) => running.check.handle_answer(now, &url, outcome, from),
        }
    }

    /// Tells the replica, once, if peers have recorded an earlier directory of this member.
    fn find_predecessor(&mut self) {
        if let Phase::Running(running) = &mut self.phase
            && self.directories.find_predecessor(|peer| running.check.admits(peer))
            && running.check.note_replacement()
        {
            self.outputs.push_back(Output::ToReplica(ReplicaInput::DirectoryReplaced));
        }
    }

    /// Takes the outputs of the state machines of the present phase.
    fn refill_outputs(&mut self) {
        while let Phase::Starting(start) = &mut self.phase
            && let Some(output) = start.poll_output()
        {
            match output {
                StartOutput::Ask(question) => self.outputs.push_back(Output::Ask(question)),
                StartOutput::Warn(text) => {
                    self.start_wait.clone_from(&text);
                    self.outputs.push_back(Output::Warn(text));
                }
                StartOutput::Decided(outcome) => self.conclude(outcome),
            }
        }
        self.find_predecessor();
        if let Phase::Running(running) = &mut self.phase {
            let Running { facts, .. } = &**running;
            let record = self.directories.poll_record(facts, |peer| running.check.admits(peer));
            self.outputs.extend(record.map(Output::Record));
            running.drain_check(&mut self.outputs);
        }
        while let Some(output) = self.poll_autopilot() {
            self.follow_autopilot(output);
        }
    }

    fn poll_autopilot(&mut self) -> Option<autopilot::Output> {
        match &mut self.phase {
            Phase::Opening | Phase::Starting(_) => None,
            Phase::Joining(join) => join.poll_output(),
            Phase::Running(running) => running.autopilot.poll_output(),
        }
    }

    fn follow_autopilot(&mut self, output: autopilot::Output) {
        let output = match output {
            autopilot::Output::Ask { url, profile } => Output::AskProfile { url, profile },
            autopilot::Output::Log(text) => Output::Log(text),
            autopilot::Output::Warn(text) => Output::Warn(text),
            autopilot::Output::Restore(decision) => Output::Restore(decision),
            autopilot::Output::Step(step) => Output::Step(step),
            autopilot::Output::Stop(advice) => Output::Stop { advice, is_lasting: true },
            autopilot::Output::Decided(decision) => return self.conclude(Ok(decision)),
            autopilot::Output::Locate { member, url } => {
                self.has_new_routes |= self.book.locate(member, url);
                return;
            }
        };
        self.outputs.push_back(output);
    }

    fn conclude(&mut self, mut outcome: Result<Decision, StartRefusal>) {
        if let Ok(decision) = &mut outcome {
            self.directories.open(decision.cluster, decision.member);
            // Its cluster exists, whoever answers now.
            if self.directories.find_predecessor(|_| true) {
                decision.has_served = true;
                decision.is_founder = false;
            }
        }
        self.phase = Phase::Opening;
        self.outputs.push_back(Output::Decided(outcome));
    }
}

impl Machine for Lifecycle {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::Greeted { greeting, identity } => {
                self.directories.hear(identity.clone());
                self.handle_greeting(now, greeting, identity.as_ref());
            }
            Input::Answered { url, outcome, identity } => {
                self.directories.hear(identity.clone());
                self.find_predecessor();
                self.handle_answer(now, url, outcome, identity.as_ref());
            }
            Input::Replied { url, replies } => {
                for profile in replies.iter().filter_map(Reply::profile) {
                    self.directories.hear(profile.identity.clone());
                }
                let input = autopilot::Input::Answered { url, replies };
                match &mut self.phase {
                    Phase::Opening | Phase::Starting(_) => {}
                    Phase::Joining(join) => join.handle(now, input),
                    Phase::Running(running) => running.autopilot.handle(now, input),
                }
            }
            Input::DataLost { leader } => {
                if let Phase::Running(running) = &mut self.phase {
                    running.check.handle(now, HistoryInput::DataLost { leader });
                }
            }
            Input::Outvoted { leader } => {
                if let Phase::Running(running) = &mut self.phase {
                    running.check.handle_outvoted(leader);
                }
            }
            Input::Superseded(successor) => {
                if let Phase::Running(running) = &mut self.phase {
                    running.check.stop(unattended::explain_successor(successor));
                }
            }
            Input::Restored(outcome) => {
                if let Phase::Joining(join) = &mut self.phase {
                    join.handle(now, autopilot::Input::Restored(outcome));
                }
            }
            Input::Recorded => self.directories.handle_recorded(),
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        match &mut self.phase {
            Phase::Opening => {}
            Phase::Starting(start) => start.handle_timeout(now),
            Phase::Joining(join) => join.handle_timeout(now),
            Phase::Running(running) => running.handle_timeout(now, &self.book),
        }
    }

    fn poll_output(&mut self) -> Option<Output> {
        if self.outputs.is_empty() {
            self.refill_outputs();
        }
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        match &self.phase {
            Phase::Opening => None,
            Phase::Starting(start) => start.poll_timeout(),
            Phase::Joining(join) => join.poll_timeout(),
            Phase::Running(running) => running.poll_timeout(),
        }
    }
}
