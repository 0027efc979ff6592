//! Turmoil's connections behind the production shell's traits for sockets.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use quorate_io_tokio::address::Address;
use quorate_io_tokio::transport::bind::{Accepted, Bound, BoxedIo, ConnectionSource};
use quorate_io_tokio::transport::{Dialing, SocketSource};
use turmoil::net::{TcpListener, TcpStream};

/// Port for clients.
pub(super) const CLIENT_PORT: u16 = 2379;
/// Port for other members.
pub(super) const PEER_PORT: u16 = 2380;

/// Address of a member.
pub(super) const fn member_address(place: u64) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, place as u8 + 1))
}

/// Address of a client.
pub(super) const fn client_address(number: u32) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 1, number as u8 + 1))
}

/// URL of a member.
pub(super) fn url(is_secure: bool, place: u64, port: u16) -> String {
    let scheme = if is_secure { "https" } else { "http" };
    format!("{scheme}://{}:{port}", member_address(place))
}

/// A listening port of the current host.
struct Port(TcpListener);

impl ConnectionSource for Port {
    fn next(&self) -> Accepted<'_> {
        Box::pin(async {
            let (stream, from) = self.0.accept().await?;
            Ok((Box::new(stream) as BoxedIo, from))
        })
    }
}

/// Listens on a port of the current host.
pub(super) async fn listen(port: u16) -> io::Result<Bound> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
    Ok(Bound::elsewhere(Port(listener), format!("0.0.0.0:{port}")))
}

/// Opens connections from the current host.
#[derive(Debug)]
pub(super) struct TurmoilSockets;

impl SocketSource for TurmoilSockets {
    fn dial<'a>(&'a self, place: &'a Address) -> Dialing<'a> {
        Box::pin(async move {
            match place {
                Address::Port { host, port } => {
                    let stream = TcpStream::connect((host.as_str(), *port)).await?;
                    Ok(Box::new(stream) as BoxedIo)
                }
                Address::File(_) => Err(io::ErrorKind::Unsupported.into()),
            }
        })
    }
}
