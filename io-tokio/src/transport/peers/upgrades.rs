//! Connections between members that begin as HTTP/1.1, and so pass proxies as websockets do.
//!
//! ```text
//!   GET /quorate/peer, Upgrade: quorate-frames/2   --101-->  frames of protocol.rs
//!   GET /quorate/peer, Upgrade: quorate-frames/1   --101-->  frames of 0.1.1, by adapter/mod.rs
//!   GET /quorate/peer, Upgrade: quorate-grpc/1     --101-->  HTTP/2: snapshots
//! ```
//!
//! A member that does not know a protocol answers with another status. The caller then tries the
//! next older protocol. A request names only one protocol, because release 0.1.1 compares the whole
//! header.
//!
//! HTTP/2 without an upgrade comes last, for frames and snapshots alike. A proxy may accept it and
//! pass calls on over HTTP/1.1, where they fail. So such a connection is used only after a member
//! has answered a test call on it.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use quorate_proto::peer::peer_client::PeerClient;
use quorate_proto::peer::{Envelope, SnapshotHeader};
use tokio::io::{ReadHalf, split};
use tokio::time::timeout;
use tonic::Code;
use tonic::body::Body;
use tonic::transport::Channel;

use super::adapter::{EnvelopeReader, SMALL_FRAME_BYTES_MAX, Version};
use super::frames::{BEAT_INTERVAL, FrameWriter};
use super::member_page::proxy_failure;
use super::message_budget::MessageBudget;
use super::protocol::Refused;
use crate::address::Url;
use crate::transport::dial::{parse_url, send_request};
use crate::transport::{DialError, DialTimeouts, Dialer, SILENCE_MAX, Upgrade};
use hyper::upgrade::Upgraded;

const PATH: &str = "/quorate/peer";
pub(super) const GRPC: &str = "quorate-grpc/1";
/// The time that a sender has to read its refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type UpgradedIo = TokioIo<Upgraded>;
pub(super) type Frames = EnvelopeReader<ReadHalf<UpgradedIo>>;

/// Why a connection was not upgraded.
pub(super) enum UpgradeError {
    /// Nothing has answered in time. A member that was only late must not get an older protocol.
    Unreached(DialError),
    /// The TLS handshake failed, or the connection broke.
    Broken,
    /// A proxy has answered that it does not reach the member.
    Proxy(String),
    /// The server has answered with this status.
    Declined(StatusCode),
}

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
) -> Result<UpgradedIo, UpgradeError> {
    let begun = Instant::now();
    let wire = dialer.wire(url, b"http/1.1").await.map_err(|error| match error {
        // A proxy for gRPC may offer only HTTP/2.
        DialError::Handshake(_) if begun.elapsed() < dialer.timeout().handshake => {
            UpgradeError::Broken
        }
        error => UpgradeError::Unreached(error),
    })?;
    set_protocol(&mut headers, protocol);
    let mut request = Request::new(Empty::<Bytes>::new());
    *request.uri_mut() = http::Uri::from_static(PATH);
    *request.headers_mut() = headers;
    let upgrading = async {
        let answer = send_request(wire, url, request).await.map_err(|_| UpgradeError::Broken)?;
        if let Some(why) = proxy_failure(&answer) {
            return Err(UpgradeError::Proxy(why));
        }
        let status = answer.status();
        if status != StatusCode::SWITCHING_PROTOCOLS || !has_protocol(answer.headers(), protocol) {
            return Err(UpgradeError::Declined(status));
        }
        hyper::upgrade::on(answer).await.map(TokioIo::new).map_err(|_| UpgradeError::Broken)
    };
    dialer.await_answer(upgrading).await.map_err(UpgradeError::Unreached)?
}

/// Opens a connection for the newest frames that the member knows.
pub(super) async fn dial_frames(
    dialer: &Dialer,
    url: &Url,
    headers: HeaderMap,
) -> Result<(UpgradedIo, Version), UpgradeError> {
    let version = match dial(dialer, url, Version::V2.name(), headers.clone()).await {
        Ok(wire) => return Ok((wire, Version::V2)),
        Err(UpgradeError::Declined(_)) => Version::V1,
        // A member closes its connections once during its start, which says nothing of its release.
        Err(UpgradeError::Broken) => Version::V2,
        Err(error) => return Err(error),
    };
    Ok((dial(dialer, url, version.name(), headers).await?, version))
}

/// Opens a connection for gRPC calls to a member, by an upgrade if possible, so that it passes the
/// same proxies as frames do.
pub(super) async fn channel(dialer: &Dialer, url: &str) -> Result<Channel, DialError> {
    let parsed = parse_url(url)?;
    let wire = match dial(dialer, &parsed, GRPC, HeaderMap::new()).await {
        Ok(wire) => wire,
        Err(error) => return direct_channel(dialer, url, error).await,
    };
    // A proxy closes idle connections, so this one is never idle for longer than one with frames.
    let DialTimeouts { keepalive_time, keepalive_timeout, .. } = dialer.timeout();
    let timeouts = DialTimeouts {
        keepalive_time: BEAT_INTERVAL,
        keepalive_timeout: keepalive_timeout + keepalive_time.saturating_sub(BEAT_INTERVAL),
        ..dialer.timeout()
    };
    dialer.clone().with_timeout(timeouts).channel_on(&parsed, Box::new(wire)).await
}

/// Opens a connection of HTTP/2 to a member, after an upgrade has failed.
pub(super) async fn direct_channel(
    dialer: &Dialer,
    url: &str,
    upgrade: UpgradeError,
) -> Result<Channel, DialError> {
    match upgrade {
        UpgradeError::Unreached(error) => Err(error),
        UpgradeError::Broken => checked_channel(dialer, url).await,
        UpgradeError::Proxy(why) => {
            checked_channel(dialer, url).await.map_err(|_| DialError::Silent(why))
        }
        UpgradeError::Declined(status) => checked_channel(dialer, url).await.map_err(|error| {
            DialError::Silent(format!("an upgrade was answered with {status}, and {error}"))
        }),
    }
}

async fn checked_channel(dialer: &Dialer, url: &str) -> Result<Channel, DialError> {
    let channel = dialer.channel(url).await?;
    // Members of all releases refuse this question, which names no cluster.
    let mut client = PeerClient::new(channel.clone());
    match dialer.await_answer(client.resume(SnapshotHeader::default())).await? {
        Err(status) if status.code() != Code::FailedPrecondition => {
            Err(DialError::Silent(format!("no member answers over HTTP/2 ({})", status.code())))
        }
        _ => Ok(channel),
    }
}

/// If the request asks for that protocol: gives its connection to `serve`, and returns the answer.
pub(super) fn accept<F: Future<Output = ()> + Send>(
    request: &mut Request<Incoming>,
    protocol: &'static str,
    serve: impl FnOnce(HeaderMap, UpgradedIo) -> F + Send + 'static,
) -> Option<Response<Body>> {
    (request.uri().path() == PATH && has_protocol(request.headers(), protocol)).then_some(())?;
    let exit = request.extensions_mut().remove::<Upgrade>()?;
    let headers = request.headers().clone();
    let upgrade = hyper::upgrade::on(request);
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
    budget: MessageBudget,
    listen: impl FnOnce(HeaderMap, Envelope, Frames) -> F + Send + 'static,
) -> Option<Response<Body>> {
    let is_asked = |version: &Version| has_protocol(request.headers(), version.name());
    let version = [Version::V2, Version::V1].into_iter().find(is_asked)?;
    accept(request, version.name(), move |headers, wire| {
        receive(wire, version, budget, move |first, rest| listen(headers, first, rest))
    })
}

async fn receive<F: Future<Output = Refused>>(
    wire: UpgradedIo,
    version: Version,
    budget: MessageBudget,
    listen: impl FnOnce(Envelope, Frames) -> F,
) {
    let (input, output) = split(wire);
    let mut frames = Frames::new(input, version).within(&budget);
    let mut writer = FrameWriter::new(output);
    let refused = match timeout(SILENCE_MAX, frames.next(SMALL_FRAME_BYTES_MAX)).await {
        Ok(Ok(first)) => writer.beat_during(listen(first, frames)).await,
        Ok(Err(fault)) => fault.into(),
        Err(_) => return,
    };
    // Closing a connection with unread bytes resets it, and the reset can overtake the refusal. So
    // wait before closing.
    if let Ok(Ok(_)) = timeout(REFUSAL_TIMEOUT, version.send_refusal(&mut writer, refused)).await {
        tokio::time::sleep(REFUSAL_TIMEOUT).await;
    }
}
