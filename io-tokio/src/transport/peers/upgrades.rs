//! Connections between members that begin as HTTP/1.1, and so pass proxies as websockets do.
//!
//! ```text
//!   GET /quorate/peer, Upgrade: quorate-frames/1   --101-->  frames.rs: messages
//!   GET /quorate/peer, Upgrade: quorate-grpc/1     --101-->  HTTP/2: snapshots through a proxy
//! ```
//!
//! Earlier releases and etcd answer with another status. The caller then uses their protocol.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use quorate_proto::peer::{Envelope, Refused};
use tokio::io::{ReadHalf, split};
use tokio::time::timeout;
use tonic::body::Body;
use tonic::transport::Channel;

use super::frames::{FrameReader, FrameWriter};
use crate::address::Url;
use crate::transport::dial::{innermost, parse_url, send_request};
use crate::transport::{DialError, Dialer, SILENCE_MAX, Upgrade};
use hyper::upgrade::Upgraded;

const PATH: &str = "/quorate/peer";
pub(super) const FRAMES: &str = "quorate-frames/1";
pub(super) const GRPC: &str = "quorate-grpc/1";
/// The largest greeting or refusal.
pub(super) const SMALL_FRAME_BYTES_MAX: usize = 256 << 10;
/// The time that a sender has to read its refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type Wire = TokioIo<Upgraded>;
pub(super) type Frames = FrameReader<ReadHalf<Wire>>;

fn set_protocol(headers: &mut HeaderMap, protocol: &'static str) {
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static(protocol));
}

fn has_protocol(headers: &HeaderMap, protocol: &str) -> bool {
    headers.get(UPGRADE).is_some_and(|named| named == protocol)
}

/// Opens a connection for that protocol.
pub(super) async fn dial(
    dialer: &Dialer,
    url: &Url,
    protocol: &'static str,
    mut headers: HeaderMap,
) -> Result<Wire, DialError> {
    let wire = dialer.wire(url, b"http/1.1").await?;
    set_protocol(&mut headers, protocol);
    let mut request = Request::new(Empty::<Bytes>::new());
    (*request.uri_mut(), *request.headers_mut()) = (http::Uri::from_static(PATH), headers);
    let upgrading = async {
        let answer = send_request(wire, url, request).await?;
        let status = answer.status();
        if status != StatusCode::SWITCHING_PROTOCOLS || !has_protocol(answer.headers(), protocol) {
            return Err(format!("an upgrade of the connection was answered with {status}"));
        }
        hyper::upgrade::on(answer).await.map_err(|error| innermost(&error))
    };
    let upgraded = dialer.await_answer(upgrading).await?.map_err(DialError::Silent)?;
    Ok(TokioIo::new(upgraded))
}

/// Opens a connection for gRPC calls to a member, also if a proxy before it lacks HTTP/2.
pub(super) async fn channel(dialer: &Dialer, url: &str) -> Result<Channel, DialError> {
    match dialer.channel(url).await {
        Err(direct @ (DialError::Silent(_) | DialError::Handshake(_))) => {
            let url = parse_url(url)?;
            let wire = dial(dialer, &url, GRPC, HeaderMap::new()).await.map_err(|_| direct)?;
            dialer.channel_on(&url, Box::new(wire)).await
        }
        direct => direct,
    }
}

/// If the request asks for that protocol: gives its connection to `serve`, and returns the answer.
pub(super) fn accept<F: Future<Output = ()> + Send>(
    request: &mut Request<Incoming>,
    protocol: &'static str,
    serve: impl FnOnce(HeaderMap, Wire) -> F + Send + 'static,
) -> Option<Response<Body>> {
    (request.uri().path() == PATH && has_protocol(request.headers(), protocol)).then_some(())?;
    let exit = request.extensions_mut().remove::<Upgrade>()?;
    let (headers, upgrade) = (request.headers().clone(), hyper::upgrade::on(request));
    exit.take_over(async move {
        if let Ok(upgraded) = upgrade.await {
            serve(headers, TokioIo::new(upgraded)).await;
        }
    });
    let mut answer = Response::new(Body::empty());
    *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    set_protocol(answer.headers_mut(), protocol);
    Some(answer)
}

/// Gives the first envelope and the rest to `listen`, and tells the sender the reason that it
/// returns.
pub(super) async fn receive<F: Future<Output = String>>(
    wire: Wire,
    listen: impl FnOnce(Envelope, Frames) -> F,
) {
    let (input, output) = split(wire);
    let (mut frames, mut writer) = (FrameReader::new(input), FrameWriter::new(output));
    let reason = match timeout(SILENCE_MAX, frames.next(SMALL_FRAME_BYTES_MAX)).await {
        Ok(Ok(first)) => writer.beat_during(listen(first, frames)).await,
        Ok(Err(reason)) => reason,
        Err(_) => return,
    };
    // To close a connection with unread bytes resets it, which can overtake the refusal.
    if let Ok(Ok(_)) = timeout(REFUSAL_TIMEOUT, writer.send(&Refused { reason })).await {
        tokio::time::sleep(REFUSAL_TIMEOUT).await;
    }
}
