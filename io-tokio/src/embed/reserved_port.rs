//! Loopback ports that the kernel chooses, and gives to nobody else until they are dropped.

use std::net::{Ipv4Addr, SocketAddr};

use socket2::{Domain, Socket, Type};

use super::Error;
use crate::address::Url;

/// A socket that is bound, and never listens. A member's listener binds the same port beside it,
/// also after a restart. While there is no listener, connections are refused.
#[derive(Debug)]
pub(super) struct ReservedPort {
    _socket: Socket,
    pub(super) url: Url,
}

impl ReservedPort {
    pub(super) fn new() -> Result<Self, Error> {
        let reserve = || {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
            // `SO_REUSEADDR` lets the member's listener bind this port. It is set after `bind`,
            // because otherwise the kernel may choose a port that is reserved already.
            socket.set_reuse_address(true)?;
            let port = socket.local_addr()?.as_socket().map_or(0, |address| address.port());
            Ok(Self { _socket: socket, url: Url::http(Ipv4Addr::LOCALHOST.to_string(), port) })
        };
        reserve().map_err(Error::cannot("reserve a port"))
    }
}
