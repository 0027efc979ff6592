//! Reports a run: as text in the layout of etcd's tool, as JSON and as SVG.

pub(super) mod json;
pub(super) mod picture;
pub(super) mod text;

use super::drive::Load;
use super::stats::Stats;
use super::target::Target;

/// Percentiles of the latency in a report.
const PERCENTILES: [f64; 8] = [10.0, 25.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.9];

/// The data of a report.
pub(super) struct Report<'a> {
    /// The command's name.
    pub(super) benchmark: &'a str,
    pub(super) target: &'a Target,
    pub(super) load: Load,
    /// Duration of the run.
    pub(super) seconds: f64,
    pub(super) is_interrupted: bool,
    /// Statistics by kind of operation.
    pub(super) tracks: Vec<(&'static str, Stats)>,
}

impl Report<'_> {
    /// Whether any operation succeeded.
    pub(super) fn has_succeeded(&self) -> bool {
        self.tracks.iter().any(|(_, stats)| stats.ops() > 0)
    }

    /// Operations per second.
    fn rate(&self, stats: &Stats) -> f64 {
        if self.seconds > 0.0 { stats.ops() as f64 / self.seconds } else { 0.0 }
    }
}

/// A histogram with equal steps from the lowest to the highest latency: the upper limit of each
/// step in seconds, and its number of operations.
fn steps(stats: &Stats, count: u32) -> Vec<(f64, u64)> {
    let fastest = stats.latency_nanos.min() as f64;
    let slowest = stats.latency_nanos.max() as f64;
    let limit = |step: u32| fastest + (slowest - fastest) * f64::from(step) / f64::from(count);
    let limits: Vec<f64> = (0..=count).map(limit).collect();
    let mut steps: Vec<(f64, u64)> = limits.iter().map(|nanos| (nanos / 1e9, 0)).collect();
    for recorded in stats.latency_nanos.iter_recorded() {
        let nanos = stats.latency_nanos.lowest_equivalent(recorded.value_iterated_to()) as f64;
        let at = limits.iter().position(|limit| nanos <= *limit).unwrap_or(limits.len() - 1);
        steps[at].1 += recorded.count_at_value();
    }
    steps
}

#[cfg(test)]
mod tests;
