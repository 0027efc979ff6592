//! Recovers a cluster whose quorum is lost for good: one member continues alone.
//!
//! It does what `--force-new-cluster` does at a start, but shows the plan first.
//!
//! See etcd's disaster recovery guide, which has only the flag

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::member::Config;
use quorate_core::recovery::Revisions;
use quorate_core::schema::stored_metadata;
use quorate_core::storage::{LogContents, LogRead as _, SnapshotMetadata, StateRead};
use quorate_io_tokio::bootstrap::force_new_cluster::Plan;
use quorate_io_tokio::disk::store::Store;
use quorate_io_tokio::disk::{MemberIdentity, StateWrite as _, wal};

use super::owner::OwnerGuard;
use super::{Failure, directory};

/// Makes the member of `data_dir` the only one of its cluster, or prints the plan.
pub(super) fn recover(
    data_dir: &Path,
    wal_dir: &Path,
    is_dry_run: bool,
    revisions: Revisions,
    timeout: Duration,
) -> Result<String, Failure> {
    if is_dry_run {
        let readable = directory::ReadableDir::lock(data_dir, wal_dir, None, timeout)?;
        let rows = readable.rows()?;
        let metadata = stored_metadata(&*rows)?;
        let (identity, log, _) = wal::read(readable.dir.wal(), &metadata)?;
        let plan = plan(identity, &metadata, &rows, &log.load(&metadata)?, revisions)?;
        return Ok(format!("would do this: {}\n\n{}", plan.describe(identity.member), BEFORE));
    }
    let dir = directory::lock(data_dir, wal_dir, timeout)?;
    let _owner = OwnerGuard::new(&dir);
    let store = Store::open(&dir.store())?;
    let metadata = stored_metadata(&*store.snapshot())?;
    let rows = store.snapshot();
    let (identity, log, mut writer) = wal::open(dir.wal(), &metadata, wal::Settings::default())?;
    let mut contents = log.load(&metadata)?;
    let plan = plan(identity, &metadata, &rows, &contents, revisions)?;
    let text = plan.describe(identity.member);
    plan.carry_out(&mut writer, &mut contents)?;
    dir.forget_other_history()?;
    Ok(format!("done: {text}\n\n{AFTER}"))
}

fn plan(
    identity: MemberIdentity,
    metadata: &SnapshotMetadata,
    snapshot: &Arc<dyn StateRead>,
    log: &LogContents,
    revisions: Revisions,
) -> Result<Plan, Failure> {
    let config = Config::of(identity.member, identity.cluster);
    Plan::with_revisions(&config, (metadata, Arc::clone(snapshot)), log, revisions)
        .map_err(Failure::new)
}

const BEFORE: &str = "\
Before you do it:
  1. Make sure that a majority of the members is lost for good. If one of them can be started
     again, start it instead: then nothing is lost.
  2. Stop all remaining members, and run this with --dry-run on each. Continue with the member
     whose entry has the highest term; of several, with the highest entry. Writes that only the
     others have are lost.
  3. Keep a copy of the data directory.
Then run it again without --dry-run.
";

const AFTER: &str = "\
Now:
  1. Start this member as usual; --initial-cluster is ignored now. It serves at once.
  2. Check the data: the last writes before the loss may be missing.
  3. Never start the other members on their old data: move it away. Add them one by one with
     `member add`, and start each with --initial-cluster-state=existing. With --join, only start
     them: they join by themselves.
";
