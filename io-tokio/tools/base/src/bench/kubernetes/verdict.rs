//! Says whether a cluster has held the load of its nodes.

use std::fmt;

use super::ClusterShape;
use crate::bench::Stats;

/// The limits of the 99th percentiles.
const WRITE_MILLIS_MAX: f64 = 100.0;
const LAG_MILLIS_MAX: f64 = 1_000.0;
/// The share of the writes that must have been done.
const DONE_MIN: f64 = 0.98;

/// An error which means that the cluster is wrong, and not only slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::bench) enum Violation {
    LostWrite,
    EventOutOfOrder,
    MissedEvent,
}

impl Violation {
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::LostWrite => "an acknowledged write is lost, or another client changed its key",
            Self::EventOutOfOrder => "a watcher got an event twice or out of order",
            Self::MissedEvent => "a watcher was not sent the event of an acknowledged write",
        }
    }
}

/// The result of a run, in a line.
pub(in crate::bench) struct Verdict {
    shape: ClusterShape,
    rate: f64,
    write_millis: f64,
    lag_millis: f64,
    errors: u64,
    /// The guarantee that the cluster broke, if any.
    pub(in crate::bench) violation: Option<Violation>,
}

impl Verdict {
    pub(super) fn of(
        shape: ClusterShape,
        tracks: &[Stats],
        seconds: f64,
        violation: Option<Violation>,
    ) -> Self {
        Self {
            shape,
            rate: tracks[0].ops() as f64 / seconds,
            write_millis: tracks[0].micros_at(0.99) / 1e3,
            lag_millis: tracks[1].micros_at(0.99) / 1e3,
            errors: tracks.iter().map(Stats::error_count).sum(),
            violation,
        }
    }

    pub(super) fn holds(&self) -> bool {
        self.errors == 0
            && self.violation.is_none()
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
            violation.map_or("nothing lost or out of order", Violation::text),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SHAPE: ClusterShape =
        ClusterShape { nodes: 1_000, pods_per_node: 9, compact_interval: Duration::ZERO };

    fn tracks(writes: u64, millis: [u64; 2]) -> [Stats; 2] {
        millis.map(|millis| {
            let mut stats = Stats::default();
            (0..writes).for_each(|_| stats.succeed(Duration::from_millis(millis), Duration::ZERO));
            stats
        })
    }

    #[test]
    fn a_load_is_held_only_within_all_limits() {
        let holds = |tracks: [Stats; 2]| Verdict::of(SHAPE, &tracks, 1.0, None).holds();
        assert!(holds(tracks(120, [99, 990])));
        assert!(!holds(tracks(110, [1, 1])));
        assert!(!holds(tracks(120, [101, 1])));
        assert!(!holds(tracks(120, [1, 1_010])));
        let mut failing = tracks(120, [1, 1]);
        failing[1].fail_as("no leader", 1);
        assert!(!holds(failing));
    }

    #[test]
    fn a_violation_is_named_although_the_list_of_errors_is_full() {
        let violation = Violation::MissedEvent;
        let mut tracks = tracks(120, [1, 1]);
        (0..1_000).for_each(|number| tracks[1].fail_as(&format!("error {number}"), 1));
        tracks[1].fail_as(violation.text(), 1);
        assert!(!tracks[1].errors.contains_key(violation.text()));
        let verdict = Verdict::of(SHAPE, &tracks, 1.0, Some(violation));
        assert!(!verdict.holds());
        assert!(verdict.to_string().ends_with(violation.text()));
    }
}
