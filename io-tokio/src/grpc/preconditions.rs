//! Checks every call before its request is read.

use std::sync::atomic::{AtomicBool, Ordering};

use http::HeaderName;
use quorate_core::error::Refusal;
use quorate_core::view::Facts;

use super::ServiceContext;
use crate::metrics::CallKind;

/// A stream that requires a leader ends after so many checks in a row without one.
const LEADERLESS_LOOKS_MAX: u32 = 3;

/// The API version that a client speaks.
static CLIENT_API_VERSION: HeaderName = HeaderName::from_static("client-api-version");
/// `true` for clients that require a leader.
static HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// Remembers that the cluster version is decided; that never changes back.
#[derive(Debug)]
pub(super) struct Preconditions {
    is_capable: AtomicBool,
    learner_serves_watches: bool,
}

impl Preconditions {
    pub(super) fn new(learner_serves_watches: bool) -> Self {
        Self { is_capable: AtomicBool::new(false), learner_serves_watches }
    }

    /// Whether a call may proceed. Counts it by its client's API version.
    pub(super) fn check<B>(
        &self,
        context: &ServiceContext,
        kind: CallKind,
        request: &http::Request<B>,
    ) -> Result<(), Refusal> {
        context.core.look(|facts| self.check_by(facts, context, kind, request))
    }

    fn check_by<B>(
        &self,
        facts: &Facts,
        context: &ServiceContext,
        kind: CallKind,
        request: &http::Request<B>,
    ) -> Result<(), Refusal> {
        let headers = request.headers();
        if !self.is_capable.load(Ordering::Relaxed) {
            if facts.cluster_version.is_empty() {
                return Err(Refusal::NotCapable);
            }
            self.is_capable.store(true, Ordering::Relaxed);
        }
        if facts.is_fenced && !is_served_when_fenced(request.uri().path()) {
            return Err(Refusal::Corrupt);
        }
        let path = request.uri().path();
        let is_opened = self.learner_serves_watches && is_needed_by_watchers(path);
        if is_learner(facts) && !is_served_by_learners(path) && !is_opened {
            return Err(Refusal::NotSupportedForLearner);
        }
        let version = headers.get(&CLIENT_API_VERSION).map(http::HeaderValue::as_bytes);
        let version = str::from_utf8(version.unwrap_or(b"unknown"))
            .map_err(|_| Refusal::InvalidClientApiVersion)?;
        context.metrics.clients.count(version, kind == CallKind::Unary);
        if requires_leader(headers) && !hears_leader(facts) {
            return Err(Refusal::NoLeader);
        }
        Ok(())
    }
}

/// Whether there is a leader whose commits reach this member.
fn hears_leader(facts: &Facts) -> bool {
    facts.role.leader.is_some() && !facts.is_paused
}

/// Whether this member is a learner, which serves few calls.
pub(super) fn is_learner(facts: &Facts) -> bool {
    facts.members.iter().any(|member| member.is_learner && member.id == facts.member.get())
}

/// A member with corrupt state only answers `Status`.
fn is_served_when_fenced(path: &str) -> bool {
    path == "/etcdserverpb.Maintenance/Status"
}

/// Learners serve only serializable ranges, which is checked when the range is read.
fn is_served_by_learners(path: &str) -> bool {
    matches!(
        path,
        "/etcdserverpb.Maintenance/Status"
            | "/etcdserverpb.Maintenance/Snapshot"
            | "/etcdserverpb.KV/Range"
    )
}

/// Watchers log in, and `quorate discover` asks whether a deleted key's lease has ended.
fn is_needed_by_watchers(path: &str) -> bool {
    matches!(
        path,
        "/etcdserverpb.Watch/Watch"
            | "/etcdserverpb.Auth/Authenticate"
            | "/etcdserverpb.Lease/LeaseTimeToLive"
    )
}

/// Whether a client wants its stream to end when there is no leader.
pub(super) fn requires_leader(headers: &http::HeaderMap) -> bool {
    headers.get(&HAS_LEADER).is_some_and(|value| value == "true")
}

/// Resolves when the member has been without a leader for several checks.
pub(super) async fn leader_lost(context: ServiceContext) {
    let mut looks = 0;
    while looks < LEADERLESS_LOOKS_MAX {
        tokio::time::sleep(context.limits.election_timeout).await;
        looks = if context.core.look(hears_leader) { 0 } else { looks + 1 };
    }
}
