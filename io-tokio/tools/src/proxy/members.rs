//! Tracks the members that calls are forwarded to; they may change while the proxy runs.
//!
//! See etcd v3.7.1 `client/v3/client.go` (`autoSync`)

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use quorate_proto::etcdserverpb::{Member, MemberListRequest};
use tokio::time::{MissedTickBehavior, interval};
use tracing::{info, warn};

use crate::client::{CallError, Calls as _, Client};

/// Timeout for listing the members.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The current members. Clones share them.
#[derive(Clone)]
pub(super) struct Members(Arc<ArcSwap<Client>>);

impl Members {
    /// Starts with the members that the client knows.
    pub(super) fn new(client: Client) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(client)))
    }

    /// A client of the current members, which stays valid for calls that use it.
    pub(super) fn now(&self) -> Arc<Client> {
        self.0.load_full()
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
                    self.0.store(Arc::new(client.among(&urls)));
                }
                Err(call_error) => warn!(error = %call_error, "cannot list members"),
            }
        }
    }
}

/// Client URLs of the voting members that have started.
async fn urls(client: &Client) -> Result<Vec<String>, CallError> {
    let list = client.send(Some(ANSWER_MAX), &MemberListRequest { linearizable: true }).await?;
    let serves = |member: &Member| !member.name.is_empty() && !member.is_learner;
    Ok(list.members.into_iter().filter(serves).flat_map(|member| member.client_ur_ls).collect())
}
