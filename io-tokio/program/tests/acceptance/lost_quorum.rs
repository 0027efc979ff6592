//! A cluster that lost its quorum for good continues with one remaining member. A first start that
//! was interrupted before the first entry is repeated from the beginning.

use quorate_io_tokio::bootstrap::{cluster_id, member_id};
use quorate_io_tokio::disk::{DataDir, MemberIdentity, recovery};
use rustix::process::Signal;

use crate::support::api::leader_of;
use crate::support::ctl::Ctl;
use crate::support::offline::Tool;
use crate::support::{Cluster, Member, Options, require_quorate, wait_for, wal};

/// Starts a member once as the only one of its cluster.
fn start_alone(member: &mut Member) {
    member.env.push(("ETCD_FORCE_NEW_CLUSTER".into(), "true".into()));
    member.start();
    member.env.pop();
}

fn value_of(member: &Member, key: &str) -> Option<Vec<u8>> {
    let answer = member.api().get_at(key, 0).expect("a member that serves");
    answer.kvs.first().map(|kv| kv.value.to_vec())
}

/// Kills all members after a write that the last one has on its disk, with all earlier ones.
fn lose_quorum(cluster: &mut Cluster) {
    cluster.members[1].kill();
    cluster.members[2].api().put_until_acked("last", b"1");
    cluster.kill_all();
}

#[test]
#[release_tier(covered_by = "lost_quorum::entries_not_known_to_be_committed_are_kept")]
fn remaining_member_continues_with_all_its_data() {
    let mut cluster = Cluster::start_with(3, &Options::calm(&[]));
    let ctl = Ctl::find(&cluster);
    cluster.members[0].api().put_each((0..200).map(|n| (format!("key{n}"), vec![b'v'; 100])));
    lose_quorum(&mut cluster);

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
    survivor.restart();
    assert_eq!(alone.run(&["get", "after", "--print-value-only"]), "1\n");

    // The other members are removed members now.
    let mut late = cluster.members.remove(0);
    late.spawn();
    late.wait_for_exit();
}

#[test]
fn offline_tool_does_what_it_announces() {
    require_quorate();
    let mut cluster = Cluster::start(3);
    lose_quorum(&mut cluster);
    let dir = cluster.members[2].data_dir.to_str().expect("a path in letters").to_owned();
    let tool = Tool::ours();
    let (told, _) = tool.run(&["recover", &dir, "--dry-run"]);
    assert!(told.contains("would do this: member") && told.contains("removes"), "{told}");
    let (again, _) = tool.run(&["recover", &dir, "--dry-run"]);
    assert_eq!(again, told);
    let (done, _) = tool.run(&["recover", &dir]);
    assert!(done.contains("done: member") && done.contains("Start this member as usual"), "{done}");
    let survivor = &mut cluster.members[2];
    survivor.start();
    assert_eq!(value_of(survivor, "last"), Some(b"1".to_vec()));
    survivor.api().put("after", b"2".to_vec()).expect("a write alone");
}

#[test]
fn entries_not_known_to_be_committed_are_kept() {
    require_quorate();
    let mut cluster = Cluster::start_steady(3, &[]);
    let leader = leader_of(&cluster);
    for (number, member) in cluster.members.iter().enumerate() {
        if number != leader {
            member.signal(Signal::STOP);
        }
    }
    let api = cluster.members[leader].api();
    let put = std::thread::spawn(move || api.put("unsure", b"1".to_vec()));
    wait_for("the entry in the leader's log", || {
        let segments = wal::segments(&cluster.members[leader].data_dir);
        segments
            .iter()
            .flat_map(std::fs::read)
            .any(|it| String::from_utf8_lossy(&it).contains("unsure"))
    });
    cluster.kill_all();
    put.join().unwrap().expect_err("nobody else has heard of it");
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
    member.api().put("key", b"1".to_vec()).expect("a write");
}
