//! `v3lockpb.Lock`.

use quorate_core::concurrency;
use quorate_proto::v3lockpb as pb;
use quorate_proto::v3lockpb::lock_server::Lock;
use tonic::Request;

use super::concurrency::Caller;
use super::{Answer, ServiceContext};

#[tonic::async_trait]
impl Lock for ServiceContext {
    async fn lock(&self, request: Request<pb::LockRequest>) -> Answer<pb::LockResponse> {
        let (caller, request) = Caller::of(self, request);
        caller.see_through(concurrency::Lock::begin(request)).await
    }

    async fn unlock(&self, request: Request<pb::UnlockRequest>) -> Answer<pb::UnlockResponse> {
        let (caller, request) = Caller::of(self, request);
        caller.run(concurrency::unlock(request)).await
    }
}
