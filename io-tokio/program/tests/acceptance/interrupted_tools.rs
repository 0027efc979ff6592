//! Tools that are killed while they write a data directory or a snapshot.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use crate::support::offline::{Tool, text};
use crate::support::{Cluster, Member, program, reference_etcd, require_quorate};

/// Runs `quorate utl` until the system kills it, when a file grows beyond so many blocks of 512
/// bytes. Unlike a timer, that hits the same step on every machine.
fn interrupt(blocks: u32, words: &[&str]) {
    let mut command = Command::new("env");
    command.args(["--default-signal=XFSZ", "sh", "-c"]);
    command.arg(format!("ulimit -c 0; ulimit -f {blocks}; exec \"$0\" utl \"$@\""));
    let output = command.arg(program()).args(words).output().unwrap();
    assert_eq!(output.status.signal(), Some(Signal::XFSZ.as_raw()), "{output:?}");
}

/// A stopped member of this program that has one key.
fn stopped(program: &Path) -> Cluster {
    require_quorate();
    let mut cluster = Cluster::start_program(program, 1, &[]);
    let member = &mut cluster.members[0];
    member.api().put("k", b"kept".into()).unwrap();
    member.stop();
    cluster
}

fn assert_refuses(member: &mut Member) {
    let log = member.fail_to_start();
    assert!(log.contains("run that command again"), "{log}");
}

fn assert_serves_the_key(member: &mut Member) {
    member.start();
    assert_eq!(member.api().get_at("k", 0).unwrap().kvs[0].value, "kept");
    member.kill();
}

/// Creates a folder like the root of a new volume.
fn volume(path: &Path) {
    fs::create_dir_all(path.join("lost+found")).unwrap();
}

#[test]
fn interrupted_restore_is_refused_by_servers_and_can_be_repeated() {
    let mut cluster = stopped(&program());
    let [file, data, log, empty] = ["db", "data", "log", "empty"].map(|it| cluster.dir().join(it));
    let member = &mut cluster.members[0];
    Tool::ours().run(&["snapshot", "save", text(&file), "--data-dir", text(&member.data_dir)]);
    let restore = ["snapshot", "restore", text(&file), "--data-dir", text(&data)];
    member.replace_flag("data-dir", text(&data));
    interrupt(0, &restore);
    assert_refuses(member);
    assert!(Tool::ours().fail(&["check", text(&data)]).1.contains("is unfinished"));
    Tool::ours().run(&restore);
    assert_serves_the_key(member);

    fs::remove_dir_all(&data).unwrap();
    volume(&data);
    volume(&log);
    let restore = [&restore[..], &["--wal-dir", text(&log)]].concat();
    member.replace_flag("wal-dir", text(&log));
    for blocks in [0, 1_000] {
        interrupt(blocks, &restore);
        for data_dir in [&empty, &data] {
            member.replace_flag("data-dir", text(data_dir));
            assert_refuses(member);
        }
    }
    Tool::ours().run(&restore);
    assert_serves_the_key(member);
    assert!(Tool::ours().fail(&restore).1.contains("not empty"));
    assert!(data.join("lost+found").is_dir() && log.join("lost+found").is_dir());
}

#[test]
fn interrupted_adoption_is_refused_by_servers_and_can_be_repeated() {
    let mut cluster = stopped(&reference_etcd::find());
    let old = cluster.members[0].data_dir.clone();
    let new = cluster.dir().join("new");
    let member = &mut cluster.members[0];
    let adopt = ["adopt", text(&old), "--data-dir", text(&new)];
    member.program = program();
    member.replace_flag("data-dir", text(&new));
    interrupt(0, &adopt);
    assert_refuses(member);
    Tool::ours().run(&adopt);
    assert_serves_the_key(member);

    interrupt(0, &adopt[..2]);
    Tool::ours().run(&adopt[..2]);
    // The state right after the two directories were exchanged.
    fs::create_dir(old.join("member.adopting")).unwrap();
    fs::rename(old.join("member.etcd"), old.join("member.adopting/member")).unwrap();
    Tool::ours().run(&adopt[..2]);
    assert!(old.join("member.etcd/snap/db").is_file() && !old.join("member.adopting").exists());
    member.replace_flag("data-dir", text(&old));
    assert_serves_the_key(member);
}

#[test]
fn unfinished_snapshot_is_replaced_unless_another_command_writes_it() {
    let cluster = stopped(&program());
    let [file, part] = ["db", "db.part"].map(|name| cluster.dir().join(name));
    let save = ["snapshot", "save", text(&file), "--data-dir", text(&cluster.members[0].data_dir)];
    fs::write(&part, vec![1; 1 << 20]).unwrap();
    fs::set_permissions(&part, Permissions::from_mode(0o644)).unwrap();
    let other = File::open(&part).unwrap();
    other.lock().unwrap();
    assert!(Tool::ours().fail(&save).1.contains("another command is writing it"));
    assert!(!file.exists());
    other.unlock().unwrap();
    Tool::ours().run(&save);
    Tool::ours().run(&["snapshot", "status", text(&file)]);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
}
