//! Parts of the client that only Quorate's own tools use. They may change in any release.

use std::sync::Arc;
use std::time::Duration;

use tonic::Status;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

use super::{Client, Connection, rotation};
use crate::address::{Address, Url};
use crate::transport::{Dialer, Dialing, SocketSource, Sockets};

/// The metadata of a caller that repeats a call which a member sends away.
pub const REPEATS: &str = crate::status::REPEATS;

/// Names this program in the calls of all its clients. Only the first name counts.
pub fn set_user_agent(name: &'static str) {
    super::USER_AGENT.get_or_init(|| MetadataValue::from_static(name));
}

impl Client {
    /// The URLs of its valid endpoints.
    pub fn urls(&self) -> Vec<Url> {
        self.places.iter().filter_map(|place| Url::parse(&place.url).ok()).collect()
    }

    /// The dialer with its TLS settings.
    pub fn dialer(&self) -> &Dialer {
        &self.connector.dialer
    }

    /// Replaces the system's sockets for later connections.
    pub fn by(mut self, sockets: Arc<dyn SocketSource>) -> Self {
        self.connector.dialer = self.connector.dialer.by(sockets);
        self
    }

    /// Moves on to the next endpoint, if a call on this connection failed because of its member.
    /// Returns whether the call was not executed, and may succeed on the next connection.
    pub fn handle_failure(&self, connection: &Connection, status: &Status) -> bool {
        self.move_on(connection.serial, status)
    }
}

impl Connection {
    /// The connection without the metadata of calls.
    pub fn channel(&self) -> Channel {
        self.connection.clone()
    }
}

/// Opens a socket of the system.
pub fn open_socket(place: &Address) -> Dialing<'_> {
    Sockets.dial(place)
}

/// Starts each attempt when an earlier one has failed, or has had its head start.
pub async fn first_success<T>(
    attempts: Vec<impl Future<Output = Option<T>>>,
    head_start: Duration,
) -> Option<T> {
    rotation::first_success(attempts, head_start).await
}
