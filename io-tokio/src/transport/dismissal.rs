//! Lets a service make a client retry a call or reconnect, by HTTP's own means: REFUSED_STREAM,
//! GOAWAY and `Connection: close`.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::Response;
use quorate_core::redirects::Redirects;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::ConnectionNumber;
use crate::mutex::Mutex;

/// The open connections of this process, by their numbers.
static LISTENERS: Mutex<BTreeMap<u64, Arc<Notify>>> = Mutex::new(BTreeMap::new());

/// In the extensions of a response: send REFUSED_STREAM instead. A gRPC client then retries the
/// call once, without delay.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RefusedStream;

pub(super) fn refuse_if_wished<B>(answer: Response<B>) -> Result<Response<B>, h2::Error> {
    match answer.extensions().get() {
        Some(RefusedStream) => Err(h2::Reason::REFUSED_STREAM.into()),
        None => Ok(answer),
    }
}

impl ConnectionNumber {
    /// Sends GOAWAY, or `Connection: close` in HTTP/1. Calls in progress continue.
    pub(crate) fn ask_to_reconnect(self) {
        if let Some(asked) = LISTENERS.lock().get(&self.get()) {
            asked.notify_one();
        }
    }
}

/// Tells one connection when its client shall open another one.
#[derive(Debug)]
pub(super) struct Reconnect {
    number: u64,
    opened_at: Instant,
    asked: Arc<Notify>,
}

impl Reconnect {
    pub(super) fn listen(connection: ConnectionNumber) -> Self {
        let number = connection.get();
        let asked = Arc::<Notify>::default();
        LISTENERS.lock().insert(number, asked.clone());
        Self { number, opened_at: Instant::now(), asked }
    }

    pub(super) async fn until_asked(&self) {
        self.asked.notified().await;
    }

    /// Like `until_asked`, but not before the connection is old enough.
    pub(super) async fn until_due(&self) {
        self.until_asked().await;
        tokio::time::sleep_until(self.opened_at + Redirects::CONNECTION_AGE_MIN).await;
    }
}

impl Drop for Reconnect {
    fn drop(&mut self) {
        LISTENERS.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn young_connection_makes_way_later_and_is_then_forgotten() {
        let number = ConnectionNumber::next();
        let age_min = Redirects::CONNECTION_AGE_MIN;
        let reconnect = Reconnect::listen(number);
        number.ask_to_reconnect();
        tokio::time::timeout(90 * age_min, reconnect.until_due()).await.unwrap();
        assert!(reconnect.opened_at.elapsed() >= age_min);
        drop(reconnect);
        assert!(!LISTENERS.lock().contains_key(&number.get()));
    }
}
