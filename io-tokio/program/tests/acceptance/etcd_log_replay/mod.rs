//! Applies the log of a real etcd, and compares every row with etcd's own database.
//!
//! ```text
//!   random load --> etcd --stopped--+--> member/wal: all entries --> core --> rows --+--> equal?
//!                                   '--> member/snap/db: rows -----------------------'
//! ```

mod load;
pub(crate) mod matrix;

use std::ops::ControlFlow;
use std::path::Path;

use quorate_core::auth::{Credential, Identified};
use quorate_core::ids::MemberId;
use quorate_core::in_memory;
use quorate_core::storage::{LogRead as _, SnapshotMetadata, StateRead, Table};
use quorate_core::time::{Duration, Time};
use quorate_io_tokio::bolt::BoltFile;
use quorate_io_tokio::disk::wal;

use crate::support::{Cluster, DEADLINE, is_quick, reference_etcd};

/// Number of random loads in a long run.
const SEEDS: u64 = 3;

/// All rows of the tables that entries change, in order.
fn listing(store: &dyn StateRead) -> Vec<String> {
    let mut rows = Vec::new();
    for table in Table::OF_ETCD.into_iter().filter(|table| *table != Table::Meta) {
        let listed = store.scan(table, &[], &[], &mut |key, value| {
            rows.push(format!("{} {} {}", table.name(), key.escape_ascii(), value.escape_ascii()));
            ControlFlow::Continue(())
        });
        listed.expect("a store that reads");
    }
    rows
}

fn check_replayed(data_dir: &Path, tokens: &[(&str, String)]) {
    let file = BoltFile::open(&data_dir.join("member/snap/db"), DEADLINE).expect("a database");
    let (_, log, _) =
        wal::read(&data_dir.join("member/wal"), &SnapshotMetadata::default()).expect("a log");
    let contents = log.load(&SnapshotMetadata::default()).expect("the whole log");
    // It is none of etcd's members, so it only applies their entries.
    let id = MemberId(2);
    let mut cluster = in_memory::Cluster::new(0, |_| ());
    cluster.start(id, |it| (it.etcd_members, it.log_is_from_etcd) = (vec![MemberId(1)], true));
    cluster.crash(id).log = contents;
    cluster.restart(id).expect("etcd's log opens");
    // Compactions go on in slices.
    cluster.advance(Duration::from_secs(2));
    let follower = cluster.member(id);
    assert_eq!(follower.outbox.fault, None);
    let expected = listing(&file);
    let found = listing(&*follower.disk.store);
    let difference = expected.iter().zip(&found).find(|(one, other)| one != other);
    assert_eq!(difference, None, "the first row that differs: etcd's, and ours");
    assert_eq!(expected.len(), found.len());
    for (user, token) in tokens {
        let facts = follower.view().facts();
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
    let seeds = if is_quick() { 1 } else { SEEDS };
    std::thread::scope(|scope| {
        (1..=seeds).for_each(|seed| drop(scope.spawn(move || run(seed))));
    });
}

#[test]
fn every_request_with_every_option_gives_the_rows_of_etcd() {
    check_load(&reference_etcd::find(), &matrix::FLAGS, |cluster| {
        matrix::run(cluster);
        Vec::new()
    });
}
