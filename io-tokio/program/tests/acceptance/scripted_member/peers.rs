//! The transports of two members, on loopback.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::ids::{ClusterId, MemberId};
use quorate_core::peer::{Message, PeerMessage, raftpb};
use quorate_core::storage::{StateRead, Table};
use quorate_io_tokio::driver::Transport;
use quorate_io_tokio::http::Surface;
use quorate_io_tokio::metrics::Metrics;
use quorate_io_tokio::transport::bind::Bound;
use quorate_io_tokio::transport::peers::{
    Chunks, Inbound, Inbox, MemberIdentity, PeerPort, Peers, Snapshots,
};
use quorate_proto::peer::snapshot_chunk::Chunk;
use quorate_proto::peer::{SnapshotChunk, SnapshotEnd, SnapshotHeader, SnapshotRow, SnapshotRows};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

use super::fake::{Fake, Served, bind_to, dialer, leading, loopback, serve};
use crate::support::{Stopwatch, free_addr, in_time, let_pass_async, wait_for_async};

#[derive(Debug, PartialEq)]
enum Received {
    Message(u64, Box<raftpb::Message>),
    Sent(u64, bool),
    Unreachable(u64),
    Removed,
}

struct ChannelInbox(mpsc::UnboundedSender<Received>);

impl Inbox for ChannelInbox {
    fn deliver(&self, from: MemberId, message: Message) {
        let Message::Raft(message) = message else { panic!("{message:?}") };
        let _ = self.0.send(Received::Message(from.get(), message));
    }

    fn snapshot_sent(&self, to: MemberId, delivered: bool) {
        let _ = self.0.send(Received::Sent(to.get(), delivered));
    }

    fn unreachable(&self, to: MemberId) {
        let _ = self.0.send(Received::Unreachable(to.get()));
    }

    fn removed(&self) {
        let _ = self.0.send(Received::Removed);
    }
}

/// Splits snapshots into chunks of one row, and keeps complete ones.
#[derive(Default)]
struct SnapshotStore {
    kept: Mutex<Vec<Vec<SnapshotChunk>>>,
    given_up: Mutex<usize>,
    /// The greatest number of received chunks of one snapshot.
    furthest: AtomicU64,
    is_full: bool,
    breaks_off: bool,
    inbox: OnceLock<ChannelInbox>,
}

impl Snapshots for SnapshotStore {
    fn chunks(&self, header: SnapshotHeader, snapshot: Arc<dyn StateRead>) -> Chunks {
        let mut chunks = vec![Ok(Chunk::Header(header))];
        snapshot
            .scan(Table::Key, &[], &[], &mut |key, value| {
                let row = SnapshotRow { key: Bytes::copy_from_slice(key), value: value.clone() };
                chunks.push(Ok(Chunk::Rows(SnapshotRows { table: 5, rows: vec![row] })));
                ControlFlow::Continue(())
            })
            .unwrap();
        chunks.push(match self.breaks_off {
            true => Err(StorageFault::new("row 7 cannot be read")),
            false => Ok(Chunk::End(SnapshotEnd::default())),
        });
        Box::new(chunks.into_iter().map(|c| c.map(|chunk| SnapshotChunk { chunk: Some(chunk) })))
    }

    fn receive(
        &self,
        from: MemberId,
        chunks: &mut dyn Iterator<Item = SnapshotChunk>,
    ) -> Result<(), String> {
        let note = |(count, chunk)| {
            self.furthest.fetch_max(count, Ordering::Relaxed);
            chunk
        };
        let received: Vec<SnapshotChunk> = (1..).zip(chunks).map(note).collect();
        let Some(Chunk::Header(header)) = &received[0].chunk else { panic!() };
        let announce = header.announce.clone().unwrap();
        if !matches!(received[received.len() - 1].chunk, Some(Chunk::End(_))) || self.is_full {
            *self.given_up.lock().unwrap() += 1;
            return Err("disk full".to_owned());
        }
        self.kept.lock().unwrap().push(received);
        self.inbox.get().unwrap().deliver(from, Message::Raft(Box::new(announce)));
        Ok(())
    }
}

type Rows = Vec<(Bytes, Bytes)>;

fn rows(count: u32, value_bytes: usize) -> Rows {
    (0..count)
        .map(|n| (n.to_be_bytes().to_vec().into(), vec![n as u8; value_bytes].into()))
        .collect()
}

/// A store with rows.
struct Snapshot(Rows);

impl StateRead for Snapshot {
    fn get(&self, _: Table, _: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        Err(StorageFault::new("a snapshot is only scanned"))
    }

    fn scan(
        &self,
        _: Table,
        _: &[u8],
        _: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        for (key, value) in &self.0 {
            if visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

struct Member {
    peers: Peers,
    reports: mpsc::UnboundedReceiver<Received>,
    snapshots: Arc<SnapshotStore>,
    inbound: Inbound,
    metrics: Arc<Metrics>,
}

impl Member {
    fn new(member: u64) -> Self {
        Self::with(7, member, SnapshotStore::default())
    }

    fn with(cluster: u64, member: u64, snapshots: SnapshotStore) -> Self {
        let metrics = Arc::new(Metrics::new(0));
        let identity = MemberIdentity { cluster: ClusterId(cluster), member: MemberId(member) };
        let handle = tokio::runtime::Handle::current();
        let peers = Peers::new(identity, metrics.clone(), dialer(), handle);
        let (sender, reports) = mpsc::unbounded_channel();
        snapshots.inbox.set(ChannelInbox(sender.clone())).ok();
        let snapshots = Arc::new(snapshots);
        let inbound = peers.attach(Arc::new(ChannelInbox(sender)), snapshots.clone());
        Self { peers, reports, snapshots, inbound, metrics }
    }

    fn serve(&self, bound: Bound) -> Served {
        let port = PeerPort::new(self.inbound.clone());
        serve(bound, Some(port), Fake::new(leading()).pages(Surface::Peer))
    }

    /// Sets the URL of member 2, to which all tests send.
    fn set_peer(&self, url: String) {
        self.peers.set_members([(MemberId(2), vec![url])]);
    }

    /// Serves member 2 on a free port, and makes it the peer of this one.
    fn connect(&self, peer: &Self) -> Served {
        let served = peer.serve(loopback());
        self.set_peer(served.url());
        served
    }

    fn send_snapshot(&self, announce: raftpb::Message, rows: Rows) {
        self.peers.send_snapshot(MemberId(2), announce, Arc::new(Snapshot(rows)));
    }

    /// The rows of each snapshot that it has received completely.
    fn received_snapshots(&self) -> Vec<Rows> {
        let row = |chunk: &SnapshotChunk| match &chunk.chunk {
            Some(Chunk::Rows(rows)) => Some((rows.rows[0].key.clone(), rows.rows[0].value.clone())),
            _ => None,
        };
        let kept = self.snapshots.kept.lock().unwrap();
        kept.iter().map(|chunks| chunks.iter().filter_map(row).collect()).collect()
    }

    async fn next_report(&mut self) -> Received {
        in_time("a report", self.reports.recv()).await.unwrap()
    }

    /// The next message; reports of losses are skipped.
    async fn next_message(&mut self) -> (u64, raftpb::Message) {
        loop {
            if let Received::Message(from, message) = self.next_report().await {
                return (from, *message);
            }
        }
    }
}

fn raft(kind: raftpb::MessageType, term: u64) -> raftpb::Message {
    let mut message = raftpb::Message::default();
    message.set_type(kind);
    message.term = term;
    message
}

fn wrap(message: raftpb::Message) -> PeerMessage {
    PeerMessage { message: Some(Message::Raft(Box::new(message))) }
}

fn heartbeat(term: u64) -> PeerMessage {
    wrap(raft(raftpb::MessageType::MsgHeartbeat, term))
}

fn append(term: u64) -> PeerMessage {
    wrap(raft(raftpb::MessageType::MsgApp, term))
}

#[test]
async fn messages_of_a_class_arrive_once_and_in_order() {
    let a = Member::new(1);
    let mut b = Member::new(2);
    let served = b.serve(loopback());
    let url = served.url();
    a.peers
        .set_members([(MemberId(1), vec!["http://unused:1".to_owned()]), (MemberId(2), vec![url])]);
    for term in 0..500 {
        a.peers.send(MemberId(2), if term % 2 == 0 { heartbeat(term) } else { append(term) });
    }
    let mut urgent = Vec::new();
    let mut bulk = Vec::new();
    while urgent.len() + bulk.len() < 500 {
        let (from, message) = b.next_message().await;
        assert_eq!(from, 1);
        let is_bulk = message.r#type() == raftpb::MessageType::MsgApp;
        if is_bulk { &mut bulk } else { &mut urgent }.push(message.term);
    }
    assert_eq!(urgent, (0..500).step_by(2).collect::<Vec<u64>>());
    assert_eq!(bulk, (1..500).step_by(2).collect::<Vec<u64>>());
    assert!(b.metrics.network.received(MemberId(1)).get() > 0);
    assert_eq!(
        a.metrics.network.sent(MemberId(2)).get(),
        b.metrics.network.received(MemberId(1)).get()
    );
}

#[test]
async fn unreachable_peer_is_reported_and_reconnected() {
    let [mut a, mut b] = [1, 2].map(Member::new);
    let address = free_addr();
    a.set_peer(format!("http://{address}"));
    a.peers.send(MemberId(2), heartbeat(1));
    assert_eq!(a.next_report().await, Received::Unreachable(2));
    let served = b.serve(bind_to(address.port()));
    let sending = async {
        loop {
            a.peers.send(MemberId(2), heartbeat(2));
            let_pass_async(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        (from, message) = b.next_message() => assert_eq!((from, message.term), (1, 2)),
        () = sending => {}
    }
    drop(served);
}

#[test]
async fn peer_that_is_removed_between_two_attempts_is_not_dialed_again() {
    let mut a = Member::new(1);
    let address = free_addr();
    a.set_peer(format!("http://{address}"));
    // Both streams pause now.
    assert_eq!(a.next_report().await, Received::Unreachable(2));
    assert_eq!(a.next_report().await, Received::Unreachable(2));
    a.peers.set_members([]);
    let listener = tokio::net::TcpListener::bind(address).await.unwrap();
    tokio::select! {
        _ = listener.accept() => panic!("the removed member was dialed"),
        () = let_pass_async(Duration::from_secs(1)) => {}
    }
}

#[test]
async fn proposal_waits_for_connection_and_append_does_not() {
    let [mut a, mut b] = [1, 2].map(Member::new);
    let address = free_addr();
    a.set_peer(format!("http://{address}"));
    let proposal = raft(raftpb::MessageType::MsgProp, 0);
    a.peers.send(MemberId(2), append(1));
    a.peers.send(MemberId(2), wrap(proposal.clone()));
    // One report for each class of messages.
    assert_eq!(a.next_report().await, Received::Unreachable(2));
    assert_eq!(a.next_report().await, Received::Unreachable(2));
    let _served = b.serve(bind_to(address.port()));
    assert_eq!(b.next_message().await, (1, proposal));
    assert_eq!(a.metrics.network.send_failures(MemberId(2)).get(), 1);
}

#[test]
async fn proposal_does_not_outlast_a_long_outage() {
    let [mut a, mut b] = [1, 2].map(Member::new);
    let address = free_addr();
    a.set_peer(format!("http://{address}"));
    let [old, new] = [0, 1].map(|number| raft(raftpb::MessageType::MsgProp, number));
    a.peers.send(MemberId(2), wrap(old));
    let failures = a.metrics.network.send_failures(MemberId(2));
    in_time("the loss of the proposal", async {
        while failures.get() == 0 {
            a.next_report().await;
        }
    })
    .await;
    let _served = b.serve(bind_to(address.port()));
    a.peers.send(MemberId(2), wrap(new.clone()));
    assert_eq!(b.next_message().await, (1, new));
}

#[test]
async fn unknown_peer_is_refused_and_its_messages_are_dropped() {
    let mut a = Member::with(8, 1, SnapshotStore::default());
    let mut b = Member::new(2);
    let _served = a.connect(&b);
    a.peers.send(MemberId(2), heartbeat(1));
    assert_eq!(a.next_report().await, Received::Unreachable(2));
    a.send_snapshot(raft(raftpb::MessageType::MsgSnap, 1), Vec::new());
    loop {
        match a.next_report().await {
            Received::Sent(2, false) => break,
            report => assert_eq!(report, Received::Unreachable(2)),
        }
    }
    assert!(b.reports.try_recv().is_err());
    assert_eq!(*b.snapshots.given_up.lock().unwrap(), 0);
}

#[test]
async fn removed_member_is_notified_and_its_messages_are_dropped() {
    let [mut a, mut b] = [1, 2].map(Member::new);
    b.peers.set_removed(&[MemberId(1)]);
    let stopwatch = Stopwatch::start();
    let _served = a.connect(&b);
    a.peers.send(MemberId(2), heartbeat(1));
    assert_eq!(a.next_report().await, Received::Removed);
    assert!(b.reports.try_recv().is_err());
    // It continues to try, with growing pauses for each of its two streams.
    for _ in 0..20 {
        while a.next_report().await != Received::Removed {}
    }
    stopwatch.assert_at_least(Duration::from_secs(1), "twenty more attempts");
}

#[test]
async fn silent_removed_member_is_notified() {
    let [mut a, mut b] = [1, 2].map(Member::new);
    let served = b.serve(loopback());
    let url = served.url();
    a.set_peer(url.clone());
    a.peers.send(MemberId(2), heartbeat(1));
    assert_eq!(b.next_message().await.0, 1);
    // Reported on the open, idle stream.
    b.peers.set_removed(&[MemberId(3), MemberId(1)]);
    assert_eq!(a.next_report().await, Received::Removed);
    // Also reported on the first stream of a member that connects later.
    let mut late = Member::new(3);
    late.set_peer(url);
    assert_eq!(late.next_report().await, Received::Removed);
    assert!(b.reports.try_recv().is_err());
}

#[test]
async fn snapshot_is_announced_after_it_is_complete() {
    let [mut a, mut b] = [1, 2].map(Member::new);
    let _served = a.connect(&b);
    let rows = rows(2_000, 1_000);
    let announce = raft(raftpb::MessageType::MsgSnap, 9);
    a.send_snapshot(announce.clone(), rows.clone());
    assert_eq!(b.next_message().await, (1, announce));
    assert_eq!(a.next_report().await, Received::Sent(2, true));
    assert!(b.received_snapshots() == [rows]);
}

/// Forwards connections to `to`. The first `cuts` of them end after `bytes` received bytes.
async fn cutting(to: std::net::SocketAddr, cuts: usize, bytes: u64) -> (String, Arc<AtomicU64>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let passed = Arc::new(AtomicU64::new(0));
    let cuts = Arc::new(AtomicU64::new(cuts as u64));
    let count = passed.clone();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let far = tokio::net::TcpStream::connect(to).await.unwrap();
            let (mut near_in, mut near_out) = near.into_split();
            let (mut far_in, mut far_out) = far.into_split();
            let back = tokio::spawn(async move {
                tokio::io::copy(&mut far_in, &mut near_out).await.ok();
            });
            let cuts = cuts.clone();
            let count = count.clone();
            tokio::spawn(async move {
                let mut buffer = vec![0; 16 << 10];
                let mut own = 0;
                while let Ok(read @ 1..) = near_in.read(&mut buffer).await {
                    own += read as u64;
                    count.fetch_add(read as u64, Ordering::Relaxed);
                    let is_due = own > bytes && cuts.load(Ordering::Relaxed) > 0;
                    if is_due || far_out.write_all(&buffer[..read]).await.is_err() {
                        cuts.fetch_sub(u64::from(is_due), Ordering::Relaxed);
                        break;
                    }
                }
                back.abort();
            });
        }
    });
    (url, passed)
}

#[test]
async fn interrupted_snapshot_resumes() {
    let [mut a, mut b] = [1, 2].map(Member::new);
    let served = b.serve(loopback());
    let address = served.address();
    let (url, passed) = cutting(address, 3, 500_000).await;
    a.set_peer(url);
    let rows = rows(2_000, 1_000);
    let announce = raft(raftpb::MessageType::MsgSnap, 9);
    a.send_snapshot(announce.clone(), rows.clone());
    assert_eq!(b.next_message().await, (1, announce));
    assert_eq!(a.next_report().await, Received::Sent(2, true));
    assert!(b.received_snapshots() == [rows]);
    assert_eq!(*b.snapshots.given_up.lock().unwrap(), 0);
    // Two megabytes, plus the data in flight at the three cuts.
    let passed = passed.load(Ordering::Relaxed);
    assert!((2_000_000..3_500_000).contains(&passed), "{passed}");
}

#[test]
async fn new_snapshot_replaces_interrupted_one() {
    let mut b = Member::new(2);
    let served = b.serve(loopback());
    let address = served.address();
    let (cut_url, _) = cutting(address, usize::MAX, 100_000).await;
    let mut lost = Member::new(1);
    lost.set_peer(cut_url);
    let rows = rows(50, 90_000);
    // Each attempt adds at most one chunk. When the second one has arrived after the header, the
    // sender knows of the first; then a new leader appears.
    let is_far = || b.snapshots.furthest.load(Ordering::Relaxed) >= 3;
    while !is_far() {
        // A transfer is given up after too many attempts without progress. The report of the last
        // transfer must stay, because its final attempt may be the one that got far.
        lost.reports.try_recv().ok();
        let announce = raft(raftpb::MessageType::MsgSnap, 8);
        lost.send_snapshot(announce, rows.clone());
        wait_for_async("progress or a report", async || is_far() || !lost.reports.is_empty()).await;
    }
    let mut new = Member::new(3);
    new.set_peer(format!("http://{address}"));
    let announce = raft(raftpb::MessageType::MsgSnap, 9);
    loop {
        new.send_snapshot(announce.clone(), Vec::new());
        if new.next_report().await == Received::Sent(2, true) {
            break;
        }
    }
    assert_eq!(b.next_message().await, (3, announce));
    assert_eq!(lost.next_report().await, Received::Sent(2, false));
}

#[test]
async fn incomplete_or_unstorable_snapshot_is_not_announced() {
    let broken = || SnapshotStore { breaks_off: true, ..SnapshotStore::default() };
    let full = || SnapshotStore { is_full: true, ..SnapshotStore::default() };
    for (from, to) in [(broken(), SnapshotStore::default()), (SnapshotStore::default(), full())] {
        let mut a = Member::with(7, 1, from);
        let mut b = Member::with(7, 2, to);
        let _served = a.connect(&b);
        let announce = raft(raftpb::MessageType::MsgSnap, 9);
        a.send_snapshot(announce, Vec::new());
        assert_eq!(a.next_report().await, Received::Sent(2, false));
        assert!(b.reports.try_recv().is_err());
        assert_eq!(*b.snapshots.given_up.lock().unwrap(), 1);
    }
}

#[test]
async fn full_queue_drops_and_reports_messages() {
    let mut a = Member::new(1);
    // A port that accepts connections and never answers.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    a.set_peer(url);
    for term in 0..2_000 {
        a.peers.send(MemberId(2), heartbeat(term));
    }
    assert_eq!(a.next_report().await, Received::Unreachable(2));
    assert_eq!(a.metrics.network.send_failures(MemberId(2)).get(), 2_000 - 1_024);
}
