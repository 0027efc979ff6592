//! `etcdserverpb.Lease`.

use std::future::ready;
use std::sync::Arc;

use futures_util::StreamExt as _;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::lease_server::Lease;
use tonic::{Request, Response, Status, Streaming};

use super::{Answer, Answers, Credentials, ServiceContext, ask, span};
use crate::metrics::Calls;
use crate::status::message_status;

#[tonic::async_trait]
impl Lease for ServiceContext {
    type LeaseKeepAliveStream = Answers<pb::LeaseKeepAliveResponse>;

    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Answer<pb::LeaseGrantResponse> {
        let _span = self.inner_span("lease_grant", &request, span::of_grant);
        ask!(self, LeaseGrant, request)
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Answer<pb::LeaseRevokeResponse> {
        let _span = self.inner_span("lease_revoke", &request, span::of_revoke);
        ask!(self, LeaseRevoke, request)
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Answer<Self::LeaseKeepAliveStream> {
        let stream =
            Arc::new(KeepAlives { context: self.clone(), credentials: Credentials::of(&request) });
        let answers = request.into_inner().map(move |message| {
            let stream = Arc::clone(&stream);
            async move { stream.renew(message).await }
        });
        let mut has_ended = false;
        let answers = answers.buffered(RENEWALS_AT_ONCE).take_while(move |answer| {
            let is_before_the_end = !has_ended;
            has_ended |= answer.is_err();
            ready(is_before_the_end)
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Answer<pb::LeaseTimeToLiveResponse> {
        ask!(self, LeaseTimeToLive, request)
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Answer<pb::LeaseLeasesResponse> {
        ask!(self, LeaseLeases, request)
    }
}

/// Renewals that one stream processes at once. Clients send those of all their leases in one burst,
/// and one after the other, each would wait for two thread switches.
const RENEWALS_AT_ONCE: usize = 64;

/// One keep-alive stream: responds to each message in order; the first error ends it.
struct KeepAlives {
    context: ServiceContext,
    credentials: Credentials,
}

impl KeepAlives {
    async fn renew(
        &self,
        message: Result<pb::LeaseKeepAliveRequest, Status>,
    ) -> Result<pb::LeaseKeepAliveResponse, Status> {
        let method = Calls::find("/etcdserverpb.Lease/LeaseKeepAlive");
        let message = message.map_err(|end| {
            self.context.metrics.note_stream_failure("receive", "lease-keepalive");
            message_status(end)
        })?;
        method.inspect(|method| self.context.metrics.calls.received(*method));
        let answer = ask!(self.context, LeaseKeepAlive, message, &self.credentials)?.into_inner();
        method.inspect(|method| self.context.metrics.calls.sent(*method));
        Ok(answer)
    }
}
