//! Keeps a lease alive.

use std::time::Duration;

use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
};
use tokio::time::Instant;

use super::{CallError, Calls as _, Client};

/// Renewals per TTL of a lease.
pub(crate) const RENEWALS_PER_TTL: u32 = 3;

/// Renews one lease.
pub(crate) struct Keeper<'a> {
    client: &'a Client,
    pub(crate) id: i64,
    /// The TTL in the server's last answer.
    ttl: Duration,
}

impl<'a> Keeper<'a> {
    /// Takes over a lease that exists. The first renewal tells its TTL.
    pub(crate) fn of(client: &'a Client, id: i64) -> Self {
        Self { client, id, ttl: Duration::ZERO }
    }

    /// Grants a lease.
    pub(crate) async fn grant(client: &'a Client, ttl: i64) -> Result<Self, CallError> {
        let granted = client.send(None, &LeaseGrantRequest { ttl, id: 0 }).await?;
        Ok(Self { client, id: granted.id, ttl: seconds(granted.ttl) })
    }

    /// Renews the lease now. Returns `None` if it has expired or was revoked.
    pub(crate) async fn renew(
        &mut self,
        within: Option<Duration>,
    ) -> Result<Option<LeaseKeepAliveResponse>, CallError> {
        let answer = self.client.send(within, &LeaseKeepAliveRequest { id: self.id }).await?;
        self.ttl = seconds(answer.ttl);
        Ok((answer.ttl > 0).then_some(answer))
    }

    /// Waits until the next renewal is due.
    pub(crate) async fn pause(&self) {
        tokio::time::sleep(self.ttl / RENEWALS_PER_TTL).await;
    }

    /// Keeps the lease alive; returns when it has expired or was revoked.
    pub(crate) async fn keep(mut self) {
        let mut lives_until = Instant::now() + self.ttl;
        while Instant::now() < lives_until {
            self.pause().await;
            match self.renew(Some(lives_until.saturating_duration_since(Instant::now()))).await {
                Ok(Some(_)) => lives_until = Instant::now() + self.ttl,
                Ok(None) => return,
                Err(_) => {}
            }
        }
    }
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}
