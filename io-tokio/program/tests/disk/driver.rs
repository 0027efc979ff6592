//! The event loops with simple state machines: group commit, order, refusals, shutdown and faults.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::auth::AuthInfo;
use quorate_core::error::{Refusal, StorageFault};
use quorate_core::ids::{LogIndex, MemberId, RequestId, StreamId, Term, Token};
use quorate_core::member::{
    ReplicaInput, ReplicaOutput, StateInput, StateOutput, ToReplica, ToState,
};
use quorate_core::output::{Batch, Persist};
use quorate_core::peer::{Message, PeerMessage};
use quorate_core::storage::{Entry, EntryKind, SnapshotMetadata, StateRead, Table};
use quorate_core::time::{Time, Wake};
use quorate_core::{Machine, Request, Response, View};
use quorate_io_tokio::clock::Clock;
use quorate_io_tokio::disk::store::Store;
use quorate_io_tokio::disk::{AppendCost, Defragment, LogWrite, Size, StateWrite};
use quorate_io_tokio::driver::{Fatal, Parts, Running, Transport, Unobserved};
use quorate_io_tokio::queue_limits;
use quorate_io_tokio::transport::IoThreads;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::peer::snapshot_chunk::Chunk;
use quorate_proto::peer::{SnapshotChunk, SnapshotEnd, SnapshotHeader};
use quorate_proto::raftpb::{self, MessageType};
use tokio::task::JoinHandle;

use crate::DEADLINE;
use crate::wait::wait_for_async;

/// The actions of the machines and the disks, in order.
#[derive(Clone, Default)]
struct Events(Arc<Mutex<Vec<String>>>);

impl Events {
    fn add(&self, event: impl Into<String>) {
        self.0.lock().unwrap().push(event.into());
    }

    async fn wait_for(&self, event: &str) {
        wait_for_async(event, async || self.0.lock().unwrap().iter().any(|it| it == event)).await;
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

/// A replica that commits an entry as soon as it is persisted, and installs on a `MsgSnap`.
#[derive(Default)]
struct EchoReplica {
    outputs: std::collections::VecDeque<ReplicaOutput>,
    proposed: Vec<Entry>,
    sent: Vec<(u64, Vec<Entry>)>,
    last: u64,
    number: u64,
    events: Events,
}

impl Machine for EchoReplica {
    type Input = ReplicaInput;
    type Output = ReplicaOutput;

    fn handle(&mut self, _now: Time, input: ReplicaInput) {
        match input {
            ReplicaInput::FromState(ToReplica::Propose { data, .. }) => {
                self.last += 1;
                let index = LogIndex(self.last);
                self.proposed.push(Entry { index, term: Term(1), data, ..Entry::default() });
            }
            ReplicaInput::Persisted { number } => {
                for (_, entries) in self.sent.extract_if(.., |(sent, _)| *sent <= number) {
                    self.outputs.push_back(ReplicaOutput::ToState(ToState::Committed { entries }));
                }
            }
            ReplicaInput::Peer { message, .. } => {
                let kind = message.r#type();
                assert_ne!(kind, MessageType::MsgHup, "this one panics on purpose");
                let Some(about) = message.snapshot.and_then(|it| it.metadata) else {
                    return self.events.add("message from a peer");
                };
                let metadata =
                    SnapshotMetadata { index: LogIndex(about.index), ..Default::default() };
                self.number += 1;
                self.sent.push((self.number, Vec::new()));
                let snapshot = Some(metadata);
                let batch = Persist { number: self.number, snapshot, ..Default::default() };
                self.outputs.push_back(ReplicaOutput::Persist(batch));
            }
            _ => {}
        }
    }

    fn handle_timeout(&mut self, _now: Time) {}

    fn poll_output(&mut self) -> Option<ReplicaOutput> {
        if !self.proposed.is_empty() {
            self.number += 1;
            self.events.add(format!("proposed {}", self.last));
            let entries = std::mem::take(&mut self.proposed);
            self.sent.push((self.number, entries.clone()));
            let number = self.number;
            let batch = Persist { number, entries, ..Default::default() };
            return Some(ReplicaOutput::Persist(batch));
        }
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        None
    }
}

/// A state that proposes every put, answers it once committed, and stores one batch per entry.
struct KvStore {
    outputs: Vec<StateOutput>,
    events: Events,
    epoch: u64,
    ticks: Arc<AtomicBool>,
    /// Requests that are answered with the next entry.
    late: Vec<Token>,
}

fn a_view(applied: u64) -> View {
    let mut facts = quorate_core::member::Facts::default();
    facts.applied = LogIndex(applied);
    quorate_io_tokio::grpc::reads::view_without_keys(facts)
}

impl KvStore {
    fn new(events: &Events) -> Self {
        let outputs = vec![StateOutput::Publish(a_view(0))];
        let ticks = Arc::default();
        let late = Vec::new();
        Self { outputs, events: events.clone(), epoch: 0, ticks, late }
    }

    fn apply(&mut self, entry: &Entry) {
        let token = u64::from_be_bytes(entry.data[..8].try_into().unwrap());
        let writes = vec![quorate_core::storage::Write {
            table: Table::Key,
            key: entry.data.slice(..8),
            value: Some(entry.data.clone()),
        }];
        let epoch = self.epoch;
        let number = entry.index.get();
        let index = entry.index;
        let sync = index > LogIndex(1);
        self.outputs.push(StateOutput::Store(Batch { epoch, number, index, writes, sync }));
        for token in self.late.drain(..).chain([Token(token)]) {
            let result = Ok(Response::Put(pb::PutResponse::default()));
            self.outputs.push(StateOutput::Respond { token, result });
        }
        self.outputs.push(StateOutput::Publish(a_view(entry.index.get())));
    }
}

impl Machine for KvStore {
    type Input = StateInput;
    type Output = StateOutput;

    fn handle(&mut self, _now: Time, input: StateInput) {
        match input {
            StateInput::Request { token, request: Request::Put(_), .. } => {
                let data = token.get().to_be_bytes().to_vec().into();
                self.outputs.push(StateOutput::ToReplica(ToReplica::Propose {
                    id: RequestId(token.get()),
                    data,
                    kind: EntryKind::Normal,
                    in_term: Term(1),
                    may_forward: true,
                }));
            }
            StateInput::Request { token, .. } => {
                self.late.push(token);
                self.events.add("a request to be answered late");
            }
            StateInput::Read { token } => {
                self.outputs.push(StateOutput::ReadReady { token, result: Ok(a_view(99)) });
            }
            StateInput::StreamMessage { stream, message, .. } => {
                let frames = match message.request_union {
                    Some(pb::watch_request::RequestUnion::CancelRequest(it)) => it.watch_id,
                    _ => 1,
                };
                for watch_id in 0..frames {
                    let frame = pb::WatchResponse { watch_id, ..Default::default() };
                    self.outputs.push(StateOutput::Stream { stream, frame });
                }
            }
            StateInput::StreamReady { frames, .. } => self.events.add(format!("credit {frames}")),
            StateInput::StreamClosed { stream: StreamId(_) } => self.events.add("closed"),
            StateInput::FromReplica(ToState::Committed { entries }) => {
                entries.iter().for_each(|e| self.apply(e))
            }
            StateInput::Stored { number, .. } => self.events.add(format!("stored {number}")),
            StateInput::Synced { number } => self.events.add(format!("synced {number}")),
            StateInput::Installed { .. } => {
                self.epoch += 1;
                self.events.add("installed");
            }
            _ => {}
        }
    }

    fn handle_timeout(&mut self, _now: Time) {
        self.ticks.store(true, Ordering::Release);
    }

    fn poll_output(&mut self) -> Option<StateOutput> {
        if self.outputs.is_empty() { None } else { Some(self.outputs.remove(0)) }
    }

    fn poll_timeout(&self) -> Option<Wake> {
        let is_due = !self.ticks.load(Ordering::Acquire);
        is_due.then_some(Wake { at: Time(20_000_000), timer: "once" })
    }
}

/// A log whose appends wait for a permit each.
struct GatedLog {
    permits: Option<Receiver<()>>,
    events: Events,
    fails: bool,
}

impl LogWrite for GatedLog {
    fn append(&mut self, batches: &[Persist]) -> Result<AppendCost, StorageFault> {
        if let Some(permits) = &self.permits {
            self.events.add("waiting for a permit");
            permits.recv().unwrap();
        }
        if self.fails {
            return Err(StorageFault::new("the disk is gone"));
        }
        let entries: usize = batches.iter().map(|batch| batch.entries.len()).sum();
        self.events.add(format!("append {} of {entries}", batches.len()));
        Ok(AppendCost::default())
    }

    fn cut(&mut self, _metadata: &SnapshotMetadata) -> Result<(), StorageFault> {
        Ok(())
    }
}

impl Drop for GatedLog {
    fn drop(&mut self) {
        self.events.add("log closed");
    }
}

/// A store that reports its syncs and installations.
struct ReportingStore {
    store: Store,
    events: Events,
    /// Makes the store's loop sync after an installation, even if it has synced just before.
    is_swap_unsynced: bool,
}

impl StateWrite for ReportingStore {
    fn write(&mut self, batch: Batch) -> Result<bool, StorageFault> {
        self.store.write(batch)
    }

    fn sync(&mut self) -> Result<(), StorageFault> {
        self.events.add("store synced");
        self.is_swap_unsynced = false;
        self.store.sync()
    }

    fn unsynced(&self) -> u64 {
        self.store.unsynced() + u64::from(self.is_swap_unsynced)
    }

    fn snapshot(&self) -> Arc<dyn StateRead> {
        self.store.snapshot()
    }

    fn install(&mut self, metadata: &SnapshotMetadata) -> Result<Arc<dyn StateRead>, StorageFault> {
        self.events.add(format!("swapped {}", metadata.index));
        self.is_swap_unsynced = true;
        Ok(self.store.snapshot())
    }

    fn defragment(&mut self) -> Defragment {
        self.store.defragment()
    }

    fn release(&mut self) -> Result<(), StorageFault> {
        self.store.release()
    }

    fn damage(&self) -> Option<StorageFault> {
        self.store.damage()
    }

    fn size(&self) -> Size {
        self.store.size()
    }
}

struct Nowhere;

impl Transport for Nowhere {
    fn send(&self, _to: MemberId, _message: PeerMessage) {}
    fn send_snapshot(&self, _: MemberId, _: raftpb::Message, _: Arc<dyn StateRead>) {}
}

struct Fixture {
    running: Running,
    _streams: IoThreads,
    events: Events,
    permits: Sender<()>,
    _root: tempfile::TempDir,
}

fn start(is_gated: bool, fails: bool) -> Fixture {
    let root = tempfile::tempdir().unwrap();
    let store = Store::open(root.path()).unwrap();
    let events = Events::default();
    let (permits, gate) = channel();
    let incoming = store.incoming();
    let log = GatedLog { permits: is_gated.then_some(gate), events: events.clone(), fails };
    let parts = Parts {
        replica: EchoReplica { events: events.clone(), ..EchoReplica::default() },
        state: KvStore::new(&events),
        log: Box::new(log),
        store: Box::new(ReportingStore { store, events: events.clone(), is_swap_unsynced: false }),
        incoming,
        transport: Arc::new(Nowhere),
        observer: Arc::new(Unobserved),
        scrub_interval: Duration::from_secs(3_600),
        clock: Clock::start(),
    };
    let streams = IoThreads::start("test-peer", 1).unwrap();
    let running = parts.prepare().unwrap().start(streams.next()).unwrap();
    Fixture { running, _streams: streams, events, permits, _root: root }
}

impl Fixture {
    fn call(&self, request: Request) -> JoinHandle<Result<Response, Refusal>> {
        let core = self.running.core.clone();
        tokio::spawn(async move { core.request(Ok(AuthInfo::default()), request).await })
    }

    fn put(&self) -> JoinHandle<Result<Response, Refusal>> {
        self.call(Request::Put(pb::PutRequest::default()))
    }

    /// Puts, and waits until the store has written the batch of this number.
    async fn put_and_store(&self, number: u64) {
        assert_eq!(self.put().await.unwrap(), Ok(Response::Put(pb::PutResponse::default())));
        self.events.wait_for(&format!("stored {number}")).await;
    }

    fn deliver(&self, kind: MessageType, snapshot: Option<raftpb::Snapshot>) {
        let message = raftpb::Message { r#type: kind as i32, snapshot, ..Default::default() };
        self.running.core.deliver(MemberId(2), Message::Raft(Box::new(message)));
    }

    fn receive_snapshot(&self) {
        let mut announce = raftpb::Message { snapshot: Some(snapshot()), ..Default::default() };
        announce.set_type(MessageType::MsgSnap);
        let header = SnapshotHeader { announce: Some(announce), ..Default::default() };
        let snapshot = [Chunk::Header(header), Chunk::End(SnapshotEnd::default())];
        let chunks = snapshot.map(|chunk| SnapshotChunk { chunk: Some(chunk) });
        self.running.core.receive_snapshot(MemberId(2), chunks.into_iter()).unwrap();
    }
}

/// Describes a snapshot at index 50.
fn snapshot() -> raftpb::Snapshot {
    let metadata = raftpb::SnapshotMetadata { index: 50, ..Default::default() };
    raftpb::Snapshot { metadata: Some(metadata), ..Default::default() }
}

#[test]
async fn proposals_made_during_a_sync_share_the_next_one() {
    let member = start(true, false);
    let mut calls = vec![member.put()];
    member.events.wait_for("waiting for a permit").await;
    calls.extend((0..64).map(|_| member.put()));
    member.events.wait_for("proposed 65").await;
    // The replica's loop takes this in a later turn, so it has passed all entries on by then.
    member.deliver(MessageType::MsgHeartbeat, None);
    member.events.wait_for("message from a peer").await;
    assert!(!calls.iter().any(JoinHandle::is_finished), "everything waits for the first sync");
    (0..2).for_each(|_| member.permits.send(()).unwrap());
    member.events.wait_for("stored 65").await;
    for call in calls {
        assert!(call.await.unwrap().is_ok());
    }
    let appends: Vec<_> =
        member.events.take().into_iter().filter(|it| it.starts_with("append")).collect();
    assert_eq!(appends[0], "append 1 of 1");
    assert_eq!(appends.len(), 2, "one sync for all 64: {appends:?}");
    assert!(appends[1].ends_with("of 64"), "{appends:?}");
    assert_eq!(member.running.core.with_facts(|facts| facts.applied), LogIndex(65));
}

#[test]
async fn loops_stop_in_order_with_everything_synced() {
    let member = start(false, false);
    let core = member.running.core.clone();
    member.put_and_store(1).await;
    assert_eq!(core.read().await.unwrap().facts().applied, LogIndex(99));
    let unanswered = member.call(Request::LeaseLeases(Default::default()));
    member.events.wait_for("a request to be answered late").await;
    tokio::task::spawn_blocking(|| member.running.stop(DEADLINE)).await.unwrap().unwrap();
    // An idle store also syncs by itself.
    let mut events = member.events.take();
    events.dedup();
    assert_eq!(events[events.len() - 2..], ["log closed", "store synced"]);
    assert_eq!(unanswered.await.unwrap(), Err(Refusal::Stopped));
    let put = Request::Put(pb::PutRequest::default());
    assert_eq!(core.request(Ok(AuthInfo::default()), put).await, Err(Refusal::Stopped));
    assert!(core.open_stream(1).is_err());
}

#[test]
async fn hung_log_is_named_on_shutdown() {
    let member = start(true, false);
    let call = member.put();
    member.events.wait_for("waiting for a permit").await;
    let stop = || member.running.stop(Duration::from_secs(3));
    assert_eq!(tokio::task::spawn_blocking(stop).await.unwrap(), Err("log"));
    call.abort();
}

#[test]
async fn faults_and_panics_are_reported() {
    let failing = start(false, true);
    let call = failing.put();
    let fatal = failing.running.fatal().await;
    assert_eq!(fatal, Fatal::Halted(StorageFault::new("the disk is gone")));
    assert_eq!(fatal.to_string(), "the disk is gone");
    call.abort();

    let panicking = start(false, false);
    panicking.deliver(MessageType::MsgHup, None);
    assert_eq!(panicking.running.fatal().await, Fatal::Panicked("replica"));
}

#[test]
async fn state_gets_snapshot_before_later_entries() {
    let member = start(false, false);
    member.put_and_store(1).await;
    member.events.take();
    member.receive_snapshot();
    member.events.wait_for("installed").await;
    let events: Vec<_> =
        member.events.take().into_iter().filter(|it| !it.contains("synced")).collect();
    assert_eq!(events, ["swapped 50", "append 1 of 0", "installed"]);
}

/// The log would be cut up to that entry.
#[test]
async fn batch_replaced_by_snapshot_is_never_reported_as_synced() {
    let member = start(false, false);
    member.put_and_store(1).await;
    member.put_and_store(2).await;
    // The store rests after this sync, so the next batch is still unsynced when it is replaced.
    member.events.wait_for("synced 2").await;
    member.put_and_store(3).await;
    member.receive_snapshot();
    member.events.wait_for("synced 0").await;
    let mut later = member.events.take().into_iter().skip_while(|event| event != "installed");
    assert!(!later.any(|event| event == "synced 3"));
}

#[test]
async fn announcement_without_snapshot_installs_nothing() {
    let member = start(false, false);
    member.deliver(MessageType::MsgSnap, Some(snapshot()));
    member.put_and_store(1).await;
    assert!(!member.events.take().iter().any(|event| event.starts_with("swapped")));
}

#[test]
async fn late_response_to_abandoned_call_is_dropped() {
    let member = start(false, false);
    let call = member.call(Request::LeaseLeases(Default::default()));
    member.events.wait_for("a request to be answered late").await;
    call.abort();
    assert!(call.await.unwrap_err().is_cancelled());
    member.put_and_store(1).await;
}

fn frames(count: i64) -> pb::WatchRequest {
    let cancel = pb::WatchCancelRequest { watch_id: count };
    let request_union = Some(pb::watch_request::RequestUnion::CancelRequest(cancel));
    pb::WatchRequest { request_union }
}

#[test]
async fn streams_carry_frames_in_order_give_credit_and_close() {
    let member = start(false, false);
    let mut stream = member.running.core.open_stream(1 << 20).unwrap();
    let count = queue_limits::STREAM_CREDIT_FRAMES as i64;
    stream.entry().send(Ok(AuthInfo::default()), frames(count)).unwrap();
    for watch_id in 0..count {
        assert_eq!(stream.recv().await.unwrap().watch_id, watch_id);
    }
    member.events.wait_for(&format!("credit {count}")).await;
    drop(stream);
    member.events.wait_for("closed").await;

    let mut lazy = member.running.core.open_stream(1 << 20).unwrap();
    member.events.take();
    let many = frames(queue_limits::STREAM_FRAMES_MAX as i64 + 1);
    lazy.entry().send(Ok(AuthInfo::default()), many).unwrap();
    member.events.wait_for("closed").await;
    for watch_id in 0..queue_limits::STREAM_FRAMES_MAX as i64 {
        assert_eq!(lazy.recv().await.unwrap().watch_id, watch_id);
    }
    assert!(lazy.recv().await.is_none(), "one frame too many closed it");
}
