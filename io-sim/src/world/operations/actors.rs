//! Connects the world with its actors: the operator, the backups, and the member that runs etcd.
//!
//! An actor owns its state. Its methods take what it may know, and return [`Action`]s.

use quorate_core::backup::{Change, Leadership, Owner};
use quorate_core::member::{ReplicaInput, StateInput};
use quorate_core::time::Time;
use quorate_core::{Request, lifecycle};

use crate::world::backup::writers::BackupEvent;
use crate::world::bucket::BucketObservation;
use crate::world::client::CallPurpose;
use crate::world::driver::{Event, MILLISECOND, Phase, World};
use crate::world::factory::Factory;
use crate::world::node::Node;
use crate::world::observe::{Observation, Observer, Operation, Verdict};
use crate::world::queue::Class;
use crate::world::shell_observation::ShellObservation;

/// An actor's request to the world. It names a member by the number of its machine.
pub(crate) enum Action {
    Schedule(u64, Class, Event),
    /// Counts a fault or a change of this kind.
    Count(&'static str),
    /// Ends the run with a violation: the oracle's name, and the text.
    Object(&'static str, String),
    /// Ends the run, because a member's backup machine spins in that way.
    BusyLoop(usize, String),
    Tell(Observation),
    TellShell(ShellObservation<'static>),
    TellBucket(BucketObservation),
    ToReplica(usize, ReplicaInput),
    ToState(usize, StateInput),
    ToLifecycle(usize, lifecycle::Input),
    /// A machine is cut off from all others for that long.
    CutOff(usize, u64),
    /// A machine is lost with its disk.
    Lose(usize),
    /// The operator calls a member.
    Call(usize, Request),
}

/// The machines at the moment at which an actor acts.
pub(crate) struct ActorContext<'a, F: Factory> {
    pub(crate) now: u64,
    pub(crate) has_faults: bool,
    pub(crate) leader: Option<usize>,
    pub(crate) nodes: &'a mut [Node<F>],
}

/// The site of a world. A method would borrow the actors, too.
macro_rules! site {
    ($world:ident) => {
        ActorContext {
            now: $world.now(),
            has_faults: $world.phase == Phase::Faults,
            leader: $world.leader(),
            nodes: &mut $world.nodes,
        }
    };
}

impl<F: Factory, O: Observer> World<F, O> {
    pub(crate) fn perform(&mut self, actions: impl IntoIterator<Item = Action>) {
        for action in actions {
            match action {
                Action::Schedule(at, class, event) => self.queue.push(at, class, event),
                Action::Count(word) => self.count_fired(word),
                Action::Object(oracle, what) => self.object(Verdict::Correctness, oracle, what),
                Action::BusyLoop(node, how) => self.report_busy_loop(node, "backup", &how),
                Action::Tell(seen) => self.tell(&seen),
                Action::TellShell(seen) => self.tell_shell(&seen),
                Action::TellBucket(_) if self.violation.is_some() => {}
                Action::TellBucket(seen) => {
                    let Some(observer) = &mut self.observer else { continue };
                    if let Err(violation) = observer.observe_bucket(Time(self.queue.now()), &seen) {
                        self.report_unless_excused(violation);
                    }
                }
                Action::ToReplica(node, input) => self.give_replica(node, input),
                Action::ToState(node, input) => self.give_state(node, input),
                Action::ToLifecycle(node, input) => self.turn_lifecycle(node, Some(input)),
                Action::CutOff(node, rest) => _ = self.cut(1 << node, !(1 << node), true, rest),
                Action::Lose(node) => {
                    let id = self.nodes[node].id();
                    self.note(None, || format!("! {id} is lost with its disk"));
                    self.count_fired("replaced");
                    self.wipe(node);
                }
                Action::Call(node, request) => {
                    let client = self.clients.operator_number();
                    let purpose = CallPurpose::MemberChange;
                    self.call(client, node, purpose, Operation::Request(request));
                }
            }
        }
    }

    /// The plan's next membership change is due.
    pub(crate) fn begin_member_change(&mut self, number: usize) {
        if let Some(next) = self.plan.member_changes.get(number + 1) {
            self.queue.push(next.at, Class::Client, Event::MemberChange(number + 1));
        }
        self.clients.operator.queue(self.plan.member_changes[number].member_change);
    }

    /// Shows the operator the member list of some member.
    pub(crate) fn wake_operator(&mut self) {
        let is_idle = self.plan.member_changes.is_empty() && !self.clients.operator.errs;
        if self.phase != Phase::Faults || is_idle {
            return;
        }
        let client = self.clients.operator_number();
        let rest = self.clients.rng[client].between(100, 1_500) * MILLISECOND;
        self.queue.push(self.now() + rest, Class::Client, Event::Wake(client));
        self.start_newcomers();
        self.announce_removals();
        if self.clients.operator.is_waiting {
            return;
        }
        let Some(view) = self.random_reachable_view() else { return };
        let all = (0..self.nodes.len()).map(|node| 1 << node);
        let dispensable = all.filter(|set| self.quorum_survives(*set)).sum();
        let clients = &mut self.clients;
        let loss = clients.operator.choose(&view, &mut self.nodes, &self.member_list, dispensable);
        let call =
            clients.operator.request(&view, &mut clients.last_call, &mut clients.rng[client]);
        self.perform(loss.into_iter().chain(call));
    }

    pub(crate) fn turn_etcd(&mut self) {
        let actions = self.etcd.turn(&site!(self));
        self.perform(actions);
    }

    pub(crate) fn show_to_backup(
        &mut self,
        node: usize,
        changes: Vec<Change>,
        leads: Option<Leadership>,
    ) {
        let leads = leads.map(|leads| (leads, self.owner_of(node)));
        let actions = self.backups.show(&mut site!(self), node, changes, leads);
        self.perform(actions);
    }

    /// The surroundings by which a backup tells this machine's cluster from its copies.
    pub(crate) fn owner_of(&self, node: usize) -> Owner {
        let member = &self.nodes[node];
        let facts = member.view.as_ref().map(|view| &**view.facts());
        Owner::new(&[], &member.host.urls, &self.join_settings(node).addresses, facts)
    }

    /// Tells a member's backup that its process is about to end. Returns whether that may.
    pub(crate) fn stop_backup(&mut self, node: usize) -> bool {
        let (has_stopped, actions) = self.backups.stop(&mut site!(self), node);
        self.perform(actions);
        has_stopped
    }

    pub(crate) fn step_backup(&mut self, node: usize, boot: u64, event: BackupEvent) {
        self.begin_step(node);
        let actions = self.backups.step(&mut site!(self), node, boot, event);
        self.perform(actions);
    }

    pub(crate) fn finish_backups(&mut self, applied: u64) {
        // A fork begins with the only history in the bucket.
        let setup = if self.commits.remedies == 0 { &self.setup[..] } else { &[] };
        let actions = self.backups.finish(&mut site!(self), &self.factory, setup, applied);
        self.perform(actions);
    }
}
