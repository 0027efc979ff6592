//! A cluster that lost its quorum for good continues with one remaining member. A first start that
//! was interrupted before the first entry is repeated from the beginning.

use std::time::Duration;

use quorate_io_tokio::bootstrap::{cluster_id, member_id};
use quorate_io_tokio::disk::{DataDir, MemberIdentity, recovery};
use rustix::process::Signal;

use crate::support::api::{Api, leader_of};
use crate::support::ctl::Ctl;
use crate::support::offline::Tool;
use crate::support::{Cluster, Member, Options, require_quorate, wait_for};

/// Time in which a member that was left behind must stop.
const END_MAX: Duration = Duration::from_secs(15);

/// Starts a member once as the only one of its cluster.
fn start_alone(member: &mut Member) {
    member.env.push(("ETCD_FORCE_NEW_CLUSTER".into(), "true".into()));
    member.start();
    member.env.pop();
}

fn value_of(member: &Member, key: &str) -> Option<Vec<u8>> {
    let all = Api::new(member.client).range_all(false).expect("a member that serves");
    let found = all.kvs.iter().find(|kv| kv.key == key.as_bytes());
    found.map(|kv| kv.value.to_vec())
}

#[test]
fn remaining_member_continues_with_all_its_data() {
    let mut cluster = Cluster::start(3);
    let ctl = Ctl::find(&cluster);
    let first = Api::new(cluster.members[0].client);
    for n in 0..200 {
        first.put(&format!("key{n}"), vec![b'v'; 100]).expect("a write to a healthy cluster");
    }
    cluster.members.iter_mut().for_each(Member::kill);

    let survivor = &mut cluster.members[2];
    start_alone(survivor);
    let alone = ctl.at(survivor.url());
    let listed = alone.json(&["member", "list"]);
    assert_eq!(listed["members"].as_array().map(Vec::len), Some(1), "{listed}");
    for n in 0..200 {
        assert!(value_of(survivor, &format!("key{n}")).is_some(), "key{n}");
    }
    alone.run(&["put", "after", "1"]);
    // The flag has no effect on a single member, and is not needed again.
    survivor.kill();
    start_alone(survivor);
    survivor.kill();
    survivor.start();
    assert_eq!(alone.run(&["get", "after", "--print-value-only"]), "1\n");

    // The other members are removed members now.
    let mut late = cluster.members.remove(0);
    late.spawn();
    wait_for("a member that was left behind to end", || late.has_ended());
}

#[test]
fn offline_tool_does_what_it_announces() {
    require_quorate();
    let mut cluster = Cluster::start(3);
    let first = Api::new(cluster.members[0].client);
    first.put("key", b"1".to_vec()).expect("a write to a healthy cluster");
    cluster.members.iter_mut().for_each(Member::kill);
    let dir = cluster.members[1].data_dir.to_str().expect("a path in letters").to_owned();
    let tool = Tool::ours();
    let (told, _) = tool.run(&["recover", &dir, "--dry-run"]);
    assert!(told.contains("would do this: member") && told.contains("removes"), "{told}");
    let (again, _) = tool.run(&["recover", &dir, "--dry-run"]);
    assert_eq!(again, told);
    let (done, _) = tool.run(&["recover", &dir]);
    assert!(done.contains("done: member") && done.contains("Start this member as usual"), "{done}");
    let survivor = &mut cluster.members[1];
    survivor.start();
    assert_eq!(value_of(survivor, "key"), Some(b"1".to_vec()));
    Api::new(survivor.client).put("after", b"2".to_vec()).expect("a write alone");
}

#[test]
fn entries_not_known_to_be_committed_are_kept() {
    require_quorate();
    let mut cluster = Cluster::start(3);
    let leader = leader_of(&cluster);
    for (number, member) in cluster.members.iter().enumerate() {
        if number != leader {
            member.signal(Signal::STOP);
        }
    }
    let asked = Api::new(cluster.members[leader].client);
    asked.put("unsure", b"1".to_vec()).expect_err("nobody else can hear of it");
    cluster.members.iter_mut().for_each(Member::kill);
    start_alone(&mut cluster.members[leader]);
    assert_eq!(value_of(&cluster.members[leader], "unsure"), Some(b"1".to_vec()));
}

#[test]
fn interrupted_first_start_is_repeated() {
    require_quorate();
    let mut cluster = Cluster::prepare(1, &Options::default());
    let member = &mut cluster.members[0];
    let id = member_id(&[format!("http://{}", member.peer)], "accept");
    let identity = MemberIdentity { member: id, cluster: cluster_id([id]) };
    let dir = DataDir::open(&member.data_dir).expect("a directory of our own");
    recovery::create(&dir, identity).expect("a log without entries");
    drop(dir);
    member.start();
    Api::new(member.client).put("key", b"1".to_vec()).expect("a write");
}
