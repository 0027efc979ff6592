//! The pages of `quorate discover`.
//!
//! | Page | |
//! |---|---|
//! | `/services`, `/services/NAME` | instances by service, as JSON |
//! | `/prometheus`, `/prometheus/NAME` | the same as targets for Prometheus' `http_sd_configs` |
//! | `/health` | 200 if it has services to answer with, even while the cluster is away |
//! | `/metrics` | its own metrics |
//!
//! The lists have what DNS serves. `?all` adds the other instances, and `?datacenter=NAME` keeps
//! to one data centre.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use quorate_io_tokio::address::Url;
use quorate_io_tokio::metrics::Traffic;
use quorate_io_tokio::server::HttpResponder;
use quorate_io_tokio::transport::bind::bind;
use quorate_io_tokio::transport::listen::{Connections, Http2};
use quorate_io_tokio::transport::{ConnectionKind, ConnectionPolicy, IoThreads};
use serde::Serializer as _;
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::info;

use super::sockets::{CODES, Responder};
use crate::command_line::Failure;
use crate::command_line::page::{JSON, TEXT, page, port};
use crate::registry::state::{ListedInstance, Name, Registry, by_service, list_all, list_served};

/// Most bytes of lists that wait for their clients.
const UNSENT_BYTES_MAX: u32 = 256 << 20;
const STREAMS_MAX: u32 = 16;
pub(in crate::registry) const UNREAD: &str = "The cluster has not answered yet.";
const INDEX: &str = "The pages are /services[/NAME], /prometheus[/NAME], /health and /metrics.\n";

/// A gauge that each data centre has: its name, its meaning and its value.
type Gauge = (&'static str, &'static str, fn(&Registry) -> u64);

const GAUGES: [Gauge; 7] = [
    ("connected", "1 while changes of the cluster arrive", |it| it.is_current.into()),
    ("revision", "Revision of the services", |it| it.revision.unsigned_abs()),
    ("instances", "Instances whose keys exist", |it| it.counts.instances as u64),
    ("bad_values", "Keys whose values are skipped", |it| it.counts.bad_values as u64),
    ("preserving", "1 during self-preservation", |it| (it.preserved_count() > 0).into()),
    ("preserved_instances", "Instances kept without keys", |it| it.preserved_count() as u64),
    ("maintenance_instances", "Instances in maintenance", |it| it.maintenance_count() as u64),
];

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
    Err(Failure::already_reported())
}

struct Pages {
    responder: Arc<Responder>,
    unsent: Arc<Semaphore>,
}

/// A body that counts as unsent until it is dropped.
struct UnsentBody {
    body: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for UnsentBody {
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
        let query = request.uri().query().unwrap_or_default();
        match path.split_once('/').unwrap_or((path, "")) {
            ("health", "") => self.health(),
            ("metrics", "") => page(StatusCode::OK, TEXT, self.metrics()),
            ("services", name) => {
                self.list(name, query, |all| serde_json::to_vec(&by_service(all)))
            }
            // Prometheus would take a list without the local instances for their end.
            ("prometheus", "") if self.responder.registries.local().revision == 0 => {
                page(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{UNREAD}\n"))
            }
            ("prometheus", name) => self.list(name, query, |all| {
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
        query: &str,
        encode: fn(Vec<ListedInstance>) -> serde_json::Result<Vec<u8>>,
    ) -> Response<Full<Bytes>> {
        let instances = match self.instances(name, query) {
            Ok(instances) => instances,
            Err((status, why)) => return page(status, TEXT, why + "\n"),
        };
        let body = encode(instances).expect("all names are text");
        let bytes = u32::try_from(body.len()).unwrap_or(u32::MAX).min(UNSENT_BYTES_MAX);
        match self.unsent.clone().try_acquire_many_owned(bytes) {
            Ok(_permit) => {
                page(StatusCode::OK, JSON, Bytes::from_owner(UnsentBody { body, _permit }))
            }
            Err(_) => page(StatusCode::SERVICE_UNAVAILABLE, TEXT, "Too many lists are unread.\n"),
        }
    }

    fn instances(
        &self,
        name: &str,
        query: &str,
    ) -> Result<Vec<ListedInstance>, (StatusCode, String)> {
        let wrong = |why| (StatusCode::BAD_REQUEST, why);
        let name = if name.is_empty() { Name::default() } else { name.parse().map_err(wrong)? };
        let value = |wanted: &str| {
            let mut pairs = query.split('&').map(|it| it.split_once('=').unwrap_or((it, "")));
            pairs.find(|(name, _)| *name == wanted).map(|(_, value)| value)
        };
        let selected = self.responder.registries.select(&name, value("datacenter"));
        let (registries, name) = selected.map_err(wrong)?;
        let instances = match value("all") {
            None | Some("false" | "0") => list_served(&registries, &name),
            Some(_) => list_all(&registries, &name),
        };
        if registries[0].revision == 0 && instances.is_empty() {
            return Err((StatusCode::SERVICE_UNAVAILABLE, UNREAD.into()));
        }
        Ok(instances)
    }

    fn health(&self) -> Response<Full<Bytes>> {
        let registries = self.responder.registries.read();
        let is_well = registries.iter().any(|it| it.revision > 0);
        let state = |registry: &Registry| {
            json!({
                "connected": registry.is_current,
                "preserving": registry.preserved_count() > 0,
                "revision": registry.revision,
            })
        };
        let mut text = state(&registries[0]);
        text["health"] = is_well.to_string().into();
        for registry in &registries {
            registry.datacenter.as_deref().inspect(|it| text["datacenters"][it] = state(registry));
        }
        let status = if is_well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        page(status, JSON, text.to_string())
    }

    fn metrics(&self) -> String {
        let Responder { registries, answers, limited, .. } = &*self.responder;
        let (registries, mut text) = (registries.read(), String::new());
        let mut add = |name: &str, help: &str, values: &[(String, u64)]| {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            let name = format!("quorate_discover_{name}");
            // Writing to a string cannot fail.
            let _ = writeln!(text, "# HELP {name} {help}.\n# TYPE {name} {kind}");
            text.extend(values.iter().map(|(labels, value)| format!("{name}{labels} {value}\n")));
        };
        for (name, help, value) in GAUGES {
            let labels =
                |it: &Registry| it.datacenter.as_ref().map(|it| format!("{{datacenter=\"{it}\"}}"));
            let values = registries.iter().map(|it| (labels(it).unwrap_or_default(), value(it)));
            add(name, help, &values.collect::<Vec<_>>());
        }
        let panics = [(String::new(), quorate_io_tokio::panics())];
        add("panics_total", "Threads and tasks that have panicked", &panics);
        let limited = [(String::new(), limited.load(Ordering::Relaxed))];
        add("dns_limited_total", "Queries above the rate limit", &limited);
        let answers = CODES.iter().zip(answers);
        let answers =
            answers.map(|(code, n)| (format!("{{code=\"{code}\"}}"), n.load(Ordering::Relaxed)));
        add("dns_answers_total", "DNS answers", &answers.collect::<Vec<_>>());
        text
    }
}

/// An instance as a target of Prometheus, whose names of labels have few characters.
fn target(listed: &ListedInstance) -> Value {
    let mut labels = json!({
        "__meta_quorate_service": listed.service(),
        "__meta_quorate_id": listed.instance.id(),
    });
    listed.datacenter.as_deref().inspect(|it| labels["__meta_quorate_datacenter"] = (*it).into());
    listed.is_served.inspect(|it| labels["__meta_quorate_served"] = it.to_string().into());
    for (name, value) in &listed.instance.labels {
        let name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
        labels[format!("__meta_quorate_label_{name}")] = value.as_str().into();
    }
    json!({ "targets": [listed.address.to_string()], "labels": labels })
}
