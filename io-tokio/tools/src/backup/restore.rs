//! `restore`: makes a data directory, or a snapshot in etcd's format, of a past state.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use quorate_core::backup::unattended::{self, Obstacle, Request};
use quorate_core::backup::{History, Owner, Point, Route, Timeline, Wanted};
use quorate_io_tokio::backup::now_ms;
use quorate_io_tokio::backup::restore::explain::{self, show};
use quorate_io_tokio::backup::restore::{Archive, new_cluster, time};
use quorate_io_tokio::cli::Called;
use quorate_io_tokio::overlay::Overlay;
use quorate_io_tokio::units::show_bytes;

use super::{PointInTimeFlags, Source};
use crate::command_line::{Failure, print};
use crate::utl::{Destination, NewMember, raise, save_rows};

/// Operands and flags of `restore`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    when: PointInTimeFlags,
    /// Write a snapshot in etcd's format, instead of a data directory.
    #[arg(long, value_name = "FILE", conflicts_with = "data_dir")]
    snapshot: Option<PathBuf>,
    #[command(flatten)]
    destination: Destination,
    /// Number to add to the restored revision; 0 for more than the lost cluster can have served.
    #[arg(long, default_value_t = 0)]
    bump_revision: u64,
    /// Accepted and ignored: older revisions are marked as compacted whenever they are raised.
    #[arg(long)]
    mark_compacted: bool,
    /// Keep revisions and history as they were. Clients that have seen later ones must restart.
    #[arg(long)]
    keep_revisions: bool,
    /// Say what would be restored, and write nothing.
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn restore(args: &Arguments) -> Result<(), Failure> {
    if args.keep_revisions && (args.bump_revision > 0 || args.mark_compacted) {
        return Err(Failure::usage(
            "--keep-revisions excludes --bump-revision and --mark-compacted",
        ));
    }
    let member =
        args.snapshot.is_none().then(|| NewMember::check(&args.destination, Called::Quorate));
    let member = member.transpose()?;
    let wanted = args.when.wanted()?;
    let mut archive = args.source.open()?;
    let timeline = archive.choose(wanted, None)?;
    let has_peers = member.as_ref().is_some_and(NewMember::has_peers);
    let history = if args.keep_revisions { History::Kept } else { History::Compacted };
    let text = archive.with_rows((timeline, wanted), history, |archive, found, past| {
        let point = past.point();
        let bump = args.bump(archive, point, has_peers)?;
        let first = point.revision.saturating_add_unsigned(bump);
        let raised = if bump > 0 { raise(point.revision, bump)? } else { Vec::new() };
        let origin = archive.inventory.origin_of_restore(timeline, point, first, now_ms());
        let rows = new_cluster::of_past(past.clone(), raised, origin)?;
        let state = format!("{} of timeline {timeline}", show(point));
        let mut text = match (&args.snapshot, &member) {
            (Some(path), _) if !args.dry_run => {
                save_rows(path, &rows)?;
                format!("restored {state} to {}\n", path.display())
            }
            (_, Some(member)) if !args.dry_run => {
                let rows = Overlay::new(member.rows(rows)?, [past.restore.digest_row()]);
                format!("restored {state} to {}\n", member.create(Arc::new(rows))?)
            }
            _ => format!("would restore {state}, {}\n", sources(&found.route)),
        };
        let contents = archive.contents(timeline)?;
        text.extend(explain::origin(contents).map(|began| format!("that timeline {began}\n")));
        text.extend(explain::left_behind(archive, contents).map(|why| format!("warning: {why}\n")));
        if wanted == Wanted::Newest {
            let until = time::show_with_age(contents.last().time_ms);
            text += &format!("the backup is known to be true until {until}\n");
        }
        if bump > 0 {
            text += &format!("revisions go on from {first}; older ones count as compacted\n");
        }
        if args.dry_run {
            text.extend(setting_for_join(archive, timeline, wanted));
        }
        text.extend(has_peers.then(|| for_other_members(timeline, point, bump)));
        Ok::<_, Failure>(text)
    })?;
    if has_peers && !args.keep_revisions && args.bump_revision == 0 {
        eprintln!(
            "warning: if a cluster was already restored from this backup in the last 24 hours, and \
             has served without this --backup-url, restore with a --bump-revision beyond its \
             revisions. This restore could repeat them, because the first revision of several \
             members changes only once a day"
        );
    }
    print(text.as_bytes())
}

/// Names the setting for which machines would otherwise wait, after the cluster is stopped.
fn setting_for_join(archive: &Archive, timeline: Timeline, wanted: Wanted) -> Option<String> {
    let inventory = &archive.inventory;
    let request = Request { wanted, timeline: Some(timeline), given_up: None };
    let value = match unattended::choose(request, inventory, inventory, &Owner::default()) {
        Err(Obstacle::Superseded { later, .. } | Obstacle::OtherOwner { later, .. }) => {
            format!("{timeline}:{:016x}, which gives up the later timeline", later.id)
        }
        _ if inventory.choose(wanted) == Ok(timeline) => return None,
        _ => timeline.to_string(),
    };
    Some(format!("with --join, --restore-from also needs --restore-timeline {value}\n"))
}

/// Says what a restore reads.
fn sources(route: &Route) -> String {
    let objects = route.base.parts.iter().chain(&route.segments);
    let count = route.segments.len();
    let bytes = show_bytes(objects.map(|it| it.bytes).sum());
    format!("from the base at revision {} and {count} segments, {bytes}", route.base.point.revision)
}

fn for_other_members(timeline: Timeline, point: Point, bump: u64) -> String {
    let revisions = match bump {
        0 => "--keep-revisions".to_owned(),
        bump => format!("--bump-revision {bump}"),
    };
    let same = format!("--timeline {timeline} --entry {} {revisions}", point.position.index);
    format!("the other members need the same state: {same}\n")
}

impl Arguments {
    /// The number to add to the revision of this point.
    fn bump(&self, archive: &Archive, point: Point, has_peers: bool) -> Result<u64, Failure> {
        if self.keep_revisions || self.bump_revision > 0 {
            return Ok(self.bump_revision);
        }
        Ok(new_cluster::bump(archive, point, has_peers)?)
    }
}
