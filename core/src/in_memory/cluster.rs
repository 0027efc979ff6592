//! Several in-memory members, the network between them, and their clock. Each member runs in a
//! `Shell`, which executes the outputs of its state machines.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use alloc::{format, vec};

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;

use super::{Disk, Outbox, Packet, Shell};
use crate::config::Peer;
use crate::error::{Refusal, StorageFault};
use crate::ids::{ClusterId, MemberId};
use crate::member::{Config, Replica, ReplicaInput, ReplicaOutput, State, StateInput, StateOutput};
use crate::time::{Duration, Time};
use crate::{Machine, Request, Response};

/// Opens a member, as [`Shell::open`] does.
pub type Open<R, S> = fn(&Config, Disk, Time) -> Result<Shell<R, S>, StorageFault>;

/// The most passes over all members at one instant of the clock. After that many, the members count
/// as stuck.
const TURNS_MAX: u32 = 10_000;

type Route = Box<dyn FnMut(&Packet) -> Option<Duration>>;

/// Members on a virtual clock, which jumps from one event to the next. The same calls always give
/// the same results. A method panics if it is given the ID of a member that was never started, or
/// if the members never become idle.
pub struct Cluster<R = Replica, S = State> {
    now: Time,
    open: Open<R, S>,
    /// Checks the invariants of a member that has no outputs left.
    check: fn(&Shell<R, S>),
    configs: BTreeMap<MemberId, Config>,
    running: BTreeMap<MemberId, Shell<R, S>>,
    crashed: BTreeMap<MemberId, Disk>,
    isolated: BTreeSet<MemberId>,
    route: Route,
    /// Packets in flight, by their time of arrival.
    network: BTreeMap<Time, Vec<Packet>>,
    /// The highest token or stream of any crashed member. A restart continues after it.
    calls: u64,
}

impl Cluster {
    /// Starts a new cluster of the members 1 to `size`. `adjust` may change each one's settings.
    /// Settings that a member refuses cause a panic, here and in [`start`](Cluster::start).
    pub fn new(size: u64, adjust: impl Fn(&mut Config)) -> Self {
        let check = |member: &Shell| {
            member.replica.check_invariants();
            member.state.check_invariants();
        };
        Self { check, ..Self::with_machines(size, adjust, Shell::open) }
    }
}

impl<R, S> Cluster<R, S>
where
    R: Machine<Input = ReplicaInput, Output = ReplicaOutput>,
    S: Machine<Input = StateInput, Output = StateOutput>,
{
    /// Like [`new`](Cluster::new), with other state machines, or with wrappers that observe the
    /// state machines.
    pub fn with_machines(size: u64, adjust: impl Fn(&mut Config), open: Open<R, S>) -> Self {
        let (now, configs, running, crashed, isolated, network, calls) = Default::default();
        let route = Box::new(|_: &Packet| Some(Duration::ZERO));
        let mut cluster = Self {
            now,
            open,
            check: |_| (),
            configs,
            running,
            crashed,
            isolated,
            route,
            network,
            calls,
        };
        let peer =
            |id| Peer { id, name: format!("m{id}"), peer_urls: vec![format!("http://m{id}:2380")] };
        let peers: Vec<Peer> = (1..=size).map(MemberId).map(peer).collect();
        for Peer { id, .. } in &peers {
            cluster.start(*id, |config| {
                config.bootstrap.clone_from(&peers);
                adjust(config);
            });
        }
        cluster
    }

    /// Starts a member on an empty disk. It waits until a request has added it to the cluster.
    pub fn start(&mut self, id: MemberId, adjust: impl FnOnce(&mut Config)) {
        let name = format!("m{id}");
        let client_urls = vec![format!("http://m{id}:2379")];
        let mut config =
            Config { member: id, cluster: ClusterId(1), name, client_urls, ..Config::default() };
        adjust(&mut config);
        self.configs.insert(id, config);
        *self.crash(id) = Disk::default();
        self.restart(id).expect("valid settings");
    }

    /// Stops a member at once, if it runs. Returns its disk, which a test may change.
    pub fn crash(&mut self, id: MemberId) -> &mut Disk {
        self.assert_known(id);
        if let Some(member) = self.running.remove(&id) {
            self.calls = self.calls.max(member.calls);
            self.crashed.insert(id, member.disk);
        }
        self.crashed.entry(id).or_default()
    }

    /// Opens a member from its disk. If it runs, it crashes first.
    pub fn restart(&mut self, id: MemberId) -> Result<(), StorageFault> {
        let disk = self.crash(id).clone();
        let open = self.open;
        let now = self.now;
        let config = self.config(id);
        // The IDs of proposals count up from this number, and must differ between runs.
        config.boot += 1 << 20;
        let mut member = open(config, disk, now)?;
        member.calls = self.calls;
        member.settle();
        self.running.insert(id, member);
        Ok(())
    }

    /// The settings of a member's next restart.
    pub fn config(&mut self, id: MemberId) -> &mut Config {
        self.configs.get_mut(&id).expect("a member that was started")
    }

    /// Loses all messages from and to a member.
    pub fn isolate(&mut self, id: MemberId) {
        self.assert_known(id);
        self.isolated.insert(id);
    }

    /// Shows each message to `route`, which returns its delay, or `None` to lose it.
    pub fn set_route(&mut self, route: impl FnMut(&Packet) -> Option<Duration> + 'static) {
        self.route = Box::new(route);
    }

    /// Ends all faults of the network: later messages arrive at once.
    pub fn heal(&mut self) {
        self.isolated.clear();
        self.set_route(|_| Some(Duration::ZERO));
    }

    /// The clock's time.
    pub fn now(&self) -> Time {
        self.now
    }

    /// All members but those that have crashed, by ID.
    pub fn members(&self) -> impl Iterator<Item = &Shell<R, S>> {
        self.running.values()
    }

    /// A member, which must not have crashed. Its inputs take effect when the clock advances.
    pub fn member(&mut self, id: MemberId) -> &mut Shell<R, S> {
        self.running.get_mut(&id).expect("a member that runs")
    }

    /// The member that leads in the newest term, if any member leads.
    pub fn leader(&self) -> Option<MemberId> {
        let roles = self.members().filter(|it| !it.has_stopped()).map(|it| it.view().facts().role);
        roles.filter(|role| role.is_leader).max_by_key(|role| role.term)?.leader
    }

    /// Lets time pass.
    pub fn advance(&mut self, span: Duration) {
        self.advance_until(span, |_| None::<()>);
    }

    /// Lets time pass until `poll` finds something, but for no longer than `limit`.
    pub fn advance_until<T>(
        &mut self,
        limit: Duration,
        mut poll: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<T> {
        let end = self.now + limit;
        let mut turns = 0;
        loop {
            self.settle();
            let found = poll(self);
            if found.is_some() || self.now >= end {
                return found;
            }
            let wake = self.members().filter_map(Shell::poll_timeout).min();
            let arrival = self.network.keys().next().copied();
            let next = wake.map(|wake| wake.at).into_iter().chain(arrival).fold(end, Time::min);
            turns = if next > self.now { 0 } else { turns + 1 };
            assert!(turns < TURNS_MAX, "{wake:?} stays due: a server would spin");
            self.now = self.now.max(next);
            for member in self.running.values_mut() {
                member.now = self.now;
                if member.poll_timeout().is_some_and(|wake| wake.at <= member.now) {
                    member.handle_timeout();
                }
            }
        }
    }

    /// Makes a request at a member, and lets time pass until it is answered.
    pub fn call(&mut self, id: MemberId, request: Request) -> Result<Response, Refusal> {
        let token = self.callee(id)?.request(request);
        self.await_answer(id, |outbox| outbox.responses.remove(&token))
    }

    /// Writes a key through a member.
    pub fn put(&mut self, id: MemberId, key: &str, value: &str) -> Result<(), Refusal> {
        let [key, value] = [key, value].map(|text| Bytes::copy_from_slice(text.as_bytes()));
        self.call(id, Request::Put(pb::PutRequest { key, value, ..Default::default() })).map(drop)
    }

    /// Reads a key linearizably: the value is that of the last acknowledged write, or a newer one.
    pub fn get(&mut self, id: MemberId, key: &str) -> Result<Option<Bytes>, Refusal> {
        let member = self.callee(id)?;
        if key.is_empty() {
            return Err(Refusal::EmptyKey);
        }
        let token = member.read();
        let view = self.await_answer(id, |outbox| outbox.reads.remove(&token))?;
        let found = view.kv().get(key.as_bytes()).map_err(|_| Refusal::Corrupt)?;
        Ok(found.map(|record| record.value))
    }

    /// Panics for an unknown ID, so that a fault that a test injects with a mistyped ID is not
    /// silently ignored.
    fn assert_known(&self, id: MemberId) {
        assert!(self.configs.contains_key(&id), "member {id} was never started");
    }

    fn callee(&mut self, id: MemberId) -> Result<&mut Shell<R, S>, Refusal> {
        self.assert_known(id);
        self.running.get_mut(&id).filter(|it| !it.has_stopped()).ok_or(Refusal::Stopped)
    }

    fn await_answer<T>(
        &mut self,
        id: MemberId,
        take: impl Fn(&mut Outbox) -> Option<Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        // A member that runs reports a timeout itself, long before this limit.
        let limit = 4 * self.config(id).request_timeout();
        let answer = self.advance_until(limit, |cluster| {
            let member = cluster.member(id);
            take(&mut member.outbox).or(member.has_stopped().then_some(Err(Refusal::Stopped)))
        });
        answer.unwrap_or(Err(Refusal::Stopped))
    }

    /// Executes outputs and delivers the packets that are due, until nothing is left to do.
    fn settle(&mut self) {
        for _ in 0..TURNS_MAX {
            let mut sent = Vec::new();
            for member in self.running.values_mut() {
                member.settle();
                assert!(member.outbox.view.is_some() || member.has_stopped(), "a view is missing");
                if !member.has_stopped() {
                    (self.check)(member);
                }
                sent.append(&mut member.outbox.packets);
            }
            if sent.is_empty() && !self.network.contains_key(&self.now) {
                return;
            }
            for packet in sent {
                match (self.route)(&packet) {
                    Some(delay) => self.network.entry(self.now + delay).or_default().push(packet),
                    None => self.report_transfer(&packet, false),
                }
            }
            for packet in self.network.remove(&self.now).into_iter().flatten() {
                let is_delivered = self.deliver(packet.clone());
                self.report_transfer(&packet, is_delivered);
            }
        }
        panic!("the members never stop talking at {}", self.now);
    }

    /// Returns whether the receiver has taken the packet.
    fn deliver(&mut self, Packet { from, to, message, snapshot }: Packet) -> bool {
        let is_cut = self.isolated.contains(&from) || self.isolated.contains(&to);
        let receiver = self.running.get_mut(&to).filter(|it| !is_cut && !it.has_stopped());
        let Some(receiver) = receiver else { return false };
        // Like a server's transport, this one tells a removed member why it is turned away.
        let is_removed = receiver.view().facts().removed.contains(&from);
        if is_removed {
            self.tell_replica(from, ReplicaInput::Removed);
        } else {
            receiver.deliver(from, message, snapshot);
        }
        !is_removed
    }

    fn report_transfer(&mut self, packet: &Packet, delivered: bool) {
        if packet.snapshot.is_some() {
            self.tell_replica(packet.from, ReplicaInput::SnapshotSent { to: packet.to, delivered });
        }
    }

    fn tell_replica(&mut self, id: MemberId, input: ReplicaInput) {
        if let Some(member) = self.running.get_mut(&id) {
            member.replica.handle(self.now, input);
        }
    }
}
