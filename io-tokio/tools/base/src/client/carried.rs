//! The connections that a tool has to a probed endpoint, and when each of them is reset.
//!
//! A reset has a price for some clients, and most trouble is short. So the probes name these
//! connections to the member, which tells in advance what a reset would cost each one.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::redirects::{GatewayQuestion, GatewayReport};
use tokio::sync::watch;
use tokio::time::Instant;

/// The trouble of an endpoint, while another does better.
#[derive(Debug)]
pub(crate) struct Trouble {
    pub(crate) duration: Duration,
    /// A client that has sent something within this time waits for an answer. It is `None` for a
    /// member that runs, which answers or moves such a client itself.
    pub(crate) unanswered_for: Option<Duration>,
    pub(crate) told: Arc<GatewayReport>,
}

impl Trouble {
    /// The trouble of an endpoint that must keep no connection.
    pub(crate) fn lasting() -> Self {
        Self { duration: Duration::MAX, unanswered_for: None, told: Arc::default() }
    }

    /// Whether it ends the connection from this port, whose client has sent nothing for a time.
    fn ends(&self, port: Option<u16>, idle_for: Duration) -> bool {
        let price = port.map(|port| self.told.price_at(port)).unwrap_or_default();
        self.duration >= price.trouble_max(Some(idle_for) <= self.unanswered_for)
    }
}

/// The facts that the probes of one endpoint tell its member.
#[derive(Debug, Default)]
pub(crate) struct Word {
    pub(crate) has_better_member: bool,
    ports: BTreeSet<u16>,
}

/// The word for one endpoint, shared by its probe and its connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedWord(Arc<Mutex<Word>>);

impl SharedWord {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Word> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn question(&self) -> GatewayQuestion {
        let word = self.lock();
        GatewayQuestion::new(word.has_better_member, word.ports.iter().copied())
    }
}

/// An endpoint to which a connection may be opened.
#[derive(Debug)]
pub(crate) struct Carrier {
    pub(crate) word: SharedWord,
    pub(crate) trouble: watch::Receiver<Option<Trouble>>,
}

impl Carrier {
    /// Takes a new connection, with its local port if it has one.
    pub(crate) fn carry(self, port: Option<u16>) -> Carried {
        self.word.lock().ports.extend(port);
        Carried { carrier: self, port, opened_at: Instant::now(), sent_at_ms: AtomicU64::new(0) }
    }
}

/// One connection, until this is dropped.
#[derive(Debug)]
pub(crate) struct Carried {
    carrier: Carrier,
    port: Option<u16>,
    opened_at: Instant,
    sent_at_ms: AtomicU64,
}

impl Carried {
    fn age_ms(&self) -> u64 {
        self.opened_at.elapsed().as_millis() as u64
    }

    /// Notes that the client has sent bytes.
    pub(crate) fn note_sent(&self) {
        self.sent_at_ms.store(self.age_ms(), Ordering::Relaxed);
    }

    /// Resolves when the connection must be reset, also because its endpoint is no longer probed.
    pub(crate) async fn until_reset(&self) {
        let ends = |trouble: &Option<Trouble>| {
            let idle_ms = self.age_ms().saturating_sub(self.sent_at_ms.load(Ordering::Relaxed));
            trouble.as_ref().is_some_and(|it| it.ends(self.port, Duration::from_millis(idle_ms)))
        };
        let _ = self.carrier.trouble.clone().wait_for(ends).await;
    }
}

impl Drop for Carried {
    fn drop(&mut self) {
        if let Some(port) = self.port {
            self.carrier.word.lock().ports.remove(&port);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::redirects::Price;

    use super::*;

    #[test]
    fn idle_connection_with_a_price_outlasts_one_that_waits_for_an_answer() {
        let told = Arc::new(GatewayReport::new(1, [(7, Price::Events)]));
        let end = |port, is_silent: bool, idle_before_ms| {
            (0..60_000).find(|ms| {
                let duration = Duration::from_millis(*ms);
                let unanswered_for = is_silent.then_some(duration);
                let idle_for = duration + Duration::from_millis(idle_before_ms);
                Trouble { duration, unanswered_for, told: told.clone() }.ends(Some(port), idle_for)
            })
        };
        let ends = [end(7, true, 0), end(7, true, 1), end(7, false, 0), end(8, true, 1)];
        assert_eq!(ends, [4_500, 16_000, 16_000, 1_700].map(Some));
    }

    #[test]
    fn member_hears_of_a_connection_only_while_it_is_open() {
        let word = SharedWord::default();
        let (_sender, trouble) = watch::channel(None);
        let carried = Carrier { word: word.clone(), trouble }.carry(Some(7));
        assert_eq!(word.question().ports(), [7]);
        drop(carried);
        assert!(word.question().ports().is_empty());
    }
}
