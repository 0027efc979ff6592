//! Metrics of the continuous backup.
//!
//! A *timeline* holds the objects of one cluster's history. A *base* is a full copy of the store,
//! and a *span* is a base with the changes that follow it without a gap.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::gauge::Gauge;
use quorate_core::backup::{Health, Status};
use serde_json::{Value, json};

use super::{Count, RegistryBuilder, to_gauge_value};

/// Metrics of the continuous backup. Those of the timeline are 0 except on the leader.
#[derive(Debug)]
pub(crate) struct Backup {
    enabled: Gauge,
    lag: Gauge<f64, AtomicU64>,
    backlog: Gauge,
    oldest_time: Gauge,
    oldest_revision: Gauge,
    newest_revision: Gauge,
    gaps: Gauge,
    faults: Gauge,
    objects: Gauge,
    base_time: Gauge,
    heartbeat_age: Gauge,
    predecessor_missing: Gauge,
    other_writer: Gauge,
    pub(crate) failures: Count,
}

impl Backup {
    pub(super) fn new(on: &mut RegistryBuilder) -> Self {
        Self {
            enabled: on
                .gauge("quorate_backup_enabled", "1 if this member has --backup-url, else 0"),
            lag: on.put(
                "quorate_backup_lag_seconds",
                "Age of the oldest change that this member has yet to make restorable",
                Gauge::default(),
            ),
            backlog: on.gauge("quorate_backup_backlog_bytes", "Changes that wait for the bucket"),
            oldest_time: on.gauge(
                "quorate_backup_oldest_timestamp_seconds",
                "Time from which on each state can be restored, in seconds since 1970",
            ),
            oldest_revision: on
                .gauge("quorate_backup_oldest_revision", "The revision at that time"),
            newest_revision: on.gauge(
                "quorate_backup_newest_revision",
                "The newest revision that can be restored",
            ),
            gaps: on.gauge("quorate_backup_gaps", "Gaps between the spans that can be restored"),
            faults: on.gauge("quorate_backup_faults", "Damaged or lost objects in the timeline"),
            objects: on.gauge("quorate_backup_objects", "Objects in the timeline"),
            base_time: on.gauge(
                "quorate_backup_base_timestamp_seconds",
                "Time at which the newest sound base was stored, in seconds since 1970",
            ),
            heartbeat_age: on.gauge(
                "quorate_backup_heartbeat_age_seconds",
                "Time since the bucket last took a heartbeat",
            ),
            predecessor_missing: on.gauge(
                "quorate_backup_predecessor_missing",
                "1 for an hour after this leader has not found the last leader's objects, else 0",
            ),
            other_writer: on.gauge(
                "quorate_backup_other_writer",
                "1 for an hour after another cluster has written to the bucket, else 0",
            ),
            failures: on
                .count("quorate_backup_failures_total", "Times that the backup began to fail"),
        }
    }

    pub(crate) fn set(&self, status: Status, health: Health) {
        let (oldest, newest) = status.span.unwrap_or_default();
        self.enabled.set(1);
        self.lag.set(status.lag.unwrap_or_default().as_secs_f64());
        self.backlog.set(to_gauge_value(status.backlog_bytes));
        self.oldest_time.set(to_gauge_value(oldest.time_ms / 1_000));
        self.oldest_revision.set(oldest.revision);
        self.newest_revision.set(newest.revision);
        self.gaps.set(to_gauge_value(status.gaps as u64));
        self.faults.set(to_gauge_value(health.faults as u64));
        self.objects.set(to_gauge_value(health.objects as u64));
        self.base_time.set(to_gauge_value(health.base_stored_ms / 1_000));
        self.heartbeat_age.set(to_gauge_value(health.heartbeat_age.as_secs()));
        self.predecessor_missing.set(health.is_predecessor_missing.into());
        self.other_writer.set(health.has_other_writer.into());
    }

    /// Returns lag, span and gaps for the console; `None` without a backup.
    pub(crate) fn json(&self) -> Option<Value> {
        (self.enabled.get() == 1).then(|| {
            json!({
                "lagSeconds": self.lag.get(),
                "oldestRevision": self.oldest_revision.get(),
                "newestRevision": self.newest_revision.get(),
                "gaps": self.gaps.get(),
            })
        })
    }
}
