//! Forwards calls to a member unchanged.
//!
//! Every call consists of a path, metadata and messages, and so does its response. The proxy only
//! needs to know which messages contain keys, and only if there is a namespace.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::{Request, Response, header};
use hyper::body::Incoming;
use hyper::service::Service;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::ServiceExt as _;

use super::frames::{Change, Frames, Refusal};
use super::members::Members;
use super::namespace::{Namespace, Rename};
use crate::client::Client;

/// How long a call waits for a member that can be reached.
const MEMBER_WITHIN: Duration = Duration::from_secs(5);

/// The service that forwards calls.
#[derive(Clone)]
pub(super) struct Forward {
    pub(super) members: Members,
    pub(super) namespace: Option<Namespace>,
    /// Largest message to a member, and largest from one.
    pub(super) sent_bytes_max: usize,
    pub(super) received_bytes_max: usize,
    pub(super) counts: Arc<Counts>,
}

/// Numbers of calls.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) forwarded: AtomicU64,
    pub(super) failed: AtomicU64,
}

impl Forward {
    async fn forward(self, request: Request<Incoming>) -> Response<Body> {
        self.counts.forwarded.fetch_add(1, Ordering::Relaxed);
        match self.answer(request).await {
            Ok(answer) => answer,
            Err(status) => {
                self.counts.failed.fetch_add(1, Ordering::Relaxed);
                status.into_http()
            }
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Result<Response<Body>, Status> {
        let (mut head, body) = request.into_parts();
        let renames = match &self.namespace {
            Some(namespace) => Namespace::renames(head.uri.path()).map(|them| (namespace, them)),
            None => None,
        };
        let change = |of: Option<(&Namespace, Rename)>| {
            let (namespace, rename) = of.map(|(namespace, rename)| (namespace.clone(), rename))?;
            Some(Box::new(move |message| rename(&namespace, message)) as Change)
        };
        let outgoing = change(renames.map(|(namespace, them)| (namespace, them.request)));
        let incoming = change(renames.map(|(namespace, them)| (namespace, them.response)));
        // The length may change, and messages with keys must not be compressed.
        head.headers.remove(header::CONTENT_LENGTH);
        if renames.is_some() {
            head.headers.remove("grpc-accept-encoding");
        }
        let refusal = Refusal::default();
        let body = Frames::to_member(body, self.sent_bytes_max, outgoing, refusal.clone());
        let client = self.members.now();
        let channel = tokio::time::timeout(MEMBER_WITHIN, client.channel()).await;
        let channel =
            channel.map_err(|_| Status::unavailable("the proxy cannot reach any member"))?;
        let called = channel.oneshot(Request::from_parts(head, Body::new(body))).await;
        let answer = match called {
            Ok(answer) => answer,
            Err(error) => match refusal.get() {
                Some(refused) => return Err(refused.clone()),
                None => return Err(failed(&client, error.into()).await),
            },
        };
        if let Some(status) = Status::from_header_map(answer.headers()) {
            // The request's body is gone, so only later calls reach a voting member.
            client.leave_learner(&status).await;
        }
        let limit = self.received_bytes_max;
        Ok(answer.map(|body| Body::new(Frames::to_client(body, limit, incoming))))
    }
}

/// Converts an error for the caller. If the member is gone, the next call uses another one.
async fn failed(members: &Client, error: Box<dyn std::error::Error + Send + Sync>) -> Status {
    let status = Status::from_error(error);
    match status.code() {
        Code::Unknown | Code::Unavailable | Code::Cancelled | Code::Internal => {
            members.hang_up().await;
            Status::unavailable(status.message())
        }
        _ => status,
    }
}

impl Service<Request<Incoming>> for Forward {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move { Ok(this.forward(request).await) })
    }
}
