//! Offers the gRPC services as JSON over HTTP, without any behaviour of its own.
//!
//! ```text
//! POST /v3/kv/put {"key":"Zm9v"}                    {"header":{"revision":"2",...}}
//!      |                  |                                      ^
//!   routes: path     json: text to bytes; shapes: names and numbers of fields
//!   -> method        call: a client stub in this process ──> grpc::Services ─┘
//! ```
//!
//! A call passes the same checks, counters and services as one over gRPC, so services that are
//! added there work here as well. Streams respond with a line of JSON per message, each in its own
//! HTTP chunk, or in its own frame of a websocket.
//!
//! Invariants
//! - Fields have their proto names, zero values are omitted, 64-bit numbers are strings, and there
//!   is no white space: clients and tests compare bytes.
//! - Input is held only up to the limit of [`Gateway::new`], and nested only as deep as the parser
//!   allows; all input gets a response.
//! - The response to a stream starts with its first message, so a call that fails at once has an
//!   HTTP error code.
//! - The end of a request's body is a half-close. On streams, so is any input that is not a
//!   message.
//! - A client that closes its sending side still gets its answer, except from calls that wait for
//!   other clients: it may be gone.
//!
//! Deliberately absent: `Grpc-Timeout`, method overrides, escapes in paths, tokens in cookies,
//! trailers.
//!
//! See etcd v3.7.1 `server/embed/serve.go`, `api/etcdserverpb/gw/`; grpc-gateway v2.29
//! `runtime/`

#[doc(hidden)]
pub use crate::released::in_gateway::*;

mod backend;
mod call;
mod convert;
mod input;
mod json;
mod reply;
mod routes;
mod shapes;
mod websocket;

use std::sync::Arc;

use futures_util::{future, stream};
use http::header::{AUTHORIZATION, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response};
use hyper::body::Incoming;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use crate::grpc::{FROM_GATEWAY, Services};
use crate::transport::{CertifiedName, InputEnd};
use backend::Backend;
use call::{Answers, EarlyFailure};
use convert::Converter;
use routes::Route;

pub use json::{go_message, go_text};
pub(crate) use reply::refusal;

/// How much larger than its message JSON may be: base64 adds a third, and short fields have long
/// names.
const JSON_GROWTH_MAX: usize = 4;

/// The gateway of a client port; cloning is cheap.
#[derive(Clone)]
pub struct Gateway(Arc<Inner>);

struct Inner {
    backend: Backend,
    json_bytes_max: usize,
}

impl Gateway {
    /// Creates a gateway to services that accept messages of at most so many bytes.
    pub fn new(services: Services, message_bytes_max: usize) -> Self {
        Self::with_backend(Backend::Member(services), message_bytes_max)
    }

    /// Creates a gateway in front of a function that answers gRPC calls.
    #[cfg(feature = "internal")]
    pub fn before(
        answer: impl Fn(Request<Body>) -> future::BoxFuture<'static, Response<Body>>
        + Send
        + Sync
        + 'static,
        message_bytes_max: usize,
    ) -> Self {
        Self::with_backend(Backend::Proxy(Arc::new(answer), <_>::default()), message_bytes_max)
    }

    fn with_backend(backend: Backend, message_bytes_max: usize) -> Self {
        let json_bytes_max = message_bytes_max.saturating_mul(JSON_GROWTH_MAX);
        Self(Arc::new(Inner { backend, json_bytes_max }))
    }

    /// Whether a path belongs to the gateway, even if it has no such route.
    pub fn owns(path: &str) -> bool {
        routes::below_root(path).is_some()
    }

    /// Answers a request for a path that it owns.
    pub async fn answer(&self, mut request: Request<Incoming>) -> Response<Body> {
        if self.is_misnamed(&request) {
            return reply::misnamed();
        }
        match websocket::accept(self, &mut request) {
            Some(answer) => answer,
            None => self.answer_call(request).await,
        }
    }

    /// Answers a POST without checking the common name in the client's certificate, which gives no
    /// permissions here anyway.
    pub(crate) async fn answer_call(&self, request: Request<Incoming>) -> Response<Body> {
        match self.answer_post(request).await {
            Ok(answer) => answer,
            Err(refused)
                if refused.status.code() == Code::Unavailable && self.0.backend.is_disk_full() =>
            {
                reply::refused(&refused).map(reply::broken_off)
            }
            Err(refused) => reply::refused(&refused),
        }
    }

    /// Whether authentication is on and the client's certificate has a common name, which the
    /// gateway ignores.
    fn is_misnamed<B>(&self, request: &Request<B>) -> bool {
        let name = request.extensions().get::<CertifiedName>();
        name.is_some_and(|name| !name.0.is_empty()) && self.0.backend.is_auth_enabled()
    }

    async fn answer_post(
        &self,
        mut request: Request<Incoming>,
    ) -> Result<Response<Body>, EarlyFailure> {
        let route = find(request.uri().path())?;
        if request.method() != Method::POST {
            return Err(Status::unimplemented("Method Not Allowed").into());
        }
        let input_end = request.extensions_mut().remove().filter(|_| route.waits_for_others);
        let mut gone = Box::pin(async {
            match input_end {
                Some(end) => InputEnd::wait(end).await,
                None => future::pending().await,
            }
        });
        let answers = tokio::select! {
            biased;
            answers = self.start(route, request) => answers?,
            () = &mut gone => return Err(route.refused(Status::cancelled("context canceled"))),
        };
        Ok(reply::answer(answers, gone).await?)
    }

    /// Starts the call of a request, and waits for the first message of the response.
    async fn start(
        &self,
        route: &'static Route,
        request: Request<Incoming>,
    ) -> Result<Answers, EarlyFailure> {
        let caller = Caller::of(&request);
        let body = request.into_body();
        let bytes_max = self.0.json_bytes_max;
        let converter = self.converter(&caller.metadata);
        let arrival = self.0.backend.arrival();
        if route.is_client_streaming {
            let messages =
                input::messages(input::pieces(body), route.takes, converter, bytes_max, arrival);
            return Box::pin(self.call(route, caller, messages)).await;
        }
        let text = input::read_all(body, bytes_max, arrival).await?;
        let message = converter.read(route.takes, text).await?;
        // Boxed, so that a body that never arrives does not hold the memory of a call.
        Box::pin(self.call(route, caller, stream::iter([message]))).await
    }

    /// The converter for the messages of a call with this metadata.
    fn converter(&self, metadata: &MetadataMap) -> Converter {
        Converter::new(self.0.backend.clone(), metadata.clone())
    }
}

fn find(path: &str) -> Result<&'static Route, Status> {
    routes::find(path).ok_or_else(|| Status::not_found("Not Found"))
}

/// What the services learn about the client of a request.
struct Caller {
    metadata: MetadataMap,
    name: Option<CertifiedName>,
}

impl Caller {
    fn of<B>(request: &Request<B>) -> Self {
        Self { metadata: metadata(request.headers()), name: request.extensions().get().cloned() }
    }

    fn request<T>(self, message: T) -> tonic::Request<T> {
        let mut headers = self.metadata.into_headers();
        let mut extensions = tonic::Extensions::new();
        if let Some(name) = self.name {
            headers.insert(&FROM_GATEWAY, HeaderValue::from_static("*/*"));
            extensions.insert(name);
        }
        tonic::Request::from_parts(MetadataMap::from_headers(headers), extensions, message)
    }
}

/// The headers that the services get: the token, and those marked as gRPC metadata.
fn metadata(headers: &HeaderMap) -> MetadataMap {
    let mut seen = HeaderMap::new();
    for (name, value) in headers {
        let name = match name.as_str().strip_prefix("grpc-metadata-") {
            // Headers with this prefix are for the transport.
            Some(marked) if marked.starts_with("grpc-") => continue,
            Some(marked) => HeaderName::from_bytes(marked.as_bytes()).ok(),
            None => [AUTHORIZATION, USER_AGENT].into_iter().find(|passed| passed == name),
        };
        if let Some(name) = name {
            seen.append(name, value.clone());
        }
    }
    MetadataMap::from_headers(seen)
}
