//! Members reach a leader that their membership does not know, or knows at another URL.

use crate::members::{admit, change, id_of, move_leader};
use crate::support::api::{agreed_state, leader_of};
use crate::support::ctl::Ctl;
use crate::support::files::copy_folder;
use crate::support::{
    Cluster, Member, Options, free_addr, is_quorate, reference_etcd, require_quorate, wait_for,
};

/// Starts three members that accept changes while one is down, and stops the last one.
fn cluster_with_absent_member() -> (Cluster, Ctl, Member) {
    stop_last_member(Cluster::start_with(3, &lenient()))
}

fn lenient() -> Options {
    Options::calm(&["--strict-reconfig-check=false"])
}

fn stop_last_member(mut cluster: Cluster) -> (Cluster, Ctl, Member) {
    let ctl = Ctl::find(&cluster).at(cluster.members[0].url());
    change(&ctl, &["put", "before", "1"]);
    agreed_state(&cluster, 0);
    // etcd cannot join before all members have agreed on its rules.
    let has_agreed = || cluster.members[0].log().contains("changed its store layout");
    wait_for("the newest layout", || !is_quorate() || has_agreed());
    let mut absent = cluster.members.remove(2);
    absent.kill();
    (cluster, ctl, absent)
}

fn make_leader(cluster: &Cluster, ctl: &Ctl, new: usize) {
    move_leader(ctl, cluster, new);
    assert_eq!(leader_of(cluster), new);
}

fn assert_catches_up(ctl: &Ctl, mut absent: Member) {
    change(ctl, &["put", "after", "1"]);
    absent.start();
    assert_eq!(absent.api().range_all(false).unwrap().kvs.len(), 2);
}

fn member_follows_later_leader(before: (Cluster, Ctl, Member), leader: impl FnOnce(&mut Member)) {
    let (mut cluster, ctl, absent) = before;
    let mut new = cluster.prepare_joiner(3);
    leader(&mut new);
    cluster.members.push(absent);
    let new = admit(&ctl, &cluster, new);
    let absent = std::mem::replace(&mut cluster.members[2], new);
    make_leader(&cluster, &ctl, 2);
    assert_catches_up(&ctl, absent);
}

#[test]
fn member_follows_leader_that_joined_while_it_was_down() {
    member_follows_later_leader(cluster_with_absent_member(), |_| {});
}

#[test]
#[release_tier(covered_by = "peer_addresses::member_follows_leader_that_joined_while_it_was_down")]
fn member_follows_etcd_leader_that_joined_while_it_was_down() {
    let etcd = reference_etcd::find();
    member_follows_later_leader(cluster_with_absent_member(), |new| new.program = etcd);
}

#[test]
#[release_tier(covered_by = "core/src/member/etcd_gate.rs")]
fn member_that_missed_the_change_of_rules_follows_later_etcd_leader() {
    require_quorate();
    let etcd = reference_etcd::find();
    // The rules stay the first ones until all three members have run.
    let mut cluster = Cluster::prepare(3, &lenient());
    cluster.members[0].spawn();
    cluster.members[2].start();
    cluster.members[2].kill();
    assert!(!cluster.members[2].log().contains("changed its store layout"));
    let data = cluster.members[2].data_dir.clone();
    let early = data.with_extension("early");
    copy_folder(&data, &early);
    cluster.members[1].start();
    cluster.members[2].start();
    let before = stop_last_member(cluster);
    copy_folder(&early, &data);
    member_follows_later_leader(before, |new| new.program = etcd);
}

/// etcd keeps the URL that it knows.
#[test]
#[release_tier(covered_by = "core/src/cluster/address_book.rs")]
fn member_follows_leader_that_moved_while_it_was_down() {
    require_quorate();
    let (mut cluster, ctl, absent) = cluster_with_absent_member();
    let id = id_of(&ctl, &cluster.members[1]);
    let moved = &mut cluster.members[1];
    moved.peer = free_addr();
    let url = moved.peer_url();
    change(&ctl, &["member", "update", &id, &format!("--peer-urls={url}")]);
    moved.kill();
    moved.replace_flag("listen-peer-urls", &url);
    moved.start();
    make_leader(&cluster, &ctl, 1);
    assert_catches_up(&ctl, absent);
}
