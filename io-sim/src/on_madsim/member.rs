//! One run of a member: a task that drives both state machines until the member loses power.
//!
//! ```text
//!   arrivals --take--> inboxes --turn--> machines --outputs, in order--> disk, network, clients
//!                         ^                                               |
//!                         `------------ disk and timers, when due --------'
//! ```
//!
//! Invariants:
//! - dropping the task loses unsynced data, too: madsim kills by dropping tasks;
//! - nothing awaits within a turn, so a power failure comes between turns, or between two outputs
//!   if it is planned.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use madsim::net::{Endpoint, NetSim};
use quorate_core::Machine;
use quorate_core::ids::{MemberId, StreamId, Token};
use quorate_core::member::{Replica, ReplicaInput, State, StateInput};
use quorate_core::time::{Time, Wake};
use quorate_proto::etcdserverpb as pb;
use tokio::sync::{mpsc, oneshot};

use super::host::{ObserverHandle, Opened, SharedHost, now};
use super::wire::{ARRIVALS_MAX, Answer, Arrival, Ask, listen};
use crate::world::disk::DiskOperation;
use crate::world::observe::{CallId, Observation, Operation, Stop, Verdict, Violation};
use crate::world::proposals::Proposals;
use crate::world::turns::{ConfStateIndex, PlannedCrash, TURN_INPUTS_MAX, has_room};

/// Maximum number of arrivals processed at once.
const ARRIVALS_AT_ONCE_MAX: usize = 256;

/// The parameters with which a madsim node runs a member.
#[derive(Clone)]
pub(super) struct MemberSetup {
    pub(super) host: SharedHost,
    /// Address of each member for the other members.
    pub(super) peers: Arc<BTreeMap<MemberId, SocketAddr>>,
    pub(super) observer: ObserverHandle,
}

/// A client's call that is not answered yet.
pub(super) struct Waiting {
    pub(super) call: CallId,
    pub(super) reply: oneshot::Sender<Answer>,
    /// The read to execute once a view is available.
    pub(super) read: Option<Reading>,
}

/// A read from a view.
pub(super) enum Reading {
    Keys(Operation),
    Members,
}

/// A member from its start until it loses power.
pub(super) struct Member {
    pub(super) id: MemberId,
    pub(super) host: SharedHost,
    pub(super) peers: Arc<BTreeMap<MemberId, SocketAddr>>,
    pub(super) observer: ObserverHandle,
    run: u64,
    pub(super) endpoint: Endpoint,
    pub(super) replica: Replica,
    pub(super) state: State,
    pub(super) replica_inbox: VecDeque<ReplicaInput>,
    pub(super) state_inbox: VecDeque<StateInput>,
    /// Time until which the state machine is busy.
    state_rests_until: u64,
    /// Times at which the current disk operations complete.
    pub(super) due: BTreeMap<DiskOperation, u64>,
    /// Outgoing snapshots, and the times after which they count as lost.
    pub(super) snapshots: BTreeMap<MemberId, u64>,
    pub(super) calls: BTreeMap<Token, Waiting>,
    pub(super) streams: BTreeMap<StreamId, mpsc::Sender<pb::WatchResponse>>,
    last_number: u64,
    /// Matches proposals to the calls that they carry.
    pub(super) proposals: Proposals,
    pub(super) conf_state_index: ConfStateIndex,
}

impl Drop for Member {
    fn drop(&mut self) {
        self.host.lock().lose_power(self.run, Stop::Crash);
    }
}

/// Runs a member until it loses power or stops by itself.
pub(super) async fn run(post: MemberSetup) {
    let (sender, mut arrivals) = mpsc::channel(ARRIVALS_MAX);
    // madsim restarts a running node without closing its ports.
    NetSim::current().reset_node(madsim::plugin::node());
    let endpoint = listen(&sender).await.expect("a member's ports are free when it starts");
    let Some(mut member) = Member::open(post, endpoint) else { return };
    loop {
        if let Err(ending) = member.settle() {
            return member.stop(ending);
        }
        let rest = Duration::from_nanos(member.next_instant().saturating_sub(now()));
        let first = tokio::select! {
            biased;
            arrival = arrivals.recv() => arrival,
            () = madsim::time::sleep(rest) => None,
        };
        let more = std::iter::from_fn(|| arrivals.try_recv().ok());
        for arrival in first.into_iter().chain(more.take(ARRIVALS_AT_ONCE_MAX)) {
            if let Err(ending) = member.take(arrival) {
                return member.stop(ending);
            }
        }
    }
}

/// The reason for which a run ends by itself.
pub(super) enum Ending {
    /// A planned power failure, with its duration.
    Crash(u64),
    /// An injected storage fault, with the downtime.
    Halt(String, u64),
    /// The member was removed from the cluster.
    Removed,
    /// A violation.
    Wrong(Violation),
}

impl Member {
    fn open(post: MemberSetup, endpoint: Endpoint) -> Option<Self> {
        let MemberSetup { host, peers, observer } = post;
        let opened = host.lock().open(now());
        let id = host.lock().id();
        let Opened { replica, state, log, stored, run } = match opened {
            Ok(opened) => opened,
            Err(fault) => {
                let what = format!("member {id} does not start: {}", fault.what);
                observer.object(Violation { verdict: Verdict::Crash, oracle: "start", what });
                return None;
            }
        };
        let mut conf_state_index = ConfStateIndex::default();
        conf_state_index.raise(stored.index);
        observer.tell(|| Observation::Started { member: id, boot: run - 1, log, stored });
        Some(Self {
            id,
            host,
            peers,
            observer,
            run,
            endpoint,
            replica,
            state,
            replica_inbox: VecDeque::new(),
            state_inbox: VecDeque::new(),
            state_rests_until: 0,
            due: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            calls: BTreeMap::new(),
            streams: BTreeMap::new(),
            last_number: 0,
            proposals: Proposals::default(),
            conf_state_index,
        })
    }

    /// Ends the run. Dropping the member does the rest.
    fn stop(self, ending: Ending) {
        let (why, rest) = match ending {
            Ending::Crash(rest) => (Stop::Crash, Some(rest)),
            Ending::Halt(what, rest) => (Stop::Halt(what), Some(rest)),
            Ending::Removed => (Stop::Removed, None),
            Ending::Wrong(violation) => {
                let what = violation.what.clone();
                self.observer.object(violation);
                (Stop::Halt(what), None)
            }
        };
        let mut host = self.host.lock();
        host.lose_power(self.run, why);
        host.resting = rest;
    }

    /// A number that no other call or stream of this run has.
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn give_replica(&mut self, input: ReplicaInput) {
        if has_room(self.replica_inbox.len(), &input) {
            self.replica_inbox.push_back(input);
        }
    }

    pub(super) fn give_state(&mut self, input: StateInput) {
        self.state_inbox.push_back(input);
    }

    /// Processes everything that is due now.
    fn settle(&mut self) -> Result<(), Ending> {
        self.settle_disk()?;
        let requests = std::mem::take(&mut self.host.lock().requests);
        self.replica_inbox.extend(requests);
        self.forget_snapshots();
        let mut is_first = true;
        while self.turn_replica(is_first)? | self.turn_state(is_first)? {
            is_first = false;
        }
        Ok(())
    }

    /// Returns false if there was nothing to do. Timers that are due count only once, because the
    /// time does not advance here.
    fn turn_replica(&mut self, is_first: bool) -> Result<bool, Ending> {
        let local = self.host.lock().local(now());
        let is_due = is_first && is_over(self.replica.poll_timeout(), local);
        if self.replica_inbox.is_empty() && !is_due {
            return Ok(false);
        }
        for _ in 0..TURN_INPUTS_MAX {
            let Some(input) = self.replica_inbox.pop_front() else { break };
            self.conf_state_index.follow(&input);
            self.replica.handle(local, input);
        }
        if is_due {
            self.replica.handle_timeout(local);
        }
        while let Some(output) = self.replica.poll_output() {
            self.survive()?;
            self.execute_replica(output)?;
        }
        if let Some(index) = self.conf_state_index.take_news() {
            let member = self.id;
            let conf_state = self.replica.conf_state();
            self.observer.tell(|| Observation::ConfState { member, index, conf_state });
        }
        Ok(true)
    }

    fn turn_state(&mut self, is_first: bool) -> Result<bool, Ending> {
        let now = now();
        let (local, lag) = {
            let host = self.host.lock();
            (host.local(now), host.lag)
        };
        let is_due = is_first && is_over(self.state.poll_timeout(), local);
        if now < self.state_rests_until || (self.state_inbox.is_empty() && !is_due) {
            return Ok(false);
        }
        for _ in 0..TURN_INPUTS_MAX {
            let Some(input) = self.state_inbox.pop_front() else { break };
            if let StateInput::Request { token, request, .. } = &input
                && let Some(waiting) = self.calls.get(token)
            {
                self.proposals.note(waiting.call, request.clone());
            }
            self.state.handle(local, input);
        }
        if is_due {
            self.state.handle_timeout(local);
        }
        while let Some(output) = self.state.poll_output() {
            self.survive()?;
            self.execute_state(output)?;
        }
        if now < lag.1 {
            self.state_rests_until = now + lag.0;
        }
        Ok(true)
    }

    /// Counts an output. Returns an error if the planned power failure comes now.
    fn survive(&mut self) -> Result<(), Ending> {
        let rest = self.host.lock().planned_crash.as_mut().and_then(PlannedCrash::count_output);
        rest.map_or(Ok(()), |rest| Err(Ending::Crash(rest)))
    }

    /// The time of the next action, if nothing arrives earlier.
    fn next_instant(&self) -> u64 {
        let host = self.host.lock();
        let wakes = [self.replica.poll_timeout(), self.state.poll_timeout()];
        let wakes = wakes.into_iter().flatten().map(|wake| host.clock.world(wake.at));

        let rest = (!self.state_inbox.is_empty()).then_some(self.state_rests_until);
        let others = self.due.values().chain(self.snapshots.values()).copied().chain(rest);
        wakes.chain(others).min().unwrap_or(now() + 1_000_000_000)
    }

    fn take(&mut self, arrival: Arrival) -> Result<(), Ending> {
        match arrival {
            Arrival::Packet(packet) => self.take_packet(packet),
            Arrival::Ask(ask, reply) => self.take_ask(ask, reply)?,
            Arrival::Opened(frame_bytes_max, frames, reply) => {
                let stream = StreamId(self.next_number());
                if reply.send(stream).is_ok() {
                    self.streams.insert(stream, frames);
                    self.give_state(StateInput::StreamOpened { stream, frame_bytes_max });
                }
            }
            Arrival::Request(stream, message) => {
                let who = Ok(<_>::default());
                self.give_state(StateInput::StreamMessage { stream, who, message });
            }
            Arrival::Passed(stream) => {
                self.give_state(StateInput::StreamReady { stream, frames: 1 });
            }
            Arrival::Closed(stream) => {
                self.streams.remove(&stream);
                self.give_state(StateInput::StreamClosed { stream });
            }
        }
        Ok(())
    }

    fn take_ask(&mut self, ask: Ask, reply: oneshot::Sender<Answer>) -> Result<(), Ending> {
        let (call, read, is_now) = match ask {
            Ask::Call(call, operation) => match (operation.is_serializable(), operation) {
                (Some(is_now), operation) => (call, Reading::Keys(operation), is_now),
                (None, Operation::Request(request)) => {
                    let token = Token(self.next_number());
                    self.calls.insert(token, Waiting { call, reply, read: None });
                    let who = Ok(<_>::default());
                    self.give_state(StateInput::Request { token, who, request });
                    return Ok(());
                }
                (None, Operation::Range(_)) => return Ok(()),
            },
            Ask::Members { is_linearizable } => (CallId(0), Reading::Members, !is_linearizable),
            Ask::Status => {
                self.tell_status(reply);
                return Ok(());
            }
            // A stream is not a call.
            Ask::Watch { .. } => return Ok(()),
        };
        let token = Token(self.next_number());
        self.calls.insert(token, Waiting { call, reply, read: Some(read) });
        let view = self.host.lock().view.clone();
        match view {
            Some(view) if view.facts().suffices(is_now) => return self.read(token, &view),
            // A member without a view cannot answer yet.
            None if is_now => {
                self.calls.remove(&token);
            }
            _ => self.give_state(StateInput::Read { token }),
        }
        Ok(())
    }
}

fn is_over(wake: Option<Wake>, local: Time) -> bool {
    wake.is_some_and(|wake| wake.at <= local)
}
