//! Reads and writes the greetings in which peers describe themselves when they connect.
//!
//! A *history* is everything that one cluster has committed since it was founded or restored. An
//! *envelope* is a batch of messages. A member's *identity* is a record, kept beside its log, that
//! tells its data directory from any other. The *lifecycle* is the part of the core that decides
//! how a member starts, and judges the greetings.
//!
//! | | Quorate | etcd |
//! |---|---|---|
//! | cluster, ID, URLs | the first envelope of a stream | headers of each request |
//! | history | the header [`HISTORY`], also on `/members` | |
//! | identity | the header [`IDENTITY`], also on `/members` | |
//!
//! Quorate's stream is either the gRPC call `Deliver`, or an HTTP/1.1 connection that is upgraded
//! to frames (see `upgrades.rs`). Both greet with their request's headers and their first envelope.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use quorate_core::ids::{ClusterId, MemberId};
use quorate_core::lifecycle::{Identity, Input};
use quorate_core::start::{Greeting, HistoryId};
use quorate_proto::peer::peer_server::{Peer, PeerServer};
use quorate_proto::peer::{Envelope, InstallReply, Refused, SnapshotChunk, SnapshotHeader, Stand};
use tonic::body::Body;
use tonic::{Request, Response, Status, Streaming};
use tower_service::Service as _;

use super::message_budget::MessageBudget;
use super::protocol::Reason;
use super::{PeerContext, SharedLifecycle, etcd, profiles, upgrades};
use crate::metrics::Traffic;
use crate::transport::IoThreads;
use crate::transport::bind::Bound;
use crate::transport::listen::{AnyGrpc, Connections, Grpc, Http2, PortOptions, Router};

/// The header with the ID of the sender's history: its first revision and the hash of an entry at
/// its beginning, in hexadecimal, joined by `-`.
pub(crate) const HISTORY: &str = "x-quorate-history";
/// The header with the sender's identity.
const IDENTITY: &str = "x-quorate-identity";
/// The header with the sender's applied index.
pub(crate) const APPLIED: &str = "x-quorate-applied";
/// The answer to all requests until the member knows its cluster and its ID.
const STARTING: &str = Reason::Starting.text();

/// Returns the value of the header [`HISTORY`].
pub(crate) fn encode_history(history: HistoryId) -> HeaderValue {
    let text = format!("{:x}-{:x}", history.first_revision, history.first_entry);
    HeaderValue::from_str(&text).expect("digits and a hyphen are valid in a header")
}

/// Reads the header [`HISTORY`].
pub(crate) fn parse_history(headers: &HeaderMap) -> Option<HistoryId> {
    let (revision, entry) = headers.get(HISTORY)?.to_str().ok()?.split_once('-')?;
    let number = |text| u64::from_str_radix(text, 16).ok();
    Some(HistoryId { first_revision: number(revision)?, first_entry: number(entry)? })
}

/// Returns the greeting of a stream with these headers and this first envelope.
pub(super) fn parse_greeting(headers: &HeaderMap, first: &Envelope) -> Greeting {
    Greeting {
        cluster: ClusterId(first.cluster_id),
        from: MemberId(first.from),
        peer_urls: first.peer_urls.clone(),
        history: parse_history(headers).unwrap_or_default(),
    }
}

/// Adds the header [`IDENTITY`], if the member has an identity.
pub(crate) fn show_identity(lifecycle: &SharedLifecycle, headers: &mut HeaderMap) {
    if let Some(identity) = lifecycle.with(|lifecycle, _| lifecycle.identity()) {
        let value = HeaderValue::from_str(&identity.to_text());
        headers.insert(IDENTITY, value.expect("base64 is valid in a header"));
    }
}

/// Reads the header [`IDENTITY`].
pub(super) fn parse_identity(headers: &HeaderMap) -> Option<Identity> {
    Identity::parse(headers.get(IDENTITY)?.as_bytes())
}

fn forward_greeting(lifecycle: &SharedLifecycle, greeting: Greeting, headers: &HeaderMap) {
    lifecycle.handle(Input::Greeted { greeting, identity: parse_identity(headers) });
}

impl PeerContext {
    /// Passes a greeting to the core, even if the peer has mistaken this member for another one.
    pub(super) fn check_greeting(&self, greeting: &Greeting, headers: &HeaderMap) {
        if let Some(lifecycle) = self.lifecycle.get() {
            forward_greeting(lifecycle, greeting.clone(), headers);
        }
    }

    /// Notes where a peer of this cluster says it is.
    pub(super) fn note_urls(&self, Greeting { from, peer_urls, .. }: Greeting) {
        // A lifecycle has its own address book, which it updates from the greeting that
        // `check_greeting` passes on. Only without one is the book of the routes updated here.
        if let Some(routes) = self.routes.upgrade().filter(|_| self.lifecycle.get().is_none()) {
            routes.update(|book| book.handle_greeting(from, &peer_urls));
        }
        if !peer_urls.is_empty() {
            self.greeting.store(Arc::new(peer_urls));
        }
    }

    /// The headers with which this member greets.
    pub(super) fn greeting_headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        let mut history = HistoryId::default();
        if let Some(lifecycle) = self.lifecycle.get() {
            history = lifecycle.lock().history();
            show_identity(lifecycle, &mut headers);
        }
        headers.insert(HISTORY, encode_history(history));
        headers
    }
}

/// Serves the peer ports of a member that does not know its cluster and its ID yet: takes
/// greetings, and refuses all requests except the exchange in `profiles.rs`. Returns when
/// `connections` are shut down.
pub(crate) async fn take_greetings(
    ports: Vec<Bound>,
    lifecycle: &Arc<SharedLifecycle>,
    connections: &Connections,
    threads: &IoThreads,
) {
    let starting = GreetingForwarder(Arc::clone(lifecycle));
    let server = PeerServer::new(starting.clone());
    let budget = MessageBudget::for_greetings();
    let of_calls = budget.clone();
    let grpc = service_fn(move |call: http::Request<Incoming>| {
        server.clone().call(call.map(|body| of_calls.watch_call(body)))
    });
    let port = Arc::new(StartingPort { grpc, starting, budget });
    let accept = |bound| connections.accept_for(bound, port.clone(), threads);
    join_all(ports.into_iter().map(accept)).await;
}

/// Passes greetings on.
#[derive(Clone)]
struct GreetingForwarder(Arc<SharedLifecycle>);

/// The peer port of a member that is starting.
struct StartingPort<G> {
    grpc: G,
    starting: GreetingForwarder,
    budget: MessageBudget,
}

#[async_trait::async_trait]
impl<G: Grpc> Router for StartingPort<G> {
    fn grpc(&self) -> Option<&dyn AnyGrpc> {
        Some(&self.grpc)
    }

    fn options(&self) -> PortOptions {
        let http2 = Http2::with_streams(u32::MAX);
        let traffic = Traffic::default();
        // `warns_of_proxies` would log a gRPC call over HTTP/1 as a sign of a proxy between
        // members.
        PortOptions { http2, traffic, has_http1: true, warns_of_proxies: false }
    }

    async fn answer(&self, mut request: http::Request<Incoming>) -> http::Response<Body> {
        if request.uri().path() == profiles::PATH {
            return profiles::respond(request, &self.starting.0).await.map(Body::new);
        }
        let starting = self.starting.clone();
        let refuse = |headers, first, _| async move {
            forward_greeting(&starting.0, parse_greeting(&headers, &first), &headers);
            Reason::Starting.into()
        };
        if let Some(answer) = upgrades::accept_frames(&mut request, self.budget.clone(), refuse) {
            return answer;
        }
        if let Some(greeting) = etcd::parse_greeting(request.headers()) {
            forward_greeting(&self.starting.0, greeting, request.headers());
        }
        let mut answer = http::Response::new(Body::new(Full::<Bytes>::from(STARTING)));
        *answer.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        answer.headers_mut().insert(HISTORY, encode_history(HistoryId::default()));
        answer
    }
}

#[tonic::async_trait]
impl Peer for GreetingForwarder {
    async fn deliver(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Refused>, Status> {
        let (metadata, _, mut envelopes) = request.into_parts();
        if let Some(first) = envelopes.message().await? {
            forward_greeting(&self.0, parse_greeting(metadata.as_ref(), &first), metadata.as_ref());
        }
        Ok(Response::new(Refused { reason: STARTING.to_owned() }))
    }

    async fn install(
        &self,
        _: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<InstallReply>, Status> {
        Err(Status::failed_precondition(STARTING))
    }

    /// Refuses to say how many chunks of an interrupted snapshot have arrived (the `Stand`).
    async fn resume(&self, _: Request<SnapshotHeader>) -> Result<Response<Stand>, Status> {
        Err(Status::failed_precondition(STARTING))
    }
}
