//! The report as JSON.

use quorate_io_tokio::version;
use serde_json::{Value, json};

use super::{PERCENTILES, Report, steps};
use crate::bench::stats::Stats;

/// Steps of the histogram.
const STEPS: u32 = 50;

/// The whole report, as text.
pub(in crate::bench) fn render(report: &Report<'_>) -> String {
    let tracks: Vec<Value> =
        report.tracks.iter().map(|(name, stats)| track(report, name, stats)).collect();
    let whole = json!({
        "benchmark": report.benchmark,
        "tool_version": version::QUORATE,
        "endpoints": report.target.endpoints(),
        "clients": report.load.clients,
        "connections": report.load.connections,
        "threads": report.load.busy_threads(),
        "seconds": report.seconds,
        "interrupted": report.is_interrupted,
        "tracks": tracks,
    });
    format!("{whole:#}\n")
}

fn track(report: &Report<'_>, name: &str, stats: &Stats) -> Value {
    let latency = &stats.latency_nanos;
    let percentiles: serde_json::Map<String, Value> = PERCENTILES
        .iter()
        .map(|percent| (percent.to_string(), (stats.micros_at(percent / 100.0) / 1e6).into()))
        .collect();
    let histogram: Vec<Value> = steps(stats, STEPS)
        .into_iter()
        .map(|(seconds, count)| json!({ "up_to_seconds": seconds, "count": count }))
        .collect();
    let span_seconds = stats.series.span_seconds();
    let series: Vec<Value> = stats
        .series
        .spans()
        .enumerate()
        .map(|(number, span)| {
            json!({
                "second": number as u64 * span_seconds,
                "operations": span.count,
                "fastest_seconds": span.least_nanos as f64 / 1e9,
                "average_seconds": span.average_nanos() / 1e9,
                "slowest_seconds": span.most_nanos as f64 / 1e9,
            })
        })
        .collect();
    json!({
        "name": name,
        "operations": stats.ops(),
        "operations_per_second": report.rate(stats),
        "errors": stats.errors,
        "latency_seconds": {
            "fastest": latency.min() as f64 / 1e9,
            "slowest": latency.max() as f64 / 1e9,
            "average": latency.mean() / 1e9,
            "stddev": latency.stdev() / 1e9,
            "percentiles": percentiles,
        },
        "histogram": histogram,
        "course": series,
    })
}
