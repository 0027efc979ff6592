//! `history` and `undo`, as in `quorate ctl`, but also beyond compactions.

use std::ops::ControlFlow;

use bytes::Bytes;
use clap::Args;
use quorate_core::backup::{self, Body, BucketRead as _, Route, Row, Target, Wanted};
use quorate_core::schema::{RowKey, record};
use quorate_core::storage::{StateRead as _, Table};
use quorate_io_tokio::backup::restore::explain::{self, show};
use quorate_io_tokio::backup::restore::{Archive, time};
use quorate_proto::mvccpb::KeyValue;

use super::{Cluster, PointInTimeFlags, Source};
use crate::client::{Globals, Keys, insert};
use crate::command_line::Failure;
use crate::past::{self, Selection, SelectionArgs, UndoFlags, Version};

/// Operands and flags of `history`.
#[derive(Args, Debug)]
pub(super) struct History {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    keys: SelectionArgs,
    /// Output format: simple or json.
    #[arg(short, long, default_value = "simple")]
    write_out: String,
}

/// Operands and flags of `undo`.
#[derive(Args, Debug)]
pub(super) struct Undo {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    keys: SelectionArgs,
    #[command(flatten)]
    when: PointInTimeFlags,
    #[command(flatten)]
    flags: UndoFlags,
    #[command(flatten, next_help_heading = "The running cluster")]
    cluster: Globals,
}

/// Reads a record, if its key is selected.
fn selected(selection: &Selection, place: RowKey, value: &Bytes) -> Option<KeyValue> {
    record::load_key(value).ok().filter(|key| !key.is_empty() && selection.has(key))?;
    record::load(value).ok().map(|kv| KeyValue { mod_revision: place.at.main, ..kv })
}

pub(super) fn history(args: &History) -> Result<(), Failure> {
    let selection = args.keys.selection()?;
    let is_json = past::is_json(&args.write_out)?;
    let archive = args.source.open()?;
    let timeline = archive.choose(Wanted::Newest, None)?;
    let catalog = archive.catalog(timeline, &[])?;
    let contents = archive.contents(timeline)?;
    if let Some(from) = contents.mixed_from() {
        return Err(Failure::new(explain::mixed(from)));
    }
    if let Some(parent) = contents.origin().map(|origin| origin.parent).filter(|id| *id != 0) {
        let began = explain::origin(contents).unwrap_or_default();
        eprintln!("timeline {timeline} {began}; --timeline {parent:016x} shows the changes before");
    }
    let mut shown = 0;
    for span in &catalog.spans {
        let first = span.first();
        eprintln!("times and users are known from {} to {}", show(first), show(span.last()));
        let mut printed = Ok(());
        let mut print = |row: &Row, origin: Option<(u64, &str)>| {
            let Some((place, value)) = row.record() else { return };
            // The base after a gap has some of the versions before it again.
            let is_new = origin.is_some() || place.at.main > shown;
            if let Some(kv) =
                selected(&selection, place, value).filter(|_| is_new && printed.is_ok())
            {
                let mut version = Version::of(kv, place.is_tombstone);
                version.origin = origin.map(|(ms, user)| (time::show(ms), user.to_owned()));
                printed = version.print(is_json);
            }
        };
        let route = span.route(&span.bases[0], Target::Newest);
        visit_base(&archive, &route, &mut |row| print(row, None))?;
        route.changes(&archive.bucket, &mut |_, change| {
            change.rows.iter().for_each(|row| print(row, Some((change.time_ms, &change.user))));
        })?;
        printed?;
        shown = span.last().revision;
    }
    match super::status::problems(contents, &catalog).first() {
        Some(problem) => Err(Failure::new(format!("the history is incomplete: {problem}"))),
        None => Ok(()),
    }
}

fn visit_base(
    archive: &Archive,
    route: &Route,
    visit: &mut dyn FnMut(&Row),
) -> Result<(), Failure> {
    let names: Vec<_> = route.base.parts.iter().map(|it| it.name).collect();
    for (name, body) in names.iter().zip(archive.bucket.get(names.clone())) {
        Body::parse(name, body?)?.rows.iter().for_each(&mut *visit);
    }
    Ok(())
}

pub(super) fn undo(args: &Undo, cluster: &Cluster) -> Result<(), Failure> {
    let selection = args.keys.selection()?;
    let wanted = args.when.wanted()?;
    if wanted == Wanted::Newest {
        return Err(Failure::usage("set --to-rev or --at; `history` shows revisions and times"));
    }
    let is_relative = args.when.at.as_deref().is_some_and(time::is_relative);
    if is_relative && args.flags.until_rev > 0 {
        return Err(Failure::usage(
            "--until-rev carries out a plan, but this --at has moved on since; replace it by the \
             --to-rev that the plan named",
        ));
    }
    let live = cluster.live()?;
    let mut archive = args.source.open()?;
    let timeline = archive.choose(wanted, live.timeline)?;
    let old =
        archive.with_rows((timeline, wanted), backup::History::Kept, |archive, found, rows| {
            // Unlike a restore, this can ask whether the cluster was idle after the backup's end.
            let contents = archive.contents(timeline)?;
            let point = rows.point();
            let is_behind = live.timeline.is_none_or(|id| id == timeline.id)
                && contents.last().revision == point.revision
                && live.revision > point.revision;
            if let Some(why) = explain::known_until(contents, found, wanted).filter(|_| is_behind) {
                return Err(Failure::new(format!(
                    "{why}. The cluster is at revision {}, and the backup at {}: use --to-rev, or \
                 `quorate ctl undo`",
                    live.revision, point.revision
                )));
            }
            let mut old = Keys::new();
            rows.scan(Table::Key, &[], &[], &mut |row, value| {
                let Ok(place) = RowKey::parse(row) else { return ControlFlow::Continue(()) };
                match selected(&selection, place, value) {
                    Some(kv) if place.is_tombstone => drop(old.remove(&kv.key)),
                    Some(kv) => insert(&mut old, &kv),
                    None => {}
                }
                ControlFlow::Continue(())
            })?;
            eprintln!("going back to {} of timeline {timeline}", show(point));
            if is_relative && !args.flags.is_done {
                let revision = point.revision;
                let flag = archive.flag_for(timeline);
                eprintln!("to keep this plan, replace --at by --to-rev {revision}{flag}");
            }
            Ok(old)
        })?;
    cluster.run(async |session| {
        past::undo(&session.client().await?, session, &selection, &old, &args.flags).await
    })
}
