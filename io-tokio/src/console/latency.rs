//! A member's latencies in an interval, from the histograms in its status before and after.

use serde_json::{Value, json};

const PERCENTILE: f64 = 0.99;

/// The 99th percentiles in seconds; `None` where nothing was measured.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Latency {
    writes: Option<f64>,
    reads: Option<f64>,
    syncs: Option<f64>,
}

impl Latency {
    /// Compares two statuses of one member. Those of older releases have no histograms.
    pub(super) fn between(before: &Value, now: &Value) -> Self {
        let of = |name| percentile(&growth(&before["durations"][name], &now["durations"][name])?);
        Self { writes: of("writes"), reads: of("reads"), syncs: of("syncs") }
    }

    pub(super) fn json(&self) -> Value {
        let rounded = |seconds: Option<f64>| seconds.map(|it| (it * 1e5).round() / 1e5);
        json!({
            "writes": rounded(self.writes),
            "reads": rounded(self.reads),
            "syncs": rounded(self.syncs),
        })
    }
}

struct Bucket {
    /// In seconds. The last bucket has none.
    bound: Option<f64>,
    count: u64,
}

/// Returns `None` if a count has fallen: the member has restarted.
fn growth(before: &Value, now: &Value) -> Option<Vec<Bucket>> {
    let grown = |(before, now): (&Value, &Value)| {
        let count = now[1].as_u64()?.checked_sub(before[1].as_u64()?)?;
        Some(Bucket { bound: now[0].as_f64(), count })
    };
    before.as_array()?.iter().zip(now.as_array()?).map(grown).collect()
}

/// Estimates as Prometheus' `histogram_quantile` does, so that dashboards show the same figure.
fn percentile(buckets: &[Bucket]) -> Option<f64> {
    let mut rank = PERCENTILE * buckets.iter().map(|it| it.count as f64).sum::<f64>();
    let mut lower = 0.0;
    for bucket in buckets {
        let upper = bucket.bound.unwrap_or(lower);
        let count = bucket.count as f64;
        if bucket.count > 0 && rank <= count {
            return Some(lower + (upper - lower) * rank / count);
        }
        lower = upper;
        rank -= count;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status([short, long, longer]: [u64; 3]) -> Value {
        json!({ "durations": { "syncs": [[1.0, short], [2.0, long], [null, longer]] } })
    }

    #[test]
    fn percentile_covers_only_the_interval() {
        for (counts, expected) in [([100, 0, 50], 0.99), ([98, 2, 50], 1.5), ([0, 0, 51], 2.0)] {
            let latency = Latency::between(&status([0, 0, 50]), &status(counts));
            assert_eq!(latency.json(), json!({ "writes": null, "reads": null, "syncs": expected }));
        }
    }

    #[test]
    fn idle_restarted_and_older_members_have_no_latency() {
        let busy = status([5, 5, 0]);
        let older = json!({ "syncs": 7 });
        for (before, now) in
            [(&busy, &busy), (&busy, &status([9, 1, 0])), (&older, &busy), (&busy, &older)]
        {
            assert_eq!(Latency::between(before, now), Latency::default(), "{before} {now}");
        }
    }
}
