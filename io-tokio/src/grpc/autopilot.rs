//! `etcdserverpb.QuorateCluster`, which etcd does not have.

use std::time::Duration;

use quorate_core::auth::AuthStore;
use quorate_core::autopilot::Autopilot;
use quorate_core::error::Refusal;
use quorate_core::time::Time;
use quorate_proto::etcdserverpb::quorate_cluster_server::QuorateCluster;
use quorate_proto::etcdserverpb::{
    QuorateClusterRequest, QuorateClusterResize, QuorateClusterStatus,
};
use tonic::{Request, Response, Status};

use super::audit::record;
use super::{Answer, ServiceContext};
use crate::status::status;

/// Election timeouts in which a new size must be in force.
const RESIZE_TIMEOUTS: u32 = 3;
/// Shortest such time.
const RESIZE_MIN: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl ServiceContext {
    fn with_autopilot<T>(&self, act: impl FnOnce(&mut Autopilot, Time) -> T) -> Result<T, Status> {
        let life = self.peers.as_ref().and_then(|peers| peers.life());
        life.and_then(|life| life.with_autopilot(act)).ok_or_else(|| status(Refusal::NotCapable))
    }

    async fn change_size(
        &self,
        request: Request<QuorateClusterResize>,
    ) -> Answer<QuorateClusterStatus> {
        // An outdated view could show the wanted size although another is in force.
        self.admit(false, &request, AuthStore::check_root).await?;
        let voters = request.get_ref().voters;
        let limit = RESIZE_MIN.max(RESIZE_TIMEOUTS * self.limits.election_timeout);
        let deadline = tokio::time::Instant::now() + limit;
        loop {
            let (asked, current) =
                self.with_autopilot(|it, now| (it.resize(now, voters), it.status(now)))?;
            let is_set = self.core.with_facts(|facts| facts.roster.voters() == voters as usize);
            if asked.is_ok() && is_set && current.voters_wanted == voters {
                return Ok(Response::new(current));
            }
            // A refusal may only be due to a new leader.
            if tokio::time::Instant::now() >= deadline {
                let refusal = asked.err().filter(|_| !is_set || voters == 0);
                return Err(
                    refusal.map_or_else(|| status(Refusal::Timeout), Status::failed_precondition)
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

#[tonic::async_trait]
impl QuorateCluster for ServiceContext {
    async fn status(
        &self,
        request: Request<QuorateClusterRequest>,
    ) -> Answer<QuorateClusterStatus> {
        self.check_call(&request, AuthStore::check_somebody).await?;
        self.with_autopilot(|autopilot, now| Response::new(autopilot.status(now)))
    }

    async fn resize(&self, request: Request<QuorateClusterResize>) -> Answer<QuorateClusterStatus> {
        let describe = |it: &QuorateClusterResize| format!("{} voters", it.voters);
        let audited = self.audit_request("Resize", &request, describe).await;
        record(audited, self.change_size(request)).await
    }
}
