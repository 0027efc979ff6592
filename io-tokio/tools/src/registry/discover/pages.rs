//! The pages of `quorate discover`.
//!
//! | Page | |
//! |---|---|
//! | `/services`, `/services/NAME` | instances by service, as JSON |
//! | `/prometheus`, `/prometheus/NAME` | the same as targets for Prometheus' `http_sd_configs` |
//! | `/health` | 200 if it has services to answer with, even while the cluster is away |
//! | `/metrics` | its own metrics |

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use quorate_io_tokio::cli::Url;
use quorate_io_tokio::metrics::Traffic;
use quorate_io_tokio::transport::bind::bind;
use quorate_io_tokio::transport::listen::{Connections, Http2, HttpResponder};
use quorate_io_tokio::transport::{ConnectionKind, ConnectionPolicy, IoThreads};
use serde::Serializer as _;
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::info;

use super::sockets::{CODES, Responder};
use crate::command_line::Failure;
use crate::command_line::page::{JSON, TEXT, page, port};
use crate::registry::state::{Listed, Name, by_service};

/// Most bytes of lists that wait for their clients.
const UNSENT_BYTES_MAX: u32 = 256 << 20;
const STREAMS_MAX: u32 = 16;
const INDEX: &str = "The pages are /services[/NAME], /prometheus[/NAME], /health and /metrics.\n";

/// Serves the pages on a thread of their own, if there is an address. Returns only if it fails.
pub(super) async fn serve(
    responder: Arc<Responder>,
    address: Option<SocketAddr>,
    descriptors: usize,
) -> Result<(), Failure> {
    let Some(address) = address else { return std::future::pending().await };
    let failed = |error| {
        Failure::new(format!("cannot listen on {address}: {error}; set another --listen-http"))
    };
    let bound = bind(&Url::http(address.ip().to_string(), address.port()).place).map_err(failed)?;
    info!(address = bound.address, "serving HTTP");
    let bound = bound.with_policy(ConnectionPolicy::new(ConnectionKind::Client, true, None));
    let pages = Pages { responder, unsent: Arc::new(Semaphore::new(UNSENT_BYTES_MAX as usize)) };
    let port = port(pages, Http2::with_streams(STREAMS_MAX), Traffic::default());
    let threads = IoThreads::start("http", 1).map_err(failed)?;
    Connections::within(descriptors).accept(bound, Arc::new(port), &threads).await;
    Err(Failure::told())
}

struct Pages {
    responder: Arc<Responder>,
    unsent: Arc<Semaphore>,
}

/// A body that counts as unsent until it is dropped.
struct Unsent {
    body: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl HttpResponder for Pages {
    async fn answer(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            return page(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n");
        }
        let path = request.uri().path().trim_matches('/');
        match path.split_once('/').unwrap_or((path, "")) {
            ("health", "") => self.health(),
            ("metrics", "") => page(StatusCode::OK, TEXT, self.metrics()),
            ("services", name) => self.list(name, |all| serde_json::to_vec(&by_service(all))),
            ("prometheus", name) => self.list(name, |all| {
                let mut writer = serde_json::Serializer::new(Vec::new());
                writer.collect_seq(all.iter().map(target)).map(|()| writer.into_inner())
            }),
            _ => page(StatusCode::NOT_FOUND, TEXT, INDEX),
        }
    }
}

impl Pages {
    fn list(
        &self,
        name: &str,
        encode: fn(Vec<Listed>) -> serde_json::Result<Vec<u8>>,
    ) -> Response<Full<Bytes>> {
        let name = match if name.is_empty() { Ok(Name::default()) } else { name.parse() } {
            Ok(name) => name,
            Err(why) => return page(StatusCode::BAD_REQUEST, TEXT, why + "\n"),
        };
        let registry = self.responder.shared.read();
        if registry.revision == 0 {
            return page(
                StatusCode::SERVICE_UNAVAILABLE,
                TEXT,
                "The cluster has not answered yet.\n",
            );
        }
        let instances = registry.list(&name);
        drop(registry);
        let body = encode(instances).expect("all names are text");
        let bytes = u32::try_from(body.len()).unwrap_or(u32::MAX).min(UNSENT_BYTES_MAX);
        match self.unsent.clone().try_acquire_many_owned(bytes) {
            Ok(_permit) => page(StatusCode::OK, JSON, Bytes::from_owner(Unsent { body, _permit })),
            Err(_) => page(StatusCode::SERVICE_UNAVAILABLE, TEXT, "Too many lists are unread.\n"),
        }
    }

    fn health(&self) -> Response<Full<Bytes>> {
        let shared = &self.responder.shared;
        let registry = shared.read();
        let is_well = registry.revision > 0;
        let text = json!({
            "health": is_well.to_string(),
            "connected": shared.is_current.load(Ordering::Relaxed),
            "preserving": registry.is_preserving(),
            "revision": registry.revision,
        });
        let status = if is_well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        page(status, JSON, text.to_string())
    }

    fn metrics(&self) -> String {
        let Responder { shared, answers, limited, .. } = &*self.responder;
        let (registry, mut text) = (shared.read(), String::new());
        let mut add = |name: &str, help: &str, values: &[(String, u64)]| {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            let name = format!("quorate_discover_{name}");
            // Writing to a string cannot fail.
            let _ = writeln!(text, "# HELP {name} {help}.\n# TYPE {name} {kind}");
            text.extend(values.iter().map(|(labels, value)| format!("{name}{labels} {value}\n")));
        };
        let is_current = shared.is_current.load(Ordering::Relaxed);
        for (name, help, value) in [
            ("connected", "1 while changes of the cluster arrive", is_current.into()),
            ("revision", "Revision of the services", registry.revision.unsigned_abs()),
            ("instances", "Instances whose keys exist", registry.counts.instances as u64),
            ("bad_values", "Keys whose values are skipped", registry.counts.bad_values as u64),
            ("preserving", "1 during self-preservation", registry.is_preserving().into()),
            (
                "preserved_instances",
                "Instances kept without keys",
                registry.preserved_count() as u64,
            ),
            ("dns_limited_total", "Queries above the rate limit", limited.load(Ordering::Relaxed)),
        ] {
            add(name, help, &[(String::new(), value)]);
        }
        let answers = CODES.iter().zip(answers);
        let answers =
            answers.map(|(code, n)| (format!("{{code=\"{code}\"}}"), n.load(Ordering::Relaxed)));
        add("dns_answers_total", "DNS answers", &answers.collect::<Vec<_>>());
        text
    }
}

/// An instance as a target of Prometheus, whose names of labels have few characters.
fn target(listed: &Listed) -> Value {
    let mut labels = json!({
        "__meta_quorate_service": listed.service(),
        "__meta_quorate_id": listed.instance.id(),
    });
    for (name, value) in &listed.instance.labels {
        let name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
        labels[format!("__meta_quorate_label_{name}")] = value.as_str().into();
    }
    json!({ "targets": [listed.address.to_string()], "labels": labels })
}
