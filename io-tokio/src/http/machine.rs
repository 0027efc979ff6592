//! The pages that work without a leader, and even before this machine has opened a member. They say
//! what the machine waits for, and accept the command for a *recovery*, which makes this member the
//! only voter after a majority was lost.
//!
//! Invariants
//! - No page calls a machine ready or healthy for clients before it serves them.
//! - Once a member is open, its users and roles decide who may send a command.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use http::header::{CONTENT_TYPE, HeaderValue, ORIGIN};
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use prost::Message as _;
use quorate_core::lifecycle::recovery::Force;
use quorate_proto::etcdserverpb::quorate_cluster_server::QuorateCluster;
use quorate_proto::etcdserverpb::{QuorateClusterRequest, QuorateClusterStatus};
use serde_json::Value;
use tonic::{Code, Status};

use super::checks::Check;
use super::pages::{Page, PageKind, Surface, TEXT, error_page, find, page};
use crate::backup::{Addresses, BackupSettings};
use crate::client::cluster_page::{COMMAND, ON_METRICS_PORT, PROTOBUF};
use crate::grpc::{Recovery, ServiceContext, own_limits};
use crate::metrics::{self, Metrics};
use crate::mutex::Mutex;
use crate::transport::Dialer;
use crate::transport::peers::SharedLifecycle;

/// The progress of one run of a member.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    lifecycle: Mutex<Weak<SharedLifecycle>>,
    pub(crate) recovery: Recovery,
    /// Whether the machine of a removed member waits for space on its disk.
    pub(crate) needs_space: AtomicBool,
}

impl Progress {
    /// Lets the pages show the findings of this machine.
    pub(crate) fn show(&self, lifecycle: &Arc<SharedLifecycle>) {
        *self.lifecycle.lock() = Arc::downgrade(lifecycle);
    }
}

/// The pages of one run of a member.
pub(crate) struct MachinePages {
    pub(crate) name: String,
    /// Whether this run begins with a recovery.
    pub(crate) is_recovered: bool,
    pub(crate) backup: Option<BackupSettings>,
    pub(crate) addresses: Addresses,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) dialer: Dialer,
    pub(crate) progress: Arc<Progress>,
    /// Set when the member is open.
    pub(crate) context: OnceLock<ServiceContext>,
    pub(crate) is_serving: AtomicBool,
}

impl MachinePages {
    pub(super) fn is_serving(&self) -> bool {
        self.is_serving.load(Ordering::Acquire)
    }

    fn status(&self) -> QuorateClusterStatus {
        if let Some(lifecycle) = self.progress.lifecycle.lock().upgrade() {
            return lifecycle.status(&self.dialer);
        }
        let mut status = QuorateClusterStatus::default();
        status.leaderless_name.clone_from(&self.name);
        status.secret_fingerprints = self.dialer.secret_fingerprints();
        let awaited = match self.progress.needs_space.load(Ordering::Relaxed) {
            true => "has space for a new member: free or enlarge its disk",
            false => "has opened its data. If that lasts, stop any other process that uses it",
        };
        status.next = format!("waits until {} {awaited}", self.name);
        status
    }

    /// Answers a probe, or a request for the metrics, while clients are not served.
    pub(crate) async fn answer_probe(&self, path: &str) -> Option<Page> {
        let reason =
            || format!("this machine serves no client yet: the cluster {}", self.status().next);
        let failure = |text: String| error_page(StatusCode::SERVICE_UNAVAILABLE, &text);
        Some(match find(Surface::Metrics, path)? {
            PageKind::Checks([Check::Alive]) => page(StatusCode::OK, TEXT, "ok\n".to_owned()),
            PageKind::Checks(checks) => {
                let check = if let [only] = checks { *only } else { Check::LinearizableRead };
                failure(format!("[-]{} failed: {}\n", check.name(), reason()))
            }
            PageKind::Health => {
                let reason = Value::from(format!("RAFT NO LEADER: {}", reason()));
                failure(format!(r#"{{"health":"false","reason":{reason}}}"#))
            }
            PageKind::Metrics => {
                let text = match self.context.get() {
                    Some(context) => {
                        let view = context.core.view().await.ok()?;
                        self.metrics.page(&view, own_limits(&context.core))
                    }
                    None => self.metrics.text_without_member(),
                };
                page(StatusCode::OK, HeaderValue::from_static(metrics::CONTENT_TYPE), text)
            }
            _ => return None,
        })
    }

    /// Answers a request for the [cluster's page](crate::client::cluster_page).
    pub(crate) async fn answer_command(&self, surface: Surface, request: Request<()>) -> Page {
        let refusal = match self.execute(surface, request).await {
            Ok(status) => {
                let mut page = Response::new(Full::from(status.encode_to_vec()));
                page.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(PROTOBUF));
                return page;
            }
            Err(refusal) => refusal,
        };
        let code = match refusal.code() {
            Code::Aborted => StatusCode::CONFLICT,
            Code::FailedPrecondition | Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::FORBIDDEN,
        };
        error_page(code, refusal.message())
    }

    async fn execute(
        &self,
        surface: Surface,
        request: Request<()>,
    ) -> Result<QuorateClusterStatus, Status> {
        // A browser sends `Origin` with each POST, even after DNS rebinding. Refusing that header
        // keeps web pages from sending commands.
        if request.method() != Method::POST || request.headers().contains_key(ORIGIN) {
            return Err(Status::permission_denied("use `quorate ctl cluster` for this page"));
        }
        let command = request.headers().get(COMMAND).and_then(|value| value.to_str().ok());
        let command = command.unwrap_or_default().to_owned();
        let call = tonic::Request::from_http(request);
        let recovery = &self.progress.recovery;
        let answer = match (surface, command.as_str(), self.context.get()) {
            (Surface::Metrics, ..) => Err(Status::permission_denied(ON_METRICS_PORT)),
            (_, "status", None) => return Ok(self.status()),
            (_, _, None) => Err(Status::unavailable("this machine has not opened any data")),
            (Surface::Peer, _, Some(context)) => {
                context.handle_promise(&command)?;
                return Ok(QuorateClusterStatus::default());
            }
            (_, "status", Some(context)) => {
                let call = call.map(|()| QuorateClusterRequest::default());
                QuorateCluster::status(context, call).await
            }
            _ if self.is_recovered && !self.is_serving() => {
                Err(Status::unavailable("this member is recovered already, and about to lead"))
            }
            (_, command, Some(context)) => {
                let backup = self.backup.as_ref().map(|backup| (backup, &self.addresses));
                context.recover(call, force_of(command)?, recovery, backup).await
            }
        };
        answer.map(tonic::Response::into_inner)
    }
}

/// Reads a command for a recovery.
fn force_of(command: &str) -> Result<Force, Status> {
    match command {
        "recover" => Ok(Force::No),
        "recover-newest-by-force" => Ok(Force::OverSilence),
        "recover-by-force" => Ok(Force::OverNewerData),
        _ => Err(Status::invalid_argument("unknown command; use `quorate ctl cluster`")),
    }
}
