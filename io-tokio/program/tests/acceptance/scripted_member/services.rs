//! The client port with real clients on loopback, in front of a scripted member.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use prost::Message as _;
use quorate_core::error::Refusal;
use quorate_core::{Request, Response};
use quorate_io_tokio::grpc::Services;
use quorate_io_tokio::http::Surface;
use quorate_io_tokio::metrics::Traffic;
use quorate_io_tokio::server::Port;
use quorate_io_tokio::transport::IoThreads;
use quorate_io_tokio::transport::listen::{self, Http2};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::health::HealthCheckRequest;
use quorate_proto::health::health_client::HealthClient;
use quorate_proto::mvccpb::KeyValue;
use quorate_test_harness::require_own_process;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::transport::Endpoint;

use super::fake::{
    Call, Fake, Served, assert_no_leader, leaderless, leading, requiring_leader, view_without_keys,
};
use crate::support::wire::ask;
use crate::support::{in_time, let_pass_async};

/// Answers each put with its key, and refuses the key `bad`.
fn answer_puts(mut fake: Fake) -> tokio::task::JoinHandle<()> {
    tokio::spawn(async move {
        while let Some(call) = fake.calls.recv().await {
            match call {
                Call::Request(Request::Put(put), answer) if put.key == "bad" => {
                    answer.send(Err(Refusal::LeaseNotFound)).unwrap();
                }
                Call::Request(Request::Put(put), answer) => {
                    let prev_kv = KeyValue { key: put.key, ..Default::default() };
                    let response = pb::PutResponse { prev_kv: Some(prev_kv), header: None };
                    answer.send(Ok(Response::Put(response))).unwrap();
                }
                Call::Read(answer) => answer.send(Ok(())).unwrap(),
                other => panic!("{other:?}"),
            }
        }
    })
}

fn put(key: impl Into<bytes::Bytes>) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), ..Default::default() }
}

#[test]
async fn responses_and_refusals_reach_callers_and_are_counted() {
    let fake = Fake::new(leading());
    let metrics = fake.metrics.clone();
    let served = fake.serve();
    let answering = answer_puts(fake);
    let client = KvClient::new(served.dial().await).send_compressed(CompressionEncoding::Gzip);
    let calls = (0..100).map(|n| {
        let mut client = client.clone();
        tokio::spawn(async move {
            let key = format!("key-{n}");
            let answer = client.put(put(key.clone())).await.unwrap().into_inner();
            assert_eq!(answer.prev_kv.unwrap().key, key);
        })
    });
    for call in calls.collect::<Vec<_>>() {
        call.await.unwrap();
    }
    let status = client.clone().put(put("bad")).await.unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (Code::NotFound, "etcdserver: requested lease not found")
    );
    let mut plain = KvClient::new(served.dial().await);
    let status = plain.put(put(vec![0; 5_000])).await.unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (Code::ResourceExhausted, "grpc: received message larger than max (5003 vs. 4096)")
    );
    let text = metrics.text(&view_without_keys(leading()));
    for (code, count) in [("OK", 100), ("NotFound", 1)] {
        let line = format!(
            "grpc_server_handled_total{{grpc_code=\"{code}\",grpc_method=\"Put\",\
             grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}} {count}\n"
        );
        assert!(text.contains(&line), "{line}");
    }
    let took = "etcd_server_request_duration_seconds_count{success=\"true\",type=\"Put\"} 100\n";
    assert!(text.contains(took));
    answering.abort();
}

#[test]
async fn preconditions_check_api_version_and_leader() {
    let mut facts = leaderless();
    facts.cluster_version = "".into();
    let fake = Fake::new(facts.clone());
    let served = fake.serve();
    let mut client = MaintenanceClient::new(served.dial().await);
    let status = client.status(pb::StatusRequest {}).await.unwrap_err();
    assert_eq!(status.message(), "etcdserver: not capable");
    let mut health = HealthClient::new(served.dial().await);
    let status = health.check(HealthCheckRequest::default()).await.unwrap_err();
    assert_eq!(status.message(), "etcdserver: not capable");

    facts.cluster_version = "3.7.0".into();
    fake.publish(facts).await;
    let found = client.status(pb::StatusRequest {}).await.unwrap().into_inner();
    assert_eq!((found.version.as_str(), found.leader), ("3.7.4", 0));
    let request = requiring_leader(pb::StatusRequest {});
    assert_no_leader(client.status(request).await);
    let found = health.check(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(found.status, 1);
    let unknown = HealthCheckRequest { service: "x".to_owned() };
    assert_eq!(health.check(unknown).await.unwrap_err().code(), Code::NotFound);
}

#[test]
async fn clients_are_counted_by_api_version() {
    use tonic::metadata::{AsciiMetadataValue, MetadataMap};
    let fake = Fake::new(leading());
    let served = fake.serve();
    let mut client = MaintenanceClient::new(served.dial().await);
    let mut call = async |version: Option<&[u8]>| {
        let mut headers = http::HeaderMap::new();
        if let Some(version) = version {
            let version = AsciiMetadataValue::try_from(version).unwrap();
            let mut metadata = MetadataMap::new();
            metadata.insert("client-api-version", version);
            headers = metadata.into_headers();
        }
        let metadata = MetadataMap::from_headers(headers);
        let status = pb::StatusRequest {};
        client.status(tonic::Request::from_parts(metadata, Default::default(), status)).await
    };
    call(Some(b"3.7")).await.unwrap();
    call(Some("3.7\u{e9}".as_bytes())).await.unwrap();
    call(None).await.unwrap();
    let status = call(Some(b"3.\xff")).await.unwrap_err();
    let expected = (Code::InvalidArgument, "etcdserver: invalid client api version");
    assert_eq!((status.code(), status.message()), expected);
    let text = fake.metrics_text();
    for version in ["3.7", "3.7\u{e9}", "unknown"] {
        let line = format!(
            "etcd_server_client_requests_total{{client_api_version=\"{version}\",\
             type=\"unary\"}} 1\n"
        );
        assert!(text.contains(&line), "{line}");
    }
}

#[test]
async fn learner_serves_status_and_local_reads() {
    let mut facts = leading();
    let learner = pb::Member { id: 0xa, is_learner: true, ..Default::default() };
    facts.members = [learner].into();
    let fake = Fake::new(facts);
    let served = fake.serve();
    let channel = served.dial().await;
    let mut kv = KvClient::new(channel.clone());
    let range =
        |serializable| pb::RangeRequest { key: "k".into(), serializable, ..Default::default() };
    MaintenanceClient::new(channel.clone()).status(pb::StatusRequest {}).await.unwrap();
    kv.range(range(true)).await.unwrap();
    let mut refused = vec![
        kv.range(range(false)).await.unwrap_err(),
        kv.range_stream(range(true)).await.unwrap_err(),
        kv.put(put("k")).await.unwrap_err(),
        HealthClient::new(channel).check(HealthCheckRequest::default()).await.unwrap_err(),
    ];
    for status in refused.drain(..) {
        let expected = (Code::FailedPrecondition, "etcdserver: rpc not supported for learner");
        assert_eq!((status.code(), status.message()), expected);
    }
}

#[test]
async fn watch_survives_half_close() {
    let mut fake = Fake::new(leading());
    let served = fake.serve();
    let mut client = WatchClient::new(served.dial().await);
    let (messages, sent) = mpsc::channel(1);
    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let message = pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    };
    messages.send(message.clone()).await.unwrap();
    drop(messages);
    let mut frames = client.watch(ReceiverStream::new(sent)).await.unwrap().into_inner();
    let Call::Open(stream, 4_096, out) = fake.next_call().await else { panic!() };
    let Call::Watch(on, received) = fake.next_call().await else { panic!() };
    assert_eq!((on, received), (stream, message));
    let_pass_async(Duration::from_millis(50)).await;
    for watch_id in 0..300 {
        out.send(pb::WatchResponse { watch_id, ..Default::default() }).await.unwrap();
        if watch_id % 100 == 99 {
            for expected in watch_id - 99..=watch_id {
                assert_eq!(frames.message().await.unwrap().unwrap().watch_id, expected);
            }
        }
    }
    drop(frames);
    assert!(matches!(fake.next_call().await, Call::Close(on) if on == stream));
}

#[test]
async fn watch_of_disconnected_client_is_counted_once() {
    let mut fake = Fake::new(leading());
    let served = fake.serve();
    let failures = |fake: &Fake| {
        let text = fake.metrics_text();
        let of_watches = text.lines().find(|line| {
            line.starts_with("etcd_network_server_stream_failures_total") && line.contains("watch")
        });
        of_watches.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
    };
    for gone in 1..=3 {
        // The runtime ends with everything of the client: the connection, and unsent data.
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        let endpoint = tonic::transport::Endpoint::from_shared(served.url()).unwrap();
        let frames = runtime.spawn(async move {
            let mut client = WatchClient::new(endpoint.connect().await.unwrap());
            client.watch(tokio_stream::pending()).await.unwrap().into_inner()
        });
        let frames = frames.await.unwrap();
        let Call::Open(stream, _, _out) = fake.next_call().await else { panic!() };
        assert_eq!(failures(&fake), gone - 1);
        drop(frames);
        runtime.shutdown_background();
        assert!(matches!(fake.next_call().await, Call::Close(on) if on == stream));
        assert_eq!(failures(&fake), gone, "of client {gone}");
    }
}

/// The status with which a stream to this path ends after this message.
async fn end_of(
    served: &Served,
    path: &'static str,
    message: impl prost::Message + 'static,
) -> (Code, String) {
    let mut grpc = tonic::client::Grpc::new(served.dial().await);
    grpc.ready().await.unwrap();
    let path = http::uri::PathAndQuery::from_static(path);
    let codec = tonic_prost::ProstCodec::<_, pb::WatchResponse>::default();
    let sent = tonic::Request::new(tokio_stream::once(message));
    let end = match grpc.streaming(sent, path, codec).await {
        Ok(answers) => answers.into_inner().message().await.unwrap_err(),
        Err(end) => end,
    };
    (end.code(), end.message().to_owned())
}

#[test]
async fn watch_ends_with_error_on_undecodable_message() {
    let fake = Fake::new(leading());
    let served = fake.serve();
    let path = "/etcdserverpb.Watch/Watch";
    assert_eq!(end_of(&served, path, put("x")).await.0, Code::Internal);
    let large = (
        Code::ResourceExhausted,
        "grpc: received message larger than max (5003 vs. 4096)".to_owned(),
    );
    assert_eq!(end_of(&served, path, put(vec![b'x'; 5_000])).await, large);
}

#[test]
async fn unknown_services_and_methods_get_etcds_errors() {
    let fake = Fake::new(leading());
    let served = fake.serve();
    for (path, words) in [
        ("/etcdserverpb.KV/Nothing", "unknown method Nothing for service etcdserverpb.KV"),
        ("/nobody.Nothing/Put", "unknown service nobody.Nothing"),
        ("/a/b/Put", "unknown service a/b"),
        ("/etcdserverpb.KV", "malformed method name: \"/etcdserverpb.KV\""),
        ("/", "malformed method name: \"/\""),
    ] {
        assert_eq!(end_of(&served, path, put("x")).await, (Code::Unimplemented, words.to_owned()));
    }
}

#[test]
async fn watch_that_requires_leader_ends_without_one() {
    let mut fake = Fake::new(leading());
    let served = fake.serve();
    let mut client = WatchClient::new(served.dial().await);
    let request = requiring_leader(tokio_stream::pending());
    let mut frames = client.watch(request).await.unwrap().into_inner();
    let Call::Open(_, _, _out) = fake.next_call().await else { panic!() };
    fake.publish(leaderless()).await;
    assert_no_leader(frames.message().await);
    assert!(matches!(fake.next_call().await, Call::Close(_)));
}

#[test]
async fn keep_alives_that_need_a_leader_end_without_one() {
    let fake = Fake::new(leading());
    let served = fake.serve();
    let mut client = LeaseClient::new(served.dial().await);
    let request = requiring_leader(tokio_stream::pending());
    let mut answers = client.lease_keep_alive(request).await.unwrap().into_inner();
    fake.publish(leaderless()).await;
    assert_no_leader(answers.message().await);
}

#[test]
async fn keep_alives_are_answered_in_order_and_end_with_the_client() {
    let mut fake = Fake::new(leading());
    let served = fake.serve();
    let mut client = LeaseClient::new(served.dial().await);
    let beats = tokio_stream::iter((1..=3).map(|id| pb::LeaseKeepAliveRequest { id }));
    let answering = tokio::spawn(async move {
        while let Some(call) = fake.calls.recv().await {
            let Call::Request(Request::LeaseKeepAlive(beat), answer) = call else { panic!() };
            let ttl = 10 * beat.id;
            let response = pb::LeaseKeepAliveResponse { id: beat.id, ttl, header: None };
            answer.send(Ok(Response::LeaseKeepAlive(response))).unwrap();
        }
    });
    let mut answers = client.lease_keep_alive(beats).await.unwrap().into_inner();
    for id in 1..=3 {
        let answer = answers.message().await.unwrap().unwrap();
        assert_eq!((answer.id, answer.ttl), (id, 10 * id));
    }
    assert_eq!(answers.message().await.unwrap(), None);
    answering.abort();
}

/// Makes an HTTP/1 request, and returns the status code and body.
async fn get(served: &Served, method: &str, path: &str) -> (u16, String) {
    let server = served.address();
    let request = format!("{method} {path}");
    tokio::task::spawn_blocking(move || ask(server, &request, "", b"")).await.unwrap()
}

#[test]
async fn pages_are_served_on_the_same_port() {
    let fake = Fake::new(leading());
    let metrics = fake.metrics.clone();
    let served = fake.serve();
    let answering = answer_puts(fake);
    let good = r#"{"health":"true","reason":""}"#;
    for (method, path, code, body) in [
        ("GET", "/health", 200, good),
        ("POST", "/health", 405, "Method Not Allowed\n"),
        ("GET", "/readyz", 200, "ok\n"),
        ("GET", "/nope", 404, "404 page not found\n"),
    ] {
        let found = get(&served, method, path).await;
        assert_eq!(found, (code, body.to_owned()), "{method} {path}");
    }
    let (code, text) = get(&served, "GET", "/metrics").await;
    assert_eq!(code, 200);
    assert!(text.contains("\netcd_server_has_leader 1\n"));
    assert_eq!(metrics.health_successes.get(), 1);
    answering.abort();
}

#[test]
async fn draining_sends_goaway_and_finishes_running_calls() {
    require_own_process();
    let mut fake = Fake::new(leading());
    let served = fake.serve();
    let mut client = KvClient::new(served.dial().await);
    let calling = tokio::spawn(async move { client.put(put("k")).await });
    let Call::Request(_, answer) = fake.next_call().await else { panic!() };
    let connections = served.connections.clone();
    let draining = tokio::spawn(async move { connections.drain(Duration::from_secs(3_600)).await });
    let_pass_async(Duration::from_millis(20)).await;
    assert!(!draining.is_finished());
    answer.send(Ok(Response::Put(pb::PutResponse::default()))).unwrap();
    assert_eq!(calling.await.unwrap().unwrap().into_inner(), pb::PutResponse::default());
    in_time("the end of the connection", draining).await.unwrap();
    let refused = tokio::net::TcpStream::connect(&served.authority).await;
    assert!(refused.is_err(), "the port still accepts");
}

/// A connection that counts the bytes sent on it.
struct CountingStream {
    io: tokio::io::DuplexStream,
    sends: Arc<AtomicUsize>,
}

impl AsyncRead for CountingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl AsyncWrite for CountingStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        self.sends.fetch_add(1, Ordering::Relaxed);
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// Blocks the thread until the result is dropped.
async fn block_thread(threads: &IoThreads) -> std::sync::mpsc::Sender<()> {
    let (blocked, is_blocked) = tokio::sync::oneshot::channel();
    let (release, released) = std::sync::mpsc::channel();
    threads.next().spawn(async move {
        blocked.send(()).unwrap();
        released.recv().ok();
    });
    is_blocked.await.unwrap();
    release
}

#[test]
async fn responses_ready_together_are_sent_together() {
    const CALLS: usize = 64;
    let mut fake = Fake::new(leading());
    let traffic = Traffic::default();
    let port = Arc::new(Port {
        grpc: Some(fake.services()),
        gateway: None,
        etcd: None,
        console: None,
        access: None,
        pages: Some(fake.pages(Surface::Client)),
        http2: Http2::with_streams(100),
        traffic: traffic.clone(),
    });
    let (near, far) = tokio::io::duplex(1 << 20);
    let sends = Arc::new(AtomicUsize::new(0));
    let tallied = CountingStream { io: far, sends: sends.clone() };
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let threads = IoThreads::start("test-io", 1).unwrap();
    let serving = threads.next().spawn(listen::serve(tallied, port, stopped));
    let mut near = Some(hyper_util::rt::TokioIo::new(near));
    let connect = tower::service_fn(move |_: http::Uri| {
        let io = near.take().ok_or(std::io::ErrorKind::NotConnected);
        async move { Ok::<_, std::io::Error>(io?) }
    });
    let channel =
        Endpoint::from_static("http://test").connect_with_connector(connect).await.unwrap();
    let client = KvClient::new(channel);
    let calls: Vec<_> = (0..CALLS)
        .map(|_| {
            let mut client = client.clone();
            tokio::spawn(async move { client.put(put(vec![1; 300])).await.unwrap() })
        })
        .collect();
    let mut answers = Vec::new();
    while answers.len() < CALLS {
        let Call::Request(Request::Put(put), answer) = fake.next_call().await else { panic!() };
        answers.push((put, answer));
    }
    let before = sends.load(Ordering::Relaxed);
    let blocked = block_thread(&threads).await;
    for (put, answer) in answers {
        // Larger than the data that HTTP/2 buffers itself.
        let prev_kv = KeyValue { value: put.key, ..Default::default() };
        let response = pb::PutResponse { prev_kv: Some(prev_kv), header: None };
        answer.send(Ok(Response::Put(response))).unwrap();
    }
    // The state takes the answers together with the first facts, or earlier.
    for facts in [leaderless(), leading()] {
        fake.publish(facts).await;
    }
    drop(blocked);
    for call in calls {
        assert_eq!(call.await.unwrap().into_inner().prev_kv.unwrap().value.len(), 300);
    }
    let sent = sends.load(Ordering::Relaxed) - before;
    assert!(sent <= CALLS / 8, "{sent} sends for {CALLS} answers");
    let Traffic { received, sent } = &traffic;
    let least = (CALLS * 300) as u64;
    assert!(received.get() > least && sent.get() > least, "{traffic:?}");
    stop.send_replace(true);
    drop(client);
    // Whether the last bytes still reached the client is random.
    serving.await.unwrap().ok();
    threads.stop();
}

/// The response to a call whose body consists of these frames: headers, message and trailers.
async fn sent_back(services: &Services, frames: &[&[u8]]) -> (HeaderMap, Vec<u8>, HeaderMap) {
    let frames: Vec<_> = frames
        .iter()
        .map(|bytes| Ok::<_, tonic::Status>(Frame::data(Bytes::copy_from_slice(bytes))))
        .collect();
    let body = Body::new(StreamBody::new(tokio_stream::iter(frames)));
    let request = http::Request::post("/etcdserverpb.KV/Put").body(body).unwrap();
    let mut services = services.clone();
    let answer = tower_service::Service::call(&mut services, request).await.unwrap();
    let (head, body) = answer.into_parts();
    let body = body.collect().await.unwrap();
    let trailers = body.trailers().cloned().unwrap_or_default();
    (head.headers, body.to_bytes().to_vec(), trailers)
}

#[test]
async fn fragmented_and_unfragmented_messages_get_the_same_response() {
    let fake = Fake::new(leading());
    let services = fake.services();
    let answering = answer_puts(fake);
    let message = |compressed: u8, bytes: &[u8]| {
        let length = (bytes.len() as u32).to_be_bytes();
        [&[compressed], &length[..], bytes].concat()
    };
    let of = |key: &'static str| message(0, &put(key).encode_to_vec());
    let calls = [
        (of("good"), None),
        (of("bad"), Some(Code::NotFound)),
        (message(0, &[0xff]), Some(Code::Internal)),
        (message(1, &put("good").encode_to_vec()), Some(Code::Internal)),
        ([of("good"), of("good")].concat(), Some(Code::Internal)),
    ];
    for (bytes, code) in calls {
        let whole = sent_back(&services, &[&bytes]).await;
        let found = whole.0.get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()));
        assert_eq!(found, code, "{bytes:?}");
        assert_eq!(whole.1.is_empty(), code.is_some());
        for cut in [1, 5, bytes.len() - 1] {
            let (first, second) = bytes.split_at(cut);
            assert_eq!(sent_back(&services, &[first, second]).await, whole, "{bytes:?} {cut}");
        }
        assert_eq!(sent_back(&services, &[&bytes, b"", b""]).await, whole);
    }
    let nothing = sent_back(&services, &[]).await;
    assert_eq!(nothing.0.get("grpc-status").unwrap(), "13", "{nothing:?}");
    answering.abort();
}
