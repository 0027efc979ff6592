//! A member gets an empty disk, and restarts with its original flags.

use std::fs;
use std::net::TcpStream;
use std::time::Duration;

use crate::support::api::{agreed_state, leader_of};
use crate::support::{
    Cluster, ELECTION_TIMEOUT, Member, Options, assert_eventually, let_pass, wait_for,
};

/// Time in which a cluster that can elect a leader would have done so.
const LONG: Duration = ELECTION_TIMEOUT.saturating_mul(4);
const WAITS: &str = "the cluster waits until one that does not answer is back with its data";

/// Deletes its data directory, as with a new disk.
fn replace_disk(member: &mut Member) {
    member.kill();
    fs::remove_dir_all(&member.data_dir).expect("its own directory");
}

fn put(member: &Member, keys: std::ops::Range<u32>) {
    let api = member.api();
    keys.for_each(|key| api.put_until_acked(&format!("paid/{key}"), b"yes"));
}

/// Starts a cluster. Returns it with the numbers of its members, the leader first.
fn start(mut cluster: Cluster) -> (Cluster, [usize; 3]) {
    cluster.start_all();
    let a = leader_of(&cluster);
    // After this write, every member knows that all have served.
    put(&cluster.members[a], 0..1);
    agreed_state(&cluster, a);
    (cluster, [a, (a + 1) % 3, (a + 2) % 3])
}

fn start_with_state(state: &str) -> (Cluster, [usize; 3]) {
    let (mut cluster, members) = start(Cluster::prepare(3, &Options::default()));
    cluster.members[members[2]].replace_flag("initial-cluster-state", state);
    (cluster, members)
}

/// Two of three members have acknowledged entries that the third lacks. One of the two gets an
/// empty disk, and restarts together with the third.
fn nothing_acknowledged_is_lost(mut cluster: Cluster, [a, b, c]: [usize; 3]) {
    cluster.members[b].kill();
    put(&cluster.members[a], 0..5);
    cluster.members[a].kill();
    replace_disk(&mut cluster.members[c]);
    cluster.members[b].spawn();
    // One that joins a cluster ends if no member answers.
    wait_for("the other to listen", || TcpStream::connect(cluster.members[b].peer).is_ok());
    cluster.members[c].spawn();
    cluster.members[c].wait_for_log(WAITS);
    let_pass(LONG);
    let is_led = |log: &str| log.contains("became leader") || log.contains("elected leader");
    for member in [b, c] {
        assert!(!is_led(&cluster.members[member].log()), "a leader without the writes");
    }
    cluster.members[a].spawn();
    cluster.wait_until_ready();
    let (keys, _) = agreed_state(&cluster, a);
    assert_eq!(keys.len(), 5);
    // The member is a full member again.
    cluster.members[b].kill();
    put(&cluster.members[c], 5..6);
}

#[test]
#[release_tier(covered_by = "lost_disk::wiped_member_with_manifest_flags_loses_nothing")]
fn wiped_member_with_state_new_loses_nothing() {
    let (cluster, members) = start_with_state("new");
    nothing_acknowledged_is_lost(cluster, members);
}

#[test]
fn wiped_member_with_state_existing_loses_nothing() {
    let (cluster, members) = start_with_state("existing");
    nothing_acknowledged_is_lost(cluster, members);
}

/// The flags of the Kubernetes manifest, with a lost volume and a restarted pod.
#[test]
fn wiped_member_with_manifest_flags_loses_nothing() {
    let manifest =
        crate::support::round::workspace().join("io-tokio/packaging/kubernetes/quorate.yaml");
    let manifest = fs::read_to_string(manifest).unwrap();
    let flags = manifest.lines().filter_map(|line| line.trim_start().strip_prefix("- --"));
    let flags: Vec<_> = flags.filter_map(|flag| flag.split_once('=')).collect();
    assert!(flags.contains(&("initial-cluster-state", "new")), "{flags:?}");
    let mut cluster = Cluster::prepare(3, &Options::default());
    let addrs: Vec<_> = cluster.members.iter().map(|it| (it.client, it.peer)).collect();
    for (number, member) in cluster.members.iter_mut().enumerate() {
        let pod = format!("quorate-{number}");
        let data_dir = member.data_dir.display().to_string();
        for (name, value) in &flags {
            let mut value = value.replace("$(POD)", &pod);
            value = value.replace("/var/lib/quorate/data", &data_dir);
            for (number, (client, peer)) in addrs.iter().enumerate() {
                let host = format!("quorate-{number}.quorate-members");
                value = value.replace(&format!("{host}:2379"), &client.to_string());
                value = value.replace(&format!("{host}:2380"), &peer.to_string());
            }
            value = value.replace("0.0.0.0:2379", &member.client.to_string());
            value = value.replace("0.0.0.0:2380", &member.peer.to_string());
            value = value.replace("0.0.0.0:2381", "127.0.0.1:0");
            member.replace_flag(name, &value);
        }
    }
    let (cluster, members) = start(cluster);
    nothing_acknowledged_is_lost(cluster, members);
}

/// While the other members have a leader, it recovers by itself.
#[test]
#[release_tier(covered_by = "core/tests/all/raft_lost_data.rs")]
fn wiped_member_is_refilled_by_running_cluster() {
    for state in ["new", "existing"] {
        let (mut cluster, [a, b, c]) = start_with_state(state);
        put(&cluster.members[a], 0..5);
        replace_disk(&mut cluster.members[c]);
        cluster.members[c].start();
        assert_eq!(agreed_state(&cluster, a).0.len(), 5);
        cluster.members[b].kill();
        put(&cluster.members[c], 5..10);
    }
}

/// One of two members needs the other one, which has all data.
#[test]
#[release_tier(covered_by = "core/tests/all/raft_lost_data.rs")]
fn wiped_member_of_two_is_refilled_by_the_other() {
    let mut cluster = Cluster::start(2);
    let a = leader_of(&cluster);
    put(&cluster.members[a], 0..5);
    replace_disk(&mut cluster.members[1 - a]);
    cluster.members[1 - a].start();
    assert_eq!(agreed_state(&cluster, a).0.len(), 5);
}

/// It must not count as a member that lost its data, because no leader could be elected without it.
#[test]
#[release_tier(covered_by = "core/tests/all/raft_lost_data.rs")]
fn founding_member_that_starts_late_votes_at_once() {
    let mut cluster = Cluster::prepare(3, &Options::default());
    cluster.members[0].spawn();
    cluster.members[1].spawn();
    put(&cluster.members[0], 0..1);
    cluster.members[1].kill();
    cluster.members[2].start();
    assert_eventually(&Some(1), || Some(cluster.members[2].api().range_all(false).ok()?.count));
}
