//! A damaged object is named, and never gives wrong data.

use std::fs;
use std::path::{Path, PathBuf};

use super::Backup;
use crate::support::is_quick;

/// The objects of the only timeline, in order.
pub(super) fn objects(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let timeline = fs::read_dir(folder).unwrap().next().unwrap().unwrap().path();
    let all = fs::read_dir(timeline).unwrap().map(|entry| entry.unwrap().path());
    let mut found: Vec<_> =
        all.filter(|it| it.extension().is_some_and(|it| it == ending)).collect();
    found.sort();
    found
}

/// Writes `a=1`, `b=2` and `c=3` in revisions 2 to 4, a segment each.
fn written(folder: &Path, flags: &[String]) -> Backup {
    let backup = Backup { flags: flags.to_vec(), ..Backup::in_folder(folder) };
    let cluster = backup.start(1, &[]);
    for (key, value) in [("a", "1"), ("b", "2"), ("c", "3")] {
        backup.put(&cluster.members[0], key, value);
    }
    backup
}

fn each_damage_is_named(flags: &[String]) {
    let folder = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let backup = written(folder.path(), flags);
    written(other.path(), flags);
    let foreign = fs::read(objects(other.path(), "segment").pop().unwrap()).unwrap();
    let mut segments = objects(folder.path(), "segment");
    let last = segments.pop().unwrap();
    let middle = segments.pop().unwrap();
    let base = objects(folder.path(), "base").pop().unwrap();
    let cases = [(&base, None), (&middle, Some(2)), (&last, Some(3))];
    for (number, (object, newest)) in cases.into_iter().enumerate() {
        let sound = fs::read(object).unwrap();
        let mut altered = sound.clone();
        altered[sound.len() / 2] ^= 4;
        let damages: [&[u8]; 4] = [&sound[..sound.len() - 1], &[], &altered, &foreign];
        // A quick run gives each object every other kind of damage.
        let (first, step) = if is_quick() { (number % 2, 2) } else { (0, 1) };
        for damaged in damages.into_iter().skip(first).step_by(step) {
            fs::write(object, damaged).unwrap();
            let name = object.file_name().unwrap().to_str().unwrap();
            for refusal in
                [backup.restored(&[]), backup.run("verify", &[]), backup.run("history", &["c"])]
            {
                assert!(refusal.as_ref().is_err_and(|it| it.contains(name)), "{name}: {refusal:?}");
            }
            let offer = newest.map_or("--rev".into(), |revision| format!("use --rev {revision}"));
            assert_eq!(
                backup.restored(&["--rev=4"]).unwrap_err().contains(&offer),
                newest.is_some()
            );
        }
        if let Some(revision) = newest {
            let expected = if revision == 2 { "a=1" } else { "a=1 b=2" };
            assert_eq!(backup.restored(&[&format!("--rev={revision}")]).unwrap(), expected);
        }
        fs::write(object, sound).unwrap();
    }
    fs::write(last.with_file_name("notes.txt"), "").unwrap();
    assert!(backup.run("verify", &[]).unwrap().contains("no part of the backup"));
    assert_eq!(backup.restored(&[]).unwrap(), "a=1 b=2 c=3");
    let heartbeats = fs::read_dir(last.with_file_name("0-heartbeats")).unwrap();
    let heartbeat = heartbeats
        .map(|it| it.unwrap().path())
        .find(|it| it.extension() == Some("heartbeat".as_ref()));
    fs::write(heartbeat.unwrap(), "cut").unwrap();
    assert!(backup.run("verify", &[]).unwrap_err().contains(".heartbeat is damaged"));
    for (object, missing) in [(middle, "are missing, before"), (base, "no complete base")] {
        fs::remove_file(object).unwrap();
        for refusal in [backup.restored(&[]), backup.run("verify", &[])] {
            assert!(refusal.as_ref().is_err_and(|it| it.contains(missing)), "{refusal:?}");
        }
    }
}

#[test]
fn checksum_finds_each_damage() {
    each_damage_is_named(&[]);
}

#[test]
#[release_tier(covered_by = "io-tokio/src/backup/envelope.rs")]
fn key_finds_each_damage() {
    let key = tempfile::NamedTempFile::new().unwrap();
    fs::write(&key, [7; 32]).unwrap();
    each_damage_is_named(&[format!("--backup-key-file={}", key.path().display())]);
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/backup/mod.rs")]
fn leader_closes_the_gap_of_a_lost_object() {
    let (folder, backup) = Backup::temporary();
    let cluster = backup.start(1, &["--backup-retention=20s"]);
    backup.put(&cluster.members[0], "a", "1");
    backup.put(&cluster.members[0], "b", "2");
    fs::remove_file(objects(folder.path(), "segment").iter().nth_back(1).unwrap()).unwrap();
    backup.put(&cluster.members[0], "c", "3");
    assert_eq!(backup.restored(&[]).unwrap(), "a=1 b=2 c=3");
    assert!(cluster.members[0].log().contains("the backup has a gap"));
}

#[test]
#[release_tier(covered_by = "core/src/backup/tests/heartbeats.rs")]
fn lost_segment_is_still_reported_after_a_restart() {
    let (folder, backup) = Backup::temporary();
    let mut cluster = backup.start(1, &[]);
    let member = &mut cluster.members[0];
    backup.put(member, "a", "1");
    backup.put(member, "b", "2");
    member.stop();
    fs::remove_file(objects(folder.path(), "segment").iter().nth_back(1).unwrap()).unwrap();
    member.start();
    member.wait_for_log("the backup has a new base");
    let report = backup.run("verify", &[]).unwrap_err();
    assert!(report.contains("lost are the states between revisions 1 and 3"), "{report}");
}
