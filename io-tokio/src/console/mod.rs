//! The web console: members, keys and their history, space, clients, limits, services, leases.
//!
//! ```text
//! GET  /console/          the page, with its script and style in one file
//! POST /console/vitals    the status of each member, which this one requests from their peer ports
//! POST /console/services  the list of `quorate discover`; `null` without --console-discover-url
//! POST /console/samples   the figures of the charts, for the last hour
//! POST /console/prefixes  the sizes directly below a prefix
//! POST /console/clients   the heaviest clients of the cluster
//! POST /console/limits    the limits, which it only lists
//! POST /console/v3/...    the read calls of the JSON gateway, and the one for logging in
//! ```
//!
//! It is served only on metrics listeners, and only with `--console`.
//!
//! Invariants
//! - It cannot change anything: it passes on only a fixed list of calls.
//! - With authentication on, every call but the login needs a token, and has the permissions of the
//!   token's user. The lists of services, prefixes, clients and limits ignore permissions, so they
//!   need the role `root`. So do the names of limits in the samples.
//! - Other sites' pages can neither read it nor send requests through it: a request must name an
//!   allowed host and come from the console's own page. Only the console's own script runs in that
//!   page, and it inserts text, never markup.
//!
//! Deliberately absent: changes of any kind, sessions and cookies (the page keeps the token in
//! memory), websockets.

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_console::*;

mod latency;
mod member_poll;
mod page;
mod samples;
mod service_list;
mod usage;

use std::sync::Arc;

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, HeaderValue, LOCATION, ORIGIN};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use quorate_core::auth::AuthStore;
use tonic::Status;
use tonic::body::Body;

use crate::gateway::{Gateway, refusal};
use crate::grpc::Services;
use crate::http::{Hosts, authority_of, host_of};
use crate::transport::IsSecure;
use samples::Samples;
use usage::UsageList;

pub use member_poll::MemberPoll;
pub(crate) use service_list::ServiceList;

/// The root of its paths.
pub(crate) const ROOT: &str = "/console";
/// The calls that are passed on: reads, and the login.
const PASSED_ON: [&str; 5] = [
    "/v3/auth/authenticate",
    "/v3/kv/range",
    "/v3/lease/leases",
    "/v3/lease/timetolive",
    "/v3/watch",
];

/// The console of a listener; cloning is cheap.
#[derive(Clone)]
pub struct Console(Arc<Inner>);

struct Inner {
    services: Services,
    gateway: Gateway,
    hosts: Hosts,
    member_poll: MemberPoll,
    service_list: Option<ServiceList>,
    samples: Samples,
}

/// The purpose of a request.
#[derive(Debug, PartialEq, Eq)]
enum ConsoleRoute {
    Page,
    MemberStatus,
    ServiceList,
    Samples,
    Usage(UsageList),
    /// A call of the JSON gateway.
    Call(&'static str),
}

impl Console {
    /// Creates a console that may be reached by these host names.
    pub fn new(
        services: Services,
        gateway: Gateway,
        hosts: Hosts,
        member_poll: MemberPoll,
    ) -> Self {
        Self::with_service_list(services, gateway, hosts, member_poll, None)
    }

    /// Like `new`, with the list of a `quorate discover`.
    pub(crate) fn with_service_list(
        services: Services,
        gateway: Gateway,
        hosts: Hosts,
        member_poll: MemberPoll,
        service_list: Option<ServiceList>,
    ) -> Self {
        let samples = Samples::default();
        Self(Arc::new(Inner { services, gateway, hosts, member_poll, service_list, samples }))
    }

    /// Samples the figures of the charts until it is dropped, if the member has a console.
    pub(crate) async fn run_sampling(console: Option<Self>) {
        if let Some(Self(inner)) = console {
            inner.samples.run(&inner.member_poll, &inner.services).await;
        }
    }

    /// Whether a path belongs to the console, even if it has no such page.
    pub fn owns(path: &str) -> bool {
        path.strip_prefix(ROOT).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Answers a request for a path that it owns.
    pub async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        let mut answer = self.check_and_answer(request).await;
        page::secure(answer.headers_mut());
        answer
    }

    async fn check_and_answer(&self, request: Request<Incoming>) -> Response<Body> {
        let host = host_of(&request);
        // With TLS, the certificate already proves the host name.
        let is_secure = request.extensions().get::<IsSecure>().is_some();
        if !is_secure && !self.0.hosts.has_or_is_local(host) {
            let words = format!(
                "{host:?} is not a known name of this server: use its IP address, or add the name \
                 to --host-whitelist"
            );
            return plain(StatusCode::MISDIRECTED_REQUEST, words);
        }
        if request.uri().path() == ROOT {
            return moved();
        }
        let Some(route) = find(request.uri().path()) else {
            return plain(StatusCode::NOT_FOUND, "404 page not found");
        };
        let method = if route == ConsoleRoute::Page { Method::GET } else { Method::POST };
        if request.method() != method {
            return not_so(&method);
        }
        if route != ConsoleRoute::Page && !is_own_pages(&request) {
            return plain(StatusCode::FORBIDDEN, "only the console's own page may call this path");
        }
        self.answer_route(route, request).await.unwrap_or_else(|status| refusal(&status))
    }

    async fn answer_route(
        &self,
        route: ConsoleRoute,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Status> {
        let Inner { services, member_poll, samples, .. } = &*self.0;
        Ok(match route {
            ConsoleRoute::Page => page::answer(request.headers()),
            ConsoleRoute::MemberStatus => {
                services.check_token(request.headers(), AuthStore::check_somebody).await?;
                json(member_poll.poll().await)
            }
            ConsoleRoute::Samples => {
                services.check_token(request.headers(), AuthStore::check_somebody).await?;
                let as_root = services.check_token(request.headers(), AuthStore::check_root).await;
                json(samples.json(as_root.is_ok()).await)
            }
            ConsoleRoute::ServiceList => json(self.list_services(request.headers()).await?),
            ConsoleRoute::Usage(list) => json(list.answer(services, request).await?),
            ConsoleRoute::Call(path) => self.pass_on(path, request).await,
        })
    }

    async fn list_services(&self, headers: &HeaderMap) -> Result<Bytes, Status> {
        let Inner { services, service_list, .. } = &*self.0;
        let Some(list) = service_list else {
            services.check_token(headers, AuthStore::check_somebody).await?;
            return Ok(Bytes::from_static(b"null"));
        };
        services.check_token(headers, AuthStore::check_root).await?;
        list.get().await.map_err(Status::unavailable)
    }

    /// Passes a call to the gateway. Only the login gives permissions, whatever the client's
    /// certificate says.
    async fn pass_on(&self, path: &'static str, mut request: Request<Incoming>) -> Response<Body> {
        *request.uri_mut() = http::Uri::from_static(path);
        self.0.gateway.answer_call(request).await
    }
}

fn find(path: &str) -> Option<ConsoleRoute> {
    match path.strip_prefix(ROOT)? {
        "/" => Some(ConsoleRoute::Page),
        "/vitals" => Some(ConsoleRoute::MemberStatus),
        "/services" => Some(ConsoleRoute::ServiceList),
        "/samples" => Some(ConsoleRoute::Samples),
        "/prefixes" => Some(ConsoleRoute::Usage(UsageList::Prefixes)),
        "/clients" => Some(ConsoleRoute::Usage(UsageList::Clients)),
        "/limits" => Some(ConsoleRoute::Usage(UsageList::Limits)),
        path => PASSED_ON.into_iter().find(|passed| *passed == path).map(ConsoleRoute::Call),
    }
}

/// Whether a browser can only send this from the console's own page. Other sites' pages need
/// permission to send JSON, which is never given, and `Sec-Fetch-Site` and `Origin` must match if
/// present.
fn is_own_pages<B>(request: &Request<B>) -> bool {
    let header = |name| request.headers().get(name).map(HeaderValue::as_bytes);
    let is_json = header(CONTENT_TYPE.as_str()) == Some(b"application/json");
    let is_same_site = header("sec-fetch-site").is_none_or(|site| site == b"same-origin");
    let own = authority_of(request).as_bytes();
    let is_same_origin = header(ORIGIN.as_str()).is_none_or(|origin| {
        let rest = origin.strip_prefix(b"http://").or_else(|| origin.strip_prefix(b"https://"));
        rest == Some(own)
    });
    is_json && is_same_site && is_same_origin
}

fn moved() -> Response<Body> {
    let mut answer = plain(StatusCode::PERMANENT_REDIRECT, "the console is at /console/");
    answer.headers_mut().insert(LOCATION, HeaderValue::from_static("/console/"));
    answer
}

fn not_so(method: &Method) -> Response<Body> {
    let mut answer = plain(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    if let Ok(method) = HeaderValue::from_str(method.as_str()) {
        answer.headers_mut().insert(ALLOW, method);
    }
    answer
}

fn plain(code: StatusCode, words: impl Into<String>) -> Response<Body> {
    let kind = HeaderValue::from_static("text/plain; charset=utf-8");
    typed(code, kind, Bytes::from(words.into() + "\n"))
}

fn json(body: Bytes) -> Response<Body> {
    typed(StatusCode::OK, HeaderValue::from_static("application/json"), body)
}

fn typed(code: StatusCode, kind: HeaderValue, body: Bytes) -> Response<Body> {
    let mut answer = Response::new(Body::new(Full::new(body)));
    *answer.status_mut() = code;
    answer.headers_mut().insert(CONTENT_TYPE, kind);
    answer
}

#[cfg(test)]
mod tests;
