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

use bytes::Bytes;
use quorate_core::Config;
use quorate_core::config::Peer;
use quorate_core::error::StorageFault;
use quorate_core::ids::{LogIndex, Term};
use quorate_core::membership::MemberRecord;
use quorate_core::mvcc::{RevisionKey, RowKey};
use quorate_core::schema::{encode_metadata, meta};
use quorate_core::storage::{HardState, SnapshotMetadata, StateRead, Table, Write};
use quorate_io_tokio::bolt::BoltFile;
use quorate_io_tokio::bootstrap::{self, Bootstrap};
use quorate_io_tokio::cli::{self, Called, Outcome};
use quorate_io_tokio::disk::overlay::Overlay;
use quorate_io_tokio::disk::recovery::{self, InitialData};
use quorate_io_tokio::disk::{DataDir, MemberIdentity};
use quorate_proto::raftpb::ConfState;

use super::cli::Restore;
use super::{Failure, source};

/// Restores a snapshot.
pub(super) fn restore(
    flags: &Restore,
    timeout: Duration,
    called: Called,
) -> Result<String, Failure> {
    if (flags.bump_revision > 0) != flags.mark_compacted {
        return Err(Failure::words("--mark-compacted required if --revision-bump > 0"));
    }
    let cluster = check_cluster(flags)?;
    let (data_dir, wal_dir) = places(flags, called)?;
    let file = source::open(&flags.file, timeout)?;
    check_hash(&file, flags.skip_hash_check)?;
    let about = |failure: Failure| Failure {
        text: format!("cannot restore {}: {}", flags.file.display(), failure.text),
        ..failure
    };
    source::check_known(&file).map_err(about)?;
    let metadata = metadata_of(&cluster.peers);
    let writes = amend(&file, &cluster.peers, &metadata, flags.bump_revision)?;
    let rows: Arc<dyn StateRead> = Arc::new(Overlay::new(Arc::new(file), writes));
    let config = Config { member: cluster.member, cluster: cluster.cluster, ..Config::default() };
    source::check_rows(&config, &rows)?;

    let dir = DataDir::open_with_wal(&data_dir, &wal_dir)?;
    let identity = MemberIdentity { member: cluster.member, cluster: cluster.cluster };
    let vote = cluster.peers.first().map_or(0, |peer| peer.id.get());
    let hard_state = HardState { term: metadata.term, vote, commit: metadata.index };
    let entries = Vec::new();
    let data = InitialData { identity, rows, metadata, entries, hard_state };
    // The directory was empty, and another attempt needs it so.
    recovery::begin(&dir, data).inspect_err(|_| _ = std::fs::remove_dir_all(dir.member()))?;
    eprintln!(
        "restored snapshot {} to {}: added member {} to cluster {}",
        flags.file.display(),
        data_dir.display(),
        cluster.member,
        cluster.cluster
    );
    Ok(String::new())
}

/// Validates the flags as a server does that starts a new cluster.
fn check_cluster(flags: &Restore) -> Result<Bootstrap, Failure> {
    let words = [
        format!("--name={}", flags.name),
        format!("--initial-cluster={}", flags.initial_cluster),
        format!("--initial-cluster-token={}", flags.initial_cluster_token),
        format!("--initial-advertise-peer-urls={}", flags.initial_advertise_peer_urls),
    ];
    let understood = cli::parse(&words, []).and_then(|outcome| match outcome {
        Outcome::Run { flags, .. } => cli::understand(&flags, Called::Etcd),
        _ => Err(cli::CliError { code: 1, text: "no settings".to_owned() }),
    });
    let settings = understood.map_err(|error| Failure::new(error.text))?;
    bootstrap::found(&settings).map_err(|error| Failure::new(error.to_string()))
}

/// Returns the directories of data and log, which must not hold anything yet.
fn places(flags: &Restore, called: Called) -> Result<(PathBuf, PathBuf), Failure> {
    let data_dir = match flags.data_dir.as_str() {
        "" => PathBuf::from(called.data_dir(&flags.name)),
        given => PathBuf::from(given),
    };
    let is_empty =
        |path: &Path| std::fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none());
    if data_dir.exists() && !is_empty(&data_dir) {
        return Err(Failure::new(format!(
            "data-dir \"{}\" not empty or could not be read",
            data_dir.display()
        )));
    }
    let wal_dir = match flags.wal_dir.as_str() {
        "" => data_dir.join("member").join("wal"),
        given => PathBuf::from(given),
    };
    if wal_dir.exists() {
        return Err(Failure::new(format!("wal-dir \"{}\" exists", wal_dir.display())));
    }
    Ok((data_dir, wal_dir))
}

fn check_hash(file: &BoltFile, is_skipped: bool) -> Result<(), Failure> {
    match (is_skipped, file.has_hash()) {
        (true, _) => Ok(()),
        (false, true) => Ok(file.verify_hash()?),
        (false, false) => Err(Failure::new("snapshot missing hash but --skip-hash-check=false")),
    }
}

/// The position in a new cluster's log after the entries that add its members.
fn metadata_of(peers: &[Peer]) -> SnapshotMetadata {
    let voters = peers.iter().map(|peer| peer.id.get()).collect();
    SnapshotMetadata {
        index: LogIndex(peers.len() as u64),
        term: Term(1),
        conf_state: ConfState { voters, ..ConfState::default() },
    }
}

/// The rows that differ from the snapshot.
fn amend(
    file: &BoltFile,
    peers: &[Peer],
    metadata: &SnapshotMetadata,
    bump: u64,
) -> Result<Vec<Write>, Failure> {
    let mut writes = Vec::new();
    for table in [Table::Members, Table::MembersRemoved] {
        let gone = source::keys(file, table)?.into_iter();
        writes.extend(gone.map(|key| Write { table, key, value: None }));
    }
    writes.extend(peers.iter().map(|peer| {
        let record = MemberRecord {
            id: peer.id.get(),
            peer_urls: peer.peer_urls.clone(),
            name: peer.name.clone(),
            ..MemberRecord::default()
        };
        record.row()
    }));
    writes.extend(encode_metadata(metadata));
    if bump > 0 {
        let newest = newest_revision(file)?;
        let bumped = i64::try_from(bump).ok().and_then(|bump| newest.checked_add(bump));
        let main = bumped
            .ok_or_else(|| Failure::words("--bump-revision is too large; set a smaller number"))?;
        let row = RowKey { at: RevisionKey::first_of(main), is_tombstone: false };
        writes.push(Write { table: Table::Key, key: row.encode(), value: Some(Bytes::new()) });
        writes.push(meta::encode_revision(meta::SCHEDULED_COMPACT, main));
    }
    Ok(writes)
}

fn newest_revision(file: &BoltFile) -> Result<i64, StorageFault> {
    let mut newest = Ok(0);
    file.scan(Table::Key, &[], &[], &mut |key, _| {
        newest = RowKey::parse(key).map(|row| row.at.main);
        if newest.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    newest
}
