//! Applies the log of a real etcd, and compares every row with etcd's own database.
//!
//! ```text
//!   random load --> etcd --stopped--+--> member/wal: all entries --> core --> rows --+--> equal?
//!                                   '--> member/snap/db: rows -----------------------'
//! ```

mod load;
pub(crate) mod matrix;

use std::path::Path;

use quorate_core::auth::{Credential, Identified};
use quorate_core::storage::{LogRead as _, SnapshotMetadata};
use quorate_core::time::Time;
use quorate_io_tokio::bolt::BoltFile;
use quorate_io_tokio::disk::wal;

use self::follower::{Follower, listing};
use crate::support::{Cluster, DEADLINE, reference_etcd};

#[path = "../../../../core/tests/etcd_entries/follower.rs"]
mod follower;

/// Number of random loads.
const SEEDS: u64 = 3;

fn check_replayed(data_dir: &Path, tokens: &[(&str, String)]) {
    let file = BoltFile::open(&data_dir.join("member/snap/db"), DEADLINE).expect("a database");
    let (_, log, _) =
        wal::read(&data_dir.join("member/wal"), &SnapshotMetadata::default()).expect("a log");
    let contents = log.load(&SnapshotMetadata::default()).expect("the whole log");
    let mut follower = Follower::new();
    let committed = contents.hard_state.commit;
    for entry in contents.entries.into_iter().filter(|entry| entry.index <= committed) {
        let index = entry.index;
        follower.apply(entry).unwrap_or_else(|why| panic!("halted at entry {index}: {why}"));
    }
    follower.wait();
    let (expected, found) = (listing(&file), listing(&follower.rows));
    let differs = |(one, other): &(&str, &str)| one != other;
    let difference = expected.lines().zip(found.lines()).find(differs);
    assert_eq!(difference, None, "the first row that differs: etcd's, and ours");
    assert_eq!(expected.lines().count(), found.lines().count());
    for (user, token) in tokens {
        let facts = &follower.view().facts;
        let known = facts.auth.identify(Credential::Token(token), facts.applied, Time::ZERO);
        let Ok(Identified::As { who, .. }) = known else { panic!("{token} is {known:?}") };
        assert_eq!(&*who.user, *user);
    }
}

/// Runs a load, which returns valid tokens, on a new etcd, and checks its log.
fn check_load(
    etcd: &Path,
    flags: &[&str],
    load: impl FnOnce(&Cluster) -> Vec<(&'static str, String)>,
) {
    let mut cluster = Cluster::start_program(etcd, 1, &[flags, &["--bcrypt-cost=4"]].concat());
    let tokens = load(&cluster);
    // etcd removes compacted rows in the background.
    let compacted = cluster.members[0].metric("etcd_debugging_mvcc_compact_revision");
    if compacted > 0.0 {
        let line = format!("finished scheduled compaction\",\"compact-revision\":{compacted},");
        cluster.members[0].wait_for_log(&line);
    }
    cluster.members[0].stop();
    check_replayed(&cluster.members[0].data_dir, &tokens);
}

#[test]
fn replaying_etcds_log_gives_etcds_rows() {
    let etcd = &reference_etcd::find();
    let run = |seed: u64| check_load(etcd, &[], |cluster| load::run(cluster, seed));
    std::thread::scope(|scope| {
        (1..=SEEDS).for_each(|seed| drop(scope.spawn(move || run(seed))));
    });
}

#[test]
fn every_request_with_every_option_gives_the_rows_of_etcd() {
    check_load(&reference_etcd::find(), &matrix::FLAGS, |cluster| {
        matrix::run(cluster);
        Vec::new()
    });
}
