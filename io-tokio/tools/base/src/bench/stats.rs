//! Statistics of operations: a latency histogram, errors by kind, and a time series. Their size
//! does not depend on the number of operations.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use tonic::Status;

use super::time_series::TimeSeries;
use crate::client::format_status;

/// Highest latency that the histogram distinguishes.
const LATENCY_NANOS_MAX: u64 = 600_000_000_000;
/// Lowest latency that the histogram distinguishes.
const LATENCY_NANOS_MIN: u64 = 1_000;
/// Significant digits of a latency.
const DIGITS: u8 = 3;
/// Most kinds of errors; further ones are counted together.
const ERROR_KINDS_MAX: usize = 32;
/// Name of those further kinds.
const FURTHER_KINDS: &str = "(further kinds)";

/// Statistics of one kind of operation, from one thread or merged.
#[derive(Clone, Debug)]
pub struct Stats {
    /// Latencies of successful operations, in nanoseconds.
    pub latency_nanos: Histogram<u64>,
    /// Number of failures by error message.
    pub errors: BTreeMap<String, u64>,
    /// Successful operations over time.
    pub(super) series: TimeSeries,
}

impl Default for Stats {
    fn default() -> Self {
        let latency_nanos =
            Histogram::new_with_bounds(LATENCY_NANOS_MIN, LATENCY_NANOS_MAX, DIGITS)
                .expect("constant bounds that hdrhistogram accepts");
        Self { latency_nanos, errors: BTreeMap::new(), series: TimeSeries::default() }
    }
}

impl Stats {
    /// Counts a success.
    pub fn succeed(&mut self, latency: Duration, since_begin: Duration) {
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.latency_nanos.saturating_record(nanos);
        self.series.note(since_begin, latency);
    }

    /// Counts a failure.
    pub fn fail(&mut self, status: &Status) {
        self.fail_as(&format_status(status), 1);
    }

    /// Counts failures of one kind.
    pub(crate) fn fail_as(&mut self, kind: &str, count: u64) {
        let is_known = self.errors.contains_key(kind) || self.errors.len() < ERROR_KINDS_MAX;
        let kind = if is_known { kind } else { FURTHER_KINDS };
        *self.errors.entry(kind.to_owned()).or_default() += count;
    }

    /// Merges several statistics.
    pub fn merge(all_stats: impl IntoIterator<Item = Self>) -> Self {
        let mut sum = Self::default();
        for stats in all_stats {
            sum.latency_nanos.add(&stats.latency_nanos).expect("all histograms have equal bounds");
            stats.errors.iter().for_each(|(kind, count)| sum.fail_as(kind, *count));
            sum.series.add(stats.series);
        }
        sum
    }

    /// The number of successes.
    pub fn ops(&self) -> u64 {
        self.latency_nanos.len()
    }

    /// The number of failures.
    pub fn error_count(&self) -> u64 {
        self.errors.values().sum()
    }

    /// The latency at a quantile, in microseconds.
    pub fn micros_at(&self, quantile: f64) -> f64 {
        self.latency_nanos.value_at_quantile(quantile) as f64 / 1e3
    }

    /// The longest latency, which the time series has exactly.
    pub(crate) fn slowest(&self) -> Duration {
        Duration::from_nanos(self.series.spans().map(|span| span.most_nanos).max().unwrap_or(0))
    }

    /// Checks that there are no failures.
    ///
    /// # Errors
    /// Operations have failed; the error is the most frequent one.
    pub fn check(&self) -> Result<(), String> {
        match self.errors.iter().max_by_key(|(_, count)| **count) {
            None => Ok(()),
            Some((kind, count)) => Err(format!("{kind} ({count} times)")),
        }
    }
}

/// Merges the statistics of threads, separately for each kind of operation.
pub(super) fn sum_tracks(tracks: usize, threads: Vec<Vec<Stats>>) -> Vec<Stats> {
    let mut sums = vec![Vec::new(); tracks];
    for thread in threads {
        sums.iter_mut().zip(thread).for_each(|(sum, stats)| sum.push(stats));
    }
    sums.into_iter().map(Stats::merge).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_stats_hold_every_operation() {
        let mut one = Stats::default();
        let mut other = Stats::default();
        for micros in 1..=98 {
            one.succeed(Duration::from_micros(micros), Duration::ZERO);
        }
        other.succeed(Duration::from_millis(50), Duration::from_secs(1));
        other.succeed(Duration::from_millis(60), Duration::from_secs(1));
        let sum = Stats::merge([one, other]);
        assert_eq!(sum.ops(), 100);
        assert_eq!(sum.micros_at(0.5).round(), 50.0);
        assert!((49_900.0..=50_100.0).contains(&sum.micros_at(0.99)));
        assert!((59_900.0..=60_100.0).contains(&sum.micros_at(1.0)));
        let counts: Vec<u64> = sum.series.spans().map(|span| span.count).collect();
        assert_eq!(counts, [98, 2]);
    }

    #[test]
    fn errors_are_counted_by_kind_and_kinds_are_bounded() {
        let mut stats = Stats::default();
        stats.fail(&Status::unavailable("etcdserver: no leader"));
        stats.fail(&Status::unavailable("etcdserver: no leader"));
        stats.fail(&Status::internal("odd"));
        assert_eq!(stats.errors["etcdserver: no leader"], 2);
        assert_eq!(stats.errors["rpc error: code = Internal desc = odd"], 1);
        assert_eq!(stats.check().unwrap_err(), "etcdserver: no leader (2 times)");
        (0..100).for_each(|number| stats.fail(&Status::internal(format!("{number}"))));
        assert_eq!(stats.errors.len(), ERROR_KINDS_MAX + 1);
        assert_eq!(stats.error_count(), 103);
        assert_eq!(stats.errors[FURTHER_KINDS], 70);
    }
}
