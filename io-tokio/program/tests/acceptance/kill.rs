//! Three real processes under load: the leader is killed again and again, and a follower is paused
//! until it needs a snapshot. Acknowledged writes must survive, and writes must work again.
//!
//! `QUORATE_ACCEPT_KILLS=10` sets the number of kills.

use std::time::Duration;

use quorate_proto::etcdserverpb::{
    PutRequest, PutResponse, RangeRequest, RangeResponse, ResponseHeader,
};
use quorate_proto::mvccpb::{Event, KeyValue};
use rustix::process::Signal;

use crate::support::api::leader_of;
use crate::support::history::{self, Call, Changes, Operation};
use crate::support::load::Load;
use crate::support::round::target;
use crate::support::{Cluster, Options, find_client, is_quick, number_from};

/// Starts many clients, and kills and restarts the leader so often while they write.
fn kill_leaders_under_load(cluster: &mut Cluster, kills: u64) -> Load {
    let load = Load::start(&cluster.clients(), 32, Duration::from_millis(8));
    load.wait_for_acks(200);
    for _ in 0..kills {
        let leader = leader_of(cluster);
        cluster.members[leader].kill();
        load.wait_for_acks(100);
        cluster.members[leader].start();
        load.wait_for_acks(200);
    }
    load
}

#[test]
fn acknowledged_writes_survive_leader_kills() {
    let mut cluster = Cluster::start_with(3, &Options::with_flags(&["--snapshot-count=500"]));
    let kills = number_from("QUORATE_ACCEPT_KILLS", if is_quick() { 1 } else { 4 });
    kill_leaders_under_load(&mut cluster, kills).stop_and_check(&cluster);
}

/// Checks the checks: a real etcd must pass them while its leaders die.
#[test]
#[release_tier(covered_by = "kill::history_checks_accept_valid_and_reject_invalid_histories")]
fn history_checks_accept_a_real_etcd() {
    let built = target().join("reference-etcd/etcd");
    let etcd = quorate_test_harness::look_for(|| built.is_file().then_some(built));
    let etcd = etcd.unwrap_or_else(|| find_client("etcd"));
    let mut cluster = Cluster::start_program(&etcd, 3, &[]);
    kill_leaders_under_load(&mut cluster, 2).stop_and_check(&cluster);
}

#[test]
#[release_tier(covered_by = "core/tests/scripts/raft/snapshot_to_lagging_member.txt")]
fn paused_follower_catches_up_by_snapshot() {
    const CLIENTS: usize = 6;
    let short_log = ["--snapshot-count=100", "--snapshot-catchup-entries=100"];
    let cluster = Cluster::start_steady(3, &short_log);
    let first = leader_of(&cluster);
    let [leader, follower] = [first, (first + 1) % 3].map(|number| &cluster.members[number]);
    let load = Load::start(&cluster.clients(), CLIENTS as u64, Duration::ZERO);
    load.wait_for_acks(100);
    follower.signal(Signal::STOP);
    // The follower will still read the appends that are in flight. Each has at most one write of
    // each client, so it gets no entry after these.
    load.wait_for_acks(CLIENTS * quorate_core::limits::APPENDS_IN_FLIGHT_MAX);
    leader.wait_for_log_cut(leader.api().status().expect("it serves").raft_index + 100);
    follower.signal(Signal::CONT);
    load.wait_for_acks(100);
    load.stop_and_check(&cluster);
    let log = follower.log().to_lowercase();
    let lines = ["applied snapshot", "applying incoming snapshot", "applying snapshot"];
    assert!(lines.iter().any(|line| log.contains(line)), "it caught up without a snapshot");
}

fn acknowledged_put(id: u64, client: u64, value: &'static str, revision: i64) -> Operation {
    let request = PutRequest { key: "k".into(), value: value.into(), ..PutRequest::default() };
    let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
    let call = Call::Put(request, Some(PutResponse { header, prev_kv: None }));
    Operation { id, client, member: 1, called: id * 10, returned: id * 10 + 5, call }
}

fn read(id: u64, mod_revision: i64, revision: i64) -> Operation {
    let kvs = vec![KeyValue { key: "k".into(), mod_revision, ..KeyValue::default() }];
    let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
    let answer = RangeResponse { header, kvs, ..RangeResponse::default() };
    let call = Call::Range(RangeRequest { key: "k".into(), ..Default::default() }, Some(answer));
    Operation { id, client: 9, member: 1, called: id * 10, returned: id * 10 + 5, call }
}

fn change(value: &'static str, mod_revision: i64) -> (i64, Vec<Event>) {
    let key = "k".into();
    let value = value.into();
    let kv = KeyValue { key, value, mod_revision, ..KeyValue::default() };
    (mod_revision, vec![Event { kv: Some(kv), ..Event::default() }])
}

#[test]
fn history_checks_accept_valid_and_reject_invalid_histories() {
    let changes: Changes = [change("x", 2), change("y", 3)].into();
    let right = [acknowledged_put(1, 1, "x", 2), acknowledged_put(2, 1, "y", 3), read(3, 3, 3)];
    assert_eq!(history::find_faults(&right, &changes), Vec::<String>::new());

    let fault_of = |operations: &[Operation]| history::find_faults(operations, &changes).join("; ");
    let lost = [acknowledged_put(1, 1, "other", 2)];
    assert_eq!(fault_of(&lost), "operation 1 was acknowledged at 2 and is lost");
    let never = [acknowledged_put(1, 1, "x", 4)];
    assert_eq!(fault_of(&never), "operation 1 was acknowledged at 4 and is lost");
    let twice = [acknowledged_put(1, 1, "x", 2), acknowledged_put(2, 2, "x", 2)];
    assert_eq!(fault_of(&twice), "operations 1 and 2 both wrote revision 2");
    let back = [acknowledged_put(1, 1, "y", 3), acknowledged_put(2, 1, "x", 2)];
    assert_eq!(fault_of(&back), "client 1 went back from 3 to 2");
    assert_eq!(fault_of(&[read(1, 2, 3)]), "operation 1 read Some(2) at 3, not Some(3)");
}
