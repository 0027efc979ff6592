//! Clients that write and read while members die or change, and record all calls.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tonic::transport::Channel;

use super::api::{ClientPort, agreed_changes, background, call_within};
use super::history::{self, Call, Operation, Recorder};
use super::{Cluster, wait_for};

/// Time after which a client gives up and calls another member.
const CALL_MAX: Duration = Duration::from_secs(3);
/// Number of keys that all clients write.
const SHARED_KEYS: u64 = 8;
/// Number of keys that only one client writes.
const OWN_KEYS: u64 = 4;

/// Running clients.
pub(crate) struct Load {
    pub(crate) recorder: Arc<Recorder>,
    runtime: Runtime,
    tasks: Vec<JoinHandle<()>>,
    is_over: Arc<AtomicBool>,
}

impl Load {
    /// Starts clients, distributed over all members, each with a pause after every call.
    pub(crate) fn start(addrs: &[impl ClientPort], clients: u64, pause: Duration) -> Self {
        Self::go_on(Arc::new(Recorder::new()), addrs, 0..clients, pause)
    }

    /// Like `start`, with new client numbers, and an existing history to continue.
    pub(crate) fn go_on(
        recorder: Arc<Recorder>,
        addrs: &[impl ClientPort],
        clients: Range<u64>,
        pause: Duration,
    ) -> Self {
        Self::spawn(recorder, addrs, clients, pause, true)
    }

    /// Starts one client for each member, which stays with it through all failures. So whatever a
    /// member answers after a restart is in the history.
    pub(crate) fn pinned(addrs: &[impl ClientPort], pause: Duration) -> Self {
        Self::spawn(Arc::new(Recorder::new()), addrs, 0..addrs.len() as u64, pause, false)
    }

    fn spawn(
        recorder: Arc<Recorder>,
        addrs: &[impl ClientPort],
        clients: Range<u64>,
        pause: Duration,
        has_failover: bool,
    ) -> Self {
        let (runtime, channels) = background(addrs);
        let is_over = Arc::new(AtomicBool::new(false));
        let spawn = |number| {
            let recorder = recorder.clone();
            let is_over = is_over.clone();
            let channels = channels.clone();
            let at = number as usize;
            let client = Client { number, channels, at, has_failover, recorder, sequence: 0 };
            runtime.spawn(client.run(pause, is_over))
        };
        let tasks = clients.map(spawn).collect();
        Self { recorder, runtime, tasks, is_over }
    }

    /// Waits until this many writes that are called from now on have been acknowledged.
    #[track_caller]
    pub(crate) fn wait_for_acks(&self, count: usize) {
        let now = self.recorder.now();
        // The deadline only ends hangs, so each hundred has its own.
        for step in (100..count).step_by(100).chain([count]) {
            wait_for(&format!("{step} acknowledged writes"), || {
                self.recorder.acks_since(now) >= step
            });
        }
    }

    /// Stops the clients, waits until all members agree, and checks the history against theirs.
    pub(crate) fn stop_and_check(self, cluster: &Cluster) {
        let operations = self.stop();
        history::check(&operations, &agreed_changes(cluster));
    }

    /// Waits until all clients have finished their calls, and returns the history.
    pub(crate) fn stop(self) -> Vec<Operation> {
        self.is_over.store(true, Ordering::Relaxed);
        self.runtime.block_on(async {
            for task in self.tasks {
                task.await.expect("a client does not panic");
            }
        });
        self.recorder.snapshot()
    }
}

struct Client {
    number: u64,
    channels: Vec<Channel>,
    at: usize,
    has_failover: bool,
    recorder: Arc<Recorder>,
    sequence: u64,
}

impl Client {
    async fn run(mut self, pause: Duration, is_over: Arc<AtomicBool>) {
        while !is_over.load(Ordering::Relaxed) {
            self.sequence += 1;
            let member = self.at % self.channels.len();
            let called = self.recorder.now();
            let call =
                if self.sequence.is_multiple_of(5) { self.get().await } else { self.put().await };
            if self.has_failover && call.revision().is_none() {
                self.at += 1;
            }
            self.recorder.push(self.number, member as u64 + 1, called, call);
            tokio::time::sleep(pause).await;
        }
    }

    fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channels[self.at % self.channels.len()].clone())
    }

    /// Each client uses the keys in a different order.
    fn key(&self) -> Bytes {
        let turn = self.sequence.wrapping_mul(2_654_435_761).wrapping_add(self.number) >> 3;
        Bytes::from(match turn % 2 {
            0 => format!("shared/{}", turn / 2 % SHARED_KEYS),
            _ => format!("own/{}/{}", self.number, turn / 2 % OWN_KEYS),
        })
    }

    async fn put(&self) -> Call {
        let value = Bytes::from(format!("{}/{}", self.number, self.sequence));
        let request = PutRequest { key: self.key(), value, ..PutRequest::default() };
        let answer = call_within(CALL_MAX, self.kv().put(request.clone())).await;
        Call::Put(request, answer.ok().map(tonic::Response::into_inner))
    }

    async fn get(&self) -> Call {
        let request = RangeRequest { key: self.key(), ..RangeRequest::default() };
        let answer = call_within(CALL_MAX, self.kv().range(request.clone())).await;
        Call::Range(request, answer.ok().map(tonic::Response::into_inner))
    }
}
