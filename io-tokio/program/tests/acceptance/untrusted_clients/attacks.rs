//! Three members whose leader receives attacks, or requests of careless clients.
//!
//! During each attack, another client writes and reads, at the leader and at another member: every
//! call must be answered. There must be no election, and the leader's memory is limited. Latencies
//! are printed, but not checked (`docs/exposure.md`).

use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http_body::Frame;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_test_harness::missing;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;

use super::frames::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, PING, RST_STREAM, Raw, SETTINGS, bomb,
    frame, head_of_a_call,
};
use super::{Exposed, insist, settle};
use crate::support::api::Api;
use crate::support::pki::{Authority, CertificateSpec};
use crate::support::wire::Exchange;
use crate::support::{is_quick, require_long_run};

pub(crate) const MIB: u64 = 1 << 20;
/// Memory growth for other reasons during an attack: tables of the store, segments of the log, and
/// what the allocator keeps.
pub(crate) const OTHERWISE: u64 = 64 * MIB;

/// Raises the limit of open files. The test cannot run with a lower one.
fn require_open_files(descriptors: u64) {
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let is_enough = getrlimit(Resource::Nofile).current.is_none_or(|most| most >= descriptors);
    if !is_enough {
        missing(format!("this process may not open {descriptors} files"));
    }
}

/// Opens connections that send only these bytes, and holds them for a while.
fn hold(server: SocketAddr, count: usize, words: &[u8], while_held: Duration) {
    let held: Vec<Raw> = (0..count).map(|_| Raw::say(server, words)).collect();
    std::thread::sleep(while_held);
    drop(held);
}

/// Incomplete connections cost little, each and in total.
#[test]
fn incomplete_connections_block_no_client() {
    let _turn = take_turn();
    require_open_files(4_096);
    let dir = TempDir::with_prefix("exposed").unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let issued = authority.issue("member", &CertificateSpec::default());
    let flag = |name: &str, path: &std::path::Path| format!("{name}={}", path.display());
    let flags = [flag("cert-file", &issued.cert), flag("key-file", &issued.key)];
    let (exposed, secure) = Exposed::start_secure(&flags);
    let secure = secure[exposed.leader];
    let count = if is_quick() { 500 } else { 2_000 };
    let a_while = Duration::from_secs(3);

    // A TLS record that announces a longer ClientHello than it contains.
    let hello = [22, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3];
    exposed.withstand("half handshakes", OTHERWISE, |_| hold(secure, count, &hello, a_while));
    exposed.withstand("half prefaces", OTHERWISE, |target| {
        hold(target, count, b"PRI * HTTP/2.0\r\n", a_while);
    });
    exposed.withstand("headers that trickle", OTHERWISE, |target| {
        let head = b"POST /v3/kv/put HTTP/1.1\r\nhost: x\r\nx-slow: ";
        let mut held: Vec<Raw> = (0..count).map(|_| Raw::say(target, head)).collect();
        for _ in 0..3 {
            held.iter_mut().for_each(|raw| _ = raw.write(b"y"));
            std::thread::sleep(Duration::from_secs(1));
        }
    });
    exposed.withstand("half bodies", OTHERWISE, |target| {
        let half =
            b"POST /v3/kv/put HTTP/1.1\r\nhost: x\r\ncontent-length: 1000000\r\n\r\n{\"key\":";
        hold(target, count, half, a_while);
    });
}

/// Runs one attack at a time, because each measures its effect on others.
static TURN: Mutex<()> = Mutex::new(());

/// Waits for the test's turn, which ends when this is dropped.
pub(crate) fn take_turn() -> MutexGuard<'static, ()> {
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Maximum memory of an idle connection, in bytes.
const IDLE_CONNECTION_BYTES: u64 = 24 << 10;

#[test]
fn ten_thousand_idle_connections_are_tolerated() {
    let _turn = take_turn();
    require_open_files(12_288);
    let exposed = Exposed::start();
    let count = 10_000;
    let bound = count * IDLE_CONNECTION_BYTES + OTHERWISE;
    let most = exposed.withstand("idle connections", bound, |target| {
        let held: Vec<Raw> = (0..count).map(|_| Raw::http2(target, 65_535)).collect();
        std::thread::sleep(Duration::from_secs(3));
        // New clients can still connect.
        let api = Api::new(target);
        insist(|| api.status());
        drop(held);
    });
    // Their memory is free again for the next ones.
    settle();
    // The process takes memory again that it gave back to the system.
    let given_back = most.saturating_sub(exposed.rss_bytes());
    exposed.withstand("idle connections again", given_back + 24 * MIB, |target| {
        let held: Vec<Raw> = (0..count).map(|_| Raw::http2(target, 65_535)).collect();
        std::thread::sleep(Duration::from_secs(1));
        drop(held);
    });
}

/// Floods each of these connections from its own thread for a while.
fn flood(server: SocketAddr, window: u32, words: impl Fn(&mut Raw, Instant) + Sync) {
    let until = Instant::now() + Duration::from_secs(if is_quick() { 2 } else { 4 });
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                // A disconnected attacker connects again.
                while Instant::now() < until {
                    words(&mut Raw::http2(server, window), until);
                }
            });
        }
    });
}

/// Repeats the same bytes until it is disconnected.
fn repeat(raw: &mut Raw, until: Instant, words: &[u8]) {
    while Instant::now() < until && raw.write(words) {
        raw.skim();
    }
}

#[test]
fn frame_floods_are_tolerated() {
    let _turn = take_turn();
    let exposed = Exposed::start();
    let head = head_of_a_call();
    exposed.withstand("pings", OTHERWISE, |target| {
        let pings = frame(PING, 0, 0, &[7; 8]).repeat(500);
        flood(target, 65_535, |raw, until| repeat(raw, until, &pings));
    });
    exposed.withstand("settings", OTHERWISE, |target| {
        let settings = frame(SETTINGS, 0, 0, &[]).repeat(500);
        flood(target, 65_535, |raw, until| repeat(raw, until, &settings));
    });
    exposed.withstand("calls taken back", OTHERWISE, |target| {
        flood(target, 65_535, |raw, until| {
            for first in (1..).step_by(400) {
                let call = |stream| {
                    let begun = frame(HEADERS, END_HEADERS, stream, &head);
                    [begun, frame(RST_STREAM, 0, stream, &[0, 0, 0, 8])].concat()
                };
                let calls: Vec<u8> = (first..first + 400).step_by(2).flat_map(call).collect();
                if Instant::now() > until || !raw.write(&calls) {
                    break;
                }
                raw.skim();
            }
        });
    });
    exposed.withstand("empty data", OTHERWISE, |target| {
        let empty = frame(DATA, 0, 1, &[]).repeat(1_000);
        flood(target, 65_535, |raw, until| {
            raw.write(&frame(HEADERS, END_HEADERS, 1, &head));
            repeat(raw, until, &empty);
        });
    });
    // As much as the windows of four connections allow, and the overhead of keeping it.
    let unread = 4 * 12 * MIB + OTHERWISE;
    exposed.withstand("data byte by byte", unread, |target| {
        let byte = |stream| frame(DATA, 0, stream, &[0]);
        let bytes = [byte(1), byte(3)].concat().repeat(500);
        flood(target, 65_535, |raw, until| {
            for stream in [1, 3] {
                raw.write(&frame(HEADERS, END_HEADERS, stream, &head));
            }
            repeat(raw, until, &bytes);
        });
    });
    exposed.withstand("data for calls that are over", unread, |target| {
        let late = frame(DATA, 0, 1, &[0; 300]).repeat(100);
        flood(target, 65_535, |raw, until| {
            raw.write(&frame(HEADERS, END_HEADERS | END_STREAM, 1, &head));
            // The answers are not read.
            while Instant::now() < until && raw.write(&late) {}
        });
    });
    exposed.withstand("calls that begin", 4 * 16_384 * (6 << 10) + OTHERWISE, |target| {
        flood(target, 65_535, |raw, until| {
            for first in (1..).step_by(400) {
                let call = |stream| frame(HEADERS, END_HEADERS, stream, &head);
                let calls: Vec<u8> = (first..first + 400).step_by(2).flat_map(call).collect();
                if Instant::now() > until || !raw.write(&calls) {
                    break;
                }
                raw.skim();
            }
        });
    });
}

#[test]
fn header_floods_are_tolerated() {
    let _turn = take_turn();
    let exposed = Exposed::start();
    exposed.withstand("headers without an end", OTHERWISE, |target| {
        let more = frame(CONTINUATION, 0, 1, &b"\x00\x01a\x01b".repeat(1_000));
        flood(target, 65_535, |raw, until| {
            raw.write(&frame(HEADERS, 0, 1, &head_of_a_call()));
            repeat(raw, until, &more);
        });
        let mut raw = Raw::http2(target, 65_535);
        raw.write(&frame(HEADERS, 0, 1, &head_of_a_call()));
        let much = more.repeat(256);
        raw.write(&much);
        assert!(raw.is_left_within(Duration::from_secs(10)), "a head without an end");
    });
    exposed.withstand("headers that unfold", OTHERWISE, |target| {
        let block = bomb();
        flood(target, 65_535, |raw, until| {
            for stream in (1..).step_by(2) {
                let call = frame(HEADERS, END_HEADERS | END_STREAM, stream, &block);
                if Instant::now() > until || !raw.write(&call) {
                    break;
                }
                raw.skim();
            }
        });
    });
    exposed.withstand("headers of HTTP/1 without an end", OTHERWISE, |target| {
        flood(target, 65_535, |_, until| {
            let mut raw = Raw::say(target, b"GET /health HTTP/1.1\r\nhost: x\r\n");
            let header = [b"x-long: ".as_slice(), &[b'x'; 1_000], b"\r\n"].concat();
            while Instant::now() < until && raw.write(&header) {}
        });
    });
}

#[test]
fn oversized_requests_are_refused() {
    let _turn = take_turn();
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
            assert_eq!(exchange.code(Duration::from_secs(20)), Some(429));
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
    for number in 0..STORED / VALUE_BYTES as u64 {
        api.put(&format!("all/{number:06}"), vec![number as u8; VALUE_BYTES]).unwrap();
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

/// Makes calls with incomplete messages. Returns how many were refused in time.
fn send_halves(target: SocketAddr, within: Duration) -> u64 {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let refused = Arc::new(AtomicU64::new(0));
    let half = Bytes::from([&[0], &ANNOUNCED.to_be_bytes()[..], &vec![7; SENT]].concat());
    runtime.block_on(async {
        for _ in 0..HALVES[0] {
            let calls = connect(target).await;
            for _ in 0..HALVES[1] {
                let (calls, refused) = (calls.clone(), refused.clone());
                let begun = stream::iter([Ok(Frame::data(half.clone()))]);
                let body = StreamBody::new(begun.chain(stream::once(pending())));
                tokio::spawn(async move {
                    let body = BoxBody::new(body);
                    let code = call(calls, "/etcdserverpb.KV/Put", body, &AtomicU64::new(0)).await;
                    // 8: RESOURCE_EXHAUSTED
                    refused.fetch_add(u64::from(code.as_deref() == Some("8")), Ordering::Relaxed);
                });
            }
        }
        tokio::time::sleep(within).await;
    });
    refused.load(Ordering::Relaxed)
}

#[test]
fn unfinished_messages_share_a_memory_limit() {
    let _turn = take_turn();
    let exposed = Exposed::start_without_spare_memory();
    exposed.withstand("halves of messages", ARRIVING + OTHERWISE, |target| {
        let refused = send_halves(target, Duration::from_secs(10));
        let count = (HALVES[0] * HALVES[1]) as u64;
        let kept = PARTS / SENT as u64;
        eprintln!("{refused} of {count} refused");
        assert!((count - kept - 1..count).contains(&refused), "{refused} of {count}");
    });
}

/// Makes a thousand concurrent calls for all keys. Returns how many were answered completely in
/// time, and the number of received bytes.
fn list_everything(target: SocketAddr, path: &'static str, within: Duration) -> [u64; 2] {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let counts = Arc::new([AtomicU64::new(0), AtomicU64::new(0)]);
    runtime.block_on(async {
        for _ in 0..20 {
            let calls = connect(target).await;
            for _ in 0..50 {
                let (calls, counts) = (calls.clone(), counts.clone());
                tokio::spawn(async move {
                    if list(calls, path, &counts[1]).await.as_deref() == Some("0") {
                        counts[0].fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
        }
        tokio::time::sleep(within).await;
    });
    runtime.shutdown_background();
    [0, 1].map(|it| counts[it].load(Ordering::Relaxed))
}

/// Requests all keys, and does not read the answers for a while.
fn list_and_take_nothing(target: SocketAddr, while_held: Duration) {
    let mut call = frame(HEADERS, END_HEADERS, 1, &head_of_a_call());
    call.extend(frame(DATA, END_STREAM, 1, &everything()));
    let held: Vec<Raw> = (0..12)
        .map(|_| {
            let mut raw = Raw::http2(target, 0);
            raw.write(&call);
            raw
        })
        .collect();
    std::thread::sleep(while_held);
    // A client that reads still gets its answer.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let bytes = AtomicU64::new(0);
    let ended = runtime.block_on(async {
        let listing = list(connect(target).await, "/etcdserverpb.KV/Range", &bytes);
        tokio::time::timeout(Duration::from_secs(90), listing).await
    });
    assert_eq!(ended.unwrap().as_deref(), Some("0"));
    assert!(bytes.into_inner() > STORED - MIB);
    drop(held);
}

#[test]
fn thousand_full_ranges_use_bounded_memory() {
    // The limits are tight, and on a busy machine there may be an election.
    require_long_run();
    let _turn = take_turn();
    let exposed = Exposed::start();
    fill(&Api::new(exposed.target()));
    let within = Duration::from_secs(20);
    for path in ["/etcdserverpb.KV/Range", "/etcdserverpb.KV/RangeStream"] {
        exposed.withstand(path, REPLIES + OTHERWISE, |target| {
            let [whole, bytes] = list_everything(target, path, within);
            eprintln!("{path}: {whole} of 1000 whole, {} MiB within {within:?}", bytes / MIB);
            // Ranges are answered one by one, streams concurrently.
            assert!(whole * (STORED - MIB) <= bytes && bytes > STORED, "{whole}, {bytes} bytes");
        });
    }
    exposed.withstand("lists nobody takes", REPLIES + OTHERWISE, |target| {
        list_and_take_nothing(target, Duration::from_secs(2));
    });
}
