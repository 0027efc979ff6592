//! The ports for clients and metrics, from the start of the process until the member serves them.
//!
//! ```text
//! probes, /metrics, the cluster's page ──> answered at once
//! other requests of HTTP/1             ──> wait, then go to the member's port
//! connections of HTTP/2                ──> get no byte, then go to the member's port
//! ```
//!
//! A client of gRPC therefore sends its calls to its other endpoints, or waits if it has none.

use std::io;
use std::sync::{Arc, OnceLock};

use futures_util::future::join_all;
use http::{Method, Request, Response, StatusCode};
use hyper::body::{Body as _, Incoming};
use tokio::sync::{SetOnce, oneshot};
use tonic::body::Body;

use super::{Port, Ports, descriptors};
use crate::client::cluster_page;
use crate::grpc::Services;
use crate::http::{Access, MachinePages, Surface};
use crate::metrics::Traffic;
use crate::transport::bind::Bound;
use crate::transport::listen::{AnyGrpc, Connections, Http2, PortOptions, Router};
use crate::transport::{InputEnd, IoThreads, IsSecure};

/// Largest body with which a request over TLS may wait for the member. A longer body stays unread,
/// so the server would not notice that the client has closed the connection. Without TLS, etcd's
/// backlog holds such requests, too.
const WAITING_BYTES_MAX: u64 = 4 << 10;

/// Placeholders that answer on a member's ports until the member serves them.
pub(crate) struct EarlyPorts {
    /// The member takes these over.
    pub(super) connections: Arc<Connections>,
    pub(super) pages: Arc<MachinePages>,
    pub(super) client: Arc<EarlyPort>,
    pub(super) client_http: Arc<EarlyPort>,
    pub(super) metrics: Arc<EarlyPort>,
}

/// The placeholder for one kind of port.
pub(super) struct EarlyPort {
    surface: Surface,
    access: Access,
    pages: Arc<MachinePages>,
    successor: OnceLock<Arc<Port<Services>>>,
    /// Set after `successor`.
    served: Arc<SetOnce<()>>,
}

impl EarlyPorts {
    pub(crate) fn new(pages: MachinePages, access: &Access) -> Self {
        let pages = Arc::new(pages);
        let port = |surface, access| {
            let pages = pages.clone();
            let successor = OnceLock::new();
            let served = Arc::default();
            Arc::new(EarlyPort { surface, access, pages, successor, served })
        };
        Self {
            connections: Arc::new(Connections::within(descriptors())),
            client: port(Surface::Client, access.clone()),
            client_http: port(Surface::Client, access.clone()),
            metrics: port(Surface::Metrics, Access::default()),
            pages,
        }
    }

    /// Accepts connections on another thread, because `run` blocks while it opens the member.
    pub(crate) fn accept_during<T>(
        &self,
        ports: Ports,
        threads: &IoThreads,
        run: impl FnOnce(Ports) -> T,
    ) -> io::Result<T> {
        let mut accepting = Vec::new();
        for (port, listeners) in [
            (&self.client, &ports.client),
            (&self.client_http, &ports.client_http),
            (&self.metrics, &ports.metrics),
        ] {
            for bound in listeners {
                accepting.push((port, bound.try_clone()?));
            }
        }
        std::thread::scope(|scope| {
            let (_running, ended) = oneshot::channel::<()>();
            let accept = move || {
                let each =
                    accepting.into_iter().map(|(port, bound)| self.accept(port, bound, threads));
                threads.next().block_on(async {
                    tokio::select! {
                        biased;
                        _ = ended => {}
                        _ = join_all(each) => {}
                    }
                });
            };
            std::thread::Builder::new().name("early-ports".into()).spawn_scoped(scope, accept)?;
            Ok(run(ports))
        })
    }

    async fn accept(&self, port: &Arc<EarlyPort>, bound: Bound, threads: &IoThreads) {
        let policy = bound.policy().clone().with_http2_after(port.served.clone());
        tokio::select! {
            biased;
            _ = port.served.wait() => {}
            () = self.connections.accept_for(bound.with_policy(policy), port.clone(), threads) => {}
        }
    }
}

impl EarlyPort {
    /// Stops accepting, and passes all waiting and later requests to the member's port.
    pub(super) fn hand_over(&self, port: &Arc<Port<Services>>) {
        self.successor.get_or_init(|| port.clone());
        // Only the first call counts.
        let _ = self.served.set(());
    }

    /// Returns `None` for a request that must wait.
    async fn answer_early(&self, request: Request<()>) -> Option<Response<Body>> {
        let grant = match self.access.judge(&request) {
            Ok(grant) => grant,
            Err(page) => return Some(page.map(Body::new)),
        };
        let mut page = match request.uri().path() {
            cluster_page::PATH => self.pages.answer_command(self.surface, request).await,
            path if request.method() == Method::GET => self.pages.answer_probe(path).await?,
            _ => return None,
        };
        if self.surface == Surface::Client {
            grant.note(page.headers_mut());
        }
        Some(page.map(Body::new))
    }

    /// Waits until the member serves, and returns its port. Returns `None` if the client leaves
    /// first, because its write must then not be executed.
    async fn await_successor(&self, end: Option<InputEnd>) -> Option<&Port<Services>> {
        tokio::select! {
            biased;
            () = end?.wait() => None,
            _ = self.served.wait() => self.successor.get().map(Arc::as_ref),
        }
    }
}

#[async_trait::async_trait]
impl Router for EarlyPort {
    fn grpc(&self) -> Option<&dyn AnyGrpc> {
        self.successor.get()?.grpc()
    }

    async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        if let Some(port) = self.successor.get() {
            return port.answer(request).await;
        }
        let (head, body) = request.into_parts();
        let early = Box::pin(self.answer_early(Request::from_parts(head.clone(), ())));
        if let Some(answer) = early.await {
            return answer;
        }
        let is_short = body.size_hint().upper().is_some_and(|bytes| bytes <= WAITING_BYTES_MAX);
        if (is_short || head.extensions.get::<IsSecure>().is_none())
            && let Some(port) = self.await_successor(head.extensions.get().cloned()).await
        {
            return port.answer(Request::from_parts(head, body)).await;
        }
        let mut answer = Response::new(Body::new("this machine serves no client yet\n".to_owned()));
        *answer.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        answer
    }

    fn options(&self) -> PortOptions {
        if let Some(port) = self.successor.get() {
            return port.options();
        }
        let http2 = Http2::with_streams(0);
        let traffic = Traffic::default();
        PortOptions { http2, traffic, has_http1: true, warns_of_proxies: false }
    }
}
