//! `restore`: makes a data directory, or a snapshot in etcd's format, of a past state.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use quorate_core::backup::{History, Target, raised_revision};
use quorate_core::storage::StateRead;
use quorate_io_tokio::backup::now_ms;
use quorate_io_tokio::bolt::as_etcds;
use quorate_io_tokio::cli::Called;
use quorate_io_tokio::disk::overlay::Overlay;

use super::archive::{Archive, show};
use super::{Source, When, time};
use crate::command_line::{Failure, print};
use crate::utl::{Destination, NewMember, raise, save_rows};

/// Clocks that differ by more are not trusted to tell how long the backup has ended.
const SKEW_MS_MAX: u64 = 3_600_000;

/// Operands and flags of `restore`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    when: When,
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
}

pub(super) fn restore(words: &Arguments) -> Result<(), Failure> {
    if words.keep_revisions && (words.bump_revision > 0 || words.mark_compacted) {
        return Err(Failure::words(
            "--keep-revisions excludes --bump-revision and --mark-compacted",
        ));
    }
    let member =
        words.snapshot.is_none().then(|| NewMember::check(&words.destination, Called::Quorate));
    let (member, target) = (member.transpose()?, words.when.target()?);
    let archive = Archive::open(&words.source)?;
    let history = if words.keep_revisions { History::Kept } else { History::Compacted };
    let text = archive.with_rows(target, history, |past| {
        let point = past.point();
        let bump = words.bump(&archive, point.revision)?;
        let rows: Arc<dyn StateRead> = past.clone();
        let raised = if bump > 0 { raise(point.revision, bump)? } else { Vec::new() };
        let rows = Arc::new(Overlay::new(Arc::new(as_etcds(&rows)?), raised));
        let mut text = format!("restored {} of timeline {}", show(point), past.timeline);
        if let Some(path) = &words.snapshot {
            save_rows(path, &(rows as _))?;
            text += &format!(" to {}\n", path.display());
        } else if let Some(member) = &member {
            text += &format!(" to {}\n", member.create(member.rows(rows)?)?);
        }
        if bump > 0 {
            let first = point.revision.saturating_add_unsigned(bump);
            text += &format!("revisions go on from {first}; older ones count as compacted\n");
        }
        if member.as_ref().is_some_and(NewMember::has_peers) {
            let when = match target {
                Target::Revision(revision) => format!("--rev {revision}"),
                Target::Newest | Target::Time(_) => format!("--at {}", time::show(point.time_ms)),
            };
            let revisions = match bump {
                0 => "--keep-revisions".to_owned(),
                bump => format!("--bump-revision {bump}"),
            };
            let same = format!("--timeline {} {when} {revisions}", past.timeline);
            text += &format!("the other members need the same state: {same}\n");
        }
        Ok(text)
    })?;
    print(text.as_bytes())
}

impl Arguments {
    /// The number to add to this revision.
    fn bump(&self, archive: &Archive, revision: i64) -> Result<u64, Failure> {
        if self.keep_revisions || self.bump_revision > 0 {
            return Ok(self.bump_revision);
        }
        let (highest, now_ms) = (archive.highest, now_ms());
        if highest.time_ms > now_ms + SKEW_MS_MAX {
            return Err(Failure::new(format!(
                "the backup ends at {}, but here it is {}; correct this machine's clock, or set \
                 --bump-revision",
                show(highest),
                time::show(now_ms)
            )));
        }
        Ok(raised_revision(highest, now_ms).abs_diff(revision))
    }
}
