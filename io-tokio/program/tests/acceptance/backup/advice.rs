//! The flags that a refusal recommends restore the state that it names.

use std::fs;

use time::OffsetDateTime;

use super::Backup;
use super::damage::objects;
use super::times::at;

/// Follows each recommendation of a refused restore, and returns their revisions.
fn follow(backup: &Backup, flags: &[&str]) -> Vec<i64> {
    let restore = |flags: &[&str]| backup.run("restore", &[&["--dry-run"], flags].concat());
    let refusal = restore(flags).unwrap_err();
    let offers = refusal.lines().filter_map(|line| line.split_once(": use "));
    let follow = |(_, offer): (&str, &str)| {
        let flags: Vec<&str> = offer.split(' ').collect();
        let restored = restore(&flags).unwrap_or_else(|error| panic!("{refusal}\n{error}"));
        assert!(restored.contains(&format!("would restore revision {} ", flags[1])), "{restored}");
        flags[1].parse().unwrap()
    };
    offers.map(follow).collect()
}

#[test]
fn recommended_revisions_avoid_lost_and_damaged_objects() {
    let (folder, backup) = Backup::temporary();
    let mut cluster = backup.start(1, &[]);
    let member = &mut cluster.members[0];
    for value in ["2", "3", "4"] {
        backup.put(member, "a", value);
    }
    member.stop();
    let mut segments = objects(folder.path(), "segment");
    let stopped = at(OffsetDateTime::now_utc());
    member.replace_flag("backup-url", &format!("file://{}", member.data_dir.join("b").display()));
    member.start();
    member.api().put("a", b"5".into()).unwrap();
    member.stop();
    member.replace_flag("backup-url", &backup.url);
    member.start();
    member.wait_for_log("the backup has a new base");
    member.stop();
    assert_eq!(follow(&backup, &[&stopped]), [4, 5]);
    assert!(backup.run("verify", &[]).unwrap().contains("the cluster could not back up"));

    fs::remove_file(segments.pop().unwrap()).unwrap();
    assert_eq!(follow(&backup, &[&stopped]), [3, 5]);
    fs::write(segments.pop().unwrap(), "cut").unwrap();
    assert_eq!(follow(&backup, &["--rev=4"]), [2, 5]);
}
