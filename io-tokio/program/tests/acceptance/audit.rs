//! The file of `--audit-log`.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::{io, thread};

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::{Value, json};

use crate::support::ctl::Ctl;
use crate::support::{Cluster, Options, require_quorate, wait_for};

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
            Some(_) => assert!(text.contains("MemberAdded") || text.contains("MemberRemoved")),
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
    let (api, txn) = (cluster.members[0].api(), pb::TxnRequest { success, ..Default::default() });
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
    let (ctl, url) = (Ctl::find(&cluster), cluster.prepare_joiner(2).peer_url());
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
    let (ctl, api) = (Ctl::find(&cluster), cluster.members[0].api());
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
        ok("DeleteRange", json!({"access": "delete", "key": "c", "range_end": "d"}), 5),
        json!({"call": "LeaseRevoke", "detail": format!("lease {lease}"), "revision": 5,
            "result": "ok"}),
    ];
    assert_eq!(lines, expected);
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
    let (ctl, pipe) = (Ctl::find(&cluster), path(&cluster));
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
