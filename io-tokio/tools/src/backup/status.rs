//! `status`: the spans that can be restored. It lists the bucket, and reads only a few objects.
//!
//! ```text
//! timeline 5f0c61d2a94be377: 212 objects, 3.1 MB
//!   ███████████████████░░░░██████████████████████████
//!   span  revision 1 (2026-03-01T09:00:00.112Z) to revision 4211 (2026-03-01T09:01:20.950Z)
//!   gap   the cluster could not back up revisions 4212 to 4890
//!   span  revision 4891 (2026-03-01T09:01:37.004Z) to revision 9000 (2026-03-01T09:03:20.611Z)
//! the newest change in the backup is 2s old
//! ```

use std::time::Duration;

use clap::Args;
use quorate_core::backup::{Catalog, Fault, Point, Span};
use quorate_io_tokio::backup::now_ms;
use quorate_io_tokio::cli::show_bytes;
use serde_json::{Value, json};

use super::archive::{Archive, missing_after, show};
use super::{Source, time};
use crate::command_line::{Failure, print};
use crate::ctl::past::is_json;

const BAR_WIDTH: u64 = 60;

/// Operands and flags of `status`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    #[command(flatten)]
    source: Source,
    /// Output format: simple or json.
    #[arg(short, long, default_value = "simple")]
    write_out: String,
}

pub(super) fn status(words: &Arguments) -> Result<(), Failure> {
    let is_json = is_json(&words.write_out)?;
    let archive = Archive::open(&words.source)?;
    let timelines = archive.in_order();
    let (mut text, mut list) = (String::new(), Vec::new());
    for &timeline in &timelines {
        let objects = &archive.timelines[&timeline];
        let bytes: u64 = objects.iter().map(|it| it.bytes).sum();
        text += &format!("timeline {timeline}: {} objects, {}\n", objects.len(), show_bytes(bytes));
        if let Err(failure) = archive.check_key(timeline)
            && timelines.last() != Some(&timeline)
        {
            text += &format!("  {}\n", failure.text);
            continue;
        }
        let catalog = archive.catalog(timeline, &[])?;
        text += &describe(&catalog);
        let span = |it: &Span| json!({ "first": as_json(it.first()), "last": as_json(it.last()) });
        list.push(json!({
            "timeline": timeline.to_string(),
            "objects": objects.len(),
            "bytes": bytes,
            "spans": catalog.spans.iter().map(span).collect::<Vec<_>>(),
            "problems": problems(&catalog),
        }));
    }
    let times = archive.timelines.values().flatten().map(|it| it.name.last.time_ms);
    let age = now_ms().cast_signed().saturating_sub_unsigned(times.max().unwrap_or(0)) / 1_000;
    let shown = humantime::format_duration(Duration::from_secs(age.unsigned_abs()));
    text += &match age {
        0.. => format!("the newest change in the backup is {shown} old\n"),
        _ => format!(
            "the newest change is {shown} ahead of this machine's clock; check the clocks\n"
        ),
    };
    text.extend(archive.foreign.iter().map(|path| format!("no part of the backup: {path:?}\n")));
    let all = json!({ "timelines": list, "age_seconds": age, "foreign": archive.foreign });
    print(if is_json { format!("{all}\n") } else { text }.as_bytes())
}

fn as_json(point: Point) -> Value {
    json!({ "revision": point.revision, "time": time::show(point.time_ms) })
}

/// Draws and lists spans, gaps and problems.
pub(super) fn describe(catalog: &Catalog) -> String {
    let mut lines = Vec::from_iter(bar(&catalog.spans));
    let mut before: Option<&Span> = None;
    for span in &catalog.spans {
        if let Some(before) = before.replace(span) {
            let why = if span.follows_gap() { "the cluster could not back up" } else { "lost are" };
            let (from, until) = (before.last().revision, span.first().revision);
            lines.push(format!("gap   {why} the states between revisions {from} and {until}"));
        }
        lines.push(format!("span  {} to {}", show(span.first()), show(span.last())));
    }
    lines.extend(problems(catalog).into_iter().map(|problem| format!("fault {problem}")));
    lines.iter().map(|line| format!("  {line}\n")).collect()
}

/// The time from the first span to the last, filled where it can be restored.
fn bar(spans: &[Span]) -> Option<String> {
    let (start, end) = (spans.first()?.first().time_ms, spans.last()?.last().time_ms);
    let cell = |ms: u64| {
        let scaled =
            u128::from(ms.clamp(start, end.max(start)) - start) * u128::from(BAR_WIDTH - 1);
        (scaled / u128::from(end.saturating_sub(start).max(1))) as u64
    };
    let gaps: Vec<_> = spans
        .windows(2)
        .map(|it| cell(it[0].last().time_ms)..=cell(it[1].first().time_ms))
        .collect();
    let sign = |at| if gaps.iter().any(|gap| gap.contains(&at)) { '░' } else { '█' };
    Some((0..BAR_WIDTH).map(sign).collect())
}

/// Objects that are damaged, or are missing although the cluster has not recorded a gap.
pub(super) fn problems(catalog: &Catalog) -> Vec<String> {
    let lost = catalog.spans.windows(2).filter(|it| !it[1].follows_gap()).map(|it| Some(&it[0]));
    let stranded = catalog.stranded().map(|_| catalog.spans.last());
    let missing = lost.chain(stranded).filter_map(|span| missing_after(catalog, span));
    catalog.faults.iter().map(Fault::to_string).chain(missing).collect()
}
