//! Damaged data: the member notices it, never serves it, and is repaired from its peers; or it does
//! not start, and says what to do.

mod unreadable;

use std::fs::{self, File};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::output::Batch;
use quorate_core::storage::{StateRead, Table, Write};
use quorate_io_tokio::disk::StateWrite as _;
use quorate_io_tokio::disk::store::Store;
use quorate_proto::mvccpb::KeyValue;
use tonic::Code;

use crate::support::api::{Api, leader_of};
use crate::support::files::{files, noise};
use crate::support::{Cluster, Member, require_quorate, wait_for, wal};

const KEYS: usize = 300;
/// Members that compact their logs early, so that old entries must come from a peer.
const CUT_EARLY: [&str; 2] = ["--snapshot-count=50", "--snapshot-catchup-entries=10"];

fn start(size: usize, flags: &[&str]) -> Cluster {
    require_quorate();
    Cluster::start_steady(size, flags)
}

/// Writes all keys, and waits until their records are in segments, not only in buffers.
fn fill(member: &Member) {
    let api = member.api();
    for first in (0..KEYS).step_by(100) {
        let pair = |n: usize| (format!("key {n:04}"), noise(n as u64, 4_096));
        api.put_all((first..first + 100).map(pair)).expect("a transaction");
    }
    api.defragment().expect("an answer");
    assert!(!segments(member).is_empty());
}

/// Like `fill`, and waits until only the store has the keys. The member needs [`CUT_EARLY`].
fn fill_and_cut(member: &Member) {
    fill(member);
    wal::write_until_cut(member, member.api().status().expect("a status").raft_applied_index);
}

/// Compares everything that a member has with what was written.
fn assert_right(api: &Api) {
    let all = api.range_all(true).expect("a range");
    let found = all.kvs.iter().filter(|kv| kv.key.starts_with(b"key "));
    let mut count = 0;
    for (n, kv) in found.enumerate() {
        assert_eq!(kv.value, noise(n as u64, 4_096), "key {n}");
        count += 1;
    }
    assert_eq!(count, KEYS);
}

/// Waits until a member serves all data, and checks them.
fn assert_repaired(member: &Member) {
    let api = member.api();
    wait_for("repaired", || match api.range_all(true) {
        Ok(all) => all.kvs.iter().filter(|kv| kv.key.starts_with(b"key ")).count() == KEYS,
        Err(refused) => {
            // The member may not have the data yet, or refuse to serve them; it must never serve
            // wrong data.
            let is_expected = matches!(refused.code(), Code::DataLoss | Code::Unavailable)
                || refused.message().contains("checksum")
                || refused.message().contains("Checksum");
            assert!(is_expected, "{refused:?}");
            false
        }
    });
    assert_right(&api);
}

/// All large segments of a member, including replaced ones that are still in use.
fn segments(member: &Member) -> Vec<PathBuf> {
    let mut files = files(&member.data_dir.join("member/store"));
    let length = |path: &PathBuf| fs::metadata(path).map_or(0, |it| it.len());
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|it| it == "segment");
    files.retain(|path| is_segment(path) && length(path) > 200_000);
    files
}

/// Damages a member's stored data.
fn damage(member: &Member, part: f64) {
    let segments = segments(member);
    assert!(!segments.is_empty(), "no segments below {}", member.data_dir.display());
    segments.iter().for_each(|path| flip(path, part));
}

/// Changes bytes at this position in a file, given as a fraction of its length.
fn flip(path: &Path, part: f64) {
    let file = File::options().read(true).write(true).open(path).expect("a file");
    let length = file.metadata().expect("a file").len();
    let at = (length as f64 * part) as u64;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).expect("a byte");
    file.write_all_at(&[byte[0] ^ 0x40], at).expect("a byte");
    file.sync_all().expect("a sync");
}

#[test]
fn store_damaged_while_down_is_repaired_by_leader() {
    let mut cluster = start(3, &CUT_EARLY);
    let victim = (leader_of(&cluster) + 1) % 3;
    let member = &mut cluster.members[victim];
    fill_and_cut(member);
    member.kill();
    damage(member, 0.5);
    member.start();
    assert!(member.log().contains("the store is damaged"), "it was noticed");
    assert_repaired(member);
    assert!(member.log().contains("has replaced this member's"));
    // There is no alarm. The member accepts writes again, and stays repaired after a restart.
    assert!(!member.log().contains("\"alarm\":\"CORRUPT\""));
    member.api().put("after", vec![1]).expect("a put");
    member.restart();
    assert!(!member.log().contains("damaged"));
    assert_right(&member.api());
}

#[test]
fn young_store_is_rebuilt_from_log() {
    let mut cluster = start(1, &[]);
    let member = &mut cluster.members[0];
    fill(member);
    member.kill();
    damage(member, 0.3);
    member.start();
    assert!(member.log().contains("the store is damaged"));
    assert_repaired(member);
}

/// A start needs only the key metadata of these records.
#[test]
fn damaged_old_record_of_single_member_is_rebuilt_from_log() {
    let mut cluster = start(1, &[]);
    let member = &mut cluster.members[0];
    let api = member.api();
    fill(member);
    for first in (0..3_000).step_by(100) {
        let pairs = (first..first + 100).map(|n| (format!("later {n}"), vec![1]));
        api.put_all(pairs).expect("a transaction");
    }
    api.defragment().expect("an answer");
    member.kill();
    damage(member, 0.3);
    member.start();
    assert!(member.log().contains("the store is damaged"));
    assert_repaired(member);
}

#[test]
fn store_that_the_system_fails_to_read_is_not_set_aside() {
    let mut cluster = start(1, &[]);
    let member = &mut cluster.members[0];
    let api = member.api();
    api.put("k", vec![1]).expect("a put");
    api.defragment().expect("an answer");
    member.kill();
    let store = member.data_dir.join("member/store");
    let segment = store.join("0000000000000001/records/0000000001.segment");
    let content = fs::read(&segment).expect("a segment");
    // Unlike a permission, a folder in its place also fails the reads of root.
    fs::remove_file(&segment).expect("a segment");
    fs::create_dir_all(segment.join("a name that makes the folder longer")).expect("a folder");
    let log = member.fail_to_start();
    assert!(log.contains("Is a directory") && !log.contains("damaged"), "{log}");
    fs::remove_dir_all(&segment).expect("a folder");
    fs::write(&segment, content).expect("a segment");
    member.start();
    assert_eq!(member.api().get_at("k", 0).expect("a range").count, 1);
    assert!(!store.join("damaged").exists());
}

#[test]
fn single_member_with_unrepairable_store_refuses_to_start() {
    let mut cluster = start(1, &CUT_EARLY);
    let member = &mut cluster.members[0];
    fill_and_cut(member);
    member.kill();
    damage(member, 0.5);
    let log = member.fail_to_start();
    assert!(log.contains("the checksum of a block") && log.contains("restore a snapshot"), "{log}");
    // Nothing was deleted, so a repair is still possible.
    assert!(!segments(member).is_empty());
}

/// Damages the store of a running member, which is that many places behind the leader.
fn damage_while_running(places: usize) -> (Cluster, usize) {
    let cluster = start(3, &[CUT_EARLY[0], CUT_EARLY[1], "--corrupt-check-time=1s"]);
    let victim = (leader_of(&cluster) + places) % 3;
    let member = &cluster.members[victim];
    fill_and_cut(member);
    let scrub = member.hold("scrub");
    scrub.wait_until_reached();
    damage(member, 0.5);
    drop(scrub);
    // No client reads the data.
    member.wait_for_log("the scrub found damage");
    member.wait_for_log("data is corrupt");
    member.wait_for_log("has replaced this member's");
    assert_repaired(member);
    member.api().put("after", vec![1]).expect("a put");
    (cluster, victim)
}

#[test]
fn store_damaged_while_running_is_detected_and_repaired() {
    damage_while_running(1);
}

#[test]
#[release_tier(covered_by = "corruption::store_damaged_while_running_is_detected_and_repaired")]
fn leader_with_damaged_store_steps_down_and_is_repaired() {
    let (cluster, victim) = damage_while_running(0);
    assert_ne!(leader_of(&cluster), victim);
}

/// Changes rows in a stopped member's store.
fn edit(member: &Member, change: impl FnOnce(&dyn StateRead) -> Vec<Write>) {
    let mut store = Store::open(&member.data_dir.join("member/store")).expect("a store");
    let writes = change(store.snapshot().as_ref());
    store.write(Batch { writes, ..Batch::default() }).expect("a write");
    store.sync().expect("a sync");
}

/// Changes a record so that it can be read but is wrong.
fn forge(rows: &dyn StateRead) -> Vec<Write> {
    let mut forged = Vec::new();
    let mut visit = |key: &[u8], value: &Bytes| {
        let mut kv = <KeyValue as prost::Message>::decode(&value[..]).expect("a record");
        if kv.key == b"counter"[..] {
            kv.version += 1;
            let value = Some(prost::Message::encode_to_vec(&kv).into());
            forged = vec![Write { table: Table::Key, key: Bytes::copy_from_slice(key), value }];
        }
        ControlFlow::Continue(())
    };
    rows.scan(Table::Key, b"", b"", &mut visit).expect("the records");
    forged
}

#[test]
#[release_tier(covered_by = "core/tests/all/state_cluster/corruption.rs")]
fn diverged_member_is_fenced_and_repaired_and_alarm_is_cleared() {
    let mut cluster = start(3, &[]);
    let leader = leader_of(&cluster);
    let victim = (leader + 1) % 3;
    cluster.members[victim].api().put("counter", vec![0]).expect("a put");
    fill(&cluster.members[victim]);
    cluster.members[victim].kill();
    edit(&cluster.members[victim], forge);
    cluster.members[victim].start();
    let apis: Vec<Api> = cluster.members.iter().map(Member::api).collect();
    assert_right(&apis[victim]);
    // The next version is derived from the wrong one, so from here on its digest differs.
    apis[leader].put("counter", vec![1]).expect("a put");
    let member = &cluster.members[victim];
    member.wait_for_log("it differs from the majority's after entry");
    member.wait_for_log("has replaced this member's");
    let id = apis[victim].status().expect("a status").header.expect("a header").member_id;
    for other in &cluster.members {
        wait_for("the alarm was raised", || {
            other.log().contains("\"alarm\":\"CORRUPT\",\"raised\":true")
                || other.log().contains("applied snapshot")
        });
    }
    wait_for("the alarm is taken back", || {
        apis.iter().all(|api| api.status().is_ok_and(|it| it.errors.is_empty()))
    });
    assert!(id != 0 && cluster.members[leader].log().contains(&format!("{id:x}")));
    assert_repaired(member);
    assert!(member.data_dir.join("member/store/replaced").is_dir(), "the old data is kept");
    let counter = |api: &Api| {
        let found = api.get_at("counter", 0).expect("a range");
        found.kvs.first().map(|kv| (kv.version, kv.value.to_vec()))
    };
    assert_eq!(counter(&apis[victim]), Some((2, vec![1])));
    apis[victim].put("counter", vec![2]).expect("a put");
    for api in &apis {
        wait_for("equal", || counter(api) == Some((3, vec![2])));
    }
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/agreement.rs")]
fn store_of_late_rollback_is_repaired_without_alarm() {
    let mut cluster = start(3, &[]);
    let victim = (leader_of(&cluster) + 1) % 3;
    let member = &mut cluster.members[victim];
    member.wait_for_log("changed its store layout");
    fill(member);
    member.kill();
    // What the first release leaves, which passes over the change of layout in the log.
    let remove = |name: &'static str| Write { table: Table::Meta, key: name.into(), value: None };
    edit(member, |_| ["quorate.layout", "quorate.checksum"].map(remove).into());
    member.start();
    member.wait_for_log("without changing to store layout");
    assert_repaired(member);
    member.api().put("after", vec![1]).expect("a put");
    assert!(cluster.members.iter().all(|member| !member.log().contains("CORRUPT")));
}

#[test]
#[release_tier(covered_by = "io-tokio/src/disk/wal/tests.rs")]
fn member_with_damaged_log_refuses_to_start() {
    let mut cluster = start(3, &[]);
    let victim = (leader_of(&cluster) + 1) % 3;
    let member = &mut cluster.members[victim];
    fill(member);
    member.kill();
    // The first segment is preallocated, and its data are at the beginning.
    flip(&wal::segments(&member.data_dir)[0], 0.003);
    let log = member.fail_to_start();
    assert!(log.contains("is damaged at offset") && log.contains("add it again"), "{log}");
    // The other members continue.
    cluster.members[(victim + 1) % 3].api().put("after", vec![1]).expect("a put");
}
