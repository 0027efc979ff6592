//! Numbers connections, so that shared work can be divided fairly between them.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::task::futures::TaskLocalFuture;

/// The number of a connection, with the address of its other end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionNumber(u64, Option<SocketAddr>);

tokio::task_local! {
    static CURRENT: ConnectionNumber;
}

impl ConnectionNumber {
    /// Returns the number for a new connection.
    pub fn next() -> Self {
        static LAST: AtomicU64 = AtomicU64::new(0);
        Self(LAST.fetch_add(1, Ordering::Relaxed) + 1, None)
    }

    /// Like `next`, with the client's address. A dual-stack socket reports an IPv4 address as an
    /// IPv4-mapped IPv6 one, which is converted back here.
    pub(super) fn next_from(address: Option<SocketAddr>) -> Self {
        Self(Self::next().0, address.map(|it| (it.ip().to_canonical(), it.port()).into()))
    }

    pub(crate) const fn address(self) -> Option<SocketAddr> {
        self.1
    }

    /// Returns the connection whose request the current task answers. Outside of a request, returns
    /// the number 0.
    pub fn here() -> Self {
        CURRENT.try_with(|number| *number).unwrap_or_default()
    }

    pub(crate) const fn get(self) -> u64 {
        self.0
    }

    /// Calls `begin` with `here` set to this connection, for a request that has no task yet.
    pub(super) fn enter<T>(self, begin: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, begin)
    }

    /// Wraps a future so that `here` returns this connection while the future runs.
    pub fn scope<F: Future>(self, answering: F) -> TaskLocalFuture<Self, F> {
        CURRENT.scope(self, answering)
    }
}
