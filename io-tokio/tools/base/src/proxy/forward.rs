//! Forwards calls to a member unchanged.
//!
//! Every call consists of a path, metadata and messages, and so does its response. The proxy only
//! needs to know which messages contain keys, and only if there is a namespace.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Request, Response, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::Service;
use quorate_io_tokio::client::internal::REPEATS;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::ServiceExt as _;

use super::frames::{Change, Frames, Refusal};
use super::members::Members;
use super::namespace::{Namespace, Rename};
use crate::client::Client;

/// How long a call waits for a member that can be reached.
const MEMBER_WITHIN: Duration = Duration::from_secs(5);
/// The calls about usage and limits, which name the keys and clients of all namespaces.
const USAGE_PACKAGE: &str = "/quorateusage.";

/// The service that forwards calls.
#[derive(Clone)]
pub(super) struct Forwarder {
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

impl Forwarder {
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
        if self.namespace.is_some() && head.uri.path().starts_with(USAGE_PACKAGE) {
            return Err(Status::failed_precondition(
                "a proxy with --namespace refuses this call, because it concerns the whole \
                 cluster; call a member directly",
            ));
        }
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
        let answer = if has_one_request(head.uri.path()) {
            send_with_failover(&client, head, only_message(body).await?).await?
        } else {
            send(&client, Request::from_parts(head, Body::new(body)), &refusal).await.answer?
        };
        let limit = self.received_bytes_max;
        Ok(answer.map(|body| Body::new(Frames::to_client(body, limit, incoming))))
    }
}

/// Whether the caller of this method is known to send a single message.
fn has_one_request(path: &str) -> bool {
    let packages = ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb.", USAGE_PACKAGE];
    packages.iter().any(|package| path.starts_with(package))
        && !["/Watch", "/LeaseKeepAlive"].iter().any(|method| path.ends_with(method))
}

async fn only_message(mut body: Frames<Incoming>) -> Result<Bytes, Status> {
    let mut only = None;
    while let Some(frame) = body.frame().await {
        if let Ok(message) = frame?.into_data()
            && only.replace(message).is_some()
        {
            return Err(Status::internal("received several messages for a method that takes one"));
        }
    }
    Ok(only.unwrap_or_default())
}

/// Offers a call to one member after the other. If all refuse it, it waits at the next one.
async fn send_with_failover(
    client: &Client,
    mut head: Parts,
    message: Bytes,
) -> Result<Response<Body>, Status> {
    // These headers tell a member how its client retries. That client is now the proxy, so the
    // caller's would mislead it.
    head.headers.remove(header::USER_AGENT);
    head.headers.remove(REPEATS);
    let request = || Request::from_parts(head.clone(), Body::new(Full::new(message.clone())));
    let count = client.endpoints().count();
    let refusal = Refusal::default();
    for _ in 0..count {
        let mut request = request();
        if count > 1 {
            request.headers_mut().insert(REPEATS, HeaderValue::from_static("true"));
        }
        let attempt = send(client, request, &refusal).await;
        if !attempt.is_repeatable {
            return attempt.answer;
        }
    }
    send(client, request(), &refusal).await.answer
}

/// The result of sending a call to one member.
struct Attempt {
    answer: Result<Response<Body>, Status>,
    is_repeatable: bool,
}

/// Sends a call to the present member. If that fails, the next call uses another one.
async fn send(client: &Client, request: Request<Body>, refusal: &Refusal) -> Attempt {
    let failed = |status| Attempt { answer: Err(status), is_repeatable: false };
    let Ok(connection) = tokio::time::timeout(MEMBER_WITHIN, client.line()).await else {
        return failed(Status::unavailable("the proxy cannot reach any member"));
    };
    match (connection.channel().oneshot(request).await, refusal.get()) {
        (Ok(answer), _) => {
            let status = Status::from_header_map(answer.headers());
            let is_repeatable = status.is_some_and(|it| client.handle_failure(&connection, &it));
            Attempt { answer: Ok(answer), is_repeatable }
        }
        (Err(_), Some(refused)) => failed(refused.clone()),
        (Err(error), None) => {
            let status = Status::from_error(error.into());
            match status.code() {
                Code::Unknown | Code::Unavailable | Code::Cancelled | Code::Internal => Attempt {
                    answer: Err(Status::unavailable(status.message())),
                    is_repeatable: client.handle_failure(&connection, &status),
                },
                _ => failed(status),
            }
        }
    }
}

impl Service<Request<Incoming>> for Forwarder {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move { Ok(this.forward(request).await) })
    }
}
