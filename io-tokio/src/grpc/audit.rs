//! Decides which calls the audit log records, and makes their lines.
//!
//! ```text
//! {"time":"2026-01-02T15:04:05.999999Z","user":"app","address":"10.0.0.7:51234","call":"Put",
//!  "keys":[{"access":"put","key":"/app/a"}],"revision":7,"result":"ok"}
//! ```
//!
//! Invariants
//! - A line has no value, password or hash: only keys and a call's own description come here.
//! - Text that clients choose is escaped and cut, so a line has less than 64 KiB.
//! - A call that the settings select gets its line even if it is refused, or if its caller leaves.

use std::net::SocketAddr;
use std::sync::Arc;

use quorate_core::ids::MemberId;
use quorate_core::usage::{Access, KeyAccess};
use quorate_proto::etcdserverpb as pb;
use serde::Serialize;
use tonic::{Request, Status};

use super::origin::Origin;
use super::{Answer, ServiceContext};
use crate::driver::CoreHandle;
use crate::logging::{AuditKeys, AuditLog, escape};

/// The outcome of a call that succeeded.
pub(super) struct CallSuccess {
    /// 0 if the answer has none.
    pub revision: i64,
    /// Whether the comparisons of a transaction held.
    pub succeeded: Option<bool>,
}

/// A call in progress. Its line is written when this is dropped.
pub(super) struct AuditGuard(Box<PendingLine>);

struct PendingLine {
    log: Arc<AuditLog>,
    line: Line,
    /// The call's accesses to keys below the audited prefixes.
    key_accesses: Vec<KeyAccess>,
    /// Whether the call is administration, which a flood of other calls must not hide.
    is_change: bool,
}

#[derive(Default, Serialize)]
struct Line {
    user: String,
    address: Option<SocketAddr>,
    call: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    detail: String,
    #[serde(flatten)]
    keys: AuditKeys,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    succeeded: Option<bool>,
    result: Outcome,
    #[serde(skip_serializing_if = "String::is_empty")]
    error: String,
}

#[derive(Default, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Ok,
    Error,
    #[default]
    Unknown,
}

impl ServiceContext {
    /// Whether there is an audit log.
    pub(super) fn has_audit(&self) -> bool {
        self.core.audit_log().is_some()
    }

    /// Begins the line of a call, if it touches keys below a chosen prefix.
    pub(super) fn audit_keys(
        &self,
        origin: &Origin,
        call: &'static str,
        key_accesses: &[KeyAccess],
    ) -> Option<AuditGuard> {
        let log = self.core.audit_log()?;
        let is_chosen = |key_access: &&KeyAccess| {
            let prefixes = match key_access.access {
                Access::Read => &log.settings.read_prefixes,
                Access::Put | Access::Delete => &log.settings.write_prefixes,
            };
            prefixes.iter().any(|prefix| key_access.overlaps(prefix))
        };
        let key_accesses: Vec<KeyAccess> = key_accesses.iter().filter(is_chosen).cloned().collect();
        if key_accesses.is_empty() {
            return None;
        }
        Some(AuditGuard(Box::new(PendingLine {
            key_accesses,
            ..PendingLine::new(log, origin, call, "")
        })))
    }

    /// Begins the line of an administrator's change.
    pub(super) fn audit_change(
        &self,
        origin: &Origin,
        call: &'static str,
        detail: impl FnOnce() -> String,
    ) -> Option<AuditGuard> {
        let pending = PendingLine::new(self.core.audit_log()?, origin, call, &detail());
        Some(AuditGuard(Box::new(PendingLine { is_change: true, ..pending })))
    }

    /// Begins the line of a revocation, if any writes are recorded: the lease may hold such keys.
    pub(super) fn audit_revoke(&self, origin: &Origin, lease: i64) -> Option<AuditGuard> {
        let log = self.core.audit_log().filter(|log| !log.settings.write_prefixes.is_empty())?;
        let detail = format!("lease {lease:016x}");
        Some(AuditGuard(Box::new(PendingLine::new(log, origin, "LeaseRevoke", &detail))))
    }

    /// Like `audit_change`, but also identifies the caller. The caller is identified before the
    /// change, because the change may invalidate the caller's token.
    pub(super) async fn audit_request<T>(
        &self,
        call: &'static str,
        request: &Request<T>,
        describe: impl FnOnce(&T) -> String,
    ) -> Option<AuditGuard> {
        if !self.has_audit() {
            return None;
        }
        let origin = self.origin(request.metadata(), request.extensions()).await;
        self.audit_change(&origin, call, || describe(request.get_ref()))
    }
}

/// Runs a call whose answer has no revision, and records its outcome.
pub(super) async fn record<T>(
    audited: Option<AuditGuard>,
    call: impl Future<Output = Answer<T>>,
) -> Answer<T> {
    record_with_revision(audited, call, |_| 0).await
}

/// Runs a call, and records its outcome.
pub(super) async fn record_with_revision<T>(
    audited: Option<AuditGuard>,
    call: impl Future<Output = Result<T, Status>>,
    revision: fn(&T) -> i64,
) -> Result<T, Status> {
    let answer = call.await;
    if let Some(audited) = audited {
        let done = |answer| CallSuccess { revision: revision(answer), succeeded: None };
        audited.end(answer.as_ref().map(done).map_err(Status::message));
    }
    answer
}

impl PendingLine {
    fn new(log: &Arc<AuditLog>, origin: &Origin, call: &'static str, detail: &str) -> Self {
        let user = escape(origin.user.as_bytes());
        let detail = escape(detail.as_bytes());
        let line = Line { user, address: origin.address, call, detail, ..Line::default() };
        Self { log: Arc::clone(log), line, key_accesses: Vec::new(), is_change: false }
    }
}

impl AuditGuard {
    /// Records the call with its outcome, or with the text of its error.
    pub(super) fn end(mut self, result: Result<CallSuccess, &str>) {
        let line = &mut self.0.line;
        match result {
            Ok(CallSuccess { revision, succeeded }) => {
                line.result = Outcome::Ok;
                line.revision = (revision != 0).then_some(revision);
                line.succeeded = succeeded;
            }
            Err(error) => {
                line.result = Outcome::Error;
                line.error = escape(error.as_bytes());
            }
        }
    }
}

impl Drop for AuditGuard {
    fn drop(&mut self) {
        let PendingLine { log, line, key_accesses, is_change } = &mut *self.0;
        if let Some(taken) = line.succeeded {
            key_accesses
                .retain(|key_access| key_access.branch.is_none_or(|branch| branch == taken));
            if key_accesses.is_empty() {
                return;
            }
        }
        // Comparisons come first in a transaction, and must not take the room of its writes.
        key_accesses.sort_by_key(|key_access| matches!(key_access.access, Access::Read));
        for key_access in key_accesses {
            let access = match key_access.access {
                Access::Read => "read",
                Access::Put => "put",
                Access::Delete => "delete",
            };
            line.keys.push(access, &key_access.key, &key_access.range_end);
        }
        log.push(line, *is_change && line.result == Outcome::Ok);
    }
}

/// Records how the members have changed, whoever asked for it: the autopilot makes no calls.
pub(crate) fn audit_members(core: &CoreHandle, old: &[pb::Member], new: &[pb::Member]) {
    let Some(log) = core.audit_log().filter(|_| !old.is_empty()) else { return };
    let describe = |member: &pb::Member| {
        let peer = describe_peer(member.is_learner, &member.peer_ur_ls);
        format!("member {}, {peer}", MemberId(member.id))
    };
    let push = |call, member| {
        let detail = escape(describe(member).as_bytes());
        log.push(&Line { call, detail, result: Outcome::Ok, ..Line::default() }, true);
    };
    for member in new {
        match old.iter().find(|before| before.id == member.id) {
            None => push("MemberAdded", member),
            Some(before) if describe(before) != describe(member) => push("MemberChanged", member),
            Some(_) => {}
        }
    }
    for member in old.iter().filter(|before| new.iter().all(|member| member.id != before.id)) {
        push("MemberRemoved", member);
    }
}

pub(super) fn describe_peer(is_learner: bool, urls: &[String]) -> String {
    format!("{} at {}", if is_learner { "learner" } else { "voter" }, describe_urls(urls))
}

/// Lists URLs without what comes before an `@`, which may be a password.
pub(super) fn describe_urls(urls: &[String]) -> String {
    let urls: Vec<&str> = urls.iter().filter_map(|url| url.rsplit('@').next()).collect();
    urls.join(" ")
}
