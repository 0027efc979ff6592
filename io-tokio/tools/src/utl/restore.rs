//! Restores a snapshot as the data of a new cluster's member.
//!
//! ```text
//! rows of the snapshot, except  members, members_removed   those of the new cluster
//!                               consistent_index, term     n, 1
//!                               confState                  n voters
//! log                           begins after entry n of term 1, as if n entries had added them
//! ```
//!
//! Every member restores the same file, with the same flags except for its name and addresses. The
//! cluster gets a new id, so members of the old cluster cannot connect to it.
//!
//! See etcd v3.7.1 `etcdutl/snapshot/v3_snapshot.go`

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::error::StorageFault;
use quorate_core::member::Config;
use quorate_core::mvcc::RowKey;
use quorate_core::schema::meta;
use quorate_core::storage::{StateRead, Table, Write};
use quorate_io_tokio::backup::restore::new_cluster;
use quorate_io_tokio::bolt::BoltFile;
use quorate_io_tokio::bootstrap::Bootstrap;
use quorate_io_tokio::cli::settings::Settings;
use quorate_io_tokio::cli::{self, Called, Outcome};
use quorate_io_tokio::disk::recovery::InitialData;
use quorate_io_tokio::disk::{MemberIdentity, unfinished};
use quorate_io_tokio::overlay::Overlay;

use super::cli::{Destination, Restore};
use super::{Failure, source};

/// Restores a snapshot.
pub(super) fn restore(
    flags: &Restore,
    timeout: Duration,
    called: Called,
) -> Result<String, Failure> {
    if (flags.bump_revision > 0) != flags.mark_compacted {
        return Err(Failure::usage("--mark-compacted required if --revision-bump > 0"));
    }
    let member = NewMember::check(&flags.destination, called)?;
    let file = source::open(&flags.file, timeout)?;
    check_hash(&file, flags.skip_hash_check)?;
    let about = |failure: Failure| Failure {
        text: format!("cannot restore {}: {}", flags.file.display(), failure.text),
        ..failure
    };
    source::check_known(&file).map_err(about)?;
    let raised = match flags.bump_revision {
        0 => Vec::new(),
        bump => raise(newest_revision(&file)?, bump)?,
    };
    let rows = member.rows(Arc::new(Overlay::new(Arc::new(file), raised)))?;
    let Bootstrap { member: id, cluster, .. } = member.cluster;
    source::check_rows(&Config::of(id, cluster), &rows)?;
    eprintln!("restored snapshot {} to {}", flags.file.display(), member.create(rows)?);
    Ok(String::new())
}

/// The member of a new cluster that a restore creates.
pub(crate) struct NewMember {
    cluster: Bootstrap,
    data_dir: PathBuf,
    wal_dir: PathBuf,
}

impl NewMember {
    /// Validates the flags; writes nothing.
    pub(crate) fn check(flags: &Destination, called: Called) -> Result<Self, Failure> {
        let cluster = check_cluster(flags)?;
        let (data_dir, wal_dir) = places(flags, called)?;
        Ok(Self { cluster, data_dir, wal_dir })
    }

    /// Whether its cluster has other members.
    pub(crate) fn has_peers(&self) -> bool {
        self.cluster.peers.len() > 1
    }

    /// Its rows: those of a snapshot, with the new cluster's members and position.
    pub(crate) fn rows(&self, old: Arc<dyn StateRead>) -> Result<Arc<dyn StateRead>, Failure> {
        Ok(new_cluster::with_members(old, &self.cluster.peers)?)
    }

    /// Writes its directory with [these rows](Self::rows). Returns where and who it is, in words.
    pub(crate) fn create(&self, rows: Arc<dyn StateRead>) -> Result<String, Failure> {
        let Bootstrap { member, cluster, ref peers, .. } = self.cluster;
        let identity = MemberIdentity { member, cluster };
        let (metadata, hard_state) = new_cluster::log_start(peers);
        let entries = Vec::new();
        let data = InitialData { identity, rows, metadata, entries, hard_state };
        unfinished::create(&self.data_dir, &self.wal_dir, data, |_| Ok(()))?;
        Ok(format!("{}: added member {member} to cluster {cluster}", self.data_dir.display()))
    }
}

/// Validates the flags as a server does that starts a new cluster.
fn check_cluster(flags: &Destination) -> Result<Bootstrap, Failure> {
    let words = [
        format!("--name={}", flags.name),
        format!("--initial-cluster={}", flags.initial_cluster),
        format!("--initial-cluster-token={}", flags.initial_cluster_token),
        format!("--initial-advertise-peer-urls={}", flags.initial_advertise_peer_urls),
    ];
    let understood = cli::parse(&words, []).and_then(|outcome| match outcome {
        Outcome::Run { flags, .. } => Settings::of(&flags, Called::Etcd),
        _ => Err(cli::CliError { code: 1, text: "no settings".to_owned() }),
    });
    let settings = understood.map_err(|error| Failure::new(error.text))?;
    Bootstrap::of(&settings).map_err(|error| Failure::new(error.to_string()))
}

/// Returns the directories of data and log, which must not hold anything yet.
fn places(flags: &Destination, called: Called) -> Result<(PathBuf, PathBuf), Failure> {
    let data_dir = match flags.data_dir.as_str() {
        "" => PathBuf::from(called.data_dir(&flags.name)),
        given => PathBuf::from(given),
    };
    if !is_vacant(&data_dir) {
        return Err(Failure::new(format!(
            "data-dir \"{}\" not empty or could not be read",
            data_dir.display()
        )));
    }
    let wal_dir = match flags.wal_dir.as_str() {
        "" => data_dir.join("member").join("wal"),
        given => PathBuf::from(given),
    };
    // Files below an unfinished `member/` are removed with it.
    if !wal_dir.starts_with(data_dir.join("member")) && !is_vacant(&wal_dir) {
        return Err(Failure::new(format!("wal-dir \"{}\" exists", wal_dir.display())));
    }
    Ok((data_dir, wal_dir))
}

/// Whether a folder is missing, empty like a new volume, or has the remains of an earlier attempt.
fn is_vacant(folder: &Path) -> bool {
    let is_empty = |mut entries: std::fs::ReadDir| {
        entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found"))
    };
    !folder.exists() || unfinished::is_in(folder) || std::fs::read_dir(folder).is_ok_and(is_empty)
}

fn check_hash(file: &BoltFile, is_skipped: bool) -> Result<(), Failure> {
    match (is_skipped, file.has_hash()) {
        (true, _) => Ok(()),
        (false, true) => Ok(file.verify_hash()?),
        (false, false) => Err(Failure::new("snapshot missing hash but --skip-hash-check=false")),
    }
}

/// The rows that raise a store's revision from `newest`, and mark all older ones as compacted.
pub(crate) fn raise(newest: i64, bump: u64) -> Result<Vec<Write>, Failure> {
    let raised = newest.checked_add_unsigned(bump).map(new_cluster::raise_to);
    raised.ok_or_else(|| Failure::usage("--bump-revision is too large; set a smaller number"))
}

fn newest_revision(file: &BoltFile) -> Result<i64, StorageFault> {
    let mut newest = Ok(0);
    file.scan(Table::Key, &[], &[], &mut |key, _| {
        newest = RowKey::parse(key).map(|row| row.at.main);
        if newest.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    // After a recovery, only the compacted revision has the raised one until the next write.
    Ok(newest?.max(meta::load_revision(file, meta::SCHEDULED_COMPACT)?.unwrap_or(0)))
}
