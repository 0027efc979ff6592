//! Several clusters write to one URL, and commands take the one that is meant, or ask.

use std::process::Command;

use super::{Backup, contents, quorate};
use crate::support::files::copy_folder;
use crate::support::offline::{ctl, text};
use crate::support::{Cluster, Member, Options, wait_for};

fn put(member: &Member, key: &str, value: &str) -> i64 {
    member.api().put(key, value.into()).unwrap()
}

/// Waits until the backup has this cluster's state in its own timeline.
fn wait_until_verified(backup: &Backup, cluster: &Cluster) {
    let words = ["--live", "--endpoints", &cluster.endpoints()];
    wait_for("the cluster's own timeline", || backup.run("verify", &words).is_ok());
}

/// The states of the timelines that a restore offers.
fn offered(backup: &Backup) -> Vec<String> {
    let question = backup.restored(&[]).unwrap_err();
    assert!(backup.run("history", &["who"]).unwrap_err().contains("choose one"));
    let offers = question.lines().filter_map(|line| line.strip_prefix("  --timeline "));
    let restore = |offer: &str| backup.restored(&["--timeline", offer.split(' ').next().unwrap()]);
    let mut states: Vec<String> = offers.map(|offer| restore(offer).unwrap()).collect();
    states.sort();
    states
}

#[test]
fn staging_copy_is_not_taken_for_production() {
    let (_folder, backup) = Backup::temporary();
    let production = backup.start(1, &[]);
    backup.put(&production.members[0], "who", "production");
    let mut staging = backup.restore(1, &["--keep-revisions"]).unwrap();
    staging.members[0].replace_flag("backup-url", &backup.url);
    staging.members[0].restart();
    let revision = put(&production.members[0], "order", "1").to_string();
    wait_until_verified(&backup, &production);
    put(&staging.members[0], "who", "staging");
    wait_until_verified(&backup, &staging);
    assert_eq!(offered(&backup), ["order=1 who=production", "who=staging"]);

    put(&production.members[0], "order", "wrong");
    let undo = ["", "--prefix", "--rev", &revision, "--do", "--endpoints", &production.endpoints()];
    backup.run("undo", &undo).unwrap();
    assert_eq!(contents(&production), "order=1 who=production");
}

#[test]
#[release_tier(covered_by = "sim-tests/regressions/planted/backup-copy-succeeds.schedule")]
fn each_copy_of_a_directory_writes_a_timeline_of_its_own() {
    for how in ["--force-new-cluster", "recover", "unchanged"] {
        let (_folder, backup) = Backup::temporary();
        let mut original = backup.start(1, &[]);
        backup.put(&original.members[0], "who", "original");
        let mut options = Options::steady(&[&format!("--backup-url={}", backup.url)]);
        options.flags.extend(how.starts_with("--").then(|| how.to_owned()));
        let mut clone = Cluster::prepare(1, &options);
        original.members[0].kill();
        copy_folder(&original.members[0].data_dir, &clone.members[0].data_dir);
        if how == "recover" {
            quorate(&["utl", "recover", text(&clone.members[0].data_dir)]).unwrap();
        }
        original.members[0].start();
        backup.put(&original.members[0], "order", "1");
        clone.members[0].start();
        put(&clone.members[0], "who", "clone");
        wait_until_verified(&backup, &clone);
        put(&original.members[0], "order", "2");
        wait_until_verified(&backup, &original);
        assert_eq!(offered(&backup), ["order=2 who=original", "who=clone"], "{how}");
    }
}

#[test]
fn cluster_that_is_restored_on_other_machines_must_be_named() {
    let (_folder, backup) = Backup::temporary();
    backup.put(&backup.start(1, &[]).members[0], "who", "first");
    let mut other = backup.restore(1, &[]).unwrap();
    other.members[0].replace_flag("backup-url", &backup.url);
    other.members[0].restart();
    put(&other.members[0], "who", "other");
    wait_until_verified(&backup, &other);
    assert_eq!(offered(&backup), ["who=first", "who=other"]);
}

#[test]
fn recovered_member_succeeds_its_lost_cluster() {
    let (_folder, backup) = Backup::temporary();
    let mut cluster = backup.start(1, &[]);
    backup.put(&cluster.members[0], "a", "1");
    backup.put(&cluster.members[0], "a", "2");
    let survivor = cluster.dir().join("survivor");
    let member = &mut cluster.members[0];
    member.kill();
    copy_folder(&member.data_dir, &survivor);
    member.start();
    backup.put(member, "lost", "0");
    member.kill();
    quorate(&["utl", "recover", text(&survivor)]).unwrap();
    member.replace_flag("data-dir", text(&survivor));
    member.start();
    put(member, "b", "3");
    wait_until_verified(&backup, &cluster);
    assert!(backup.run("restore", &["--dry-run"]).unwrap().contains("has lost writes"));
    assert!(backup.run("status", &[]).unwrap().contains("it was recovered from one member of"));
    assert_eq!(backup.restored(&[]).unwrap(), "a=2 b=3");
    assert_eq!(backup.restored(&["--rev=2"]).unwrap(), "a=1");
    // The state is older than the cluster's own timeline.
    backup.run("undo", &["a", "--rev=2", "--do", "--endpoints", &cluster.endpoints()]).unwrap();
    assert_eq!(contents(&cluster), "a=1 b=3");
}

#[test]
#[release_tier(
    covered_by = "sim-tests/regressions/restore_after_a_recovery_uses_no_revision_again.schedule"
)]
fn revisions_never_repeat_although_restored_clusters_write_no_backup() {
    let (folder, backup) = Backup::temporary();
    let mut served = {
        let lost = backup.start(1, &[]);
        backup.put(&lost.members[0], "a", "1");
        backup.put(&lost.members[0], "a", "2")
    };
    for moment in ["--rev=3", "--rev=2", "--rev=3"] {
        let cluster = backup.restore(1, &[moment]).unwrap();
        assert!(put(&cluster.members[0], "b", "") - 1 > served, "{moment}");
        served = put(&cluster.members[0], "b", "");
    }
    let nowhere = folder.path().join("nowhere");
    let plan = backup.run("restore", &["--dry-run", "--rev=2", "--data-dir", text(&nowhere)]);
    assert!(plan.unwrap().starts_with("would restore revision 2 ") && !nowhere.exists());
}

#[test]
#[release_tier(covered_by = "core/src/backup/tests/choice.rs")]
fn leader_warns_if_its_predecessor_had_another_folder_or_key() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    std::fs::write(&key, [7; 32]).unwrap();
    let elsewhere = Backup::in_folder(&dir.path().join("elsewhere")).url;
    let backup = Backup::in_folder(&dir.path().join("backup"));
    let mut cluster = backup.start(1, &[]);
    let member = &mut cluster.members[0];
    for (flag, value, warning) in [
        ("backup-retention", "7d", None),
        ("backup-key-file", text(&key), Some("the same --backup-key-file")),
        ("backup-url", &elsewhere, Some("on storage that they share")),
    ] {
        member.stop();
        member.replace_flag(flag, value);
        member.start();
        wait_for("a span", || member.metric("quorate_backup_newest_revision") > 0.0);
        let is_missing = member.metric("quorate_backup_predecessor_missing") > 0.0;
        assert_eq!(is_missing, warning.is_some(), "{flag}");
        wait_for("the warning", || warning.is_none_or(|it| member.log().contains(it)));
    }
}

#[test]
fn members_that_got_different_states_begin_at_different_revisions() {
    let (_folder, backup) = Backup::temporary();
    let lost = backup.start(1, &[]);
    backup.put(&lost.members[0], "a", "1");
    backup.put(&lost.members[0], "a", "2");
    let peers = "--initial-cluster=default=http://localhost:2380,b=http://localhost:2382";
    let first_revision = |moment| {
        let plan = backup.run("restore", &["--dry-run", peers, moment]).unwrap();
        plan.lines().find(|line| line.starts_with("revisions go on from")).unwrap().to_owned()
    };
    assert_eq!(first_revision("--rev=2"), first_revision("--rev=2"));
    assert_ne!(first_revision("--rev=2"), first_revision("--rev=3"));
    let words = ["--dry-run", peers, "--rev=2"];
    let plan = backup.run("restore", &words).unwrap();
    let flags = plan.split("need the same state:").nth(1).unwrap().split_whitespace();
    let again = backup.run("restore", &words.into_iter().chain(flags).collect::<Vec<_>>());
    // The first lines differ: the end of a revision may show only in the next segment.
    assert_eq!(again.unwrap().split_once('\n').unwrap().1, plan.split_once('\n').unwrap().1);
}

#[test]
fn member_that_got_another_state_of_one_revision_takes_that_of_the_majority() {
    let (_folder, backup) = Backup::temporary();
    let lost = backup.start(1, &[]);
    backup.put(&lost.members[0], "a", "1");
    let mut cluster = Cluster::prepare(3, &Options::default());
    backup.restore_member(&cluster.members[0], &["--keep-revisions"]).unwrap();
    ctl(&lost.endpoints(), "role add later").unwrap();
    wait_until_verified(&backup, &lost);
    for member in &mut cluster.members[1..] {
        backup.restore_member(member, &["--keep-revisions"]).unwrap();
        member.spawn();
    }
    cluster.members[1..].iter_mut().for_each(Member::wait_until_ready);
    cluster.members[0].spawn();
    let roles = || ctl(&cluster.members[0].url(), "role list");
    wait_for("the repair", || roles().is_ok_and(|it| it == "later\n"));
}

#[test]
fn live_check_follows_a_new_key_and_fails_once_the_backup_is_off() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    std::fs::write(&key, [7; 32]).unwrap();
    let mut backup = Backup::in_folder(&dir.path().join("backup"));
    let mut cluster = backup.start(1, &[]);
    backup.put(&cluster.members[0], "a", "1");
    backup.flags.push(format!("--backup-key-file={}", text(&key)));
    for (url, key) in [(backup.url.as_str(), text(&key)), ("", "")] {
        let member = &mut cluster.members[0];
        member.replace_flag("backup-url", url);
        member.replace_flag("backup-key-file", key);
        member.restart();
        if !url.is_empty() {
            wait_until_verified(&backup, &cluster);
        }
    }
    let refusal = backup.run("verify", &["--live", "--endpoints", &cluster.endpoints()]);
    assert!(refusal.unwrap_err().contains("which the backup lacks"));
}

#[test]
fn restore_drops_old_alarms_and_replaces_no_link_or_pipe() {
    let dir = tempfile::tempdir().unwrap();
    let backup = Backup::in_folder(&dir.path().join("backup"));
    let full = backup.start(1, &["--quota-backend-bytes=500000"]);
    backup.put(&full.members[0], "a", "1");
    full.members[0].api().put("large", vec![0; 1 << 20]).unwrap_err();
    let alarms = |cluster: &Cluster| ctl(&cluster.endpoints(), "alarm list").unwrap();
    wait_for("the alarm", || alarms(&full).contains("NOSPACE"));
    wait_until_verified(&backup, &full);
    let restored = backup.restore(1, &[]).unwrap();
    assert_eq!(alarms(&restored), "");

    let [file, link, pipe] = ["file", "link", "pipe"].map(|name| dir.path().join(name));
    std::fs::write(&file, "").unwrap();
    std::os::unix::fs::symlink(&file, &link).unwrap();
    backup.run("restore", &["--snapshot", text(&link)]).unwrap();
    assert!(link.is_symlink() && file.metadata().unwrap().len() > 0);
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let refusal = backup.run("restore", &["--snapshot", text(&pipe)]).unwrap_err();
    assert!(refusal.contains("no regular file"), "{refusal}");
}
