//! The file of `--audit-log`.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::{io, thread};

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_proto::etcdserverpb::request_op::Request;
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::{Value, json};

use crate::support::ctl::Ctl;
use crate::support::files::{MIB, SmallDisk};
use crate::support::{Cluster, Options, require_quorate, wait_for, wait_for_some};

const DROPPED: &str = "quorate_audit_dropped_lines_total";

fn prepare(flags: &[&str]) -> Cluster {
    require_quorate();
    let mut cluster = Cluster::prepare(1, &Options::with_flags(flags));
    let flag = format!("--audit-log={}", path(&cluster).display());
    cluster.members[0].flags.push(flag);
    cluster
}

fn start(flags: &[&str]) -> Cluster {
    let mut cluster = prepare(flags);
    cluster.start_prepared();
    cluster
}

fn path(cluster: &Cluster) -> PathBuf {
    cluster.dir().join("audit.log")
}

/// Parses lines, and takes out the time, the address and an empty user.
fn parse(text: &str) -> Vec<Value> {
    let parse_line = |text| {
        let mut line: serde_json::Map<_, _> = serde_json::from_str(text).unwrap();
        assert!(line.remove("time").unwrap().as_str().unwrap().ends_with('Z'));
        match line.remove("address") {
            Some(Value::String(it)) => assert!(it.parse::<SocketAddr>().is_ok(), "{text}"),
            Some(_) => assert!(line["call"].as_str().unwrap().ends_with("ed"), "{text}"),
            None => assert!(line.contains_key("dropped")),
        }
        line.retain(|_, value| *value != "");
        Value::Object(line)
    };
    text.lines().map(parse_line).collect()
}

fn stop_and_read(cluster: &mut Cluster) -> Vec<Value> {
    cluster.members[0].stop();
    parse(&fs::read_to_string(path(cluster)).unwrap())
}

/// Makes calls whose lines have 19 KB each.
fn read_long_keys(cluster: &Cluster, calls: usize) {
    let range = pb::RangeRequest { key: vec![1; 300].into(), ..Default::default() };
    let success = vec![pb::RequestOp { request: Some(Request::RequestRange(range)) }; 20];
    let api = cluster.members[0].api();
    let txn = pb::TxnRequest { success, ..Default::default() };
    for _ in 0..calls {
        api.answer(api.kv().txn(txn.clone())).unwrap();
    }
}

#[test]
fn changes_of_users_are_recorded_without_passwords() {
    let mut cluster = start(&["--bcrypt-cost=4"]);
    let ctl = Ctl::find(&cluster);
    ctl.run(&["put", "not-chosen", "value"]);
    ctl.run(&["user", "add", "root:rpw"]);
    ctl.run(&["user", "add", "alice:apw"]);
    ctl.run(&["role", "add", "root"]);
    ctl.run(&["role", "grant-permission", "root", "read", "--prefix=true", "a/"]);
    ctl.run(&["user", "grant-role", "root", "root"]);
    ctl.run(&["auth", "enable"]);
    ctl.fail(&["user", "add", "eve:epw", "--user=alice:apw"]);
    let passwd = ["user", "passwd", "root", "--interactive=false", "--user=root:rpw"];
    ctl.run_with_input(&passwd, "new\n");
    let ok = |call, detail| json!({"call": call, "detail": detail, "revision": 2, "result": "ok"});
    let expected = [
        ok("UserAdd", "user root"),
        ok("UserAdd", "user alice"),
        ok("RoleAdd", "role root"),
        ok("RoleGrantPermission", "role root, read range [a/, a0)"),
        ok("UserGrantRole", "user root, role root"),
        json!({"call": "AuthEnable", "revision": 2, "result": "ok"}),
        json!({"user": "alice", "call": "UserAdd", "detail": "user eve", "result": "error",
            "error": "etcdserver: permission denied"}),
        json!({"user": "root", "call": "UserChangePassword", "detail": "user root", "revision": 2,
            "result": "ok"}),
    ];
    assert_eq!(stop_and_read(&mut cluster), expected);
    assert_eq!(fs::metadata(path(&cluster)).unwrap().mode() & 0o777, 0o600);
}

#[test]
fn changes_of_members_are_recorded_as_call_and_as_effect() {
    let mut cluster = start(&[]);
    let ctl = Ctl::find(&cluster);
    let url = cluster.prepare_joiner(2).peer_url();
    let has = |call| fs::read_to_string(path(&cluster)).unwrap().contains(call);
    let added = ctl.json(&["member", "add", "m2", "--learner", "--peer-urls", &url]);
    let id = format!("{:x}", added["member"]["ID"].as_u64().unwrap());
    wait_for("the addition", || has("MemberAdded"));
    ctl.run(&["member", "remove", &id]);
    wait_for("the removal", || has("MemberRemoved"));
    let mut lines = stop_and_read(&mut cluster);
    lines.sort_by_key(|line| line["call"].to_string());
    let expected = [
        ("MemberAdd", format!("learner at {url}")),
        ("MemberAdded", format!("member {id}, learner at {url}")),
        ("MemberRemove", format!("member {id}")),
        ("MemberRemoved", format!("member {id}, learner at {url}")),
    ];
    let ok = |(call, detail)| json!({"call": call, "detail": detail, "result": "ok"});
    assert_eq!(lines, expected.map(ok));
}

#[test]
fn only_keys_below_chosen_prefixes_are_recorded() {
    let mut cluster =
        start(&["--audit-write-prefix=a/", "--audit-write-prefix=b/,c/", "--audit-read-prefix=r/"]);
    let ctl = Ctl::find(&cluster);
    let api = cluster.members[0].api();
    ctl.run(&["put", "a/é\n\u{1b}", "value"]);
    ctl.run(&["put", "r/1", "value"]);
    ctl.run(&["get", "a/1"]);
    ctl.run(&["get", "q", "s"]);
    ctl.run_with_input(&["txn"], "value(\"x\") = \"y\"\n\nput b/1 v\n\nput c/1 v\nput d v\n\n");
    ctl.run(&["del", "c", "--prefix"]);
    let lease = format!("{:016x}", api.grant(600).unwrap());
    ctl.run(&["lease", "revoke", &lease]);
    let watch = ctl.follow(&["watch", "r/1", "--rev=1"]);
    assert_eq!(watch.next_lines(3), ["PUT", "r/1", "value"]);
    drop(watch);
    let mut lines = stop_and_read(&mut cluster);
    let watched = lines.pop().unwrap();
    assert_eq!(watched["call"], "Watch");
    assert_eq!(watched["keys"], json!([{"access": "read", "key": "r/1"}]));
    let ok = |call, key, at| json!({"call": call, "keys": [key], "revision": at, "result": "ok"});
    let expected = [
        ok("Put", json!({"access": "put", "key": r"a/é\n\u{1b}"}), 2),
        ok("Range", json!({"access": "read", "key": "q", "range_end": "s"}), 3),
        json!({"call": "Txn", "keys": [{"access": "put", "key": "c/1"}], "revision": 4,
            "succeeded": false, "result": "ok"}),
        ok("KeysDeleted", json!({"access": "delete", "key": "c/1"}), 5),
        ok("DeleteRange", json!({"access": "delete", "key": "c", "range_end": "d"}), 5),
        json!({"call": "LeaseRevoke", "detail": format!("lease {lease}"), "revision": 5,
            "result": "ok"}),
    ];
    assert_eq!(lines, expected);
    let started = r#""audit-write-prefix":["a/*","b/*","c/*"],"audit-read-prefix":["r/*"]"#;
    assert!(cluster.members[0].log().contains(started));
}

#[test]
fn deletions_and_ended_leases_list_the_keys_that_they_removed() {
    let mut cluster = start(&["--audit-write-prefix=a/"]);
    let ctl = Ctl::find(&cluster);
    let api = cluster.members[0].api();
    let name = |number| format!("a/{number:03}");
    api.put_each((0..300).map(name).chain(["b".to_owned()]).map(|key| (key, Vec::new())));
    ctl.run(&["del", "a", "--from-key"]);
    ctl.run(&["del", "a/absent"]);
    let put_with = |key: &'static str, lease| {
        api.answer(api.kv().put(pb::PutRequest { key: key.into(), lease, ..Default::default() }))
    };
    let revoked = api.grant(600).unwrap();
    put_with("a/हिन्दी", revoked).unwrap();
    put_with("b", revoked).unwrap();
    ctl.run(&["lease", "revoke", &format!("{revoked:x}")]);
    // On a busy machine, the lease may expire before it has a key.
    let attach = || api.grant(1).ok().filter(|lease| put_with("a/expires", *lease).is_ok());
    let expired = wait_for_some("a key with a short lease", attach);
    wait_for("the expiry", || api.range_all(false).unwrap().kvs.is_empty());
    let mut lines = stop_and_read(&mut cluster);
    lines.retain(|line| line["call"] == "KeysDeleted" || line["call"] == "LeaseEnded");
    let key = |key: &str| json!({"access": "delete", "key": key});
    let ended = |lease: i64, name, revision| {
        json!({"call": "LeaseEnded", "detail": format!("lease {lease:016x}"), "keys": [key(name)],
            "revision": revision, "result": "ok"})
    };
    let listed: Vec<_> = (0..256).map(|number| key(&name(number))).collect();
    let at = lines[0]["revision"].as_i64().unwrap();
    let deleted = json!({"call": "KeysDeleted", "keys": listed, "more_keys": 44, "revision": at,
        "result": "ok"});
    let expected =
        [deleted, ended(revoked, "a/हिन्दी", at + 3), ended(expired, "a/expires", at + 5)];
    assert_eq!(lines, expected);
}

#[test]
fn member_records_deletions_through_others_but_none_from_before_it_joined() {
    require_quorate();
    let cluster = Cluster::start_steady(1, &[]);
    let ctl = Ctl::find(&cluster);
    let mut joiner = cluster.prepare_joiner(2);
    let put_and_delete = |key| [ctl.run(&["put", key, "value"]), ctl.run(&["del", key])];
    put_and_delete("before");
    ctl.run(&["member", "add", &joiner.name, "--learner", "--peer-urls", &joiner.peer_url()]);
    joiner.join(&cluster.members);
    joiner.replace_flag("audit-log", path(&cluster).to_str().unwrap());
    joiner.replace_flag("audit-write-prefix", "*");
    joiner.start();
    put_and_delete("after");
    let read = || fs::read_to_string(path(&cluster)).unwrap();
    wait_for("the deletion", || read().contains("after"));
    joiner.stop();
    let deleted = json!({"call": "KeysDeleted", "keys": [{"access": "delete", "key": "after"}],
        "revision": 5, "result": "ok"});
    let mut lines = parse(&read());
    lines.retain(|line| line["call"] == "KeysDeleted");
    assert_eq!(lines, [deleted]);
}

#[test]
fn maintenance_is_recorded_but_not_its_queries() {
    let mut cluster = start(&[]);
    let ctl = Ctl::find(&cluster);
    let api = cluster.members[0].api();
    let id = api.status().unwrap().leader;
    api.downgrade(DowngradeAction::Validate, "3.6").unwrap();
    api.downgrade(DowngradeAction::Cancel, "").unwrap();
    api.downgrade(DowngradeAction::Enable, "3.6").unwrap();
    let alarm = pb::AlarmRequest { action: 1, member_id: id, alarm: 1 };
    api.answer(api.maintenance().alarm(alarm)).unwrap();
    ctl.run(&["alarm", "disarm"]);
    api.defragment().unwrap();
    api.answer(api.maintenance().move_leader(pb::MoveLeaderRequest { target_id: id })).unwrap();
    let ok = |call, detail| json!({"call": call, "detail": detail, "result": "ok"});
    let expected = [
        ok("Downgrade", "cancel".to_owned()),
        ok("Downgrade", "enable 3.6".to_owned()),
        ok("Alarm", format!("activate NOSPACE, member {id:x}")),
        ok("Alarm", format!("deactivate NOSPACE, member {id:x}")),
        json!({"call": "Defragment", "result": "ok"}),
        ok("MoveLeader", format!("member {id:x}")),
    ];
    assert_eq!(stop_and_read(&mut cluster), expected);
}

/// systemd gives a service a socket, which cannot be opened again by its path.
#[test]
fn standard_output_may_be_a_socket() {
    let mut cluster = prepare(&[]);
    let ctl = Ctl::find(&cluster);
    let link = path(&cluster);
    symlink("/dev/stdout", &link).unwrap();
    for name in ["stdout", "/dev/stdout", link.to_str().unwrap()] {
        let (journal, stdout) = UnixStream::pair().unwrap();
        let member = &mut cluster.members[0];
        member.replace_flag("audit-log", name);
        member.spawn_with_stdout(Some(OwnedFd::from(stdout).into()));
        member.wait_until_ready();
        ctl.run(&["role", "add", name]);
        member.stop();
        let lines = parse(&io::read_to_string(journal).unwrap());
        assert_eq!(Vec::from_iter(lines.iter().map(|it| &it["call"])), ["RoleAdd"], "{name}");
    }
}

#[test]
fn full_disk_leaves_whole_lines_and_their_count() {
    const CALLS: usize = 5;
    let mut cluster = prepare(&["--audit-read-prefix=*"]);
    let file = cluster.dir().join("disk/audit.log");
    let disk = SmallDisk::mount(file.parent().unwrap(), MIB);
    symlink(&file, path(&cluster)).unwrap();
    cluster.start_prepared();
    let read = || fs::read_to_string(&file).unwrap();
    read_long_keys(&cluster, 1);
    wait_for("the first line", || read().ends_with('\n'));
    disk.fill_until(0);
    read_long_keys(&cluster, CALLS);
    wait_for("the dropped lines", || cluster.members[0].metric(DROPPED) == CALLS as f64);
    disk.make_room();
    let lines = stop_and_read(&mut cluster);
    assert_eq!(lines.iter().filter(|line| line["call"] == "Txn").count(), 1);
    assert_eq!(lines.iter().filter_map(|line| line["dropped"].as_u64()).sum::<u64>(), CALLS as u64);
}

#[test]
fn rotation_on_a_low_disk_deletes_one_old_file() {
    let mut cluster =
        prepare(&["--audit-read-prefix=*", r#"--log-rotation-config-json={"maxsize":1}"#]);
    let folder = cluster.members[0].data_dir.clone();
    let disk = SmallDisk::mount(&folder, 200 * MIB);
    let old = [1, 2, 3].map(|day| folder.join(format!("audit-2020-01-0{day}T00-00-00.000.log")));
    cluster.members[0].replace_flag("audit-log", folder.join("audit.log").to_str().unwrap());
    cluster.start_prepared();
    // A rotated file is a little smaller than the limit.
    old.iter().for_each(|path| fs::write(path, vec![b'\n'; MIB as usize - 100]).unwrap());
    disk.fill_until(90 * MIB);
    read_long_keys(&cluster, 60);
    cluster.members[0].wait_for_log("deleted the oldest log file");
    cluster.members[0].stop();
    assert_eq!(old.map(|path| path.exists()), [false, true, true]);
}

#[test]
fn long_lines_are_cut_and_full_files_rotated() {
    let mut cluster =
        start(&["--audit-read-prefix=*", r#"--log-rotation-config-json={"maxsize":1}"#]);
    read_long_keys(&cluster, 60);
    let lines = stop_and_read(&mut cluster);
    let key = json!({"access": "read", "key": format!("{}...", &r"\u{1}".repeat(300)[..1_024])});
    assert_eq!(lines[0]["keys"], json!(vec![key; 15]));
    assert_eq!(lines[0]["more_keys"], 5);
    let mut files = fs::read_dir(cluster.dir()).unwrap().map(Result::unwrap);
    let old = files.find(|file| file.file_name().to_string_lossy().starts_with("audit-")).unwrap();
    assert_eq!(fs::read_to_string(old.path()).unwrap().lines().count() + lines.len(), 60);
}

#[test]
fn blocked_file_drops_and_counts_reads_but_keeps_changes() {
    const CALLS: usize = 300;
    let mut cluster = prepare(&["--audit-read-prefix=*"]);
    let ctl = Ctl::find(&cluster);
    let pipe = path(&cluster);
    mkfifoat(CWD, &pipe, Mode::RWXU).unwrap();
    let opened = thread::spawn(|| File::open(pipe).unwrap());
    cluster.start_prepared();
    read_long_keys(&cluster, CALLS);
    ctl.run(&["role", "add", "late"]);
    let dropped = cluster.members[0].metric(DROPPED) as u64;
    assert!(dropped > 0);
    let read = thread::spawn(|| io::read_to_string(opened.join().unwrap()).unwrap());
    cluster.members[0].stop();
    let lines = parse(&read.join().unwrap());
    assert_eq!(lines.iter().filter_map(|line| line["dropped"].as_u64()).sum::<u64>(), dropped);
    assert_eq!(lines.iter().filter(|line| line["call"] == "Txn").count(), CALLS - dropped as usize);
    assert_eq!(lines.last().unwrap()["detail"], "role late");
}

#[test]
fn unusable_settings_refuse_the_start() {
    for (flags, expected) in [
        (&[][..], "cannot open --audit-log"),
        (&["--audit-log=", "--audit-read-prefix=a"], "--audit-read-prefix needs --audit-log"),
        (&["--audit-write-prefix="], "--audit-write-prefix is empty"),
    ] {
        let mut cluster = prepare(&[]);
        fs::create_dir(path(&cluster)).unwrap();
        cluster.members[0].flags.extend(flags.iter().map(ToString::to_string));
        let log = cluster.members[0].fail_to_start();
        assert!(log.contains(expected), "{log}");
    }
}
