//! Files as they really are: with owners and access lists, mounted, and on full disks.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown, symlink};
use std::process::Command;

use quorate_test_harness::ignore;
use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::super::Tools;
use super::{hidden_files, without_cluster};
use crate::linked;
use crate::support::find_optional_client;
use crate::support::go::run;

/// Runs a script with mounts of its own, and returns its output. `$0` is the program.
fn with_mounts(tools: &Tools, script: &str) -> String {
    let unshare = find_optional_client("unshare");
    let shell = |script: &str| {
        let mut command = Command::new(&unshare);
        command.args(["-rm", "sh", "-ec", script, linked().program]);
        command.current_dir(&tools.dir).envs(tools.env.clone());
        command
    };
    if !shell("mount -t tmpfs none .").output().unwrap().status.success() {
        ignore("cannot mount in a namespace");
    }
    String::from_utf8(run(&mut shell(script))).unwrap()
}

#[test]
fn new_files_get_mode_and_owner_and_old_ones_keep_theirs() {
    let tools = without_cluster();
    let own = fs::metadata(&tools.dir).unwrap();
    let (owner, ids) = match own.uid() {
        0 => ("root:34".into(), (0, 34)),
        user => (format!("{user}:{}", own.gid()), (user, own.gid())),
    };
    let facts = |name| {
        let it = fs::metadata(tools.dir.path().join(name)).unwrap();
        (it.mode() & 0o7777, (it.uid(), it.gid()))
    };
    tools.write("t", "1");
    symlink("real", tools.dir.path().join("b")).unwrap();
    tools.run(&format!("render t a t b --once --mode 666 --mode 0400 --owner {owner}"));
    assert_eq!([facts("a"), facts("real")], [(0o666, ids), (0o400, ids)]);
    tools.write("t", "2");
    let said = String::from_utf8(tools.output("render t a --once --mode 600", &[]).stderr).unwrap();
    assert!(said.contains("keeps its mode and owner"), "{said}");
    assert_eq!((tools.read("a"), facts("a")), ("2".into(), (0o666, ids)));
    assert!(tools.fail("render t c --once --mode rw", &[]).contains("octal"));
    assert!(tools.fail("render t c --once --owner no-such", &[]).contains("no user no-such"));
}

/// Linux's form of an access list that lets this user read.
fn access_list(user: u32) -> Vec<u8> {
    let entries: [(u16, u16, u32); 5] =
        [(1, 6, !0), (2, 4, user), (4, 0, !0), (16, 4, !0), (32, 0, !0)];
    let mut bytes = 2_u32.to_le_bytes().to_vec();
    for (tag, rights, id) in entries {
        bytes.extend([&tag.to_le_bytes()[..], &rights.to_le_bytes(), &id.to_le_bytes()].concat());
    }
    bytes
}

#[test]
fn files_keep_access_lists_and_attributes_and_gain_none() {
    const LIST: &str = "system.posix_acl_access";
    let tools = without_cluster();
    for (name, text) in [("t", "new"), ("listed", "old"), ("plain", "old")] {
        tools.write(name, text);
    }
    for (file, name, value) in [
        ("listed", LIST, access_list(12)),
        ("listed", "user.note", b"kept".to_vec()),
        (".", "system.posix_acl_default", access_list(34)),
    ] {
        if setxattr(tools.dir.path().join(file), name, &value, XattrFlags::empty()).is_err() {
            ignore("the file system has no access lists or extended attributes");
        }
    }
    let attribute = |(file, name): (&str, &str)| {
        let mut value = [0; 256];
        let bytes = getxattr(tools.dir.path().join(file), name, &mut value[..]).ok()?;
        Some(value[..bytes].to_vec())
    };
    for (reload, text) in [("false", "old"), ("true", "new")] {
        tools.output("render t listed t plain --once --reload", &[reload]);
        assert_eq!([tools.read("listed"), tools.read("plain")], [text; 2]);
        let found = [("listed", LIST), ("listed", "user.note"), ("plain", LIST)].map(attribute);
        assert_eq!(found, [Some(access_list(12)), Some(b"kept".to_vec()), None]);
    }
}

#[test]
fn mounted_file_is_written_and_put_back_also_in_a_read_only_folder() {
    let tools = without_cluster();
    tools.write("t", "new");
    for options in ["rw", "ro"] {
        tools.write("outside", "a longer old text,");
        let script = format!(
            "mkdir -p etc; mount -t tmpfs none etc; : >etc/hosts; mount -o remount,{options} etc
             mount --bind outside etc/hosts
             ! \"$0\" render t etc/hosts --once --reload 'cat outside; false'; cat outside
             \"$0\" render t etc/hosts --once --check 'cat \"$1\"'; ls -A etc"
        );
        assert_eq!(with_mounts(&tools, &script), "newa longer old text,newhosts\n");
        assert_eq!(tools.read("outside"), "new");
    }
}

#[test]
fn writable_file_of_another_user_is_written_and_keeps_its_owner() {
    let tools = without_cluster();
    tools.write("t", "new");
    with_mounts(&tools, "mkdir dir; printf old | tee a dir/b; chmod 666 a dir/b");
    // In the namespace, root has no special right to the files of this user.
    if ["a", "dir/b", "dir"]
        .iter()
        .any(|it| chown(tools.dir.path().join(it), Some(12), None).is_err())
    {
        ignore("cannot give files to another user");
    }
    assert_eq!(with_mounts(&tools, "\"$0\" render t a t dir/b --once; cat a dir/b"), "newnew");
    assert_eq!(fs::metadata(tools.dir.path().join("a")).unwrap().uid(), 12);
}

#[test]
fn file_in_place_stays_the_same_file() {
    let tools = without_cluster();
    tools.write("t", "new");
    tools.write("out", "old");
    fs::hard_link(tools.dir.path().join("out"), tools.dir.path().join("other")).unwrap();
    tools.run("render t out --once --in-place");
    assert_eq!((tools.read("other"), hidden_files(&tools)), ("new".into(), vec![]));
}

#[test]
fn full_disk_leaves_the_old_files() {
    let tools = without_cluster();
    tools.write("t", "new");
    tools.write("large", "{{ 'x' * 100000 }}");
    let script = "mkdir disk; mount -t tmpfs -o size=64k none disk; printf old | tee a b >disk/b
        ! \"$0\" render t a large disk/b --once; cat a disk/b; echo
        mount --bind disk/b b
        ! \"$0\" render t a large b --once; cat a b; echo
        ! \"$0\" render t disk/b --once --reload 'cat /dev/zero >disk/log'; cat disk/b; ls -A disk";
    assert_eq!(with_mounts(&tools, script), "oldold\noldold\noldb\nlog\n");
    assert_eq!(hidden_files(&tools), [""; 0]);
}
