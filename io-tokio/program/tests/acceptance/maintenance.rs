//! Alarms, quota, compaction, defragmentation and downgrades. A real etcd 3.7 must pass as well.

use std::collections::BTreeSet;

use quorate_core::output::Batch;
use quorate_core::schema::{RevisionKey, meta};
use quorate_core::storage::{Table, Write};
use quorate_io_tokio::disk::store::Store;
use quorate_io_tokio::disk::{CompactionPriority, StateWrite as _};
use quorate_proto::etcdserverpb::StatusResponse;
use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;
use serde_json::Value;
use tonic::Code;

use crate::support::api::{Api, leader_of, let_all_catch_up};
use crate::support::ctl::Ctl;
use crate::support::files::{SmallDisk, noise, used};
use crate::support::held::has_test_points;
use crate::support::{self, Cluster, Member, Options, assert_eventually, wait_for};

const NO_SPACE: &str = "Error: etcdserver: mvcc: database space exceeded";
const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const QUOTA_BYTES: i64 = 2 << 20;

/// Starts one member in short runs, else three.
fn start(flags: &[&str]) -> Cluster {
    Cluster::start_steady(if support::is_quick() { 1 } else { 3 }, flags)
}

fn apis(cluster: &Cluster) -> Vec<Api> {
    cluster.members.iter().map(Member::api).collect()
}

fn status(api: &Api) -> StatusResponse {
    api.status().expect("a status")
}

/// Puts to one key until there is no space left.
fn fill(api: &Api) {
    for n in 0..1_000 {
        if let Err(refused) = api.put("filling", noise(n, 64 << 10)) {
            assert_eq!(refused.code(), Code::ResourceExhausted, "{refused:?}");
            assert_eq!(refused.message(), "etcdserver: mvcc: database space exceeded");
            assert!(n >= 10, "refused after {n}");
            return;
        }
    }
    panic!("the quota never ended");
}

#[test]
fn cluster_over_quota_can_be_recovered() {
    let sizes: &[usize] = if support::is_quick() { &[1] } else { &[1, 3] };
    for &size in sizes {
        let cluster =
            Cluster::start_steady(size, &[&format!("--quota-backend-bytes={QUOTA_BYTES}")]);
        let ctl = Ctl::find(&cluster);
        let apis = apis(&cluster);
        let status_of_all = || apis.iter().map(status).collect::<Vec<_>>();
        assert!(status_of_all().iter().all(|one| one.db_size_quota == QUOTA_BYTES));
        assert_eq!(ctl.run(&["put", "kept", "safe"]), "OK\n");
        fill(&apis[0]);

        // The called member raised the alarm, and all members know it. Others may have raised their
        // own.
        let member = status(&apis[0]).header.expect("a header").member_id;
        let raised = format!("memberID:{member} alarm:NOSPACE");
        wait_for("the alarm is known", || {
            status_of_all().iter().all(|one| one.errors.contains(&raised))
        });
        assert!(alarms(&ctl, "list").contains(&raised));
        // Requests that need space are refused by every member; others still work.
        let last = ctl.at(cluster.members[size - 1].url());
        assert_eq!(last.fail(&["put", "small", "v"]), NO_SPACE);
        let no_lease = last.fail(&["lease", "grant", "60"]);
        assert!(no_lease.contains("etcdserver: mvcc: database space exceeded"), "{no_lease}");
        assert_eq!(last.fail_with_input(&["txn"], "\nput a 1\n\n\n"), NO_SPACE);
        assert_eq!(last.run_with_input(&["txn"], "\nget kept\n\n\n"), "SUCCESS\n\nkept\nsafe\n");
        assert_eq!(last.run(&["get", "kept"]), "kept\nsafe\n");
        assert_eq!(last.run(&["del", "absent"]), "0\n");

        let revision = status_of_all()[0].header.expect("a header").revision.to_string();
        let compacted = format!("compacted revision {revision}\n");
        assert_eq!(ctl.run(&["compact", &revision, "--physical"]), compacted);
        assert_defragments(&ctl, &cluster);
        assert_eq!(ctl.fail(&["put", "small", "v"]), NO_SPACE, "until the alarm is disarmed");
        let all = alarms(&ctl, "list");
        assert!(all.iter().all(|line| line.ends_with(" alarm:NOSPACE")), "{all:?}");
        assert_eq!(alarms(&ctl, "disarm"), all);
        assert_eq!(alarms(&ctl, "list"), BTreeSet::new());
        assert_eq!(last.run(&["put", "small", "v"]), "OK\n", "there is room at once");
        assert_eq!(ctl.run(&["get", "kept"]), "kept\nsafe\n");
        wait_for("the space comes back", || {
            status_of_all().iter().all(|one| one.db_size < QUOTA_BYTES / 4)
        });
        let_all_catch_up(&cluster);
        assert!(status_of_all().iter().all(|one| one.errors.is_empty()));
    }
}

/// The listed alarms, or the disarmed ones.
fn alarms(ctl: &Ctl, verb: &str) -> BTreeSet<String> {
    ctl.run(&["alarm", verb]).lines().map(|line| line.trim_end().to_owned()).collect()
}

fn assert_defragments(ctl: &Ctl, cluster: &Cluster) {
    let expected: Vec<String> = cluster
        .members
        .iter()
        .map(|member| format!("Finished defragmenting etcd member[{}]", member.url()))
        .collect();
    let said = ctl.run(&["defrag"]);
    // Later versions of etcdctl also print the duration.
    let first =
        |line: &str| line.split_once("].").map_or(line.to_owned(), |it| it.0.to_owned() + "]");
    assert_eq!(said.lines().map(first).collect::<Vec<_>>(), expected);
}

#[test]
fn defragmentation_does_not_block_clients() {
    let cluster = start(&[]);
    let ctl = Ctl::find(&cluster);
    let apis = apis(&cluster);
    for n in 0..50 {
        apis[0].put("k", noise(n, 10_000)).expect("a put");
    }
    for (member, api) in cluster.members.iter().zip(&apis) {
        let held = has_test_points().then(|| member.hold("defragment"));
        std::thread::scope(|scope| {
            scope.spawn(|| assert_defragments(&ctl, &cluster));
            held.iter().for_each(|held| held.wait_until_reached());
            api.put("k", noise(1, 10)).expect("a put");
            drop(held);
        });
    }
    let hashes = || {
        let all = ctl.json(&["endpoint", "hashkv"]);
        let all = all.as_array().expect("one per endpoint").clone();
        all.iter().map(|one| one["HashKV"]["hash"].clone()).collect::<Vec<Value>>()
    };
    wait_for("equal hashes", || hashes().windows(2).all(|two| two[0] == two[1]));
}

#[test]
fn member_reports_its_status() {
    let cluster = Cluster::start_steady(3, &[]);
    let apis = apis(&cluster);
    apis[0].put("k", noise(1, 100_000)).expect("a put");
    let quota = 2 << 30;
    for api in &apis {
        // The version is decided at the first start, once all members have reported theirs.
        let summary = |one: StatusResponse| {
            let sizes = one.db_size >= one.db_size_in_use && one.db_size_in_use >= 100_000;
            let raft = one.raft_applied_index > 3 && one.raft_index >= one.raft_applied_index;
            let info = one.downgrade_info.unwrap_or_default();
            (one.version, one.storage_version, one.db_size_quota, sizes && raft, info.enabled)
        };
        let expected = ("3.7.4".to_owned(), "3.7.0".to_owned(), quota, true, false);
        assert_eventually(&expected, || summary(status(api)));
    }
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/admin/mod.rs")]
fn downgrade_is_enabled_and_cancelled() {
    use DowngradeAction::{Cancel, Enable, Validate};
    let cluster = Cluster::start_steady(3, &[]);
    let leader = leader_of(&cluster);
    let apis = apis(&cluster);
    let one = &apis[leader];
    let other = &apis[(leader + 1) % 3];
    let version = || other.downgrade(Cancel, "").expect("a version");
    assert_eventually(&"3.7".to_owned(), version);
    let refused = |action, to: &str| {
        let refused = other.downgrade(action, to).expect_err("a refusal");
        (refused.code(), refused.message().to_owned())
    };
    let format = "etcdserver: wrong downgrade target version format".to_owned();
    let target = "etcdserver: invalid downgrade target version".to_owned();
    let twice = "etcdserver: cluster has a downgrade job in progress".to_owned();
    for (word, expected) in
        [("", &format), ("3", &format), ("3.x", &format), ("3.7", &target), ("3.5.0", &target)]
    {
        assert_eq!(refused(Validate, word), (Code::InvalidArgument, expected.clone()), "{word:?}");
        assert_eq!(refused(Enable, word), (Code::InvalidArgument, expected.clone()), "{word:?}");
    }
    assert_eq!(other.downgrade(Validate, "3.6").expect("possible"), "3.7");
    assert_eq!(other.downgrade(Enable, "3.6.0").expect("enabled"), "3.7");

    let downgrade = |api: &Api| {
        let status = status(api);
        let info = status.downgrade_info.unwrap_or_default();
        (status.version, info.enabled, info.target_version)
    };
    for api in &apis {
        let expected = ("3.7.4".to_owned(), true, "3.6.0".to_owned());
        assert_eventually(&expected, || downgrade(api));
    }
    // The leader lowers the cluster version first; the next target would be 3.5.
    let in_process = (Code::FailedPrecondition, twice);
    assert_eventually(&in_process, || refused(Validate, "3.5"));
    assert_eq!(refused(Enable, "3.6"), (Code::InvalidArgument, target));
    one.put("k", vec![1]).expect("members serve as before");

    assert_eq!(one.downgrade(Cancel, "").expect("cancelled"), "3.6");
    for api in &apis {
        assert_eventually(&("3.7.4".to_owned(), false, String::new()), || downgrade(api));
    }
    assert_eventually(&"3.7".to_owned(), version);
}

#[test]
fn downgrade_survives_restart() {
    let mut cluster = Cluster::start_steady(1, &[]);
    let version = |cluster: &Cluster| apis(cluster)[0].downgrade(DowngradeAction::Cancel, "");
    assert_eventually(&Some("3.7".to_owned()), || version(&cluster).ok());
    apis(&cluster)[0].downgrade(DowngradeAction::Enable, "3.6").expect("enabled");
    cluster.members[0].restart();
    let info = status(&apis(&cluster)[0]).downgrade_info.unwrap_or_default();
    assert_eq!((info.enabled, info.target_version.as_str()), (true, "3.6.0"));
}

#[test]
fn auto_compaction_removes_old_revisions() {
    let cluster = start(&["--auto-compaction-retention=2s"]);
    let apis = apis(&cluster);
    let first = apis[0].put("k", vec![0]).expect("a put");
    for n in 0..5 {
        apis[0].put("k", vec![n]).expect("a put");
    }
    wait_for("compacted", || {
        let refused = apis[1 % apis.len()].get_at("k", first).err();
        refused.is_some_and(|it| it.message() == COMPACTED)
    });
    assert_eq!(apis[2 % apis.len()].get_at("k", 0).expect("a range").count, 1);
}

#[test]
#[release_tier(covered_by = "disk_space::one_full_disk_is_tolerated_and_two_refuse_writes")]
fn full_disk_loses_nothing_and_can_be_freed() {
    support::require_quorate();
    let mut cluster = Cluster::prepare(1, &Options::default());
    let _disk = SmallDisk::mount(&cluster.members[0].data_dir, 480 << 20);
    cluster.members[0].start();
    let ctl = Ctl::find(&cluster);
    let api = cluster.members[0].api();
    let mut last = 0;
    let refused = (0..5_000).find_map(|n| {
        let put = api.put("filling", noise(n, 256 << 10));
        last = if put.is_ok() { n } else { last };
        put.err()
    });
    assert_eq!(refused.expect("the disk is small").code(), Code::ResourceExhausted);
    assert!(alarms(&ctl, "list").iter().all(|line| line.ends_with("alarm:NOSPACE")));
    let newest = |api: &Api| api.get_at("filling", 0).expect("a range").kvs[0].value.to_vec();
    assert_eq!(newest(&api), noise(last, 256 << 10));

    // No data is lost, and a full disk does not keep the member from starting.
    cluster.members[0].restart();
    let api = cluster.members[0].api();
    assert_eq!(newest(&api), noise(last, 256 << 10));
    let revision = api.status().expect("a status").header.expect("a header").revision;
    ctl.run(&["compact", &revision.to_string(), "--physical"]);
    ctl.run(&["defrag"]);
    wait_for("room", || {
        ctl.run(&["alarm", "disarm"]);
        api.put("after", vec![1]).is_ok()
    });
    assert_eq!(newest(&api), noise(last, 256 << 10));
}

#[test]
#[release_tier(covered_by = "core/src/budgets/disk_budget/tests.rs")]
fn move_to_segments_begins_only_if_it_fits_and_garbage_goes_meanwhile() {
    support::require_quorate();
    let root = tempfile::tempdir().expect("a folder");
    let disk = SmallDisk::mount(root.path(), 256 << 20);
    drop(Store::open(root.path()).expect("a store"));
    let note = root.path().join("older-releases-cannot-read-this-store.incoming");
    std::fs::remove_file(note).expect("the note of the format");
    let mut store = Store::open(root.path()).expect("a store of layout 2");
    let mut commit = |writes: Vec<Write>| {
        store.write(Batch { writes, ..Batch::default() }).expect("a write");
        store.sync().expect("a sync");
    };
    let record = |main: u64, is_put: bool| Write {
        table: Table::Key,
        key: RevisionKey { main: main.cast_signed(), sub: 0 }.to_array().to_vec().into(),
        value: is_put.then(|| noise(main, 1 << 20).into()),
    };
    commit((0..40).map(|n| record(n, true)).collect());
    let value = Some(meta::encode_number(3));
    commit(vec![Write { table: Table::Meta, key: "quorate.layout".into(), value }]);
    commit((40..48).map(|n| record(n, true)).collect());
    commit((40..48).map(|n| record(n, false)).collect());

    // On this disk, 80 MiB must stay free.
    disk.fill_until(105 << 20);
    store.defragment_automatically()(CompactionPriority::Incremental).ok();
    assert!(store.is_outdated());
    assert_eq!(used(&root.path().join("0000000000000001/records")), (0, 0));

    disk.make_room();
    store.defragment_automatically()(CompactionPriority::Incremental).expect("space");
    assert!(!store.is_outdated());
}

#[test]
#[release_tier(covered_by = "disk_space::defragmentation_waits_until_its_copy_fits")]
fn disk_space_is_reclaimed_automatically() {
    support::require_quorate();
    const KEYS: u64 = 20_000;
    let cluster = Cluster::start_steady(1, &[]);
    let api = &apis(&cluster)[0];
    let store = cluster.members[0].data_dir.join("member/store");
    for version in 0..5 {
        for first in (0..KEYS).step_by(100) {
            let pair = |n: u64| (format!("key {n:08}"), noise(n * 5 + version, 256));
            api.put_all((first..first + 100).map(pair)).expect("a transaction");
        }
    }
    // 256 bytes of value, 48 of the record around it, 17 of its key, and the store's overhead.
    let live = KEYS * (256 + 48 + 17);
    wait_for("written out", || used(&store).0 + used(&store).1 > 4 * live);
    let revision = status(api).header.expect("a header").revision;
    api.compact(revision).expect("a compaction");
    let mut seen = (0, 0);
    wait_for("the space comes back", || {
        seen = used(&store);
        seen.0 <= live * 14 / 10
    });
    println!("live {live}, tables {}, journals {}", seen.0, seen.1);
    assert!(seen.1 <= 140 << 20, "journals: {}", seen.1);
    wait_for("the reported size", || status(api).db_size.unsigned_abs() <= live * 14 / 10);
}
