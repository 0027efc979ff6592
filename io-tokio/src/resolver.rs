//! Asks the system's resolver for the addresses of a host.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};

/// Blocks until the resolver answers.
pub(crate) fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    or_loopback(host, port, (host, port).to_socket_addrs())
}

/// Completes the resolver's answer. An empty root has no `/etc/hosts`, but the default URLs name
/// `localhost`.
pub(crate) fn or_loopback(
    host: &str,
    port: u16,
    found: io::Result<impl Iterator<Item = SocketAddr>>,
) -> io::Result<Vec<SocketAddr>> {
    match found {
        Err(_) if host.eq_ignore_ascii_case("localhost") => {
            Ok(vec![(Ipv4Addr::LOCALHOST, port).into()])
        }
        found => found.map(Iterator::collect),
    }
}
