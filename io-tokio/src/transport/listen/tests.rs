use bytes::Bytes;
use http_body_util::Full;
use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
use tokio::time::Instant;

use super::*;
use crate::server::{HttpResponder, Port, serve};

/// The preface of HTTP/2, and an empty SETTINGS frame.
const HELLO: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The headers of stream 1 without their end, then a ping, which is not allowed before that end.
const BROKEN_RULE: &[u8] = b"\0\0\x01\x01\0\0\0\0\x01\x83\0\0\x08\x06\0\0\0\0\0whatever";
const PING: &[u8] = b"\0\0\x08\x06\0\0\0\0\0whatever";

impl HttpResponder for () {
    async fn answer(&self, _: Request<Incoming>) -> Response<Full<Bytes>> {
        Response::default()
    }
}

/// How long a connection lasts if the client sends this and stays. The clock is paused, and only
/// advances while all tasks wait.
async fn last(said: &[u8], http2: Http2) -> Duration {
    let since = Instant::now();
    let (_client, _stop, serving) = begin(said, http2).await;
    let _ = serving.await;
    since.elapsed()
}

async fn begin(
    said: &[u8],
    http2: Http2,
) -> (DuplexStream, watch::Sender<bool>, impl Future<Output = bool>) {
    let port = Arc::new(Port {
        grpc: None::<NoGrpc>,
        gateway: None,
        etcd: None,
        console: None,
        access: None,
        pages: Some(()),
        http2,
        traffic: Traffic::default(),
    });
    let (mut client, io) = duplex(1 << 16);
    client.write_all(HELLO).await.unwrap();
    client.write_all(said).await.unwrap();
    let (stop, stopped) = watch::channel(false);
    (client, stop, async { serve(io, port, stopped).await.is_ok() })
}

#[tokio::test(start_paused = true)]
async fn protocol_violation_delays_reconnection() {
    assert_eq!(last(BROKEN_RULE, Http2::with_streams(8)).await, PENALTY_DELAY);
}

#[tokio::test(start_paused = true)]
async fn ping_flood_delays_reconnection() {
    let http2 =
        Http2 { keepalive_min_time: Some(Duration::from_secs(5)), ..Http2::with_streams(8) };
    let lasted = last(&PING.repeat(100), http2).await;
    assert!((PENALTY_DELAY..2 * PENALTY_DELAY).contains(&lasted), "{lasted:?}");
}

#[tokio::test(start_paused = true)]
async fn client_that_answers_no_ping_is_disconnected_after_interval_and_timeout() {
    let keepalive_interval = Duration::from_secs(7);
    let keepalive_timeout = Duration::from_secs(3);
    let http2 = Http2 { keepalive_interval, keepalive_timeout, ..Http2::with_streams(8) };
    assert_eq!(last(b"", http2).await.as_secs(), 10);
}

#[tokio::test(start_paused = true)]
async fn normal_close_is_not_delayed() {
    let since = Instant::now();
    let (client, _stop, serving) = begin(b"", Http2::with_streams(8)).await;
    drop(client);
    let _ = serving.await;
    assert_eq!(since.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn shutdown_does_not_wait_for_penalty_delays() {
    let since = Instant::now();
    let (_client, stop, serving) = begin(BROKEN_RULE, Http2::with_streams(8)).await;
    let stopping = async {
        tokio::time::sleep(PENALTY_DELAY / 2).await;
        stop.send_replace(true);
    };
    tokio::join!(serving, stopping);
    assert_eq!(since.elapsed(), PENALTY_DELAY / 2);
}
