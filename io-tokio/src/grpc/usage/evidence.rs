//! Rotates the usage figures, which are counted in time intervals called *slices*. Also logs the
//! top prefixes and clients when an alarm is raised or the store nears its quota. Later that
//! evidence is gone: the remedy for a full store removes the keys, and a restart forgets the
//! clients.

use std::cmp::Reverse;
use std::time::Duration;

use quorate_core::member::{Facts, Limits};
use quorate_core::usage::ROWS_MAX;
use quorate_proto::usage::{Client, ClientsRequest, Prefix, PrefixesRequest};
use tokio::time::sleep;
use tracing::{info, warn};

use super::{UsageService, limits};
use crate::accounts::SLICE;
use crate::units::show_bytes;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A store is nearly full from this share of its quota on, until it falls below
/// `RELIEVED_PERCENT`.
const NEARLY_FULL_PERCENT: u64 = 80;
const RELIEVED_PERCENT: u64 = 70;
const PREFIXES: u32 = 8;
const CLIENTS: usize = 5;

/// The conditions that hold now, and were logged when they began.
#[derive(Default)]
struct LoggedConditions {
    has_alarm: bool,
    is_nearly_full: bool,
}

impl LoggedConditions {
    /// Returns the description of a condition that has just begun, if any.
    fn update(&mut self, facts: &Facts, quota: u64) -> Option<&'static str> {
        let percent = facts.db_size_in_use.saturating_mul(100).checked_div(quota).unwrap_or(0);
        let threshold = if self.is_nearly_full { RELIEVED_PERCENT } else { NEARLY_FULL_PERCENT };
        let now =
            Self { has_alarm: !facts.alarms.is_empty(), is_nearly_full: percent >= threshold };
        let before = std::mem::replace(self, now);
        if self.has_alarm && !before.has_alarm {
            return Some("the cluster has an alarm");
        }
        (self.is_nearly_full && !before.is_nearly_full).then_some("the store nears its quota")
    }
}

impl UsageService {
    /// Runs as long as the member serves.
    pub(crate) async fn keep_evidence(&self) {
        tokio::join!(self.end_slices(), self.log_new_conditions(), self.log_limits());
    }

    async fn end_slices(&self) {
        let core = &self.context.core;
        loop {
            sleep(SLICE).await;
            core.accounts().log.end_slice();
            core.with_limiter(|limiter, facts| limiter.sweep(facts));
            let _turn = core.accounts().summing.lock().await;
            core.accounts().end_slice(core.now());
        }
    }

    async fn log_limits(&self) {
        let mut logged = Limits::default();
        loop {
            sleep(CHECK_INTERVAL).await;
            let facts = self.context.core.newest_facts();
            let limits = facts.limits();
            if limits.version() == logged.version() {
                continue;
            }
            for gone in logged.list().iter().filter(|it| !limits.list().contains(it)) {
                info!(limit = limits::describe(gone), "a limit is no longer in force");
            }
            for new in limits.list().iter().filter(|it| !logged.list().contains(it)) {
                info!(limit = limits::describe(new), "a limit is in force");
            }
            if limits.quota_bytes() != logged.quota_bytes() {
                let quota = show_bytes(self.context.metrics.quota_bytes(&facts));
                let replaces_flag = limits.quota_bytes().is_some();
                info!(quota, "replaces-flag" = replaces_flag, "`limit quota` has set the quota");
            }
            logged.clone_from(limits);
        }
    }

    async fn log_new_conditions(&self) {
        let mut logged = LoggedConditions::default();
        loop {
            sleep(CHECK_INTERVAL).await;
            let facts = self.context.core.newest_facts();
            let reason = logged.update(&facts, self.context.metrics.quota_bytes(&facts));
            if let Some(reason) = reason.filter(|_| !facts.is_fenced) {
                self.log_heaviest(reason).await;
            }
        }
    }

    async fn log_heaviest(&self, reason: &str) {
        let request = PrefixesRequest { rows_max: PREFIXES, ..PrefixesRequest::default() };
        let Ok(usage) = self.list_prefixes(request).await else { return };
        let request = ClientsRequest { rows_max: ROWS_MAX as u32, seconds: 0 };
        let mut clients = self.list_clients(request).await.clients;
        clients.sort_by_key(|client| Reverse(client.load.unwrap_or_default().written_bytes));
        let prefixes: Vec<_> = usage.rows.iter().map(describe_prefix).collect();
        let clients: Vec<_> = clients.iter().take(CLIENTS).map(describe_client).collect();
        warn!(
            size = show_bytes(usage.store_bytes),
            quota = show_bytes(usage.quota_bytes),
            prefixes = prefixes.join("; "),
            clients = clients.join("; "),
            "{reason}, and these prefixes and clients use the store most; see `quorate ctl usage` \
             and `quorate ctl clients`"
        );
    }
}

fn describe_prefix(row: &Prefix) -> String {
    let prefix = row.prefix.escape_ascii();
    let sizes = row.sizes.unwrap_or_default();
    let [live, history] = [sizes.live_bytes, sizes.history_bytes].map(show_bytes);
    format!("'{prefix}' keys={} live={live} history={history}", sizes.keys)
}

fn describe_client(client: &Client) -> String {
    let load = client.load.unwrap_or_default();
    let [user, agent] = [&client.user, &client.user_agent].map(|text| text.escape_debug());
    let prefix = client.prefixes.first().map_or(&[][..], |it| &it.prefix).escape_ascii();
    let address = &client.address;
    let written = show_bytes(load.written_bytes);
    format!("{address} user='{user}' agent='{agent}' written={written} prefix='{prefix}'")
}
