//! Blocks that the disk cannot read are repaired like damaged ones. Errors that pass cost no data.

use super::{CUT_EARLY, KEYS, assert_right, fill, fill_and_cut};
use crate::support::api::{leader_of, let_all_catch_up};
use crate::support::bad_blocks::{self, BadBlocks};
use crate::support::{Cluster, Member, Options, require_quorate, wait_for, wal};

const UNREADABLE: &str = "the disk cannot read it: Input/output error";
const REPAIRED: &str = "has replaced this member's corrupt data";
const SET_ASIDE: &str = "the store is damaged: it is set aside";

fn start(size: usize, options: &Options) -> Cluster {
    require_quorate();
    let mut cluster = Cluster::prepare(size, options);
    bad_blocks::prepare(&mut cluster);
    cluster.start_prepared();
    cluster
}

/// Writes keys that each member has only in the files of its store.
fn fill_all(cluster: &Cluster) {
    fill(&cluster.members[0]);
    let_all_catch_up(cluster);
    let filled = cluster.members[0].api().status().unwrap().raft_applied_index;
    for member in &cluster.members {
        member.api().defragment().unwrap();
        wal::write_until_cut(member, filled);
    }
}

fn assert_serves_all(member: &Member) {
    let api = member.api();
    wait_for("all keys", || api.range_all(false).is_ok_and(|all| all.kvs.len() >= KEYS));
    assert_right(&api);
}

#[test]
#[release_tier(covered_by = "core/tests/all/state_cluster/corruption.rs")]
fn block_that_a_read_or_a_defragmentation_meets_is_repaired() {
    let cluster = start(3, &Options::steady(&CUT_EARLY));
    fill_all(&cluster);
    let leader = leader_of(&cluster);
    for (after_leader, files) in [(1, "records/*"), (2, "*/tables/*")] {
        let member = &cluster.members[(leader + after_leader) % 3];
        let _bad = BadBlocks::in_store(member, files);
        let failure = match files {
            "records/*" => member.api().snapshot_bytes().map(drop),
            _ => member.api().defragment(),
        };
        assert!(failure.is_err(), "{files}");
        member.wait_for_log(REPAIRED);
        assert!(member.log().contains(UNREADABLE), "{files}");
        assert!(member.metric("quorate_disk_read_errors_total") > 0.0);
        assert_serves_all(member);
    }
}

#[test]
fn block_that_a_start_meets_is_rebuilt_from_the_log() {
    let mut cluster = start(1, &Options::default());
    let member = &mut cluster.members[0];
    fill(member);
    for files in ["records/*", "*/tables/*", "*.jnl", "*/current"] {
        member.api().defragment().unwrap();
        member.kill();
        let _bad = BadBlocks::in_store(member, files);
        member.start();
        let log = member.log();
        assert!(log.contains(SET_ASIDE) && log.contains(UNREADABLE), "{files}: {log}");
        assert_serves_all(member);
    }
}

#[test]
fn single_member_gives_advice_and_keeps_its_data_until_the_error_passes() {
    let mut cluster = start(1, &Options::with_flags(&CUT_EARLY));
    let member = &mut cluster.members[0];
    fill_and_cut(member);
    let bad = BadBlocks::in_store(member, "records/*");
    member.api().snapshot_bytes().unwrap_err();
    assert!(!member.wait_for_exit().success());
    drop(bad);
    for files in ["store/*", "wal/*.wal"] {
        let _bad = BadBlocks::at(member, files);
        let log = member.fail_to_start();
        assert!(log.contains(UNREADABLE) && log.contains("restore a snapshot"), "{files}: {log}");
    }
    member.start();
    assert_serves_all(member);
}

#[test]
fn cluster_serves_again_when_errors_of_all_members_pass() {
    let mut cluster = start(3, &Options::calm(&CUT_EARLY));
    fill_all(&cluster);
    let fail_all = |cluster: &Cluster, files| -> Vec<_> {
        cluster.members.iter().map(|member| BadBlocks::at(member, files)).collect()
    };

    let bad = fail_all(&cluster, "store/*/records/*");
    for member in &cluster.members {
        member.api().snapshot_bytes().unwrap_err();
        member.wait_for_log("this member's data is corrupt");
    }
    drop(bad);
    cluster.members.iter().for_each(assert_serves_all);

    // The second start must not put the empty store in the place of the one that was set aside.
    cluster.kill_all();
    let bad = fail_all(&cluster, "store/*/records/*");
    for _ in 0..2 {
        cluster.kill_all();
        cluster.members.iter_mut().for_each(Member::spawn);
        cluster.members.iter().for_each(|member| member.wait_for_log(SET_ASIDE));
    }
    drop(bad);
    cluster.members.iter().for_each(assert_serves_all);
}
