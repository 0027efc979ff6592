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
use tokio::time::Instant;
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

    async fn change_roster(
        &self,
        request: Request<QuorateClusterResize>,
    ) -> Answer<QuorateClusterStatus> {
        // An outdated view could show the wanted size although another is in force.
        self.admit(false, &request, AuthStore::check_root).await?;
        let limit = RESIZE_MIN.max(RESIZE_TIMEOUTS * self.limits.election_timeout);
        let deadline = Instant::now() + limit;
        let QuorateClusterResize { voters, retire, readmit, .. } = request.get_ref();
        match (*voters, retire.as_str(), readmit.as_str()) {
            (voters, "", "") => self.change_size(voters, deadline).await,
            (0, name, "") => self.set_retired(name, true, deadline).await,
            (0, "", name) => self.set_retired(name, false, deadline).await,
            _ => Err(Status::invalid_argument("set only one of voters, retire and readmit")),
        }
    }

    async fn set_retired(
        &self,
        name: &str,
        is_retired: bool,
        deadline: Instant,
    ) -> Answer<QuorateClusterStatus> {
        loop {
            let (asked, current) = self.with_autopilot(|autopilot, now| {
                (autopilot.set_retired(now, name, is_retired), autopilot.status(now))
            })?;
            let is_set = self.core.with_facts(|facts| facts.roster.is_retired(name)) == is_retired;
            let is_shown = current.retired.iter().any(|retired| retired == name) == is_retired;
            let is_late = Instant::now() >= deadline;
            if is_set && (is_late || is_shown && asked.is_ok()) {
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

    async fn change_size(&self, voters: u32, deadline: Instant) -> Answer<QuorateClusterStatus> {
        loop {
            let (asked, current) =
                self.with_autopilot(|it, now| (it.resize(now, voters), it.status(now)))?;
            let is_set = self.core.with_facts(|facts| facts.roster.voters() == voters as usize);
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
        let describe = |asked: &QuorateClusterResize| match (&*asked.retire, &*asked.readmit) {
            ("", "") => format!("{} voters", asked.voters),
            ("", name) => format!("readmit {name:.256}"),
            (name, _) => format!("retire {name:.256}"),
        };
        let audited = self.audit_request("Resize", &request, describe).await;
        record(audited, self.change_roster(request)).await
    }
}
