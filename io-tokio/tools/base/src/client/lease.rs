//! Keeps a lease alive, and tells its holder to stop before the lease can expire.
//!
//! The TTL is counted from the moment at which a grant or a renewal was sent, not from its answer.
//! The server begins its own count later than that, so the holder always gives up first.

use std::time::Duration;

use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{CallError, Calls as _, Client, RETRY_PAUSE, Rpc, is_transient};

/// Renewals per TTL of a lease.
pub const RENEWALS_PER_TTL: u32 = 3;
/// Shortest time that a member gets for a renewal.
const ATTEMPT_MIN: Duration = Duration::from_secs(1);
/// A holder gives up `ttl / MARGIN_DIVISOR` early, so that it can stop its work before another
/// client gets the lock.
const MARGIN_DIVISOR: u32 = 20;

/// Renews one lease.
pub struct LeaseRenewer<'a> {
    client: &'a Client,
    id: i64,
    /// The TTL in the server's last answer.
    ttl: Duration,
    /// When the request for that answer was sent. The server's count of the TTL began no earlier.
    renewed_at: Instant,
}

impl<'a> LeaseRenewer<'a> {
    /// Takes over a lease that exists. The first renewal tells its TTL.
    pub fn for_existing(client: &'a Client, id: i64) -> Self {
        Self { client, id, ttl: Duration::ZERO, renewed_at: Instant::now() }
    }

    async fn grant(client: &'a Client, ttl: i64) -> Result<Self, CallError> {
        let renewed_at = Instant::now();
        let granted = client.send_until_answered(&LeaseGrantRequest { ttl, id: 0 }).await?;
        let mut renewer = Self { client, id: granted.id, ttl: seconds(granted.ttl), renewed_at };
        // The grant may have waited through an outage that was longer than the TTL.
        if renewed_at.elapsed() >= renewer.ttl / RENEWALS_PER_TTL {
            renewer.renew().await?;
        }
        Ok(renewer)
    }

    /// Grants a lease, and waits with it for a lock or an election. Returns `None` if it expires.
    pub async fn acquire<R: Rpc>(
        client: &'a Client,
        ttl: i64,
        request: impl Fn(i64) -> R,
    ) -> Result<Option<(Self, R::Response)>, CallError> {
        loop {
            let mut renewer = Self::grant(client, ttl).await?;
            let request = request(renewer.id);
            let answer = tokio::select! {
                biased;
                () = renewer.keep_alive() => return Ok(None),
                answer = client.send_once(None, &request) => answer,
            };
            if !answer.as_ref().is_err_and(is_transient) {
                return Ok(Some((renewer, answer?)));
            }
            // The lock's key is named after the lease, and the failed member may still delete it
            // when it abandons the call. So the next attempt needs a new lease. If this one cannot
            // be revoked, it expires.
            let _ = client.send_until_answered(&LeaseRevokeRequest { id: renewer.id }).await;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Renews the lease, through any outage. Returns `None` if it has expired or was revoked.
    pub async fn renew(&mut self) -> Result<Option<LeaseKeepAliveResponse>, CallError> {
        // A member that hangs must leave time to renew the lease at another.
        let has_time_limit = !self.ttl.is_zero() && self.client.endpoints().count() > 1;
        let within = has_time_limit.then_some((self.ttl / RENEWALS_PER_TTL).max(ATTEMPT_MIN));
        let (answer, sent) = loop {
            let sent = Instant::now();
            match self.client.send_once(within, &LeaseKeepAliveRequest { id: self.id }).await {
                Err(error) if is_transient(&error) => sleep(RETRY_PAUSE).await,
                answer => break (answer?, sent),
            }
        };
        self.ttl = seconds(answer.ttl);
        self.renewed_at = sent;
        Ok((answer.ttl > 0).then_some(answer))
    }

    /// Waits until the next renewal is due.
    pub async fn wait_until_due(&self) {
        sleep_until(self.renewed_at + self.ttl / RENEWALS_PER_TTL).await;
    }

    fn gives_up_at(&self) -> Instant {
        self.renewed_at + (self.ttl - self.ttl / MARGIN_DIVISOR)
    }

    /// Keeps the lease alive; returns before it can expire, or after it was revoked. It may be
    /// cancelled.
    pub async fn keep_alive(&mut self) {
        while Instant::now() < self.gives_up_at() {
            self.wait_until_due().await;
            // A renewal of a lease that is gone sets the TTL to zero, which ends this loop. After
            // an error the renewal is still due, so only the sleep prevents a busy loop.
            if let Ok(Err(_)) = timeout_at(self.gives_up_at(), self.renew()).await {
                sleep_until(self.gives_up_at().min(Instant::now() + ATTEMPT_MIN)).await;
            }
        }
    }
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use quorate_io_tokio::client::Limits;
    use quorate_io_tokio::client::connector::{Connector, Secure};
    use quorate_io_tokio::embed::Server;
    use quorate_io_tokio::transport::DialTimeouts;

    use super::*;

    #[tokio::test]
    async fn time_of_a_lease_counts_from_the_request_however_late_the_answer_is() {
        let server = Server::builder().start().await.unwrap();
        let connector = Connector::new(&Secure::default(), DialTimeouts::default()).unwrap();
        let limits = Limits::new(ATTEMPT_MIN);
        let client = Client::new(connector, &server.endpoints(), None, limits).unwrap();
        let while_waiting = async || Instant::now();

        let (renewer, asked) =
            tokio::join!(biased; LeaseRenewer::grant(&client, 600), while_waiting());
        let mut renewer = renewer.unwrap();
        assert!(renewer.gives_up_at() <= asked + seconds(570));
        let (answer, asked) = tokio::join!(biased; renewer.renew(), while_waiting());
        assert_eq!(answer.unwrap().unwrap().ttl, 600);
        assert!(renewer.gives_up_at() <= asked + seconds(570));
    }
}
