//! The JSON gateway, tested with raw HTTP on loopback in front of a scripted member.

use std::net::SocketAddr;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2::SendRequest;
use quorate_core::error::Refusal;
use quorate_core::{Request, Response};
use quorate_io_tokio::gateway::Gateway;
use quorate_io_tokio::http::Surface;
use quorate_io_tokio::transport::listen::NoGrpc;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_test_support::faulty_fs::Rng;
use tokio::task::spawn_blocking;
use tokio_tungstenite::tungstenite::{Message, client};

use super::fake::{
    Call, Fake, Served, leaderless, leading, loopback, serve, serve_with, view_without_keys,
};
use crate::support::wire::{Exchange, Next, ask};
use crate::support::{DEADLINE, is_quick, let_pass_async};

/// Time without an event that proves that none comes.
const MOMENT: Duration = Duration::from_millis(300);
const CREATE: &str = r#"{"create_request":{"key":"YQ=="}}"#;
const CREATED: &str = "{\"result\":{\"created\":true}}\n";

fn served(fake: &Fake) -> Served {
    let services = fake.services();
    let gateway = Gateway::new(services.clone(), fake.context().limits.message_bytes_max);
    serve_with(loopback(), Some(services), Some(gateway), fake.pages(Surface::Client))
}

/// Sends a request from a thread that may block.
async fn posted(
    server: SocketAddr,
    path: &str,
    headers: &'static str,
    body: impl Into<Vec<u8>>,
) -> (u16, String) {
    let request = format!("POST {path}");
    let body = body.into();
    spawn_blocking(move || ask(server, &request, headers, &body)).await.unwrap()
}

/// Answers puts, refuses everything else, and confirms watches, as long as it runs.
async fn answer_all(mut fake: Fake) {
    while let Some(call) = fake.calls.recv().await {
        match call {
            Call::Request(Request::Put(_), answer) => {
                let _ = answer.send(Ok(Response::Put(pb::PutResponse::default())));
            }
            Call::Request(_, answer) => drop(answer.send(Err(Refusal::Stopped))),
            Call::Read(answer) => drop(answer.send(Ok(()))),
            _ => {}
        }
    }
}

/// Waits for the next watch stream, and confirms its watch.
async fn confirm_watch(fake: &mut Fake) -> tokio::sync::mpsc::Sender<pb::WatchResponse> {
    let Call::Open(_, _, frames) = fake.next_call().await else { panic!() };
    let Call::Watch(..) = fake.next_call().await else { panic!() };
    frames.send(pb::WatchResponse { created: true, ..Default::default() }).await.unwrap();
    frames
}

#[test]
async fn refusal_keeps_its_code_and_text() {
    let fake = Fake::new(leading());
    let served = served(&fake);
    let server = served.address();
    let answering = tokio::spawn(answer_all(fake));
    let large = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "QUFB".repeat(1_500));
    let larger = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "QUFB".repeat(4_100));
    for (path, body, code, expected) in [
        ("/v3/kv/put", r#"{"key":"YQ=="}"#, 200, "{}"),
        ("/v3/lease/grant", "", 503, r#"{"code":14,"message":"etcdserver: server stopped"}"#),
        (
            "/v3/kv/put",
            &large,
            429,
            r#"{"code":8,"message":"grpc: received message larger than max (4506 vs. 4096)"}"#,
        ),
        (
            "/v3/kv/put",
            &larger,
            429,
            r#"{"code":8,"message":"grpc: received JSON larger than max (16384)"}"#,
        ),
    ] {
        assert_eq!(posted(server, path, "", body).await, (code, expected.to_owned()));
    }
    answering.abort();
}

#[test]
async fn only_marked_headers_reach_the_services() {
    let fake = Fake::new(leaderless());
    let served = served(&fake);
    let server = served.address();
    for (headers, expected) in [
        ("hasleader: true\r\n", 200),
        ("grpc-metadata-grpc-encoding: zip\r\n", 200),
        ("Grpc-Metadata-HasLeader: true\r\nAuthorization: a\r\n", 503),
    ] {
        let (code, text) = posted(server, "/v3/maintenance/status", headers, "{}").await;
        assert_eq!(code, expected, "{text}");
    }
}

#[test]
async fn stream_survives_half_close_and_ends_with_its_client() {
    let mut fake = Fake::new(leading());
    let served = served(&fake);
    let server = served.address();
    let asking = spawn_blocking(move || {
        let head = "POST /v3/watch HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n";
        let chunk = |text: &str| format!("{:x}\r\n{text}\r\n", text.len()).into_bytes();
        let mut exchange = Exchange::raw(server, head, &chunk(&CREATE[..10]));
        assert_eq!(exchange.code(MOMENT), None);
        exchange.send(&chunk(&CREATE[10..]));
        assert_eq!(exchange.status(), 200);
        assert_eq!(exchange.chunk(), CREATED);
        exchange.send(&chunk(r#"{"cancel_request":{"watch_id":"5"}}"#));
        exchange.send(b"0\r\n\r\n");
        assert_eq!(exchange.next(MOMENT), Next::Silence);
        exchange
    });
    let frames = confirm_watch(&mut fake).await;
    let cancelled = fake.calls.recv().await;
    assert!(matches!(cancelled, Some(Call::Watch(..))), "{cancelled:?}");
    let exchange = asking.await.unwrap();
    frames.send(pb::WatchResponse { watch_id: 7, ..Default::default() }).await.unwrap();
    let client = spawn_blocking(move || {
        let mut exchange = exchange;
        assert_eq!(exchange.chunk(), "{\"result\":{\"watch_id\":\"7\"}}\n");
        exchange.leave();
    });
    client.await.unwrap();
    let end = fake.next_call().await;
    assert!(matches!(end, Call::Close(_)), "{end:?}");
}

#[test]
async fn disconnect_inside_a_body_is_noticed() {
    let mut fake = Fake::new(leading());
    let served = served(&fake);
    let server = served.address();
    for said_last in ["", "{\"create", "no JSON"] {
        let left = spawn_blocking(move || {
            let head = "POST /v3/watch HTTP/1.1\r\nhost: x\r\ncontent-length: 1000\r\n\r\n";
            let body = format!("{CREATE}{said_last}");
            let mut exchange = Exchange::raw(server, head, body.as_bytes());
            assert_eq!(exchange.status(), 200);
            assert_eq!(exchange.chunk(), CREATED);
            exchange.leave();
        });
        let _frames = confirm_watch(&mut fake).await;
        left.await.unwrap();
        let end = fake.next_call().await;
        assert!(matches!(end, Call::Close(_)), "{said_last}: {end:?}");
    }
}

/// The client may be gone, but it may also only have sent all it wants to.
#[test]
async fn half_close_ends_only_calls_that_wait_for_others() {
    let mut fake = Fake::new(leading());
    let served = served(&fake);
    let server = served.address();
    let ask = |path: &'static str, body: &'static str| {
        spawn_blocking(move || {
            let mut exchange = Exchange::start(server, path, "", body.as_bytes());
            exchange.finish();
            (exchange.status(), exchange.body())
        })
    };
    let put = ask("POST /v3/kv/put", r#"{"key":"YQ=="}"#);
    let Call::Request(Request::Put(_), answer) = fake.next_call().await else { panic!() };
    let_pass_async(MOMENT).await;
    answer.send(Ok(Response::Put(pb::PutResponse::default()))).unwrap();
    assert_eq!(put.await.unwrap(), (200, "{}".to_owned()));

    let lock = ask("POST /v3/lock/lock", r#"{"name":"YQ==","lease":"7"}"#);
    let canceled = r#"{"code":1,"message":"context canceled"}"#;
    assert_eq!(lock.await.unwrap(), (499, canceled.to_owned()));
}

#[test]
async fn closed_websocket_ends_its_call() {
    let mut fake = Fake::new(leading());
    let served = served(&fake);
    let server = served.address();
    let socket = spawn_blocking(move || {
        let stream = std::net::TcpStream::connect(server).unwrap();
        let (mut socket, _) = client(format!("ws://{server}/v3/kv/put"), stream).unwrap();
        // The call accepts only one message.
        for _ in 0..3 {
            socket.send(Message::text(r#"{"key":"YQ=="}"#)).unwrap();
        }
        socket
    });
    let socket = socket.await.unwrap();
    let call = fake.calls.recv().await;
    assert!(matches!(call, Some(Call::Request(Request::Put(_), _))), "{call:?}");
    assert!(!fake.has_cancelled("Put"));
    drop(socket);
    fake.wait_for_cancellation("Put").await;
}

#[test]
async fn shutdown_ends_streams_and_websockets() {
    let mut fake = Fake::new(leading());
    let served = served(&fake);
    let server = served.address();
    let (open, opened) = std::sync::mpsc::channel();
    let by_http = open.clone();
    let http = spawn_blocking(move || {
        let mut exchange = Exchange::start(server, "POST /v3/watch", "", CREATE.as_bytes());
        assert_eq!(exchange.status(), 200);
        assert_eq!(exchange.chunk(), CREATED);
        by_http.send(()).unwrap();
        assert_eq!(exchange.next(DEADLINE), Next::End);
    });
    let _first = confirm_watch(&mut fake).await;
    let websocket = spawn_blocking(move || {
        let stream = std::net::TcpStream::connect(server).unwrap();
        let (mut socket, _) = client(format!("ws://{server}/v3/watch"), stream).unwrap();
        socket.send(Message::text(CREATE)).unwrap();
        assert_eq!(socket.read().unwrap(), Message::text(CREATED.trim_end()));
        open.send(()).unwrap();
        assert!(socket.read().is_err());
    });
    let _second = confirm_watch(&mut fake).await;
    let both =
        spawn_blocking(move || [opened.recv_timeout(DEADLINE), opened.recv_timeout(DEADLINE)]);
    assert_eq!(both.await.unwrap(), [Ok(()), Ok(())]);
    served.connections.drain(DEADLINE).await;
    http.await.unwrap();
    websocket.await.unwrap();
}

/// An HTTP/2 connection.
async fn http2(served: &Served) -> SendRequest<Full<bytes::Bytes>> {
    let stream = tokio::net::TcpStream::connect(&served.authority).await.unwrap();
    let executor = hyper_util::rt::TokioExecutor::new();
    let io = hyper_util::rt::TokioIo::new(stream);
    let (sender, connection) = hyper::client::conn::http2::handshake(executor, io).await.unwrap();
    tokio::spawn(connection);
    sender
}

/// Browsers and Prometheus prefer HTTP/2 if there is TLS.
#[test]
async fn http2_serves_pages_on_ports_without_grpc() {
    let fake = Fake::new(leading());
    let served = serve(loopback(), None::<NoGrpc>, fake.pages(Surface::Metrics));
    let mut sender = http2(&served).await;
    for (path, kind, code) in [("/livez", "text/plain", 200), ("/x", "application/grpc", 404)] {
        let request = http::Request::get(format!("{}{path}", served.url()));
        let request = request.header("content-type", kind).body(Full::default()).unwrap();
        assert_eq!(sender.send_request(request).await.unwrap().status(), code, "{path}");
    }
}

#[test]
async fn http2_carries_json_beside_grpc() {
    let fake = Fake::new(leading());
    let served = served(&fake);
    let answering = tokio::spawn(answer_all(fake));
    let sender = http2(&served).await;
    for (path, body, expected) in [
        ("/v3/kv/put", r#"{"key":"YQ=="}"#, "{}"),
        ("/v3/nothing", "", r#"{"code":5,"message":"Not Found"}"#),
        ("/nothing", "", "404 page not found\n"),
    ] {
        let uri = format!("{}{path}", served.url());
        let request = http::Request::post(uri).body(Full::<bytes::Bytes>::from(body)).unwrap();
        let answer = sender.clone().send_request(request).await.unwrap();
        let text = answer.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(text, expected);
    }
    let mut client = KvClient::new(served.dial().await);
    client.put(pb::PutRequest { key: "a".into(), ..Default::default() }).await.unwrap();
    answering.abort();
}

#[test]
async fn large_headers_and_slow_bodies_block_no_client() {
    let fake = Fake::new(leading());
    let served = served(&fake);
    let server = served.address();
    let answering = tokio::spawn(answer_all(fake));
    let head = "POST /v3/kv/put HTTP/1.1\r\nhost: x\r\ncontent-length: 14\r\n\r\n";
    let mut slow = Exchange::raw(server, head, br#"{"key""#);
    let put = posted(server, "/v3/kv/put", "", r#"{"key":"YQ=="}"#).await;
    assert_eq!(put, (200, "{}".to_owned()));
    let large = spawn_blocking(move || {
        // The server may refuse the header before all of it is sent.
        let header = format!("x: {}\r\n\r\n", "x".repeat(1 << 20));
        Exchange::raw(server, "POST /v3/kv/put HTTP/1.1\r\n", header.as_bytes()).status()
    });
    assert_eq!(large.await.unwrap(), 431);
    for byte in br#":"YQ=="}"# {
        let_pass_async(Duration::from_millis(20)).await;
        slow.send(&[*byte]);
    }
    assert_eq!(spawn_blocking(move || slow.status()).await.unwrap(), 200);
    answering.abort();
}

/// Fragments for bodies: JSON delimiters, extreme numbers, deep nesting, invalid UTF-8.
const POISON: [&[u8]; 24] = [
    b"{",
    b"}",
    b"[",
    b"]",
    b"\"",
    b":",
    b",",
    b"\\",
    b"\\u0000",
    b"\\ud800",
    b"null",
    b"true",
    b"-9223372036854775809",
    b"18446744073709551616",
    b"1e999",
    b"0.1",
    b"\xff\xfe",
    b"\xf0\x9f",
    b"\0",
    b"{\"success\":[{\"request_txn\":",
    b"[[[[[[[[[[[[[[[[",
    b"\"key\":\"Z\"",
    b"=",
    b"-",
];

fn mutated(body: &[u8], rng: &mut Rng) -> Vec<u8> {
    let mut below = |bound: usize| rng.below(bound as u64) as usize;
    let mut body = body.to_vec();
    for _ in 0..=below(3) {
        let at = below(body.len() + 1);
        match below(4) {
            0 => body.truncate(at),
            1 => drop(body.drain(at..(at + below(8)).min(body.len()))),
            2 => {
                let poison = POISON[below(POISON.len())].repeat(1 + below(200));
                body.splice(at..at, poison);
            }
            _ => {
                if let Some(byte) = body.get_mut(at) {
                    *byte ^= 1 << below(8);
                }
            }
        }
    }
    body
}

/// Paths and bodies of a session that uses every path.
fn seeds() -> Vec<(String, String)> {
    let session = include_str!("../gateway.txt").replace("\n  ", "");
    let posts = session.lines().filter_map(|line| line.strip_prefix("> POST "));
    let split = |line: &str| match line.split_once(' ') {
        Some((path, body)) => (path.to_owned(), body.to_owned()),
        None => (line.to_owned(), "{}".to_owned()),
    };
    let snapshot = ("/v3/maintenance/snapshot".to_owned(), "{}".to_owned());
    posts.map(split).chain([snapshot]).collect()
}

#[test]
async fn random_requests_get_a_response() {
    let fake = Fake::new(leading());
    let metrics = fake.metrics.clone();
    let served = served(&fake);
    let server = served.address();
    let answering = tokio::spawn(answer_all(fake));
    let hammering = spawn_blocking(move || {
        let mut rng = Rng::new(1);
        for (path, body) in seeds() {
            // Streams wait for their first message, which never comes here.
            let is_stream = path.ends_with("watch") || path.ends_with("keepalive");
            // Locks and elections wait for their turn, and fail with etcd's code, because the
            // scripted answers are for another request.
            let is_procedure = path.starts_with("/v3/lock/") || path.starts_with("/v3/election/");
            // Snapshots wait until the store has applied everything, which never happens here.
            let is_snapshot = path.ends_with("snapshot");
            let may_wait = is_stream || is_procedure || is_snapshot;
            let wait_max = if may_wait { Duration::from_millis(10) } else { DEADLINE };
            let bodies: Vec<_> = (0..12).map(|_| mutated(body.as_bytes(), &mut rng)).collect();
            for body in bodies.into_iter().take(if is_quick() { 4 } else { 12 }) {
                if is_stream {
                    let stream = std::net::TcpStream::connect(server).unwrap();
                    let (mut socket, _) = client(format!("ws://{server}{path}"), stream).unwrap();
                    socket.send(Message::binary(body.clone())).unwrap();
                }
                let request = format!("POST {path}");
                let mut exchange = Exchange::start(server, &request, "", &body);
                let Some(code) = exchange.code(wait_max) else {
                    assert!(may_wait, "{path} {body:?}");
                    continue;
                };
                let mut text = String::new();
                if !exchange.is_chunked() && code != 404 {
                    text = exchange.body();
                    let answer = serde_json::from_str::<serde_json::Value>(&text);
                    assert!(answer.is_ok_and(|json| json.is_object()), "{path} {body:?}: {text}");
                }
                // As in etcd, a password that is too long for bcrypt is an unknown error.
                let is_expected = is_procedure || text.contains("password length exceeds");
                assert!(code != 500 || is_expected, "{path} {body:?}: {text}");
            }
        }
    });
    hammering.await.unwrap();
    let put = posted(server, "/v3/kv/put", "", r#"{"key":"YQ=="}"#).await;
    assert_eq!(put, (200, "{}".to_owned()));
    assert!(
        metrics.text(&view_without_keys(leading())).contains("etcd_server_proposals_pending 0\n")
    );
    answering.abort();
}
