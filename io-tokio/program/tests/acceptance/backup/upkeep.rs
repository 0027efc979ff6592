//! The leader keeps its backup restorable: it merges, reads back, heals, and frees a full bucket.

use std::fs;

use super::damage::objects;
use super::mock_s3::MockS3;
use super::{Backup, quorate};
use crate::support::{Cluster, is_quick, wait_for};

fn ask_for_base(cluster: &Cluster, more: &[&str]) -> Result<String, String> {
    quorate(&[&["backup", "base", "--endpoints", &cluster.endpoints()], more].concat())
}

#[test]
fn damaged_base_is_found_shown_and_replaced() {
    let (folder, backup) = Backup::temporary();
    let mut cluster = backup.start(1, &[]);
    backup.put(&cluster.members[0], "a", "1");
    let base = objects(folder.path(), "base").pop().unwrap();
    fs::write(&base, "cut").unwrap();
    // A new leader surveys its timeline at once.
    cluster.members[0].restart();
    wait_for("a sound base", || backup.run("restore", &["--dry-run"]).is_ok());
    assert_eq!(backup.restored(&[]).unwrap(), "a=1");
    assert_eq!(cluster.members[0].metric("quorate_backup_faults"), 1.0);
    let name = base.file_name().unwrap().to_str().unwrap();
    assert!(cluster.members[0].log().contains(name));
    wait_for("status to name it", || backup.run("status", &[]).unwrap().contains(name));
}

#[test]
fn merged_segments_keep_every_revision() {
    let (folder, backup) = Backup::temporary();
    let mut cluster = backup.start(1, &[]);
    let values = ["1", "2", "3", "4", "5"];
    let revisions = values.map(|value| backup.put(&cluster.members[0], "a", value));
    let parts = objects(folder.path(), "segment");
    ask_for_base(&cluster, &[]).unwrap();
    let count = || objects(folder.path(), "segment").len();
    wait_for("a merged segment", || count() > parts.len());
    cluster.members[0].restart();
    let is_gone = |revision: i64| {
        let name = format!("-{revision}-");
        parts.iter().any(|it| it.to_str().unwrap().contains(&name) && !it.exists())
    };
    wait_for("its parts to go", || is_gone(revisions[1]) && is_gone(revisions[2]));
    let restores = if is_quick() { 2 } else { values.len() };
    for (revision, value) in revisions.into_iter().zip(values).take(restores) {
        assert_eq!(backup.restored(&[&format!("--rev={revision}")]).unwrap(), format!("a={value}"));
    }
}

#[test]
#[release_tier(covered_by = "sim-tests/regressions/planted/backup-full-keeps-expired.schedule")]
fn expired_objects_are_deleted_while_uploads_fail() {
    let s3 = MockS3::start();
    let backup = Backup::at(s3.url(""));
    let mut cluster = backup.start(1, &[]);
    backup.put(&cluster.members[0], "a", "1");
    backup.put(&cluster.members[0], "a", "2");
    ask_for_base(&cluster, &[]).unwrap();
    let mut is_full = true;
    s3.refuse(move |head| {
        is_full &= !(head.starts_with("DELETE") && head.contains(".base"));
        (is_full && head.starts_with("PUT")).then_some((400, "QuotaExceeded"))
    });
    cluster.members[0].replace_flag("backup-retention", "4s");
    cluster.members[0].restart();
    backup.put(&cluster.members[0], "a", "3");
    assert_eq!(backup.restored(&[]).unwrap(), "a=3");
}

#[test]
fn only_root_asks_for_a_base_and_is_not_blamed_for_an_expiry() {
    let (folder, backup) = Backup::temporary();
    let cluster = backup.start(1, &["--bcrypt-cost=4"]);
    let ctl = |words: &str| super::past::ctl(&cluster, words).unwrap();
    let lease = cluster.members[0].api().grant(600).unwrap();
    for words in ["user add root:pw", "user grant-role root root", "user add ann:pw", "auth enable"]
    {
        ctl(words);
    }
    assert!(ask_for_base(&cluster, &["--user=ann:pw"]).unwrap_err().contains("permission denied"));
    ask_for_base(&cluster, &["--user=root:pw"]).unwrap();
    assert_eq!(objects(folder.path(), "base").len(), 2);

    ctl(&format!("put revoked 1 --lease {lease:x} --user root:pw"));
    ctl(&format!("lease revoke {lease:x} --user root:pw"));
    let lease = ctl("lease grant 1 --user root:pw").split(' ').nth(1).unwrap().to_owned();
    ctl(&format!("put expired 1 --lease {lease} --user root:pw"));
    let expired = || cluster.members[0].metric("etcd_debugging_server_lease_expired_total");
    wait_for("the lease to end", || expired() > 0.0);
    let deletion = |key| {
        let history = backup.run("history", &[key]).unwrap();
        history.lines().find(|line| line.contains("delete")).map(|line| line.contains("root"))
    };
    wait_for("the expiry", || deletion("expired").is_some());
    assert_eq!([deletion("revoked"), deletion("expired")], [Some(true), Some(false)]);
}
