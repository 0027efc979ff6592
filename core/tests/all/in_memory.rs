//! The cluster in memory, when its users make mistakes.

use std::panic::catch_unwind;
use std::time::Duration;

use quorate_core::Request;
use quorate_core::error::Refusal;
use quorate_core::ids::MemberId;
use quorate_core::in_memory::Cluster;
use quorate_core::member::Config;
use quorate_proto::etcdserverpb as pb;

const ONE: MemberId = MemberId(1);

#[test]
fn unknown_member_causes_a_panic() {
    let calls: [fn(&mut Cluster, MemberId); 7] = [
        |cluster, id| _ = cluster.crash(id),
        |cluster, id| _ = cluster.restart(id),
        |cluster, id| _ = cluster.config(id),
        |cluster, id| _ = cluster.member(id),
        |cluster, id| cluster.isolate(id),
        |cluster, id| _ = cluster.put(id, "k", "v"),
        |cluster, id| _ = cluster.get(id, "k"),
    ];
    for (number, call) in calls.into_iter().enumerate() {
        call(&mut Cluster::new(1, |_| ()), ONE);
        let outcome = catch_unwind(|| call(&mut Cluster::new(1, |_| ()), MemberId(9)));
        assert!(outcome.is_err(), "call {number}");
    }
}

#[test]
fn tokens_and_streams_of_an_earlier_run_are_not_used_again() {
    let mut cluster = Cluster::new(1, |_| ());
    let mut call = || {
        cluster.restart(ONE).unwrap();
        let member = cluster.member(ONE);
        (member.read(), member.watch(Default::default()))
    };
    let first = call();
    let second = call();
    assert!(first.0 != second.0 && first.1 != second.1, "{first:?}");
}

#[test]
fn extreme_timers_are_refused_or_work() {
    let timers: [fn(&mut Config) -> &mut Duration; 6] = [
        |config| &mut config.heartbeat_interval,
        |config| &mut config.election_timeout,
        |config| &mut config.note_interval,
        |config| &mut config.watch_progress_interval,
        |config| &mut config.token_ttl,
        |config| &mut config.lease_checkpoint_interval,
    ];
    for (number, timer) in timers.into_iter().enumerate() {
        for time in [Duration::ZERO, Duration::MAX] {
            let mut cluster = Cluster::new(1, |_| ());
            *timer(cluster.config(ONE)) = time;
            let is_refused = cluster.restart(ONE).is_err();
            assert_eq!(is_refused, number < 2, "timer {number}: {time:?}");
            if !is_refused {
                let grant = pb::LeaseGrantRequest { ttl: 5, id: 7 };
                cluster.call(ONE, Request::LeaseGrant(grant)).unwrap();
                let watch = pb::WatchCreateRequest { progress_notify: true, ..Default::default() };
                cluster.member(ONE).watch(watch);
                cluster.advance(Duration::from_secs(10));
                cluster.put(ONE, "k", "v").unwrap();
            }
        }
    }
}

#[test]
fn empty_key_and_removed_member_are_refused_at_once() {
    let mut cluster = Cluster::new(3, |_| ());
    cluster.advance(Duration::from_secs(10));
    assert_eq!(cluster.get(ONE, ""), Err(Refusal::EmptyKey));
    cluster.call(MemberId(2), Request::MemberRemove(pb::MemberRemoveRequest { id: 1 })).unwrap();
    cluster.advance(Duration::from_secs(10));
    let before = cluster.now();
    assert_eq!((cluster.get(ONE, "k"), cluster.now()), (Err(Refusal::Stopped), before));
}
