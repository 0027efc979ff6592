//! `--restore-from`: machines without data found their cluster from the continuous backup.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::support::api::Api;
use crate::support::files::{files, tree};
use crate::support::machines::Machines;
use crate::support::offline::{outcome, text};
use crate::support::{
    Cluster, Member, Options, READY, let_pass, program, require_quorate, wait_for, wait_for_some,
};

const NEW_BASE: &str = "the backup has a new base";
const RESTORED: &str = "this machine has restored";

pub(super) fn url(folder: &Path) -> String {
    format!("file://{}", folder.display())
}

/// Starts a cluster whose backup has `key` with the value `old`.
fn original(flags: &[&str]) -> (TempDir, Cluster) {
    require_quorate();
    let folder = tempfile::tempdir().unwrap();
    let options = Options::steady(flags).and(&[format!("--backup-url={}", url(folder.path()))]);
    let cluster = Cluster::start_with(1, &options);
    cluster.members[0].wait_for_log(NEW_BASE);
    let revision = cluster.members[0].api().put("key", b"old".into()).unwrap();
    wait_for_revision(folder.path(), revision);
    (folder, cluster)
}

/// The third word of a segment's name is its last revision.
fn ends_at(file: &Path, revision: i64) -> bool {
    let name = file.file_name().unwrap().to_string_lossy();
    name.ends_with(".segment") && name.split('-').nth(2) == Some(&revision.to_string())
}

fn wait_for_revision(backup: &Path, revision: i64) {
    wait_for("an upload", || files(backup).iter().any(|file| ends_at(file, revision)));
}

pub(super) fn restoring(count: usize, backup: &Path) -> Machines {
    let from = format!("--restore-from={}", url(backup));
    Machines::new(count, count, &[&from, "--restore-at=", "--restore-timeline="])
}

/// Lets the machines write a backup, and restore it without a wait for heartbeats.
pub(super) fn back_up_to(machines: &mut Machines, backup: &Path) {
    for member in &mut machines.cluster.members {
        member.replace_flag("backup-url", &url(backup));
        fs::write(member.points.join("no-silence"), "").unwrap();
    }
}

pub(super) fn value(machines: &Machines, at: usize) -> String {
    machines.ctl(at, "get key --print-value-only").trim().to_owned()
}

/// Changes the key, and waits until the backup can restore that. Returns the revision.
pub(super) fn put(machines: &Machines, backup: &Path, value: &str) -> i64 {
    wait_for("a base", || machines.cluster.members.iter().any(|it| it.log().contains(NEW_BASE)));
    put_after_base(machines, backup, value)
}

pub(super) fn put_after_base(machines: &Machines, backup: &Path, value: &str) -> i64 {
    let api = Api::new(machines.secret.port(&machines[0]));
    let revision = wait_for_some("a put", || api.put("key", value.into()).ok());
    wait_for_revision(backup, revision);
    revision
}

/// Starts a machine that must wait, and then again with the value that it recommends for a flag.
fn follow_advice(member: &mut Member, words: &str, flag: &str) {
    let advice = format!("{words} --{flag} ");
    member.spawn();
    member.wait_for_log(&advice);
    member.kill();
    let log = member.log();
    assert!(!log.contains(READY), "{log}");
    let value = log.split_once(&advice).unwrap().1.split([' ', ',', ';', '"', '\n']).next();
    member.replace_flag(flag, value.unwrap());
    member.start();
}

fn has_staged_data(member: &Member) -> bool {
    tree(&member.data_dir).iter().any(|path| text(path).contains("staged-restore-"))
}

#[test]
#[release_tier(
    covered_by = "join::restore_from::each_restore_begins_at_a_later_revision_wherever_it_backs_up"
)]
fn cluster_returns_with_its_newest_state_after_each_total_loss() {
    let (backup, _) = original(&[]);
    let mut machines = restoring(3, backup.path());
    back_up_to(&mut machines, backup.path());
    let mut last = 2;
    for (expected, next) in [("old", "new"), ("new", "newer")] {
        machines.start(&[0, 1, 2]);
        machines.wait_for_voters(&[0, 1, 2]);
        assert_eq!([0, 1, 2].map(|at| value(&machines, at)), [expected; 3]);
        assert_eq!((0..3).filter(|at| machines[*at].log().contains(RESTORED)).count(), 1);
        let revision = put(&machines, backup.path(), next);
        assert!(revision > last + 1_000_000, "{revision} after {last}");
        last = revision;
        (0..3).for_each(|at| machines.wipe(at));
    }
}

#[test]
fn interrupted_restore_is_repeated_and_a_complete_one_is_not() {
    let (backup, _) = original(&[]);
    let mut machines = restoring(1, backup.path());
    let log = machines.dir().join("log-disk");
    let member = &mut machines[0];
    member.replace_flag("wal-dir", text(&log));
    for point in ["restore-installing", "restore-staged"] {
        let held = member.hold(point);
        member.spawn();
        held.wait_until_reached();
        match point {
            "restore-staged" => _ = member.stop(),
            _ => member.kill(),
        }
    }
    assert!(has_staged_data(member));
    member.start();
    assert!(!has_staged_data(member));
    assert_eq!(value(&machines, 0), "old");
    machines.ctl(0, "put key new");
    drop(backup);
    machines[0].restart();
    assert_eq!(value(&machines, 0), "new");
    machines[0].kill();
    fs::remove_dir_all(log).unwrap();
    assert!(machines[0].fail_to_start().contains("holds a store, but there is no log"));
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/bad_days.rs")]
fn machine_waits_until_the_backup_and_its_key_are_there() {
    let folder = tempfile::tempdir().unwrap();
    let [key, place] = ["key", "backup"].map(|name| folder.path().join(name));
    fs::write(&key, [1; 32]).unwrap();
    let (backup, _) = original(&[&format!("--backup-key-file={}", text(&key))]);
    fs::write(&key, [2; 32]).unwrap();
    let mut machines = restoring(1, &place);
    machines[0].replace_flag("backup-key-file", text(&key));
    machines[0].spawn();
    machines[0].wait_for_log("has no backup; set --restore-from to");
    fs::rename(backup.path(), &place).unwrap();
    machines[0].wait_for_log("has another key");
    fs::write(&key, [1; 32]).unwrap();
    machines[0].wait_until_ready();
    assert_eq!(value(&machines, 0), "old");
}

#[test]
#[release_tier(covered_by = "core/src/backup/tests/unattended.rs")]
fn writes_are_given_up_only_on_request() {
    let (backup, mut cluster) = original(&[]);
    let revision = cluster.members[0].api().put("key", b"damaged".into()).unwrap();
    wait_for_revision(backup.path(), revision);
    cluster.members[0].stop();
    for file in files(backup.path()).iter().filter(|file| ends_at(file, revision)) {
        fs::write(file, "rot").unwrap();
    }
    let mut machines = restoring(1, backup.path());
    back_up_to(&mut machines, backup.path());
    follow_advice(&mut machines[0], "use", "restore-at");
    assert_eq!(value(&machines, 0), "old");
    put(&machines, backup.path(), "new");
    machines.wipe(0);
    follow_advice(&mut machines[0], "To give them up, set", "restore-timeline");
    assert_eq!(value(&machines, 0), "old");
}

#[test]
fn timeline_without_a_base_is_neither_sound_nor_recommended() {
    let (backup, _) = original(&[]);
    let first = fs::read_dir(backup.path()).unwrap().next().unwrap().unwrap();
    let mut machines = restoring(1, backup.path());
    back_up_to(&mut machines, backup.path());
    machines.start(&[0]);
    let later = || files(backup.path()).into_iter().filter(|file| !file.starts_with(first.path()));
    let quorate =
        |verb| outcome(Command::new(program()).args(["backup", verb, &url(backup.path())]));
    wait_for("a heartbeat", || quorate("status").is_ok_and(|page| page.contains("was restored")));
    machines.wipe(0);
    for file in later().filter(|file| !text(file).ends_with(".heartbeat")) {
        fs::remove_file(file).unwrap();
    }
    assert!(quorate("verify").unwrap_err().contains("the backup has faults"));
    machines[0].replace_flag("restore-timeline", first.file_name().to_str().unwrap());
    let advice = "its writes cannot be restored. To give them up, set";
    follow_advice(&mut machines[0], advice, "restore-timeline");
    assert_eq!(value(&machines, 0), "old");
}

#[test]
#[release_tier(covered_by = "core/src/backup/tests/unattended.rs")]
fn older_location_is_not_restored_over_the_own_backup() {
    let (old, _) = original(&[]);
    let own = tempfile::tempdir().unwrap();
    let mut machines = restoring(1, old.path());
    back_up_to(&mut machines, own.path());
    machines.start(&[0]);
    put(&machines, own.path(), "new");
    machines.wipe(0);
    machines[0].spawn();
    machines[0].wait_for_log("To keep its writes, set --restore-from to the --backup-url");
    machines[0].replace_flag("restore-from", &url(own.path()));
    machines[0].restart();
    assert_eq!(value(&machines, 0), "new");
}

#[test]
#[release_tier(covered_by = "core/src/backup/tests/unattended.rs")]
fn cluster_that_runs_elsewhere_is_restored_only_after_its_end() {
    let (backup, mut cluster) = original(&[]);
    let mut machines = restoring(1, backup.path());
    machines[0].replace_flag("backup-url", &url(backup.path()));
    machines[0].spawn();
    machines[0].wait_for_log("the cluster still writes to --backup-url");
    cluster.members[0].api().put("key", b"last".into()).unwrap();
    cluster.members[0].stop();
    machines[0].wait_until_ready();
    assert_eq!(value(&machines, 0), "last");
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/mod.rs")]
fn staged_data_is_discarded_when_a_machine_with_data_returns() {
    let (backup, _) = original(&[]);
    let mut machines = restoring(2, backup.path());
    machines.cluster.members.sort_by_key(|member| member.peer);
    let list = machines[1].flag("join").unwrap().to_owned();
    let own = machines[1].peer_url();
    let full = machines[1].data_dir.clone();
    let empty = machines.dir().join("empty");
    machines[1].replace_flag("join", &own);
    machines.start(&[1]);
    machines.ctl(1, "put key new");
    machines[1].stop();
    machines[1].replace_flag("join", &list);
    machines[1].replace_flag("data-dir", text(&empty));
    let held = machines[0].hold("restore-staged");
    (0..2).for_each(|at| machines[at].spawn());
    held.wait_until_reached();
    machines[1].kill();
    machines[1].replace_flag("data-dir", text(&full));
    machines.start(&[1]);
    machines[0].wait_until_ready();
    drop(held);
    wait_for("the removal", || !has_staged_data(&machines[0]));
    assert!(!machines[0].log().contains(RESTORED));
    assert_eq!(value(&machines, 1), "new");
}

#[test]
fn wrong_flags_say_what_to_write() {
    require_quorate();
    let folder = tempfile::tempdir().unwrap();
    let join = "--join=http://127.0.0.1:2380";
    let from = "--restore-from=file:///backup";
    for (flags, advice) in [
        (&[from][..], "needs --join"),
        (&[join, "--restore-at=2026-03-01T09:41:00Z"], "need --restore-from"),
        (&[join, "--restore-from=/backup"], "write file:///DIRECTORY"),
        (&[join, from, "--restore-at=10m ago"], "a date, a time and a zone"),
        (&[join, from, "--restore-at=09:41Z"], "a date, a time and a zone"),
        (&[join, from, "--restore-at=2026-03-01 09:41"], "a date, a time and a zone"),
        (&[join, from, "--restore-timeline=latest"], "`quorate backup status` lists"),
    ] {
        let error = outcome(Command::new(program()).current_dir(&folder).args(flags)).unwrap_err();
        assert!(error.contains(advice), "{flags:?}: {error}");
    }
}

#[test]
fn each_restore_begins_at_a_later_revision_wherever_it_backs_up() {
    let (backup, _) = original(&[]);
    let [first, second] = [(); 2].map(|()| {
        let mut machines = restoring(1, backup.path());
        machines.start(&[0]);
        let api = Api::new(machines.secret.port(&machines[0]));
        wait_for_some("a put", || api.put("key", Vec::new()).ok())
    });
    assert!(first < second, "{first} and {second}");
}

#[test]
fn survivor_that_is_older_than_the_backup_is_recovered_only_by_force() {
    let backup = tempfile::tempdir().unwrap();
    let mut machines = Machines::new(3, 3, &[]);
    back_up_to(&mut machines, backup.path());
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    put(&machines, backup.path(), "old");
    assert_eq!(value(&machines, 2), "old");
    machines[2].stop();
    put(&machines, backup.path(), "new");
    let_pass(std::time::Duration::from_secs(3));
    put(&machines, backup.path(), "newer");
    (0..2).for_each(|at| machines.wipe(at));
    (0..3).for_each(|at| machines[at].spawn());
    let expect_refusal = |reason: &str| {
        let refusal = machines.secret.ctl(&machines[2], "cluster recover").unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");
    };
    expect_refusal("but the backup has");
    let mut successor = restoring(1, backup.path());
    back_up_to(&mut successor, backup.path());
    successor.start(&[0]);
    put(&successor, backup.path(), "newest");
    successor.wipe(0);
    expect_refusal("but the backup has");
    fs::remove_dir_all(backup.path()).unwrap();
    fs::create_dir(backup.path()).unwrap();
    expect_refusal("lacks this member's timeline");
    machines.ctl(2, "cluster recover --force");
    assert_eq!(value(&machines, 2), "old");
}
