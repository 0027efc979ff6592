//! Ports: accepts connections, detects HTTP/2, HTTP/1 and gRPC, and serves all of them.
//!
//! One port serves everything, with TLS or without. HTTP/2 opens with a fixed preface, and no
//! HTTP/1 request has its first three bytes. These bytes are read first, and passed on to the
//! chosen server.

#[doc(hidden)]
pub use crate::released::in_transport_listen::*;
#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_transport_listen::*;

use std::convert::Infallible;
use std::error::Error as _;
use std::future::ready;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::{BoxFuture, Either, select};
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustix::io::Errno;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::sync::{Semaphore, watch};
use tonic::Status;
use tonic::body::Body;
use tracing::{error, warn};

use super::IoThreads;
use super::bind::{AsyncListener, Bound, BoxedIo};
use super::capacity::{
    CANCELLED_CALLS_MAX, CONNECTION_WINDOW_BYTES, CONNECTIONS_MAX, DESCRIPTORS_KEPT,
    HANDSHAKES_AT_ONCE_MAX, METADATA_BYTES_MAX, PEER_CONNECTIONS_MAX, RESET_CALLS_MAX,
    STRANGERS_MAX, STREAM_WINDOW_BYTES, STREAMS_MAX,
};
use super::connection_number::ConnectionNumber;
use super::dismissal::{Reconnect, refuse_if_wished};
use super::filtered_io::FilteredIo;
use super::flush::deferred;
use super::handshake::{KnownConnection, RemoteEnd, SILENCE_MAX};
use super::input_end::SharedIo;
use super::merge_small_frames::MergingIo;
use super::metadata_limit;
use super::pending_connections::PendingConnections;
use super::ping_limit::{ConnectionActivity, PREFACE_BYTES, Pings};
use super::refusal_log::{HTTP1_PROXY_ADVICE, log_refusal};
use super::upgrade::{StoppableBody, Upgrade};
use crate::logging::LastLogged;
use crate::metrics::Traffic;
use crate::when_woken::WhenWoken;

/// The first bytes of every HTTP/2 connection, enough to detect it.
pub(super) const PREFACE_START: &[u8] = b"PRI";
/// Timeout for sending the last frame to a client.
const GOODBYE_MAX: Duration = Duration::from_secs(1);
/// How long a client that broke the protocol keeps its connection, which is no longer read. If the
/// server closed it at once, the client would reconnect at once, at the cost of others.
const PENALTY_DELAY: Duration = Duration::from_secs(1);
/// Pause of an accept loop when the system has no descriptor left.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Why a request with too many headers is refused.
const TOO_LARGE: &str = "the call's metadata is too large";

/// Settings of HTTP/2 connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Http2 {
    /// Most concurrent streams on one connection.
    pub streams_max: u32,
    /// Interval of keep-alive pings to idle clients.
    pub keepalive_interval: Duration,
    /// Timeout for the answer to such a ping.
    pub keepalive_timeout: Duration,
    /// Shortest interval between a client's own pings; `None` for no limit.
    pub keepalive_min_time: Option<Duration>,
}

impl Http2 {
    /// etcd's keep-alive settings, this limit on streams, and no limit on the client's pings.
    pub const fn with_streams(streams_max: u32) -> Self {
        Self {
            streams_max,
            keepalive_interval: Duration::from_secs(7_200),
            keepalive_timeout: Duration::from_secs(20),
            keepalive_min_time: None,
        }
    }

    /// The server's builder. Its limits are above what honest clients need, and bound what others
    /// can use.
    pub(super) fn builder(&self) -> http2::Builder<TokioExecutor> {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .max_concurrent_streams(self.streams_max.min(STREAMS_MAX))
            .max_pending_accept_reset_streams(CANCELLED_CALLS_MAX)
            .max_local_error_reset_streams(RESET_CALLS_MAX)
            .max_header_list_size(METADATA_BYTES_MAX)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .keep_alive_interval(self.keepalive_interval)
            .keep_alive_timeout(self.keepalive_timeout)
            .auto_date_header(false);
        builder
    }
}

/// A service that answers gRPC calls.
pub trait Grpc:
    Service<
        Request<Incoming>,
        Response = Response<Body>,
        Error = Infallible,
        Future: Send + 'static,
    > + Send
    + Sync
    + 'static
{
}

impl<S> Grpc for S where
    S: Service<
            Request<Incoming>,
            Response = Response<Body>,
            Error = Infallible,
            Future: Send + 'static,
        > + Send
        + Sync
        + 'static
{
}

type ResponseFuture = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// A `Grpc` service as a trait object.
pub(crate) trait AnyGrpc {
    fn begin(&self, request: Request<Incoming>) -> ResponseFuture;
}

impl<G: Grpc> AnyGrpc for G {
    fn begin(&self, request: Request<Incoming>) -> ResponseFuture {
        Box::pin(self.call(request))
    }
}

/// Decides who answers the requests on a port. It is used as a trait object, so that the compiler
/// builds the HTTP servers once for all ports.
#[async_trait::async_trait]
pub(crate) trait Router: Send + Sync + 'static {
    /// Returns the service for gRPC calls, if the port has one.
    fn grpc(&self) -> Option<&dyn AnyGrpc>;

    /// Answers a request that is not gRPC.
    async fn answer(&self, request: Request<Incoming>) -> Response<Body>;

    /// Returns how the port's connections are served.
    fn options(&self) -> PortOptions;
}

/// How the connections of a port are served.
pub(crate) struct PortOptions {
    pub(crate) http2: Http2,
    /// Counts the bytes received and sent.
    pub(crate) traffic: Traffic,
    /// Whether HTTP/1 connections are served; otherwise they are closed.
    pub(crate) has_http1: bool,
    /// Whether a gRPC call over HTTP/1 is logged as the work of a proxy between members.
    pub(crate) warns_of_proxies: bool,
}

/// Answers a request that is not gRPC, until the server stops.
async fn answer_until(
    port: Arc<dyn Router>,
    request: Request<Incoming>,
    stop: watch::Receiver<bool>,
) -> Result<Response<Body>, Infallible> {
    Ok(port.answer(request).await.map(|body| Body::new(StoppableBody::new(body, stop))))
}

/// Whether an HTTP/2 request is a gRPC call. etcd checks this only under TLS: on its plain ports,
/// all HTTP/2 is gRPC or refused.
fn is_grpc<B>(request: &Request<B>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    kind.is_some_and(|kind| kind.starts_with(b"application/grpc"))
}

/// The answer to a request whose headers are too large even after trimming.
fn too_large(is_grpc: bool) -> Response<Body> {
    if is_grpc {
        return Status::resource_exhausted(TOO_LARGE).into_http();
    }
    let mut answer = Response::new(Body::empty());
    *answer.status_mut() = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
    answer
}

/// All open connections, and the signal that closes them.
#[derive(Debug)]
pub struct Connections {
    clients: Arc<ConnectionSet>,
    peers: Arc<ConnectionSet>,
}

/// Limits for connections of one kind. Clients and peers have separate ones.
#[derive(Debug)]
struct ConnectionSet {
    size: usize,
    open: Arc<Semaphore>,
    pending_connections: Arc<PendingConnections>,
    /// Limits the TLS handshakes that are computed at once.
    permits: Semaphore,
    stop: watch::Sender<bool>,
}

impl ConnectionSet {
    fn new(size: usize) -> Arc<Self> {
        Arc::new(Self {
            size,
            open: Arc::new(Semaphore::new(size)),
            pending_connections: PendingConnections::new(STRANGERS_MAX.min(size)),
            permits: Semaphore::new(HANDSHAKES_AT_ONCE_MAX),
            stop: watch::Sender::default(),
        })
    }

    async fn wait_until_empty(&self) {
        let all = u32::try_from(self.size).unwrap_or(u32::MAX);
        // The semaphore is never closed.
        let _ = self.open.acquire_many(all).await;
    }
}

impl Default for Connections {
    fn default() -> Self {
        Self::within(usize::MAX)
    }
}

impl Connections {
    /// Limits the connections to what a process with this limit of file descriptors can have.
    pub fn within(descriptors: usize) -> Self {
        let kept = DESCRIPTORS_KEPT + PEER_CONNECTIONS_MAX.min(descriptors / 4);
        let clients = CONNECTIONS_MAX.min(descriptors.saturating_sub(kept)).max(1);
        Self {
            clients: ConnectionSet::new(clients),
            peers: ConnectionSet::new(PEER_CONNECTIONS_MAX.min(descriptors / 4).max(1)),
        }
    }

    /// Asks clients to finish their calls and to connect elsewhere, and accepts no new ones.
    pub fn dismiss_clients(&self) {
        self.clients.stop.send_replace(true);
    }

    /// Asks all clients and peers to finish their calls, and waits for them up to `wait_max`.
    pub async fn drain(&self, wait_max: Duration) {
        self.dismiss_clients();
        // Connections that are still open then are closed with their threads.
        let deadline = tokio::time::sleep(wait_max).deadline();
        // The last calls of clients need the messages of peers.
        let _ = tokio::time::timeout_at(deadline, self.clients.wait_until_empty()).await;
        self.peers.stop.send_replace(true);
        let _ = tokio::time::timeout_at(deadline, self.peers.wait_until_empty()).await;
    }

    /// Accepts connections until the server stops, and spreads them over the threads.
    pub(crate) async fn accept_for(
        &self,
        bound: Bound,
        port: Arc<dyn Router>,
        threads: &IoThreads,
    ) {
        let Bound { listener, address, policy } = bound;
        let listener = match AsyncListener::new(listener) {
            Ok(listener) => listener,
            Err(error) => return error!(address, %error, "cannot accept connections"),
        };
        let mut logged = LastLogged::default();
        let set = if policy.is_for_peers() { &self.peers } else { &self.clients };
        let mut stopped = set.stop.subscribe();
        let next = async || {
            let permit = set.open.clone().acquire_owned().await.ok()?;
            let arrived = listener.accept().await;
            Some((permit, arrived, set.pending_connections.enter().await?))
        };
        loop {
            let accepted = tokio::select! {
                biased;
                _ = stopped.wait_for(|is_over| *is_over) => return,
                accepted = next() => accepted,
            };
            let Some((permit, arrived, pending)) = accepted else { return };
            let arrived = match arrived {
                Ok(arrived) => arrived,
                Err(error) => {
                    if logged.is_due(error.raw_os_error()) {
                        warn_not_accepting(&address, &error);
                    }
                    tokio::time::sleep(ACCEPT_RETRY_PAUSE).await;
                    continue;
                }
            };
            let port = port.clone();
            let mut stop = set.stop.subscribe();
            let policy = policy.clone();
            let set = set.clone();
            threads.next().spawn(async move {
                let _permit = permit;
                let from = arrived.from();
                // Boxed, so that the task does not keep the memory of a handshake.
                let entry = Box::pin(policy.let_in(arrived.open(), from, pending, &set.permits));
                let known = tokio::select! {
                    biased;
                    _ = stop.wait_for(|is_over| *is_over) => return,
                    known = entry => known,
                };
                if let Some(KnownConnection { io, head, other_side }) = known {
                    // Errors of a connection concern only its client.
                    let _ = serve_known(io, head, other_side, port, stop).await;
                }
            });
        }
    }
}

fn warn_not_accepting(address: &str, error: &io::Error) {
    let errno = Errno::from_io_error(error);
    let advice = match errno {
        Some(Errno::MFILE | Errno::NFILE) => "; raise the limit of open files (`ulimit -n`)",
        _ => "",
    };
    warn!(address, %error, "cannot accept a connection; trying again{advice}");
}

/// The bytes of one connection.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Socket for T {}

/// How a connection ended.
type ConnectionResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// Serves one connection without TLS to its end.
pub(crate) async fn serve_plain(
    io: impl Socket,
    port: Arc<dyn Router>,
    stop: watch::Receiver<bool>,
) -> ConnectionResult {
    serve_known(Box::new(io), BytesMut::new(), RemoteEnd::default(), port, stop).await
}

/// Like `serve_plain`, for a connection of which the first bytes and the client are known.
async fn serve_known(
    mut io: BoxedIo,
    mut head: BytesMut,
    other_side: RemoteEnd,
    port: Arc<dyn Router>,
    stop: watch::Receiver<bool>,
) -> ConnectionResult {
    let mut stopped = stop.clone();
    let is_http2 = tokio::select! {
        biased;
        _ = stopped.wait_for(|is_over| *is_over) => return Ok(()),
        found = tokio::time::timeout(SILENCE_MAX, sniff(&mut io, &mut head)) => found??,
    };
    let io = FilteredIo::new(io, head);
    serve_as(is_http2, io, other_side, port, stop).await
}

/// Boxed, so that a connection takes only the memory of its own protocol. An `async fn` would be
/// compiled again in each crate that awaits it.
fn serve_as(
    is_http2: bool,
    io: FilteredIo<BoxedIo>,
    other_side: RemoteEnd,
    port: Arc<dyn Router>,
    stop: watch::Receiver<bool>,
) -> BoxFuture<'static, ConnectionResult> {
    match is_http2 {
        true => Box::pin(serve_http2(io, other_side, port, stop)),
        false if !port.options().has_http1 => Box::pin(ready(Ok(()))),
        false => Box::pin(serve_http1(io, other_side, port, stop)),
    }
}

/// Whether these first bytes may be an HTTP/2 preface that is still incomplete.
pub(super) fn is_half_a_preface(head: &[u8]) -> bool {
    let known = head.len().min(PREFACE_START.len());
    head[..known] == PREFACE_START[..known] && head.len() < PREFACE_BYTES
}

/// Reads until the protocol is known; for HTTP/2, the whole preface, so that no client keeps the
/// HTTP/2 server waiting for the rest.
async fn sniff<T: AsyncRead + Unpin>(io: &mut T, head: &mut BytesMut) -> io::Result<bool> {
    loop {
        if !is_half_a_preface(head) {
            return Ok(head.starts_with(PREFACE_START));
        }
        let mut bytes = [0; PREFACE_BYTES];
        let read = io.read(&mut bytes[head.len()..]).await?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        head.extend_from_slice(&bytes[head.len()..][..read]);
    }
}

/// The reasons for which the server ends a connection of HTTP/2.
enum Interruption {
    /// The server stops, or its client shall connect again. Open calls may finish.
    Shutdown,
    TooManyPings,
}

async fn until_interrupted(
    stop: &mut watch::Receiver<bool>,
    reconnect: &Reconnect,
    activity: &ConnectionActivity,
) -> Interruption {
    tokio::select! {
        biased;
        _ = stop.wait_for(|is_over| *is_over) => Interruption::Shutdown,
        () = reconnect.until_due() => Interruption::Shutdown,
        () = activity.enough() => Interruption::TooManyPings,
    }
}

async fn serve_http2(
    io: FilteredIo<BoxedIo>,
    other_side: RemoteEnd,
    port: Arc<dyn Router>,
    mut stop: watch::Receiver<bool>,
) -> ConnectionResult {
    let activity = Arc::new(ConnectionActivity::default());
    let PortOptions { http2, traffic, .. } = port.options();
    let pings = http2.keepalive_min_time.map(|min| Pings::new(min, activity.clone()));
    let io = MergingIo::new(io.for_http2(pings, other_side.address), PREFACE_BYTES);
    let (io, turns) = deferred(io, traffic);
    let closing = turns.clone();
    let until = stop.clone();
    let number = ConnectionNumber::next_from(other_side.address);
    let reconnect = Reconnect::listen(number);
    let answer = service_fn(|mut request: Request<Incoming>| {
        other_side.annotate(&mut request);
        let call = activity.enter();
        let is_grpc = is_grpc(&request);
        let has_room = metadata_limit::trim(&mut request);
        if !has_room {
            log_refusal(other_side.address, TOO_LARGE);
        }
        let answering: ResponseFuture = match port.grpc() {
            _ if !has_room => Box::pin(ready(Ok(too_large(is_grpc)))),
            Some(grpc) if is_grpc => number.enter(|| grpc.begin(request)),
            _ => Box::pin(answer_until(port.clone(), request, until.clone())),
        };
        number.scope(async move {
            let Ok(answer) = answering.await;
            refuse_if_wished(call.follow(answer))
        })
    });
    let connection = http2.builder().serve_connection(TokioIo::new(io), answer);
    let stopped = stop.clone();
    let serving = async {
        let mut connection = pin!(connection);
        let interruption = pin!(until_interrupted(&mut stop, &reconnect, &activity));
        match select(WhenWoken::new(interruption), connection.as_mut()).await {
            Either::Left((Interruption::Shutdown, open)) => open.graceful_shutdown(),
            Either::Left((Interruption::TooManyPings, _)) => return None,
            Either::Right((ended, _)) => return Some(ended),
        }
        tokio::select! {
            biased;
            () = activity.enough() => None,
            ended = connection => Some(ended),
        }
    };
    match turns.drive(serving).await {
        Some(Err(error)) => {
            if let Some(rule) = broken_rule(&error) {
                log_refusal(other_side.address, &format!("HTTP/2 connection closed: {rule}"));
                penalty_delay(stopped).await;
            }
            Err(error.into())
        }
        Some(Ok(())) => Ok(()),
        None => {
            let goodbye = activity.goodbye();
            let said = tokio::time::timeout(GOODBYE_MAX, closing.say_last(&goodbye)).await;
            penalty_delay(stopped).await;
            Ok(said??)
        }
    }
}

/// Waits for [`PENALTY_DELAY`], or until the server stops.
async fn penalty_delay(mut stopped: watch::Receiver<bool>) {
    tokio::select! {
        biased;
        _ = stopped.wait_for(|is_over| *is_over) => {}
        () = tokio::time::sleep(PENALTY_DELAY) => {}
    }
}

/// The cause, if the connection ended because its client broke a rule of HTTP/2.
fn broken_rule(error: &hyper::Error) -> Option<&h2::Error> {
    let source = error.source().and_then(|source| source.downcast_ref::<h2::Error>());
    source.filter(|error| error.is_library())
}

async fn serve_http1(
    io: FilteredIo<BoxedIo>,
    other_side: RemoteEnd,
    port: Arc<dyn Router>,
    mut stop: watch::Receiver<bool>,
) -> ConnectionResult {
    let (exit, mut taken) = Upgrade::new();
    let (io, input_end, watching) = SharedIo::new(io);
    let until = stop.clone();
    let number = ConnectionNumber::next_from(other_side.address);
    let reconnect = Reconnect::listen(number);
    let answer = service_fn(|mut request: Request<Incoming>| {
        // A member calls `Resume` to test whether HTTP/2 reaches its peer. It is not logged here,
        // because the sender knows whether upgrades pass the proxy, and warns if they do not.
        let is_test = request.uri().path().ends_with("/Resume");
        if is_grpc(&request) && !is_test && port.options().warns_of_proxies {
            log_refusal(other_side.address, HTTP1_PROXY_ADVICE);
        }
        request.extensions_mut().insert(exit.clone());
        request.extensions_mut().insert(input_end.clone());
        other_side.annotate(&mut request);
        number.scope(input_end.scope(answer_until(port.clone(), request, until.clone())))
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(SILENCE_MAX)
        .half_close(true)
        .serve_connection(TokioIo::new(io), answer)
        .with_upgrades();
    let mut connection = pin!(connection);
    let mut watching = pin!(watching);
    let is_over = tokio::select! {
        biased;
        _ = stop.wait_for(|is_over| *is_over) => false,
        // Only the answer that is under way can announce the end of the connection.
        () = reconnect.until_asked() => false,
        ended = connection.as_mut() => { ended?; true }
        never = &mut watching => match never {},
    };
    if !is_over {
        connection.as_mut().graceful_shutdown();
        tokio::select! {
            biased;
            ended = connection => ended?,
            never = watching => match never {},
        }
    }
    if let Ok(upgraded) = taken.try_recv() {
        tokio::select! {
            biased;
            _ = stop.wait_for(|is_over| *is_over) => {}
            () = number.scope(upgraded) => {}
        }
    }
    Ok(())
}

/// A service without calls, for ports without gRPC.
#[derive(Clone, Copy, Debug)]
pub enum NoGrpc {}

impl Service<Request<Incoming>> for NoGrpc {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = std::future::Ready<Result<Self::Response, Infallible>>;

    fn call(&self, _: Request<Incoming>) -> Self::Future {
        match *self {}
    }
}

#[cfg(test)]
mod tests;
