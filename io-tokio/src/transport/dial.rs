//! Connects to servers by URL: to other members, to a discovery service, and to the endpoints of a
//! client.
//!
//! ```text
//! Url ──> socket ──> TLS handshake, if https ──> channel: for calls, once the server has sent
//!                                            │             its first bytes
//!                                            └──> get: a page over HTTP/1.1
//! ```
//!
//! Invariants
//! - A channel is one connection. When it is lost, the caller asks for a new one and gets the
//!   reason if there is none.
//! - A channel is returned only after the server's first bytes: a server that refuses our
//!   certificate says so only after the handshake.

use std::fmt;
use std::future::ready;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::future::FusedFuture as _;
use http::header::{self, HeaderValue};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body, Bytes, Incoming};
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::codegen::StdError;
use tonic::transport::{Channel, Endpoint, Uri};

use super::bind::BoxedIo;
use super::dialed_http2_check::Http2Detector;
use super::merge_small_frames::MergingIo;
use super::tcp;
use crate::address::{Address, Url};
use crate::tls::{Keyring, explain, is_plain_text, with_shown_secret};

/// HTTP/2 flow-control window of one response.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// HTTP/2 flow-control window for all responses of a connection. `grpc-proxy` has one connection
/// for all its clients: 256 of them may stop reading before others wait.
const CONNECTION_WINDOW_BYTES: u32 = 256 << 20;

const REFUSED: &str = "Connection refused (os error 111)";
const NO_TLS: &str = "first record does not look like a TLS handshake; the server does not use \
                      TLS: name it by an http URL, or turn TLS on there";

/// Connects with the certificates and trusted authorities of a keyring.
#[derive(Clone, Debug)]
pub struct Dialer {
    keyring: Arc<Keyring>,
    timeout: DialTimeouts,
    /// The host that certificates must name, if it is not the URL's host.
    server_name: Option<String>,
    /// The address to connect to, in place of those of the URL's host.
    address: Option<Address>,
    sockets: Arc<dyn SocketSource>,
}

/// Opens plain connections.
pub trait SocketSource: fmt::Debug + Send + Sync {
    /// Opens a connection to that address.
    fn dial<'a>(&'a self, place: &'a Address) -> Dialing<'a>;
}

/// See [`SocketSource`].
pub type Dialing<'a> = Pin<Box<dyn Future<Output = io::Result<BoxedIo>> + Send + 'a>>;

/// Connects by the system's sockets.
#[derive(Debug)]
pub(crate) struct Sockets;

impl SocketSource for Sockets {
    fn dial<'a>(&'a self, place: &'a Address) -> Dialing<'a> {
        Box::pin(dial(place))
    }
}

/// Timeouts of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DialTimeouts {
    /// For connecting.
    pub connect: Duration,
    /// For the TLS handshake, and then for the server's first bytes.
    pub handshake: Duration,
    /// Silence after which the server is pinged.
    pub keepalive_time: Duration,
    /// For the answer to such a ping.
    pub keepalive_timeout: Duration,
    /// Whether to ping also when no call is in progress.
    pub asks_when_idle: bool,
}

impl DialTimeouts {
    /// Timeouts of a client: one for connecting and the handshake, two for keep-alive pings.
    pub const fn of_client(
        dial_timeout: Duration,
        keepalive_time: Duration,
        keepalive_timeout: Duration,
    ) -> Self {
        Self {
            connect: dial_timeout,
            handshake: dial_timeout,
            keepalive_time,
            keepalive_timeout,
            asks_when_idle: false,
        }
    }
}

/// Short timeouts for members: they are near, and if one fails, others take over.
impl Default for DialTimeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(1),
            handshake: Duration::from_secs(3),
            keepalive_time: Duration::from_secs(3),
            keepalive_timeout: Duration::from_secs(3),
            asks_when_idle: true,
        }
    }
}

/// Why a connection failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// The URL is not valid, or no certificate can match its host.
    #[error("{0}")]
    Address(String),
    /// Nothing accepts connections there.
    #[error("{0}")]
    Unreachable(String),
    /// The TLS handshake failed.
    #[error("{0}")]
    Handshake(String),
    /// The server accepted the connection, but did not answer in HTTP/2.
    #[error("{0}")]
    Silent(String),
}

impl DialError {
    /// Whether the machine has answered that nothing listens there.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, Self::Unreachable(why) if why == REFUSED)
    }
}

impl Dialer {
    /// Creates a dialer with this keyring and the timeouts for members.
    pub fn new(keyring: Arc<Keyring>) -> Self {
        Self {
            keyring,
            timeout: DialTimeouts::default(),
            server_name: None,
            address: None,
            sockets: Arc::new(Sockets),
        }
    }

    /// Sets the timeouts.
    pub fn with_timeout(self, timeout: DialTimeouts) -> Self {
        Self { timeout, ..self }
    }

    /// The timeouts.
    pub(crate) const fn timeout(&self) -> DialTimeouts {
        self.timeout
    }

    /// The fingerprints of the secrets in `--secret-file`; empty without that file.
    pub(crate) fn secret_fingerprints(&self) -> String {
        self.keyring.fingerprints().unwrap_or_default()
    }

    /// Replaces the system's sockets.
    pub fn by(self, sockets: Arc<dyn SocketSource>) -> Self {
        Self { sockets, ..self }
    }

    /// Requires certificates to name this host.
    pub fn expecting(self, server_name: String) -> Self {
        Self { server_name: Some(server_name), ..self }
    }

    /// Connects only to this address. Requests and handshakes still name the host of their URL.
    pub(super) fn only_at(self, address: Address) -> Self {
        Self { address: Some(address), ..self }
    }

    /// Opens a connection for gRPC calls to the server at this URL.
    pub async fn channel(&self, url: &str) -> Result<Channel, DialError> {
        let url = parse_url(url)?;
        self.channel_on(&url, self.wire(&url, b"h2").await?).await
    }

    /// Like [`channel`](Self::channel), on a connection that is open. Boxed, so that the tools do
    /// not compile tonic's transport again.
    pub(super) fn channel_on<'a>(
        &'a self,
        url: &'a Url,
        wire: BoxedIo,
    ) -> BoxFuture<'a, Result<Channel, DialError>> {
        let DialTimeouts { keepalive_time, keepalive_timeout, asks_when_idle, .. } = self.timeout;
        self.begin_on(url, wire, async move |url: &Url, wire| {
            let scheme = if url.is_secure { "https" } else { "http" };
            let endpoint = Endpoint::from_shared(format!("{scheme}://{}", url.authority()));
            let endpoint = endpoint.map_err(|error| DialError::Address(error.to_string()))?;
            let mut wire = Some(TokioIo::new(MergingIo::new(wire, 0)));
            let lost = || io::Error::other("the connection was lost");
            let connect = tower::service_fn(move |_: Uri| ready(wire.take().ok_or_else(lost)));
            endpoint
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .http2_keep_alive_interval(keepalive_time)
                .keep_alive_timeout(keepalive_timeout)
                .keep_alive_while_idle(asks_when_idle)
                .connect_with_connector(connect)
                .await
                .map_err(|error| DialError::Silent(innermost(&error)))
        })
        .boxed()
    }

    /// Starts HTTP/2 on a new connection, and waits for the server's first bytes.
    pub(crate) async fn begin<T>(
        &self,
        url: &str,
        begin: impl AsyncFnOnce(&Url, Http2Detector) -> Result<T, DialError>,
    ) -> Result<T, DialError> {
        let url = parse_url(url)?;
        self.begin_on(&url, self.wire(&url, b"h2").await?, begin).await
    }

    async fn begin_on<T>(
        &self,
        url: &Url,
        wire: BoxedIo,
        begin: impl AsyncFnOnce(&Url, Http2Detector) -> Result<T, DialError>,
    ) -> Result<T, DialError> {
        let (wire, detection) = Http2Detector::new(wire);
        let begun = begin(url, wire).await?;
        match self.await_answer(detection).await? {
            Ok(outcome) => outcome.map_err(DialError::Silent)?,
            Err(_) => {
                let why = "the connection was closed before the server answered";
                return Err(DialError::Silent(why.to_owned()));
            }
        }
        Ok(begun)
    }

    /// Waits for the first answer on a new connection.
    pub(super) async fn await_answer<F: Future>(&self, answer: F) -> Result<F::Output, DialError> {
        let handshake = self.timeout.handshake;
        let why = "the server may still be starting";
        let late = |_| format!("connected, but no answer within {handshake:?}; {why}");
        timeout(handshake, answer).await.map_err(late).map_err(DialError::Silent)
    }

    /// Checks that a server with TLS and a valid certificate is at this URL; the error is the
    /// reason.
    pub async fn check(&self, url: &Url) -> Result<(), String> {
        if !url.is_secure {
            return Err(format!("\"{url}\" is insecure"));
        }
        let wire = self.wire(url, b"h2").await;
        wire.map(drop).map_err(|error| format!("\"{url}\" failed to dial ({error})"))
    }

    /// Fetches a page of at most `bytes_max` bytes.
    pub async fn get(
        &self,
        url: &Url,
        path: &str,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, String> {
        let request =
            Request::get(path).body(Full::<Bytes>::default()).map_err(|e| e.to_string())?;
        let (head, body) = self.request(url, request).await?.into_parts();
        let body = Limited::new(body, bytes_max).collect().await;
        let body = body.map_err(|error| error.to_string())?.to_bytes();
        Ok(Response::from_parts(head, body))
    }

    /// Asks for a page, and returns only its status.
    pub async fn status(&self, url: &Url, path: &str) -> Result<http::StatusCode, String> {
        let request = Request::get(path).body(Full::<Bytes>::default());
        Ok(self.request(url, request.map_err(|error| error.to_string())?).await?.status())
    }

    /// Sends a request over HTTP/1.1, on a connection that closes with the answer's body.
    pub(crate) async fn request<B>(
        &self,
        url: &Url,
        request: Request<B>,
    ) -> Result<Response<Incoming>, String>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<StdError>,
    {
        let wire = self.wire(url, b"http/1.1").await.map_err(|error| error.to_string())?;
        send_request(wire, url, request).await
    }

    /// Opens a connection for this protocol, without starting the protocol.
    pub(crate) async fn wire(&self, url: &Url, protocol: &[u8]) -> Result<BoxedIo, DialError> {
        let DialTimeouts { connect, handshake, .. } = self.timeout;
        let late = |_| {
            let why = "the host is down, or a firewall drops packets, or DNS is slow";
            DialError::Unreachable(format!("no connection within {connect:?}; {why}"))
        };
        let place = self.address.as_ref().unwrap_or(&url.place);
        let io = timeout(connect, self.sockets.dial(place)).await.map_err(late)?;
        let io = io.map_err(|error| match error.kind() {
            io::ErrorKind::ConnectionRefused => DialError::Unreachable(REFUSED.to_owned()),
            _ => DialError::Unreachable(error.to_string()),
        })?;
        if !url.is_secure {
            return Ok(io);
        }
        let name = ServerName::try_from(self.name_of(url)).map_err(|error| {
            let why = format!("no certificate can be valid for the host in {url}: {error}");
            DialError::Address(why)
        })?;
        let connector = TlsConnector::from(self.keyring.fresh().await.client.clone());
        let shaking = connector.with_alpn(vec![protocol.to_vec()]).connect(name, io);
        let late = |_| {
            let why = "the server waits for its cluster, is overloaded, or does not speak TLS";
            DialError::Handshake(format!("no TLS handshake within {handshake:?}; {why}"))
        };
        let describe = |error| match is_plain_text(&error) {
            true => DialError::Handshake(NO_TLS.to_owned()),
            false => DialError::Handshake(self.keyring.explain(&error)),
        };
        let shaking = with_shown_secret(Box::pin(shaking).map(|shaken| shaken.map_err(describe)));
        Ok(Box::new(timeout(handshake, shaking).await.map_err(late)??))
    }

    /// The host that the server's certificate must name.
    fn name_of(&self, url: &Url) -> String {
        match (&self.server_name, &url.place) {
            (Some(name), _) => name.clone(),
            (None, Address::Port { host, .. }) => host.clone(),
            (None, Address::File(_)) => url.authority(),
        }
    }
}

pub(super) fn parse_url(url: &str) -> Result<Url, DialError> {
    Url::parse(url).map_err(|error| DialError::Address(error.to_string()))
}

/// Sends the only request of a connection over HTTP/1.1.
pub(super) async fn send_request<B>(
    wire: BoxedIo,
    url: &Url,
    mut request: Request<B>,
) -> Result<Response<Incoming>, String>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    let host = HeaderValue::from_str(&url.authority()).map_err(|error| error.to_string())?;
    // Keep a `Host` header that the caller has set, because a request signature may cover it.
    request.headers_mut().entry(header::HOST).or_insert(host);
    let describe = |error: hyper::Error| innermost(&error);
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(wire)).await.map_err(describe)?;
    let mut connection = Box::pin(connection.with_upgrades().fuse());
    let answer = {
        let breaking = async {
            match connection.as_mut().await {
                // The server closed the connection after its answer; otherwise the pending request
                // fails by itself.
                Ok(()) => std::future::pending().await,
                Err(error) => describe(error),
            }
        };
        tokio::select! {
            biased;
            answer = sender.send_request(request) => answer.map_err(describe)?,
            reason = breaking => return Err(reason),
        }
    };
    if !connection.is_terminated() {
        // Errors reach the reader of the body.
        tokio::spawn(connection.map(drop));
    }
    Ok(answer)
}

async fn dial(place: &Address) -> io::Result<BoxedIo> {
    Ok(match place {
        Address::Port { host, port } => Box::new(tcp::connect(host, *port).await?),
        Address::File(path) => Box::new(UnixStream::connect(path).await?),
    })
}

/// The root cause of an error: the errors around it add nothing.
pub(crate) fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    match error.downcast_ref() {
        Some(error) => explain(error),
        None => error.source().map_or_else(|| error.to_string(), innermost),
    }
}
