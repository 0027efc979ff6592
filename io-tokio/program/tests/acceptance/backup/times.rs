//! A restore by time gives the state of that time, or refuses.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::mock_s3::MockS3;
use super::{Backup, contents};
use crate::support::{let_pass, wait_for};

/// Adds the seconds in the link that `CLOCK_ERROR` names to the time of day.
const WRONG_CLOCK: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *now) {
    char seconds[32] = "";
    int result = syscall(SYS_clock_gettime, clock, now);
    if (clock == CLOCK_REALTIME && readlink(getenv("CLOCK_ERROR"), seconds, 31) > 0)
        now->tv_sec += atol(seconds);
    return result;
}
"#;

pub(super) fn at(time: OffsetDateTime) -> String {
    format!("--at={}", time.format(&Rfc3339).unwrap())
}

/// The time of the last change of a key.
fn changed_at(backup: &Backup, key: &str) -> OffsetDateTime {
    let history = backup.run("history", &[key]).unwrap();
    let time = history.lines().last().unwrap().split("  ").nth(1).unwrap();
    OffsetDateTime::parse(time, &Rfc3339).unwrap()
}

fn refuse_uploads(s3: &MockS3) {
    s3.refuse(|head| head.starts_with("PUT").then_some((400, "ExpiredToken")));
}

#[test]
fn idle_cluster_is_told_from_a_stopped_backup() {
    let s3 = MockS3::start();
    let backup = Backup::at(s3.url(""));
    let cluster = backup.start(1, &[]);
    let member = &cluster.members[0];
    let api = cluster.members[0].api();
    backup.put(member, "color", "old");
    let idle = at(changed_at(&backup, "color") + Duration::from_secs(7));
    wait_for("a heartbeat", || backup.run("restore", &["--dry-run", &idle]).is_ok());
    assert_eq!(backup.restored(&[&idle]).unwrap(), "color=old");

    refuse_uploads(&s3);
    api.put("color", b"good".into()).unwrap();
    let age = || member.metric("quorate_backup_heartbeat_age_seconds");
    wait_for("the heartbeat to be overdue", || age() > 6.0);
    let late = at(OffsetDateTime::now_utc());
    let undo = ["color", &late, "--do", "--endpoints", &cluster.endpoints()];
    for refusal in [backup.restored(&[&late]), backup.run("undo", &undo)] {
        let refusal = refusal.unwrap_err();
        assert!(refusal.contains("s earlier") && refusal.contains("use --rev 2"), "{refusal}");
    }
    assert_eq!(contents(&cluster), "color=good");
    let moved = backup.run("undo", &["color", "--at=1s ago", "--until-rev=3", "--do"]);
    assert!(moved.unwrap_err().contains("replace it by the --to-rev"));
}

#[test]
fn heartbeats_go_on_in_a_bucket_that_keeps_one_version() {
    let s3 = MockS3::start();
    let mut written = BTreeSet::new();
    s3.refuse(move |head| {
        let is_replaced =
            head.starts_with("PUT") && !written.insert(head.lines().next()?.to_owned());
        is_replaced.then_some((400, "MaxVersionsExceeded"))
    });
    let backup = Backup::at(s3.url(""));
    let _cluster = backup.start(1, &[]);
    let true_until = || {
        let_pass(Duration::from_millis(200));
        let status: Value = backup.run("status", &["-w", "json"]).unwrap().parse().unwrap();
        let time = status["timelines"][0]["true_until"].as_str().unwrap();
        OffsetDateTime::parse(time, &Rfc3339).unwrap()
    };
    let idle = OffsetDateTime::now_utc() + Duration::from_secs(2);
    wait_for("a heartbeat under another name", || true_until() > idle);
    backup.run("verify", &[]).unwrap();
}

#[test]
fn orderly_stop_uploads_what_is_left_or_warns() {
    let s3 = MockS3::start();
    let backup = Backup::at(s3.url(""));
    let mut cluster = backup.start(1, &[]);
    let member = &mut cluster.members[0];
    for (value, is_refused) in [("uploaded", false), ("refused", true)] {
        if is_refused {
            member.start();
            refuse_uploads(&s3);
        } else {
            // The last upload is slow.
            s3.refuse(|head| {
                let_pass(Duration::from_millis(400) * head.contains(".segment").into());
                None
            });
        }
        member.api().put("a", value.into()).unwrap();
        member.stop();
        assert_eq!(member.log().contains("the backup lacks its last changes"), is_refused);
        assert_eq!(backup.restored(&["--rev=2"]).unwrap(), "a=uploaded");
    }
}

fn set_clock_error(link: &Path, seconds: i64) {
    let next = link.with_extension("next");
    std::os::unix::fs::symlink(seconds.to_string(), &next).unwrap();
    std::fs::rename(next, link).unwrap();
}

#[test]
#[release_tier(covered_by = "sim-tests/regressions/planted/backup-clock-jump-unseen.schedule")]
fn times_that_a_clock_has_skipped_or_repeated_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let [source, library, error] = ["clock.c", "clock.so", "error"].map(|it| dir.path().join(it));
    std::fs::write(&source, WRONG_CLOCK).unwrap();
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-o"]).args([&library, &source]);
    assert!(compile.status().unwrap().success());
    let backup = Backup::in_folder(&dir.path().join("backup"));
    let mut cluster = backup.start(1, &[]);
    let member = &mut cluster.members[0];
    let began = OffsetDateTime::now_utc();
    for (name, path) in [("LD_PRELOAD", &library), ("CLOCK_ERROR", &error)] {
        member.env.push((name.into(), path.display().to_string()));
    }
    member.restart();
    let put_with_error = |value, seconds| {
        set_clock_error(&error, seconds);
        backup.put(member, "k", value);
        changed_at(&backup, "k")
    };
    let first = put_with_error("first", -7_200);
    put_with_error("ahead", 7_200);
    let third = put_with_error("third", -3_600);
    // The clock goes back to just before that change, and passes its time again.
    wait_for("a put that a slow disk does not delay beyond that time", || {
        let since = (OffsetDateTime::now_utc() - third).whole_seconds();
        put_with_error("again", -since - 3) < third
    });
    let again = member.api().get_at("k", 0).unwrap().kvs[0].mod_revision;
    let offer = format!("use --rev {again}");
    let beyond = at(OffsetDateTime::now_utc() - Duration::from_secs(3_600 - 7));
    let is_repeated = |it: String| it.contains("use --rev 4") && it.contains(&offer);
    wait_for("the time to come twice", || {
        backup.run("restore", &["--dry-run", &at(third)]).is_err_and(is_repeated)
    });
    // Only then does this revision have a later heartbeat than the one before.
    wait_for("the clock to pass all times that it had", || {
        backup.run("restore", &["--dry-run", &beyond]).is_ok()
    });
    let last = put_with_error("last", 0);
    assert_eq!(backup.restored(&[&at(first)]).unwrap(), "k=first");
    assert_eq!(backup.restored(&[&at(last)]).unwrap(), "k=last");
    let skipped = backup.restored(&[&at(began - Duration::from_secs(1_800))]).unwrap_err();
    assert!(skipped.contains("a clock jumped") && skipped.contains(&offer), "{skipped}");
}
