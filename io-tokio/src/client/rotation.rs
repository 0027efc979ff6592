//! The one connection that a client's calls share, and the move to the next endpoint.
//!
//! Endpoints are dialled in turn. Each has a *head start*: the time after which the next one is
//! dialled as well. The first connection that succeeds is used.
//!
//! Invariants
//! - A silent endpoint delays a connection only by its head start.
//! - Calls that fail together on one connection move the client by one endpoint.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::transport::Channel;

use super::connector::{Connector, Endpoint};
use crate::mutex::Mutex;
use crate::transport::tcp::first_success;

/// Time after which the next endpoint is dialled as well, for a client's first connection.
const FIRST_HEAD_START: Duration = Duration::from_millis(100);
/// The same for later connections. A near member that refuses calls must not win every time.
const LATER_HEAD_START: Duration = Duration::from_millis(500);
/// Pause when no endpoint can be used: the first one, and the longest.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(50);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Connects to the endpoints in turn.
#[derive(Default)]
pub(super) struct Rotation {
    current: Mutex<SharedConnection>,
    /// Held by the caller that dials. It has the earliest time of the next connection.
    dialing: tokio::sync::Mutex<Option<Instant>>,
    /// Why the last endpoint could not be reached.
    pub(super) unreachable: ArcSwapOption<String>,
}

#[derive(Clone, Default)]
struct SharedConnection {
    channel: Option<Channel>,
    /// The number of the newest connection, from 1.
    serial: u64,
    /// The endpoint that is dialled first for the next connection.
    next: usize,
}

impl Rotation {
    /// Waits for a connection to any endpoint, and returns it with its number.
    pub(super) async fn connect(
        &self,
        connector: &Connector,
        endpoints: &[Endpoint],
    ) -> (Channel, u64) {
        // Only one caller dials. The others wait here, and then find its connection.
        let mut not_before = self.dialing.lock().await;
        let SharedConnection { channel, serial, next } = self.current.lock().clone();
        if let Some(channel) = channel {
            return (channel, serial);
        }
        if let Some(time) = *not_before {
            sleep_until(time).await;
        }
        let dial = |offset: usize| async move {
            let index = (next + offset) % endpoints.len();
            let dialed = connector.dial(&endpoints[index]).await;
            self.unreachable.store(dialed.as_ref().err().cloned().map(Arc::new));
            Some((index, dialed.ok()?))
        };
        let head_start = if serial == 0 { FIRST_HEAD_START } else { LATER_HEAD_START };
        let mut pause = PAUSE_MIN;
        loop {
            let attempts = (0..endpoints.len()).map(dial).collect();
            if let Some((index, channel)) = first_success(attempts, head_start).await {
                let serial = serial + 1;
                let next = index + 1;
                *self.current.lock() =
                    SharedConnection { channel: Some(channel.clone()), serial, next };
                *not_before = Some(Instant::now() + PAUSE_MIN);
                return (channel, serial);
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Makes no further call on the connection of this number. Its streams go on.
    pub(super) fn leave(&self, serial: u64) {
        let mut current = self.current.lock();
        // A call may fail late, after its connection was replaced. It must not drop the new one.
        if current.serial == serial {
            current.channel = None;
        }
    }

    /// Makes no further call on the present connection.
    pub(super) fn leave_current(&self) {
        self.current.lock().channel = None;
    }
}
