//! Lists and changes the limits that an operator sets on clients, and the cluster's quota.
//!
//! A *survey* collects the usage figures of all members. The *facts* are this member's newest
//! published status.

use std::time::Duration;

use quorate_core::error::Refusal;
use quorate_core::member::{Facts, StateInput};
use quorate_proto::usage::limits_request::Change;
use quorate_proto::usage::{Limit, LimitsResponse};
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::UsageService;
use super::quota::check_room;
use super::survey::{Survey, own_limits};
use crate::accounts::{merge_limits, shorten};
use crate::status::status;

/// A change that gets lost, or that another one overtakes, is proposed again after this time.
const RETRY: Duration = Duration::from_secs(1);
const CHANGE_MAX: Duration = Duration::from_secs(15);
/// Longest wait for the first count of a prefix, or for the size of the store.
const COUNTING_MAX: Duration = Duration::from_secs(1);
const COUNTING_POLL: Duration = Duration::from_millis(30);
/// A member's reported size in use lags behind its writes by about this time.
const SIZE_LAG: Duration = Duration::from_millis(250);

impl UsageService {
    pub(crate) async fn list_limits(&self) -> LimitsResponse {
        self.describe_limits(self.survey(1).await)
    }

    fn describe_limits(&self, Survey { figures, absent, .. }: Survey) -> LimitsResponse {
        let mut limits = own_limits(&self.context.core);
        figures.iter().skip(1).for_each(|other| merge_limits(&mut limits, &other.limits));
        let facts = self.context.core.newest_facts();
        LimitsResponse {
            limits,
            store_bytes: facts.db_size_in_use,
            quota_bytes: self.context.metrics.quota_bytes(&facts),
            is_quota_set: facts.limits().quota_bytes().is_some(),
            absent,
        }
    }

    /// `is_named` says whether the caller has a user or a certificate.
    pub(super) async fn change_limits(
        &self,
        change: &Change,
        is_named: bool,
        is_forced: bool,
    ) -> Result<LimitsResponse, Status> {
        let core = &self.context.core;
        let quota_to_check = match change {
            Change::QuotaBytes(bytes) if !is_forced => Some(*bytes),
            _ => None,
        };
        if quota_to_check.is_some() {
            self.wait_until_steady(SIZE_LAG, |facts| facts.db_size_in_use).await;
        }
        let survey = Survey::take(&self.context, 1).await;
        check_meant(&core.newest_facts(), change, is_named).map_err(Status::failed_precondition)?;
        if let Some(bytes) = quota_to_check {
            let current = core.with_facts(|facts| facts.limits().quota_bytes());
            let wanted = Some(bytes).filter(|bytes| *bytes > 0);
            check_room(&survey.stores, current, wanted).map_err(Status::failed_precondition)?;
        }
        let unaware = survey.absent.iter().filter(|it| it.lacks_limits);
        let unaware: Vec<_> = unaware.map(|it| it.name.clone()).collect();
        let changing = async {
            while let Some(next) = core.with_facts(|it| it.limits().changed(change, &unaware))? {
                let version = next.version();
                core.send_to_state(StateInput::Limits(Box::new(next)));
                let _ = timeout(RETRY, core.until(|it| it.limits().version() != version)).await;
            }
            Ok::<(), String>(())
        };
        let changed = timeout(CHANGE_MAX, changing).await.map_err(|_| status(Refusal::Timeout))?;
        changed.map_err(Status::failed_precondition)?;
        if let Change::Set(limit @ Limit { stored_bytes: Some(_), .. }) = change {
            self.wait_until_steady(COUNTING_POLL, |facts| facts.stored_bytes(limit.prefix())).await;
        }
        Ok(self.describe_limits(survey))
    }

    async fn wait_until_steady<T: Copy + PartialEq>(
        &self,
        interval: Duration,
        figure: impl Fn(&Facts) -> T,
    ) {
        let waiting = async {
            let mut before = None;
            while before.replace(self.context.core.with_facts(&figure)) != before {
                sleep(interval).await;
            }
        };
        let _ = timeout(COUNTING_MAX, waiting).await;
    }
}

/// Refuses a change that would have no effect, and so is probably a typing error.
fn check_meant(facts: &Facts, change: &Change, is_named: bool) -> Result<(), String> {
    let users = &facts.auth.auth_store;
    match change {
        Change::Remove(name) if facts.limits().list().iter().all(|it| it.name != *name) => {
            Err(format!("there is no limit {:?}; `limit list` shows them", shorten(name)))
        }
        Change::Set(Limit { user: Some(user), .. }) if users.is_enabled() => {
            let unknown = |_| format!("there is no user {:?}; see `user list`", shorten(user));
            users.roles_of(user).map(drop).map_err(unknown)
        }
        Change::Set(Limit { user: Some(_), .. }) if !is_named => {
            Err("without authentication or certificates, clients have no user: limit an address \
                 or a prefix, or call with a certificate"
                .to_owned())
        }
        _ => Ok(()),
    }
}

/// The name of a change and its details, for the audit log.
pub(super) fn describe_change(change: &Change) -> (&'static str, String) {
    match change {
        Change::Set(limit) => ("LimitSet", describe(limit)),
        Change::Remove(name) => ("LimitRemove", format!("name={name:?}")),
        Change::QuotaBytes(0) => ("LimitQuota", "default".to_owned()),
        Change::QuotaBytes(bytes) => ("LimitQuota", format!("bytes={bytes}")),
    }
}

pub(super) fn describe(limit: &Limit) -> String {
    let bound = |name, most: Option<u64>| most.map(|most| format!("{name}={most}"));
    let parts = [
        Some(format!("name={:?}", limit.name)),
        limit.user.as_ref().map(|user| format!("user={user:?}")),
        limit.address.as_ref().map(|address| format!("address={address:?}")),
        limit.prefix.as_ref().map(|prefix| format!("prefix=\"{}\"", prefix.escape_ascii())),
        bound("stored-bytes", limit.stored_bytes),
        bound("calls-per-second", limit.calls_per_second),
        bound("bytes-per-second", limit.bytes_per_second),
        bound("watches", limit.watches),
        bound("leases", limit.leases),
        limit.is_report_only.then(|| "report-only".to_owned()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}
