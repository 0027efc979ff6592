//! The histogram of the TTLs of granted leases. The core counts them on every member.

use std::fmt;
use std::sync::Arc;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::TypedMetric;
use quorate_core::counters::LeaseTtls;

use crate::mutex::Mutex;

/// The histogram, as of the last request for the metrics. Clones share the values.
#[derive(Clone, Debug, Default)]
pub(super) struct LeaseTtlHistogram(Arc<Mutex<LeaseTtls>>);

impl LeaseTtlHistogram {
    /// Sets all values.
    pub(super) fn set(&self, ttls: LeaseTtls) {
        *self.0.lock() = ttls;
    }
}

impl TypedMetric for LeaseTtlHistogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for LeaseTtlHistogram {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let LeaseTtls { buckets, seconds } = *self.0.lock();
        let mut bound = 0.5;
        let mut all = buckets.map(|count| {
            bound *= 2.0;
            (bound, count)
        });
        if let Some((last, _)) = all.last_mut() {
            *last = f64::INFINITY;
        }
        let sum = seconds as f64;
        encoder.encode_histogram::<Vec<(&str, &str)>>(sum, buckets.iter().sum(), &all, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}
