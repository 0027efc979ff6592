//! The use of each limit at this member. A limit that is removed leaves no series behind.

use std::fmt;
use std::sync::Arc;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use quorate_proto::usage::{Limit, LimitStatus};

use super::{RegistryBuilder, to_gauge_value};
use crate::mutex::Mutex;

/// The figures as of the last request for the page. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct LimitMetrics(Arc<Mutex<Vec<LimitStatus>>>);

/// The values of one metric for a limit, each with the label of its bound if it needs one.
type Values = fn(&Limit, &LimitStatus) -> Vec<(Option<&'static str>, u64)>;

#[derive(Clone, Debug)]
struct Series {
    limits: LimitMetrics,
    kind: MetricType,
    values: Values,
}

impl LimitMetrics {
    pub(super) fn new(on: &mut RegistryBuilder) -> Self {
        let limits = Self::default();
        let mut put = |name, help, kind, values: Values| {
            on.put(name, help, Series { limits: limits.clone(), kind, values });
        };
        put("quorate_limit_allowed", "What a limit allows", MetricType::Gauge, allowed);
        put("quorate_limit_used", "Bytes, watches or leases that count", MetricType::Gauge, used);
        let mut count = |name, help, values| put(name, help, MetricType::Counter, values);
        count("quorate_limit_charged_calls_total", "Calls that a limit counted", |_, it| {
            vec![(None, it.calls)]
        });
        count("quorate_limit_charged_bytes_total", "Bytes that a limit counted", |_, it| {
            vec![(None, it.bytes)]
        });
        count("quorate_limit_delayed_calls_total", "Calls that waited for a limit", |limit, it| {
            vec![(None, if limit.is_report_only { 0 } else { it.delays })]
        });
        count("quorate_limit_refused_calls_total", "Calls that a limit refused", |limit, it| {
            vec![(None, if limit.is_report_only { 0 } else { it.refusals })]
        });
        count("quorate_limit_reported_calls_total", "Calls that a limit reported", |limit, it| {
            Vec::from_iter(limit.is_report_only.then_some((None, it.refusals + it.delays)))
        });
        limits
    }

    pub(super) fn set(&self, limits: Vec<LimitStatus>) {
        *self.0.lock() = limits;
    }
}

fn allowed(limit: &Limit, _: &LimitStatus) -> Vec<(Option<&'static str>, u64)> {
    let bounds = [
        ("stored_bytes", limit.stored_bytes),
        ("calls_per_second", limit.calls_per_second),
        ("bytes_per_second", limit.bytes_per_second),
        ("watches", limit.watches),
        ("leases", limit.leases),
    ];
    bounds.into_iter().filter_map(|(bound, most)| Some((Some(bound), most?))).collect()
}

fn used(limit: &Limit, status: &LimitStatus) -> Vec<(Option<&'static str>, u64)> {
    let bounds = [
        limit.stored_bytes.map(|_| (Some("stored_bytes"), status.stored_bytes)),
        limit.watches.map(|_| (Some("watches"), status.watches)),
        limit.leases.map(|_| (Some("leases"), status.leases)),
    ];
    bounds.into_iter().flatten().collect()
}

impl EncodeMetric for Series {
    /// A limit's name has no character that a label would have to escape.
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for status in self.limits.0.lock().iter() {
            let Some(limit) = &status.limit else { continue };
            for (bound, value) in (self.values)(limit, status) {
                let mut labels = vec![("limit", limit.name.as_str())];
                labels.extend(bound.map(|bound| ("bound", bound)));
                // The library would add a suffix to the name of a counter.
                encoder.encode_family(&labels)?.encode_gauge(&to_gauge_value(value))?;
            }
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        self.kind
    }
}
