//! Workers, lease clients and watchers: the clients of `world`, each as a task.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use madsim::net::{Endpoint, Receiver, Sender};
use madsim::task::spawn;
use madsim::time::sleep;
use quorate_core::Response;
use quorate_core::ids::{MemberId, StreamId};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::Semaphore;

use super::{Phase, Trial};
use crate::on_madsim::client::ask_once;
use crate::on_madsim::host::now;
use crate::on_madsim::wire::{Answer, Ask};
use crate::world::client::request::final_write;
use crate::world::client::watcher::{NextStep, Watcher, cancel};
use crate::world::client::worker::{LeaseClient, TRIES_MAX, Worker, is_worth_a_retry};
use crate::world::driver::MILLISECOND;
use crate::world::observe::{CallId, ClientId, Observation, Operation, Outcome};
use crate::world::plan::{ClientCall, TimedCall};
use crate::world::rng::{Purpose, Rng};

/// Timeout of a call, in seconds. Each value is equally likely.
const TIMEOUT_S: [u64; 3] = [1, 3, 8];
/// Interval at which an idle worker checks for work.
const IDLE: Duration = Duration::from_millis(50);

/// Starts all clients, numbered: workers, watchers, lease clients.
pub(super) fn start(trial: &Arc<Trial>) {
    let shape = trial.plan.shape;
    let workers = shape.workers as usize;
    let watchers = shape.watchers as usize;
    let lease_clients = shape.keepers as usize;
    let rng = |client: usize| Rng::new(trial.plan.seed, Purpose::Choice, client as u64);
    trial.state().owed = vec![Vec::new(); workers];
    trial.state().leases = vec![0; lease_clients];
    for number in 0..workers {
        let caller = Caller { trial: trial.clone(), client: number, rng: rng(number) };
        trial.crowd.spawn(work(caller, Worker::new(number, &shape)));
    }
    for number in 0..watchers {
        let mut caller =
            Caller { trial: trial.clone(), client: workers + number, rng: rng(workers + number) };
        let watcher = Watcher::new(&mut caller.rng, number, &shape);
        let watcher = Arc::new(Mutex::new(watcher));
        trial.state().watchers.push(watcher.clone());
        trial.crowd.spawn(watch(caller, watcher));
    }
    for number in 0..lease_clients {
        let client = workers + watchers + number;
        let mut caller = Caller { trial: trial.clone(), client, rng: rng(client) };
        let lease_client = LeaseClient::new(&mut caller.rng, number, &shape);
        trial.crowd.spawn(keep(caller, lease_client, number));
    }
}

/// A client that makes calls.
#[derive(Clone)]
struct Caller {
    trial: Arc<Trial>,
    client: usize,
    rng: Rng,
}

impl Caller {
    fn id(&self) -> ClientId {
        ClientId(self.client as u32)
    }

    fn next_member(&self, member: usize) -> usize {
        (member + 1) % self.trial.cluster.members()
    }

    async fn rest(&mut self, least: u64, most: u64) {
        sleep(Duration::from_millis(self.rng.between(least, most))).await;
    }

    /// Makes a call, and returns its outcome.
    async fn call(&mut self, member: usize, call: CallId, operation: Operation) -> Outcome {
        let trial = self.trial.clone();
        let client = self.id();
        let timeout = Duration::from_secs(*self.rng.pick(&TIMEOUT_S));
        trial.state().open.insert(call, client);
        trial.observer.tell(|| Observation::Called {
            client,
            call,
            member: MemberId(member as u64 + 1),
            operation: operation.clone(),
        });
        let answer = ask_once(trial.address(member), Ask::Call(call, operation), timeout);
        let outcome = match answer.await {
            Ok(Answer::Outcome(outcome)) => outcome,
            _ => Outcome::Unknown,
        };
        trial.conclude(call, &outcome);
        outcome
    }
}

/// A worker, shared by its concurrent calls.
type Shared = Arc<Mutex<Worker>>;

fn with<C, T>(client: &Mutex<C>, act: impl FnOnce(&mut C) -> T) -> T {
    act(&mut client.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Makes a worker's planned calls when they are due. Puts that must be repeated come first.
async fn work(mut caller: Caller, worker: Worker) {
    let trial = caller.trial.clone();
    let places = worker.in_flight_max;
    let room = Arc::new(Semaphore::new(places));
    let worker = Arc::new(Mutex::new(worker));
    let own = |planned_call: &&TimedCall| {
        planned_call.worker % trial.plan.shape.workers == caller.client as u64
    };
    let mut client_calls: Vec<_> = trial.plan.client_calls.iter().filter(own).copied().collect();
    client_calls.reverse();
    loop {
        let owed = trial.state().owed[caller.client].pop();
        let due = client_calls.last().is_some_and(|planned_call| planned_call.at <= now());
        if let Some(key) = owed {
            retry_last_put(&mut caller, &worker, key).await;
        } else if let (true, Some(planned_call)) = (due, client_calls.pop()) {
            let Ok(place) = room.clone().acquire_owned().await else { return };
            let mut caller = caller.clone();
            let worker = worker.clone();
            caller.rng = Rng::new(caller.rng.bits(), Purpose::Choice, planned_call.at);
            spawn(async move {
                run_call(&mut caller, &worker, planned_call.client_call).await;
                drop(place);
            });
        } else {
            let next =
                client_calls.last().map(|planned_call| planned_call.at.saturating_sub(now()));
            sleep(next.map_or(IDLE, |rest| Duration::from_nanos(rest).min(IDLE))).await;
        }
    }
}

/// Repeats the last put on a key until it is answered.
async fn retry_last_put(caller: &mut Caller, worker: &Shared, key: u64) {
    let call = caller.trial.next_call();
    let member = with(worker, |worker| worker.node);
    let outcome = caller.call(member, call, final_write(key, call.0)).await;
    conclude(caller, worker, member, &outcome).await;
    let mut state = caller.trial.state();
    match outcome {
        Outcome::Response(Response::Put(put)) => {
            let revision = put.header.map_or(0, |header| header.revision);
            state.final_writes.insert(key, revision);
        }
        _ => state.owed[caller.client].push(key),
    }
}

async fn run_call(caller: &mut Caller, worker: &Shared, client_call: ClientCall) {
    for _ in 0..=TRIES_MAX {
        let call = caller.trial.next_call();
        let leases = caller.trial.state().leases.clone();
        let resolved =
            with(worker, |it| it.resolve(call.0, &leases, client_call).map(|what| (it.node, what)));
        let Some((member, operation)) = resolved else { return };
        let outcome = caller.call(member, call, operation).await;
        conclude(caller, worker, member, &outcome).await;
        match outcome {
            Outcome::Refused(refusal) if is_worth_a_retry(refusal) => {}
            _ => return,
        }
    }
}

/// A worker processes an outcome. Without an answer it pauses and continues at another member.
async fn conclude(caller: &mut Caller, worker: &Shared, member: usize, outcome: &Outcome) {
    let next = caller.next_member(member);
    let is_served = matches!(outcome, Outcome::Range(_) | Outcome::Response(_));
    with(worker, |worker| {
        worker.learn(outcome);
        if !is_served && worker.node == member {
            worker.node = next;
        }
    });
    if !is_served {
        caller.rest(1, 300).await;
    }
}

/// Renews one lease until the last phase, in which all clients are idle.
async fn keep(mut caller: Caller, mut lease_client: LeaseClient, number: usize) {
    let trial = caller.trial.clone();
    sleep(Duration::from_secs(1)).await;
    while trial.state().phase != Phase::Resting {
        let (rest, request) = lease_client.choose(now(), &mut caller.rng);
        let until = now() + rest;
        if let Some(request) = request {
            let call = trial.next_call();
            let member = lease_client.node;
            let outcome = caller.call(member, call, Operation::Request(request)).await;
            if !lease_client.learn(&outcome) {
                lease_client.node = caller.next_member(member);
            }
            trial.state().leases[number] = lease_client.lease;
        }
        sleep(Duration::from_nanos(until.saturating_sub(now()))).await;
    }
}

/// The sending side of a watch stream.
struct Stream {
    id: StreamId,
    member: usize,
    sender: Sender,
}

impl Stream {
    async fn send(&self, caller: &Caller, request: RequestUnion) -> bool {
        let client = caller.id();
        let stream = self.id;
        let message = pb::WatchRequest { request_union: Some(request) };
        let sent = || Observation::StreamSent { client, stream, message: message.clone() };
        caller.trial.observer.tell(sent);
        self.sender.send(Box::new(message)).await.is_ok()
    }
}

type Watching = Arc<Mutex<Watcher>>;

/// Opens one stream after another.
async fn watch(mut caller: Caller, watcher: Watching) {
    loop {
        caller.rest(500, 3_000).await;
        let trial = caller.trial.clone();
        let id = {
            let mut state = trial.state();
            state.last_stream += 1;
            StreamId(state.last_stream)
        };
        let client = caller.id();
        let member = with(&watcher, |watcher| watcher.node);
        let member_id = MemberId(member as u64 + 1);
        trial.observer.tell(|| Observation::StreamOpened {
            client,
            stream: id,
            member: member_id,
            user: None,
        });
        let size = with(&watcher, |watcher| watcher.frame_bytes_max);
        if let Ok((sender, receiver)) = open(&caller, member, size).await {
            follow(&mut caller, &watcher, Stream { id, member, sender }, receiver).await;
        }
        trial.observer.tell(|| Observation::StreamEnded { client, stream: id });
        let next = caller.next_member(member);
        with(&watcher, |watcher| watcher.end(next));
    }
}

async fn open(
    caller: &Caller,
    member: usize,
    frame_bytes_max: usize,
) -> std::io::Result<(Sender, Receiver)> {
    let endpoint = Endpoint::bind("0.0.0.0:0").await?;
    let (sender, receiver) = endpoint.connect1(caller.trial.address(member)).await?;
    sender.send(Box::new(Ask::Watch { frame_bytes_max })).await?;
    Ok((sender, receiver))
}

/// Follows a stream until it breaks or the watcher leaves.
async fn follow(caller: &mut Caller, watcher: &Watching, stream: Stream, mut receiver: Receiver) {
    let begin = with(watcher, Watcher::begin);
    let mut is_open = stream.send(caller, begin).await;
    let mut check_at = now() + caller.rng.between(500, 3_000) * MILLISECOND;
    while is_open {
        let rest = Duration::from_nanos(check_at.saturating_sub(now()));
        let received = tokio::select! {
            biased;
            received = receiver.recv() => Some(received),
            () = sleep(rest) => None,
        };
        is_open = match received {
            Some(Ok(frame)) => match frame.downcast::<pb::WatchResponse>() {
                Ok(frame) => take_frame(caller, watcher, &stream, *frame).await,
                Err(_) => false,
            },
            Some(Err(_)) => false,
            None => {
                check_at = now() + caller.rng.between(500, 3_000) * MILLISECOND;
                take_next_step(caller, watcher, &stream).await
            }
        };
    }
}

/// Processes a frame. Returns false if the stream is useless from now on.
async fn take_frame(
    caller: &Caller,
    watcher: &Watching,
    stream: &Stream,
    frame: pb::WatchResponse,
) -> bool {
    let is_of_no_use = with(watcher, |watcher| watcher.learn(&frame));
    let behind = (frame.compact_revision > 0).then_some(frame.watch_id);
    let client = caller.id();
    let stream_id = stream.id;
    caller.trial.observer.tell(|| Observation::Frame { client, stream: stream_id, frame });
    match behind {
        _ if is_of_no_use => false,
        // A watch that the member cancelled keeps its ID until the client cancels it, too.
        Some(id) => stream.send(caller, cancel(id)).await,
        None => true,
    }
}

/// A periodic check of the stream. Returns false if the watcher leaves it.
async fn take_next_step(caller: &mut Caller, watcher: &Watching, stream: &Stream) -> bool {
    // Real connections report a lost member; madsim's wait for ever.
    if caller.trial.is_lost(stream.member) {
        return false;
    }
    let keys = caller.trial.plan.shape.keys;
    let is_winding_up = caller.trial.state().phase != Phase::Faults;
    let rng = &mut caller.rng;
    let requests = match with(watcher, |it| it.next_step(rng, keys, is_winding_up)) {
        NextStep::Leave => return false,
        NextStep::Send(requests) => requests,
        NextStep::Replace(cancel) => {
            let aside = with(watcher, |it| it.watch_aside(rng, keys));
            std::iter::once(cancel).chain(aside).collect()
        }
    };
    for request in requests {
        if !stream.send(caller, request).await {
            return false;
        }
    }
    true
}
