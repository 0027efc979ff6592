//! Several machines are hit at once, and the tools keep the data that counts.

use std::fs;
use std::path::Path;

use super::restore_from::{back_up_to, put, put_after_base, restoring, url, value};
use crate::support::api::Api;
use crate::support::ctl::Ctl;
use crate::support::files::{MIB, SmallDisk, copy_folder};
use crate::support::machines::Machines;
use crate::support::offline::{Tool, ctl, text};
use crate::support::{Cluster, Options, READY, require_quorate, wait_for};

fn voters(count: usize, flags: &[&str]) -> Machines {
    let mut machines = Machines::new(count, count, flags);
    let all = Vec::from_iter(0..count);
    machines.start(&all);
    machines.wait_for_voters(&all);
    machines
}

fn at_all(machines: &Machines, words: &str) -> Result<String, String> {
    ctl(&machines.cluster.endpoints(), &format!("{} {words}", machines.secret.flag()))
}

fn lead(machines: &Machines, at: usize) {
    let handover = format!("move-leader {}", machines.id(at));
    wait_for("a transfer", || at_all(machines, &handover).is_ok());
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/checks/acknowledged_writes.rs")]
fn recovery_takes_the_survivor_with_the_last_write() {
    let mut machines = voters(4, &[]);
    lead(&machines, 3);
    machines.ctl(0, "get key");
    machines[0].kill();
    machines.ctl(3, "put key last");
    machines[1].kill();
    [2, 3].into_iter().for_each(|at| machines.wipe(at));
    (0..4).for_each(|at| machines[at].spawn());
    at_all(&machines, "cluster recover").unwrap();
    assert_eq!(value(&machines, 1), "last");
}

#[test]
fn recovery_tells_watchers_and_keeps_the_settings() {
    let mut machines = voters(3, &[]);
    machines.ctl(0, "limit set reports --for-prefix=reports/ --stored-bytes=100");
    let api = Api::new(machines.secret.port(&machines[0]));
    let before = api.put("key", b"kept".into()).unwrap();
    [1, 2].into_iter().for_each(|at| machines.wipe(at));
    [1, 2].into_iter().for_each(|at| machines[at].spawn());
    machines.wait_for_next(0, "has lost the data of most voters");
    let refusal = at_all(&machines, "cluster recover typo --force --wait=1h").unwrap_err();
    assert!(refusal.contains("no member is called \"typo\""), "{refusal}");
    at_all(&machines, "cluster recover").unwrap();
    machines.wait_for_voters(&[0, 1, 2]);
    machines.cluster.kill_all();
    machines.start(&[0, 1, 2]);

    let api = Api::new(machines.secret.port(&machines[1]));
    assert_eq!(api.get_at("key", 0).unwrap().kvs[0].mod_revision, before);
    assert!(api.put("key", b"new".into()).unwrap() > before + 1_000_000);
    assert!(machines.ctl(1, "limit list").contains("reports/"));
    let etcdctl = Ctl::find(&machines.cluster).with(machines.secret.variables());
    let ended = etcdctl.output(&["watch", "key", &format!("--rev={}", before + 1)]);
    assert!(String::from_utf8_lossy(&ended.stderr).contains("compacted"), "{ended:?}");
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/checks/acknowledged_writes.rs")]
fn rolled_back_voter_elects_only_the_member_with_all_writes() {
    let mut machines = voters(3, &[]);
    lead(&machines, 2);
    let old = machines.dir().join("old");
    let dir = machines[0].data_dir.clone();
    machines[0].kill();
    copy_folder(&dir, &old);
    machines.start(&[0]);
    machines[1].kill();
    machines.ctl(2, "put key kept");
    machines.ctl(2, "put later write");
    machines[2].stop();
    machines[0].kill();
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(old, dir).unwrap();
    // The two others stand long before it.
    machines[2].replace_flag("election-timeout", "8000");
    machines[2].replace_flag("initial-election-tick-advance", "false");
    machines[2].spawn();
    machines.wait_for_next(2, "waits for a leader");
    machines.start(&[0, 1]);
    assert_eq!(value(&machines, 1), "kept");
}

#[test]
fn machine_without_its_log_never_answers_that_it_is_empty() {
    let mut machines = Machines::new(2, 2, &[]);
    let log = machines.dir().join("log-disk");
    let unmounted = machines.dir().join("unmounted");
    machines[1].replace_flag("wal-dir", text(&log));
    machines.start(&[0, 1]);
    machines.ctl(1, "put key kept");
    machines[1].stop();
    machines.wipe(0);
    fs::rename(&log, &unmounted).unwrap();
    // It does not wait for the other machine, which would found a cluster with it.
    assert!(machines[1].fail_to_start().contains("holds a store, but there is no log"));
    let _ = fs::remove_dir_all(&log);
    fs::rename(unmounted, log).unwrap();
    (0..2).for_each(|at| machines[at].spawn());
    at_all(&machines, "cluster recover").unwrap();
    assert_eq!(value(&machines, 1), "kept");
}

#[test]
fn founders_with_other_names_take_no_write() {
    require_quorate();
    let mut cluster = Cluster::prepare(2, &Options::default());
    let list = cluster.members[0].flag("initial-cluster").unwrap().replace("m1=", "other=");
    cluster.members[0].replace_flag("initial-cluster", &list);
    cluster.members.iter_mut().for_each(|member| member.spawn());
    cluster.members[0].wait_for_log("other names in --initial-cluster");
    assert!(cluster.members.iter().all(|member| !member.log().contains(READY)));
}

fn count_timelines(backup: &Path) -> usize {
    fs::read_dir(backup).unwrap().count()
}

#[test]
#[release_tier(covered_by = "core/src/backup/tests/owners.rs")]
fn test_copy_raises_the_alert_and_is_never_restored() {
    let backup = tempfile::tempdir().unwrap();
    let [mut production, mut staging] = [(); 2].map(|()| Machines::new(1, 1, &[]));
    back_up_to(&mut production, backup.path());
    back_up_to(&mut staging, backup.path());
    production.start(&[0]);
    put(&production, backup.path(), "production");
    production[0].stop();
    copy_folder(&production[0].data_dir, &staging[0].data_dir);
    production.start(&[0]);
    staging.start(&[0]);
    staging.ctl(0, "put key staging");
    wait_for("the copy's timeline", || count_timelines(backup.path()) == 2);
    production[0].wait_for_log("another cluster has written");
    staging[0].stop();
    put_after_base(&production, backup.path(), "still-production");
    production[0].stop();
    production.wipe(0);
    production[0].replace_flag("restore-from", &url(backup.path()));
    production.start(&[0]);
    assert_eq!(value(&production, 0), "still-production");
}

#[test]
#[release_tier(covered_by = "core/src/backup/tests/owners.rs")]
fn volume_that_is_mounted_after_a_restore_stops_its_member() {
    let backup = tempfile::tempdir().unwrap();
    let mut machines = Machines::new(1, 1, &[]);
    back_up_to(&mut machines, backup.path());
    machines.start(&[0]);
    put(&machines, backup.path(), "old");
    machines[0].stop();
    let volume = machines[0].data_dir.clone();
    let bare = machines.dir().join("mount-point");
    machines[0].replace_flag("restore-from", &url(backup.path()));
    machines[0].replace_flag("data-dir", text(&bare));
    machines.start(&[0]);
    put(&machines, backup.path(), "new");
    machines[0].stop();
    machines[0].replace_flag("data-dir", text(&volume));
    machines[0].spawn();
    machines[0].wait_for_log("have restored the backup while this data was away");
    assert!(!machines[0].wait_for_exit().success());
    machines.wipe(0);
    machines.start(&[0]);
    assert_eq!(value(&machines, 0), "new");
}

#[test]
fn namesake_is_retired_by_its_id_and_never_recovered() {
    let mut machines = Machines::new(3, 4, &["--replace-after=1h"]);
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    let id = machines.id(2);
    let name = machines[2].name.clone();
    machines[2].kill();
    machines[3].replace_flag("name", &name);
    machines.start(&[3]);
    let refusal = machines.secret.ctl(&machines[0], &format!("cluster retire {name}")).unwrap_err();
    assert!(refusal.contains("by its ID") && refusal.contains(&id), "{refusal}");
    machines.ctl(0, &format!("cluster retire {id}"));
    machines.wait_for_voters(&[0, 1, 3]);

    // The retired member has never heard of its successor, which is the only one with this write.
    machines.ctl(3, "put key kept");
    [0, 1].into_iter().for_each(|at| machines.wipe(at));
    (0..3).for_each(|at| machines[at].spawn());
    // The retired member ends meanwhile, and its empty machine answers no call. With the usual
    // timeout of tests, a single call to it would outlast the whole wait.
    let recover = "--command-timeout=5s cluster recover";
    at_all(&machines, &format!("{recover} {id} --wait=2s")).unwrap_err();
    at_all(&machines, recover).unwrap();
    assert_eq!(value(&machines, 3), "kept");
}

#[test]
fn restores_keep_limits_the_quota_and_retired_names() {
    let backup = tempfile::tempdir().unwrap();
    let mut machines = Machines::new(1, 2, &[]);
    back_up_to(&mut machines, backup.path());
    machines.start(&[0]);
    put(&machines, backup.path(), "first");
    machines.start(&[1]);
    machines.ctl(0, "limit set reports --for-prefix=reports/ --stored-bytes=100");
    machines.ctl(0, "limit quota 3GiB");
    machines.ctl(0, "cluster retire m1");
    put(&machines, backup.path(), "last");
    let snapshot = machines.dir().join("saved.db");
    machines.ctl(0, &format!("snapshot save {}", text(&snapshot)));
    machines.cluster.kill_all();

    let from_snapshot = Machines::new(1, 1, &[]);
    let dir = text(&from_snapshot[0].data_dir);
    Tool::of_server().run(&["snapshot", "restore", text(&snapshot), "--data-dir", dir]);
    for mut restored in [restoring(1, backup.path()), from_snapshot] {
        restored.start(&[0]);
        restored.wait_for_voters(&[0]);
        let limits = restored.ctl(0, "limit list");
        assert!(limits.contains("3.2 GB quota") && limits.contains("prefix reports/"), "{limits}");
        assert_eq!(restored.status(0)["retired"], serde_json::json!(["m1"]));
    }
}

#[test]
fn status_says_when_full_disks_refuse_writes() {
    let mut machines = Machines::new(1, 1, &[]);
    let disk = SmallDisk::mount(&machines[0].data_dir, 200 * MIB);
    machines.start(&[0]);
    disk.fill_until(20 * MIB);
    machines.wait_for_next(0, "refuses writes that need space, because the disks of m0");
    assert!(machines.secret.ctl(&machines[0], "put key value").is_err());
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/checks/acknowledged_writes.rs")]
fn old_disk_is_recovered_beyond_the_revisions_of_earlier_recoveries() {
    let backup = tempfile::tempdir().unwrap();
    let mut machines = Machines::new(3, 3, &[]);
    back_up_to(&mut machines, backup.path());
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    put(&machines, backup.path(), "old");
    machines.cluster.kill_all();
    for _ in 0..2 {
        Tool::of_server().run(&["recover", text(&machines[0].data_dir)]);
    }
    machines.start(&[0]);
    let served = put(&machines, backup.path(), "lost");
    machines.wipe(0);
    machines[1].spawn();
    machines.ctl(1, "cluster recover --force");
    let api = Api::new(machines.secret.port(&machines[1]));
    assert!(api.put("key", b"new".into()).unwrap() > served);
}
