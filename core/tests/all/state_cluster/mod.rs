//! Whole members whose states or releases differ.

mod corruption;
mod upgrade;

use std::time::Duration;

use prost::Message as _;
use quorate_core::Request;
use quorate_core::ids::MemberId;
use quorate_core::in_memory::Cluster;
use quorate_core::member::{Config, Note};
use quorate_core::storage::Table;
use quorate_proto::etcdserverpb as pb;

const M1: MemberId = MemberId(1);
const M2: MemberId = MemberId(2);
const M3: MemberId = MemberId(3);

/// Starts a cluster that member 1 leads, and writes a key. Snapshots arrive only after `repair`.
fn start(size: u64, adjust: impl Fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::new(size, |config| {
        config.stands_first = config.member == M1;
        adjust(config);
    });
    lose_snapshots(&mut cluster);
    cluster.put(M1, "k", "v").unwrap();
    wait(&mut cluster, 5);
    cluster
}

fn lose_snapshots(cluster: &mut Cluster) {
    cluster.set_route(|packet| packet.snapshot.is_none().then_some(Duration::ZERO));
}

fn wait(cluster: &mut Cluster, seconds: u64) {
    cluster.advance(Duration::from_secs(seconds));
}

/// Lets a snapshot reach a fenced member. Afterwards all members agree, and there is no alarm.
fn repair(cluster: &mut Cluster, id: MemberId) {
    assert!(cluster.member(id).view().facts().is_fenced);
    cluster.member(id).outbox.notes.clear();
    cluster.heal();
    wait(cluster, 3);
    assert!(cluster.member(id).outbox.notes.contains(&Note::Repaired));
    lose_snapshots(cluster);
    assert_sound(cluster);
}

#[track_caller]
fn assert_sound(cluster: &mut Cluster) {
    let digests: Vec<_> = cluster.members().map(|member| member.state.digest()).collect();
    assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
    assert_eq!(alarms(cluster), []);
}

/// The member and the type of each alarm that the leader has stored.
fn alarms(cluster: &mut Cluster) -> Vec<(u64, i32)> {
    let rows = cluster.member(cluster.leader().unwrap()).disk.store.0.keys();
    let keys = rows.filter(|(table, _)| *table == Table::Alarm).map(|(_, key)| key.clone());
    keys.map(|key| pb::AlarmMember::decode(key).unwrap())
        .map(|it| (it.member_id, it.alarm))
        .collect()
}
