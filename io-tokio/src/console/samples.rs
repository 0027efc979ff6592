//! The cluster's rates and size in the last hour, so that the charts are filled when a page opens.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::MemberPoll;

const INTERVAL: Duration = Duration::from_secs(5);
/// An hour. The oldest sample gives way to a new one.
const SAMPLES_MAX: usize = 720;

/// Rates per second since the previous sample, and the size of the largest store.
#[derive(Debug, Default, PartialEq)]
struct Sample {
    writes: f64,
    reads: f64,
    events: f64,
    bytes: u64,
}

impl Sample {
    /// Compares two results of [`MemberPoll`]. All members apply the same writes, while each one
    /// answers its own reads.
    fn between(before: &Value, now: &Value, time: Duration) -> Self {
        let mut sample = Self::default();
        for status in statuses(now) {
            let earlier = statuses(before).find(|it| it["member"] == status["member"]);
            // A member that was down, or whose counters began anew, adds nothing.
            let grown = |name: &str| status[name].as_u64()?.checked_sub(earlier?[name].as_u64()?);
            let rate = |name| grown(name).unwrap_or(0) as f64 / time.as_secs_f64();
            sample.writes = sample.writes.max(rate("writes"));
            sample.reads += rate("reads");
            sample.events = sample.events.max(rate("events"));
            sample.bytes = sample.bytes.max(status["dbSizeInUse"].as_u64().unwrap_or(0));
        }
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
    pub(super) async fn run(&self, members: &MemberPoll) {
        let mut last: Option<(Instant, Value)> = None;
        loop {
            let (at, now) = (Instant::now(), members.ask_all().await);
            if let Some((then, before)) = &last {
                self.push(at, Sample::between(before, &now, at - *then)).await;
            }
            last = Some((at, now));
            tokio::time::sleep_until((at + INTERVAL).into()).await;
        }
    }

    async fn push(&self, at: Instant, sample: Sample) {
        let mut samples = self.0.lock().await;
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((at, sample));
    }

    /// Gives each sample's age in seconds, since the browser's clock may differ.
    pub(super) async fn json(&self) -> Bytes {
        let rounded = |value: f64| (value * 10.0).round() / 10.0;
        let samples = self.0.lock().await;
        let list = samples.iter().map(|(at, sample)| {
            json!({
                "age": rounded(at.elapsed().as_secs_f64()),
                "writes": rounded(sample.writes),
                "reads": rounded(sample.reads),
                "events": rounded(sample.events),
                "bytes": sample.bytes,
            })
        });
        list.collect::<Value>().to_string().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str, count: u64) -> Value {
        json!({ "vitals": { "member": id, "writes": count, "reads": count, "dbSizeInUse": count } })
    }

    #[test]
    fn rates_leave_out_members_that_restarted_or_were_down() {
        let before = json!({ "members": [member("a", 10), member("b", 10), member("c", 50), {}] });
        let now = [member("a", 20), member("b", 30), member("c", 5), member("d", 900)];
        assert_eq!(
            Sample::between(&before, &json!({ "members": now }), INTERVAL),
            Sample { writes: 4.0, reads: 6.0, events: 0.0, bytes: 900 }
        );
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
