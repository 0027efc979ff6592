//! The services behind a port, and which of them answers a request.

use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tonic::body::Body;

use crate::console::Console;
use crate::gateway::Gateway;
use crate::http::{Access, Pages, redirection};
use crate::metrics::Traffic;
use crate::transport::bind::Bound;
use crate::transport::listen::{
    AnyGrpc, Connections, Grpc, Http2, PortOptions, Router, serve_plain,
};
use crate::transport::peers::EtcdPages;
use crate::transport::{IoThreads, SILENCE_MAX};

/// Answers HTTP requests that are not gRPC.
pub trait HttpResponder: Send + Sync + 'static {
    /// Answers one request.
    fn answer(
        &self,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<Full<Bytes>>> + Send;
}

impl HttpResponder for Pages {
    async fn answer(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        self.answer_incoming(request).await
    }
}

/// The services behind a port.
pub struct Port<G, P = Pages> {
    /// Answers gRPC calls.
    pub grpc: Option<G>,
    /// Answers the same calls in JSON.
    pub gateway: Option<Gateway>,
    /// Answers etcd's members, on a peer port.
    pub etcd: Option<EtcdPages>,
    /// Serves the web console.
    pub console: Option<Console>,
    /// Restricts HTTP requests by host and origin; `None` for no restriction.
    pub access: Option<Access>,
    /// Answers all other requests; a port without pages closes HTTP/1 connections.
    pub pages: Option<P>,
    /// Settings of HTTP/2.
    pub http2: Http2,
    /// Counts the bytes received and sent.
    pub traffic: Traffic,
}

#[async_trait::async_trait]
impl<G: Grpc, P: HttpResponder> Router for Port<G, P> {
    fn grpc(&self) -> Option<&dyn AnyGrpc> {
        Some(self.grpc.as_ref()?)
    }

    async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        match self.access.as_ref().map(|access| access.judge(&request)) {
            None => self.route(request).await,
            Some(Ok(grant)) => {
                let mut answer = self.route(request).await;
                grant.note(answer.headers_mut());
                answer
            }
            Some(Err(page)) => page.map(Body::new),
        }
    }

    fn options(&self) -> PortOptions {
        let has_http1 = self.pages.is_some();
        let warns_of_proxies = self.etcd.is_some();
        PortOptions {
            http2: self.http2,
            traffic: self.traffic.clone(),
            has_http1,
            warns_of_proxies,
        }
    }
}

impl<G, P: HttpResponder> Port<G, P> {
    /// Passes a request to the service for its path. Each service's future is boxed, so that this
    /// future is not as large as the largest of them.
    async fn route(&self, mut request: Request<Incoming>) -> Response<Body> {
        if let Some(page) = redirection(&request) {
            // Read the body first: a client that is still sending it would not see the answer.
            let mut body = request.into_body();
            let discarding = async { while let Some(Ok(_)) = body.frame().await {} };
            let _ = tokio::time::timeout(SILENCE_MAX, discarding).await;
            return page.map(Body::new);
        }
        if let Some(answer) = self.etcd.as_ref().and_then(|it| it.inbound.upgrade(&mut request)) {
            return answer;
        }
        let path = request.uri().path();
        if let Some(etcd) = self.etcd.as_ref().filter(|_| EtcdPages::owns(path)) {
            return Section::Etcd(etcd).answer(request).await;
        }
        match (&self.gateway, &self.console, &self.pages) {
            (Some(gateway), ..) if Gateway::owns(path) => {
                Section::Gateway(gateway).answer(request).await
            }
            (_, Some(console), _) if Console::owns(path) => {
                Section::Console(console).answer(request).await
            }
            (.., Some(pages)) => Box::pin(pages.answer(request)).await.map(Body::new),
            (.., None) => {
                let mut answer = Response::new(Body::empty());
                *answer.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
                answer
            }
        }
    }
}

/// The parts of a port that have paths of their own.
enum Section<'a> {
    Etcd(&'a EtcdPages),
    Gateway(&'a Gateway),
    Console(&'a Console),
}

impl<'a> Section<'a> {
    /// Neither generic nor `async`, so that other crates with a port do not compile them again.
    fn answer(self, request: Request<Incoming>) -> BoxFuture<'a, Response<Body>> {
        match self {
            Self::Etcd(etcd) => Box::pin(etcd.answer(request)),
            Self::Gateway(gateway) => Box::pin(gateway.answer(request)),
            Self::Console(console) => Box::pin(console.answer(request)),
        }
    }
}

impl Connections {
    /// Accepts connections until the server stops, and spreads them over the threads.
    pub async fn accept<G: Grpc, P: HttpResponder>(
        &self,
        bound: Bound,
        port: Arc<Port<G, P>>,
        threads: &IoThreads,
    ) {
        self.accept_for(bound, port, threads).await;
    }
}

/// Serves one connection to its end.
pub async fn serve<T, G, P>(
    io: T,
    port: Arc<Port<G, P>>,
    stop: watch::Receiver<bool>,
) -> Result<(), Box<dyn Error + Send + Sync>>
where
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    G: Grpc,
    P: HttpResponder,
{
    serve_plain(io, port, stop).await
}
