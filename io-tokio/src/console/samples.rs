//! Keeps the cluster's activity of the last hour, so that the charts are filled when a page opens.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::{Map, Value, json};
use tokio::sync::Mutex;

use super::MemberPoll;
use super::latency::Latency;
use crate::grpc::Services;

const INTERVAL: Duration = Duration::from_secs(5);
/// An hour. The oldest sample gives way to a new one.
const SAMPLES_MAX: usize = 720;
/// A sample names so many limits, and leaves out the others.
const REFUSING_LIMITS_MAX: usize = 10;

/// The figures of the cluster at one moment.
struct ClusterFigures {
    at: Instant,
    /// A result of [`MemberPoll`].
    cluster: Value,
    /// The calls that each enforced limit has refused, by its name.
    refusals: BTreeMap<String, u64>,
}

impl ClusterFigures {
    async fn take(members: &MemberPoll, services: &Services) -> Self {
        let at = Instant::now();
        let (cluster, refusals) = tokio::join!(members.ask_all(), refusals(members, services));
        Self { at, cluster, refusals }
    }
}

async fn refusals(members: &MemberPoll, services: &Services) -> BTreeMap<String, u64> {
    // The list costs another request to each member.
    if !members.has_limits() {
        return BTreeMap::new();
    }
    let limits = services.usage().list_limits().await.limits.into_iter();
    let enforced = limits.filter_map(|status| {
        let limit = status.limit.filter(|limit| !limit.is_report_only)?;
        Some((limit.name, status.refusals))
    });
    enforced.collect()
}

/// The cluster's activity between two readings.
#[derive(Debug, Default, PartialEq)]
struct Sample {
    /// Per second, as are reads and events.
    writes: f64,
    reads: f64,
    events: f64,
    /// The size of the largest store.
    bytes: u64,
    /// By the member's ID.
    latencies: Vec<(String, Latency)>,
    /// Calls that limits refused, and that they made wait.
    refusals: u64,
    delays: u64,
    refusing_limits: Vec<String>,
}

impl Sample {
    /// All members apply the same writes, while each one serves its own reads and watches.
    fn between(before: &ClusterFigures, now: &ClusterFigures) -> Self {
        let mut sample = Self::default();
        let seconds = (now.at - before.at).as_secs_f64();
        for status in statuses(&now.cluster) {
            sample.bytes = sample.bytes.max(status["dbSizeInUse"].as_u64().unwrap_or(0));
            // A member that was down, or whose counters began anew, adds nothing.
            let earlier = statuses(&before.cluster).find(|it| it["member"] == status["member"]);
            let (Some(earlier), Some(id)) = (earlier, status["member"].as_str()) else { continue };
            let grown = |name: &str| {
                let counts = status[name].as_u64().zip(earlier[name].as_u64());
                counts.map_or(0, |(now, before)| now.saturating_sub(before))
            };
            sample.writes = sample.writes.max(grown("writes") as f64 / seconds);
            sample.reads += grown("reads") as f64 / seconds;
            sample.events += grown("sentEvents") as f64 / seconds;
            sample.refusals = sample.refusals.saturating_add(grown("limitRefusals"));
            sample.delays = sample.delays.saturating_add(grown("limitDelays"));
            sample.latencies.push((id.to_owned(), Latency::between(earlier, status)));
        }
        let has_refused =
            |name: &&String| now.refusals[*name] > *before.refusals.get(*name).unwrap_or(&0);
        let refusing = now.refusals.keys().filter(has_refused);
        sample.refusing_limits = refusing.take(REFUSING_LIMITS_MAX).cloned().collect();
        sample
    }
}

fn statuses(cluster: &Value) -> impl Iterator<Item = &Value> {
    cluster["members"].as_array().into_iter().flatten().filter_map(|member| member.get("vitals"))
}

/// The samples, oldest first.
#[derive(Default)]
pub(super) struct Samples(Mutex<VecDeque<(Instant, Sample)>>);

impl Samples {
    /// Takes samples until it is dropped.
    pub(super) async fn run(&self, members: &MemberPoll, services: &Services) {
        let mut before = ClusterFigures::take(members, services).await;
        loop {
            tokio::time::sleep_until((before.at + INTERVAL).into()).await;
            let now = ClusterFigures::take(members, services).await;
            self.push(now.at, Sample::between(&before, &now)).await;
            before = now;
        }
    }

    async fn push(&self, at: Instant, sample: Sample) {
        let mut samples = self.0.lock().await;
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((at, sample));
    }

    /// Gives each sample's age in seconds, since the browser's clock may differ. Only root may
    /// know the names of limits.
    pub(super) async fn json(&self, is_root: bool) -> Bytes {
        let rounded = |value: f64| (value * 10.0).round() / 10.0;
        let samples = self.0.lock().await;
        let list = samples.iter().map(|(at, sample)| {
            let latencies = sample.latencies.iter().map(|(id, it)| (id.clone(), it.json()));
            json!({
                "age": rounded(at.elapsed().as_secs_f64()),
                "writes": rounded(sample.writes),
                "reads": rounded(sample.reads),
                "events": rounded(sample.events),
                "bytes": sample.bytes,
                "latencies": latencies.collect::<Map<_, _>>(),
                "refusals": sample.refusals,
                "delays": sample.delays,
                "refusingLimits": if is_root { &sample.refusing_limits[..] } else { &[] },
            })
        });
        list.collect::<Value>().to_string().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str, count: u64) -> Value {
        json!({ "vitals": {
            "member": id, "writes": count, "reads": count, "sentEvents": 2 * count,
            "limitRefusals": 3 * count, "limitDelays": 4 * count, "dbSizeInUse": count,
        } })
    }

    fn reading(at: Instant, members: &[Value], refusals: &[(&str, u64)]) -> ClusterFigures {
        let refusals = refusals.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect();
        ClusterFigures { at, cluster: json!({ "members": members }), refusals }
    }

    #[test]
    fn rates_leave_out_members_that_restarted_or_were_down() {
        let before = [member("a", 10), member("b", 10), member("c", 50), json!({})];
        let now = [member("a", 20), member("b", 30), member("c", 5), member("d", 900)];
        let at = Instant::now();
        let sample =
            Sample::between(&reading(at, &before, &[]), &reading(at + INTERVAL, &now, &[]));
        let expected = Sample {
            writes: 4.0,
            reads: 6.0,
            events: 12.0,
            bytes: 900,
            latencies: ["a", "b", "c"].map(|id| (id.to_owned(), Latency::default())).into(),
            refusals: 90,
            delays: 120,
            refusing_limits: Vec::new(),
        };
        assert_eq!(sample, expected);
    }

    #[tokio::test]
    async fn limits_that_refused_in_the_interval_are_named_only_to_root() {
        let at = Instant::now();
        let before = reading(at, &[], &[("busy", 1), ("quiet", 7), ("replaced", 9)]);
        let counts = [("busy", 2), ("new", 1), ("quiet", 7), ("replaced", 0), ("unused", 0)];
        let samples = Samples::default();
        samples.push(at, Sample::between(&before, &reading(at + INTERVAL, &[], &counts))).await;
        for (is_root, names) in [(true, json!(["busy", "new"])), (false, json!([]))] {
            let list: Value = serde_json::from_slice(&samples.json(is_root).await).unwrap();
            assert_eq!(list[0]["refusingLimits"], names);
        }
    }

    #[tokio::test]
    async fn oldest_sample_is_dropped_at_the_limit() {
        let samples = Samples::default();
        for bytes in 0..=SAMPLES_MAX as u64 {
            samples.push(Instant::now(), Sample { bytes, ..Sample::default() }).await;
        }
        let kept = samples.0.into_inner();
        assert_eq!((kept.len(), kept[0].1.bytes), (SAMPLES_MAX, 1));
    }
}
