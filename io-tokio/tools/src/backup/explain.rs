//! Says why a timeline or a state cannot be used, and what can.

use quorate_core::backup::{
    Catalog, Cause, Contents, Fault, Found, NotFound, Point, Span, Timeline, Unclear, Wanted,
};
use quorate_io_tokio::backup::now_ms;

use super::archive::Archive;
use super::time;
use crate::command_line::Failure;

/// A point in words.
pub(super) fn show(point: Point) -> String {
    format!("revision {} ({})", point.revision, time::show(point.time_ms))
}

/// Says how a timeline began, if its heartbeats do.
pub(super) fn origin(contents: &Contents) -> Option<String> {
    let origin = contents.origin()?;
    let how = match origin.cause() {
        Cause::EmptyStart => return Some("began empty".into()),
        Cause::Snapshot => return Some("began with a snapshot".into()),
        Cause::Restore => "was restored from",
        Cause::Recovery => "was recovered from one member of",
        Cause::Copy => "found a copy of its cluster in",
        _ => return None,
    };
    let (parent, revision, at) = (origin.parent, origin.parent_revision, origin.time_ms);
    Some(format!("{how} {parent:016x} at revision {revision}, on {}", time::show(at)))
}

/// The warning for a timeline whose recovery has lost revisions that its parent has.
pub(super) fn left_behind(archive: &Archive, contents: &Contents) -> Option<String> {
    let origin = contents.origin().filter(|it| it.cause() == Cause::Recovery)?;
    let parents = archive.inventory.timelines.iter().filter(|(it, _)| it.id == origin.parent);
    let (parent, last) = parents.map(|(name, it)| (name, it.last())).max_by_key(|it| it.1)?;
    (last.revision > origin.parent_revision).then(|| {
        format!(
            "warning: the recovery has lost writes; --timeline {parent} has them, up to {}\n",
            show(last)
        )
    })
}

/// Lists timelines as flags to choose from.
fn choices(archive: &Archive, timelines: &[Timeline]) -> String {
    let line = |timeline: &Timeline| {
        let contents = archive.inventory.timelines.get(timeline)?;
        let began = origin(contents).map(|it| format!("; it {it}")).unwrap_or_default();
        Some(format!("\n  --timeline {timeline}  ends at {}{began}", show(contents.last())))
    };
    timelines.iter().filter_map(line).collect()
}

/// Asks for `--timeline`.
pub(super) fn unclear(archive: &Archive, unclear: &Unclear) -> Failure {
    let (location, all) = (&archive.location, archive.inventory.in_order());
    Failure::new(match unclear {
        Unclear::Several(meant) => {
            format!("several clusters have written here; choose one:{}", choices(archive, meant))
        }
        Unclear::Absent(id) => format!(
            "the cluster needs timeline {id:016x}, which {location} lacks; is this its backup? To \
             use another, choose it:{}",
            choices(archive, &all)
        ),
        _ => format!("{location} has no backup"),
    })
}

/// Says what is missing after a span, by the object that follows it.
pub(super) fn missing_after(catalog: &Catalog, span: Option<&Span>) -> Option<String> {
    let end = span.map_or(0, |span| span.last().position.index);
    let next = &catalog.objects.iter().find(|it| it.name.index() > end)?.name;
    let until = next.after().map_or(next.index(), |after| after.index);
    match span {
        None => Some(format!("no complete base, lost or not written yet, leads to {next}")),
        Some(_) if until > end => Some(format!(
            "the segments of entries {} to {until} are missing, before {next}",
            end + 1
        )),
        Some(_) => Some(format!("nothing leads on to {next}")),
    }
}

/// Names the damaged objects and heartbeats.
pub(super) fn damage(contents: &Contents, catalog: &Catalog) -> impl Iterator<Item = String> {
    let heartbeats = contents.unreadable().map(|name| {
        format!("{name} is damaged: its times are unknown, and its last objects may be missing")
    });
    catalog.faults.iter().map(Fault::to_string).chain(heartbeats)
}

pub(super) fn behind(reached: Point) -> String {
    format!("the cluster has reached {}, but its last objects are missing", show(reached))
}

pub(super) fn mixed(from: Point) -> String {
    format!("two copies of the cluster have written the states after {}", show(from))
}

/// The warning for a state that may lack the last changes before the wanted time.
pub(super) fn known_until(contents: &Contents, found: &Found, wanted: Wanted) -> Option<String> {
    let (Some(until_ms), Wanted::Time(time_ms)) = (found.known_until_ms, wanted) else {
        return None;
    };
    let why = match contents.has_heartbeats() {
        true => "no heartbeat says that the cluster was idle since",
        false => "the release that wrote it does not tell an idle cluster from a stopped backup",
    };
    let (until, distance) = (time::show(until_ms), time::distance(until_ms, time_ms));
    Some(format!("the backup is known to be true until {until}, {distance} earlier; {why}"))
}

/// The warning for a time that the leader's clock means otherwise than this machine's.
pub(super) fn clock_ahead(contents: &Contents, wanted: Wanted) -> Option<String> {
    let (last_ms, now_ms) = (contents.last().time_ms, now_ms());
    (matches!(wanted, Wanted::Time(_)) && last_ms > now_ms + 1_000).then(|| {
        let distance = time::distance(last_ms, now_ms);
        format!("--at is read by the leader's clock, which is {distance} or more ahead of this one")
    })
}

/// Says why a state cannot be restored, and what can.
pub(super) fn not_found(
    archive: &Archive,
    timeline: Timeline,
    catalog: &Catalog,
    wanted: Wanted,
    why: &NotFound,
) -> Failure {
    let (state, time_ms) = match wanted {
        Wanted::Revision(revision) => (format!("revision {revision}"), 0),
        Wanted::Entry(index) => (format!("the state after entry {index}"), 0),
        Wanted::Time(time_ms) => (format!("the state at {}", time::show(time_ms)), time_ms),
        _ => ("the newest state".to_owned(), 0),
    };
    let mut lines = vec![format!("{state} cannot be restored from timeline {timeline}")];
    match why {
        NotFound::Unknown(until, None) => {
            let distance = time::distance(until.time_ms, time_ms);
            lines.push(format!(
                "the backup ends {distance} earlier: its cluster or its uploads had stopped"
            ));
            lines.push(offer("the last known state", *until));
        }
        NotFound::Unknown(until, Some(from)) => {
            let distance = time::distance(until.time_ms, time_ms);
            lines.push(format!(
                "its last heartbeat came {distance} earlier: the cluster or its uploads had \
                 stopped, or a clock jumped"
            ));
            lines.extend([
                offer("the last known state before", *until),
                offer("the first one after", *from),
            ]);
            let between = "any revision up to that may be the one; `history` shows their changes";
            lines.extend((from.revision > until.revision).then(|| between.into()));
        }
        NotFound::Ambiguous(points) => {
            lines.push("that time came more than once, because a clock was set back".into());
            lines.extend(points.iter().map(|point| offer("one such state", *point)));
        }
        NotFound::Mixed(from) => lines.extend([mixed(*from), offer("the last safe state", *from)]),
        NotFound::Behind(reached) => {
            lines.push(behind(*reached));
            lines.extend(nearest(catalog, wanted));
        }
        _ => lines.extend(nearest(catalog, wanted)),
    }
    if archive.inventory.timelines.len() > 1 {
        lines.push("`status` shows the other timelines, which --timeline chooses".into());
    }
    Failure::new(lines.join("\n  "))
}

fn offer(what: &str, point: Point) -> String {
    format!("{what} is {}: use --rev {}", show(point), point.revision)
}

/// The faults of a catalog, and the ends of the spans around the wanted state.
fn nearest(catalog: &Catalog, wanted: Wanted) -> Vec<String> {
    let before = catalog.spans.iter().rfind(|span| wanted.admits(span.first()));
    let mut lines: Vec<String> = catalog.faults.iter().map(Fault::to_string).collect();
    if catalog.faults.is_empty() && (before.is_some() || catalog.spans.is_empty()) {
        lines.extend(missing_after(catalog, before));
    }
    lines.extend(before.map(|span| offer("the newest state before it that can", span.last())));
    let after = catalog.spans.iter().find(|span| !wanted.admits(span.first()));
    lines.extend(after.map(|span| offer("the oldest state after it that can", span.first())));
    lines
}
