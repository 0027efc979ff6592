//! What peers say of themselves when they connect, and the core's check of their history.
//!
//! | | Quorate | etcd |
//! |---|---|---|
//! | cluster, ID, URLs | the first envelope of a stream | headers of each request |
//! | history | the header [`HISTORY`], also on `/members` | |

use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use futures_util::future::join_all;
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use quorate_core::Machine as _;
use quorate_core::autopilot::Join;
use quorate_core::ids::{ClusterId, MemberId};
use quorate_core::start::{Greeting, HistoryCheck, HistoryId, HistoryInput};
use quorate_proto::peer::peer_server::{Peer, PeerServer};
use quorate_proto::peer::{Envelope, InstallReply, Refused, SnapshotChunk, SnapshotHeader, Stand};
use tokio::sync::{Notify, mpsc};
use tonic::body::Body;
use tonic::{Request, Response, Status, Streaming};
use tower_service::Service as _;

use super::protocol::Reason;
use super::{PeerContext, Peers, etcd, profiles, upgrades};
use crate::clock::Clock;
use crate::metrics::Traffic;
use crate::mutex::Mutex;
use crate::transport::IoThreads;
use crate::transport::bind::Bound;
use crate::transport::listen::{Connections, Grpc, Http2, PortOptions, Router};

/// The header with the sender's history: both parts in hexadecimal, joined by `-`.
pub(crate) const HISTORY: &str = "x-quorate-history";
/// The header with the sender's applied index.
pub(crate) const APPLIED: &str = "x-quorate-applied";
/// The answer to all requests until the member has decided who it is.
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

/// The core's [`HistoryCheck`], shared by the streams and the task that executes its outputs.
pub(crate) struct SharedCheck {
    machine: Mutex<HistoryCheck>,
    pub(crate) clock: Clock,
    /// Wakes that task.
    pub(crate) changed: Notify,
}

impl SharedCheck {
    pub(crate) fn new(machine: HistoryCheck, clock: Clock) -> Self {
        Self { machine: Mutex::new(machine), clock, changed: Notify::new() }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, HistoryCheck> {
        self.machine.lock()
    }

    pub(crate) fn handle(&self, input: HistoryInput) {
        self.lock().handle(self.clock.now(), input);
    }
}

impl Peers {
    /// From now on, this check decides whose messages are taken. Only the first call counts.
    pub(crate) fn check_history(&self, check: Arc<SharedCheck>) {
        let _ = self.context.history.set(check);
    }
}

impl PeerContext {
    /// Passes a greeting to the history check, also if the peer takes this member for another.
    pub(super) fn check_greeting(&self, greeting: &Greeting) {
        if let Some(check) = self.history.get() {
            check.handle(HistoryInput::Greeted(greeting.clone()));
            check.changed.notify_one();
        }
    }

    /// Notes where a peer of this cluster says it is.
    pub(super) fn note_urls(&self, Greeting { from, peer_urls, .. }: Greeting) {
        if let Some(routes) = self.routes.upgrade() {
            routes.update(|book| book.handle_greeting(from, &peer_urls));
        }
        if !peer_urls.is_empty() {
            self.greeting.store(Arc::new(peer_urls));
        }
    }

    /// Whether that peer's messages and snapshots are taken.
    pub(super) fn admits(&self, peer: MemberId) -> bool {
        self.history.get().is_none_or(|check| check.lock().admits(peer))
    }

    /// The history with which this member greets.
    pub(super) fn own_history(&self) -> HistoryId {
        self.history.get().map(|check| check.lock().history()).unwrap_or_default()
    }
}

/// Serves the peer ports of a member that has not decided who it is: takes greetings, and refuses
/// everything but the questions for `join`. Returns when `connections` are drained.
pub(crate) async fn take_greetings(
    ports: Vec<Bound>,
    greetings: mpsc::Sender<Greeting>,
    join: Option<Arc<Mutex<Join>>>,
    connections: &Connections,
    threads: &IoThreads,
) {
    let starting = Starting(greetings);
    let server = PeerServer::new(starting.clone());
    let grpc = service_fn(move |call: http::Request<Incoming>| server.clone().call(call));
    let port = Arc::new(StartingPort { grpc, starting, join });
    let accept = |bound| connections.accept_for(bound, port.clone(), threads);
    join_all(ports.into_iter().map(accept)).await;
}

/// Passes greetings on. If too many wait, the peer greets again.
#[derive(Clone)]
struct Starting(mpsc::Sender<Greeting>);

/// The peer port of a member that is starting.
struct StartingPort<G> {
    grpc: G,
    starting: Starting,
    join: Option<Arc<Mutex<Join>>>,
}

impl<G: Grpc> Router for StartingPort<G> {
    type Grpc = G;

    fn grpc(&self) -> Option<&G> {
        Some(&self.grpc)
    }

    fn options(&self) -> PortOptions {
        let (http2, traffic) = (Http2::with_streams(u32::MAX), Traffic::default());
        PortOptions { http2, traffic, has_http1: true, warns_of_proxies: false }
    }

    async fn answer(&self, mut request: http::Request<Incoming>) -> http::Response<Body> {
        if let Some(join) = self.join.as_ref().filter(|_| request.uri().path() == profiles::PATH) {
            return profiles::respond(request, |it| join.lock().answer(it)).await.map(Body::new);
        }
        let starting = self.starting.clone();
        let refuse = |headers, first, _| async move {
            let _ = starting.0.try_send(parse_greeting(&headers, &first));
            Reason::Starting.into()
        };
        if let Some(answer) = upgrades::accept_frames(&mut request, refuse) {
            return answer;
        }
        if let Some(greeting) = etcd::parse_greeting(request.headers()) {
            let _ = self.starting.0.try_send(greeting);
        }
        let mut answer = http::Response::new(Body::new(Full::<Bytes>::from(STARTING)));
        *answer.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        answer.headers_mut().insert(HISTORY, encode_history(HistoryId::default()));
        answer
    }
}

#[tonic::async_trait]
impl Peer for Starting {
    async fn deliver(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Refused>, Status> {
        let (metadata, _, mut envelopes) = request.into_parts();
        if let Some(first) = envelopes.message().await? {
            let _ = self.0.try_send(parse_greeting(metadata.as_ref(), &first));
        }
        Ok(Response::new(Refused { reason: STARTING.to_owned() }))
    }

    async fn install(
        &self,
        _: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<InstallReply>, Status> {
        Err(Status::failed_precondition(STARTING))
    }

    async fn resume(&self, _: Request<SnapshotHeader>) -> Result<Response<Stand>, Status> {
        Err(Status::failed_precondition(STARTING))
    }
}
