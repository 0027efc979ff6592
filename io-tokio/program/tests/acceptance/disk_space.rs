//! Disk space: the reported size is correct, and the used space does not grow without need.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_core::output::Batch;
use quorate_core::storage::{Table, Write};
use quorate_io_tokio::disk::store::Store;
use quorate_io_tokio::disk::{CompactionPriority, StateWrite as _};
use quorate_proto::etcdserverpb::{LeaseKeepAliveRequest, StatusResponse};
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::support::api::{Api, ClientPort, agreed_state, leader_of};
use crate::support::files::{MIB, SmallDisk, copy_folder, files, noise, used};
use crate::support::offline::{Tool, text};
use crate::support::{
    Cluster, Member, Options, is_quorate, let_pass, number_from, program, reference_etcd,
    require_quorate, wait_for, wait_for_some, wal,
};

#[test]
#[release_tier(covered_by = "io-tokio/src/disk/store/size.rs")]
fn overwritten_large_value_needs_only_its_size() {
    const QUOTA: u64 = 32 << 20;
    const BYTES: usize = 900_000;
    let mut cluster = Cluster::start_steady(1, &[&format!("--quota-backend-bytes={QUOTA}")]);
    let api = cluster.members[0].api();
    for first in (0..2_000).step_by(100) {
        let pairs = (first..first + 100).map(|n| (format!("small {n}"), vec![1]));
        api.put_all(pairs).expect("a transaction");
    }
    // All versions together have three times the size of the quota.
    for n in 0..110 {
        let put = api.put("large", noise(n, BYTES));
        let revision = put.unwrap_or_else(|refused| panic!("put {n}: {refused:?}"));
        api.compact(revision).expect("a compaction");
    }
    if is_quorate() {
        let check_size = |api: &Api| {
            let size = || api.status().expect("a status").db_size_in_use;
            let one = BYTES as i64..2 * BYTES as i64;
            wait_for("the size of what is left", || one.contains(&size()));
        };
        check_size(&api);
        cluster.members[0].restart();
        check_size(&cluster.members[0].api());
    }
}

fn status(api: &Api) -> StatusResponse {
    let status = api.status().expect("a status");
    assert_eq!(status.errors, [""; 0]);
    status
}

/// Sends the requests of a Kubernetes cluster. Each step updates ten objects, one of them large,
/// and renews a lease.
fn load_like_kubernetes(api: &Api, steps: u64) {
    const OBJECTS: u64 = 1_500;
    let pod = |n: u64| format!("/registry/pods/default/pod-{}", n % OBJECTS);
    for first in (0..OBJECTS).step_by(100) {
        let pairs = (first..first + 100).map(|n| (pod(n), noise(n, 1_024)));
        api.put_all(pairs).expect("a transaction");
    }
    let leases: Vec<i64> = (0..20).map(|_| api.grant(3_600).expect("a lease")).collect();
    for (step, lease) in (1..=steps).zip(leases.iter().cycle()) {
        for n in step * 10..step * 10 + 9 {
            api.put(&pod(n * 7), noise(n, 1_024)).expect("a put");
        }
        let large = format!("/registry/configmaps/large-{}", step % 4);
        let revision = api.put(&large, noise(step, 900_000)).expect("a put");
        assert!(api.renew(*lease).expect("a renewal") > 0);
        if step.is_multiple_of(25) {
            api.compact_physically(revision).expect("a compaction");
            // A snapshot keeps files in use that the store wants to remove.
            api.snapshot_bytes().expect("a snapshot");
        }
    }
}

/// `QUORATE_SPACE_STEPS` sets the length of the load, and of the idle time after it.
#[test]
#[release_tier(covered_by = "core/src/budgets/disk_budget/tests.rs")]
fn kubernetes_load_is_sized_correctly_and_idle_writes_are_bounded() {
    let steps = number_from("QUORATE_SPACE_STEPS", 60);
    let cluster = Cluster::start_steady(1, &[]);
    let member = &cluster.members[0];
    let api = cluster.members[0].api();
    load_like_kubernetes(&api, steps);
    let snapshot = api.snapshot_bytes().expect("a snapshot");
    let size = || status(&api).db_size.unsigned_abs();
    wait_for("a size of at most 150 % of a snapshot's", || size() <= snapshot * 3 / 2);
    let written = member.written_bytes();
    let_pass(Duration::from_secs((steps / 5).min(60)));
    let idle_bytes = member.written_bytes() - written;
    println!("{} bytes, {snapshot} in a snapshot, {idle_bytes} written while idle", size());
    assert!(idle_bytes <= 50_000_000);
}

/// Gives a member a disk of 200 MiB, which is low with less than 50 MiB free.
fn mount_small_disk(member: &Member) -> SmallDisk {
    require_quorate();
    SmallDisk::mount(&member.data_dir, 200 * MIB)
}

/// A single member on a small disk, not started.
fn prepare_on_small_disk() -> (Cluster, SmallDisk) {
    let cluster = Cluster::prepare(1, &Options::default());
    let disk = mount_small_disk(&cluster.members[0]);
    (cluster, disk)
}

/// A member's port, for a client that names itself as jetcd does.
struct ForJava<'a>(&'a Member);

impl ClientPort for ForJava<'_> {
    fn channel(&self) -> Channel {
        let endpoint = Channel::from_shared(self.0.url()).expect("a URL");
        endpoint.user_agent("grpc-java-netty/1.70.0").expect("a name").connect_lazy()
    }
}

/// Renewals go on, also if they require a leader, and a watch does not stay silent for ever.
fn check_streams_at_a_low_disk(api: &Api, id: i64) {
    let mut request = Request::new(tokio_stream::once(LeaseKeepAliveRequest { id }));
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let mut renewals = api.answer(api.leases().lease_keep_alive(request)).unwrap();
    assert_eq!(api.wait(renewals.message()).unwrap().unwrap().ttl, 600);
    let ended = api.changes_until(i64::MAX).map(drop).expect_err("it would be silent");
    assert_eq!(ended.message(), "there is no connection available");
}

#[test]
fn one_full_disk_is_tolerated_and_two_refuse_writes() {
    let mut cluster = Cluster::prepare(3, &Options::steady(&[]));
    let disks: Vec<_> = cluster.members.iter().map(mount_small_disk).collect();
    cluster.start_prepared();
    let apis: Vec<_> = cluster.members.iter().map(Member::api).collect();
    let status = |number: usize| apis[number].status().expect("a status");
    let full = leader_of(&cluster);
    let member = &cluster.members[full];
    let other = (full + 1) % 3;
    let second = (full + 2) % 3;
    let lag = || status(other).raft_applied_index.saturating_sub(status(full).raft_applied_index);

    // Filling takes time, and the member must not measure while the disk passes its limit.
    let measuring = member.hold("measure-disk");
    measuring.wait_until_reached();
    disks[full].fill_until(25 * MIB);
    drop(measuring);
    let is_out = |error: &String| error.contains("disk is nearly full: no");
    wait_for("the error in its status", || status(full).errors.iter().any(is_out));
    wait_for("another leader", || leader_of(&cluster) != full);
    // The new leader must first learn of the full disk.
    wait_for("a leader that sends it no entries", || {
        apis[other].put("k", vec![1]).expect("the others go on");
        lag() > 20
    });
    let free = disks[full].free_bytes();
    // It gets these later while its disk is still low, so they must fit into its log and store.
    for n in 0..60 {
        apis[other].put("k", noise(n, 120_000)).expect("the others go on");
    }
    assert!(disks[full].free_bytes() + 5 * MIB > free && lag() > 50);
    let refused = apis[full].put("k", vec![1]).expect_err("what it would never hear of");
    assert_eq!(refused.code(), Code::Unavailable, "{refused:?}");
    apis[full].range_all(true).expect("what it has");
    wait_for("its verdict", || member.metric("quorate_unfit") == 1.0);
    let java = Api::new(ForJava(member));
    let refused = format!("{:?}", java.put("k", vec![1]));
    assert!(refused.contains("REFUSED_STREAM"), "gRPC would not repeat {refused}");
    assert!(format!("{:?}", java.range_all(false)).contains("REFUSED_STREAM"));
    check_streams_at_a_low_disk(&apis[full], apis[other].grant(600).unwrap());
    java.range_all(true).expect("what it has");
    assert_eq!(member.metric("quorate_disk_low"), 1.0);
    member.wait_for_log("the disk is nearly full, with 2");
    member.wait_for_log(": this member's disk is nearly full");

    disks[second].fill_until(25 * MIB);
    let refused = wait_for_some("a refusal", || apis[other].put("k", vec![1]).err());
    assert_eq!(refused.code(), Code::ResourceExhausted);
    let names = format!("nearly full: m{} and m{};", full.min(second), full.max(second));
    wait_for(&names, || cluster.members.iter().any(|member| member.log().contains(&names)));
    let revision = status(other).header.expect("a header").revision;
    apis[other].compact(revision).expect("what makes room is let in");

    disks[full].make_room();
    disks[second].make_room();
    wait_for("room", || apis[other].put("k", vec![2]).is_ok());
    wait_for("nothing is wrong", || (0..3).all(|number| status(number).errors.is_empty()));
    let (state, _) = agreed_state(&cluster, full);
    assert_eq!(state[0].value[..], [2]);
}

/// Puts 1 MiB for each key; returns the last revision.
fn put_mebibytes(api: &Api, keys: impl Iterator<Item = u64>) -> i64 {
    let value = noise(1, MIB as usize);
    keys.map(|key| api.put(&format!("key {key}"), value.clone()).expect("a put")).fold(0, i64::max)
}

/// Waits until the files that a defragmentation of so many MiB replaced are gone.
fn wait_for_one_copy(member: &Member, disk: &SmallDisk, mebibytes: u64) {
    let wal = used(&member.data_dir.join("member/wal")).0;
    let journals = used(&member.data_dir.join("member/store")).1;
    let taken = || 200 * MIB - disk.free_bytes();
    wait_for("one copy of the records", || taken() < wal + journals + (mebibytes + 2) * MIB);
}

#[test]
#[release_tier(covered_by = "core/src/budgets/disk_budget/tests.rs")]
fn defragmentation_removes_its_files_when_its_space_vanishes() {
    let (mut cluster, disk) = prepare_on_small_disk();
    let member = &mut cluster.members[0];
    member.start();
    let api = member.api();
    let store = member.data_dir.join("member/store");
    put_mebibytes(&api, 0..36);
    api.defragment().expect("there is room");
    wait_for_one_copy(member, &disk, 36);
    // This is too little garbage for a run that nobody asks for.
    api.compact_physically(api.put("key 0", vec![1]).expect("a put")).expect("a compaction");
    let before = used(&store).0;
    let step = member.hold("defragment-step");
    let call = std::thread::spawn(move || api.defragment());
    step.wait_until_reached();
    disk.fill_until(15 * MIB);
    drop(step);
    let refused = call.join().expect("an answer").expect_err("the run is interrupted");
    assert!(refused.message().contains("not enough disk space"), "{refused:?}");
    assert!(used(&store).0 < before + MIB, "{} bytes, {before} before", used(&store).0);
    disk.make_room();
    member.restart();
    assert_eq!(member.api().get_at("key 9", 0).expect("a range").kvs[0].value.len(), 1 << 20);
}

#[test]
fn defragmentation_waits_until_its_copy_fits() {
    let (mut cluster, disk) = prepare_on_small_disk();
    let member = &mut cluster.members[0];
    member.start();
    let api = member.api();
    // Every file has live records and others.
    let revision = put_mebibytes(&api, (0..36).map(|n| if n % 3 == 0 { 0 } else { n }));
    api.defragment().expect("there is room");
    let size = || api.status().expect("a status").db_size.unsigned_abs();
    wait_for_one_copy(member, &disk, 36);

    disk.fill_until(60 * MIB);
    api.compact(revision).expect("a compaction");
    member.wait_for_log("not enough disk space: 11 MiB are needed");
    api.put("small", vec![1]).expect("the disk is not low");

    disk.fill_until(18 * MIB);
    let refused = api.defragment().expect_err("the copy does not fit");
    assert!(refused.message().contains("not enough disk space"), "{refused:?}");
    assert!(disk.free_bytes() > 16 * MIB && size() > 35 * MIB);
    disk.make_room();
    wait_for("a defragmentation that nobody asks for", || size() < 30 * MIB);
}

/// With a store alone, because a member with a low disk takes no writes that fjall would merge.
#[test]
fn background_merge_waits_for_space() {
    let (cluster, disk) = prepare_on_small_disk();
    let folder = &cluster.members[0].data_dir;
    let mut store = Store::open(&folder.join("store")).expect("a store");
    let value = bytes::Bytes::from(noise(1, 1_100_000));
    let write = |store: &mut Store, keys: &[u8]| {
        let value = || Some(value.clone());
        let row =
            |key: &u8| Write { table: Table::AuthRoles, key: vec![*key].into(), value: value() };
        store.write(Batch { writes: keys.iter().map(row).collect(), ..Batch::default() })?;
        store.sync()
    };
    let is_table = |path: &Path| path.parent().is_some_and(|it| it.ends_with("tables"));
    let is_large = |path: &Path| path.metadata().is_ok_and(|it| it.len() > 2_200_000);
    let write_file = |store: &mut Store, keys: &[u8]| {
        let before = files(folder);
        write(store, keys).expect("a write");
        let is_new = |it: &PathBuf| is_table(it) && is_large(it) && !before.contains(it);
        wait_for("a new file", || files(folder).iter().any(is_new));
    };
    write_file(&mut store, &Vec::from_iter(1..=29));
    // This row stays in a new buffer, so the defragmentation waits until all rows are in files.
    write(&mut store, &[30]).expect("a write");
    store.defragment()(CompactionPriority::AtOnce).expect("there is room");
    store.release().expect("a write");
    // Each write leaves a file that overlaps the large one. The store merges four such files.
    (0..3).for_each(|_| write_file(&mut store, &[1, 30]));
    disk.fill_until(15 * MIB);
    write(&mut store, &[1, 30]).expect("a write");
    wait_for("a merge", || disk.free_bytes() < 8 * MIB);
    let_pass(Duration::from_secs(1));
    assert!(disk.free_bytes() > 4 * MIB, "{} bytes are free", disk.free_bytes());
    disk.make_room();
    wait_for("the end of the merge", || store.defragment()(CompactionPriority::AtOnce).is_ok());
    write(&mut store, &[31]).expect("the store still takes writes");
}

#[test]
#[release_tier(covered_by = "core/src/budgets/disk_budget/tests.rs")]
fn snapshot_that_does_not_fit_is_aborted_and_resent() {
    receive_snapshot_on_small_disk(None);
}

#[test]
#[release_tier(covered_by = "core/src/budgets/disk_budget/tests.rs")]
fn snapshot_from_etcd_that_does_not_fit_is_aborted_and_resent() {
    receive_snapshot_on_small_disk(Some(&reference_etcd::find()));
}

fn receive_snapshot_on_small_disk(others: Option<&Path>) {
    let options = Options::with_flags(&["--snapshot-count=10", "--snapshot-catchup-entries=5"]);
    let mut cluster = Cluster::prepare(3, &options);
    let disk = mount_small_disk(&cluster.members[2]);
    for member in &mut cluster.members {
        member.program = others.unwrap_or(&member.program).to_owned();
        member.spawn();
    }
    cluster.members.iter_mut().for_each(Member::wait_until_ready);
    let late = &mut cluster.members[2];
    late.stop();
    if others.is_some() {
        let adopted = late.data_dir.with_extension("etcd");
        copy_folder(&late.data_dir, &adopted);
        // etcd's log would take most of the small disk.
        std::fs::remove_dir_all(late.data_dir.join("member")).expect("etcd's data");
        Tool::ours().run(&["adopt", text(&adopted), "--data-dir", text(&late.data_dir)]);
        late.program = program();
    }
    let api = cluster.members[0].api();
    for key in 0..16 {
        let value = noise(1, MIB as usize);
        wait_for("a put", || api.put(&format!("key {key}"), value.clone()).is_ok());
    }
    let applied = api.status().expect("a status").raft_applied_index;
    cluster.members[..2].iter().for_each(|member| wal::write_until_cut(member, applied));
    let late = &mut cluster.members[2];
    disk.fill_until(60 * MIB);
    late.spawn();
    late.wait_for_log("gave up receiving a snapshot");
    wait_for("the snapshot's space", || disk.free_bytes() > 58 * MIB);
    assert!(!late.has_ended());
    disk.make_room();
    let applied = api.status().expect("a status").raft_applied_index;
    let late = late.api();
    wait_for("the snapshot", || late.status().is_ok_and(|it| it.raft_applied_index >= applied));
}

#[test]
#[release_tier(covered_by = "core/src/budgets/disk_budget/tests.rs")]
fn recording_stops_and_gives_its_space_to_the_member() {
    let (mut cluster, disk) = prepare_on_small_disk();
    let member = &mut cluster.members[0];
    let folder = member.data_dir.join("recording");
    member.replace_flag("record", &folder.display().to_string());
    member.start();
    // A value is recorded as a request and as an entry, so all would take 66 MiB.
    put_mebibytes(&member.api(), 0..22);
    member.wait_for_log("the recording has a gap");
    assert!(used(&folder).0 > 10 * MIB);
    disk.fill_until(60 * MIB);
    wait_for("the recording's space", || used(&folder).0 == 0 && disk.free_bytes() > 55 * MIB);
    member.api().put("small", vec![1]).expect("the disk is not low");
}

#[test]
fn backlog_of_a_backup_gives_its_space_to_the_member() {
    let (mut cluster, disk) = prepare_on_small_disk();
    let bucket = cluster.dir().join("bucket");
    std::fs::write(&bucket, "a file is in the way").expect("a temporary folder");
    let member = &mut cluster.members[0];
    member.replace_flag("backup-url", &format!("file://{}", bucket.display()));
    member.start();
    let backlog = member.data_dir.join("member/backup-backlog");
    put_mebibytes(&member.api(), 0..12);
    wait_for("a backlog", || backlog.exists() && used(&backlog).0 >= 12 * MIB);
    // The store keeps its last values in memory for a while. They would take the freed space.
    wait_for("all records", || used(&member.data_dir.join("member/store")).0 >= 12 * MIB);
    disk.fill_until(60 * MIB);
    wait_for("the backlog's space", || disk.free_bytes() > 68 * MIB);
    member.wait_for_log("the backup has a gap");
    // No write follows that could tell that the bucket is back.
    std::fs::remove_file(&bucket).expect("our own file");
    member.wait_for_log("the backup has a new base");
}

#[test]
fn rotated_logs_stop_growing_before_the_disk_is_low() {
    let (mut cluster, disk) = prepare_on_small_disk();
    let member = &mut cluster.members[0];
    let names = ["m-2020-01-01T00-00-00.000.log", "m-2020-01-02T00-00-00.000.log", "m.log"];
    let paths = names.map(|name| member.data_dir.join(name));
    member.start();
    member.kill();
    for path in &paths {
        std::fs::write(path, noise(1, MIB as usize)).expect("a full log");
    }
    disk.fill_until(90 * MIB);
    member.replace_flag("log-outputs", &format!("stderr,{}", paths[2].display()));
    member.replace_flag("enable-log-rotation", "true");
    member.replace_flag("log-rotation-config-json", r#"{"maxsize": 1, "compress": true}"#);
    member.start();
    member.wait_for_log("deleted the oldest log file");
    assert_eq!(paths.map(|path| path.exists()), [false, true, true]);
    assert!(!files(&member.data_dir).iter().any(|path| text(path).contains(".gz")));
}
