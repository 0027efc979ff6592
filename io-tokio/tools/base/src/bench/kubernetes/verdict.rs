//! Says whether a cluster has held the load of its nodes.

use std::fmt;

use super::{ClusterShape, DISORDER, LOST, MISSED};
use crate::bench::Stats;

/// The limits of the 99th percentiles.
const WRITE_MILLIS_MAX: f64 = 100.0;
const LAG_MILLIS_MAX: f64 = 1_000.0;
/// The share of the writes that must have been done.
const DONE_MIN: f64 = 0.98;

/// The result of a run, in a line.
pub(in crate::bench) struct Verdict {
    shape: ClusterShape,
    rate: f64,
    write_millis: f64,
    lag_millis: f64,
    errors: u64,
    /// The guarantee that the cluster broke, if any.
    pub(in crate::bench) violation: Option<&'static str>,
}

impl Verdict {
    pub(super) fn of(shape: ClusterShape, tracks: &[Stats], seconds: f64) -> Self {
        let mut errors = tracks.iter().flat_map(|stats| stats.errors.keys());
        let serious =
            |error: &String| [LOST, DISORDER, MISSED].into_iter().find(|it| error.contains(it));
        Self {
            shape,
            rate: tracks[0].ops() as f64 / seconds,
            write_millis: tracks[0].micros_at(0.99) / 1e3,
            lag_millis: tracks[1].micros_at(0.99) / 1e3,
            errors: tracks.iter().map(Stats::error_count).sum(),
            violation: errors.find_map(serious),
        }
    }

    pub(super) fn holds(&self) -> bool {
        self.errors == 0
            && self.rate >= DONE_MIN * self.shape.rate() as f64
            && self.write_millis < WRITE_MILLIS_MAX
            && self.lag_millis < LAG_MILLIS_MAX
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { shape, rate, write_millis, lag_millis, errors, violation } = self;
        write!(
            f,
            "{} nodes: {}. {rate:.0} of {} writes/s, write p99 {write_millis:.1} ms, watch lag p99 \
             {lag_millis:.1} ms, {errors} errors; {}",
            shape.nodes,
            if self.holds() { "held" } else { "not held" },
            shape.rate(),
            violation.unwrap_or("nothing lost or out of order"),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_load_is_held_only_within_all_limits() {
        let shape =
            ClusterShape { nodes: 1_000, pods_per_node: 9, compact_interval: Duration::ZERO };
        let verdict = |writes: u64, millis: [u64; 2], error: Option<&str>| {
            let mut tracks = millis.map(|millis| {
                let mut stats = Stats::default();
                (0..writes)
                    .for_each(|_| stats.succeed(Duration::from_millis(millis), Duration::ZERO));
                stats
            });
            error.inspect(|error| tracks[1].fail_as(error, 1));
            let verdict = Verdict::of(shape, &tracks, 1.0);
            (verdict.holds(), verdict.violation)
        };
        assert_eq!(verdict(120, [99, 990], None), (true, None));
        assert_eq!(verdict(110, [1, 1], None), (false, None));
        assert_eq!(verdict(120, [101, 1], None), (false, None));
        assert_eq!(verdict(120, [1, 1_010], None), (false, None));
        assert_eq!(verdict(120, [1, 1], Some("no leader")), (false, None));
        assert_eq!(verdict(120, [1, 1], Some(MISSED)), (false, Some(MISSED)));
    }
}
