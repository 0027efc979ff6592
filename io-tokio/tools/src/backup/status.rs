//! `status`: the spans that can be restored. It lists the bucket, and reads only a few objects.
//!
//! ```text
//! timeline 5f0c61d2a94be377: 212 objects, 3.1 MB
//!   it began empty
//!   ███████████████████░░░░██████████████████████████
//!   span  revision 1 (2026-03-01T09:00:00.112Z) to revision 4211 (2026-03-01T09:01:20.950Z)
//!   gap   the cluster could not back up revisions 4212 to 4890
//!   span  revision 4891 (2026-03-01T09:01:37.004Z) to revision 9000 (2026-03-01T09:03:20.611Z)
//!   true until 2026-03-01T09:03:22.004Z, 1s ago
//! the newest change in the backup is 2s old; leases, users and members count, too
//! ```

use clap::Args;
use quorate_core::backup::{Catalog, Contents, Fault, Point, Span, Wanted};
use quorate_io_tokio::backup::now_ms;
use quorate_io_tokio::backup::restore::explain::{self, missing_after, show};
use quorate_io_tokio::backup::restore::time;
use quorate_io_tokio::units::show_bytes;
use serde_json::{Value, json};

use super::Source;
use crate::command_line::{Failure, print};
use crate::past::is_json;

const BAR_WIDTH: u64 = 60;
const NO_BASE: &str = "it has no whole base, so none of its states can be restored. If its \
    cluster is gone, remove its folder";

/// Operands and flags of `status`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    #[command(flatten)]
    source: Source,
    /// Output format: simple or json.
    #[arg(short, long, default_value = "simple")]
    write_out: String,
}

pub(super) fn status(args: &Arguments) -> Result<(), Failure> {
    let is_json = is_json(&args.write_out)?;
    let archive = args.source.open()?;
    let timelines = archive.in_order();
    let mut text = String::new();
    let mut list = Vec::new();
    for &timeline in &timelines {
        let contents = archive.contents(timeline)?;
        let objects = &contents.objects;
        let bytes: u64 = objects.iter().map(|it| it.bytes).sum();
        text += &format!("timeline {timeline}: {} objects, {}\n", objects.len(), show_bytes(bytes));
        if let Err(failure) = archive.check_key(timeline)
            && timelines.last() != Some(&timeline)
        {
            text += &format!("  {}\n", failure.text);
            continue;
        }
        let named = contents.heartbeats.last().into_iter().flat_map(|it| &it.damaged);
        let damaged = |name| Fault::Damaged(name, "the leader has found it damaged".into());
        let damage: Vec<_> = named.copied().filter(|it| archive.has(it)).map(damaged).collect();
        let catalog = archive.catalog(timeline, &damage)?;
        text += &describe(contents, &catalog);
        let parent = contents.origin().map(|it| it.parent).filter(|id| *id != 0);
        let span = |it: &Span| json!({ "first": as_json(it.first()), "last": as_json(it.last()) });
        list.push(json!({
            "timeline": timeline.to_string(),
            "objects": objects.len(),
            "bytes": bytes,
            "spans": catalog.spans.iter().map(span).collect::<Vec<_>>(),
            "problems": problems(contents, &catalog),
            "parent": parent.map(|id| format!("{id:016x}")),
            "true_until": contents.has_heartbeats().then(|| time::show(contents.last().time_ms)),
        }));
    }
    let ends = timelines.iter().filter_map(|it| archive.contents(*it).ok()?.objects.last());
    let newest_ms = ends.map(|it| it.name.last.time_ms).max().unwrap_or(0);
    let now_ms = now_ms();
    let age = now_ms.cast_signed().saturating_sub_unsigned(newest_ms) / 1_000;
    let shown = time::distance(newest_ms, now_ms);
    text += &match age {
        0.. => format!(
            "the newest change in the backup is {shown} old; leases, users and members count, too\n"
        ),
        _ => format!(
            "the newest change is {shown} ahead of this machine's clock; check the clocks\n"
        ),
    };
    if archive.choose(Wanted::Newest, None).is_err() {
        text += "these timelines are not one line of succession, so commands need --timeline\n";
    }
    let foreign = &archive.inventory.foreign;
    text.extend(foreign.iter().map(|path| format!("no part of the backup: {path:?}\n")));
    let all = json!({ "timelines": list, "age_seconds": age, "foreign": foreign });
    print(if is_json { format!("{all}\n") } else { text }.as_bytes())
}

fn as_json(point: Point) -> Value {
    json!({ "revision": point.revision, "time": time::show(point.time_ms) })
}

/// Draws and lists a timeline's origin, spans, gaps and problems.
pub(super) fn describe(contents: &Contents, catalog: &Catalog) -> String {
    let mut lines = Vec::from_iter(explain::origin(contents).map(|began| format!("it {began}")));
    lines.extend(bar(&catalog.spans));
    let before_losses = contents.before_losses(catalog);
    let mut before: Option<&Span> = None;
    for span in &catalog.spans {
        // A span that closes a gap begins before the one behind that gap.
        let is_apart = |before: &&Span| before.last().position.index <= span.first().position.index;
        if let Some(before) = before.replace(span).filter(is_apart) {
            let is_lost = before_losses.contains(&before);
            let why = if is_lost { "lost are" } else { "the cluster could not back up" };
            let from = before.last().revision;
            let until = span.first().revision;
            lines.push(format!("gap   {why} the states between revisions {from} and {until}"));
        }
        lines.push(format!("span  {} to {}", show(span.first()), show(span.last())));
    }
    lines.push(match contents.has_heartbeats() {
        true => format!("true until {}", time::show_with_age(contents.last().time_ms)),
        false => "no heartbeats: an earlier release wrote it, or they are lost; its last objects \
                  may be missing"
            .into(),
    });
    lines.extend(problems(contents, catalog).into_iter().map(|problem| format!("fault {problem}")));
    lines.iter().map(|line| format!("  {line}\n")).collect()
}

/// The time from the first span to the last, filled where it can be restored.
fn bar(spans: &[Span]) -> Option<String> {
    let start = spans.first()?.first().time_ms;
    let end = spans.last()?.last().time_ms;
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

/// Objects that are damaged, are lost, or are mixed. A timeline without a span is never sound.
pub(super) fn problems(contents: &Contents, catalog: &Catalog) -> Vec<String> {
    let stranded = catalog.stranded().map(|_| catalog.spans.last());
    let lost = contents.before_losses(catalog).into_iter().map(Some).chain(stranded);
    let missing = lost.filter_map(|span| missing_after(catalog, span));
    let behind = contents.ahead_of(catalog).filter(|_| stranded.is_none()).map(explain::behind);
    let others = behind.into_iter().chain(contents.mixed_from().map(explain::mixed));
    let found: Vec<_> = explain::damage(contents, catalog).chain(missing).chain(others).collect();
    if found.is_empty() && catalog.spans.is_empty() {
        return vec![NO_BASE.to_owned()];
    }
    found
}
