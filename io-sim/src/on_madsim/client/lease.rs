//! Leases.

use quorate_core::Request;
use quorate_proto::etcdserverpb as pb;

use super::macros::{answers, getters, options};
use super::{Client, Error, Result, unpack};

/// Options of a grant.
#[derive(Clone, Debug, Default)]
pub struct LeaseGrantOptions(pb::LeaseGrantRequest);

options! {
    LeaseGrantOptions.0 {
        /// Requests this ID instead of one chosen by the member.
        with_id(id: i64) sets id = id,
    }
}

/// Options of a lease's status.
#[derive(Clone, Debug, Default)]
pub struct LeaseTimeToLiveOptions(pb::LeaseTimeToLiveRequest);

options! {
    LeaseTimeToLiveOptions.0 {
        /// Returns the attached keys.
        with_keys() sets keys = true,
    }
}

answers! {
    /// Answer to a grant.
    LeaseGrantResponse, LeaseGrantResponse;
    /// Answer to a revocation.
    LeaseRevokeResponse, LeaseRevokeResponse;
    /// Answer to a renewal. A TTL of 0 means that the lease does not exist.
    LeaseKeepAliveResponse, LeaseKeepAliveResponse;
    /// Status of a lease.
    LeaseTimeToLiveResponse, LeaseTimeToLiveResponse;
    /// All leases.
    LeaseLeasesResponse, LeaseLeasesResponse;
}

getters! {
    [LeaseGrantResponse, LeaseKeepAliveResponse, LeaseTimeToLiveResponse] {
        /// ID of the lease.
        id: i64,
        /// Remaining time in seconds.
        ttl: i64,
    }
}

impl LeaseTimeToLiveResponse {
    /// Granted TTL in seconds.
    #[must_use]
    pub const fn granted_ttl(&self) -> i64 {
        self.0.granted_ttl
    }

    /// The attached keys, if they were requested.
    #[must_use]
    pub fn keys(&self) -> Vec<Vec<u8>> {
        self.0.keys.iter().map(|key| key.to_vec()).collect()
    }
}

impl LeaseLeasesResponse {
    /// The leases.
    #[must_use]
    pub fn leases(&self) -> Vec<LeaseStatus> {
        self.0.leases.iter().map(|lease| LeaseStatus(lease.id)).collect()
    }
}

/// An entry in the list of leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseStatus(i64);

impl LeaseStatus {
    /// ID of the lease.
    #[must_use]
    pub const fn id(&self) -> i64 {
        self.0
    }
}

/// Requests renewals of a lease.
#[derive(Debug)]
pub struct LeaseKeeper {
    id: i64,
    requests: tokio::sync::mpsc::Sender<()>,
}

/// Receives the answers to renewals.
#[derive(Debug)]
pub struct LeaseKeepAliveStream {
    id: i64,
    client: Client,
    requests: tokio::sync::mpsc::Receiver<()>,
}

/// Maximum number of requested renewals that are not answered yet.
const REQUESTS_MAX: usize = 100;

impl LeaseKeeper {
    /// ID of the lease.
    #[must_use]
    pub const fn id(&self) -> i64 {
        self.id
    }

    /// Requests a renewal; the stream receives the answer.
    ///
    /// # Errors
    /// If the stream was dropped.
    pub async fn keep_alive(&mut self) -> Result<()> {
        let gone = |_| Error::LeaseKeepAliveError(String::from("the stream is gone"));
        self.requests.send(()).await.map_err(gone)
    }
}

impl LeaseKeepAliveStream {
    /// The next answer; `None` once the keeper was dropped.
    ///
    /// # Errors
    /// As `Client::put`.
    pub async fn message(&mut self) -> Result<Option<LeaseKeepAliveResponse>> {
        match self.requests.recv().await {
            Some(()) => self.client.renew(self.id).await.map(Some),
            None => Ok(None),
        }
    }
}

impl Client {
    /// Grants a lease with this TTL in seconds.
    ///
    /// # Errors
    /// As `put`. This applies to all methods below.
    pub async fn lease_grant(
        &mut self,
        ttl: i64,
        options: Option<LeaseGrantOptions>,
    ) -> Result<LeaseGrantResponse> {
        let request = pb::LeaseGrantRequest { ttl, ..options.unwrap_or_default().0 };
        unpack!(self.request(Request::LeaseGrant(request)).await?, LeaseGrant)
            .map(LeaseGrantResponse)
    }

    /// Revokes a lease, which deletes its keys.
    ///
    /// # Errors
    /// As `put`.
    pub async fn lease_revoke(&mut self, id: i64) -> Result<LeaseRevokeResponse> {
        let request = Request::LeaseRevoke(pb::LeaseRevokeRequest { id });
        unpack!(self.request(request).await?, LeaseRevoke).map(LeaseRevokeResponse)
    }

    /// Renews a lease once, and returns a keeper for further renewals.
    ///
    /// # Errors
    /// As `put`, and if the lease does not exist.
    pub async fn lease_keep_alive(
        &mut self,
        id: i64,
    ) -> Result<(LeaseKeeper, LeaseKeepAliveStream)> {
        let first = self.renew(id).await?;
        if first.ttl() <= 0 {
            return Err(Error::LeaseKeepAliveError(String::from("there is no such lease")));
        }
        let (sender, requests) = tokio::sync::mpsc::channel(REQUESTS_MAX);
        let stream = LeaseKeepAliveStream { id, client: self.clone(), requests };
        Ok((LeaseKeeper { id, requests: sender }, stream))
    }

    async fn renew(&mut self, id: i64) -> Result<LeaseKeepAliveResponse> {
        let request = Request::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id });
        unpack!(self.request(request).await?, LeaseKeepAlive).map(LeaseKeepAliveResponse)
    }

    /// Returns a lease's remaining time.
    ///
    /// # Errors
    /// As `put`.
    pub async fn lease_time_to_live(
        &mut self,
        id: i64,
        options: Option<LeaseTimeToLiveOptions>,
    ) -> Result<LeaseTimeToLiveResponse> {
        let request = pb::LeaseTimeToLiveRequest { id, ..options.unwrap_or_default().0 };
        unpack!(self.request(Request::LeaseTimeToLive(request)).await?, LeaseTimeToLive)
            .map(LeaseTimeToLiveResponse)
    }

    /// Lists all leases.
    ///
    /// # Errors
    /// As `put`.
    pub async fn leases(&mut self) -> Result<LeaseLeasesResponse> {
        let request = Request::LeaseLeases(pb::LeaseLeasesRequest {});
        unpack!(self.request(request).await?, LeaseLeases).map(LeaseLeasesResponse)
    }
}
