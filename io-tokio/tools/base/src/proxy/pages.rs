//! Pages that the proxy serves over HTTP.
//!
//! | Page | |
//! |---|---|
//! | `/metrics` | the metrics of a member |
//! | `/health` | whether a member answers a read |
//! | `/proxy/metrics` | the proxy's own metrics |
//! | `/proxy/health` | the same as `/health`: the proxy has no state of its own |
//!
//! See etcd v3.7.1 `server/proxy/grpcproxy/health.go`, `metrics.go`

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use quorate_io_tokio::client::internal::first_success;
use quorate_io_tokio::server::HttpResponder;
use quorate_proto::etcdserverpb::RangeRequest;
use serde_json::json;

use super::forward::Counts;
use super::members::Members;
use crate::client::{Refusal, format_status, plain, refusal_in};
use crate::command_line::page::{JSON, TEXT, page};

/// Timeout for a member's answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Largest metrics page of a member.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// The pages of a proxy.
pub(super) struct Pages {
    pub(super) members: Members,
    pub(super) counts: Arc<Counts>,
}

impl HttpResponder for Pages {
    async fn answer(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let path = request.uri().path();
        if !["/metrics", "/health", "/proxy/metrics", "/proxy/health"].contains(&path) {
            return page(StatusCode::NOT_FOUND, TEXT, "404 page not found\n");
        }
        if request.method() != Method::GET {
            return page(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n");
        }
        match path {
            "/metrics" => self.member_metrics().await,
            "/proxy/metrics" => page(StatusCode::OK, TEXT, self.own_metrics()),
            _ => self.health().await,
        }
    }
}

impl Pages {
    async fn member_metrics(&self) -> Response<Full<Bytes>> {
        let client = self.members.now();
        let fetch = |endpoint| client.connector().page(endpoint, "/metrics", PAGE_BYTES_MAX);
        let attempts = client.endpoints().map(|it| fetch(it).map(Result::ok).boxed()).collect();
        let fetched = first_success(attempts, ANSWER_MAX / 2);
        match tokio::time::timeout(ANSWER_MAX, fetched).await {
            Ok(Some(text)) => page(StatusCode::OK, TEXT, text),
            _ => page(StatusCode::INTERNAL_SERVER_ERROR, TEXT, "Internal server error\n"),
        }
    }

    fn own_metrics(&self) -> String {
        let rows = [
            ("forwarded", "forwarded to members", &self.counts.forwarded),
            ("failed", "that could not be forwarded", &self.counts.failed),
        ];
        let row = |(name, what, count): (&str, &str, &std::sync::atomic::AtomicU64)| {
            let count = count.load(Ordering::Relaxed);
            let name = format!("quorate_proxy_calls_{name}");
            format!("# HELP {name} Calls {what}.\n# TYPE {name} counter\n{name}_total {count}\n")
        };
        rows.into_iter().map(row).collect()
    }

    async fn read_key(&self) -> Result<(), tonic::Status> {
        let client = self.members.now();
        loop {
            let request = RangeRequest { key: "a".into(), ..RangeRequest::default() };
            let connection = client.line().await;
            match connection.kv().range(request).await {
                Err(status) if client.handle_failure(&connection, &status) => {}
                answer => return answer.map(drop),
            }
        }
    }

    async fn health(&self) -> Response<Full<Bytes>> {
        let reason = match tokio::time::timeout(ANSWER_MAX, self.read_key()).await {
            Err(_) => "GET ERROR:context deadline exceeded".to_owned(),
            // A refusal for lack of permission also needs a majority, so the cluster is healthy.
            Ok(Err(status)) if refusal_in(&status) != Some(Refusal::PermissionDenied) => {
                format!("GET ERROR:{}", format_status(&plain(status)))
            }
            _ => String::new(),
        };
        let is_well = reason.is_empty();
        let text = json!({ "health": is_well.to_string(), "reason": reason }).to_string();
        let status = if is_well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        page(status, JSON, text)
    }
}
