//! `v3electionpb.Election`.

use std::mem;

use futures_util::stream;
use quorate_core::concurrency::{self, Answer, Failure, Procedure, Step};
use quorate_proto::v3electionpb as pb;
use quorate_proto::v3electionpb::election_server::Election;
use tonic::{Request, Response, Status};

use super::concurrency::Caller;
use super::{Answers, ServiceContext};
use crate::metrics::Calls;
use crate::status::failure_status;

#[tonic::async_trait]
impl Election for ServiceContext {
    type ObserveStream = Answers<pb::LeaderResponse>;

    async fn campaign(
        &self,
        request: Request<pb::CampaignRequest>,
    ) -> Result<Response<pb::CampaignResponse>, Status> {
        let (caller, request) = Caller::of(self, request);
        caller.see_through(concurrency::Campaign::begin(request)).await
    }

    async fn proclaim(
        &self,
        request: Request<pb::ProclaimRequest>,
    ) -> Result<Response<pb::ProclaimResponse>, Status> {
        let (caller, request) = Caller::of(self, request);
        caller.run(concurrency::Proclaim::begin(request)).await
    }

    async fn leader(
        &self,
        request: Request<pb::LeaderRequest>,
    ) -> Result<Response<pb::LeaderResponse>, Status> {
        let (caller, request) = Caller::of(self, request);
        caller.run(concurrency::leader(&request)).await
    }

    async fn resign(
        &self,
        request: Request<pb::ResignRequest>,
    ) -> Result<Response<pb::ResignResponse>, Status> {
        let (caller, request) = Caller::of(self, request);
        caller.run(concurrency::resign(request)).await
    }

    async fn observe(
        &self,
        request: Request<pb::LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let context = self.clone();
        let (caller, request) = Caller::of(self, request);
        let (procedure, step) = concurrency::Observe::begin(&request);
        let observer = Observer { context, caller, procedure, step };
        Ok(Response::new(Box::pin(stream::try_unfold(observer, |mut observer| async {
            let news = observer.next().await?;
            Ok(Some((news, observer)))
        }))))
    }
}

/// One stream of leaders.
struct Observer {
    context: ServiceContext,
    caller: Caller,
    procedure: concurrency::Observe,
    step: Step<pb::LeaderResponse>,
}

impl Observer {
    /// Returns the next leader. Errors that a retry cannot fix end the stream.
    async fn next(&mut self) -> Result<pb::LeaderResponse, Status> {
        loop {
            let answer = match mem::replace(&mut self.step, Step::Listen) {
                Step::Yield(news) => {
                    self.step = Procedure::<Status>::handle(&mut self.procedure, Answer::Taken);
                    self.count();
                    return Ok(news);
                }
                step => self.caller.take(step).await,
            };
            if let Answer::Refused(why) = answer {
                return Err(failure_status(Failure::Refused(why)));
            }
            self.step = self.procedure.handle(answer);
        }
    }

    fn count(&self) {
        if let Some(method) = Calls::find("/v3electionpb.Election/Observe") {
            self.context.metrics.calls.sent(method);
        }
    }
}
