//! Drives the core's [`Lifecycle`] of each process, as production does.
//!
//! That state machine decides which member a starting process is, and which peers it accepts.
//! `node` is the index of a machine. A view is the immutable picture of keys and status that a
//! member publishes. A history is everything that one cluster has committed since its founding or
//! restore. An impostor is a process that wrongly claims to be a member of the cluster under test.

use std::sync::Arc;

use quorate_core::Machine;
use quorate_core::config::Peer;
use quorate_core::ids::LogIndex;
use quorate_core::lifecycle::{Input, Lifecycle, Output};
use quorate_core::member::{Config, ReplicaInput, StateInput};
use quorate_core::start::directory::{self, Contents, Refusal, Step};
use quorate_core::start::{BlankLog, Decision, Opened, Start, StartRefusal};
use quorate_core::storage::LogContents;

use super::node::Node;
use crate::world::driver::{Event, MILLISECOND, World};
use crate::world::factory::Factory;
use crate::world::faults::impostors::Impostor;
use crate::world::links::exchanges::Exchange;
use crate::world::observe::{Observer, Verdict};
use crate::world::queue::Class;
use crate::world::rng::{Purpose, Rng};

/// Time after which a supervisor starts a process again that has ended.
pub(crate) const RESTART: u64 = 200 * MILLISECOND;

impl<F: Factory, O: Observer> World<F, O> {
    /// Starts a process. A process with an empty log must first decide which member it is.
    pub(crate) fn start(&mut self, node: usize) {
        let member = &self.nodes[node];
        let now = self.now();
        let is_off = member.is_lost || member.host.urls.is_empty() || now < member.host.off_until;
        if member.host.lifecycle.is_some() || is_off {
            return;
        }
        self.put_old_copy_back(node);
        let is_mounted = self.is_log_mounted(node);
        match self.directory_contents(node).check() {
            Ok(()) => {}
            Err(Refusal::StoreWithoutLog) => return self.start_after(node, RESTART),
            Err(Refusal::OtherHistory(_)) => return self.move_directory_away(node),
        }
        let settings = self.join_settings(node);
        let member = &mut self.nodes[node];
        member.host.has_other_list = member.host.impostor == Some(Impostor::Successor);
        let rng_stream = (node as u64 + 1) << 32 | member.host.run;
        let seed = Rng::new(self.plan.seed, Purpose::Operator, rng_stream).bits();
        let mut lifecycle = Lifecycle::new(settings, member.host.files.identity.clone(), seed);
        if is_mounted && !member.is_blank() {
            member.host.lifecycle = Some(lifecycle);
            return self.open(node, Vec::new());
        }
        let Config { cluster, member: id, .. } = &member.config;
        let host = &mut member.host;
        let log = BlankLog { cluster: *cluster, member: *id, is_first: host.files.is_first_log };
        let log = (is_mounted && host.files.has_log).then_some(log);
        let local = member.clock.local(now);
        if self.join.is_some() {
            lifecycle.join(log, host.files.former.clone(), local);
        } else {
            lifecycle.start(Start::new(host.flags.clone(), log, local));
        }
        host.lifecycle = Some(lifecycle);
        self.queue.push(now, Class::Machine, Event::Lifecycle(node));
    }

    fn is_log_mounted(&self, node: usize) -> bool {
        self.nodes[node].host.log_mounted_at <= self.now()
    }

    fn directory_contents(&self, node: usize) -> Contents {
        let Node { host, disk, .. } = &self.nodes[node];
        Contents {
            has_log: host.files.has_log && self.is_log_mounted(node),
            has_rows: disk.store.durable().rows() > 0,
            marker: host.files.marker.clone(),
        }
    }

    pub(crate) fn start_after(&mut self, node: usize, downtime: u64) {
        self.queue.push(self.now().saturating_add(downtime), Class::Fault, Event::Start(node));
    }

    /// The end of the process's pause, if it is paused now.
    pub(crate) fn resumes_at(&self, node: usize) -> Option<u64> {
        Some(self.nodes[node].paused_until.min(self.plan.healing())).filter(|at| self.now() < *at)
    }

    /// The timer of the `Lifecycle` is due, or its view has changed.
    pub(crate) fn wake_lifecycle(&mut self, node: usize) {
        if let Some(at) = self.resumes_at(node) {
            return self.queue.push(at, Class::Machine, Event::Lifecycle(node));
        }
        if self.nodes[node].host.armed <= self.now() {
            self.nodes[node].host.armed = 0;
        }
        if self.nodes[node].host.is_starting() {
            self.await_greetings(node);
        }
        self.turn_lifecycle(node, None);
    }

    /// The `Lifecycle` of a running process, with the newest view.
    pub(crate) fn lifecycle_of(&mut self, node: usize) -> Option<&mut Lifecycle> {
        let member = &mut self.nodes[node];
        let lifecycle = member.host.lifecycle.as_mut()?;
        if let Some(view) = &member.view {
            lifecycle.observe(Arc::clone(view.facts()));
        }
        Some(lifecycle)
    }

    /// Gives the `Lifecycle` an input, and executes its outputs.
    pub(crate) fn turn_lifecycle(&mut self, node: usize, input: Option<Input>) {
        let now = self.nodes[node].clock.local(self.now());
        let run = self.nodes[node].host.run;
        let is_paused = self.resumes_at(node).is_some();
        self.begin_step(node);
        self.follow_leader(node);
        let Some(lifecycle) = self.lifecycle_of(node) else { return };
        input.into_iter().for_each(|input| lifecycle.handle(now, input));
        if !is_paused {
            lifecycle.handle_timeout(now);
        }
        while let Some(output) =
            self.nodes[node].host.lifecycle.as_mut().and_then(Lifecycle::poll_output)
            && self.nodes[node].host.spin.count_output()
        {
            self.execute_lifecycle(node, output);
            // The output may have ended the process, or begun a new run of it.
            if self.nodes[node].host.run != run {
                return;
            }
        }
        self.follow_routes(node);
        let member = &mut self.nodes[node];
        let Some(lifecycle) = &member.host.lifecycle else { return };
        lifecycle.check_invariants();
        let wake = lifecycle.poll_timeout();
        if let Some(how) = member.host.spin.end_turn(now, wake.filter(|_| !is_paused), 0) {
            return self.report_busy_loop(node, "life", &how);
        }
        let Some(wake) = wake else { return };
        let at = member.clock.world(wake.at).max(self.queue.now() + 1);
        if member.host.armed == 0 || at < member.host.armed {
            member.host.armed = at;
            self.queue.push(at, Class::Machine, Event::Lifecycle(node));
        }
    }

    fn execute_lifecycle(&mut self, node: usize, output: Output) {
        match output {
            Output::Ask(question) => self.ask(node, question.url, None),
            Output::AskProfile { url, profile } => self.ask(node, url, Some(profile)),
            Output::Restore(decision) => self.stage_restore(node, decision),
            Output::Decided(_) if self.nodes[node].is_lost => self.nodes[node].host.end(),
            // The server creates no log beside a store.
            Output::Decided(_) if !self.nodes[node].is_blank() => self.switch_off(node, RESTART),
            Output::Decided(outcome) => self.follow_decision(node, outcome),
            Output::Record(identity) => {
                if let Some(at) = self.nodes[node].disk.pace.file_replaced_at(self.now()) {
                    let at = at.min(self.plan.healing().max(self.now() + MILLISECOND));
                    self.schedule_exchange(node, at, Exchange::Recorded(identity));
                }
            }
            Output::ToReplica(input) => self.give_replica(node, input),
            Output::Step(step) => {
                self.check_step(node, &step);
                self.give_state(node, StateInput::Autopilot(step));
            }
            Output::FirstStart { is_certain } => {
                self.nodes[node].host.files.is_first_log |= is_certain;
            }
            Output::DataLost { .. } => {}
            Output::Log(text) | Output::Warn(text) => {
                self.note_announcement(node, &text);
                self.note(Some(node), || format!("= {text}"));
            }
            Output::Stop { advice, is_lasting } => self.follow_advice(node, &advice, is_lasting),
        }
    }

    fn follow_decision(&mut self, node: usize, outcome: Result<Decision, StartRefusal>) {
        let id = self.nodes[node].config.member;
        match outcome {
            Ok(decision) if self.join.is_some() => {
                self.check_decision(node, &decision);
                self.create_log(node, decision);
            }
            Ok(decision) if decision.member == id => {
                self.check_founding(node, &decision);
                self.create_log(node, decision);
            }
            // An outdated answer may list the member that had this URL before. A process that
            // started as that member would be told of its removal, and its operator would restart
            // it on an empty disk.
            outcome => {
                let member = &mut self.nodes[node];
                member.host.end();
                if matches!(outcome, Err(StartRefusal::Contradiction(_))) {
                    if !member.has_lost_disk {
                        let what = format!("member {id} refuses its first start: {outcome:?}");
                        return self.object(Verdict::Crash, "start", what);
                    }
                    member.host.flags.is_new = false;
                    self.count_fired("start-refused");
                }
                self.note(Some(node), || format!("= does not start: {outcome:?}"));
                self.start_after(node, RESTART);
            }
        }
    }

    /// An emptied member may found a cluster beside its own only if no peer could reach it.
    fn check_founding(&mut self, node: usize, decision: &Decision) {
        let member = &self.nodes[node];
        let is_alone = decision.is_founder && decision.peers.len() == 1 && member.has_lost_disk;
        let is_same_cluster = decision.cluster == self.cluster && !is_alone;
        if is_same_cluster || member.host.impostor.is_some() {
            return;
        }
        let was_reachable = (0..self.nodes.len()).any(|other| self.has_long_dialed(other, node));
        if decision.is_founder && (!member.has_lost_disk || was_reachable) {
            let what = format!("member {} founds another cluster beside its own", member.id());
            self.object(Verdict::Correctness, "history", what);
        }
        self.count_fired("second-cluster");
        self.nodes[node].host.impostor = Some(Impostor::Mistaken);
    }

    fn create_log(&mut self, node: usize, decision: Decision) {
        let staged = self.take_staged(node);
        let now = self.now();
        let Node { config, host, .. } = &mut self.nodes[node];
        let cluster = config.cluster;
        let member = config.member;
        let is_first = host.files.is_first_log;
        let log = host.files.has_log.then_some(BlankLog { cluster, member, is_first });
        let steps = directory::steps(&decision, log, staged.is_some());
        let Decision { cluster, member, mut peers, is_founder, .. } = decision;
        config.cluster = cluster;
        config.member = member;
        config.bootstrap = if is_founder { peers.clone() } else { Vec::new() };
        for step in &steps {
            let files = &mut host.files;
            match step {
                Step::RemoveBlankLog => (files.has_log, files.is_first_log) = (false, false),
                Step::CreateLog | Step::InstallRestore => {
                    files.has_log = true;
                    files.created_at = now;
                }
                Step::NoteFirstLog => files.is_first_log = true,
            }
        }
        if let Some(store) = staged.filter(|_| steps.contains(&Step::InstallRestore)) {
            self.install_restore(node, store);
            peers.clear();
        }
        let member = &mut self.nodes[node];
        member.host.close_connections();
        self.note_told_of_loss(node);
        self.open(node, peers);
    }

    /// A member has opened with this log. `known` are the members that its start has found.
    pub(crate) fn open_lifecycle(&mut self, node: usize, log: &LogContents, known: Vec<Peer>) {
        let member = &mut self.nodes[node];
        let now = member.clock.local(self.queue.now());
        let listed = if known.is_empty() { &member.host.flags.peers } else { &known };
        let opened = Opened::of(&member.config, log, member.restored_history(), listed.clone());
        // These peers are used until the member publishes its first view, which the toy state
        // machines never do.
        let first = if known.is_empty() { &member.config.bootstrap } else { &known };
        let Some(lifecycle) = &mut member.host.lifecycle else { return };
        lifecycle.open(opened, log, first, now);
        let outputs: Vec<Output> = std::iter::from_fn(|| lifecycle.poll_output()).collect();
        let mut recorded = None;
        for output in outputs {
            if let Output::Record(identity) = output {
                self.nodes[node].host.files.identity = Some(identity);
                recorded = Some(Input::Recorded);
            } else if let Output::ToReplica(input) = output {
                self.prepare_replica(node, input);
            } else {
                self.execute_lifecycle(node, output);
            }
        }
        self.await_greetings(node);
        self.connect_anew(node);
        self.turn_lifecycle(node, recorded);
    }

    /// Gives a replica an input before its first turn.
    fn prepare_replica(&mut self, node: usize, input: ReplicaInput) {
        self.twins.note_replica(node, &input);
        let member = &mut self.nodes[node];
        let now = member.clock.local(self.queue.now());
        if let Some(state_machines) = &mut member.state_machines {
            self.factory.handle_replica(&mut state_machines.replica, now, input);
        }
    }

    /// Called when the member list or the history in a member's view has changed.
    pub(crate) fn follow_view(&mut self, node: usize) {
        self.follow_routes(node);
        self.queue.push(self.now(), Class::Machine, Event::Lifecycle(node));
    }

    /// A member whose own URLs have changed connects anew.
    fn follow_routes(&mut self, node: usize) {
        let Some(book) = self.lifecycle_of(node).and_then(Lifecycle::poll_routes) else { return };
        let urls = book.own_urls().to_vec();
        if self.nodes[node].host.greets_with != urls {
            self.nodes[node].host.greets_with = urls;
            self.connect_anew(node);
        }
    }

    /// Whether a member takes a complete snapshot at that index and revision.
    pub(crate) fn admits_snapshot(&mut self, node: usize, index: LogIndex, revision: i64) -> bool {
        let member = &mut self.nodes[node];
        let (Some(lifecycle), Some(view)) = (&mut member.host.lifecycle, &member.view) else {
            return true;
        };
        let is_admitted = lifecycle.admits_snapshot(view, index, revision);
        self.queue.push(self.queue.now(), Class::Machine, Event::Lifecycle(node));
        is_admitted
    }
}
