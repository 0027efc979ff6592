//! The continuous backup, with real members, folders and an S3 server.

mod advice;
mod buckets;
mod damage;
mod failures;
mod mock_s3;
mod panics;
mod past;
mod settings;
mod timelines;
mod times;
mod upkeep;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::ctl::long_timeouts;
use crate::support::files::{copy_folder, noise};
use crate::support::offline::{Tool, ctl_all, outcome, restore_flags, text};
use crate::support::s3::{KEYS, S3};
use crate::support::{
    Cluster, Member, Options, let_pass, program, require_quorate, wait_for, wait_for_some,
};

/// Runs `quorate` with the keys of the S3 server. Returns its output, or all that it has printed if
/// it fails.
fn quorate(words: &[&str]) -> Result<String, String> {
    quorate_with(&KEYS, words)
}

fn quorate_with(variables: &[(&str, &str)], words: &[&str]) -> Result<String, String> {
    let mut command = Command::new(program());
    command.env_clear().envs(variables.iter().copied()).args(words);
    // The tools give a login only two seconds, and a call five.
    if words.contains(&"--endpoints") {
        command.envs(long_timeouts());
    }
    outcome(&mut command)
}

/// A backup, as the commands name it.
struct Backup {
    url: String,
    /// Flags for all commands.
    flags: Vec<String>,
}

impl Backup {
    fn at(url: String) -> Self {
        Self { url, flags: Vec::new() }
    }

    fn in_folder(folder: &Path) -> Self {
        Self::at(format!("file://{}", folder.display()))
    }

    fn temporary() -> (TempDir, Self) {
        let folder = tempfile::tempdir().unwrap();
        let backup = Self::in_folder(folder.path());
        (folder, backup)
    }

    fn run(&self, command: &str, more: &[&str]) -> Result<String, String> {
        let flags = self.flags.iter().map(String::as_str);
        let words = ["backup", command, &self.url].into_iter().chain(flags);
        quorate(&words.chain(more.iter().copied()).collect::<Vec<_>>())
    }

    /// Starts a cluster that writes it, and waits for its first base.
    fn start(&self, size: usize, more: &[&str]) -> Cluster {
        require_quorate();
        // The tests of larger clusters need elections.
        let mut options = if size == 1 { Options::steady(&[]) } else { Options::calm(&[]) };
        options.flags.push(format!("--backup-url={}", self.url));
        options
            .flags
            .extend(self.flags.iter().cloned().chain(more.iter().map(|it| it.to_string())));
        let mut cluster = Cluster::prepare(size, &options);
        for member in &mut cluster.members {
            member.env.extend(KEYS.map(|(name, value)| (name.into(), value.into())));
        }
        cluster.start_prepared();
        let has_base = |member: &Member| member.log().contains("the backup has a new base");
        wait_for("a base", || cluster.members.iter().any(has_base));
        cluster
    }

    /// The first and the last revision of each span of the newest timeline.
    fn spans(&self) -> Vec<(i64, i64)> {
        let status = self.run("status", &["-w", "json"]).unwrap_or_else(|_| "null".into());
        let status: Value = serde_json::from_str(&status).unwrap();
        let newest = status["timelines"].as_array().and_then(|all| all.last());
        let revision = |point: &Value| point["revision"].as_i64().unwrap();
        let spans = newest.into_iter().flat_map(|it| it["spans"].as_array().unwrap());
        spans.map(|span| (revision(&span["first"]), revision(&span["last"]))).collect()
    }

    fn wait_until_it_has(&self, revision: i64) {
        wait_for("the backup to catch up", || {
            // Each question starts a process, and a leader uploads about once a second.
            let_pass(Duration::from_millis(200));
            self.spans().last().is_some_and(|(_, last)| *last >= revision)
        });
    }

    /// Puts a key, and waits until the backup has it.
    fn put(&self, member: &Member, key: &str, value: &str) -> i64 {
        let revision = member.api().put(key, value.into()).unwrap();
        self.wait_until_it_has(revision);
        revision
    }

    /// Restores all members of a new cluster by the same command, and starts them.
    fn restore(&self, size: usize, more: &[&str]) -> Result<Cluster, String> {
        // A restored member that is alone listens for three election timeouts before it leads.
        let mut cluster = Cluster::prepare(size, &Options::default());
        cluster.members.iter().try_for_each(|member| self.restore_member(member, more))?;
        cluster.start_prepared();
        Ok(cluster)
    }

    fn restore_member(&self, member: &Member, more: &[&str]) -> Result<(), String> {
        let flags = restore_flags(member);
        let words: Vec<&str> =
            flags.iter().map(String::as_str).chain(more.iter().copied()).collect();
        self.run("restore", &words).map(drop).inspect_err(|_| {
            assert!(!member.data_dir.join("member").exists(), "a failure leaves no data");
        })
    }

    /// The keys and values of a restored state, as `a=1 b=2`.
    fn restored(&self, more: &[&str]) -> Result<String, String> {
        self.restore(1, more).map(|cluster| contents(&cluster))
    }
}

fn contents(cluster: &Cluster) -> String {
    let all = cluster.members[0].api().range_all(false).unwrap().kvs;
    let pairs =
        all.iter().map(|kv| format!("{}={}", kv.key.escape_ascii(), kv.value.escape_ascii()));
    pairs.collect::<Vec<_>>().join(" ")
}

#[test]
fn restore_raises_revisions_and_begins_a_timeline() {
    let (_folder, backup) = Backup::temporary();
    let mut old = backup.start(1, &[]);
    ctl_all(&old.endpoints(), &["put gone 0", "put a 1", "put a 2", "del gone"]);
    // A member that stops does not wait for the next cut.
    let last = old.members[0].api().put("b", b"3".into()).unwrap();
    old.members[0].stop();
    old.members[0].start();
    backup.wait_until_it_has(last);
    assert_eq!(backup.spans(), [(1, last)]);
    let objects = || backup.run("status", &[]).unwrap().lines().next().unwrap().to_owned();
    wait_for("an idle cluster to write nothing", || {
        let before = objects();
        let_pass(Duration::from_secs(2));
        objects() == before
    });

    // Only a cluster on the same machines counts as the successor.
    let mut new = old;
    new.kill_all();
    for member in &mut new.members {
        std::fs::remove_dir_all(&member.data_dir).unwrap();
        member.replace_flag("backup-url", "");
        backup.restore_member(member, &[]).unwrap();
    }
    new.start_all();
    assert_eq!(contents(&new), "a=2 b=3");
    let api = new.members[0].api();
    assert!(api.get_at("a", last).unwrap_err().message().contains("compacted"));
    for member in &mut new.members {
        member.kill();
        member.replace_flag("backup-url", &backup.url);
        member.spawn();
    }
    new.members.iter_mut().for_each(Member::wait_until_ready);
    let api = new.members[0].api();
    let revision = wait_for_some("a put", || api.put("c", b"4".into()).ok());
    assert!(revision > last + 86_400 * 1_000_000);
    backup.wait_until_it_has(revision);
    assert_eq!(backup.run("status", &[]).unwrap().matches("timeline ").count(), 2);
    assert_eq!(backup.restored(&[]).unwrap(), "a=2 b=3 c=4");
    assert_eq!(backup.restored(&["--rev=3"]).unwrap(), "a=1 gone=0");
}

#[test]
fn etcd_starts_from_a_snapshot_of_the_backup() {
    let folder = tempfile::tempdir().unwrap();
    let backup = Backup::in_folder(&folder.path().join("backup"));
    let old = backup.start(1, &[]);
    backup.put(&old.members[0], "a", "1");
    let time = backup.run("history", &["a"]).unwrap().split("  ").nth(1).unwrap().to_owned();
    backup.put(&old.members[0], "a", "2");
    let file = folder.path().join("snapshot.db");
    backup.run("restore", &["--at", &time, "--snapshot", text(&file)]).unwrap();
    let mut etcd = Cluster::prepare(1, &Options::default());
    Tool::etcdutl().restore(&file, &etcd.members[0], &[]);
    etcd.members[0].program = crate::support::reference_etcd::find();
    etcd.members[0].start();
    assert_eq!(contents(&etcd), "a=1");
    assert!(etcd.members[0].api().put("b", Vec::new()).unwrap() > 1_000_000);
}

#[test]
fn cluster_that_began_empty_does_not_hide_the_lost_one() {
    let (_folder, backup) = Backup::temporary();
    let lost = backup.start(1, &[]);
    backup.put(&lost.members[0], "a", "1");
    drop(lost);
    let _empty = backup.start(1, &[]);
    let refusal = backup.restored(&[]).unwrap_err();
    let mut offers = refusal.lines().filter(|line| line.contains("ends at revision 2"));
    let timeline = offers.next().expect(&refusal).split_whitespace().nth(1).unwrap();
    assert_eq!(backup.restored(&["--timeline", timeline]).unwrap(), "a=1");
}

#[test]
#[release_tier(covered_by = "core/src/backup/tests/choice.rs")]
fn entries_that_a_cluster_has_lost_are_not_mixed_in() {
    let (_folder, backup) = Backup::temporary();
    let mut cluster = backup.start(1, &[]);
    let copy = cluster.dir().join("copy");
    let member = &mut cluster.members[0];
    backup.put(member, "kept", "1");
    member.kill();
    copy_folder(&member.data_dir, &copy);
    member.start();
    for key in ["lost1", "lost2", "lost3"] {
        backup.put(member, key, "2");
    }
    member.kill();
    std::fs::remove_dir_all(&member.data_dir).unwrap();
    std::fs::rename(copy, &member.data_dir).unwrap();
    member.start();
    let revision = member.api().put("new", b"3".into()).unwrap();
    wait_for("the new branch", || backup.spans().last().is_some_and(|it| it.1 == revision));
    // Only the operator knows whether the copy has replaced the cluster.
    let question = backup.restored(&[]).unwrap_err();
    let offer = question.lines().find(|line| line.contains("found a copy")).expect(&question);
    let timeline = offer.split_whitespace().nth(1).unwrap();
    assert_eq!(backup.restored(&["--timeline", timeline]).unwrap(), "kept=1 new=3");
}

#[test]
#[release_tier(covered_by = "backup::old_objects_expire_on_s3")]
fn old_objects_expire_in_a_folder() {
    new_base_replaces_old_objects(&Backup::temporary().1);
}

#[test]
fn old_objects_expire_on_s3() {
    let s3 = S3::start();
    new_base_replaces_old_objects(&Backup::at(s3.url("backups")));
}

fn new_base_replaces_old_objects(backup: &Backup) {
    let cluster = backup.start(1, &["--backup-retention=4s"]);
    let member = &cluster.members[0];
    let api = cluster.members[0].api();
    for seed in 0..40 {
        api.compact(api.put("large", noise(seed, 1 << 20)).unwrap()).unwrap();
    }
    wait_for("the first base to expire", || {
        backup.put(member, "large", "small");
        backup.spans().first().is_some_and(|(first, _)| *first > 1)
    });
    assert_eq!(backup.restored(&[]).unwrap(), "large=small");
    assert!(backup.restored(&["--rev=2"]).unwrap_err().contains("the oldest state after it"));
}

/// Backups of the first format must open in every later release.
#[test]
fn first_format_is_restored() {
    require_quorate();
    let folder =
        crate::support::round::workspace().join("io-tokio/program/tests/acceptance/backup");
    let mut backup = Backup::in_folder(&folder.join("format-1"));
    backup.flags.push(format!("--backup-key-file={}", folder.join("format-1.key").display()));
    backup.run("verify", &[]).unwrap();
    assert_eq!(backup.restored(&["--rev=3", "--bump-revision=9"]).unwrap(), "a=1 b=2");
    let newest = backup.restored(&["--bump-revision=9"]).unwrap();
    assert_eq!(newest, format!("b={}", "long ".repeat(40)));
}
