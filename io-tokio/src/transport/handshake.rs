//! Admits connections: TLS handshake, check of the certificate, first bytes.
//!
//! ```text
//! http only    ─────────────────────────────────────────────> first bytes
//! https only   ── handshake ── peers: address check ────────> first bytes
//! both         ── first byte: TLS or not ───────────────────> one or the other
//! ```
//!
//! Invariants
//! - A handshake takes at most [`HANDSHAKE_MAX`], the first bytes at most [`SILENCE_MAX`].
//! - Only a few handshakes are computed at once, and other tasks run in between: a flood of them
//!   slows down only itself.
//! - An HTTP/2 connection that waits for the member to start serving counts as silent: it can time
//!   out, or be closed to make room for a newer connection.
//! - The log has every rejected connection with its reason, up to a limit per second.
//!
//! See etcd v3.7.1 `client/pkg/transport/listener_tls.go`

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use http::Request;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Semaphore, SetOnce};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::server::Acceptor;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};
use tracing::{debug, warn};

use super::bind::BoxedIo;
use super::listen::{PREFACE_START, is_half_a_preface};
use super::pending_connections::PendingConnection;
use super::{CertifiedName, IsSecure};
use crate::mutex::Mutex;
use crate::tls::{CertificateUse, Keyring, check_address, common_name, explain};

/// Timeout for a handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Timeout for the first bytes of a client.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(300);
/// The first byte of every TLS connection.
const TLS_HANDSHAKE_RECORD: u8 = 22;
/// The name of HTTP/1.1 in a handshake.
const HTTP1: &[u8] = b"http/1.1";
/// Rejections logged one by one in each second.
const LOGGED_MAX: u32 = 10;
/// Bytes read at once until the protocol is known.
const FIRST_READ_BYTES: usize = 64;
/// Reasons to close a connection.
const CLOSED: &str = "the client closed it without sending anything";
const NO_ROOM: &str = "too many newer connections were waiting";
const NO_CERTIFICATE: &str = "this server has no certificate to serve TLS with; set --cert-file \
                              and --key-file, or --peer-cert-file and --peer-key-file";

/// The kind of connections that a listener takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionKind {
    /// From clients.
    Client,
    /// From other members.
    Peer,
}

impl ConnectionKind {
    /// The name used in the log.
    const fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Peer => "peer",
        }
    }
}

/// Which connections a listener admits.
#[derive(Clone, Debug)]
pub struct ConnectionPolicy {
    kind: ConnectionKind,
    takes_plain: bool,
    keyring: Option<Arc<Keyring>>,
    logged: Arc<Mutex<LogLimit>>,
    /// Connections of HTTP/2 wait until this is set.
    served: Option<Arc<SetOnce<()>>>,
}

/// Counts the rejections in the current second.
#[derive(Debug)]
struct LogLimit {
    since: Instant,
    count: u32,
}

/// An admitted connection.
pub(super) struct KnownConnection {
    pub(super) io: BoxedIo,
    /// Bytes that were read already.
    pub(super) head: BytesMut,
    pub(super) other_side: RemoteEnd,
}

/// The facts known about the other side of a connection.
#[derive(Clone, Debug, Default)]
pub(super) struct RemoteEnd {
    /// `None` on a Unix socket.
    pub(super) address: Option<SocketAddr>,
    is_secure: bool,
    name: Option<CertifiedName>,
    _certificate: Option<CertificateUse>,
}

impl RemoteEnd {
    /// Adds the TLS marker and the certificate's name to a request's extensions.
    pub(super) fn annotate<B>(&self, request: &mut Request<B>) {
        if self.is_secure {
            request.extensions_mut().insert(IsSecure);
        }
        if let Some(name) = &self.name {
            request.extensions_mut().insert(name.clone());
        }
    }
}

/// Why a connection was not admitted.
enum HandshakeError {
    /// The client left, or had to make room for others.
    Left(&'static str),
    /// The server rejected it.
    Refused { server_name: String, why: String },
}

impl From<io::Error> for HandshakeError {
    fn from(_: io::Error) -> Self {
        Self::Left("the connection broke")
    }
}

impl ConnectionPolicy {
    /// Admits all connections, without TLS.
    pub fn plain() -> Self {
        Self::new(ConnectionKind::Client, true, None)
    }

    /// Admits connections of this kind: without TLS if `takes_plain`, with TLS if there is a
    /// keyring.
    pub fn new(kind: ConnectionKind, takes_plain: bool, keyring: Option<Arc<Keyring>>) -> Self {
        let logged = LogLimit { since: Instant::now(), count: 0 };
        Self { kind, takes_plain, keyring, logged: Arc::new(Mutex::new(logged)), served: None }
    }

    /// Admits only HTTP/1 until `served` is set.
    pub(crate) fn with_http2_after(self, served: Arc<SetOnce<()>>) -> Self {
        Self { served: Some(served), ..self }
    }

    pub(super) fn is_for_peers(&self) -> bool {
        self.kind == ConnectionKind::Peer
    }

    /// Whether connections without TLS are admitted.
    pub const fn takes_plain(&self) -> bool {
        self.takes_plain
    }

    /// Whether connections with TLS are admitted.
    pub const fn takes_secure(&self) -> bool {
        self.keyring.is_some()
    }

    /// Admits a connection, or logs why it did not.
    pub(super) async fn let_in(
        &self,
        io: io::Result<BoxedIo>,
        from: Option<SocketAddr>,
        pending: PendingConnection,
        permits: &Semaphore,
    ) -> Option<KnownConnection> {
        let handshake = Handshake { policy: self, from, pending, permits };
        let admitted = match io {
            Ok(io) => handshake.admit(io).await,
            Err(error) => Err(error.into()),
        };
        admitted.map_err(|refusal| self.log_refusal(from, &refusal)).ok()
    }

    fn log_refusal(&self, from: Option<SocketAddr>, refusal: &HandshakeError) {
        let from = from.map_or_else(|| "@".to_owned(), |from| from.to_string());
        let (server_name, why) = match refusal {
            HandshakeError::Left(why) => {
                debug!("remote-addr" = from, why, "closed a connection before its first request");
                return;
            }
            HandshakeError::Refused { server_name, why } => (server_name, why),
        };
        let mut logged = self.logged.lock();
        if logged.since.elapsed() >= Duration::from_secs(1) {
            if logged.count > LOGGED_MAX {
                let untold = logged.count - LOGGED_MAX;
                warn!(endpoint = self.kind.name(), untold, "{untold} more rejections not logged");
            }
            *logged = LogLimit { since: Instant::now(), count: 0 };
        }
        logged.count += 1;
        if logged.count <= LOGGED_MAX {
            warn!(
                "remote-addr" = from,
                "server-name" = server_name,
                error = why,
                "rejected connection on {} endpoint",
                self.kind.name()
            );
        }
    }
}

/// Whether the client closed the connection. A client that has unread bytes closes with a reset.
fn has_left(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe)
}

/// A connection that is being admitted.
struct Handshake<'a> {
    policy: &'a ConnectionPolicy,
    from: Option<SocketAddr>,
    pending: PendingConnection,
    permits: &'a Semaphore,
}

impl Handshake<'_> {
    async fn admit(&self, mut io: BoxedIo) -> Result<KnownConnection, HandshakeError> {
        let mut head = BytesMut::new();
        let plain = RemoteEnd { address: self.from, ..RemoteEnd::default() };
        let Some(keyring) = &self.policy.keyring else {
            self.read_first_bytes(&mut io, &mut head).await?;
            return Ok(KnownConnection { io, head, other_side: plain });
        };
        if self.policy.takes_plain {
            self.read_once(&mut io, &mut head, 1).await?;
            if head.first() != Some(&TLS_HANDSHAKE_RECORD) {
                self.read_first_bytes(&mut io, &mut head).await?;
                return Ok(KnownConnection { io, head, other_side: plain });
            }
        }
        let late = |_| HandshakeError::Refused {
            server_name: String::new(),
            why: format!("tls: handshake took longer than {HANDSHAKE_MAX:?}"),
        };
        let since = tokio::time::Instant::now();
        let hello = tokio::time::timeout(HANDSHAKE_MAX, self.read_hello(io, &head)).await;
        let hello = hello.map_err(late)??;
        let rest = HANDSHAKE_MAX.saturating_sub(since.elapsed());
        // Some clients of gRPC consider a connection ready as soon as the TLS handshake ends. So a
        // client that does not offer HTTP/1.1 waits before the handshake until the member serves.
        if hello.client_hello().alpn().is_some_and(|mut names| names.all(|name| name != HTTP1)) {
            self.wait_until_serving().await?;
        }
        let finished = tokio::time::timeout(rest, self.finish_tls(hello, keyring)).await;
        let (stream, other_side) = finished.map_err(late)??;
        let (mut io, mut head): (BoxedIo, _) = (Box::new(stream), BytesMut::new());
        self.read_first_bytes(&mut io, &mut head).await?;
        Ok(KnownConnection { io, head, other_side })
    }

    /// Waits for the first bytes; for HTTP/2, for the whole preface.
    async fn read_first_bytes(
        &self,
        io: &mut BoxedIo,
        head: &mut BytesMut,
    ) -> Result<(), HandshakeError> {
        while is_half_a_preface(head) {
            self.read_once(io, head, FIRST_READ_BYTES).await?;
        }
        if head.starts_with(PREFACE_START) {
            self.wait_until_serving().await?;
        }
        Ok(())
    }

    async fn wait_until_serving(&self) -> Result<(), HandshakeError> {
        let Some(served) = &self.policy.served else { return Ok(()) };
        match self.pending.wait_for(tokio::time::timeout(SILENCE_MAX, served.wait())).await {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) => Err(HandshakeError::Left("the member does not serve yet")),
            None => Err(HandshakeError::Left(NO_ROOM)),
        }
    }

    async fn read_once(
        &self,
        io: &mut BoxedIo,
        head: &mut BytesMut,
        bytes_max: usize,
    ) -> Result<(), HandshakeError> {
        let mut buffer = [0; FIRST_READ_BYTES];
        let reading = tokio::time::timeout(SILENCE_MAX, io.read(&mut buffer[..bytes_max]));
        let read = self.pending.wait_for(reading).await.ok_or(HandshakeError::Left(NO_ROOM))?;
        let read = read.map_err(|_| HandshakeError::Left("the client sent nothing"))??;
        if read == 0 {
            return Err(HandshakeError::Left(CLOSED));
        }
        head.extend_from_slice(&buffer[..read]);
        Ok(())
    }

    async fn read_hello(
        &self,
        io: BoxedIo,
        head: &[u8],
    ) -> Result<StartHandshake<BoxedIo>, HandshakeError> {
        let mut acceptor = Acceptor::default();
        if !head.is_empty() {
            acceptor.read_tls(&mut &*head)?;
        }
        let hello = self.pending.wait_for(LazyConfigAcceptor::new(acceptor, io)).await;
        let hello = hello.ok_or(HandshakeError::Left(NO_ROOM))?;
        hello.map_err(|error| match has_left(&error) {
            true => HandshakeError::Left(CLOSED),
            false => HandshakeError::Refused { server_name: String::new(), why: explain(&error) },
        })
    }

    async fn finish_tls(
        &self,
        hello: StartHandshake<BoxedIo>,
        keyring: &Arc<Keyring>,
    ) -> Result<(TlsStream<BoxedIo>, RemoteEnd), HandshakeError> {
        let server_name = hello.client_hello().server_name().unwrap_or_default().to_owned();
        let refused =
            |why: String| HandshakeError::Refused { server_name: server_name.clone(), why };
        let config = keyring.fresh().await.server.clone();
        let mut config = config.ok_or_else(|| refused(NO_CERTIFICATE.to_owned()))?;
        if self.policy.served.as_ref().is_some_and(|served| !served.initialized()) {
            Arc::make_mut(&mut config).alpn_protocols = vec![HTTP1.to_vec()];
        }
        let accepting = {
            let _permit = self.permits.acquire().await;
            let accepting = hello.into_stream(config);
            // Tasks that became ready meanwhile run first.
            tokio::task::yield_now().await;
            accepting
        };
        let accepted = self.pending.wait_for(accepting).await;
        let accepted = accepted.ok_or(HandshakeError::Left(NO_ROOM))?;
        let stream = accepted.map_err(|error| match has_left(&error) {
            true => HandshakeError::Left("the client closed it during the TLS handshake"),
            false => refused(keyring.explain(&error)),
        })?;
        let leaf = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let leaf = leaf.map(|leaf| leaf.clone().into_owned());
        // As in etcd, the name counts only if client certificates are required.
        let named = leaf.as_ref().filter(|_| keyring.security().asks_clients);
        let name = named.map(|leaf| CertifiedName(common_name(leaf).unwrap_or_default().into()));
        // Only the expiry of clients' certificates is tracked here. Other members report their own.
        let of_client = leaf.as_ref().filter(|_| !self.policy.is_for_peers());
        let _certificate = of_client.and_then(|leaf| keyring.note_client_certificate(leaf));
        if let Some(leaf) = leaf.filter(|_| keyring.security().checks_addresses) {
            self.check_host(leaf).await.map_err(refused)?;
        }
        Ok((stream, RemoteEnd { address: self.from, is_secure: true, name, _certificate }))
    }

    async fn check_host(&self, leaf: CertificateDer<'static>) -> Result<(), String> {
        let Some(from) = self.from else { return Ok(()) };
        // The check may wait for a DNS server.
        let checking = tokio::task::spawn_blocking(move || check_address(&leaf, from.ip()));
        checking.await.unwrap_or_else(|error| Err(error.to_string()))
    }
}
