//! Leases across elections: those that nobody renews end, and the others cost nothing.

use quorate_core::in_memory::Cluster;
use quorate_core::{Request, Response};
use quorate_proto::etcdserverpb as pb;

use crate::failover::{IDS, led, ms};

fn with_lease(ttl: i64) -> Cluster {
    let mut cluster = led(3, |config| config.keeps_lease_time = true);
    cluster.call(IDS[0], Request::LeaseGrant(pb::LeaseGrantRequest { ttl, id: 7 })).unwrap();
    cluster
}

fn hand_over(cluster: &mut Cluster) {
    let leader = cluster.leader().unwrap();
    let request = pb::MoveLeaderRequest { target_id: leader.get() % 3 + 1 };
    cluster.call(leader, Request::MoveLeader(request)).unwrap();
}

/// The whole seconds that the lease has left; -1 if it has ended.
fn left(cluster: &mut Cluster) -> i64 {
    let ask = Request::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id: 7, keys: false });
    let Ok(Response::LeaseTimeToLive(answer)) = cluster.call(IDS[0], ask) else { panic!() };
    answer.ttl
}

fn renew(cluster: &mut Cluster) -> i64 {
    let ask = Request::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id: 7 });
    let Ok(Response::LeaseKeepAlive(answer)) = cluster.call(IDS[0], ask) else { panic!() };
    answer.ttl
}

#[test]
fn dead_lease_ends_however_often_leaders_change() {
    for ttl in [2, 5, 10, 90] {
        for term in [1_500, 4_000, 6_500, 7_500, 9_500, 30_000] {
            let mut cluster = with_lease(ttl);
            let mut lived = 0;
            while left(&mut cluster) >= 0 {
                assert!(lived <= 3 * term + 1_600 * ttl, "{ttl} s, with leaders for {term} ms");
                cluster.advance(ms(term.unsigned_abs()));
                hand_over(&mut cluster);
                lived += term;
            }
            assert!(lived >= 1_000 * ttl);
        }
    }
}

#[test]
fn overdue_lease_keeps_its_time_and_loses_none_without_a_leader() {
    let mut cluster = with_lease(20);
    cluster.advance(ms(14_500));
    hand_over(&mut cluster);
    assert_eq!(left(&mut cluster), 5);
    IDS.into_iter().for_each(|id| _ = cluster.crash(id));
    cluster.advance(ms(60_000));
    IDS.into_iter().for_each(|id| cluster.restart(id).unwrap());
    cluster.advance_until(ms(9_000), |it| it.leader());
    cluster.advance(ms(100));
    assert_eq!((left(&mut cluster), renew(&mut cluster)), (5, 20));
    hand_over(&mut cluster);
    assert_eq!(left(&mut cluster), 20);
}

#[test]
fn healthy_lease_costs_no_entries() {
    for ttl in [2, 3, 10, 400] {
        let mut cluster = with_lease(ttl);
        hand_over(&mut cluster);
        cluster.advance(ms(100));
        let applied = |cluster: &mut Cluster| cluster.member(IDS[0]).view().facts().applied;
        let before = applied(&mut cluster);
        for _ in 0..4 {
            cluster.advance(ms(500 * ttl.unsigned_abs()));
            assert_eq!(renew(&mut cluster), ttl);
        }
        assert_eq!(applied(&mut cluster), before);
    }
}
