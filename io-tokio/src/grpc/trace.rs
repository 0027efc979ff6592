//! Logs where the time of slow KV calls went; fast calls are not recorded.
//!
//! ```text
//! "trace[17] range"               from 100 ms: the steps that took a large share of it
//! "apply request took too long"   reads from --warning-apply-duration; the core logs writes
//! "request stats"                 from --warning-unary-request-duration
//! ```
//!
//! The first and the last of these also say what a call that succeeded has waited for.
//!
//! Invariants
//! - A fast call reads the clock at its beginning, its end and each step, and needs no memory.
//! - Values are never logged, only their sizes.
//!
//! See etcd v3.7.1 `pkg/traceutil/trace.go`, `server/etcdserver/txn/util.go`,
//! `server/etcdserver/api/v3rpc/interceptor.go`

use std::cmp::Reverse;
use std::fmt::Write as _;
use std::time::{Duration, Instant, SystemTime};

use prost::Message;
use quorate_proto::etcdserverpb as pb;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tonic::{Response, Status};
use tracing::{info, warn};

use super::reply_memory::bytes_of;
use crate::accounts::Origin;
use crate::metrics::{SlowestCalls, Waits};
use crate::units::show_duration;

/// Calls that take longer are traced.
const TRACED: Duration = Duration::from_millis(100);
/// Most steps recorded of one call.
const STEPS_MAX: usize = 5;

/// Durations from which calls are logged as slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowThresholds {
    /// For applying a write, and for a read.
    pub apply: Duration,
    /// For a whole call.
    pub unary: Duration,
}

impl SlowThresholds {
    /// Whether a call of that duration has any line in the log.
    pub(super) fn is_slow(self, took: Duration) -> bool {
        took > TRACED.min(self.apply).min(self.unary)
    }
}

/// The details of a call that are logged if it was slow.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct CallSummary {
    /// The request, without values.
    pub(super) request: String,
    pub(super) request_bytes: usize,
    /// The known facts about the response.
    pub(super) response: String,
    pub(super) response_count: i64,
    pub(super) response_bytes: usize,
}

/// A call in progress.
pub(super) struct Trace {
    operation: &'static str,
    method: &'static str,
    /// The prefix in etcd's message, if the call is a read.
    prefix: Option<&'static str>,
    since: Instant,
    steps: [Option<(&'static str, Instant)>; STEPS_MAX],
    pub(super) waits: Waits,
}

impl Trace {
    /// Starts the trace of a read.
    pub(super) fn of_read(
        operation: &'static str,
        method: &'static str,
        prefix: &'static str,
    ) -> Self {
        Self { prefix: Some(prefix), ..Self::of_write(operation, method) }
    }

    /// Starts the trace of a write.
    pub(super) fn of_write(operation: &'static str, method: &'static str) -> Self {
        Self {
            operation,
            method,
            prefix: None,
            since: Instant::now(),
            steps: Default::default(),
            waits: Waits::default(),
        }
    }

    /// Records the end of a step.
    pub(super) fn step(&mut self, name: &'static str) {
        if let Some(free) = self.steps.iter_mut().find(|step| step.is_none()) {
            *free = Some((name, Instant::now()));
        }
    }

    /// Records the end of a step that has read keys, or waited for other reads.
    pub(super) fn step_in_store(&mut self, name: &'static str) {
        let began_at = self.last_step_ended_at();
        self.step(name);
        self.waits.store += self.last_step_ended_at().saturating_duration_since(began_at);
    }

    fn last_step_ended_at(&self) -> Instant {
        self.steps.iter().flatten().last().map_or(self.since, |(_, at)| *at)
    }

    /// Returns the duration of the call, and counts it if it has succeeded.
    pub(super) fn end(&self, has_succeeded: bool, slowest: &SlowestCalls) -> Duration {
        let took = self.since.elapsed();
        if has_succeeded {
            let of_kind = if self.prefix.is_some() { &slowest.reads } else { &slowest.writes };
            of_kind.note(took, self.waits);
        }
        took
    }

    /// Logs a slow call. `summarize` gets the response and its size.
    pub(super) fn log<T: Message>(
        &self,
        took: Duration,
        thresholds: SlowThresholds,
        origin: &Origin,
        answer: &Result<Response<T>, Status>,
        summarize: impl FnOnce(Option<&T>, usize) -> CallSummary,
    ) {
        let answered = answer.as_ref().ok();
        let waits = answered.map(|_| describe_waits(self.waits, took));
        let summary = summarize(answered.map(Response::get_ref), answered.map_or(0, bytes_of));
        if took > thresholds.unary {
            self.log_stats(took, waits.as_deref(), origin, &summary);
        }
        if let Some(prefix) = self.prefix.filter(|_| took > thresholds.apply) {
            let error = answer.as_ref().err().map_or("", Status::message);
            let expected = show_duration(thresholds.apply);
            warn!(
                took = show_duration(took),
                "expected-duration" = expected,
                prefix,
                request = summary.request,
                response = summary.response,
                error,
                remote = origin.remote(),
                user = &*origin.user,
                "apply request took too long"
            );
        }
        if took > TRACED {
            self.log_steps(took, waits.as_deref(), origin, &summary);
        }
    }

    fn log_stats(
        &self,
        took: Duration,
        waits: Option<&str>,
        origin: &Origin,
        summary: &CallSummary,
    ) {
        warn!(
            "start time" = moment(took),
            "time spent" = show_duration(took),
            "waited for" = waits,
            remote = origin.remote(),
            user = &*origin.user,
            "response type" = self.method,
            "request size" = summary.request_bytes,
            "response count" = summary.response_count,
            "response size" = summary.response_bytes,
            "request content" = summary.request,
            "request stats"
        );
    }

    fn log_steps(
        &self,
        took: Duration,
        waits: Option<&str>,
        origin: &Origin,
        summary: &CallSummary,
    ) {
        let number = rand::random::<u32>() >> 1;
        let (steps, step_count) = self.slow_steps(number);
        let Self { operation, .. } = self;
        info!(
            detail = format!("{{request:{}; response:{}; }}", summary.request, summary.response),
            duration = show_duration(took),
            "waited for" = waits,
            start = moment(took),
            end = moment(Duration::ZERO),
            steps,
            step_count,
            remote = origin.remote(),
            user = &*origin.user,
            "trace[{number}] {operation}"
        );
    }

    /// Lists and counts the steps that took more than their even share of `TRACED`.
    fn slow_steps(&self, number: u32) -> (String, usize) {
        let done = self.steps.iter().flatten();
        let step_threshold = TRACED / u32::try_from(done.clone().count() + 1).unwrap_or(1);
        let mut text = String::new();
        let mut count = 0;
        let mut last = self.since;
        for (name, at) in done {
            let took = at.saturating_duration_since(last);
            last = *at;
            if took > step_threshold {
                count += 1;
                let gap = if count > 1 { " " } else { "" };
                let took = show_duration(took);
                // Writing to a string cannot fail.
                let _ = write!(text, "{gap}trace[{number}] '{name}' (duration: {took})");
            }
        }
        (text, count)
    }
}

/// Lists the waits of a call, the longest first.
fn describe_waits(waits: Waits, took: Duration) -> String {
    let mut parts = waits.divide(took);
    parts.sort_by_key(|(_, wait)| Reverse(*wait));
    parts.map(|(cause, wait)| format!("{cause} {:.1}ms", wait.as_secs_f64() * 1e3)).join(", ")
}

/// The time `ago` before now.
fn moment(ago: Duration) -> String {
    OffsetDateTime::from(SystemTime::now() - ago).format(&Rfc3339).unwrap_or_default()
}

fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes.escape_ascii())
}

/// Summarizes a range.
pub(super) fn of_range(
    request: &pb::RangeRequest,
    answer: Option<&pb::RangeResponse>,
    bytes: usize,
) -> CallSummary {
    let mut text = format!("key:{}", quoted(&request.key));
    if !request.range_end.is_empty() {
        let _ = write!(text, " range_end:{}", quoted(&request.range_end));
    }
    for (name, value) in [("limit", request.limit), ("revision", request.revision)] {
        if value != 0 {
            let _ = write!(text, " {name}:{value}");
        }
    }
    for (name, is_set) in [
        ("serializable", request.serializable),
        ("keys_only", request.keys_only),
        ("count_only", request.count_only),
    ] {
        if is_set {
            let _ = write!(text, " {name}:true");
        }
    }
    let count = answer.map_or(0, |answer| answer.count);
    // The keys of a large response are encoded separately and missing from `kvs`, so their number
    // is derived from the count.
    let found = match answer {
        Some(answer) if !answer.kvs.is_empty() => answer.kvs.len() as i64,
        _ if request.count_only => 0,
        _ if request.limit > 0 => count.min(request.limit),
        _ => count,
    };
    CallSummary {
        request: text,
        request_bytes: request.encoded_len(),
        response: format!("range_response_count:{found} size:{bytes}"),
        response_count: count,
        response_bytes: bytes,
    }
}

/// Summarizes a transaction; its request size is not computed.
pub(super) fn of_txn(parts: [usize; 3], bytes: usize) -> CallSummary {
    let [compares, success, failure] = parts;
    CallSummary {
        request: format!("compare:{compares} success:{success} failure:{failure}"),
        response: format!("size:{bytes}"),
        response_bytes: bytes,
        ..CallSummary::default()
    }
}

/// Counts the comparisons and operations of a transaction.
pub(super) fn parts(request: &pb::TxnRequest) -> [usize; 3] {
    [request.compare.len(), request.success.len(), request.failure.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_trace_has_etcds_format() {
        let request = pb::RangeRequest {
            key: "a\"".into(),
            range_end: vec![0xff].into(),
            limit: 5,
            serializable: true,
            ..Default::default()
        };
        let summary = of_range(&request, None, 0);
        assert_eq!(summary.request, "key:\"a\\\"\" range_end:\"\\xff\" limit:5 serializable:true");
        assert_eq!(summary.response, "range_response_count:0 size:0");
    }

    #[test]
    fn only_significant_steps_are_logged() {
        let mut trace = Trace::of_read("range", "/x", "read-only range ");
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        trace.since = begin;
        trace.steps = [Some(("one", at(10))), Some(("two", at(90))), None, None, None];
        let expected = "trace[7] 'two' (duration: 80ms)";
        assert_eq!(trace.slow_steps(7), (expected.to_owned(), 1));
        trace.step("three");
        trace.step("four");
        trace.step("five");
        trace.step("six");
        assert_eq!(trace.steps[4].map(|(name, _)| name), Some("five"));
    }

    #[test]
    fn call_is_slow_from_the_lowest_threshold_on() {
        let never = Duration::MAX;
        let took = Duration::from_millis(1);
        assert!(SlowThresholds { apply: Duration::ZERO, unary: never }.is_slow(took));
        assert!(!SlowThresholds { apply: never, unary: never }.is_slow(took));
    }

    #[test]
    fn only_steps_that_read_keys_count_for_the_store() {
        let second = Duration::from_secs(1);
        let mut trace = Trace::of_read("range", "/x", "read-only range ");
        trace.step("agreement");
        trace.since -= second;
        trace.step_in_store("reading");
        let [agreed_at, read_at] = [0, 1].map(|step| trace.steps[step].unwrap().1);
        assert_eq!(trace.waits.store, read_at - agreed_at);
    }

    #[test]
    fn longest_wait_is_named_first() {
        let waits = Waits { peer: Duration::from_millis(70), ..Waits::default() };
        let described = describe_waits(waits, Duration::from_millis(100));
        assert_eq!(described, "peer 70.0ms, queue 30.0ms, disk 0.0ms, store 0.0ms");
    }
}
