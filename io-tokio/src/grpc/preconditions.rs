//! Checks every call before its request is read: the cluster version must be known, this member
//! must serve that kind of call, and there must be a leader if the client requires one.

use std::sync::atomic::{AtomicBool, Ordering};

use http::HeaderName;
use quorate_core::error::Refusal;
use quorate_core::member::{Call, Facts};
use quorate_core::redirects::{LeaderNeed, Library};
use tonic::Status;

use super::ServiceContext;
use crate::metrics::CallKind;
use crate::status::status;

/// The API version that a client speaks.
pub(super) static CLIENT_API_VERSION: HeaderName = HeaderName::from_static("client-api-version");
/// `true` for clients that require a leader.
pub(super) static HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// Remembers that the cluster version is decided; that never changes back.
#[derive(Debug, Default)]
pub(super) struct Preconditions {
    is_capable: AtomicBool,
}

impl Preconditions {
    /// Whether a call may proceed. Counts it by its client's API version.
    pub(super) fn check<B>(
        &self,
        context: &ServiceContext,
        kind: CallKind,
        request: &http::Request<B>,
    ) -> Result<(), Refusal> {
        context.core.with_facts(|facts| self.check_by(facts, context, kind, request))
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
        facts.check_call(call_at(request.uri().path()))?;
        let version = headers.get(&CLIENT_API_VERSION).map(http::HeaderValue::as_bytes);
        let version = str::from_utf8(version.unwrap_or(b"unknown"))
            .map_err(|_| Refusal::InvalidClientApiVersion)?;
        context.metrics.clients.count(version, kind == CallKind::Unary);
        if requires_leader(headers) && !leader_need(request).is_met(facts) {
            return Err(Refusal::NoLeader);
        }
        Ok(())
    }
}

/// The call that has this path.
fn call_at(path: &str) -> Call {
    match path {
        "/etcdserverpb.Maintenance/Status"
        | "/etcdserverpb.QuorateCluster/Status"
        | "/quorateusage.QuorateUsage/LogLevel" => Call::Status,
        "/etcdserverpb.Maintenance/Snapshot" => Call::Snapshot,
        "/etcdserverpb.KV/Range" => Call::Range,
        "/etcdserverpb.Watch/Watch" => Call::Watch,
        "/etcdserverpb.Auth/Authenticate" => Call::Authenticate,
        "/etcdserverpb.Lease/LeaseTimeToLive" => Call::LeaseTimeToLive,
        _ => Call::Other,
    }
}

/// Whether a client wants its stream to end when there is no leader.
pub(super) fn requires_leader(headers: &http::HeaderMap) -> bool {
    headers.get(&HAS_LEADER).is_some_and(|value| value == "true")
}

pub(super) fn leader_need<B>(request: &http::Request<B>) -> LeaderNeed {
    match request.uri().path() {
        "/etcdserverpb.Lease/LeaseKeepAlive" => LeaderNeed::Renewals,
        _ => LeaderNeed::Entries,
    }
}

/// Resolves when the member has been without a leader for several checks.
pub(super) async fn leader_lost(
    context: ServiceContext,
    need: LeaderNeed,
    library: Library,
) -> Status {
    let (interval, checks_max) = need.checks(library, context.limits.election_timeout);
    let mut checks = 0;
    while checks < checks_max {
        tokio::time::sleep(interval).await;
        let is_led = context.core.with_facts(|facts| need.is_met(facts));
        checks = if is_led { 0 } else { checks + 1 };
    }
    status(Refusal::NoLeader)
}
