//! Explains why a timeline or a past state cannot be restored, and which ones can.
//!
//! A *timeline* holds the objects of one cluster's history; its *origin* says where it branched off
//! its parent. A *span* is a full copy of the store (a *base*) and the *segments* of changes that
//! follow it without a gap. A *heartbeat* is an object by which a leader confirms that the backup
//! is complete up to some time. A *point* is a log position with its revision and time.

use quorate_core::backup::{
    Catalog, Cause, Contents, Fault, Found, NotFound, Point, Span, Timeline, Unclear, Wanted,
};

use super::archive::Archive;
use super::offers::Suggestions;
use super::{Caller, Failure, time};
use crate::clock::now_ms;

/// Formats a point as its revision and time.
pub fn show(point: Point) -> String {
    format!("revision {} ({})", point.revision, time::show(point.time_ms))
}

/// Describes how a timeline began, if its heartbeats record that.
pub fn origin(contents: &Contents) -> Option<String> {
    let origin = contents.origin()?;
    let how = match origin.cause() {
        Cause::EmptyStart => return Some("began empty".into()),
        Cause::Snapshot => return Some("began with a snapshot".into()),
        Cause::Restore => "was restored from",
        Cause::Recovery => "was recovered from one member of",
        Cause::Copy => "found a copy of its cluster in",
        _ => return None,
    };
    let parent = origin.parent;
    let revision = origin.parent_revision;
    let at = origin.time_ms;
    Some(format!("{how} {parent:016x} at revision {revision}, on {}", time::show(at)))
}

/// The warning for a timeline whose recovery has lost revisions that its parent has.
pub fn left_behind(archive: &Archive, contents: &Contents) -> Option<String> {
    let origin = contents.origin().filter(|it| it.cause() == Cause::Recovery)?;
    let parents = archive.inventory.timelines.iter().filter(|(it, _)| it.id == origin.parent);
    let (parent, last) = parents.map(|(name, it)| (name, it.last())).max_by_key(|it| it.1)?;
    (last.revision > origin.parent_revision).then(|| {
        let flag = archive.caller().timeline_flag();
        format!("the recovery has lost writes; {flag} {parent} has them, up to {}", show(last))
    })
}

/// Lists timelines as flags to choose from.
fn choices(archive: &Archive, timelines: &[Timeline]) -> String {
    let flag = archive.caller().timeline_flag();
    let line = |timeline: &Timeline| {
        let contents = archive.inventory.timelines.get(timeline)?;
        let began = origin(contents).map(|it| format!("; it {it}")).unwrap_or_default();
        Some(format!("\n  {flag} {timeline}  ends at {}{began}", show(contents.last())))
    };
    timelines.iter().filter_map(line).collect()
}

/// Says that a location has no timeline.
pub(super) fn no_backup(archive: &Archive) -> Failure {
    let found = archive.inventory.foreign.first().map(|path| format!(", only paths like {path:?}"));
    let advice = match archive.caller() {
        Caller::Command(_) => {
            "give the URL that the members have in --backup-url. If you are just turning the \
             backup on, the leader may not have that setting yet"
        }
        Caller::Server(_) => {
            "set --restore-from to the --backup-url of the lost cluster, or remove it to found an \
             empty cluster"
        }
    };
    let location = &archive.location;
    let found = found.unwrap_or_default();
    Failure::new(format!("{location} has no backup{found}; {advice}"))
}

/// The error for a location at which the timeline cannot be chosen automatically.
pub(super) fn unclear(archive: &Archive, unclear: &Unclear) -> Failure {
    let location = &archive.location;
    let all = archive.inventory.in_order();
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
pub fn missing_after(catalog: &Catalog, span: Option<&Span>) -> Option<String> {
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
pub fn damage(contents: &Contents, catalog: &Catalog) -> impl Iterator<Item = String> {
    let heartbeats = contents.unreadable().map(|name| {
        format!("{name} is damaged: its times are unknown, and its last objects may be missing")
    });
    catalog.faults.iter().map(Fault::to_string).chain(heartbeats)
}

/// Says that the newest objects are lost.
pub fn behind(reached: Point) -> String {
    format!("the cluster has reached {}, but its last objects are missing", show(reached))
}

/// Says that two clusters have shared a timeline.
pub fn mixed(from: Point) -> String {
    format!("two copies of the cluster have written the states after {}", show(from))
}

/// The warning for a state that may lack the last changes before the wanted time.
pub fn known_until(contents: &Contents, found: &Found, wanted: Wanted) -> Option<String> {
    let (Some(until_ms), Wanted::Time(time_ms)) = (found.known_until_ms, wanted) else {
        return None;
    };
    let why = match contents.has_heartbeats() {
        true => "no heartbeat says that the cluster was idle since",
        false => "the release that wrote it does not tell an idle cluster from a stopped backup",
    };
    let until = time::show(until_ms);
    let distance = time::distance(until_ms, time_ms);
    Some(format!("the backup is known to be true until {until}, {distance} earlier; {why}"))
}

/// The warning that the leader's clock, by which the wanted time is read, is over a second ahead of
/// this machine's.
pub(super) fn clock_ahead(
    archive: &Archive,
    contents: &Contents,
    wanted: Wanted,
) -> Option<String> {
    let last_ms = contents.last().time_ms;
    let now_ms = now_ms();
    (matches!(wanted, Wanted::Time(_)) && last_ms > now_ms + 1_000).then(|| {
        let distance = time::distance(last_ms, now_ms);
        format!(
            "{} is read by the leader's clock, which is {distance} or more ahead of this one",
            archive.caller().time_flag()
        )
    })
}

/// The warning for a state that was chosen by times which may not be the leader's.
pub(super) fn uncertain(found: &Found) -> Option<String> {
    let (first, last) = found.uncertain_between?;
    Some(format!(
        "the state at that time is uncertain, because its changes may have the times of another \
         member's clock; the cluster had one of the revisions {} to {}",
        first.revision, last.revision
    ))
}

/// Says why a state cannot be restored, and what can.
pub(super) fn not_found(offers: &Suggestions<'_>) -> Failure {
    let Suggestions { archive, timeline, catalog, wanted, why, .. } = *offers;
    let (state, time_ms) = match wanted {
        Wanted::Revision(revision) => (format!("revision {revision}"), 0),
        Wanted::Entry(index) => (format!("the state after entry {index}"), 0),
        Wanted::Time(time_ms) => (format!("the state at {}", time::show(time_ms)), time_ms),
        _ => ("the newest state".to_owned(), 0),
    };
    let caller = archive.caller();
    let mut lines = vec![format!("{state} cannot be restored from timeline {timeline}")];
    match why {
        NotFound::Unknown(until, None) => lines.push(format!(
            "the backup ends {} earlier: its cluster or its uploads had stopped",
            time::distance(until.time_ms, time_ms)
        )),
        NotFound::Unknown(until, Some(_)) => lines.push(format!(
            "its last heartbeat came {} earlier: the cluster or its uploads had stopped, or a \
             clock jumped",
            time::distance(until.time_ms, time_ms)
        )),
        NotFound::Ambiguous(_) => {
            lines.push("that time came more than once, because a clock was set back".into());
        }
        NotFound::Mixed(from) => lines.push(mixed(*from)),
        NotFound::Behind(reached) => {
            lines.push(behind(*reached));
            lines.extend(missing_before(catalog, wanted));
        }
        _ => lines.extend(missing_before(catalog, wanted)),
    }
    lines.extend(catalog.faults.iter().map(Fault::to_string));
    lines.extend(offers.lines());
    if matches!(why, NotFound::Unknown(until, Some(from)) if from.revision > until.revision) {
        let history = caller.command(&format!("history{}", archive.flag_for(timeline)));
        lines
            .push(format!("any revision up to that may be the one; {history} shows their changes"));
    }
    lines.extend(way_to_parent(archive, timeline).filter(|_| catalog.spans.is_empty()));
    if archive.inventory.timelines.len() > 1 {
        let status = caller.command("status");
        let flag = caller.timeline_flag();
        lines.push(format!("{status} shows the other timelines, which {flag} chooses"));
    }
    Failure::new(lines.join("\n  "))
}

/// The advice for a timeline whose cluster was lost before it had written a base.
fn way_to_parent(archive: &Archive, timeline: Timeline) -> Option<String> {
    let timelines = &archive.inventory.timelines;
    let origin = timelines.get(&timeline)?.origin()?;
    let parent = timelines.keys().find(|other| other.id == origin.parent)?;
    let value = match archive.caller() {
        super::Caller::Command(_) => parent.to_string(),
        super::Caller::Server(_) => format!("{parent}:{:016x}", timeline.id),
    };
    let flag = archive.caller().timeline_flag();
    Some(format!("it has no whole base. To give up its writes, set {flag} {value}"))
}

/// Says what is missing on the way to the wanted state, unless damage explains it.
fn missing_before(catalog: &Catalog, wanted: Wanted) -> Option<String> {
    if !catalog.faults.is_empty() {
        return None;
    }
    if catalog.spans.is_empty() {
        return missing_after(catalog, None);
    }
    let before = catalog.spans.iter().rfind(|span| wanted.admits(span.first()))?;
    if !wanted.admits(before.last()) {
        return Some(
            "the backup has the changes of that time, but not their leader's times".into(),
        );
    }
    missing_after(catalog, Some(before))
}
