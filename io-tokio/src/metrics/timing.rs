//! Histograms of durations. Recording a value takes two atomic additions and no lock.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::{MetricType, TypedMetric};

/// The upper bounds of a histogram's buckets, in seconds.
#[derive(Clone, Copy, Debug)]
pub enum Scale {
    /// The first bound, and the number of bounds, each twice the one before.
    Doubling(f64, u32),
    /// The default bounds of the Go library for gRPC metrics.
    Calls,
}

impl Scale {
    fn bounds(self) -> Vec<f64> {
        match self {
            Self::Doubling(first, count) => {
                (0..count).map(|place| first * f64::from(1_u32 << place)).collect()
            }
            Self::Calls => vec![0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0],
        }
    }
}

/// A histogram of durations. Clones share the values.
#[derive(Clone, Debug)]
pub struct Timing(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    bounds: Vec<f64>,
    /// One for each bound, and one for longer durations.
    buckets: Vec<AtomicU64>,
    nanos: AtomicU64,
}

impl Timing {
    /// Creates an empty histogram.
    pub fn new(scale: Scale) -> Self {
        let bounds = scale.bounds();
        let buckets = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Self(Arc::new(Inner { bounds, buckets, nanos: AtomicU64::new(0) }))
    }

    /// Records a duration.
    pub fn observe(&self, took: Duration) {
        let Inner { bounds, buckets, nanos } = &*self.0;
        let seconds = took.as_secs_f64();
        let place = bounds.partition_point(|bound| *bound < seconds);
        buckets[place].fetch_add(1, Ordering::Relaxed);
        nanos.fetch_add(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns the sum of all durations.
    pub fn sum(&self) -> Duration {
        Duration::from_nanos(self.0.nanos.load(Ordering::Relaxed))
    }

    /// Returns the number of durations.
    pub fn count(&self) -> u64 {
        self.0.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).sum()
    }

    /// Returns the upper bound of each bucket, and the number of durations above the previous bound
    /// and up to this one. Unlike in Prometheus's text format, the counts are not cumulative.
    pub(crate) fn buckets(&self) -> Vec<(f64, u64)> {
        let counts = self.0.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed));
        self.0.bounds.iter().copied().chain([f64::INFINITY]).zip(counts).collect()
    }
}

impl TypedMetric for Timing {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Timing {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let all = self.buckets();
        let count = all.iter().map(|(_, count)| count).sum();
        let sum = self.0.nanos.load(Ordering::Relaxed) as f64 / 1e9;
        encoder.encode_histogram::<Vec<(&str, &str)>>(sum, count, &all, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

/// The properties that all series of a metric share.
#[derive(Clone, Copy, Debug)]
pub(super) struct Descriptor {
    /// The metric's name.
    pub(super) name: &'static str,
    /// Its HELP text.
    pub(super) help: &'static str,
    /// A label with the same value in every series.
    pub(super) constant: Option<(&'static str, &'static str)>,
    /// The label that distinguishes the series; empty if there is only one kind.
    pub(super) label: &'static str,
    /// The values of that label.
    pub(super) kinds: &'static [&'static str],
    /// The buckets.
    pub(super) scale: Scale,
}

/// Histograms for a fixed set of kinds, each divided into successes and failures. A series appears
/// with its first value.
#[derive(Clone, Debug)]
pub(super) struct Timings {
    heading: Descriptor,
    /// The failures and the successes of each kind.
    each: Arc<[[Timing; 2]]>,
}

impl Timings {
    /// Creates empty histograms.
    pub(super) fn new(heading: Descriptor) -> Self {
        let pair = |_| [Timing::new(heading.scale), Timing::new(heading.scale)];
        Self { heading, each: heading.kinds.iter().map(pair).collect() }
    }

    /// Records a duration for the kind at that place in `kinds`.
    pub(super) fn observe(&self, kind: usize, is_success: bool, took: Duration) {
        if let Some(pair) = self.each.get(kind) {
            pair[usize::from(is_success)].observe(took);
        }
    }

    /// Adds up the [buckets](Timing::buckets) of these kinds, failures included.
    pub(super) fn buckets(&self, kinds: &[&str]) -> Vec<(f64, u64)> {
        let mut sums = Timing::new(self.heading.scale).buckets();
        let pairs = self.heading.kinds.iter().zip(self.each.iter());
        for timing in pairs.filter(|(kind, _)| kinds.contains(kind)).flat_map(|(_, pair)| pair) {
            for ((_, sum), (_, count)) in sums.iter_mut().zip(timing.buckets()) {
                *sum += count;
            }
        }
        sums
    }
}

impl Collector for Timings {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Descriptor { name, help, constant, label, kinds, .. } = self.heading;
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (kind, pair) in kinds.iter().zip(self.each.iter()) {
            for (success, timing) in ["false", "true"].into_iter().zip(pair) {
                if timing.count() > 0 {
                    let own = (!label.is_empty()).then_some((label, *kind));
                    let mut labels: Vec<(&str, &str)> =
                        constant.into_iter().chain(own).chain([("success", success)]).collect();
                    labels.sort_unstable();
                    timing.encode(family.encode_family(&labels)?)?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::encoding::text::encode_registry;
    use prometheus_client::registry::Registry;

    #[test]
    fn a_duration_counts_in_every_bucket_it_fits_into() {
        let timing = Timing::new(Scale::Doubling(0.001, 3));
        for micros in [0, 1_000, 1_001, 4_000, 4_001] {
            timing.observe(Duration::from_micros(micros));
        }
        let mut registry = Registry::default();
        registry.register("t", "T", timing);
        let mut text = String::new();
        // Writing to a `String` cannot fail.
        encode_registry(&mut text, &registry).expect("a string takes all");
        let lines: Vec<&str> = text.lines().filter(|line| line.starts_with("t_")).collect();
        let expected = [
            "t_sum 0.010002",
            "t_count 5",
            "t_bucket{le=\"0.001\"} 2",
            "t_bucket{le=\"0.002\"} 3",
            "t_bucket{le=\"0.004\"} 4",
            "t_bucket{le=\"+Inf\"} 5",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn buckets_of_the_named_kinds_are_added_up() {
        let timings = Timings::new(Descriptor {
            name: "t",
            help: "T",
            constant: None,
            label: "op",
            kinds: &["Put", "Range", "Txn"],
            scale: Scale::Doubling(1.0, 2),
        });
        for (kind, is_success, seconds) in [(0, true, 1), (1, true, 2), (2, true, 1), (2, false, 3)]
        {
            timings.observe(kind, is_success, Duration::from_secs(seconds));
        }
        assert_eq!(timings.buckets(&["Put", "Txn"]), [(1.0, 2), (2.0, 0), (f64::INFINITY, 1)]);
    }

    #[test]
    fn a_series_appears_with_its_first_value() {
        let timings = Timings::new(Descriptor {
            name: "t",
            help: "T",
            constant: Some(("version", "v3")),
            label: "op",
            kinds: &["Put", "Txn"],
            scale: Scale::Doubling(1.0, 1),
        });
        timings.observe(1, true, Duration::ZERO);
        let mut registry = Registry::default();
        registry.register_collector(Box::new(timings));
        let mut text = String::new();
        // Writing to a `String` cannot fail.
        encode_registry(&mut text, &registry).expect("a string takes all");
        assert!(text.contains("t_count{op=\"Txn\",success=\"true\",version=\"v3\"} 1"), "{text}");
        assert!(!text.contains("Put"), "{text}");
    }
}
