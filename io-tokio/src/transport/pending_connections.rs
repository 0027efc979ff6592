//! Limits connections that have not completed a handshake or sent a request yet.
//!
//! Such connections cost a client nothing, so there may be any number of them. Here they have a
//! limited number of places. When all are taken, a new connection closes the one that has been
//! silent for longest. A client that sends its request in time is admitted before that, however
//! many others stay silent.
//!
//! ```text
//! accept ──> [ silent 1 | silent 2 | busy | ... | silent n ] ──> admitted: leaves its place
//!     full: closes silent 1              all busy: accepting waits
//! ```

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::mutex::Mutex;

/// The limited places.
#[derive(Debug)]
pub(super) struct PendingConnections {
    places: Arc<Semaphore>,
    silent: Mutex<SilentConnections>,
}

/// Connections that the server waits for, the one silent for longest first.
#[derive(Debug, Default)]
struct SilentConnections {
    last_number: u64,
    waiting: BTreeMap<u64, Arc<Notify>>,
}

impl PendingConnections {
    pub(super) fn new(places: usize) -> Arc<Self> {
        Arc::new(Self { places: Arc::new(Semaphore::new(places)), silent: Mutex::default() })
    }

    fn silent(&self) -> MutexGuard<'_, SilentConnections> {
        self.silent.lock()
    }

    /// Takes a place; if none is free, closes the connection that has been silent for longest.
    pub(super) async fn enter(self: &Arc<Self>) -> Option<PendingConnection> {
        let place = if let Ok(place) = self.places.clone().try_acquire_owned() {
            place
        } else {
            if let Some((_, oldest)) = self.silent().waiting.pop_first() {
                oldest.notify_one();
            }
            self.places.clone().acquire_owned().await.ok()?
        };
        Some(PendingConnection { pending_connections: self.clone(), _place: place })
    }
}

/// A place taken by one connection.
#[derive(Debug)]
pub(super) struct PendingConnection {
    pending_connections: Arc<PendingConnections>,
    _place: OwnedSemaphorePermit,
}

impl PendingConnection {
    /// Waits for data from the client; `None` if another connection needs the place.
    pub(super) async fn wait_for<T>(&self, other_side: impl Future<Output = T>) -> Option<T> {
        let evicted = Arc::new(Notify::new());
        let _silence = IdleGuard::begin(&self.pending_connections, evicted.clone());
        tokio::select! {
            biased;
            result = other_side => Some(result),
            () = evicted.notified() => None,
        }
    }
}

/// Marks a connection as silent until this is dropped.
struct IdleGuard<'a> {
    pending_connections: &'a PendingConnections,
    number: u64,
}

impl<'a> IdleGuard<'a> {
    fn begin(pending_connections: &'a PendingConnections, evicted: Arc<Notify>) -> Self {
        let mut silent = pending_connections.silent();
        silent.last_number += 1;
        let number = silent.last_number;
        silent.waiting.insert(number, evicted);
        drop(silent);
        Self { pending_connections, number }
    }
}

impl Drop for IdleGuard<'_> {
    fn drop(&mut self) {
        self.pending_connections.silent().waiting.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::time::Duration;

    use futures_util::FutureExt as _;

    use super::*;

    /// Silence counts from the last data received, not from when the connection was accepted.
    #[tokio::test]
    async fn idle_time_counts_from_the_last_data() {
        let pending_connections = PendingConnections::new(2);
        let first = pending_connections.enter().await.unwrap();
        let second = pending_connections.enter().await.unwrap();
        let silent = tokio::spawn(async move { second.wait_for(pending::<()>()).await });
        tokio::task::yield_now().await;
        assert_eq!(first.wait_for(ready(1)).await, Some(1));
        let spoken = tokio::spawn(async move { first.wait_for(pending::<()>()).await });
        tokio::task::yield_now().await;
        let third = pending_connections.enter().await;
        assert_eq!(silent.await.unwrap(), None);
        assert!(!spoken.is_finished());
        drop(third);
        spoken.abort();
    }

    #[tokio::test]
    async fn longest_idle_connection_is_evicted() {
        let pending_connections = PendingConnections::new(2);
        let busy = pending_connections.enter().await.unwrap();
        assert_eq!(busy.wait_for(ready(7)).await, Some(7));
        let silent = pending_connections.enter().await.unwrap();
        let waiting = tokio::spawn(async move { silent.wait_for(pending::<()>()).await });
        tokio::task::yield_now().await;
        let third = tokio::time::timeout(Duration::from_secs(5), pending_connections.enter()).await;
        assert_eq!(waiting.await.unwrap(), None);
        let third = third.unwrap().unwrap();
        assert!(pending_connections.enter().now_or_never().is_none(), "nobody is silent");
        drop(busy);
        assert!(pending_connections.enter().now_or_never().is_some());
        drop(third);
    }
}
