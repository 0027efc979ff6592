//! `etcdserverpb.Lease`.

use std::future::{pending, ready};
use std::sync::Arc;

use futures_util::StreamExt as _;
use quorate_core::Request as Write;
use quorate_core::ids::LeaseId;
use quorate_core::usage::Demand;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::lease_server::Lease;
use tonic::{Request, Response, Status, Streaming};

use super::callers::StreamCaller;
use super::origin::Origin;
use super::{Answer, Answers, Credentials, ServiceContext, answer_of, ask, span};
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
        let (mut call, grant) = self.admit_call("LeaseGrant", request, Demand::of_grant).await?;
        let answer = self.request(&call.credentials, Write::LeaseGrant(grant)).await;
        let answer = answer.and_then(|it| answer_of!(LeaseGrant, it));
        if let Ok(granted) = &answer {
            call.record_grant(LeaseId(granted.get_ref().id));
        }
        call.end(&answer);
        answer
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Answer<pb::LeaseRevokeResponse> {
        let _span = self.inner_span("lease_revoke", &request, span::of_revoke);
        let (mut call, revoke) =
            self.admit_call("LeaseRevoke", request, |_| Demand::default()).await?;
        call.audited = self.audit_revoke(&call.origin, revoke.id);
        let answer = self.request(&call.credentials, Write::LeaseRevoke(revoke)).await;
        let answer = answer.and_then(|it| answer_of!(LeaseRevoke, it));
        call.end(&answer);
        answer
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Answer<Self::LeaseKeepAliveStream> {
        let (metadata, extensions, messages) = request.into_parts();
        let origin = self.origin(&metadata, &extensions).await;
        let credentials = Credentials::by(&metadata, &extensions);
        let caller = extensions.get().copied();
        let stream = Arc::new(KeepAlives { context: self.clone(), origin, credentials, caller });
        let answers = messages.map(move |message| {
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

/// Renewals that one stream processes at once. Clients renew all their leases in one burst. If the
/// renewals were processed one after the other, each would wait for two thread switches.
const RENEWALS_AT_ONCE: usize = 64;

/// One keep-alive stream: responds to each message in order; the first error ends it.
struct KeepAlives {
    context: ServiceContext,
    origin: Origin,
    credentials: Credentials,
    caller: Option<StreamCaller>,
}

impl KeepAlives {
    async fn until_sent_away(&self) -> Status {
        let Some(caller) = self.caller else { return pending().await };
        caller.until_renewal_ends(&self.context.core).await
    }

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
        let renewal = Write::LeaseKeepAlive(message);
        let answer = tokio::select! {
            biased;
            answer = self.context.request(&self.credentials, renewal) => answer,
            end = self.until_sent_away() => Err(end),
        };
        let mut call = self.context.new_call_context(self.origin.clone(), "LeaseKeepAlive");
        let answer = answer.inspect_err(|status| call.fail(status))?;
        let answer = answer_of!(LeaseKeepAlive, answer)?.into_inner();
        method.inspect(|method| self.context.metrics.calls.sent(*method));
        Ok(answer)
    }
}
