//! `quorateusage.QuorateUsage`, which etcd does not have: usage by prefix and by client, limits,
//! and the log level. A *survey* collects the usage figures of all members.

mod evidence;
mod limits;
mod quota;
mod survey;

use std::sync::Arc;
use std::time::Duration;

use quorate_core::auth::AuthStore;
use quorate_core::usage::{self, ROWS_MAX};
use quorate_proto::usage::quorate_usage_server::QuorateUsage;
use quorate_proto::usage::{
    ClientsRequest, ClientsResponse, Level, LimitsRequest, LimitsResponse, PrefixesRequest,
    PrefixesResponse,
};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use survey::Survey;
pub(crate) use survey::{FIGURES_PATH, figures_page, own_limits};

use super::{Answer, ServiceContext, audit, reads};
use crate::accounts::merge_clients;
use crate::logging;
use crate::status::{read_status, status};

/// The default number of clients in a report: as many as fit on one screen.
const CLIENTS_DEFAULT: usize = 12;
/// How long a report waits for a linearizable read (ReadIndex) before it uses stale data. The wait
/// is short because reports are most needed when the cluster is in trouble.
const BARRIER_MAX: Duration = Duration::from_millis(500);

/// The service of one member; cloning is cheap. Only its gRPC methods check permissions.
#[derive(Clone)]
pub(crate) struct UsageService {
    context: ServiceContext,
    /// One walk over the index runs at a time. It does not queue behind the reads of clients.
    walking: Arc<Mutex<()>>,
}

impl UsageService {
    pub(super) fn new(context: ServiceContext) -> Self {
        Self { context, walking: Arc::default() }
    }

    /// Asks all members, while this one catches up with its leader if it can.
    async fn survey(&self, seconds: u32) -> Survey {
        let current = timeout(BARRIER_MAX, async { self.context.view(false).await.is_ok() });
        tokio::join!(Survey::take(&self.context, seconds), current).0
    }

    pub(crate) async fn list_prefixes(
        &self,
        request: PrefixesRequest,
    ) -> Result<PrefixesResponse, Status> {
        let turn = self.walking.clone().lock_owned().await;
        let Survey { figures, absent, seconds, .. } = self.survey(request.seconds).await;
        let writes: Vec<_> = figures.into_iter().flat_map(|it| it.writes).collect();
        let view = self.context.core.view().await.map_err(status)?;
        let store_bytes = view.facts().db_size_in_use;
        let quota_bytes = self.context.metrics.quota_bytes(view.facts());
        let walk = move || {
            let _turn = turn;
            usage::prefixes(view.kv(), &request, &writes).map_err(|it| read_status(it.into()))
        };
        let found = reads::off_loop(walk).await?;
        Ok(PrefixesResponse { store_bytes, quota_bytes, seconds, absent, ..found })
    }

    pub(crate) async fn list_clients(&self, request: ClientsRequest) -> ClientsResponse {
        let Survey { figures, absent, .. } = Survey::take(&self.context, request.seconds).await;
        let rows_max = match request.rows_max {
            0 => CLIENTS_DEFAULT,
            rows => ROWS_MAX.min(rows as usize),
        };
        let parts = figures.into_iter().filter_map(|it| it.clients);
        ClientsResponse { absent, ..merge_clients(parts, rows_max) }
    }

    async fn check_root<T>(&self, request: &Request<T>) -> Result<(), Status> {
        self.context.check_call(request, AuthStore::check_root).await.map(drop)
    }
}

#[tonic::async_trait]
impl QuorateUsage for UsageService {
    async fn prefixes(&self, request: Request<PrefixesRequest>) -> Answer<PrefixesResponse> {
        self.check_root(&request).await?;
        self.list_prefixes(request.into_inner()).await.map(Response::new)
    }

    async fn clients(&self, request: Request<ClientsRequest>) -> Answer<ClientsResponse> {
        self.check_root(&request).await?;
        Ok(Response::new(self.list_clients(request.into_inner()).await))
    }

    async fn limits(&self, request: Request<LimitsRequest>) -> Answer<LimitsResponse> {
        let Some(change) = &request.get_ref().change else {
            self.check_root(&request).await?;
            return Ok(Response::new(self.list_limits().await));
        };
        let is_forced = request.get_ref().force;
        let (call, detail) = limits::describe_change(change);
        let detail = if is_forced { detail + " force" } else { detail };
        let audited = self.context.audit_request(call, &request, |_| detail).await;
        let changing = async {
            // The read is linearizable: stale state could still show a user as root.
            self.context.admit(false, &request, AuthStore::check_root).await?;
            let origin = self.context.origin(request.metadata(), request.extensions()).await;
            self.change_limits(change, !origin.user.is_empty(), is_forced).await.map(Response::new)
        };
        audit::record(audited, changing).await
    }

    async fn log_level(&self, request: Request<Level>) -> Answer<Level> {
        let wanted = Some(&request.get_ref().level).filter(|level| !level.is_empty());
        let audited = match wanted {
            Some(level) => {
                self.context.audit_request("LogLevel", &request, |_| level.clone()).await
            }
            None => None,
        };
        let changing = async {
            self.check_root(&request).await?;
            wanted.map_or(Ok(()), |it| logging::set_level(it)).map_err(Status::invalid_argument)?;
            let level = logging::level().ok_or_else(|| {
                Status::failed_precondition("the program that embeds this member writes its log")
            })?;
            Ok(Response::new(Level { level: level.to_owned() }))
        };
        audit::record(audited, changing).await
    }
}
