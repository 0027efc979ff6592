//! Clients: they make calls, watch keys, renew leases, and time out.
//!
//! ```text
//!   worker   makes its calls one by one, the last worker up to eight at once
//!   watcher  follows some keys on a stream, and resumes at another member after a failure
//!   lease client   renews one lease; in some runs it also takes locks
//! ```
//!
//! The last clients are the operator (`operator.rs`) and, if there are users, the auth admin.
//!
//! Invariants: a call has one outcome; a retry is a new call with a new value, unless the call was
//! sent away; a watcher resumes at the revision after the last one that it received completely.

mod admission;
mod calls;
mod compose;
mod extreme;
mod gateway;
mod locker;
mod redirects;
pub(crate) mod request;
mod settings;
pub(crate) mod watcher;
pub(crate) mod worker;

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quorate_core::error::Refusal;
use quorate_core::history::ReadError;
use quorate_core::ids::{MemberId, StreamId, Token};
use quorate_core::member::{Call, StateInput};
use quorate_core::redirects::Attempt;
use quorate_core::txn::check_encoded_txn;
use quorate_core::{Request, View};
use quorate_proto::etcdserverpb as pb;

use super::plan::{Plan, Setup, Shape};
use crate::world::driver::{Event, MILLISECOND, World};
use crate::world::factory::Factory;
use crate::world::faults::beside_etcd::Etcd;
use crate::world::network::{Fate, Place};
use crate::world::observe::{
    CallId, ClientId, Observation, Observer, Operation, Outcome, ShownCredential,
};
use crate::world::operations::auth_admin::{AuthAdmin, check_read};
use crate::world::operations::operator::Operator;
use crate::world::queue::Class;
use crate::world::rng::{Purpose, Rng};
pub(crate) use admission::Waiter;
use locker::Locker;
pub(crate) use watcher::Watcher;
pub(crate) use worker::{LeaseClient, Worker};

/// Maximum size of an encoded watch frame, in bytes.
const FRAME_BYTES_MAX: usize = 1_500_000;

/// From a client to a member.
pub(crate) enum ToMember {
    /// A call.
    Call(CallId, Operation),
    /// A new watch stream, with its maximum frame size.
    Open(StreamId, usize),
    /// A message on a stream.
    Watch(StreamId, pb::WatchRequest),
    /// The end of a stream.
    Close(StreamId),
}

impl ToMember {
    /// The kind of call that this message begins, by which a member decides whether it serves it.
    fn kind(&self) -> Option<Call> {
        Some(match self {
            Self::Call(_, Operation::Range(_)) => Call::Range,
            Self::Call(_, Operation::Request(request)) => match request {
                Request::Auth(auth) if auth.authenticate.is_some() => Call::Authenticate,
                Request::LeaseTimeToLive(_) => Call::LeaseTimeToLive,
                _ => Call::Other,
            },
            Self::Open(..) => Call::Watch,
            Self::Watch(..) | Self::Close(_) => return None,
        })
    }
}

/// From a member to a client.
pub(crate) enum ToClient {
    /// The outcome of a call.
    Answer(CallId, Outcome),
    /// The call had no effect, and should be repeated.
    SentAway(CallId, Box<Operation>),
    /// A watch frame.
    Frame { stream: StreamId, frame: pb::WatchResponse },
    /// A stream broke.
    Broken(StreamId),
}

/// A call without an outcome.
pub(crate) struct OpenCall {
    pub(crate) client: usize,
    pub(crate) node: usize,
    /// The purpose of the call, which decides what happens with the answer.
    pub(crate) purpose: CallPurpose,
    /// A read that waits for its view.
    read: Option<Operation>,
    /// The revision of a physical compaction.
    pub(crate) compacts: Option<i64>,
    /// The client's credential.
    pub(crate) shown: ShownCredential,
    attempts: redirects::Attempts,
    /// How its member saw it, while that member may still end it.
    admitted: Option<Attempt>,
}

/// The purpose of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallPurpose {
    /// A call of the plan, and the number of earlier attempts.
    Planned(usize, u32),
    /// The last put on a key, after the faults ended.
    FinalWrite(u64),
    /// Grant or renewal of a lease client's lease.
    Lease,
    /// A step towards a lease client's lock.
    Lock,
    /// A membership change of the operator.
    MemberChange,
    /// A change by the auth admin.
    AuthChange,
    /// A login for a worker's token.
    LogIn,
    /// Regular work of the operator, which repeats it.
    Upkeep,
    /// A request of the operator after the faults.
    Last(usize),
    /// A call in the calm at the end of the run.
    Calm,
}

/// A watch stream that its client considers open.
pub(crate) struct Stream {
    client: usize,
    node: usize,
    /// The connections that carry it, once a message was sent. It ends with them.
    up: Option<u32>,
    down: Option<u32>,
    /// A message was lost, so no later one may arrive.
    is_broken: bool,
    /// As for a call.
    admitted: Option<Attempt>,
    /// `None` unless it comes through the gateway.
    followed: Option<gateway::FollowedWatches>,
}

/// All clients, numbered: workers, watchers, lease clients, the operator, and the auth admin if
/// there are users.
pub(crate) struct Clients {
    pub(crate) workers: Vec<Worker>,
    pub(crate) watchers: Vec<Watcher>,
    pub(crate) lease_clients: Vec<LeaseClient>,
    pub(crate) operator: Operator,
    pub(crate) auth_admin: AuthAdmin,
    has_auth_admin: bool,
    pub(crate) rng: Vec<Rng>,
    pub(crate) calls: BTreeMap<CallId, OpenCall>,
    pub(crate) streams: BTreeMap<StreamId, Stream>,
    pub(crate) last_call: u64,
    last_stream: u64,
    pub(crate) slow_credit: u64,
    /// Number of calls that got an answer.
    pub(crate) answered: u64,
    /// The revision of the last put on each key.
    pub(crate) final_writes: BTreeMap<u64, i64>,
    /// Leases that may outlive the run.
    pub(crate) long_leases: BTreeSet<i64>,
    /// Members for which a client has asked to raise the alarm CORRUPT.
    pub(crate) alarmed: BTreeSet<u64>,
    /// The calls that the process on each machine has sent away.
    screens: BTreeMap<usize, redirects::RedirectState>,
    /// The limiter of the process on each machine that has one.
    admissions: BTreeMap<usize, admission::Admissions>,
}

impl Clients {
    pub(crate) fn new(plan: &Plan, setup: &[Setup]) -> Self {
        let seed = plan.seed;
        let shape = &plan.shape;
        let fault_profile = &plan.fault_profile;
        let workers = shape.workers as usize;
        let watchers = shape.watchers as usize;
        let lease_clients = shape.keepers as usize;
        let total = workers + watchers + lease_clients + 1;
        let has_auth_admin = shape.users > 0;
        let mut rng: Vec<_> = (0..total + usize::from(has_auth_admin))
            .map(|n| Rng::new(seed, Purpose::Choice, n as u64))
            .collect();
        let watchers = rng[workers..workers + watchers]
            .iter_mut()
            .enumerate()
            .map(|(n, rng)| Watcher::new(rng, n, shape))
            .collect();
        let lease_clients = rng[total - 1 - lease_clients..total - 1]
            .iter_mut()
            .enumerate()
            .map(|(n, rng)| LeaseClient::new(rng, n, shape).with_locker(Locker::new(setup, n)))
            .collect();
        let new_worker = |n| Worker::new(n, shape).beside_etcd(Etcd::new(plan, setup).takes_part());
        Self {
            workers: (0..workers).map(new_worker).collect(),
            watchers,
            lease_clients,
            operator: Operator::new(plan, setup),
            auth_admin: AuthAdmin::default(),
            has_auth_admin,
            rng,
            calls: BTreeMap::new(),
            streams: BTreeMap::new(),
            last_call: 0,
            last_stream: 0,
            slow_credit: fault_profile.credit_ms * MILLISECOND,
            answered: 0,
            final_writes: BTreeMap::new(),
            long_leases: BTreeSet::new(),
            alarmed: BTreeSet::new(),
            screens: BTreeMap::new(),
            admissions: BTreeMap::new(),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.rng.len()
    }

    /// Clients that act without planned calls.
    pub(crate) fn restless(&self) -> std::ops::Range<usize> {
        self.workers.len()..self.rng.len()
    }

    fn watcher_of(&self, client: usize) -> Option<usize> {
        let number = client.checked_sub(self.workers.len())?;
        (number < self.watchers.len()).then_some(number)
    }

    fn lease_client_of(&self, client: usize) -> Option<usize> {
        let number = client.checked_sub(self.workers.len() + self.watchers.len())?;
        (number < self.lease_clients.len()).then_some(number)
    }

    /// The operator's number.
    pub(crate) fn operator_number(&self) -> usize {
        self.rng.len() - 1 - usize::from(self.has_auth_admin)
    }

    /// The auth admin's number.
    pub(crate) fn auth_admin_number(&self) -> Option<usize> {
        self.has_auth_admin.then(|| self.rng.len() - 1)
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    pub(crate) fn wake_client(&mut self, client: usize) {
        if let Some(watcher) = self.clients.watcher_of(client) {
            self.wake_watcher(client, watcher);
        } else if let Some(lease_client) = self.clients.lease_client_of(client) {
            self.wake_lease_client(client, lease_client);
        } else if client == self.clients.operator_number() {
            self.wake_operator();
        } else if Some(client) == self.clients.auth_admin_number() {
            self.go_on_ordering();
        } else {
            self.go_on(client);
        }
    }

    /// The next machine that runs a member.
    pub(crate) fn next_node(&self, node: usize) -> usize {
        let count = self.nodes.len();
        let mut others = (1..=count).map(|n| (node + n) % count);
        others.find(|&n| self.nodes[n].is_member()).unwrap_or(node)
    }

    /// Sends the message that `event` makes for a connection. Returns that connection, or `None` if
    /// the message is lost.
    fn transmit(
        &mut self,
        from: Place,
        to: Place,
        event: impl FnOnce(u32) -> Event,
    ) -> Option<u32> {
        let Fate::Arrives { at, connection, .. } = self.network.send(self.now(), from, to, 1)
        else {
            return None;
        };
        self.queue.push(at, Class::Network, event(connection));
        Some(connection)
    }

    fn send_up(&mut self, client: usize, node: usize, message: ToMember) -> Option<u32> {
        let member = self.nodes[node].id();
        let event = |connection| Event::Up(client, node, member, connection, message);
        self.transmit(Place::Client(client), Place::Member(node), event)
    }

    fn send_down(&mut self, node: usize, client: usize, message: ToClient) -> Option<u32> {
        let event = |connection| Event::Down(node, client, connection, message);
        self.transmit(Place::Member(node), Place::Client(client), event)
    }

    /// Sends a client's message on its stream. A lost message ends the stream.
    fn send_up_stream(&mut self, stream: StreamId, message: ToMember) {
        let Some(open) = self.clients.streams.get(&stream).filter(|open| !open.is_broken) else {
            return;
        };
        let client = open.client;
        let node = open.node;
        let before = open.up;
        let sent = self.send_up(client, node, message);
        if let Some(open) = self.clients.streams.get_mut(&stream) {
            open.up = sent;
        }
        let has_connection_changed = before.is_some() && before != sent;
        if sent.is_none() || has_connection_changed {
            self.break_stream(stream);
        }
    }

    pub(crate) fn arrive_up(
        &mut self,
        client: usize,
        node: usize,
        member: MemberId,
        over: u32,
        message: ToMember,
    ) {
        let a = Place::Client(client);
        let b = Place::Member(node);
        if !self.network.arrive(a, b, over) {
            match message {
                ToMember::Open(stream, _) | ToMember::Watch(stream, _) => self.break_stream(stream),
                ToMember::Close(stream) => self.close_at_member(node, stream),
                ToMember::Call(..) => {}
            }
            return;
        }
        // Production serves no client before it has a leader. So no connection is older than the ID
        // that a machine gets by `--join`.
        if !self.nodes[node].serves_clients() || self.nodes[node].id() != member {
            return self.turn_down(node, client, &message, Outcome::Unknown);
        }
        if let Some(message) = self.screen(client, node, message) {
            self.let_in(client, node, message);
        }
    }

    fn let_in(&mut self, client: usize, node: usize, message: ToMember) {
        if let (Some(view), Some(kind)) = (&self.nodes[node].view, message.kind())
            && let Err(refusal) = view.facts().check_call(kind)
        {
            self.count_fired(if refusal == Refusal::Corrupt {
                "refused-fenced"
            } else {
                "refused-learner"
            });
            return self.turn_down(node, client, &message, Outcome::Refused(refusal));
        }
        if let ToMember::Call(call, Operation::Request(Request::Txn(txn))) = &message
            && let ops_max = self.nodes[node].config.txn_ops_max
            && let Err(refusal) = check_encoded_txn(&txn.encode_to_vec(), ops_max)
        {
            return self.answer(node, *call, Outcome::Refused(refusal));
        }
        match message {
            ToMember::Call(call, operation) => self.admit_call(client, node, call, operation),
            other => self.serve(client, node, other),
        }
    }

    fn serve(&mut self, client: usize, node: usize, message: ToMember) {
        match message {
            ToMember::Call(call, operation) if operation.is_serializable().is_some() => {
                self.take_read(node, call, &operation);
            }
            ToMember::Call(_, Operation::Range(_)) => {}
            ToMember::Call(call, Operation::Request(request)) => {
                self.tell_password(node, &request);
                let view = self.nodes[node].view.clone();
                match self.identify(node, call, view.as_ref()) {
                    Some(who) => {
                        let token = Token(call.0);
                        self.tell_deadline(node, call);
                        self.give_state(node, StateInput::Request { token, who, request });
                    }
                    None => self.answer(node, call, Outcome::Unknown),
                }
            }
            // Messages of a broken stream are ignored.
            ToMember::Watch(stream, _) | ToMember::Open(stream, _) if !self.is_whole(stream) => {}
            ToMember::Open(stream, frame_bytes_max) => {
                self.give_state(node, StateInput::StreamOpened { stream, frame_bytes_max });
            }
            ToMember::Watch(stream, message) => self.admit_message(client, node, stream, message),
            ToMember::Close(stream) => self.close_at_member(node, stream),
        }
    }

    /// Ends a call with this outcome, or breaks a stream.
    fn turn_down(&mut self, node: usize, client: usize, message: &ToMember, outcome: Outcome) {
        match message {
            ToMember::Call(call, _) => {
                self.send_down(node, client, ToClient::Answer(*call, outcome));
            }
            ToMember::Open(stream, _) | ToMember::Watch(stream, _) => self.break_stream(*stream),
            ToMember::Close(_) => {}
        }
    }

    fn is_whole(&self, stream: StreamId) -> bool {
        self.clients.streams.get(&stream).is_some_and(|open| !open.is_broken)
    }

    /// Before its first view, a member refuses reads that need no barrier.
    fn take_read(&mut self, node: usize, call: CallId, operation: &Operation) {
        let is_serializable = operation.is_serializable() != Some(false);
        let view = self.nodes[node].view.clone();
        let refusal = view.as_ref().and_then(|view| view.facts().check_full_service().err());
        match (view, refusal) {
            (Some(view), _) if view.facts().suffices(is_serializable) => {
                self.read(node, call, &view)
            }
            (_, Some(refusal)) => self.answer(node, call, Outcome::Refused(refusal)),
            (None, _) if is_serializable => {}
            _ => self.give_state(node, StateInput::Read { token: Token(call.0) }),
        }
    }

    pub(crate) fn read(&mut self, node: usize, call: CallId, view: &View) {
        let read = self.clients.calls.get(&call).and_then(|open| open.read.clone());
        let Some(read) = read else { return };
        let Some(who) = self.identify(node, call, Some(view)) else {
            return self.answer(node, call, Outcome::Unknown);
        };
        let checked = who.and_then(|who| check_read(view, &who, &read));
        let outcome =
            checked.map_err(ReadError::Refused).and_then(|()| read.read(&*self.factory, view));
        match outcome {
            Ok(outcome) => self.answer(node, call, outcome),
            Err(ReadError::Refused(refusal)) => self.answer(node, call, Outcome::Refused(refusal)),
            Err(ReadError::Fault(fault)) => self.halt(node, fault.what),
        }
    }

    /// Sends an answer, if the client still waits for it.
    pub(crate) fn answer(&mut self, node: usize, call: CallId, outcome: Outcome) {
        self.finish_call(node, call, &outcome);
        if let Some(open) = self.clients.calls.get(&call) {
            let client = open.client;
            self.send_down(node, client, ToClient::Answer(call, outcome));
        }
    }

    /// Sends a frame. A lost frame ends the stream, because the order must hold.
    pub(crate) fn pass_on(&mut self, node: usize, stream: StreamId, message: ToClient) {
        let Some(open) = self.clients.streams.get(&stream) else { return };
        let client = open.client;
        let is_broken = open.is_broken;
        self.owe_credit(node, client, stream);
        if is_broken {
            return;
        }
        let sent = self.send_down(node, client, message);
        let Some(open) = self.clients.streams.get_mut(&stream) else { return };
        let is_whole = sent.is_some() && open.down.is_none_or(|old| Some(old) == sent);
        open.down = sent;
        if !is_whole {
            self.break_stream(stream);
        }
    }

    fn owe_credit(&mut self, node: usize, client: usize, stream: StreamId) {
        let watcher = self.clients.watcher_of(client).map(|n| &self.clients.watchers[n]);
        let is_slow = watcher.is_some_and(|watcher| watcher.is_slow);
        let rest = if is_slow { self.clients.slow_credit } else { 0 };
        let member = &mut self.nodes[node];
        let credit = &mut member.credit[usize::from(is_slow)];
        if credit.is_empty() {
            let event = Event::Credit(node, member.boot, is_slow);
            self.queue.push(self.queue.now() + rest.max(MILLISECOND), Class::Client, event);
        }
        match credit.iter_mut().find(|(owed, _)| *owed == stream.0) {
            Some((_, frames)) => *frames += 1,
            None => credit.push((stream.0, 1)),
        }
    }

    /// Both ends learn, one after the other, that the stream is broken.
    fn break_stream(&mut self, stream: StreamId) {
        let Some(open) = self.clients.streams.get_mut(&stream) else { return };
        if std::mem::replace(&mut open.is_broken, true) {
            return;
        }
        let node = open.node;
        let client = open.client;
        let rest = self.clients.rng[client].between(1, 500) * MILLISECOND;
        let event = Event::Down(node, client, u32::MAX, ToClient::Broken(stream));
        self.queue.push(self.now() + rest, Class::Network, event);
        self.close_at_member(node, stream);
    }

    /// A member learns that the connection of a stream has ended.
    fn close_at_member(&mut self, node: usize, stream: StreamId) {
        self.finish_watches(node, stream);
        if self.nodes[node].is_up() {
            self.give_state(node, StateInput::StreamClosed { stream });
        }
    }

    /// A member stopped: its clients' connections break.
    pub(crate) fn break_clients(&mut self, node: usize) {
        self.clients.screens.remove(&node);
        self.clients.admissions.remove(&node);
        self.break_streams(node);
        let on_it = |open: &(&CallId, &OpenCall)| open.1.node == node;
        let calls: Vec<_> = self.clients.calls.iter().filter(on_it).map(|c| *c.0).collect();
        for call in calls {
            self.answer(node, call, Outcome::Unknown);
        }
    }

    /// Cuts all clients off from a member for good.
    pub(crate) fn lose_clients(&mut self, node: usize) {
        for client in 0..self.clients.count() {
            self.network.cut(Place::Client(client), Place::Member(node), u64::MAX);
            self.network.cut(Place::Member(node), Place::Client(client), u64::MAX);
        }
        self.break_streams(node);
    }

    fn break_streams(&mut self, node: usize) {
        let on_it = |open: &(&StreamId, &Stream)| open.1.node == node;
        let streams: Vec<_> = self.clients.streams.iter().filter(on_it).map(|s| *s.0).collect();
        for stream in streams {
            self.break_stream(stream);
        }
    }

    pub(crate) fn arrive_down(&mut self, node: usize, client: usize, over: u32, down: ToClient) {
        let a = Place::Member(node);
        let b = Place::Client(client);
        let is_here = over == u32::MAX || self.network.arrive(a, b, over);
        match down {
            ToClient::Answer(call, outcome) if is_here => self.conclude(call, outcome),
            ToClient::SentAway(call, operation) if is_here => {
                self.pause_before_repeat(call, operation)
            }
            ToClient::Answer(..) | ToClient::SentAway(..) => {}
            ToClient::Frame { stream, .. } if !is_here => self.break_stream(stream),
            ToClient::Frame { stream, frame } if self.is_whole(stream) => {
                self.take_frame(client, stream, frame)
            }
            ToClient::Frame { .. } => {}
            ToClient::Broken(stream) => self.stream_broke(client, stream),
        }
    }
}
