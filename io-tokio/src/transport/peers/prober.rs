//! Asks the other members from time to time whether they answer, and what time it is there.
//!
//! ```text
//! GET /raft/probing  -->  {"OK":true,"Now":"2026-01-02T15:04:05.999999999Z"}
//! ```
//!
//! Clock drift is the part of the difference between the two clocks that the round-trip time cannot
//! explain.
//!
//! See etcd v3.7.1 `server/etcdserver/api/rafthttp/probing_status.go`

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use http::StatusCode;
use quorate_core::ids::MemberId;
use serde::Deserialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::member_page::proxy_failure;
use super::{PeerContext, Peers};
use crate::address::Url;
use crate::logging::LastLogged;
use crate::units::show_duration;

/// The page of the peer port that a prober asks for.
pub(crate) const PROBING: &str = "/raft/probing";

/// Time between two questions.
const INTERVAL: Duration = Duration::from_secs(5);
/// Timeout of a question.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Maximum size of an answer.
const ANSWER_BYTES_MAX: usize = 1 << 10;
/// A clock that is further off is logged.
const DRIFT_MAX: Duration = Duration::from_secs(1);
/// The name of etcd's connection for such questions, in its lines of the log.
const TRIPPER: &str = "ROUND_TRIPPER_RAFT_MESSAGE";

#[derive(Deserialize)]
struct Answer {
    #[serde(rename = "Now")]
    now: String,
}

/// An answer in time.
struct Probe {
    took: Duration,
    /// By how much the clocks differ; `None` if the member does not tell the time.
    drift: Option<Duration>,
}

/// Returns the answer to a prober.
pub(crate) fn probing_answer() -> String {
    let now = OffsetDateTime::now_utc().format(&Rfc3339).unwrap_or_default();
    format!("{{\"OK\":true,\"Now\":\"{now}\"}}\n")
}

impl Peers {
    /// Asks all other members regularly. Logs those that do not answer or whose clock is wrong.
    pub async fn probe(&self) {
        let mut logged = LastLogged::default();
        loop {
            sleep(INTERVAL).await;
            let peers = self.routes.queues.load_full();
            let probes = peers.iter().map(|(member, queues)| async {
                let (url, answer) = ask_any(&self.context, &queues.urls).await;
                // Only a member that serves answers with the time.
                if matches!(answer, Ok(Probe { drift: Some(_), .. })) {
                    self.context.log_http1_proxy(*member, url).await;
                }
                (*member, answer)
            });
            for (member, answer) in join_all(probes).await {
                self.context.note_probe(member, answer, &mut logged);
            }
        }
    }
}

impl PeerContext {
    /// Records and logs the outcome of a probe. The flag in the keys of `logged` is true for clock
    /// drift, and false for a failed probe.
    fn note_probe(
        &self,
        member: MemberId,
        answer: Result<Probe, String>,
        logged: &mut LastLogged<(MemberId, bool)>,
    ) {
        let name = self.names.name(member);
        match answer {
            Ok(Probe { took, drift: Some(drift) }) => {
                self.metrics.network.set_drift(member, drift);
                if drift > DRIFT_MAX && logged.is_due((member, true)) {
                    warn!(
                        "round-tripper-name" = TRIPPER, "remote-peer-id" = %member,
                        "remote-peer-name" = name, "clock-drift" = show_duration(drift),
                        rtt = show_duration(took),
                        advice = "synchronize both machines' clocks, for instance with chrony",
                        "prober found high clock drift"
                    );
                }
            }
            Ok(_) => {}
            Err(_) if self.log.may_be_starting(member) => {}
            Err(error) if logged.is_due((member, false)) => warn!(
                "round-tripper-name" = TRIPPER, "remote-peer-id" = %member,
                "remote-peer-name" = name, rtt = "0s", error,
                "prober detected unhealthy status"
            ),
            Err(_) => {}
        }
    }
}

/// Returns the first URL that answers, or else the last one, with its outcome.
async fn ask_any<'a>(
    context: &PeerContext,
    urls: &'a [String],
) -> (&'a str, Result<Probe, String>) {
    let mut last = ("", Err("no peer URL of this member is known".to_owned()));
    for url in urls {
        match ask(context, url).await {
            Ok(probe) => return (url, Ok(probe)),
            failure => last = (url, failure),
        }
    }
    last
}

async fn ask(context: &PeerContext, url: &str) -> Result<Probe, String> {
    let url = Url::parse(url).map_err(|error| error.to_string())?;
    let sent = OffsetDateTime::now_utc();
    let since = Instant::now();
    let answer = timeout(ANSWER_MAX, context.dialer.get(&url, PROBING, ANSWER_BYTES_MAX)).await;
    let late = |_| format!("no answer within {} s", ANSWER_MAX.as_secs());
    let answer = answer.map_err(late)??;
    if let Some(why) = proxy_failure(&answer) {
        return Err(why);
    }
    let took = since.elapsed();
    let parsed = serde_json::from_slice::<Answer>(answer.body()).ok();
    let now = parsed.and_then(|answer| OffsetDateTime::parse(&answer.now, &Rfc3339).ok());
    // Releases that lack this page answer with an error status.
    let now = now.filter(|_| answer.status() == StatusCode::OK);
    Ok(Probe { took, drift: now.map(|now| drift(now, sent, took)) })
}

/// How far the peer's time `now` lies outside the interval from `sent` to `sent + took`, in which
/// the peer must have read its clock.
fn drift(now: OffsetDateTime, sent: OffsetDateTime, took: Duration) -> Duration {
    let outside = if now < sent { sent - now } else { now - sent - took };
    Duration::try_from(outside).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn response_latency_does_not_count_as_clock_drift() {
        let sent = datetime!(2026-01-02 15:04:05 UTC);
        let took = Duration::from_secs(3);
        let drifts = [-2, 0, 3, 5]
            .map(|seconds| drift(sent + time::Duration::seconds(seconds), sent, took).as_secs());
        assert_eq!(drifts, [2, 0, 0, 2]);
    }
}
