//! Leases renewed through a follower, and in snapshots. A real etcd must pass as well.

use std::time::Duration;

use prost::Message as _;
use quorate_core::storage::{StateRead as _, Table};
use quorate_io_tokio::bolt::BoltFile;
use quorate_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseTimeToLiveRequest, PutRequest};
use quorate_proto::leasepb;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::support::api::{Api, leader_of};
use crate::support::ctl::Ctl;
use crate::support::{Cluster, Options, Stopwatch, let_pass, wait_for};

/// Clients of the two followers.
fn followers(cluster: &Cluster) -> [Api; 2] {
    let leader = leader_of(cluster);
    [1, 2].map(|after| cluster.members[(leader + after) % 3].api())
}

fn attach_key(api: &Api, lease: i64) -> bool {
    let put = PutRequest { key: "k".into(), lease, ..PutRequest::default() };
    api.wait(api.kv().put(put)).is_ok()
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/lease/mod.rs")]
fn follower_forwards_keep_alives() {
    const TTL: i64 = 3_600;
    let cluster = Cluster::start_steady(3, &[]);
    let [follower, other] = followers(&cluster);
    let id = follower.grant(TTL).expect("a lease");
    assert!(attach_key(&follower, id));
    let time_to_live = || {
        let request = LeaseTimeToLiveRequest { id, keys: true };
        let answer = other.answer(other.leases().lease_time_to_live(request)).expect("an answer");
        assert_eq!((answer.granted_ttl, answer.keys), (TTL, vec!["k".into()]));
        answer.ttl
    };
    let (requests, sent) = mpsc::channel(1);
    let mut sent = Some(ReceiverStream::new(sent));
    let mut answers = None;
    let mut client = follower.leases();
    for _ in 0..2 {
        wait_for("the lease to run down", || time_to_live() <= TTL - 3);
        let renewed = Stopwatch::start();
        requests.try_send(LeaseKeepAliveRequest { id }).expect("the stream lives");
        // etcd opens the stream only with its first answer.
        let answers = answers.get_or_insert_with(|| {
            follower.wait(client.lease_keep_alive(sent.take().unwrap())).expect("a stream")
        });
        let answer = follower.wait(answers.get_mut().message()).unwrap().expect("an answer");
        assert_eq!((answer.id, answer.ttl), (id, TTL));
        // The time to live is rounded down.
        let used = Duration::from_secs((TTL - 1 - time_to_live()).max(0) as u64);
        renewed.assert_at_least(used, "the leader counts from before the renewal");
    }
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/lease/mod.rs")]
fn lease_ends_one_ttl_after_its_last_renewal() {
    const TTL: i64 = 5;
    let cluster = Cluster::start_with(3, &Options::calm(&[]));
    let [follower, other] = followers(&cluster);
    let mut renewed = Stopwatch::start();
    let id = follower.grant(TTL).expect("a lease");
    // If the lease has ended before one of these calls, the time counts from its grant.
    attach_key(&follower, id);
    let_pass(Duration::from_secs(1));
    let called = Stopwatch::start();
    if follower.renew(id).is_ok_and(|ttl| ttl == TTL) {
        renewed = called;
    }
    wait_for("the key to end", || other.get_at("k", 0).is_ok_and(|answer| answer.count == 0));
    renewed.assert_at_least(Duration::from_secs(TTL as u64), "the key has ended");
}

/// The log index of a grant means nothing in a restored cluster.
#[test]
fn snapshot_stores_leases_as_etcd_does() {
    let cluster = Cluster::start(1);
    let ctl = Ctl::find(&cluster);
    let id = cluster.members[0].api().grant(600).expect("a lease");
    let path = cluster.dir().join("saved.db");
    ctl.run(&["snapshot", "save", path.to_str().expect("plain text")]);
    let file = BoltFile::open(&path, Duration::from_secs(1)).expect("a database");
    let row = file.get(Table::Lease, &id.to_be_bytes()).expect("it reads").expect("the lease");
    assert_eq!(row, leasepb::Lease { id, ttl: 600, remaining_ttl: 0 }.encode_to_vec());
}
