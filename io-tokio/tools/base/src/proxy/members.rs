//! Tracks the members that calls are forwarded to; they may change while the proxy runs.
//!
//! See etcd v3.7.1 `client/v3/client.go` (`autoSync`)

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use quorate_proto::etcdserverpb::MemberListRequest;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{info, warn};

use crate::client::{CallError, Calls as _, Client, monitored};

/// Timeout for listing the members.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The current members. Clones share them.
#[derive(Clone)]
pub(super) struct Members {
    /// The client without a monitor, from which the others are made.
    template: Arc<Client>,
    current: Arc<ArcSwap<Client>>,
}

impl Members {
    /// Starts with the members that the client knows.
    pub(super) fn new(client: Client) -> Self {
        let endpoints: Vec<_> = client.endpoints().map(String::from).collect();
        let current = Arc::new(ArcSwap::from_pointee(monitored(client.among(&endpoints))));
        Self { template: Arc::new(client), current }
    }

    /// A client of the current members, which stays valid for calls that use it.
    pub(super) fn now(&self) -> Arc<Client> {
        self.current.load_full()
    }

    /// Updates the members at this interval, forever; never if the interval is zero.
    pub(super) async fn follow(&self, every: Duration) {
        if every.is_zero() {
            return std::future::pending().await;
        }
        let mut turns = interval(every);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            turns.tick().await;
            let client = self.now();
            match urls(&client).await {
                Ok(urls) if urls.is_empty() || client.endpoints().eq(&urls) => {}
                Ok(urls) => {
                    info!(endpoints = ?urls, "the cluster's members changed");
                    self.current.store(Arc::new(monitored(self.template.among(&urls))));
                }
                Err(call_error) => warn!(error = %call_error, "cannot list members"),
            }
        }
    }
}

/// Client URLs of the members. Learners come last: only probes tell which of them are spares.
async fn urls(client: &Client) -> Result<Vec<String>, CallError> {
    let mut list = client.send(Some(ANSWER_MAX), &MemberListRequest { linearizable: true }).await?;
    list.members.sort_by_key(|member| member.is_learner);
    Ok(list.members.into_iter().flat_map(|member| member.client_ur_ls).collect())
}
