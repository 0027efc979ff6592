//! Keeps a lease alive.

use std::time::Duration;

use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{CallError, Calls as _, Client, RETRY_PAUSE, Rpc, is_transient};

/// Renewals per TTL of a lease.
pub(crate) const RENEWALS_PER_TTL: u32 = 3;
/// Shortest time that a member gets for a renewal.
const ATTEMPT_MIN: Duration = Duration::from_secs(1);

/// Renews one lease.
pub(crate) struct Keeper<'a> {
    client: &'a Client,
    id: i64,
    /// The TTL in the server's last answer.
    ttl: Duration,
    /// When that answer came.
    renewed: Instant,
}

impl<'a> Keeper<'a> {
    /// Takes over a lease that exists. The first renewal tells its TTL.
    pub(crate) fn of(client: &'a Client, id: i64) -> Self {
        Self { client, id, ttl: Duration::ZERO, renewed: Instant::now() }
    }

    /// Grants a lease, and waits with it for a lock or an election. Returns `None` if it expires.
    pub(crate) async fn acquire<R: Rpc>(
        client: &'a Client,
        ttl: i64,
        request: impl Fn(i64) -> R,
    ) -> Result<Option<(Self, R::Response)>, CallError> {
        loop {
            let granted = client.send_until_answered(&LeaseGrantRequest { ttl, id: 0 }).await?;
            let mut keeper = Self { ttl: seconds(granted.ttl), ..Self::of(client, granted.id) };
            let request = request(keeper.id);
            let answer = tokio::select! {
                biased;
                () = keeper.keep() => return Ok(None),
                answer = client.send_once(None, &request) => answer,
            };
            if !answer.as_ref().is_err_and(is_transient) {
                return Ok(Some((keeper, answer?)));
            }
            // The failed member may yet delete the key of this lease, so the next attempt needs
            // another. A lease that cannot be revoked expires.
            let _ = client.send_until_answered(&LeaseRevokeRequest { id: keeper.id }).await;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Renews the lease, through any outage. Returns `None` if it has expired or was revoked.
    pub(crate) async fn renew(&mut self) -> Result<Option<LeaseKeepAliveResponse>, CallError> {
        // A member that hangs must leave time to renew the lease at another.
        let is_limited = !self.ttl.is_zero() && self.client.endpoints().count() > 1;
        let within = is_limited.then_some((self.ttl / RENEWALS_PER_TTL).max(ATTEMPT_MIN));
        let answer = loop {
            match self.client.send_once(within, &LeaseKeepAliveRequest { id: self.id }).await {
                Err(error) if is_transient(&error) => sleep(RETRY_PAUSE).await,
                answer => break answer?,
            }
        };
        (self.ttl, self.renewed) = (seconds(answer.ttl), Instant::now());
        Ok((answer.ttl > 0).then_some(answer))
    }

    /// Waits until the next renewal is due.
    pub(crate) async fn pause(&self) {
        sleep_until(self.renewed + self.ttl / RENEWALS_PER_TTL).await;
    }

    /// Keeps the lease alive; returns when it has expired or was revoked. It may be cancelled.
    pub(crate) async fn keep(&mut self) {
        while self.renewed.elapsed() < self.ttl {
            self.pause().await;
            if let Ok(Err(_)) = timeout_at(self.renewed + self.ttl, self.renew()).await {
                sleep(ATTEMPT_MIN).await;
            }
        }
    }
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}
