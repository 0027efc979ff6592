//! Claims about time, which are exact on the virtual clock. All members have the default timers.

use std::time::Duration;

use quorate_core::ids::MemberId;
use quorate_core::in_memory::{Cluster, Packet};
use quorate_core::input::MemberAddition;
use quorate_core::member::ReplicaInput;
use quorate_core::{Machine, Request};
use quorate_proto::etcdserverpb as pb;

use crate::rng::Rng;

const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(100);
const LATENCY: Duration = Duration::from_millis(1);

/// Returns a cluster of three that has been idle for a while, its leader, and both followers.
fn start(seed: u64) -> (Cluster, [MemberId; 3]) {
    let mut cluster = Cluster::new(3, |config| config.seed = seed);
    let mut rng = Rng::new(seed);
    cluster.set_route(|_| Some(LATENCY));
    // The clocks of real members do not tick in step.
    for id in 1..=3 {
        cluster.advance(Duration::from_millis(rng.below(100)));
        cluster.restart(MemberId(id)).unwrap();
    }
    cluster.advance(10 * ELECTION_TIMEOUT);
    let leader = cluster.leader().unwrap().get();
    (cluster, [leader, leader % 3 + 1, (leader + 1) % 3 + 1].map(MemberId))
}

/// Returns the time until one of these members acknowledges a write. Each gets one at every tick.
fn time_to_write(cluster: &mut Cluster, at: &[MemberId]) -> Duration {
    let begin = cluster.now();
    let mut calls = Vec::new();
    while cluster.now() < begin + 60 * ELECTION_TIMEOUT {
        let put = || Request::Put(pb::PutRequest { key: "k".into(), ..Default::default() });
        calls.extend(at.iter().map(|id| (*id, cluster.member(*id).request(put()))));
        let acknowledged = |cluster: &mut Cluster| {
            let mut answer = |id, token| cluster.member(id).outbox.responses.remove(&token)?.ok();
            calls.iter().find_map(|(id, token)| answer(*id, *token))
        };
        if cluster.advance_until(TICK, acknowledged).is_some() {
            break;
        }
    }
    cluster.now().since(begin)
}

#[test]
fn writes_resume_within_two_election_timeouts_of_a_leaders_crash_unless_votes_split() {
    let mut split_votes = 0;
    for seed in 0..100 {
        let (mut cluster, [leader, one, other]) = start(seed);
        cluster.crash(leader);
        let gap = time_to_write(&mut cluster, &[one, other]);
        assert!(gap <= 6 * ELECTION_TIMEOUT, "seed {seed}: {gap:?}");
        split_votes += u32::from(gap > 2 * ELECTION_TIMEOUT);
    }
    assert!(split_votes <= 10, "{split_votes}");
}

/// Each fault gets the packet, the leader, a follower, and a number below 100.
type Fault = fn(&Packet, MemberId, MemberId, u64) -> Option<Duration>;

#[test]
fn majority_that_can_talk_serves_writes_and_all_members_do_after_the_fault() {
    let faults: [Fault; 6] = [
        |it, leader, _, _| (it.from != leader && it.to != leader).then_some(LATENCY),
        |it, leader, _, _| (it.from != leader).then_some(LATENCY),
        |it, leader, _, _| (it.to != leader).then_some(LATENCY),
        |it, _, follower, _| (it.from != follower && it.to != follower).then_some(LATENCY),
        |_, _, _, random| Some(Duration::from_micros(60_000 + 600 * random)),
        |_, _, _, random| (random >= 10).then_some(LATENCY),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        for seed in 0..10 {
            let (mut cluster, all) = start(seed);
            let mut rng = Rng::new(seed);
            cluster.set_route(move |packet| fault(packet, all[0], all[1], rng.below(100)));
            for _ in 0..5 {
                let gap = time_to_write(&mut cluster, &all);
                assert!(gap <= 6 * ELECTION_TIMEOUT, "fault {number}, seed {seed}: {gap:?}");
                cluster.advance(ELECTION_TIMEOUT);
            }
            cluster.heal();
            let gap: Duration = all.iter().map(|id| time_to_write(&mut cluster, &[*id])).sum();
            assert!(gap <= ELECTION_TIMEOUT, "after fault {number}, seed {seed}: {gap:?}");
        }
    }
}

#[test]
fn replacing_every_member_costs_no_election_timeout() {
    for seed in 0..5 {
        let (mut cluster, first_members) = start(seed);
        // The leader is the first to go, and asks another member for that.
        let mut at = first_members[2];
        for (old, new) in first_members.into_iter().zip([4, 5, 6].map(MemberId)) {
            let change = |cluster: &mut Cluster, at, request: Request| {
                let begin = cluster.now();
                cluster.call(at, request.clone()).unwrap();
                time_to_write(cluster, &[at]);
                let gap = cluster.now().since(begin);
                assert!(gap < ELECTION_TIMEOUT / 2, "seed {seed}, {request:?}: {gap:?}");
                cluster.advance(6 * ELECTION_TIMEOUT);
            };
            cluster.start(new, |config| config.seed = seed);
            let peer_ur_ls = vec![format!("http://m{new}:2380")];
            let request = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
            change(&mut cluster, at, Request::MemberAdd(MemberAddition { id: new, request }));
            let promote = pb::MemberPromoteRequest { id: new.get() };
            change(&mut cluster, at, Request::MemberPromote(promote));
            at = new;
            change(&mut cluster, at, Request::MemberRemove(pb::MemberRemoveRequest { id: old.0 }));
        }
    }
}

#[test]
fn removed_follower_stops_five_election_timeouts_after_it_is_told() {
    let (mut cluster, [leader, removed, _]) = start(0);
    cluster.call(leader, Request::MemberRemove(pb::MemberRemoveRequest { id: removed.0 })).unwrap();
    cluster.advance(5 * ELECTION_TIMEOUT - TICK);
    assert!(!cluster.member(removed).has_stopped());
    // It is told when it next speaks to a member, at the latest when it campaigns.
    cluster.advance(2 * ELECTION_TIMEOUT + 2 * TICK);
    assert!(cluster.member(removed).outbox.is_removed);
}

#[test]
fn leader_hands_over_within_a_few_round_trips() {
    for seed in 0..10 {
        let (mut cluster, [leader, one, other]) = start(seed);
        let member = cluster.member(leader);
        let term = member.view().facts().role.term.get();
        member.replica.handle(member.now, ReplicaInput::TransferLeader { to: None, why: "a test" });
        cluster.advance(10 * LATENCY);
        let successor = cluster.leader().filter(|id| *id != leader).unwrap();
        assert_eq!(cluster.member(successor).view().facts().role.term.get(), term + 1);
        cluster.crash(leader);
        assert!(time_to_write(&mut cluster, &[one, other]) <= 10 * LATENCY, "seed {seed}");
    }
}

#[test]
fn lease_expires_after_its_ttl_and_within_an_election_timeout() {
    let (mut cluster, [_, follower, _]) = start(0);
    let ttl = Duration::from_secs(10);
    let begin = cluster.now();
    cluster.call(follower, Request::LeaseGrant(pb::LeaseGrantRequest { id: 7, ttl: 10 })).unwrap();
    let put = pb::PutRequest { key: "k".into(), lease: 7, ..Default::default() };
    cluster.call(follower, Request::Put(put)).unwrap();
    let is_gone = |it: &mut Cluster| it.member(follower).view().kv().get(b"k").unwrap().is_none();
    cluster.advance_until(2 * ttl, |cluster| is_gone(cluster).then_some(()));
    let lived = cluster.now().since(begin);
    assert!(ttl <= lived && lived <= ttl + ELECTION_TIMEOUT, "{lived:?}");
}

#[test]
fn member_that_stands_first_saves_the_first_election_timeout() {
    let first_write = |stands_first| {
        let mut cluster = Cluster::new(3, |it| it.stands_first = stands_first && it.member.0 == 2);
        time_to_write(&mut cluster, &[MemberId(1)])
    };
    assert!(first_write(true) <= TICK && first_write(false) >= ELECTION_TIMEOUT);
}
