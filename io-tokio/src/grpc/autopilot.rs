//! `etcdserverpb.QuorateCluster` and `QuorateMachines`, which etcd does not have.
//!
//! Both change the *roster*: the wanted number of voters and the names of retired machines. The
//! *autopilot* then adds and removes members to match it.

use std::time::Duration;

use quorate_core::auth::AuthStore;
use quorate_core::autopilot::Autopilot;
use quorate_core::error::Refusal;
use quorate_core::time::Time;
use quorate_proto::etcdserverpb::quorate_cluster_server::QuorateCluster;
use quorate_proto::etcdserverpb::quorate_machines_server::QuorateMachines;
use quorate_proto::etcdserverpb::{
    QuorateClusterRequest, QuorateClusterResize, QuorateClusterRetirement, QuorateClusterStatus,
};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::audit::record;
use super::{Answer, ServiceContext};
use crate::status::status;

/// How many election timeouts a call waits for its change of the roster to take effect.
const RESIZE_TIMEOUTS: u32 = 3;
/// The lower bound of that wait.
const RESIZE_MIN: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl ServiceContext {
    fn with_autopilot<T>(&self, act: impl FnOnce(&mut Autopilot, Time) -> T) -> Result<T, Status> {
        let lifecycle = self.peers.as_ref().and_then(|peers| peers.lifecycle());
        lifecycle
            .and_then(|lifecycle| lifecycle.with_autopilot(act))
            .ok_or_else(|| status(Refusal::NotCapable))
    }

    /// Checks that the caller is root, and returns the deadline for the change to take effect.
    async fn admit_change<T: Sync>(&self, request: &Request<T>) -> Result<Instant, Status> {
        // The read is linearizable: stale state could show the wanted size although another one is
        // in force.
        self.admit(false, request, AuthStore::check_root).await?;
        Ok(Instant::now() + RESIZE_MIN.max(RESIZE_TIMEOUTS * self.limits.election_timeout))
    }

    async fn set_retired(
        &self,
        request: Request<QuorateClusterRetirement>,
    ) -> Answer<QuorateClusterStatus> {
        let deadline = self.admit_change(&request).await?;
        let name = request.get_ref().name.as_str();
        let is_retired = !request.get_ref().undo;
        if name.is_empty() {
            return Err(Status::invalid_argument("the name of the machine is missing"));
        }
        loop {
            let (asked, current) = self.with_autopilot(|autopilot, now| {
                (autopilot.set_retired(now, name, is_retired), autopilot.status(now))
            })?;
            let is_set = self.core.with_facts(|facts| facts.roster.is_retired(name)) == is_retired;
            let is_shown = current.retired.iter().any(|retired| retired == name) == is_retired;
            let is_late = Instant::now() >= deadline;
            if is_set && (is_late || (is_shown && asked.is_ok())) {
                return Ok(Response::new(current));
            }
            if is_late {
                let unconfirmed =
                    format!("the request is not confirmed: the cluster {}", current.next);
                return Err(Status::failed_precondition(asked.err().unwrap_or(unconfirmed)));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn change_size(
        &self,
        request: Request<QuorateClusterResize>,
    ) -> Answer<QuorateClusterStatus> {
        let deadline = self.admit_change(&request).await?;
        let voters = request.get_ref().voters;
        loop {
            let (asked, current) =
                self.with_autopilot(|it, now| (it.resize(now, voters), it.status(now)))?;
            let is_set =
                self.core.with_facts(|facts| quorate_core::autopilot::has_size(facts, voters));
            if asked.is_ok() && is_set && current.voters_wanted == voters {
                return Ok(Response::new(current));
            }
            // A refusal may only be due to a new leader.
            if Instant::now() >= deadline {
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
        self.cluster_status().map(Response::new)
    }

    async fn resize(&self, request: Request<QuorateClusterResize>) -> Answer<QuorateClusterStatus> {
        let describe = |asked: &QuorateClusterResize| format!("{} voters", asked.voters);
        let audited = self.audit_request("Resize", &request, describe).await;
        record(audited, self.change_size(request)).await
    }
}

#[tonic::async_trait]
impl QuorateMachines for ServiceContext {
    async fn retire(
        &self,
        request: Request<QuorateClusterRetirement>,
    ) -> Answer<QuorateClusterStatus> {
        let describe = |asked: &QuorateClusterRetirement| {
            format!("{} {:.256}", if asked.undo { "readmit" } else { "retire" }, asked.name)
        };
        let audited = self.audit_request("Retire", &request, describe).await;
        record(audited, self.set_retired(request)).await
    }
}
