//! Answers the requests of etcd's members on the peer port.
//!
//! A *greeting* is what a sender says of itself in its headers: its IDs and URLs. A *history* is
//! everything that one cluster has committed since it was founded or restored.

use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use prost::Message as _;
use quorate_core::ids::{ClusterId, MemberId};
use quorate_core::membership::check_etcd_version;
use quorate_core::start::Greeting;
use quorate_proto::raftpb::{self, MessageType};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::body::Body;

use super::frames::StreamKind;
use super::{STALL_MAX, dialed, is_etcd, members, names, questions};
use crate::driver::CoreHandle;
use crate::transport::capacity::CHUNKS_AHEAD_MAX;
use crate::transport::peers::message_budget::Reservation;
use crate::transport::peers::protocol::Reason;
use crate::transport::peers::{Inbound, PeerContext, Snapshots};
use crate::version;

/// Largest `MsgSnap`, the Raft message that precedes the database in a snapshot request.
const ANNOUNCE_BYTES_MAX: usize = 64 << 20;

/// Why a request failed: a status that etcd understands, and etcd's words.
pub(super) type Failure = (StatusCode, String);
/// Largest request that is not a message of raft.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// Serves etcd's peer protocol over HTTP.
#[derive(Clone)]
pub struct EtcdPages {
    context: Arc<PeerContext>,
    snapshots: Arc<dyn Snapshots>,
    core: CoreHandle,
    /// Answers the requests over HTTP/1.1 that come from members of Quorate.
    pub(crate) inbound: Inbound,
}

/// What a path stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Page {
    Stream(StreamKind),
    Message,
    Snapshot,
    Lease,
    Hash,
    Promotion,
    Downgrade,
}

impl Page {
    fn find(path: &str) -> Option<Self> {
        if let Some(kind) = StreamKind::ALL.into_iter().find(|kind| path.starts_with(kind.path())) {
            return Some(Self::Stream(kind));
        }
        Some(match path {
            "/raft" => Self::Message,
            "/raft/snapshot" => Self::Snapshot,
            questions::RENEWALS | questions::LEASES => Self::Lease,
            members::HASHES => Self::Hash,
            members::DOWNGRADE => Self::Downgrade,
            _ if path.starts_with(members::PROMOTIONS) => Self::Promotion,
            _ => return None,
        })
    }

    const fn method(self) -> Method {
        match self {
            Self::Stream(_) | Self::Hash | Self::Downgrade => Method::GET,
            Self::Message | Self::Snapshot | Self::Lease | Self::Promotion => Method::POST,
        }
    }
}

impl EtcdPages {
    pub(in super::super) fn new(
        context: Arc<PeerContext>,
        snapshots: Arc<dyn Snapshots>,
        core: CoreHandle,
        inbound: Inbound,
    ) -> Self {
        Self { context, snapshots, core, inbound }
    }

    /// Whether requests for that path are answered here.
    pub fn owns(path: &str) -> bool {
        Page::find(path).is_some()
    }

    /// Answers a request.
    pub async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        let outcome = match Page::find(request.uri().path()) {
            Some(page) if *request.method() == page.method() => self.serve(page, request).await,
            Some(_) => Err((StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed".to_owned())),
            None => Err((StatusCode::NOT_FOUND, "404 page not found".to_owned())),
        };
        let mut answer = outcome.unwrap_or_else(|(status, text)| {
            let mut answer = Response::new(Body::new(Full::from(format!("{text}\n"))));
            *answer.status_mut() = status;
            answer
        });
        let headers = answer.headers_mut();
        if let Ok(cluster) = HeaderValue::from_str(&self.context.identity.cluster.to_string()) {
            headers.insert(names::CLUSTER, cluster);
        }
        headers.insert(names::VERSION, HeaderValue::from_static(version::ETCD));
        answer
    }

    async fn serve(
        &self,
        page: Page,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Failure> {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        let sender = || self.admit(self.check(&head.headers)?);
        match page {
            Page::Stream(kind) => self.open(sender()?, kind, &head.headers),
            Page::Message => self.receive_message(self.check(&head.headers)?, body).await,
            Page::Snapshot => self.receive_snapshot(sender()?, body).await,
            Page::Lease => {
                let body = read(body, REQUEST_BYTES_MAX).await?;
                let answer = self.context.answer(path, body).await;
                let answer = answer.map_err(|status| (status, lease_failure(status).to_owned()))?;
                Ok(Response::new(Body::new(Full::from(answer))))
            }
            Page::Hash => {
                if id(&head.headers, names::CLUSTER) != Some(self.context.identity.cluster.get()) {
                    return Err(other_cluster());
                }
                let body = read(body, REQUEST_BYTES_MAX).await?;
                members::hash(&self.core, body).await.map(json)
            }
            Page::Promotion => {
                let id = path.trim_start_matches(members::PROMOTIONS);
                members::promote(&self.core, id, &head.headers).await.map(json)
            }
            Page::Downgrade => members::is_downgrading(&self.core).await.map(json),
        }
    }

    /// Returns the sender's greeting if it belongs to this cluster and speaks this protocol.
    fn check(&self, headers: &HeaderMap) -> Result<Greeting, Failure> {
        let refuse = |text: &str| Err((StatusCode::PRECONDITION_FAILED, text.to_owned()));
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        // Inspect the greeting before the checks below: even a sender that they refuse may reveal
        // that it has another history.
        let greeting =
            parse_greeting(headers).inspect(|it| self.context.check_greeting(it, headers));
        if let Err(reason) = check_etcd_version(text(names::VERSION).unwrap_or_default()) {
            return refuse(&reason);
        }
        let needs_newer = text(names::CLUSTER_VERSION_MIN)
            .is_some_and(|least| major_minor(least) > major_minor(version::ETCD));
        if needs_newer {
            return refuse("incompatible version");
        }
        if id(headers, names::CLUSTER) != Some(self.context.identity.cluster.get()) {
            return Err(other_cluster());
        }
        greeting.ok_or_else(|| (StatusCode::BAD_REQUEST, "the request names no sender".to_owned()))
    }

    /// Returns the sender if this member may exchange messages with it, and notes its URLs.
    fn admit(&self, greeting: Greeting) -> Result<MemberId, Failure> {
        if let Err(reason) = self.context.check_rules() {
            return Err((StatusCode::PRECONDITION_FAILED, reason.to_owned()));
        }
        let from = greeting.from;
        self.context.note_urls(greeting);
        Ok(from)
    }

    fn open(
        &self,
        from: MemberId,
        kind: StreamKind,
        headers: &HeaderMap,
    ) -> Result<Response<Body>, Failure> {
        if id(headers, names::TO) != Some(self.context.identity.member.get()) {
            return Err((StatusCode::PRECONDITION_FAILED, "to field mismatch".to_owned()));
        }
        if self.context.removed.borrow().contains(&from) {
            return Err((StatusCode::GONE, "removed member".to_owned()));
        }
        if !self.context.urls.load().contains_key(&from) {
            return Err((StatusCode::NOT_FOUND, "error sender not found".to_owned()));
        }
        Ok(Response::new(self.context.accepted.open(from, kind)))
    }

    /// Notes that a member runs etcd, as only etcd sends these requests. Ignores other senders.
    async fn note_etcd(&self, from: MemberId) {
        if self.context.runs_etcd(from) {
            return;
        }
        for url in self.context.urls_of(from) {
            if is_etcd(&self.context.dialer, &url).await {
                return self.context.note_program(from, true).await;
            }
        }
    }

    async fn receive_message(
        &self,
        greeting: Greeting,
        body: Incoming,
    ) -> Result<Response<Body>, Failure> {
        let mut reservation = self.context.budget().for_request();
        let bytes = read_message(body, &mut reservation).await;
        let message = raftpb::Message::decode(bytes.map_err(|why| (StatusCode::BAD_REQUEST, why))?);
        let message = message.map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))?;
        if self.context.removed.borrow().contains(&greeting.from) {
            return Err((StatusCode::FORBIDDEN, "removed member".to_owned()));
        }
        let is_known = self.context.routes.upgrade().is_none_or(|it| it.is_member(greeting.from));
        self.context.etcd_gate.note_message(&message, is_known);
        let from = self.admit(greeting)?;
        self.note_etcd(from).await;
        dialed::deliver(&self.context, from, message);
        Ok(no_content())
    }

    /// Receives a snapshot: its message, then the database to the end of the body.
    async fn receive_snapshot(
        &self,
        from: MemberId,
        mut body: Incoming,
    ) -> Result<Response<Body>, Failure> {
        if self.context.removed.borrow().contains(&from) {
            return Err((StatusCode::FORBIDDEN, "removed member".to_owned()));
        }
        if !self.context.admits(from) {
            return Err((
                StatusCode::INTERNAL_SERVER_ERROR,
                Reason::OtherHistory.text().to_owned(),
            ));
        }
        self.note_etcd(from).await;
        let arriving = self.context.metrics.network.snapshot_from(from);
        let announced = announce(&mut body, self.context.budget().for_request()).await;
        let (announce, rest) = announced.map_err(|why| (StatusCode::BAD_REQUEST, why))?;
        let (pieces, mut received) = mpsc::channel(CHUNKS_AHEAD_MAX);
        let snapshots = Arc::clone(&self.snapshots);
        let writing = tokio::task::spawn_blocking(move || {
            snapshots.receive_database(
                from,
                announce,
                &mut std::iter::from_fn(|| received.blocking_recv()),
            )
        });
        let mut next = Some(Ok(rest));
        while let Some(piece) = next {
            let is_over = piece.is_err();
            if pieces.send(piece).await.is_err() || is_over {
                break;
            }
            next = next_piece(&mut body).await;
        }
        drop(pieces);
        let failed = |why: String| (StatusCode::INTERNAL_SERVER_ERROR, why);
        writing.await.map_err(|error| failed(error.to_string()))?.map_err(failed)?;
        arriving.done();
        Ok(no_content())
    }
}

fn other_cluster() -> Failure {
    (StatusCode::PRECONDITION_FAILED, "cluster ID mismatch".to_owned())
}

/// etcd's words for a question about a lease that has no answer.
fn lease_failure(status: StatusCode) -> &'static str {
    match status {
        StatusCode::NOT_FOUND => "lease not found",
        StatusCode::REQUEST_TIMEOUT => {
            "waiting for node to catch up its applied index has timed out"
        }
        _ => "not a primary lessor",
    }
}

fn json(value: Value) -> Response<Body> {
    let mut answer = Response::new(Body::new(Full::from(value.to_string())));
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    answer
}

async fn read(body: Incoming, bytes_max: usize) -> Result<Bytes, Failure> {
    let body = Limited::new(body, bytes_max).collect().await;
    body.map(|body| body.to_bytes()).map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))
}

/// Reads a body that is one message of raft.
async fn read_message(mut body: Incoming, reservation: &mut Reservation) -> Result<Bytes, String> {
    let mut message = BytesMut::new();
    while let Some(piece) = next_piece(&mut body).await.transpose()? {
        reservation.resize(message.len() + piece.len())?;
        message.extend_from_slice(&piece);
    }
    Ok(message.freeze())
}

fn no_content() -> Response<Body> {
    let mut answer = Response::new(Body::empty());
    *answer.status_mut() = StatusCode::NO_CONTENT;
    answer
}

/// Returns the next bytes of a body. A sender that falls silent must not keep others waiting.
async fn next_piece(body: &mut Incoming) -> Option<Result<Bytes, String>> {
    loop {
        let Ok(frame) = timeout(STALL_MAX, body.frame()).await else {
            return Some(Err("the sender fell silent".to_owned()));
        };
        match frame? {
            Ok(frame) => {
                if let Ok(data) = frame.into_data() {
                    return Some(Ok(data));
                }
            }
            Err(error) => return Some(Err(error.to_string())),
        }
    }
}

/// Reads the `MsgSnap` that precedes a snapshot's database: 8 bytes of length, then the message.
/// Also returns the bytes of the database that were read with it.
async fn announce(
    body: &mut Incoming,
    mut reservation: Reservation,
) -> Result<(raftpb::Message, Bytes), String> {
    let mut head = BytesMut::new();
    loop {
        if let Some(length) = head.first_chunk::<8>() {
            let length = usize::try_from(u64::from_be_bytes(*length)).unwrap_or(usize::MAX);
            if length > ANNOUNCE_BYTES_MAX {
                return Err("the snapshot's message is too large".to_owned());
            }
            reservation.resize(length)?;
            if head.len() >= 8 + length {
                head.advance(8);
                let message = raftpb::Message::decode(head.split_to(length).freeze());
                let message = message.map_err(|error| error.to_string())?;
                if message.r#type() != MessageType::MsgSnap {
                    return Err("the snapshot's message is of another kind".to_owned());
                }
                return Ok((message, head.freeze()));
            }
        }
        match next_piece(body).await {
            Some(piece) => head.extend_from_slice(&piece?),
            None => return Err("the snapshot was cut off".to_owned()),
        }
    }
}

/// Returns what the headers of an etcd member's request say of its sender.
pub(in super::super) fn parse_greeting(headers: &HeaderMap) -> Option<Greeting> {
    let urls = headers.get(names::PEER_URLS).and_then(|urls| urls.to_str().ok());
    Some(Greeting {
        cluster: ClusterId(id(headers, names::CLUSTER)?),
        from: MemberId(id(headers, names::FROM).filter(|from| *from != 0)?),
        peer_urls: urls.into_iter().flat_map(|urls| urls.split(',')).map(str::to_owned).collect(),
        ..Greeting::default()
    })
}

/// Reads an ID in hexadecimal.
fn id(headers: &HeaderMap, name: &str) -> Option<u64> {
    u64::from_str_radix(headers.get(name)?.to_str().ok()?, 16).ok()
}

/// The major and minor number of a version. A part that is not a number counts as 0.
fn major_minor(version: &str) -> (u32, u32) {
    let mut parts = version.split('.').map(|part| part.parse().unwrap_or(0));
    (parts.next().unwrap_or(0), parts.next().unwrap_or(0))
}
