//! `grpc.health.v1.Health`. Its only service is the whole server, which is `SERVING` unless the
//! member is *unfit*: unable to serve while other members may be able to.

use futures_util::{StreamExt, stream};
use quorate_core::redirects::Redirects;
use quorate_proto::health::health_check_response::ServingStatus;
use quorate_proto::health::health_server::Health;
use quorate_proto::health::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
};
use tonic::{Request, Response, Status};

use super::callers::timeout_of;
use super::{Answers, ServiceContext};
use crate::driver::CoreHandle;
use crate::transport::ConnectionNumber;

fn response(is_unfit: bool) -> HealthCheckResponse {
    let status = if is_unfit { ServingStatus::NotServing } else { ServingStatus::Serving };
    HealthCheckResponse { status: status as i32 }
}

/// A client's health watch. While it lasts, the client on this connection is known to avoid an
/// unfit member by itself.
struct HealthWatch {
    core: CoreHandle,
    connection: u64,
    last_sent: Option<bool>,
}

impl HealthWatch {
    fn new(core: CoreHandle) -> Self {
        let connection = ConnectionNumber::here().get();
        *core.fitness().health_watches.lock().entry(connection).or_default() += 1;
        Self { core, connection, last_sent: None }
    }

    async fn next(mut self) -> Option<(Result<HealthCheckResponse, Status>, Self)> {
        let mut unfit = self.core.fitness().unfit.subscribe();
        let is_unfit =
            unfit.wait_for(|it| Some(it.is_some()) != self.last_sent).await.ok()?.is_some();
        self.last_sent = Some(is_unfit);
        Some((Ok(response(is_unfit)), self))
    }
}

impl Drop for HealthWatch {
    fn drop(&mut self) {
        let mut watches = self.core.fitness().health_watches.lock();
        if let Some(count @ 2..) = watches.remove(&self.connection) {
            watches.insert(self.connection, count - 1);
        }
    }
}

#[tonic::async_trait]
impl Health for ServiceContext {
    type WatchStream = Answers<HealthCheckResponse>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        if !request.service.is_empty() {
            return Err(Status::not_found("unknown service"));
        }
        let wait = Redirects::health_wait(timeout_of(&metadata.into_headers()));
        let fitness = self.core.fitness();
        let _ = tokio::time::timeout(wait, fitness.until_fit()).await;
        Ok(Response::new(response(fitness.is_unfit())))
    }

    async fn list(
        &self,
        _: Request<HealthListRequest>,
    ) -> Result<Response<HealthListResponse>, Status> {
        let statuses = [(String::new(), response(self.core.fitness().is_unfit()))].into();
        Ok(Response::new(HealthListResponse { statuses }))
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        if request.get_ref().service.is_empty() {
            let watch = HealthWatch::new(self.core.clone());
            return Ok(Response::new(Box::pin(stream::unfold(watch, HealthWatch::next))));
        }
        let state = HealthCheckResponse { status: ServingStatus::ServiceUnknown as i32 };
        Ok(Response::new(Box::pin(stream::iter([Ok(state)]).chain(stream::pending()))))
    }
}
