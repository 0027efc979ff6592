//! Durations of applied entries and of ranges, and the events for watchers.

use std::time::Duration;

use quorate_core::Request;

use super::timing::{Descriptor, Scale, Timings};
use super::{Count, RegistryBuilder, SlowestCalls};

/// Kinds of applied requests, with etcd's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    /// `Put`.
    Put,
    /// `DeleteRange`.
    DeleteRange,
    /// `Txn`.
    Txn,
    /// `Compaction`.
    Compaction,
    /// `LeaseGrant`.
    LeaseGrant,
    /// `LeaseRevoke`.
    LeaseRevoke,
    /// `Alarm`.
    Alarm,
}

const OPS: &[&str] =
    &["Put", "DeleteRange", "Txn", "Compaction", "LeaseGrant", "LeaseRevoke", "Alarm"];

impl Op {
    /// Returns the kind of a request; `None` if its durations are not measured.
    pub fn of(request: &Request) -> Option<Self> {
        Some(match request {
            Request::Put(_) => Self::Put,
            Request::DeleteRange(_) => Self::DeleteRange,
            Request::Txn(_) => Self::Txn,
            Request::Compact(_) => Self::Compaction,
            Request::LeaseGrant(_) => Self::LeaseGrant,
            Request::LeaseRevoke(_) => Self::LeaseRevoke,
            Request::Alarm(_) => Self::Alarm,
            _ => return None,
        })
    }
}

/// Metrics of the work for requests.
#[derive(Debug)]
pub struct Work {
    applied: Timings,
    ranges: Timings,
    /// Batches of entries that took longer to apply than `--warning-apply-duration`.
    pub slow_applies: Count,
    /// An event counts once for each watch that gets it.
    pub(crate) sent_events: Count,
    pub(crate) slowest: SlowestCalls,
}

impl Work {
    pub(super) fn new(on: &mut RegistryBuilder) -> Self {
        let applied = Timings::new(Descriptor {
            name: "etcd_server_apply_duration_seconds",
            help: "Time from the first entry of a batch to the answer of an entry in it",
            constant: Some(("version", "v3")),
            label: "op",
            kinds: OPS,
            scale: Scale::Doubling(0.0001, 20),
        });
        let ranges = Timings::new(Descriptor {
            name: "etcd_server_range_duration_seconds",
            help: "Duration of a range request",
            constant: None,
            label: "",
            kinds: &[""],
            scale: Scale::Doubling(0.0001, 20),
        });
        for timings in [&applied, &ranges] {
            on.0.register_collector(Box::new(timings.clone()));
        }
        let slowest = SlowestCalls::default();
        on.0.register_collector(Box::new(slowest.clone()));
        Self {
            applied,
            ranges,
            slowest,
            slow_applies: on.count(
                "etcd_server_slow_apply_total",
                "Batches that took longer to apply than --warning-apply-duration",
            ),
            sent_events: on.count("etcd_debugging_mvcc_events_total", "Events sent to watchers"),
        }
    }

    /// Records an applied entry. `took` is the time from the first entry of its batch to its
    /// answer.
    pub fn note_applied(&self, op: Op, is_success: bool, took: Duration) {
        self.applied.observe(op as usize, is_success, took);
    }

    /// Records the duration of a range.
    pub fn note_range(&self, is_success: bool, took: Duration) {
        self.ranges.observe(0, is_success, took);
    }
}
