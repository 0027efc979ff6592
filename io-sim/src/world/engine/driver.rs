//! The event loop, and the start and stop of members.
//!
//! The "world" is all simulated machines with their network, disks and clients. It executes a plan,
//! the faults and calls that a seed has chosen, and reports what happens to an observer, which
//! holds the oracles. `node` is the index of a machine, and `boot` counts the stops of its member.
//! A turn is one pass of a state machine over its waiting inputs. The "shell" is the code around
//! the state machines that does their I/O. An exception is a situation in which the guarantees do
//! not hold.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorate_core::config::Peer;
use quorate_core::error::StorageFault;
use quorate_core::ids::{ClusterId, MemberId, StreamId};
use quorate_core::member::{Note, ReplicaInput, StateInput};
use quorate_core::time::Time;

pub(crate) use super::event::{Event, FaultEnd, Phase};
use super::factory::Factory;
use super::queue::{Class, Queue};
use super::rng::{Purpose, Rng};
use super::steps::Counter;
use super::trace::{Line, Trace, Wanted};
use crate::world::backup::writers::Backups;
use crate::world::checks::acknowledged_writes::Commits;
use crate::world::checks::calm::QuietPhase;
use crate::world::checks::excuses::ActiveException;
use crate::world::checks::rest::IdleCheck;
use crate::world::checks::spin::MessageStormDetector;
use crate::world::checks::twin::Twins;
use crate::world::client::Clients;
use crate::world::faults::aim::Moment;
use crate::world::faults::beside_etcd::Etcd;
use crate::world::faults::impostors::{IMPOSTOR, is_about_impostor, is_inside_impostor};
use crate::world::faults::losses::Loss;
use crate::world::join::Join;
use crate::world::liveness_checks::CompactionGrace;
use crate::world::member_config::new_node;
use crate::world::members::order::ShellChoices;
use crate::world::members::releases::{knows_limits, rules_known};
use crate::world::network::{Network, Place};
use crate::world::node::{Node, Part};
use crate::world::observations::troubles::Activity;
use crate::world::observe::{Observation, Observer, Stop, Verdict, Violation};
use crate::world::operations::last_requests::LastRequest;
use crate::world::operations::limit_changes::LimitChange;
use crate::world::operations::membership::{MemberHistory, MemberList};
use crate::world::plan::{Plan, Schedule, Setup};
use crate::world::shell_observation::ShellObservation;

pub(crate) const MILLISECOND: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1_000 * MILLISECOND;

/// The simulator: members, network and clients, driven by one event queue.
pub struct World<F: Factory, O> {
    pub(crate) factory: Arc<F>,
    pub(crate) plan: Plan,
    pub(crate) setup: Vec<Setup>,
    /// Random numbers for faults that are triggered by what a member has just done.
    pub(crate) aim_rng: Rng,
    /// `None` in the temporary world that runs a fresh copy of the cluster for comparison.
    pub(crate) observer: Option<O>,
    pub(crate) queue: Queue<Event>,
    /// State machines whose turn is now.
    pub(crate) ready: VecDeque<(usize, Part)>,
    pub(crate) nodes: Vec<Node<F>>,
    /// The choices of each machine's shell.
    pub(crate) orders: Vec<ShellChoices>,
    pub(crate) message_storm: MessageStormDetector,
    pub(crate) activity: Activity,
    pub(crate) steps: Counter,
    pub(crate) network: Network,
    pub(crate) clients: Clients,
    pub(crate) backups: Backups,
    pub(crate) etcd: Etcd,
    pub(crate) trace: Trace,
    pub(crate) phase: Phase,
    pub(crate) rest: IdleCheck<F, O>,
    pub(crate) calm: QuietPhase,
    pub(crate) compaction_grace: CompactionGrace,
    /// The newest known member list.
    pub(crate) member_list: MemberList,
    /// Machines that are lost for good, as a bit mask.
    pub(crate) lost: u64,
    /// The ID of the cluster under test; with `--join`, 0 until it is founded.
    pub(crate) cluster: ClusterId,
    /// Whether a member of that cluster has published its name.
    pub(crate) has_begun: bool,
    pub(crate) join: Option<Join>,
    pub(crate) past: BTreeMap<MemberId, MemberHistory>,
    /// The last loss of each member that has lost its disk or rows.
    pub(crate) losses: BTreeMap<MemberId, Loss>,
    /// For how long the first machine that acknowledges an entry is off, if it is to be emptied.
    pub(crate) founder_emptied_for: Option<u64>,
    /// Whether a disk or a machine was taken away without regard for the quorum.
    pub(crate) has_risked_quorum: bool,
    /// The members that the last recovery could not remove, because its survivor did not know them.
    pub(crate) unknown_to_survivor: Vec<MemberId>,
    /// Whether a member was restored from a snapshot beside the others.
    pub(crate) has_restored: bool,
    /// The first exception that the run has got into since its last recovery or restore.
    pub(crate) exception: Option<ActiveException>,
    /// Whether an exception has excused a violation since then.
    pub(crate) is_excused: bool,
    /// Whether the oracles were told that their history may fork. It changes nothing in the run.
    pub(crate) has_ended_first_history: bool,
    /// Whether the world's own checks have found what only an operator can mend.
    pub(crate) needs_remedy: bool,
    pub(crate) commits: Commits,
    /// The end of the faults, or the last remedy after that.
    pub(crate) healed_at: u64,
    /// The run of each machine in which a digest was altered; empty if none was.
    pub(crate) altered_in: Vec<u64>,
    /// What the operator requested after the faults.
    pub(crate) last_requests: Vec<LastRequest>,
    pub(crate) limit_changes: Vec<LimitChange>,
    pub(crate) violation: Option<Violation>,
    /// How often each kind of fault was injected, and how often other notable things happened.
    pub(crate) fired: BTreeMap<&'static str, u64>,
    pub(crate) twins: Twins,
    events: u64,
    /// The member that had the last turn.
    current: usize,
}

impl<F: Factory, O: Observer> World<F, O> {
    /// A simulation at time 0, with all members about to start.
    pub fn new(plan: Plan, factory: F, observer: O, wanted: Wanted) -> Self {
        Self::of(plan.into(), factory, observer, wanted)
    }

    pub(crate) fn of(schedule: Schedule, factory: F, observer: O, wanted: Wanted) -> Self {
        let mut world = Self::assemble(schedule, Arc::new(factory), Some(observer), wanted);
        let config = world.nodes[0].config.clone();
        world.tell_shell(&ShellObservation::Configured(&config));
        world.tell_timing();
        world.schedule_all();
        world
    }

    /// A world in which nothing is scheduled.
    pub(crate) fn assemble(
        schedule: Schedule,
        factory: Arc<F>,
        observer: Option<O>,
        wanted: Wanted,
    ) -> Self {
        let Schedule { plan, setup } = schedule;
        let machines = plan.machines();
        let clients = Clients::new(&plan, &setup);
        let network = Network::new(plan.seed, machines, clients.count(), plan.fault_profile);
        let nodes: Vec<Node<F>> = (0..machines).map(|n| new_node(&plan, &setup, n)).collect();
        let member_list = MemberList::of(nodes[0].config.bootstrap.iter().map(|peer| peer.id));
        Self {
            factory,
            observer,
            queue: Queue::default(),
            ready: VecDeque::new(),
            cluster: nodes[0].config.cluster,
            nodes,
            orders: (0..machines).map(|node| ShellChoices::new(&plan, &setup, node)).collect(),
            message_storm: MessageStormDetector::default(),
            activity: Activity::default(),
            steps: Counter::new(plan.seed),
            network,
            clients,
            backups: Backups::new(&plan, &setup),
            etcd: Etcd::new(&plan, &setup),
            altered_in: Vec::new(),
            trace: Trace::new(wanted),
            phase: Phase::Faults,
            rest: IdleCheck::default(),
            calm: QuietPhase::default(),
            compaction_grace: CompactionGrace::default(),
            member_list,
            lost: 0,
            has_begun: false,
            join: Join::of(&plan, &setup),
            past: BTreeMap::new(),
            losses: BTreeMap::new(),
            founder_emptied_for: None,
            has_risked_quorum: false,
            unknown_to_survivor: Vec::new(),
            has_restored: false,
            exception: None,
            is_excused: false,
            has_ended_first_history: false,
            needs_remedy: false,
            commits: Commits::default(),
            healed_at: plan.healing(),
            last_requests: Vec::new(),
            limit_changes: Vec::new(),
            violation: None,
            fired: BTreeMap::new(),
            twins: Twins::default(),
            events: 0,
            current: 0,
            aim_rng: Rng::new(plan.seed, Purpose::Fault, u64::MAX),
            setup,
            plan,
        }
    }

    fn schedule_all(&mut self) {
        (0..self.plan.shape.nodes as usize).for_each(|node| self.give_address(node));
        for node in 0..self.nodes.len() {
            self.queue.push(0, Class::Machine, Event::Start(node));
        }
        if let Some(first) = self.plan.faults.first() {
            self.queue.push(first.at, Class::Fault, Event::Strike(0));
        }
        if let Some(first) = self.plan.member_changes.first() {
            self.queue.push(first.at, Class::Client, Event::MemberChange(0));
        }
        if let Some(first) = self.plan.auth_changes.first() {
            self.queue.push(first.at, Class::Client, Event::AuthChange(0));
        }
        if let Some(first) = self.plan.client_calls.first() {
            self.queue.push(first.at, Class::Client, Event::Planned(0));
        }
        if self.plan.shape.upkeep_ms > 0 {
            self.queue.push(SECOND, Class::Client, Event::Upkeep);
        }
        for client in self.clients.restless() {
            self.queue.push(SECOND, Class::Client, Event::Wake(client));
        }
        self.queue.push(SECOND, Class::Client, Event::Tend);
        for (number, setup) in self.setup.iter().enumerate() {
            if let Some(at) = setup.operated_at() {
                self.queue.push(at, Class::Fault, Event::Operate(number));
            }
            if let Setup::EmptyFounder { rest } = *setup {
                self.founder_emptied_for = Some(rest);
            }
            if let Setup::AlterDigest { node, at } = *setup {
                self.queue.push(at, Class::Fault, Event::AlterDigest(node as usize));
            }
        }
        self.perform(self.etcd.begin());
        self.queue.push(self.plan.healing(), Class::Fault, Event::Heal);
    }

    /// Runs to the end, or to the first violation.
    pub fn run(&mut self) -> Result<(), Violation> {
        self.run_until(u64::MAX)
    }

    /// Like [`run`](Self::run), without the events after that time.
    pub(crate) fn run_until(&mut self, until: u64) -> Result<(), Violation> {
        self.run_while(until, &mut |_| true)
    }

    /// Like `run_until`, but also ends if `goes_on` returns false between two events.
    pub(crate) fn run_while(
        &mut self,
        until: u64,
        goes_on: &mut dyn FnMut(&mut Self) -> bool,
    ) -> Result<(), Violation> {
        loop {
            while let Some((node, part)) = self.ready.pop_front() {
                self.take_turn(node, part);
            }
            if let Some(violation) = self.violation.take() {
                return Err(violation);
            }
            if self.phase == Phase::Done || !goes_on(self) {
                return Ok(());
            }
            let Some(event) = self.queue.pop(until) else { return Ok(()) };
            self.events += 1;
            self.steps.begin(self.now(), MemberId(0));
            self.message_storm.causes +=
                u64::from(matches!(event, Event::Up(..) | Event::Timer(..)));
            if !event.follows_output() {
                self.queue.depth = 0;
            }
            self.tell_elapsed();
            self.dispatch(event);
        }
    }

    /// Whether the event belongs to an earlier run of the member.
    fn is_stale(&self, node: usize, boot: u64) -> bool {
        self.nodes[node].boot != boot || !self.nodes[node].is_up()
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Strike(n) => self.inject_fault(n),
            Event::Planned(n) => self.begin_call(n),
            Event::Ends(node, boot, ending) => self.end(node, boot, ending),
            Event::Start(node) => self.start(node),
            Event::Disk(node, boot, operation) if !self.is_stale(node, boot) => {
                self.complete_on_disk(node, operation);
            }
            Event::HistoryRead(node, boot, read) if !self.is_stale(node, boot) => {
                self.complete_history_read(node, &read);
            }
            Event::Arrive(transit) => self.arrive(transit, None),
            Event::ArriveSnapshot(snapshot) => self.arrive(snapshot.0, Some(snapshot.1)),
            Event::Learn(node, boot, input) if !self.is_stale(node, boot) => {
                self.give_replica(node, input);
            }
            Event::Up(client, node, member, connection, message) => {
                self.arrive_up(client, node, member, connection, message);
            }
            Event::Down(node, client, connection, message) => {
                self.arrive_down(node, client, connection, message);
            }
            Event::Turn(node, boot, part) if !self.is_stale(node, boot) => {
                self.nodes[node].turns[part as usize].is_due = false;
                self.wake(node, part);
            }
            Event::Timer(node, boot, part) if !self.is_stale(node, boot) => {
                self.nodes[node].turns[part as usize].armed = 0;
                self.wake(node, part);
            }
            Event::Release(node, boot, part) if !self.is_stale(node, boot) => {
                self.release_inputs(node, part);
            }
            Event::Credit(node, boot, slow) if !self.is_stale(node, boot) => {
                self.return_credit(node, slow);
            }
            Event::Wake(client) => self.wake_client(client),
            Event::MemberChange(n) => self.begin_member_change(n),
            Event::AuthChange(n) => self.begin_order(n),
            Event::Removed(node, boot) if !self.is_stale(node, boot) => {
                self.give_replica(node, ReplicaInput::Removed);
            }
            Event::Lifecycle(node) => self.wake_lifecycle(node),
            Event::Exchange(node, run, exchange) => self.exchange(node, run, *exchange),
            Event::Operate(number) => self.operate(self.setup[number]),
            Event::FollowUp(node, follow_up) => self.run_follow_up(node, follow_up),
            Event::Tend => self.run_periodic_work(),
            Event::EtcdNews(node) => {
                self.perform(self.etcd.news(self.now(), node, &self.nodes[node]))
            }
            Event::Etcd => self.turn_etcd(),
            Event::AlterDigest(node) => self.alter_digest(node),
            Event::Backup(node, boot, event) => self.step_backup(node, boot, *event),
            Event::Upkeep => self.keep_up(),
            Event::Repeat(call, operation) => self.repeat(call, *operation),
            Event::Readmit(node, boot, waiter) if !self.is_stale(node, boot) => {
                self.readmit(node, waiter);
            }
            Event::GiveUp(call) => self.give_up(call),
            Event::Heal => self.heal(),
            Event::CheckLiveness => self.check_liveness(),
            // Events of an earlier run of the member.
            _ => {}
        }
    }

    /// The simulator's time, in nanoseconds.
    pub fn now(&self) -> u64 {
        self.queue.now()
    }

    /// The member that had the last turn.
    pub(crate) fn current(&self) -> MemberId {
        self.nodes[self.current].id()
    }

    /// Notes that one of a member's state machines is called: a panic or a hang then names the
    /// member.
    pub(crate) fn begin_step(&mut self, node: usize) {
        self.current = node;
        self.steps.begin(self.now(), self.current());
    }

    /// Passes an event to the observer.
    pub(crate) fn tell(&mut self, seen: &Observation) {
        if is_about_impostor(seen) {
            return;
        }
        if self.violation.is_none()
            && let Some(observer) = &mut self.observer
            && let Err(violation) = observer.observe(Time(self.queue.now()), seen)
        {
            self.report_unless_excused(violation);
        }
        if let Some((member, moment)) = Moment::of(seen) {
            self.aim(member, moment);
        }
    }

    /// Passes an event of a member's shell to the observer.
    pub(crate) fn tell_shell(&mut self, seen: &ShellObservation<'_>) {
        let Some(observer) = &mut self.observer else { return };
        if self.violation.is_none()
            && !is_inside_impostor(seen)
            && let Err(violation) = observer.observe_shell(Time(self.queue.now()), seen)
        {
            self.report_unless_excused(violation);
        }
    }

    /// Passes a member's note to the observer.
    pub(crate) fn tell_note(&mut self, member: MemberId, note: &Note) {
        self.tell_shell(&ShellObservation::Noted { member, note });
        let released = crate::released::noted(member, note).filter(|_| member != IMPOSTOR);
        released.inspect(|seen| self.tell(seen));
    }

    /// Ends the run with a violation found by the simulator itself, unless an exception excuses it.
    pub(crate) fn object(&mut self, verdict: Verdict, oracle: &'static str, what: String) {
        self.needs_remedy |= self.report_unless_excused(Violation { verdict, oracle, what });
    }

    /// Adds a line to the trace, if lines are wanted.
    pub(crate) fn note(&mut self, node: Option<usize>, text: impl FnOnce() -> String) {
        if self.trace.wants_lines() {
            self.trace.note(Line { at: self.queue.now(), node, text: text() });
        }
    }

    /// Adds a member's clock reading and drift to the trace.
    pub(crate) fn note_clock(&mut self, node: usize) {
        let now = self.queue.now();
        let clock = self.nodes[node].clock.clone();
        self.note(Some(node), || format!("= clock {} {:+}", clock.local(now).0, clock.drift_ppm()));
    }

    /// Opens a member on its disk. `known` are the members that `Start` has found.
    pub(crate) fn open(&mut self, node: usize, known: Vec<Peer>) {
        self.begin_step(node);
        self.nodes[node].disk.failing = None;
        self.nodes[node].log_changed_at = self.now();
        if std::mem::take(&mut self.nodes[node].is_heard) {
            self.reset_links(node);
        }
        let now = self.queue.now();
        self.nodes[node].config.etcd_members = self.etcd.known_to(now, node, self.nodes[node].id());
        let Node { config, boot, .. } = &mut self.nodes[node];
        config.rules_known = rules_known(&self.setup, node, config, *boot);
        config.knows_limits = knows_limits(&self.setup, node, config, *boot, now);
        // A release without limits is also older than these two settings.
        let is_newest = config.knows_limits && self.setup.contains(&Setup::Shipped {});
        config.expires_proposals = is_newest;
        config.reads_history_apart = is_newest;
        // With `--join`, all founders are already running, so the first one can campaign at once.
        let is_first = config.bootstrap.first().is_some_and(|first| first.id == config.member);
        config.stands_first = match self.join {
            Some(_) => is_first && !known.is_empty(),
            None => *boot == 0 && self.setup.contains(&Setup::StandsFirst { node: node as u64 }),
        };
        let opened = self.nodes[node].open(&self.factory, &self.setup, now);
        let member = self.nodes[node].id();
        let boot = self.nodes[node].boot;
        let claimed = self.nodes[node].config.member;
        self.note(Some(node), || format!("= start as {claimed}"));
        self.note_clock(node);
        match opened {
            Ok((log, stored)) => {
                self.nodes[node].conf_state_index.raise(stored.index);
                self.tell_opened(node);
                self.open_limiter(node);
                self.open_lifecycle(node, &log, known);
                self.tell(&Observation::Started { member, boot, log, stored });
                let has_etcd_members = !self.nodes[node].config.etcd_members.is_empty();
                self.tell_shell(&ShellObservation::EtcdKnown { member, has_etcd_members });
                self.tell_conf_state(node);
                self.wake_both(node);
            }
            Err(_) if self.restore_rows(node) => self.nodes[node].host.end(),
            Err(StorageFault { what, .. }) => {
                let what = format!("member {member} does not start: {what}");
                self.object(Verdict::Crash, "start", what);
            }
        }
    }

    /// The member loses power now, and is started again after `rest` nanoseconds.
    pub(crate) fn crash(&mut self, node: usize, rest: u64, why: Stop) {
        if !self.nodes[node].is_up() {
            return;
        }
        self.stop(node, why, false);
        let at = self.queue.now().saturating_add(rest);
        self.queue.push(at, Class::Fault, Event::Start(node));
    }

    /// Stops a member without scheduling its next start. With `is_heard`, the messages that it has
    /// in flight still arrive, until it starts again.
    pub(crate) fn stop(&mut self, node: usize, why: Stop, is_heard: bool) {
        if !self.nodes[node].is_up() {
            return;
        }
        self.note(Some(node), || format!("= stop {why:?}"));
        let member = self.nodes[node].id();
        self.past.entry(self.nodes[node].config.member).or_default().stopped_at = self.queue.now();
        self.twin_before_stop(node);
        self.nodes[node].lose_power();
        if self.nodes[node].disk.store.has_lost_batches {
            self.tell_shell(&ShellObservation::BatchesLost { member });
        }
        self.nodes[node].is_heard = is_heard;
        if !is_heard {
            self.reset_links(node);
        }
        self.break_clients(node);
        self.refuse_after_stop(node);
        self.tell(&Observation::Stopped { member, why });
    }

    /// Loses all messages on the way between a member and others.
    pub(crate) fn reset_links(&mut self, node: usize) {
        for other in 0..self.nodes.len() {
            self.network.reset(Place::Member(node), Place::Member(other));
            self.network.reset(Place::Member(other), Place::Member(node));
        }
    }

    /// The number of events so far, and the network, which has its own counters.
    pub(crate) fn counts(&self) -> (u64, &Network) {
        (self.events, &self.network)
    }

    /// Tells the state how many more responses each watch stream can take: one for each response
    /// that was passed on. `slow` selects the streams of slow clients, or the others.
    pub(crate) fn return_credit(&mut self, node: usize, slow: bool) {
        let credit = &mut self.nodes[node].credit[usize::from(slow)];
        for (stream, frames) in std::mem::take(credit) {
            let input = StateInput::StreamReady { stream: StreamId(stream), frames };
            self.give_state(node, input);
        }
    }
}
