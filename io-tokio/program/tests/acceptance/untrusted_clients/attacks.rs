//! Three members whose leader receives attacks, or requests of careless clients.
//!
//! During each attack, another client writes and reads, at the leader and at another member: every
//! call must be answered. There must be no election, and the leader's memory is limited
//! (`docs/exposure.md`).

use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http_body::Frame;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use quorate_proto::etcdserverpb::RangeRequest;
use tokio::task::JoinSet;

use super::frames::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, PING, RST_STREAM, Raw, SETTINGS, bomb,
    frame, head_of_a_call,
};
use super::{Exposed, OTHERWISE, insist, require_open_files, runtime};
use crate::support::api::Api;
use crate::support::files::MIB;
use crate::support::secured::Pki;
use crate::support::wire::Exchange;
use crate::support::{Member, free_addr, in_time, is_quick, let_pass, wait_for, wait_for_async};

/// The initial window of HTTP/2.
const WINDOW: u32 = 65_535;
/// A flood has this many batches on each connection, and a batch of calls this many calls.
const BATCHES: u32 = 150;
const BATCH_CALLS: u32 = 40;

/// Opens connections that send only these bytes. In a long run, they are more than a member lets
/// wait at a time.
fn open_incomplete(server: SocketAddr, bytes: &[u8]) -> Vec<Raw> {
    let count = if is_quick() { 500 } else { 2_000 };
    (0..count).map(|_| Raw::connect(server, bytes)).collect()
}

/// Incomplete connections cost little, each and in total.
#[test]
#[release_tier(
    covered_by = "untrusted_clients::handshake_flood::half_open_handshakes_starve_no_client"
)]
fn incomplete_connections_block_no_client() {
    require_open_files();
    let pki = Pki::new();
    let mut tls_ports = Vec::new();
    let exposed = Exposed::start_with(3, |member| {
        let tls = free_addr();
        tls_ports.push(tls);
        let urls = format!("http://{},https://{tls}", member.client);
        member.replace_flag("listen-client-urls", &urls);
        member.replace_flag("cert-file", pki.member.cert.to_str().unwrap());
        member.replace_flag("key-file", pki.member.key.to_str().unwrap());
    });
    // A TLS record that announces a longer ClientHello than it contains.
    let hello = [22, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3];
    let tls = tls_ports[exposed.leader];
    exposed.withstand("half handshakes", OTHERWISE, |_| open_incomplete(tls, &hello));
    exposed.withstand("half prefaces", OTHERWISE, |it| open_incomplete(it, b"PRI * HTTP/2.0\r\n"));
    exposed.withstand("headers that trickle", OTHERWISE, |target| {
        let mut held = open_incomplete(target, b"POST /v3/kv/put HTTP/1.1\r\nhost: x\r\nx-slow: ");
        for _ in 0..3 {
            let_pass(Duration::from_millis(100));
            held.iter_mut().for_each(|raw| _ = raw.write(b"y"));
        }
        held
    });
    let half = b"POST /v3/kv/put HTTP/1.1\r\nhost: x\r\ncontent-length: 1000000\r\n\r\n{\"key\":";
    exposed.withstand("half bodies", OTHERWISE, |target| open_incomplete(target, half));
}

#[test]
fn ten_thousand_idle_connections_are_tolerated() {
    const COUNT: u64 = 10_000;
    const CONNECTION_BYTES_MAX: u64 = 24 << 10;
    require_open_files();
    // Otherwise the allocator keeps the pages of closed connections for a while, and the second
    // measurement depends on how soon it follows the first.
    let exposed = Exposed::start_with(if is_quick() { 1 } else { 3 }, Member::return_freed_memory);
    let bound = COUNT * CONNECTION_BYTES_MAX + OTHERWISE;
    let open = |target| (0..COUNT).map(|_| Raw::http2(target, WINDOW)).collect::<Vec<_>>();
    let first = exposed.withstand("idle connections", bound, open);
    wait_for("closed connections", || exposed.leader().metric("process_open_fds") < 200.0);
    // Their memory is free again for the next ones.
    let second = exposed.withstand("idle connections again", bound, open);
    assert!(second <= first + 24 * MIB, "{second} bytes after {first}");
}

/// Floods four connections at a time, each from its own thread. A connection gets `opening`, then
/// numbered batches of frames until the server closes it.
fn flood(connect: impl Fn() -> Raw + Sync, opening: &[u8], batch: impl Fn(u32) -> Vec<u8> + Sync) {
    let attack = || {
        let mut raw = connect();
        raw.write(opening);
        let is_accepted = |number| {
            // The attacker reads the answers at first, and then lets them pile up.
            if number < BATCHES / 2 {
                raw.skim();
            }
            raw.write(&batch(number))
        };
        if (0..BATCHES).all(is_accepted) {
            raw.finish();
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(attack);
        }
    });
}

/// The frames of the calls with the stream IDs that belong to this batch.
fn batch_of_calls(batch: u32, call: impl Fn(u32) -> Vec<u8>) -> Vec<u8> {
    (0..BATCH_CALLS).flat_map(|number| call(2 * (batch * BATCH_CALLS + number) + 1)).collect()
}

#[test]
#[release_tier(covered_by = "io-tokio/src/transport/listen/tests.rs")]
fn frame_floods_are_tolerated() {
    let exposed = Exposed::start();
    let withstand = |what, growth_max, opening: &[u8], batch: &(dyn Fn(u32) -> Vec<u8> + Sync)| {
        exposed.withstand(what, growth_max, |it| flood(|| Raw::http2(it, WINDOW), opening, batch));
    };
    let head = head_of_a_call();
    let begin = |stream| frame(HEADERS, END_HEADERS, stream, &head);
    withstand("pings", OTHERWISE, &[], &|_| frame(PING, 0, 0, &[7; 8]).repeat(500));
    withstand("settings", OTHERWISE, &[], &|_| frame(SETTINGS, 0, 0, &[]).repeat(500));
    let cancel = |stream| [begin(stream), frame(RST_STREAM, 0, stream, &[0, 0, 0, 8])].concat();
    withstand("cancelled calls", OTHERWISE, &[], &|batch| batch_of_calls(batch, cancel));
    withstand("empty data", OTHERWISE, &begin(1), &|_| frame(DATA, 0, 1, &[]).repeat(1_000));
    // As much as the windows of four connections allow, and the overhead of keeping it.
    let unread = 4 * 12 * MIB + OTHERWISE;
    let bytes = [1, 3].map(|stream| frame(DATA, 0, stream, &[0])).concat().repeat(500);
    withstand("data byte by byte", unread, &[1, 3].map(begin).concat(), &|_| bytes.clone());
    let ended = frame(HEADERS, END_HEADERS | END_STREAM, 1, &head);
    withstand("data after the end", unread, &ended, &|_| frame(DATA, 0, 1, &[0; 300]).repeat(100));
    let open_calls = 4 * u64::from(BATCHES * BATCH_CALLS) * (6 << 10) + OTHERWISE;
    withstand("calls that begin", open_calls, &[], &|batch| batch_of_calls(batch, begin));
}

#[test]
fn header_floods_are_tolerated() {
    let exposed = Exposed::start();
    exposed.withstand("headers without an end", OTHERWISE, |target| {
        let begin = frame(HEADERS, 0, 1, &head_of_a_call());
        let more = frame(CONTINUATION, 0, 1, &b"\x00\x01a\x01b".repeat(1_000));
        flood(|| Raw::http2(target, WINDOW), &begin, |_| more.repeat(2));
        let mut raw = Raw::http2(target, WINDOW);
        raw.write(&[begin, more.repeat(256)].concat());
        assert!(raw.is_closed_by_server());
    });
    exposed.withstand("headers that unfold", OTHERWISE, |target| {
        let call = |batch| frame(HEADERS, END_HEADERS | END_STREAM, 2 * batch + 1, &bomb());
        flood(|| Raw::http2(target, WINDOW), &[], call);
    });
    exposed.withstand("headers of HTTP/1 without an end", OTHERWISE, |target| {
        let header = [b"x-long: ".as_slice(), &[b'x'; 1_000], b"\r\n"].concat();
        let begin = b"GET /health HTTP/1.1\r\nhost: x\r\n";
        flood(|| Raw::connect(target, b""), begin, |_| header.repeat(200));
    });
}

#[test]
fn oversized_requests_are_refused() {
    let exposed = Exposed::start();
    exposed.withstand("too large requests", OTHERWISE + 64 * MIB, |target| {
        std::thread::scope(|scope| {
            for _ in 0..16 {
                scope.spawn(|| {
                    let api = Api::new(target);
                    for _ in 0..4 {
                        let refused = api.put("large", vec![7; 4 << 20]).unwrap_err();
                        assert_eq!(refused.code(), tonic::Code::ResourceExhausted, "{refused}");
                    }
                });
            }
        });
        for _ in 0..4 {
            let body = format!("{{\"key\":\"YQ==\",\"value\":\"{}\"}}", "A".repeat(16 << 20));
            let mut exchange = Exchange::start(target, "POST /v3/kv/put", "", body.as_bytes());
            assert_eq!(exchange.status(), 429);
        }
    });
}

/// Size of the stored data, which the attackers request.
const STORED: u64 = 64 * MIB;
const VALUE_BYTES: usize = 100 << 10;
/// Limit for the memory of large answers, and the same amount for data that are read from the store
/// and cached for the next reader.
const REPLIES: u64 = 2 * 256 * MIB;

fn fill(api: &Api) {
    let pair = |number: u64| (format!("all/{number:06}"), vec![number as u8; VALUE_BYTES]);
    for numbers in (0..STORED / VALUE_BYTES as u64).collect::<Vec<_>>().chunks(10) {
        api.put_all(numbers.iter().copied().map(pair)).unwrap();
    }
}

/// An encoded request for all keys.
fn everything() -> Bytes {
    let all = Bytes::from_static(b"\0");
    let request = RangeRequest { key: all.clone(), range_end: all, ..<_>::default() };
    let message = request.encode_to_vec();
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    [&[0], &length[..], &message].concat().into()
}

pub(crate) type Calls = SendRequest<BoxBody<Bytes, Infallible>>;

pub(crate) async fn connect(server: SocketAddr) -> Calls {
    let io = TokioIo::new(tokio::net::TcpStream::connect(server).await.unwrap());
    let (calls, connection) = handshake(TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);
    calls
}

/// Makes a call, and counts the received bytes. Returns the status code, if the call ends.
pub(crate) async fn call(
    mut calls: Calls,
    path: &str,
    body: BoxBody<Bytes, Infallible>,
    bytes: &AtomicU64,
) -> Option<String> {
    let request = http::Request::post(format!("http://localhost{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(body);
    let answer = calls.send_request(request.unwrap()).await.ok()?;
    let code = |headers: &http::HeaderMap| {
        headers.get("grpc-status").map(|code| code.to_str().unwrap().to_owned())
    };
    let mut ended = code(answer.headers());
    let mut body = answer.into_body();
    while let Some(Ok(frame)) = body.frame().await {
        let length = frame.data_ref().map_or(0, |data| data.len() as u64);
        bytes.fetch_add(length, Ordering::Relaxed);
        ended = frame.trailers_ref().and_then(code).or(ended);
    }
    ended
}

/// Requests all keys.
async fn list(calls: Calls, path: &str, bytes: &AtomicU64) -> Option<String> {
    call(calls, path, Full::new(everything()).boxed(), bytes).await
}

/// Number of connections, and of calls on each, that send incomplete messages.
const HALVES: [usize; 2] = [16, 50];
/// Announced size of such a message.
const ANNOUNCED: u32 = 3 << 19;
const SENT: usize = 1 << 20;
/// Limit for the memory of incomplete messages.
const PARTS: u64 = 256 * MIB;
/// That limit and half as much again: each message has a buffer of its announced size from the
/// beginning.
const ARRIVING: u64 = PARTS * 3 / 2;

#[test]
#[release_tier(covered_by = "io-tokio/src/grpc/partial_messages.rs")]
fn unfinished_messages_share_a_memory_limit() {
    let exposed = Exposed::start_with(3, Member::return_freed_memory);
    let half = Bytes::from([&[0], &ANNOUNCED.to_be_bytes()[..], &vec![7; SENT]].concat());
    let send = async |target| {
        let mut puts = JoinSet::new();
        for _ in 0..HALVES[0] {
            for calls in vec![connect(target).await; HALVES[1]] {
                let begun = stream::iter([Ok(Frame::data(half.clone()))]);
                let body = BoxBody::new(StreamBody::new(begun.chain(stream::once(pending()))));
                let path = "/etcdserverpb.KV/Put";
                puts.spawn(async move { call(calls, path, body, &AtomicU64::new(0)).await });
            }
        }
        while puts.len() > PARTS as usize / SENT + 1 {
            let code = in_time("a refusal", puts.join_next()).await.unwrap().unwrap();
            assert_eq!(code.as_deref(), Some("8"), "RESOURCE_EXHAUSTED");
        }
        while puts.try_join_next().is_some() {}
        assert!(!puts.is_empty(), "the messages that fit are kept");
        puts
    };
    let runtime = runtime();
    exposed.withstand("half messages", ARRIVING + OTHERWISE, |it| runtime.block_on(send(it)));
}

/// Makes a thousand concurrent calls for all keys, until more has arrived than the member may hold.
async fn list_everything(target: SocketAddr, path: &'static str) {
    let bytes = Arc::new(AtomicU64::new(0));
    let mut lists = JoinSet::new();
    for _ in 0..20 {
        for calls in vec![connect(target).await; 50] {
            let bytes = bytes.clone();
            lists.spawn(async move { list(calls, path, &bytes).await });
        }
    }
    for copies in 1..=(REPLIES + OTHERWISE) / STORED {
        wait_for_async(path, async || bytes.load(Ordering::Relaxed) > copies * STORED).await;
    }
    // Ranges are answered one by one, streams concurrently.
    let ended = std::iter::from_fn(|| lists.try_join_next()).map(Result::unwrap);
    let whole = ended.filter(|code| code.as_deref() == Some("0")).count() as u64;
    assert!(whole * (STORED - MIB) <= bytes.load(Ordering::Relaxed), "{whole} are complete");
}

/// Requests all keys on connections that accept no answer. A client that reads still gets its own.
fn list_and_take_nothing(target: SocketAddr) -> [Raw; 12] {
    let mut call = frame(HEADERS, END_HEADERS, 1, &head_of_a_call());
    call.extend(frame(DATA, END_STREAM, 1, &everything()));
    let mut held = [(); 12].map(|()| Raw::http2(target, 0));
    held.iter_mut().for_each(|raw| assert!(raw.write(&call)));
    // Connections are accepted in order, so the member has those calls before the next one.
    insist(|| Api::new(target).status());
    let bytes = AtomicU64::new(0);
    let listing = async { list(connect(target).await, "/etcdserverpb.KV/Range", &bytes).await };
    assert_eq!(runtime().block_on(in_time("all keys", listing)).as_deref(), Some("0"));
    assert!(bytes.into_inner() > STORED - MIB);
    held
}

#[test]
#[release_tier(covered_by = "io-tokio/src/grpc/reply_memory/tests.rs")]
fn thousand_full_ranges_use_bounded_memory() {
    let exposed = Exposed::start();
    fill(&exposed.leader().api());
    let bound = REPLIES + OTHERWISE;
    for path in ["/etcdserverpb.KV/Range", "/etcdserverpb.KV/RangeStream"] {
        exposed.withstand(path, bound, |it| runtime().block_on(list_everything(it, path)));
    }
    exposed.withstand("lists nobody takes", bound, list_and_take_nothing);
}
