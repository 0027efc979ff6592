//! Runs locks and elections. Each step is a call that the client could make itself, with the
//! metadata of its own call.
//!
//! ```text
//! Lock, Campaign    a separate task, which can clean up after the client has left
//! Observe           steps run when the client asks for more
//! all others        steps run within the call
//! ```
//!
//! A task ends with its call. If the client leaves, at most one request in progress and one that
//! deletes the key follow; both count as pending requests, which are limited.

use std::future::Future;
use std::pin::pin;

use futures_util::FutureExt;
use quorate_core::concurrency::{Answer, Failure, Procedure, Step};
use quorate_core::error::Refusal;
use quorate_core::{Request, Response};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::kv_server::Kv;
use quorate_proto::etcdserverpb::lease_server::Lease;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::oneshot;
use tonic::metadata::MetadataMap;
use tonic::{Code, Extensions, Status};

use super::credentials::Deadline;
use super::{Credentials, ServiceContext};
use crate::driver::WatchStream;
use crate::status::{failure_status, status};
use crate::transport::ConnectionNumber;

/// The client of a lock or an election, which runs the steps.
pub(super) struct Caller {
    context: ServiceContext,
    metadata: MetadataMap,
    extensions: Extensions,
    /// The call's connection. It is stored because steps also run outside the task that received
    /// the call.
    connection: ConnectionNumber,
    watch: Option<WatchStream>,
}

/// The result of a procedure with one response.
type Outcome<T> = Result<T, Failure<Status>>;

impl Caller {
    /// Splits a call into its caller and its request.
    pub(super) fn of<T>(context: &ServiceContext, call: tonic::Request<T>) -> (Self, T) {
        let (metadata, extensions, message) = call.into_parts();
        let connection = ConnectionNumber::here();
        (Self { context: context.clone(), metadata, extensions, connection, watch: None }, message)
    }

    /// Runs a procedure that may wait. It runs in a task of its own, so that it can still clean up
    /// after the client has left and this future was dropped.
    pub(super) async fn see_through<T, R>(
        mut self,
        begun: (R, Step<Outcome<T>>),
    ) -> Result<tonic::Response<T>, Status>
    where
        T: Send + 'static,
        R: Procedure<Status, Yield = Outcome<T>> + Send + 'static,
    {
        // The key must also be deleted after the client's deadline.
        self.extensions.remove::<Deadline>();
        let (mut answer, answered) = oneshot::channel();
        tokio::spawn(async move {
            let outcome = self.run_until(begun, answer.closed()).await;
            // The client may have left.
            let _ = answer.send(outcome);
        });
        answered.await.unwrap_or_else(|_| Err(status(Refusal::Stopped)))
    }

    /// Runs a procedure that needs no cleanup.
    pub(super) async fn run<T, R>(
        self,
        begun: (R, Step<Outcome<T>>),
    ) -> Result<tonic::Response<T>, Status>
    where
        R: Procedure<Status, Yield = Outcome<T>>,
    {
        self.run_until(begun, std::future::pending()).await
    }

    async fn run_until<T, R>(
        mut self,
        (mut procedure, mut step): (R, Step<Outcome<T>>),
        gone: impl Future<Output = ()>,
    ) -> Result<tonic::Response<T>, Status>
    where
        R: Procedure<Status, Yield = Outcome<T>>,
    {
        // `fuse` reports the client's leaving only once.
        let mut gone = pin!(gone.fuse());
        loop {
            let answer = match step {
                Step::Yield(outcome) => {
                    return outcome.map(tonic::Response::new).map_err(failure_status);
                }
                _ if gone.as_mut().now_or_never().is_some() => Answer::ClientGone,
                // Requests are not cancelled: only the response shows what must be cleaned up.
                step @ Step::Request(_) => self.take(step).await,
                step => tokio::select! {
                    biased;
                    () = &mut gone => Answer::ClientGone,
                    answer = self.take(step) => answer,
                },
            };
            step = procedure.handle(answer);
        }
    }

    /// Runs one step.
    pub(super) async fn take<T>(&mut self, step: Step<T>) -> Answer<Status> {
        let answer = match step {
            Step::Request(request) => {
                self.connection.scope(self.request(request)).await.map(Answer::Response)
            }
            Step::Read(range) => {
                let found = self.connection.scope(self.context.range(self.call(range))).await;
                found.map(|found| Answer::Read(found.into_inner()))
            }
            Step::Watch(create) => match self.open(create).await {
                Ok(()) => Ok(self.listen().await),
                Err(status) => Err(status),
            },
            Step::Listen => Ok(self.listen().await),
            Step::Rest(duration) => {
                tokio::time::sleep(duration).await;
                Ok(Answer::Rested)
            }
            Step::Yield(_) => Ok(Answer::Taken),
        };
        answer.unwrap_or_else(|status| match status.code() {
            Code::Unavailable => Answer::Unavailable(status),
            _ => Answer::Refused(status),
        })
    }

    async fn request(&self, request: Request) -> Result<Response, Status> {
        Ok(match request {
            Request::Txn(txn) => {
                Response::Txn(self.context.txn(self.call(txn)).await?.into_inner())
            }
            Request::DeleteRange(delete) => Response::DeleteRange(
                self.context.delete_range(self.call(delete)).await?.into_inner(),
            ),
            Request::LeaseGrant(grant) => {
                Response::LeaseGrant(self.context.lease_grant(self.call(grant)).await?.into_inner())
            }
            other => self.context.request(&self.credentials(), other).await?,
        })
    }

    /// Builds a call like the client's own.
    fn call<T>(&self, message: T) -> tonic::Request<T> {
        tonic::Request::from_parts(self.metadata.clone(), self.extensions.clone(), message)
    }

    fn credentials(&self) -> Credentials {
        Credentials::by(&self.metadata, &self.extensions)
    }

    async fn open(&mut self, create: pb::WatchCreateRequest) -> Result<(), Status> {
        let who = self.context.identify(&self.credentials()).await;
        let opened = self.context.core.open_stream(self.context.limits.message_bytes_max);
        let stream = opened.map_err(status)?;
        let request_union = Some(RequestUnion::CreateRequest(create));
        stream.entry().send(who, pb::WatchRequest { request_union }).map_err(status)?;
        self.watch = Some(stream);
        Ok(())
    }

    async fn listen(&mut self) -> Answer<Status> {
        let Some(watch) = &mut self.watch else { return Answer::WatchLost };
        watch.recv().await.map_or(Answer::WatchLost, Answer::Frame)
    }
}
