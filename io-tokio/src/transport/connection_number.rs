//! Numbers connections, so that shared work can be divided fairly between them.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::task::futures::TaskLocalFuture;

/// The number of a connection, with the address of its other end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionNumber(u64, Option<SocketAddr>);

tokio::task_local! {
    static HERE: ConnectionNumber;
}

impl ConnectionNumber {
    /// Returns the number for a new connection.
    pub fn next() -> Self {
        static LAST: AtomicU64 = AtomicU64::new(0);
        Self(LAST.fetch_add(1, Ordering::Relaxed) + 1, None)
    }

    /// Like `next`. A socket for both versions of IP shows an address of IPv4 as one of IPv6.
    pub(super) fn next_from(address: Option<SocketAddr>) -> Self {
        Self(Self::next().0, address.map(|it| (it.ip().to_canonical(), it.port()).into()))
    }

    pub(crate) const fn address(self) -> Option<SocketAddr> {
        self.1
    }

    /// The connection of the request that the current task answers; other calls share one number.
    pub fn here() -> Self {
        HERE.try_with(|number| *number).unwrap_or_default()
    }

    pub(crate) const fn get(self) -> u64 {
        self.0
    }

    /// Begins a request of this connection, before it has a task.
    pub(super) fn enter<T>(self, begin: impl FnOnce() -> T) -> T {
        HERE.sync_scope(self, begin)
    }

    /// Answers a request of this connection.
    pub fn scope<F: Future>(self, answering: F) -> TaskLocalFuture<Self, F> {
        HERE.scope(self, answering)
    }
}
