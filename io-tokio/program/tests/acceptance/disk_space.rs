//! Disk space: the reported size is correct, and the used space does not grow without need.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_core::output::Batch;
use quorate_core::storage::{Table, Write};
use quorate_io_tokio::disk::store::Store;
use quorate_io_tokio::disk::{CompactionPriority, StateWrite as _};
use quorate_proto::etcdserverpb::StatusResponse;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::process::Signal;
use tonic::Code;

use crate::maintenance::{SmallDisk, used};
use crate::support::api::{Api, agreed_state, leader_of};
use crate::support::offline::{Tool, text};
use crate::support::{
    Cluster, Member, Options, is_quorate, reference_etcd, require_quorate, wait_for, wire,
};

const SOON: Duration = Duration::from_secs(30);

/// Incompressible values.
fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let word = |n: u64| quorate_core::rng::sample(seed, 9, 0, n).to_le_bytes();
    (0..bytes as u64 / 8).flat_map(word).collect()
}

#[test]
fn overwritten_large_value_needs_only_its_size() {
    const QUOTA: u64 = 32 << 20;
    const BYTES: usize = 900_000;
    let flags = vec![format!("--quota-backend-bytes={QUOTA}")];
    let mut cluster = Cluster::start_with(1, &Options { flags });
    let api = Api::new(cluster.members[0].client);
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
        cluster.members[0].kill();
        cluster.members[0].start();
        check_size(&Api::new(cluster.members[0].client));
    }
}

/// The largest size that may be reported after a load, in percent of a snapshot's size.
const PERCENT_MAX: u64 = 150;

/// The measurements of one server under load.
#[derive(Debug, Default)]
struct Found {
    /// Reported size in percent of a snapshot's size, at the end.
    percent: u64,
    /// The maximum of that percentage.
    percent_max: u64,
    /// Bytes that the process wrote while idle afterwards.
    idle_bytes: u64,
}

/// The requests of a Kubernetes cluster, at high speed.
struct Kubernetes<'a> {
    api: &'a Api,
    leases: Vec<i64>,
    writes: u64,
}

impl<'a> Kubernetes<'a> {
    const OBJECTS: u64 = 1_500;
    const LARGE: u64 = 4;
    const LEASES: usize = 20;

    fn new(api: &'a Api) -> Self {
        let pair = |n: u64| (format!("/registry/pods/default/pod-{n}"), noise(n, 1_024));
        for first in (0..Self::OBJECTS).step_by(100) {
            api.put_all((first..first + 100).map(pair)).expect("a transaction");
        }
        let leases = (0..Self::LEASES).map(|_| api.grant(60).expect("a lease")).collect();
        Self { api, leases, writes: 0 }
    }

    /// Updates ten objects, one of them large, and renews a lease.
    fn step(&mut self) {
        for _ in 0..10 {
            self.writes += 1;
            let n = self.writes;
            let (key, bytes) = match n % 10 {
                0 => (format!("/registry/configmaps/large-{}", n / 10 % Self::LARGE), 900_000),
                _ => (format!("/registry/pods/default/pod-{}", n * 7 % Self::OBJECTS), 1_024),
            };
            self.api.put(&key, noise(n, bytes)).expect("a put");
        }
        let lease = self.leases[self.writes as usize / 10 % Self::LEASES];
        assert!(self.api.renew(lease).expect("a renewal") > 0);
    }
}

fn status(api: &Api) -> StatusResponse {
    let told = api.status().expect("a status");
    assert_eq!(told.errors, [""; 0]);
    told
}

/// Reported size in percent of a snapshot's size.
fn percent(api: &Api) -> u64 {
    let snapshot = api.snapshot_bytes().expect("a snapshot");
    status(api).db_size.unsigned_abs() * 100 / snapshot
}

fn measure(cluster: &Cluster, loaded: Duration, idle: Duration) -> Found {
    const COMPACTED_EVERY: Duration = Duration::from_secs(5);
    let api = Api::new(cluster.members[0].client);
    let mut kubernetes = Kubernetes::new(&api);
    let mut found = Found::default();
    let (begun, mut compacted_at) = (Instant::now(), Instant::now());
    while begun.elapsed() < loaded {
        kubernetes.step();
        if compacted_at.elapsed() >= COMPACTED_EVERY {
            compacted_at = Instant::now();
            let revision = status(&api).header.expect("a header").revision;
            api.compact(revision).expect("a compaction");
            found.percent_max = found.percent_max.max(percent(&api));
        }
        sleep(Duration::from_millis(200));
    }
    // Until a compaction has ended, a snapshot has records that it removes.
    sleep(Duration::from_secs(2).saturating_sub(compacted_at.elapsed()));
    // If the load ended with a compaction, the idle store begins to free its space only now.
    // A snapshot that is read meanwhile keeps files in use; the store tries again a minute later.
    let deadline = Instant::now() + Duration::from_secs(60) + SOON;
    found.percent = percent(&api);
    found.percent_max = found.percent_max.max(found.percent);
    while found.percent > PERCENT_MAX && Instant::now() < deadline {
        sleep(Duration::from_secs(1));
        found.percent = percent(&api);
    }
    let written = cluster.members[0].written_bytes();
    sleep(idle);
    status(&api);
    found.idle_bytes = cluster.members[0].written_bytes() - written;
    found
}

/// `QUORATE_SPACE_SECONDS` sets the duration; from one minute on, an idle minute follows. With
/// `QUORATE_ACCEPT_SERVER` it prints the same figures for etcd.
#[test]
fn kubernetes_load_is_sized_correctly_and_idle_writes_are_bounded() {
    let seconds = env::var("QUORATE_SPACE_SECONDS").ok().and_then(|text| text.parse().ok());
    let loaded = Duration::from_secs(seconds.unwrap_or(12));
    let idle = loaded.min(Duration::from_secs(60));
    let found = measure(&Cluster::start(1), loaded, idle);
    println!("{found:?}");
    assert!(found.percent <= PERCENT_MAX, "{found:?}");
    assert!(found.idle_bytes <= 50_000_000, "{found:?}");
}

/// A file that fills nearly the whole disk, until it is dropped.
struct Ballast(PathBuf);

impl Ballast {
    /// Leaves an eighth of the disk free.
    fn put(folder: &Path) -> Self {
        let disk = statvfs(folder).expect("a file system");
        Self::leaving(folder, disk.f_blocks / 8 * disk.f_frsize)
    }

    fn leaving(folder: &Path, free: u64) -> Self {
        let this = Self(folder.join("ballast"));
        std::fs::File::create(&this.0).expect("a file");
        this.grow_until(free);
        this
    }

    fn grow_until(&self, free: u64) {
        let file = std::fs::File::options().write(true).open(&self.0).expect("a file");
        let end = file.metadata().expect("an open file").len();
        fallocate(&file, FallocateFlags::empty(), end, self.room() - free).expect("room for it");
    }

    fn room(&self) -> u64 {
        free_bytes(&self.0)
    }
}

fn free_bytes(path: &Path) -> u64 {
    let disk = statvfs(path).expect("a file system");
    disk.f_bavail * disk.f_frsize
}

impl Drop for Ballast {
    fn drop(&mut self) {
        std::fs::remove_file(&self.0).expect("the file is there");
    }
}

#[test]
fn one_full_disk_is_tolerated_and_two_refuse_writes() {
    require_quorate();
    let mut cluster = Cluster::prepare(3, &Options::default());
    let mount = |folder: &PathBuf| SmallDisk::mount(folder, 480 << 20);
    let folders: Vec<_> = cluster.members.iter().map(|it| it.data_dir.clone()).collect();
    let _disks: Vec<_> = folders.iter().map(mount).collect();
    cluster.members.iter_mut().for_each(|member| member.spawn());
    cluster.members.iter_mut().for_each(|member| member.wait_until_ready());
    let apis: Vec<_> = cluster.members.iter().map(|member| Api::new(member.client)).collect();
    let told = |number: usize| apis[number].status().expect("a status");

    let full = leader_of(&cluster);
    let others = [(full + 1) % 3, (full + 2) % 3];
    // Filling takes time, and the member must not measure while the disk passes its limit.
    let ballast = Ballast::leaving(&folders[full], 130 * MIB);
    cluster.members[full].signal(Signal::STOP);
    ballast.grow_until(60 * MIB);
    cluster.members[full].signal(Signal::CONT);
    let is_out = || told(full).errors.iter().any(|error| error.contains("disk is nearly full: no"));
    wait_for("another leader", is_out);
    assert_ne!(leader_of(&cluster), full);
    // The new leader must first learn of the full disk.
    wait_for("a leader that sends it no entries", || {
        apis[others[0]].put("k", vec![1]).expect("the others go on");
        told(full).raft_applied_index + 20 < told(others[0]).raft_applied_index
    });
    let room = ballast.room();
    for n in 0..60 {
        apis[others[0]].put("k", noise(n, 500_000)).expect("the others go on");
    }
    assert!(ballast.room() + (5 << 20) > room, "{room} bytes were free, now {}", ballast.room());
    let refused = apis[full].put("k", vec![1]).expect_err("what it would never hear of");
    assert_eq!(refused.code(), Code::Unavailable, "{refused:?}");
    apis[full].range_all(true).expect("what it has");
    assert!(told(full).raft_applied_index + 50 < told(others[0]).raft_applied_index);
    let page = wire::get(cluster.members[full].client, "/metrics").1;
    assert!(page.contains("\nquorate_disk_low 1\n"));
    let log = cluster.members[full].log();
    assert!(log.contains("the disk is nearly full, with 6"), "it says how much is free: {log}");
    assert!(log.contains(": this member's disk is nearly full"), "why it leads no more: {log}");

    let second = Ballast::put(&folders[others[1]]);
    let mut refused = None;
    wait_for("a refusal", || {
        refused = apis[others[0]].put("k", vec![1]).err();
        refused.is_some()
    });
    assert_eq!(refused.expect("waited for").code(), Code::ResourceExhausted);
    let names = format!("nearly full: m{} and m{};", full.min(others[1]), full.max(others[1]));
    let has_names = |member: &Member| member.log().contains(&names);
    assert!(cluster.members.iter().any(has_names), "the leader names the members");
    let revision = told(others[0]).header.expect("a header").revision;
    apis[others[0]].compact(revision).expect("what makes room is let in");

    drop((ballast, second));
    wait_for("room", || apis[others[0]].put("k", vec![2]).is_ok());
    wait_for("nothing is wrong", || (0..3).all(|number| told(number).errors.is_empty()));
    let (state, _) = agreed_state(&cluster, full);
    assert_eq!(state[0].value[..], [2]);
}

const MIB: u64 = 1 << 20;

/// Gives a member a disk of 200 MiB, which is low with less than 50 MiB free.
fn mount_small_disk(member: &Member) -> SmallDisk {
    require_quorate();
    SmallDisk::mount(&member.data_dir, 200 * MIB)
}

/// Puts 1 MiB for each key; returns the last revision.
fn put_mebibytes(api: &Api, keys: impl Iterator<Item = u64>) -> i64 {
    let value = noise(1, MIB as usize);
    keys.map(|key| api.put(&format!("key {key}"), value.clone()).expect("a put")).fold(0, i64::max)
}

fn wait_for_line(member: &Member, text: &str) {
    wait_for(text, || member.log().contains(text));
}

/// Waits until the files that a defragmentation of so many MiB replaced are gone.
fn wait_for_one_copy(member: &Member, mebibytes: u64) {
    let wal = used(&member.data_dir.join("member/wal")).0;
    let journals = used(&member.data_dir.join("member/store")).1;
    let taken = || 200 * MIB - free_bytes(&member.data_dir);
    wait_for("one copy of the records", || taken() < wal + journals + (mebibytes + 2) * MIB);
}

#[test]
fn defragmentation_removes_its_files_when_its_space_vanishes() {
    let mut cluster = Cluster::prepare(1, &Options::default());
    let member = &mut cluster.members[0];
    let _disk = mount_small_disk(member);
    member.start();
    let (client, store) = (member.client, member.data_dir.join("member/store"));
    let api = Api::new(client);
    put_mebibytes(&api, 0..36);
    api.defragment().expect("there is room");
    // On a busy machine, a run may be over before the member is stopped.
    let refused = (0..5).find_map(|key| {
        wait_for_one_copy(member, 36);
        // Too little garbage for a run that nobody asks for. After the ballast of the last round,
        // writes may be refused for a moment.
        wait_for("a put and a compaction", || {
            api.put(&format!("key {key}"), vec![1]).is_ok_and(|at| api.compact(at).is_ok())
        });
        let before = used(&store).0;
        let call = std::thread::spawn(move || Api::new(client).defragment());
        while used(&store).0 < before + 4 * MIB && !call.is_finished() {
            sleep(Duration::from_millis(1));
        }
        member.signal(Signal::STOP);
        let _ballast = Ballast::leaving(&member.data_dir, 15 * MIB);
        member.signal(Signal::CONT);
        let refused = call.join().expect("an answer").err()?;
        assert!(used(&store).0 < before + MIB, "{} bytes, {before} before", used(&store).0);
        Some(refused)
    });
    let refused = refused.expect("a run that is interrupted");
    assert!(refused.message().contains("not enough disk space"), "{refused:?}");
    member.kill();
    member.start();
    assert_eq!(Api::new(client).get_at("key 9", 0).expect("a range").kvs[0].value.len(), 1 << 20);
}

#[test]
fn defragmentation_waits_until_its_copy_fits() {
    let mut cluster = Cluster::prepare(1, &Options::default());
    let member = &mut cluster.members[0];
    let _disk = mount_small_disk(member);
    member.start();
    let api = Api::new(member.client);
    // Every file has live records and others.
    let revision = put_mebibytes(&api, (0..36).map(|n| if n % 3 == 0 { 0 } else { n }));
    api.defragment().expect("there is room");
    let size = || api.status().expect("a status").db_size.unsigned_abs();
    wait_for_one_copy(member, 36);

    let ballast = Ballast::leaving(&member.data_dir, 60 * MIB);
    api.compact(revision).expect("a compaction");
    wait_for_line(member, "not enough disk space: 11 MiB are needed");
    api.put("small", vec![1]).expect("the disk is not low");
    drop(ballast);

    let ballast = Ballast::leaving(&member.data_dir, 18 * MIB);
    let refused = api.defragment().expect_err("the copy does not fit");
    assert!(refused.message().contains("not enough disk space"), "{refused:?}");
    assert!(ballast.room() > 16 * MIB && size() > 35 * MIB);
    drop(ballast);
    wait_for("a defragmentation that nobody asks for", || size() < 30 * MIB);
}

/// With a store alone, because a member with a low disk takes no writes that fjall would merge.
#[test]
fn background_merge_waits_for_space() {
    let cluster = Cluster::prepare(1, &Options::default());
    let (_disk, folder) = (mount_small_disk(&cluster.members[0]), &cluster.members[0].data_dir);
    let mut store = Store::open(&folder.join("store")).expect("a store");
    let write = |store: &mut Store, keys: &[u8]| {
        let value = || Some(noise(1, 1_100_000).into());
        let row =
            |key: &u8| Write { table: Table::AuthRoles, key: vec![*key].into(), value: value() };
        store.write(Batch { writes: keys.iter().map(row).collect(), ..Batch::default() })?;
        store.sync()
    };
    write(&mut store, &Vec::from_iter(1..=30)).expect("a write");
    store.defragment()(CompactionPriority::AtOnce).expect("there is room");
    store.release().expect("a write");
    // Each round leaves a file that overlaps the large one. The store merges four such files.
    let ballast = (0..7).find_map(|_| {
        sleep(Duration::from_millis(300));
        let ballast = Ballast::leaving(folder, 15 * MIB);
        write(&mut store, &[1, 30]).expect("a write");
        sleep(Duration::from_secs(1));
        (ballast.room() < 8 * MIB).then_some(ballast)
    });
    let ballast = ballast.expect("a merge");
    sleep(Duration::from_secs(1));
    assert!(ballast.room() > 4 * MIB, "{} bytes are free", ballast.room());
    drop(ballast);
    wait_for("the end of the merge", || store.defragment()(CompactionPriority::AtOnce).is_ok());
    write(&mut store, &[31]).expect("the store still takes writes");
}

#[test]
fn snapshot_that_does_not_fit_is_aborted_and_resent() {
    receive_snapshot_on_small_disk(None);
}

#[test]
fn snapshot_from_etcd_that_does_not_fit_is_aborted_and_resent() {
    receive_snapshot_on_small_disk(Some(&reference_etcd::find()));
}

fn receive_snapshot_on_small_disk(others: Option<&Path>) {
    let flags = ["--snapshot-count=10", "--snapshot-catchup-entries=5"].map(str::to_owned);
    let mut cluster = Cluster::prepare(3, &Options { flags: flags.to_vec() });
    let _disk = mount_small_disk(&cluster.members[2]);
    for member in &mut cluster.members {
        member.program = others.unwrap_or(&member.program).to_owned();
        member.spawn();
    }
    cluster.members.iter_mut().for_each(Member::wait_until_ready);
    let late = &mut cluster.members[2];
    late.signal(Signal::TERM);
    late.wait_for_exit();
    if others.is_some() {
        let adopted = late.data_dir.with_extension("etcd");
        let copied = Command::new("cp").arg("-r").arg(&late.data_dir).arg(&adopted).status();
        assert!(copied.expect("cp runs").success());
        // etcd's log would take most of the small disk.
        std::fs::remove_dir_all(late.data_dir.join("member")).expect("etcd's data");
        Tool::ours().run(&["adopt", text(&adopted), "--data-dir", text(&late.data_dir)]);
        late.program = crate::support::program();
    }
    let api = Api::new(cluster.members[0].client);
    wait_for("a leader", || api.put("small", vec![1]).is_ok());
    put_mebibytes(&api, 0..16);
    // A log is cut only after the store has synced.
    for _ in 0..60 {
        api.put("small", vec![1]).expect("a put");
        sleep(Duration::from_millis(50));
    }
    let late = &mut cluster.members[2];
    let ballast = Ballast::leaving(&late.data_dir, 60 * MIB);
    late.spawn();
    wait_for_line(late, "gave up receiving a snapshot");
    wait_for("the snapshot's space", || ballast.room() > 58 * MIB);
    assert!(!late.has_ended());
    drop(ballast);
    let applied = api.status().expect("a status").raft_applied_index;
    let late = Api::new(late.client);
    wait_for("the snapshot", || late.status().is_ok_and(|it| it.raft_applied_index >= applied));
}

#[test]
fn recording_stops_and_gives_its_space_to_the_member() {
    let mut cluster = Cluster::prepare(1, &Options::default());
    let member = &mut cluster.members[0];
    let _disk = mount_small_disk(member);
    let folder = member.data_dir.join("recording");
    member.replace_flag("record", &folder.display().to_string());
    member.start();
    // A value is recorded as a request and as an entry, so all would take 66 MiB.
    put_mebibytes(&Api::new(member.client), 0..22);
    wait_for_line(member, "the recording has a gap");
    assert!(used(&folder).0 > 10 * MIB);
    let ballast = Ballast::leaving(&member.data_dir, 60 * MIB);
    wait_for("the recording's space", || used(&folder).0 == 0 && ballast.room() > 55 * MIB);
    Api::new(member.client).put("small", vec![1]).expect("the disk is not low");
}

#[test]
fn backlog_of_a_backup_gives_its_space_to_the_member() {
    let mut cluster = Cluster::prepare(1, &Options::default());
    let bucket = cluster.dir().join("bucket");
    std::fs::write(&bucket, "a file is in the way").expect("a temporary folder");
    let member = &mut cluster.members[0];
    let _disk = mount_small_disk(member);
    member.replace_flag("backup-url", &format!("file://{}", bucket.display()));
    member.start();
    let backlog = member.data_dir.join("member/backup-backlog");
    put_mebibytes(&Api::new(member.client), 0..12);
    wait_for("a backlog", || backlog.exists() && used(&backlog).0 >= 12 * MIB);
    let ballast = Ballast::leaving(&member.data_dir, 60 * MIB);
    wait_for("the backlog's space", || ballast.room() > 68 * MIB);
    wait_for_line(member, "the backup has a gap");
    // No write follows that could tell that the bucket is back.
    std::fs::remove_file(&bucket).expect("our own file");
    wait_for_line(member, "the backup has a new base");
}

#[test]
fn rotated_logs_stop_growing_before_the_disk_is_low() {
    let mut cluster = Cluster::prepare(1, &Options::default());
    let member = &mut cluster.members[0];
    let _disk = mount_small_disk(member);
    let names = ["m-2020-01-01T00-00-00.000.log", "m-2020-01-02T00-00-00.000.log", "m.log"];
    let paths = names.map(|name| member.data_dir.join(name));
    member.start();
    member.kill();
    for path in &paths {
        std::fs::write(path, noise(1, MIB as usize)).expect("a full log");
    }
    let _ballast = Ballast::leaving(&member.data_dir, 90 * MIB);
    member.replace_flag("log-outputs", &format!("stderr,{}", paths[2].display()));
    member.replace_flag("enable-log-rotation", "true");
    member.replace_flag("log-rotation-config-json", r#"{"maxsize": 1, "compress": true}"#);
    member.start();
    wait_for_line(member, "deleted the oldest log file");
    assert_eq!(paths.map(|path| path.exists()), [false, true, true]);
    let files = std::fs::read_dir(&member.data_dir).expect("a folder").flatten();
    assert_eq!(files.filter(|it| it.file_name().to_string_lossy().contains(".gz")).count(), 0);
}
