//! Listeners: TCP ports, and Unix sockets.
//!
//! Invariants
//! - A port on all addresses accepts both IPv4 and IPv6 if the system has both, as Go's does.
//! - A left-over socket file is replaced. A socket in use by another process is not, and neither is
//!   any other file.
//! - A socket file is removed with its listener.
//!
//! See etcd v3.7.1 `client/pkg/transport/keepalive_listener.go`

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_transport_bind::*;

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::FileTypeExt as _;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, net, os::unix};

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use super::capacity::BACKLOG;
use super::handshake::ConnectionPolicy;
use crate::address::Address;
use crate::resolver;

/// Silence after which a client's host is probed, and the interval between probes, as in etcd.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// A connection over any transport.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A boxed connection over any transport.
pub type BoxedIo = Box<dyn Io>;

/// A bound listener that does not accept yet.
pub struct Bound {
    pub(super) listener: Listener,
    /// The actual address, with the port that the system chose.
    pub address: String,
    pub(super) policy: ConnectionPolicy,
}

impl Bound {
    /// A listener whose connections come from `source`, not from the system's sockets.
    pub fn elsewhere(source: impl ConnectionSource + 'static, address: String) -> Self {
        let listener = Listener::Elsewhere(Box::new(source));
        Self { listener, address, policy: ConnectionPolicy::plain() }
    }

    /// Returns a second handle of the same socket.
    pub(crate) fn try_clone(&self) -> io::Result<Self> {
        let listener = match &self.listener {
            Listener::Port(listener) => Listener::Port(listener.try_clone()?),
            Listener::File(listener, file) => Listener::File(listener.try_clone()?, file.clone()),
            Listener::Elsewhere(_) => return Err(ErrorKind::Unsupported.into()),
        };
        Ok(Self { listener, address: self.address.clone(), policy: self.policy.clone() })
    }

    /// Sets which connections are admitted.
    pub fn with_policy(self, policy: ConnectionPolicy) -> Self {
        Self { policy, ..self }
    }

    /// The socket address, if this is a TCP port.
    pub fn socket_address(&self) -> Option<SocketAddr> {
        self.address.parse().ok()
    }

    /// Which connections are admitted.
    pub const fn policy(&self) -> &ConnectionPolicy {
        &self.policy
    }
}

/// A source of incoming connections other than the system's sockets.
pub trait ConnectionSource: Send + Sync {
    /// Returns the next connection and its client's address. Cancelling the wait loses no
    /// connection.
    fn next(&self) -> Accepted<'_>;
}

/// See [`ConnectionSource`].
pub type Accepted<'a> =
    Pin<Box<dyn Future<Output = io::Result<(BoxedIo, SocketAddr)>> + Send + 'a>>;

/// The kinds of listeners.
pub(super) enum Listener {
    Port(net::TcpListener),
    File(unix::net::UnixListener, Arc<SocketFile>),
    Elsewhere(Box<dyn ConnectionSource>),
}

/// A socket file, removed when its listener is dropped.
#[derive(Debug)]
pub(super) struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // The file may be gone already.
        let _ = fs::remove_file(&self.0);
    }
}

/// Binds to an address; `localhost` is IPv4 if there is a choice.
pub fn bind(place: &Address) -> io::Result<Bound> {
    let (listener, address) = match place {
        Address::Port { host, port } => {
            let listener = bind_port(host, *port)?;
            let address = listener.local_addr()?.to_string();
            (Listener::Port(listener), address)
        }
        Address::File(path) => (bind_file(path)?, path.clone()),
    };
    Ok(Bound { listener, address, policy: ConnectionPolicy::plain() })
}

fn bind_port(host: &str, port: u16) -> io::Result<net::TcpListener> {
    if host.is_empty() || [Ipv4Addr::UNSPECIFIED.to_string().as_str(), "::"].contains(&host) {
        return listen_at((Ipv6Addr::UNSPECIFIED, port).into()).or_else(|error| {
            match error.kind() {
                ErrorKind::AddrInUse | ErrorKind::PermissionDenied => Err(error),
                // The system has no IPv6.
                _ => listen_at((Ipv4Addr::UNSPECIFIED, port).into()),
            }
        });
    }
    let mut addresses = resolver::look_up(host, port)?;
    addresses.sort_by_key(SocketAddr::is_ipv6);
    let mut bound = Err(ErrorKind::AddrNotAvailable.into());
    for address in addresses {
        bound = listen_at(address);
        if bound.is_ok() {
            break;
        }
    }
    bound
}

fn listen_at(address: SocketAddr) -> io::Result<net::TcpListener> {
    // An IPv4 address may be written as an IPv6 one.
    let address = SocketAddr::new(address.ip().to_canonical(), address.port());
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Otherwise a restart would fail while old connections of this port linger.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Makes the system probe a silent client's host: a host that vanished does not close its
/// connections.
fn probe_when_silent(stream: &net::TcpStream) {
    let probing = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    // If this fails, HTTP/2's own pings find out later.
    let _ = SockRef::from(stream).set_tcp_keepalive(&probing);
}

fn bind_file(path: &str) -> io::Result<Listener> {
    match fs::symlink_metadata(path) {
        Ok(found) if !found.file_type().is_socket() => {
            return Err(io::Error::new(
                ErrorKind::AlreadyExists,
                "this path is not a socket; remove the file, or use another path",
            ));
        }
        Ok(_) if unix::net::UnixStream::connect(path).is_ok() => {
            return Err(io::Error::new(
                ErrorKind::AddrInUse,
                "another process listens on this socket; stop it, or use another path",
            ));
        }
        Ok(_) => fs::remove_file(path)?,
        Err(_) => {}
    }
    let listener = unix::net::UnixListener::bind(path)?;
    listener.set_nonblocking(true)?;
    Ok(Listener::File(listener, Arc::new(SocketFile(path.into()))))
}

/// The kinds of listeners, on a runtime.
pub(super) enum AsyncListener {
    Port(TcpListener),
    File { listener: UnixListener, _file: Arc<SocketFile> },
    Elsewhere(Box<dyn ConnectionSource>),
}

impl AsyncListener {
    pub(super) fn new(listener: Listener) -> io::Result<Self> {
        Ok(match listener {
            Listener::Port(listener) => Self::Port(TcpListener::from_std(listener)?),
            Listener::File(listener, _file) => {
                Self::File { listener: UnixListener::from_std(listener)?, _file }
            }
            Listener::Elsewhere(source) => Self::Elsewhere(source),
        })
    }

    pub(super) async fn accept(&self) -> io::Result<AcceptedConnection> {
        match self {
            Self::Port(listener) => {
                let (stream, from) = listener.accept().await?;
                Ok(AcceptedConnection::Port(stream.into_std()?, from))
            }
            Self::File { listener, .. } => {
                Ok(AcceptedConnection::File(listener.accept().await?.0.into_std()?))
            }
            Self::Elsewhere(source) => {
                let (wire, from) = source.next().await?;
                Ok(AcceptedConnection::Elsewhere(wire, from))
            }
        }
    }
}

/// An accepted connection, on its way to the thread that serves it.
pub(super) enum AcceptedConnection {
    Port(net::TcpStream, SocketAddr),
    File(unix::net::UnixStream),
    Elsewhere(BoxedIo, SocketAddr),
}

impl AcceptedConnection {
    /// The client's address.
    pub(super) const fn from(&self) -> Option<SocketAddr> {
        match self {
            Self::Port(_, from) | Self::Elsewhere(_, from) => Some(*from),
            Self::File(_) => None,
        }
    }

    /// Registers the connection with this thread's runtime.
    pub(super) fn open(self) -> io::Result<BoxedIo> {
        Ok(match self {
            Self::Port(stream, _) => {
                // With Nagle's algorithm, small responses would wait for acknowledgements.
                let _ = stream.set_nodelay(true);
                probe_when_silent(&stream);
                Box::new(super::unless_reset::UnlessReset(TcpStream::from_std(stream)?))
            }
            Self::File(stream) => Box::new(UnixStream::from_std(stream)?),
            Self::Elsewhere(wire, _) => wire,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn client_sockets_have_tcp_keepalive() {
        let place = Address::Port { host: "127.0.0.1".to_owned(), port: 0 };
        let bound = bind(&place).unwrap();
        let address = bound.socket_address().unwrap();
        let accepting = AsyncListener::new(bound.listener).unwrap();
        let _client = net::TcpStream::connect(address).unwrap();
        let AcceptedConnection::Port(stream, _) = accepting.accept().await.unwrap() else {
            panic!("a port")
        };
        let socket = stream.try_clone().unwrap();
        let _wire = AcceptedConnection::Port(stream, address).open().unwrap();
        let socket = SockRef::from(&socket);
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), KEEPALIVE);
        assert_eq!(socket.tcp_keepalive_interval().unwrap(), KEEPALIVE);
    }
}
