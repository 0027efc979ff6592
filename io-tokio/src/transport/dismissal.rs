//! Lets a service send a client away by the means of HTTP/2.

use std::time::Duration;

use http::Response;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A connection makes way no sooner, so that the calls of a client with one endpoint are admitted.
const AGE_MIN: Duration = Duration::from_secs(2);

/// A service's wishes, in the extensions of its response.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Dismissal {
    /// Send REFUSED_STREAM instead of the response. gRPC then repeats the call once, at once.
    pub(crate) refuses_stream: bool,
    /// Send GOAWAY. Open calls go on.
    pub(crate) reconnects: bool,
}

/// Carries out the dismissals of one connection.
#[derive(Debug)]
pub(super) struct Dismissals {
    opened_at: Instant,
    reconnect: Notify,
}

impl Dismissals {
    pub(super) fn new() -> Self {
        Self { opened_at: Instant::now(), reconnect: Notify::new() }
    }

    pub(super) fn apply<B>(&self, answer: Response<B>) -> Result<Response<B>, h2::Error> {
        let wishes: Dismissal = answer.extensions().get().copied().unwrap_or_default();
        if wishes.reconnects {
            self.reconnect.notify_one();
        }
        if wishes.refuses_stream { Err(h2::Reason::REFUSED_STREAM.into()) } else { Ok(answer) }
    }

    pub(super) async fn until_reconnect(&self) {
        self.reconnect.notified().await;
        tokio::time::sleep_until(self.opened_at + AGE_MIN).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn young_connection_makes_way_later() {
        let (dismissals, mut answer) = (Dismissals::new(), Response::new(()));
        answer.extensions_mut().insert(Dismissal { reconnects: true, refuses_stream: false });
        dismissals.apply(answer).unwrap();
        tokio::time::timeout(90 * AGE_MIN, dismissals.until_reconnect()).await.unwrap();
        assert!(dismissals.opened_at.elapsed() >= AGE_MIN);
    }
}
