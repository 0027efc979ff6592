//! Limits for clients, as set by flags. A real etcd must pass as well.

use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest, WatchCreateRequest};
use tonic::Code;
use tonic::transport::Channel;

use crate::support::api::{channel, creating};
use crate::support::ctl::Ctl;
use crate::support::http2::{END_HEADERS, Frames, GOAWAY, HEADERS, PING, SETTINGS, connect, frame};
use crate::support::{
    Cluster, Member, Stopwatch, in_time, let_pass, let_pass_async, require_quorate, wait_for_async,
};

const PING_DATA: [u8; 8] = [1; 8];

fn started(flags: &[&str]) -> (Cluster, SocketAddr) {
    let cluster = Cluster::start_steady(1, flags);
    let addr = cluster.members[0].client;
    (cluster, addr)
}

/// Connects, and opens a watch stream without sending a request.
fn open_watch(addr: SocketAddr) -> Frames<TcpStream> {
    // POST, http, the path, and gRPC's headers, without compression.
    let mut block = vec![0x83, 0x86];
    for (name, value) in [
        (":path", "/etcdserverpb.Watch/Watch"),
        (":authority", "localhost"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ] {
        block.extend([0, name.len() as u8]);
        block.extend(name.as_bytes());
        block.push(value.len() as u8);
        block.extend(value.as_bytes());
    }
    let mut frames = Frames::new(connect(addr));
    frames.send(HEADERS, END_HEADERS, 1, &block);
    frames
}

/// Sends a ping, which must be answered.
fn ping(frames: &mut Frames<TcpStream>) {
    frames.send(PING, 0, 0, &PING_DATA);
    loop {
        let (kind, _, payload) = frames.receive().expect("the connection lives");
        assert_ne!(kind, GOAWAY, "{payload:?}");
        if kind == PING && payload == PING_DATA {
            return;
        }
    }
}

/// Sends pings in one write. The server must say that they are too many, and close the connection.
fn assert_too_many(mut frames: Frames<TcpStream>, pings: usize) {
    frames.0.write_all(&frame(PING, 0, 0, &PING_DATA).repeat(pings)).expect("a write");
    let goaways = std::iter::from_fn(|| frames.receive()).filter(|(kind, ..)| *kind == GOAWAY);
    let (_, _, payload) = goaways.last().expect("a reason");
    assert_eq!(&payload[7..], b"\x0btoo_many_pings");
}

#[test]
fn pings_without_a_call_get_goaway() {
    let (_cluster, addr) = started(&[]);
    let mut frames = Frames::new(connect(addr));
    (0..3).for_each(|_| ping(&mut frames));
    assert_too_many(frames, 1);
}

#[test]
fn pings_during_a_call_are_limited_by_flag() {
    let (_cluster, addr) = started(&["--grpc-keepalive-min-time=300ms"]);
    let mut frames = open_watch(addr);
    for _ in 0..6 {
        ping(&mut frames);
        let_pass(Duration::from_millis(330));
    }
    assert_too_many(frames, 20);
}

/// Go clients ping whenever data arrives, to measure the bandwidth.
#[test]
fn pings_during_a_large_response_are_allowed() {
    let (cluster, _) = started(&[]);
    let ctl = Ctl::find(&cluster);
    let value = "v".repeat(200_000);
    for number in 0..5 {
        ctl.run_with_input(&["put", &format!("k{number}")], &value);
    }
    let all = ctl.run(&["get", "k", "--prefix", "--print-value-only"]);
    assert!(all == (value + "\n").repeat(5), "{} bytes", all.len());
}

#[test]
fn unresponsive_client_is_disconnected() {
    let flags = ["--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=500ms"];
    let (_cluster, addr) = started(&flags);
    let opened = Stopwatch::start();
    let mut frames = open_watch(addr);
    while frames.receive().is_some() {}
    opened.assert_at_least(Duration::from_millis(1_500), "the client was disconnected");
}

#[test]
fn concurrent_streams_are_limited_by_flag() {
    let (_cluster, addr) = started(&["--max-concurrent-streams=7"]);
    let (kind, _, settings) = Frames::new(connect(addr)).receive().expect("settings");
    assert_eq!(kind, SETTINGS);
    let streams_max = settings.chunks(6).find(|setting| setting[..2] == [0, 3]);
    assert_eq!(streams_max, Some(&[0, 3, 0, 0, 0, 7][..]));
}

#[test]
async fn request_size_is_limited_by_flag() {
    let (_cluster, addr) = started(&["--max-request-bytes=10000"]);
    let mut kv = KvClient::new(channel(addr));
    let mut put = async |bytes: usize| {
        let value = Bytes::from(vec![b'v'; bytes]);
        let request = PutRequest { key: Bytes::from_static(b"k"), value, ..Default::default() };
        kv.put(request).await.map(|_| ()).map_err(|status| status.code())
    };
    assert_eq!(put(9_900).await, Ok(()));
    assert_eq!(put(10_001).await, Err(Code::InvalidArgument));
    assert_eq!(put(10_000 + (512 << 10) - 50).await, Err(Code::InvalidArgument));
    assert_eq!(put(10_000 + (512 << 10)).await, Err(Code::ResourceExhausted));
    let mut plain = KvClient::new(channel(addr));
    let request = PutRequest { value: vec![0; 600_000].into(), ..Default::default() };
    let status = plain.put(request).await.expect_err("it is too large");
    let text = "grpc: received message larger than max (600004 vs. 534288)";
    assert_eq!((status.code(), status.message()), (Code::ResourceExhausted, text));
}

/// Puts values of 1 MiB as fast as they are accepted. Returns the number of refusals for lack of
/// memory.
async fn put_much(kv: KvClient<Channel>, client: usize, puts: usize) -> usize {
    let value = Bytes::from(vec![b'v'; 1 << 20]);
    let mut taken = 0;
    let mut refused = 0;
    while taken < puts {
        let key = format!("much/{client}/{taken}").into();
        let request = PutRequest { key, value: value.clone(), ..Default::default() };
        match kv.clone().put(request).await {
            Ok(_) => taken += 1,
            Err(status) => {
                let told = (status.code(), status.message());
                assert_eq!(told, (Code::Unknown, "etcdserver: too many requests"));
                refused += 1;
                let_pass_async(Duration::from_millis(20)).await;
            }
        }
    }
    refused
}

/// The member's peak memory while the work runs.
async fn most_resident<T>(member: &Member, work: impl Future<Output = T>) -> (u64, T) {
    let mut most = 0;
    let mut work = std::pin::pin!(work);
    loop {
        most = most.max(member.own_bytes());
        tokio::select! {
            biased;
            done = &mut work => return (most, done),
            () = let_pass_async(Duration::from_millis(10)) => {}
        }
    }
}

#[test(flavor = "multi_thread", worker_threads = 2)]
#[release_tier(covered_by = "io-tokio/src/memory.rs")]
async fn memory_is_limited_by_flag() {
    const LIMIT: u64 = 512 << 20;
    require_quorate();
    let (cluster, addr) = started(&[&format!("--memory-limit-bytes={LIMIT}")]);
    let member = &cluster.members[0];
    let kv = KvClient::new(channel(addr));
    let clients = (0..32).map(|client| put_much(KvClient::new(channel(addr)), client, 20));
    let (most, refused) = most_resident(member, futures_util::future::join_all(clients)).await;
    let refused: usize = refused.iter().sum();
    eprintln!("640 taken, {refused} refused, {} MiB at the most", most >> 20);

    // All lists together are larger than the memory limit.
    let list = || async {
        let key = "much/".into();
        let range_end = "much0".into();
        let request = RangeRequest { key, range_end, ..RangeRequest::default() };
        let mut kv = kv.clone().max_decoding_message_size(1 << 30);
        kv.range(request).await.map(|_| ()).map_err(|status| status.code())
    };
    let lists = futures_util::future::join_all((0..16).map(|_| list()));
    let (most_of_lists, done) = most_resident(member, lists).await;
    eprintln!("{done:?}, {} MiB at the most", most_of_lists >> 20);
    assert!(done.iter().all(|listed| *listed == Err(Code::Unknown)));
    assert!(most.max(most_of_lists) < LIMIT);

    // The lists are complete, and their memory is free again.
    let put = async || {
        let request = PutRequest { key: "later".into(), ..PutRequest::default() };
        kv.clone().put(request).await.is_ok()
    };
    wait_for_async("free memory", put).await;
}

#[test]
async fn progress_interval_follows_flag() {
    let (_cluster, addr) = started(&["--watch-progress-notify-interval=100ms"]);
    let create = WatchCreateRequest { key: "k".into(), progress_notify: true, ..<_>::default() };
    let messages = creating(vec![create]);
    let created = Stopwatch::start();
    let mut frames = WatchClient::new(channel(addr)).watch(messages).await.expect("a watch");
    let frames = frames.get_mut();
    assert!(frames.message().await.expect("a frame").expect("a frame").created);
    // The default interval is longer than the deadline.
    for _ in 0..5 {
        let frame = in_time("progress", frames.message()).await.expect("a frame").expect("a frame");
        assert_eq!((frame.watch_id, frame.events.len(), frame.canceled), (0, 0, false));
    }
    created.assert_at_least(Duration::from_millis(350), "five notifications");
}
