//! Folders, mounts and copies of data directories, as operators make them.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_test_harness::missing;

use crate::support::files::tree;
use crate::support::offline::{Tool, text};
use crate::support::{Cluster, Member, Options, program, require_quorate, wal};

fn put(member: &Member, key: &str) {
    member.api().put(key, b"value".to_vec()).unwrap();
}

fn has(member: &Member, key: &str) -> bool {
    member.api().get_at(key, 0).unwrap().count == 1
}

fn assert_survives_restart(cluster: &mut Cluster) {
    cluster.start_prepared();
    let member = &mut cluster.members[0];
    put(member, "key");
    member.restart();
    assert!(has(member, "key"));
}

/// Writes a script that runs the server's program in a namespace with these mounts.
pub(crate) fn with_mounts(dir: &Path, mounts: &str) -> PathBuf {
    let script = dir.join("mounted");
    let program = program();
    let inner = format!("cd {} && {mounts} && exec \"$0\" \"$@\"", dir.display());
    let outer = format!("#!/bin/sh\nexec unshare -rm sh -c '{inner}' {program:?} \"$@\"\n");
    // A file that this process has open for writing may be inherited, and then cannot be run.
    let draft = dir.join("mounted.txt");
    fs::write(&draft, outer).unwrap();
    fs::set_permissions(&draft, fs::Permissions::from_mode(0o700)).unwrap();
    assert!(Command::new("cp").arg(&draft).arg(&script).status().unwrap().success());
    if !Command::new(&script).arg("--version").output().unwrap().status.success() {
        missing("cannot mount in a namespace");
    }
    script
}

#[test]
fn wal_dir_may_exist_and_files_of_others_stay() {
    require_quorate();
    for name in ["blue.wal", "empty", "used/", "link"] {
        let mut cluster = Cluster::prepare(1, &Options::steady(&[]));
        let dir = cluster.dir().to_owned();
        let others = ["blue.tmp/notes", "used/lost+found/1", "used/notes.tmp", "m0/lost+found/1"];
        for path in others.map(|path| dir.join(path)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "notes").unwrap();
        }
        fs::create_dir(dir.join("empty")).unwrap();
        symlink("empty", dir.join("link")).unwrap();
        cluster.members[0].replace_flag("wal-dir", &format!("{}/{name}", dir.display()));
        assert_survives_restart(&mut cluster);
        assert!(others.iter().all(|path| dir.join(path).is_file()), "{name}");
        assert!(dir.join("link").is_symlink());
    }
}

#[test]
fn folders_may_be_mount_points_in_a_read_only_parent() {
    require_quorate();
    let mut cluster = Cluster::prepare(1, &Options::steady(&[]));
    for folder in ["disks/data", "disks/log", "root/data", "root/log"] {
        fs::create_dir_all(cluster.dir().join(folder)).unwrap();
    }
    let mounts = "mount --bind root root && mount -o remount,ro,bind root && \
                  mount --bind disks/data root/data && mount --bind disks/log root/log && cd root";
    let script = with_mounts(cluster.dir(), mounts);
    let member = &mut cluster.members[0];
    member.program = script;
    member.replace_flag("data-dir", "data/");
    member.replace_flag("wal-dir", "log");
    assert_survives_restart(&mut cluster);
}

#[test]
fn empty_wal_dir_does_not_replace_a_lost_log() {
    require_quorate();
    let mut cluster = Cluster::prepare(1, &Options::steady(&[]));
    let log = cluster.dir().join("log");
    cluster.members[0].replace_flag("wal-dir", text(&log));
    cluster.start_prepared();
    let member = &mut cluster.members[0];
    put(member, "key");
    member.stop();
    fs::rename(&log, log.with_extension("unmounted")).unwrap();
    fs::create_dir(&log).unwrap();
    member.fail_to_start();
    assert_eq!(fs::read_dir(&log).unwrap().count(), 0, "{}", member.log());
}

#[test]
fn restore_leaves_the_neighbours_of_wal_dir_alone() {
    require_quorate();
    let mut cluster = Cluster::start_steady(1, &[]);
    cluster.members[0].kill();
    let path = |name: &str| text(&cluster.dir().join(name)).to_owned();
    Tool::ours().run(&["snapshot", "save", &path("db"), "--data-dir", &path("m0")]);
    let others = ["blue.tmp", "blue.draft", "blue.draft0"].map(path);
    others.iter().for_each(|folder| fs::create_dir(folder).unwrap());
    let places = ["--data-dir", &path("new"), "--wal-dir", &path("blue.wal")];
    Tool::of_server().run(&[&["snapshot", "restore", &path("db")][..], &places].concat());
    assert!(others.iter().all(|folder| Path::new(folder).is_dir()));
}

#[test]
fn tools_read_a_read_only_volume() {
    require_quorate();
    let mut cluster = Cluster::start_steady(1, &[]);
    let member = &mut cluster.members[0];
    put(member, "in a table");
    member.api().defragment().unwrap();
    put(member, "in the log");
    member.kill();
    fs::create_dir(cluster.dir().join("tmp")).unwrap();
    let mounts = "mount --bind m0 m0 && mount -o remount,ro,bind m0";
    let script = with_mounts(cluster.dir(), mounts);
    for (words, temporary) in [
        ("snapshot save saved.db --data-dir m0", "tmp"),
        ("snapshot save saved.db --data-dir m0", "m0"),
        ("check m0", "tmp"),
        ("hashkv m0", "tmp"),
        ("recover --dry-run m0", "tmp"),
    ] {
        let mut tool = Command::new(&script);
        let output = tool.arg("utl").args(words.split(' ')).env("TMPDIR", temporary).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
    }
    assert_eq!(fs::read_dir(cluster.dir().join("tmp")).unwrap().count(), 0);
    let saved = cluster.dir().join("saved.db");
    let (status, _) = Tool::ours().run(&["snapshot", "status", text(&saved), "-w", "json"]);
    assert!(status.contains("\"totalKey\":2"), "{status}");
}

#[test]
fn copy_of_a_running_member_starts_in_any_order_of_files() {
    for is_reversed in [false, true] {
        let mut cluster = Cluster::start_steady(1, &[]);
        let copy = cluster.dir().join("copy");
        let member = &mut cluster.members[0];
        put(member, "before");
        let mut paths = tree(&member.data_dir);
        paths.sort_by(|a, b| if is_reversed { b.cmp(a) } else { a.cmp(b) });
        for path in paths {
            let target = copy.join(path.strip_prefix(&member.data_dir).unwrap());
            if path.is_dir() {
                fs::create_dir_all(target).unwrap();
                continue;
            }
            fs::create_dir_all(target.parent().unwrap()).unwrap();
            // The member removes files that it has replaced.
            let error = fs::copy(&path, target).err().filter(|it| it.kind() != ErrorKind::NotFound);
            assert!(error.is_none(), "{error:?}");
            put(member, "meanwhile");
        }
        member.kill();
        fs::remove_dir_all(&member.data_dir).unwrap();
        fs::rename(copy, &member.data_dir).unwrap();
        assert_survives_restart(&mut cluster);
        assert!(has(&cluster.members[0], "before"));
    }
}

#[test]
fn original_that_lost_synced_records_is_refused() {
    require_quorate();
    let mut cluster = Cluster::start_steady(1, &[]);
    let member = &mut cluster.members[0];
    let segment = wal::segments(&member.data_dir).remove(0);
    let early = segment.with_extension("early");
    fs::copy(&segment, &early).unwrap();
    put(member, "key");
    member.kill();
    fs::rename(early, segment).unwrap();
    assert!(member.fail_to_start().contains("records that were synced"));
}
