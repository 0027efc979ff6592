//! Sums up what the slowest hundredth of the reads and of the writes has waited for.
//!
//! A threshold follows the 99th percentile. Each call above the threshold raises it by one step,
//! and each other call lowers it by a 99th of that step. So it settles where one call in a hundred
//! is above it.
//!
//! Invariants
//! - A fast call costs one load and one store, and no memory.
//! - The four waits of a call add up to its duration.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use super::to_gauge_value;

/// One step is the threshold divided by this number.
const STEP_PART: u64 = 32;
/// The threshold of a new member. It is low, because it rises 99 times as fast as it falls.
const FIRST_THRESHOLD_NANOS: u64 = 20_000;

const CAUSES: [&str; 4] = ["disk", "peer", "store", "queue"];

/// The waits of a call that are measured. The rest of its time was spent in queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Waits {
    /// For a sync of this member's log.
    pub(crate) disk: Duration,
    /// For the leader or a quorum, apart from the time for the disk.
    pub(crate) peer: Duration,
    /// For entries to be applied or keys to be read, also those of other calls.
    pub(crate) store: Duration,
}

impl Waits {
    pub(crate) fn add(&mut self, more: Self) {
        self.disk += more.disk;
        self.peer += more.peer;
        self.store += more.store;
    }

    /// Divides the duration of a call among all causes.
    pub(crate) fn divide(self, took: Duration) -> [(&'static str, Duration); 4] {
        let parts = [self.disk, self.peer, self.store, Duration::MAX];
        let mut rest = took;
        std::array::from_fn(|cause| {
            let part = parts[cause].min(rest);
            rest -= part;
            (CAUSES[cause], part)
        })
    }
}

/// The figures of reads and of writes. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct SlowestCalls {
    pub(crate) reads: Arc<Slowest>,
    pub(crate) writes: Arc<Slowest>,
}

/// The figures of one kind of calls.
#[derive(Debug)]
pub(crate) struct Slowest {
    threshold_nanos: AtomicU64,
    calls: AtomicU64,
    /// In the order of [`CAUSES`].
    wait_nanos: [AtomicU64; 4],
}

impl Default for Slowest {
    fn default() -> Self {
        Self {
            threshold_nanos: FIRST_THRESHOLD_NANOS.into(),
            calls: AtomicU64::default(),
            wait_nanos: Default::default(),
        }
    }
}

impl Slowest {
    /// Notes a call that has succeeded. Threads may undo each other's steps, which only delays the
    /// threshold.
    pub(crate) fn note(&self, took: Duration, waits: Waits) {
        let threshold = self.threshold_nanos.load(Ordering::Relaxed);
        let step = threshold / STEP_PART;
        if nanos(took) <= threshold {
            return self.threshold_nanos.store(threshold - step / 99, Ordering::Relaxed);
        }
        self.threshold_nanos.store(threshold + step, Ordering::Relaxed);
        self.calls.fetch_add(1, Ordering::Relaxed);
        for (sum, (_, wait)) in self.wait_nanos.iter().zip(waits.divide(took)) {
            sum.fetch_add(nanos(wait), Ordering::Relaxed);
        }
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn seconds(nanos: &AtomicU64) -> f64 {
    Duration::from_nanos(nanos.load(Ordering::Relaxed)).as_secs_f64()
}

impl Collector for SlowestCalls {
    /// Prints all values as gauges, since the library adds a suffix to counters.
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let kinds = [("read", &self.reads), ("write", &self.writes)];
        let mut family = encoder.encode_descriptor(
            "quorate_slowest_calls_threshold_seconds",
            "Duration above which a call is among the slowest hundredth",
            None,
            MetricType::Gauge,
        )?;
        for (kind, slowest) in kinds {
            let threshold = seconds(&slowest.threshold_nanos);
            family.encode_family(&[("call", kind)])?.encode_gauge(&threshold)?;
        }
        let mut family = encoder.encode_descriptor(
            "quorate_slowest_calls_total",
            "Calls that were among the slowest hundredth",
            None,
            MetricType::Counter,
        )?;
        for (kind, slowest) in kinds {
            let calls = to_gauge_value(slowest.calls.load(Ordering::Relaxed));
            family.encode_family(&[("call", kind)])?.encode_gauge(&calls)?;
        }
        let mut family = encoder.encode_descriptor(
            "quorate_slowest_calls_wait_seconds_total",
            "Time for which the slowest hundredth of the calls has waited, by cause",
            None,
            MetricType::Counter,
        )?;
        for (kind, slowest) in kinds {
            for (cause, sum) in CAUSES.into_iter().zip(&slowest.wait_nanos) {
                let labels = [("call", kind), ("cause", cause)];
                family.encode_family(&labels)?.encode_gauge(&seconds(sum))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn waits_add_up_to_the_duration() {
        let waits = Waits { disk: ms(5), peer: ms(3), store: ms(1) };
        let parts = |took| waits.divide(ms(took)).map(|(_, part)| part.as_millis());
        assert_eq!(parts(20), [5, 3, 1, 11]);
        assert_eq!(parts(6), [5, 1, 0, 0]);
    }

    #[test]
    fn threshold_follows_the_99th_percentile_up_and_down() {
        let slowest = Slowest::default();
        for unit_micros in [1, 100, 1] {
            // Durations of 1 to 1,000 units, each equally often.
            let run = || {
                for call in 0..50_000 {
                    let took = Duration::from_micros((call * 617 % 1_000 + 1) * unit_micros);
                    slowest.note(took, Waits::default());
                }
                slowest.calls.swap(0, Ordering::Relaxed)
            };
            run();
            assert!((450..550).contains(&run()), "{unit_micros}");
            let units = seconds(&slowest.threshold_nanos) * 1e6 / unit_micros as f64;
            assert!((950.0..1_040.0).contains(&units), "{units}");
        }
    }

    #[test]
    fn waits_of_fast_calls_are_left_out() {
        let slowest = Slowest { threshold_nanos: nanos(ms(5)).into(), ..Slowest::default() };
        slowest.note(ms(1), Waits { disk: ms(1), ..Waits::default() });
        slowest.note(ms(500), Waits { peer: ms(250), ..Waits::default() });
        assert_eq!(slowest.wait_nanos.each_ref().map(seconds), [0.0, 0.25, 0.0, 0.25]);
    }
}
