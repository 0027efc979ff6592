//! Puts a metric on the page under exactly the name that it is given.
//!
//! The library's own `register` panics at a counter whose name ends in `_total`, if it is built
//! with debug assertions. A program that embeds a member builds it so in its tests.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::registry::Metric;

#[derive(Debug)]
pub(super) struct NamedMetric {
    pub(super) name: String,
    pub(super) help: String,
    pub(super) metric: Box<dyn Metric>,
}

impl Collector for NamedMetric {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Self { name, help, metric } = self;
        // A family without members is left out, as in etcd.
        if metric.is_empty() {
            return Ok(());
        }
        metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
    }
}
