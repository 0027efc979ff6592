//! The backend answers the JSON gateway's calls. It is this member's services, or a tool's proxy.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Either, NeverError};
use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tower_service::Service;

use crate::grpc::{PartialMessageSlot, PartialMessages, Services};

type ResponseFuture = BoxFuture<'static, Response<Body>>;

#[derive(Clone)]
pub(super) enum Backend {
    Member(Services),
    /// A proxy checks no permissions itself: the server behind it does.
    #[cfg_attr(not(feature = "internal"), expect(dead_code, reason = "only the tools have one"))]
    Proxy(Arc<dyn Fn(Request<Body>) -> ResponseFuture + Send + Sync>, PartialMessages),
}

impl Backend {
    /// Starts counting the memory of an incoming message.
    pub(super) fn arrival(&self) -> PartialMessageSlot {
        match self {
            Self::Member(services) => services.arrival(),
            Self::Proxy(_, partial_messages) => partial_messages.arrival(),
        }
    }

    pub(super) fn is_disk_full(&self) -> bool {
        matches!(self, Self::Member(services) if services.is_disk_full())
    }

    pub(super) fn is_auth_enabled(&self) -> bool {
        matches!(self, Self::Member(services) if services.is_auth_enabled())
    }

    /// Whether the caller may send large messages.
    pub(super) async fn check_name(&self, metadata: &MetadataMap) -> Result<(), Status> {
        match self {
            Self::Member(services) => services.check_name(metadata).await,
            Self::Proxy(..) => Ok(()),
        }
    }

    /// Converts a large message. A member does so outside its serving threads.
    pub(super) async fn convert<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        match self {
            Self::Member(services) => services.work_in_background(work).await,
            Self::Proxy(..) => Ok(work()),
        }
    }
}

impl Service<Request<Body>> for Backend {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<<Services as Service<Request<Body>>>::Future, NeverError<ResponseFuture>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self {
            Self::Member(services) => Either::Left(services.call(request)),
            Self::Proxy(answer, _) => Either::Right(answer(request).never_error()),
        }
    }
}
