//! Connections between members that begin as HTTP/1.1, and so pass proxies as websockets do.
//!
//! ```text
//!   GET /quorate/peer, Upgrade: quorate-frames/2   --101-->  frames of protocol.rs
//!   GET /quorate/peer, Upgrade: quorate-frames/1   --101-->  frames of 0.1.1, by adapter.rs
//!   GET /quorate/peer, Upgrade: quorate-grpc/1     --101-->  HTTP/2: snapshots through a proxy
//! ```
//!
//! A member that does not know a protocol answers with another status. The caller then tries the
//! one before it. A request names only one, because 0.1.1 compares the whole header.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use quorate_proto::peer::Envelope;
use tokio::io::{ReadHalf, split};
use tokio::time::timeout;
use tonic::body::Body;
use tonic::transport::Channel;

use super::adapter::{EnvelopeReader, SMALL_FRAME_BYTES_MAX, Version};
use super::frames::FrameWriter;
use super::protocol::Refused;
use crate::address::Url;
use crate::transport::dial::{innermost, parse_url, send_request};
use crate::transport::{DialError, Dialer, SILENCE_MAX, Upgrade};
use hyper::upgrade::Upgraded;

const PATH: &str = "/quorate/peer";
pub(super) const GRPC: &str = "quorate-grpc/1";
/// The time that a sender has to read its refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type Wire = TokioIo<Upgraded>;
pub(super) type Frames = EnvelopeReader<ReadHalf<Wire>>;

fn set_protocol(headers: &mut HeaderMap, protocol: &'static str) {
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static(protocol));
}

fn has_protocol(headers: &HeaderMap, protocol: &str) -> bool {
    headers.get(UPGRADE).is_some_and(|named| named == protocol)
}

/// Opens a connection for that protocol.
async fn dial(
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

/// Opens a connection for the newest frames that the member knows.
pub(super) async fn dial_frames(
    dialer: &Dialer,
    url: &Url,
    headers: HeaderMap,
) -> Result<(Wire, Version), DialError> {
    let begun = Instant::now();
    match dial(dialer, url, Version::V2.name(), headers.clone()).await {
        Ok(wire) => Ok((wire, Version::V2)),
        // A member that was only late must not get the older version.
        Err(DialError::Silent(_)) if begun.elapsed() < dialer.timeout().handshake => {
            let wire = dial(dialer, url, Version::V1.name(), headers).await?;
            Ok((wire, Version::V1))
        }
        Err(error) => Err(error),
    }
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

/// If the request asks for frames of a known version: gives its headers, the first envelope and the
/// rest to `listen`, and returns the answer. The sender gets the refusal that `listen` returns.
pub(super) fn accept_frames<F: Future<Output = Refused> + Send>(
    request: &mut Request<Incoming>,
    listen: impl FnOnce(HeaderMap, Envelope, Frames) -> F + Send + 'static,
) -> Option<Response<Body>> {
    let is_asked = |version: &Version| has_protocol(request.headers(), version.name());
    let version = [Version::V2, Version::V1].into_iter().find(is_asked)?;
    accept(request, version.name(), move |headers, wire| {
        receive(wire, version, move |first, rest| listen(headers, first, rest))
    })
}

async fn receive<F: Future<Output = Refused>>(
    wire: Wire,
    version: Version,
    listen: impl FnOnce(Envelope, Frames) -> F,
) {
    let (input, output) = split(wire);
    let (mut frames, mut writer) = (Frames::new(input, version), FrameWriter::new(output));
    let refused = match timeout(SILENCE_MAX, frames.next(SMALL_FRAME_BYTES_MAX)).await {
        Ok(Ok(first)) => writer.beat_during(listen(first, frames)).await,
        Ok(Err(fault)) => fault.into(),
        Err(_) => return,
    };
    // To close a connection with unread bytes resets it, which can overtake the refusal.
    if let Ok(Ok(_)) = timeout(REFUSAL_TIMEOUT, version.send_refusal(&mut writer, refused)).await {
        tokio::time::sleep(REFUSAL_TIMEOUT).await;
    }
}
