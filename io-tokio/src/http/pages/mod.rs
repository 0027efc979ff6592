//! Routes HTTP requests to pages.
//!
//! Most pages are built from a *view*, an immutable snapshot of the applied state, or from its
//! *facts*, which are all of it but the keys.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use quorate_core::View;
use serde_json::{Value, json};

use super::checks::{Check, Health, Probe};
use super::cluster_flags::ClusterFlags;
use super::debug::{self, Debug};
use super::machine::MachinePages;
use super::member_status::member_status;
use crate::client::cluster_page;
use crate::driver::CoreHandle;
use crate::grpc::{FIGURES_PATH, figures_page, own_limits};
use crate::metrics::{self, Metrics};
use crate::status;
use crate::transport::peers::member_page::member_list;
use crate::transport::peers::{
    APPLIED, HISTORY, PROBING, SharedLifecycle, encode_history, probing_answer, profiles,
    show_identity,
};
use crate::version;

/// The port on which a page is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Surface {
    /// The client port.
    Client,
    /// A metrics listener.
    Metrics,
    /// The peer port.
    Peer,
}

/// The pages of one port.
#[derive(Clone)]
pub struct Pages {
    surface: Surface,
    core: CoreHandle,
    metrics: Arc<Metrics>,
    has_profiles: bool,
    /// The page at [`ClusterFlags::PATH`].
    cluster_flags: Arc<str>,
    lifecycle: Option<Arc<SharedLifecycle>>,
    machine: Option<Arc<MachinePages>>,
}

pub(super) type Page = Response<Full<Bytes>>;

/// The path of a member's status, which other members request.
pub(crate) const MEMBER_STATUS: &str = "/vitals";

pub(super) const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
pub(super) const JSON: HeaderValue = HeaderValue::from_static("application/json");

impl Pages {
    /// Creates the pages of that port.
    pub fn new(surface: Surface, core: CoreHandle, metrics: Arc<Metrics>) -> Self {
        Self {
            surface,
            core,
            metrics,
            has_profiles: false,
            cluster_flags: Arc::default(),
            lifecycle: None,
            machine: None,
        }
        .with_cluster_flags(ClusterFlags::default())
    }

    /// Enables or disables profiles.
    pub fn with_profiles(self, has_profiles: bool) -> Self {
        Self { has_profiles, ..self }
    }

    /// Sets the flags that [`ClusterFlags::PATH`] shows.
    pub fn with_cluster_flags(self, cluster_flags: ClusterFlags) -> Self {
        Self { cluster_flags: json!(cluster_flags).to_string().into(), ..self }
    }

    /// Like `with_cluster_flags`, with all flags that `migrate` compares.
    pub(crate) fn with_flags_page(self, page: &Value) -> Self {
        Self { cluster_flags: page.to_string().into(), ..self }
    }

    /// Lets other machines ask the member who it is.
    pub(crate) fn with_lifecycle(self, lifecycle: Option<Arc<SharedLifecycle>>) -> Self {
        Self { lifecycle, ..self }
    }

    /// Adds the pages that need no leader.
    pub(crate) fn with_machine(self, machine: Option<Arc<MachinePages>>) -> Self {
        Self { machine, ..self }
    }

    /// Like [`answer`](Self::answer), also for the request that has a body.
    pub(crate) async fn answer_incoming(&self, request: Request<Incoming>) -> Page {
        if let Some(machine) = &self.machine
            && request.uri().path() == cluster_page::PATH
        {
            return machine.answer_command(self.surface, request.map(drop)).await;
        }
        match self.lifecycle.as_ref().filter(|_| request.uri().path() == profiles::PATH) {
            Some(lifecycle) => profiles::respond(request, lifecycle).await,
            None => self.answer(request).await,
        }
    }

    /// Answers a request.
    pub async fn answer<B>(&self, request: Request<B>) -> Page {
        let path = request.uri().path();
        let Some(kind) = self.find(path) else {
            return error_page(StatusCode::NOT_FOUND, "404 page not found");
        };
        if request.method() != Method::GET {
            let mut page = error_page(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
            page.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
            return page;
        }
        let query = Query::parse(request.uri().query().unwrap_or_default());
        if let Some(machine) = self.machine.as_ref().filter(|machine| !machine.is_serving())
            && kind.needs_leader(&query)
            && let Some(page) = machine.answer_probe(path).await
        {
            return page;
        }
        match kind {
            PageKind::Health => self.health(&query).await,
            PageKind::Checks(checks) => self.checked(path, checks, &query).await,
            PageKind::Metrics => {
                let kind = HeaderValue::from_static(metrics::CONTENT_TYPE);
                self.page_of_view(kind, |view| self.metrics.page(view, own_limits(&self.core)))
                    .await
            }
            PageKind::Version => page(StatusCode::OK, JSON, versions(&self.core)),
            PageKind::ClusterFlags => page(StatusCode::OK, JSON, self.cluster_flags.to_string()),
            PageKind::Members => {
                // The facts are read first, so that the list of members is at least as new as the
                // headers.
                let facts = self.core.newest_facts();
                let mut page = members(&self.core);
                page.headers_mut().insert(HISTORY, encode_history(facts.history));
                page.headers_mut().insert(APPLIED, facts.applied.get().into());
                if let Some(lifecycle) = &self.lifecycle {
                    show_identity(lifecycle, page.headers_mut());
                }
                page
            }
            PageKind::Probing => page(StatusCode::OK, TEXT, probing_answer()),
            PageKind::Debug(debug) => {
                let query = request.uri().query().unwrap_or_default();
                debug::answer(debug, query, &self.core.newest_facts()).await
            }
            PageKind::Figures => {
                let query = request.uri().query().unwrap_or_default();
                match figures_page(&self.core, &self.metrics, query).await {
                    Some(figures) => Response::new(Full::from(figures)),
                    None => error_page(StatusCode::MISDIRECTED_REQUEST, "this is another member"),
                }
            }
            PageKind::MemberStatus => {
                self.page_of_view(JSON, |view| member_status(view, &self.metrics).to_string()).await
            }
        }
    }

    /// Builds a page from the newest view.
    async fn page_of_view(&self, kind: HeaderValue, render: impl FnOnce(&View) -> String) -> Page {
        match self.core.view().await {
            Ok(view) => page(StatusCode::OK, kind, render(&view)),
            Err(refusal) => {
                error_page(StatusCode::SERVICE_UNAVAILABLE, status::code_and_text(refusal).1)
            }
        }
    }

    fn find(&self, path: &str) -> Option<PageKind> {
        let debug = || debug::find(path, self.has_profiles).map(PageKind::Debug);
        find(self.surface, path).or_else(|| debug().filter(|_| self.surface == Surface::Client))
    }

    async fn checked(&self, path: &str, checks: &[Check], query: &Query) -> Page {
        let kind = if path.starts_with("/livez") { "livez" } else { "readyz" };
        let note = |name: &str, is_good| self.metrics.note_check(kind, name, is_good);
        checked(&self.core, checks, query, &note).await
    }

    async fn health(&self, query: &Query) -> Page {
        let (page, is_good) = health(&self.core, query).await;
        let counter = match is_good {
            true => &self.metrics.health_successes,
            false => &self.metrics.health_failures,
        };
        counter.add(1);
        page
    }
}

pub(super) enum PageKind {
    Health,
    Checks(&'static [Check]),
    Metrics,
    Version,
    ClusterFlags,
    Members,
    Probing,
    MemberStatus,
    Figures,
    Debug(Debug),
}

impl PageKind {
    fn needs_leader(&self, query: &Query) -> bool {
        let read = Check::LinearizableRead;
        match self {
            Self::Health => !query.is_serializable,
            Self::Checks(checks) => {
                checks.contains(&read) && !query.excluded.iter().any(|name| name == read.name())
            }
            _ => false,
        }
    }
}

pub(super) fn find(surface: Surface, path: &str) -> Option<PageKind> {
    let is_peer = surface == Surface::Peer;
    match path {
        "/version" if surface != Surface::Metrics => Some(PageKind::Version),
        ClusterFlags::PATH if surface == Surface::Client => Some(PageKind::ClusterFlags),
        "/members" if is_peer => Some(PageKind::Members),
        PROBING if is_peer => Some(PageKind::Probing),
        MEMBER_STATUS if is_peer => Some(PageKind::MemberStatus),
        FIGURES_PATH if is_peer => Some(PageKind::Figures),
        _ if is_peer => None,
        "/health" => Some(PageKind::Health),
        "/metrics" => Some(PageKind::Metrics),
        "/livez" => Some(PageKind::Checks(Check::LIVE)),
        "/readyz" => Some(PageKind::Checks(Check::READY)),
        _ => {
            let (checks, name) = match path.strip_prefix("/livez/") {
                Some(name) => (Check::LIVE, name),
                None => (Check::READY, path.strip_prefix("/readyz/")?),
            };
            let at = checks.iter().position(|check| check.name() == name)?;
            Some(PageKind::Checks(&checks[at..=at]))
        }
    }
}

/// The query string.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Query {
    excluded: Vec<String>,
    is_serializable: bool,
    is_verbose: bool,
}

impl Query {
    pub(super) fn parse(text: &str) -> Self {
        let mut query = Self::default();
        let mut serializable = None;
        for part in text.split('&') {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            match name {
                "exclude" if !value.is_empty() => query.excluded.push(value.to_owned()),
                "serializable" => {
                    serializable.get_or_insert(value == "true");
                }
                "verbose" => query.is_verbose = true,
                _ => {}
            }
        }
        query.is_serializable = serializable.unwrap_or(false);
        query
    }
}

pub(super) async fn health(probe: &impl Probe, query: &Query) -> (Page, bool) {
    let check = Health { excluded: query.excluded.clone(), is_serializable: query.is_serializable };
    let found = check.run(probe).await;
    let reason = found.as_ref().err().map_or("", String::as_str);
    // The order of the two fields is etcd's.
    let body = format!(r#"{{"health":"{}","reason":{}}}"#, found.is_ok(), Value::from(reason));
    match found {
        Ok(()) => (page(StatusCode::OK, TEXT, body), true),
        Err(_) => {
            tracing::warn!(output = body, "status-code" = 503, "/health error");
            (error_page(StatusCode::SERVICE_UNAVAILABLE, &body), false)
        }
    }
}

/// Runs the checks, and reports each result to `note`.
pub(super) async fn checked(
    probe: &impl Probe,
    checks: &[Check],
    query: &Query,
    note: &(dyn Fn(&str, bool) + Sync),
) -> Page {
    let mut lines = String::new();
    let mut is_good = true;
    for check in checks.iter().filter(|check| !query.excluded.iter().any(|n| n == check.name())) {
        let found = check.run(probe).await;
        note(check.name(), found.is_ok());
        match found {
            Ok(()) => lines.push_str(&format!("[+]{} ok\n", check.name())),
            Err(reason) => {
                is_good = false;
                lines.push_str(&format!("[-]{} failed: {reason}\n", check.name()));
            }
        }
    }
    if !is_good {
        return error_page(StatusCode::SERVICE_UNAVAILABLE, &lines);
    }
    let lines = if query.is_verbose { lines } else { String::new() };
    let mut page = page(StatusCode::OK, TEXT, lines + "ok\n");
    page.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    page
}

pub(super) fn versions(probe: &impl Probe) -> String {
    let facts = probe.facts();
    let (cluster, storage) = match &*facts.cluster_version {
        "" => ("not_decided", "unknown"),
        decided => (decided, version::of_storage(&facts)),
    };
    format!(
        r#"{{"etcdserver":"{}","etcdcluster":"{cluster}","storage":"{storage}","quorate":"{}"}}"#,
        version::ETCD,
        version::QUORATE
    )
}

pub(super) fn members(probe: &impl Probe) -> Page {
    let facts = probe.facts();
    let mut page = page(StatusCode::OK, JSON, member_list(&facts).to_string() + "\n");
    if let Ok(cluster) = HeaderValue::from_str(&facts.cluster.to_string()) {
        page.headers_mut().insert("x-etcd-cluster-id", cluster);
    }
    page
}

pub(super) fn page(code: StatusCode, kind: HeaderValue, body: String) -> Page {
    let mut page = Response::new(Full::new(Bytes::from(body)));
    *page.status_mut() = code;
    page.headers_mut().insert(CONTENT_TYPE, kind);
    page
}

/// An error page: plain text and a line break.
pub(super) fn error_page(code: StatusCode, text: &str) -> Page {
    let mut page = page(code, TEXT, format!("{text}\n"));
    page.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    page
}

#[cfg(test)]
mod tests;
