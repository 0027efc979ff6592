//! The connections that a tool has to a probed endpoint, and when each of them is reset.
//!
//! An endpoint has an *outage* while it is silent or cannot serve, and another endpoint does
//! better. Resetting a connection moves its client to that other endpoint. But a reset harms some
//! clients, for example those with watches or leases, and most outages are short.
//!
//! So each probe sends the local ports of these connections to the member. The member answers with
//! the *price* of each: what its client would lose by a reset. The higher the price, the longer an
//! outage must last before the connection is reset. The prices are collected in advance, because a
//! silent member can no longer be asked.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::redirects::{GatewayQuestion, GatewayReport, OtherMembers};
use tokio::sync::watch;
use tokio::time::Instant;

/// A period in which an endpoint is silent or cannot serve, while another does better.
#[derive(Debug)]
pub(crate) struct Outage {
    /// How long it has lasted so far.
    pub(crate) duration: Duration,
    /// A client that has sent something within this time waits for an answer. It is `None` for a
    /// member that runs, which answers or moves such a client itself.
    pub(crate) unanswered_for: Option<Duration>,
    /// The member's last report, which has the price of each connection.
    pub(crate) gateway_report: Arc<GatewayReport>,
}

impl Outage {
    /// An outage that resets every connection at once, whatever its price.
    pub(crate) fn permanent() -> Self {
        Self { duration: Duration::MAX, unanswered_for: None, gateway_report: Arc::default() }
    }

    /// Whether to reset the connection from `port`, whose client has sent nothing for `idle_for`.
    fn should_reset(&self, port: Option<u16>, idle_for: Duration) -> bool {
        let price = port.map(|port| self.gateway_report.price_at(port)).unwrap_or_default();
        let is_waiting_for_answer = self.unanswered_for.is_some_and(|time| idle_for <= time);
        self.duration >= price.trouble_max(is_waiting_for_answer)
    }
}

/// The facts that the probes of one endpoint tell its member.
#[derive(Debug, Default)]
pub(crate) struct ProbeFacts {
    pub(crate) others: OtherMembers,
    /// The local ports of the open connections, by which the member recognises them.
    ports: BTreeSet<u16>,
}

/// The facts about one endpoint, shared by its probe and its connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedProbeFacts(Arc<Mutex<ProbeFacts>>);

impl SharedProbeFacts {
    pub(crate) fn lock(&self) -> MutexGuard<'_, ProbeFacts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn question(&self) -> GatewayQuestion {
        let facts = self.lock();
        GatewayQuestion::new(facts.others, facts.ports.iter().copied())
    }
}

/// An endpoint to which a connection may be opened.
#[derive(Debug)]
pub(crate) struct EndpointHandle {
    pub(crate) facts: SharedProbeFacts,
    pub(crate) outage: watch::Receiver<Option<Outage>>,
}

impl EndpointHandle {
    /// Registers a new connection, with its local port if it has one.
    pub(crate) fn register(self, port: Option<u16>) -> TrackedConnection {
        self.facts.lock().ports.extend(port);
        TrackedConnection {
            endpoint: self,
            port,
            opened_at: Instant::now(),
            sent_at_ms: AtomicU64::new(0),
        }
    }
}

/// An open connection. The probes report its port to the member until this is dropped.
#[derive(Debug)]
pub(crate) struct TrackedConnection {
    endpoint: EndpointHandle,
    port: Option<u16>,
    opened_at: Instant,
    /// When the client last sent bytes, counted from `opened_at`.
    sent_at_ms: AtomicU64,
}

impl TrackedConnection {
    fn age_ms(&self) -> u64 {
        self.opened_at.elapsed().as_millis() as u64
    }

    /// Notes that the client has sent bytes.
    pub(crate) fn note_sent(&self) {
        self.sent_at_ms.store(self.age_ms(), Ordering::Relaxed);
    }

    /// Resolves when the connection must be reset, also because its endpoint is no longer probed.
    pub(crate) async fn until_reset(&self) {
        let is_due = |outage: &Option<Outage>| {
            let idle_ms = self.age_ms().saturating_sub(self.sent_at_ms.load(Ordering::Relaxed));
            outage.as_ref().is_some_and(|outage| {
                outage.should_reset(self.port, Duration::from_millis(idle_ms))
            })
        };
        let _ = self.endpoint.outage.clone().wait_for(is_due).await;
    }
}

impl Drop for TrackedConnection {
    fn drop(&mut self) {
        if let Some(port) = self.port {
            self.endpoint.facts.lock().ports.remove(&port);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::redirects::Price;

    use super::*;

    #[test]
    fn idle_connection_with_a_price_outlasts_one_that_waits_for_an_answer() {
        let gateway_report = Arc::new(GatewayReport::new(1, [(7, Price::Events)]));
        let end = |port, is_silent: bool, idle_before_ms| {
            (0..60_000).find(|ms| {
                let duration = Duration::from_millis(*ms);
                let unanswered_for = is_silent.then_some(duration);
                let idle_for = duration + Duration::from_millis(idle_before_ms);
                Outage { duration, unanswered_for, gateway_report: gateway_report.clone() }
                    .should_reset(Some(port), idle_for)
            })
        };
        let ends = [end(7, true, 0), end(7, true, 1), end(7, false, 0), end(8, true, 1)];
        assert_eq!(ends, [4_500, 16_000, 16_000, 1_700].map(Some));
    }

    #[test]
    fn member_hears_of_a_connection_only_while_it_is_open() {
        let facts = SharedProbeFacts::default();
        let (_sender, outage) = watch::channel(None);
        let tracked = EndpointHandle { facts: facts.clone(), outage }.register(Some(7));
        assert_eq!(facts.question().ports(), [7]);
        drop(tracked);
        assert!(facts.question().ports().is_empty());
    }
}
