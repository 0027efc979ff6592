//! Checks the whole cluster after the faults: all clients were served, the changes are complete,
//! and no member still has streams of clients that left.
//!
//! Each check must succeed within the timeout `DUE`; otherwise the auditor reports a liveness
//! violation with `ClientLog::miss`. A member's `place` is its position in the cluster, from 0.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_io_tokio::address::Url;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::mvccpb::Event;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::caller::{ANSWER_MAX, Caller, get, put};
use super::key;
use crate::shell::network::{CLIENT_PORT, url};
use crate::shell::plan::MEMBERS;
use crate::shell::run_state::{Changes, DUE, RunState};
use crate::world::observe::Outcome;

/// Larger than a page of metrics.
const PAGE_BYTES_MAX: usize = 4 << 20;
/// Metrics that must be zero when all clients have left.
const GAUGES: [&str; 2] =
    ["etcd_debugging_mvcc_watcher_total", "etcd_debugging_mvcc_watch_stream_total"];
/// Counters of started and finished calls, which must be equal.
const CALLS: [&str; 2] = ["grpc_server_started_total", "grpc_server_handled_total"];

/// Runs the audit, with which the run ends.
pub(in crate::shell) async fn audit(run_state: Rc<RunState>, number: u32) -> turmoil::Result {
    let mut auditor = Auditor { caller: Caller::new(&run_state, number) };
    run_state.until(RunState::is_healed).await;
    run_state.until(|run_state| run_state.at_work.get() == 0).await;
    match auditor.write_last().await {
        Some(revision) => run_state.last_revision.set(Some(revision)),
        None => {
            run_state.client_log.miss("no member accepts the last write".to_owned());
            return Ok(());
        }
    }
    run_state.until(|run_state| run_state.watching.get() == 0).await;
    if timeout(DUE, auditor.collect_changes()).await.is_err() {
        run_state.client_log.miss("no member reports all changes".to_owned());
    }
    auditor.caller.hang_up();
    for place in 0..MEMBERS {
        let mut left = String::new();
        let polling = async {
            while let Some(found) = auditor.fetch_leak(place).await {
                left = found;
                sleep(Duration::from_millis(200)).await;
            }
        };
        if timeout(DUE, polling).await.is_err() {
            run_state
                .client_log
                .miss(format!("all clients left, but member {place} still has: {left}"));
        }
    }
    Ok(())
}

struct Auditor {
    caller: Caller,
}

impl Auditor {
    /// Makes the last write, and returns its revision.
    async fn write_last(&mut self) -> Option<i64> {
        let writing = async {
            loop {
                let last = put(key("last"), "last", 0);
                if self.caller.call(last, ANSWER_MAX).await != Outcome::Unknown {
                    let read = self.caller.call(get(key("last")), ANSWER_MAX).await;
                    if let Outcome::Range(pb::RangeResponse { kvs, .. }) = read {
                        return kvs.first().map(|kv| kv.mod_revision);
                    }
                }
                self.caller.hang_up();
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(DUE, writing).await.ok().flatten()
    }

    /// Reads all changes up to now, through one watch.
    async fn collect_changes(&mut self) {
        loop {
            let now = self.caller.call(get(key("last")), ANSWER_MAX).await;
            if let Outcome::Range(pb::RangeResponse { header: Some(header), .. }) = now
                && let Some(changes) = self.read_changes(header.revision).await
            {
                self.caller.run_state.changes.replace(changes);
                return;
            }
            self.caller.hang_up();
            sleep(Duration::from_millis(50)).await;
        }
    }

    async fn read_changes(&mut self, until: i64) -> Option<Vec<Changes>> {
        let (_, channel) = self.caller.connect().await?;
        let (requests, sent) = mpsc::channel(1);
        let everything = pb::WatchCreateRequest {
            key: Bytes::from_static(&[0]),
            range_end: Bytes::from_static(&[0]),
            start_revision: 1,
            ..Default::default()
        };
        let create = Some(RequestUnion::CreateRequest(everything));
        requests.try_send(pb::WatchRequest { request_union: create }).ok()?;
        let mut client = WatchClient::new(channel);
        let mut frames = client.watch(ReceiverStream::new(sent)).await.ok()?.into_inner();
        let mut changes: BTreeMap<i64, Vec<Event>> = BTreeMap::new();
        while changes.last_key_value().is_none_or(|(last, _)| *last < until) {
            let frame = frames.message().await.ok().flatten()?;
            for event in frame.events {
                let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
                changes.entry(revision).or_default().push(event);
            }
        }
        let changes = changes.into_iter().take_while(|(revision, _)| *revision <= until);
        Some(changes.map(|(revision, events)| Changes { revision, events }).collect())
    }

    /// Fetches a member's metrics, and describes a stream or call that is still open, or why the
    /// metrics could not be fetched. Returns `None` if nothing is left.
    async fn fetch_leak(&self, place: u64) -> Option<String> {
        let run_state = &self.caller.run_state;
        let url = url(run_state.plan.is_secure, place, CLIENT_PORT);
        let Ok(url) = Url::parse(&url) else { return Some("no URL".to_owned()) };
        match run_state.dialer.get(&url, "/metrics", PAGE_BYTES_MAX).await {
            Ok(page) => find_leak(&String::from_utf8_lossy(page.body())),
            Err(why) => Some(why),
        }
    }
}

/// Finds remaining streams and calls in a page of metrics.
fn find_leak(page: &str) -> Option<String> {
    let mut open: BTreeMap<&str, i64> = BTreeMap::new();
    for line in page.lines() {
        let Some((name, value)) = line.rsplit_once(' ') else { continue };
        let value = value.parse::<i64>().unwrap_or_default();
        let (family, labels) = name.split_once('{').unwrap_or((name, ""));
        if GAUGES.contains(&family) && value != 0 {
            return Some(line.to_owned());
        }
        let method = labels.split_once("grpc_method=").map_or("", |(_, rest)| rest);
        let method = method.trim_start_matches('"').split('"').next().unwrap_or_default();
        match CALLS.iter().position(|of| *of == family) {
            Some(0) => *open.entry(method).or_default() += value,
            Some(_) => *open.entry(method).or_default() -= value,
            None => {}
        }
    }
    let left = open.into_iter().find(|(_, count)| *count != 0);
    left.map(|(method, count)| format!("{count} calls of {method}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_page_reveals_leaked_streams_and_calls() {
        let line = |family: &str, method: &str, code: &str, count: u8| {
            let labels = "grpc_type=\"unary\",grpc_service=\"s\",grpc_method=";
            format!("{family}{{{labels}\"{method}\"{code}}} {count}\n")
        };
        let [started, handled] = CALLS;
        let mut page = format!("# HELP\n{} 0\n", GAUGES[0]);
        page += &line(started, "Put", "", 3);
        page += &line(handled, "Put", ",grpc_code=\"OK\"", 2);
        assert_eq!(find_leak(&page).as_deref(), Some("1 calls of Put"));
        page += &line(handled, "Put", ",grpc_code=\"Canceled\"", 1);
        assert_eq!(find_leak(&page), None);
        page += &format!("{} 2\n", GAUGES[1]);
        assert_eq!(find_leak(&page), Some(format!("{} 2", GAUGES[1])));
    }
}
