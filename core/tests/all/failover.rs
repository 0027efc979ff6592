//! Fast failover and priorities, on a virtual clock. Each message takes a millisecond.

use std::time::Duration;

use quorate_core::config::Peer;
use quorate_core::ids::MemberId;
use quorate_core::in_memory::Cluster;
use quorate_core::member::{Config, ReplicaInput};
use quorate_core::{Machine as _, Request};
use quorate_proto::etcdserverpb::{LeaseGrantRequest, MoveLeaderRequest, PutRequest};

use crate::raft_net::{Net, TICK};

pub(crate) const IDS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];
const FIRST: MemberId = IDS[0];

pub(crate) const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Starts a cluster whose first member leads, and has just sent a message.
pub(crate) fn led(size: u64, adjust: impl Fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::new(size, |config| {
        config.stands_first = config.member == FIRST;
        config.has_fast_failover = true;
        adjust(config);
    });
    mend(&mut cluster);
    cluster.advance(ms(2_050));
    assert_eq!((cluster.put(FIRST, "k", "v"), cluster.leader()), (Ok(()), Some(FIRST)));
    cluster.advance(ms(1));
    cluster
}

fn with_priorities(all: [i32; 3]) -> Cluster {
    led(3, |config| config.leader_priority = Some(all[config.member.get() as usize - 1]))
}

fn mend(cluster: &mut Cluster) {
    cluster.heal();
    cluster.set_route(|_| Some(ms(1)));
}

fn refuse(cluster: &mut Cluster, member: MemberId, by: MemberId) {
    let now = cluster.now();
    cluster.member(member).replica.handle(now, ReplicaInput::ConnectionRefused { by });
}

fn kill(cluster: &mut Cluster, victim: MemberId) {
    cluster.crash(victim);
    let others: Vec<_> = cluster.members().map(|it| it.view().facts().member).collect();
    others.into_iter().for_each(|member| refuse(cluster, member, victim));
}

fn term(cluster: &Cluster) -> u64 {
    cluster.members().map(|it| it.view().facts().role.term.get()).max().unwrap_or(0)
}

/// Returns the milliseconds until another member than `old` leads.
fn time_to_replace(cluster: &mut Cluster, old: MemberId) -> u128 {
    let begun = cluster.now();
    cluster.advance_until(ms(999_000), |it| it.leader().filter(|leader| *leader != old));
    cluster.now().since(begun).as_millis()
}

#[test]
fn killed_leader_is_replaced_after_five_messages() {
    for size in 3..=7 {
        let mut cluster = led(size, |_| ());
        kill(&mut cluster, FIRST);
        assert_eq!((time_to_replace(&mut cluster, FIRST), term(&cluster)), (5, 3), "{size}");
    }
}

#[test]
fn tolerance_follows_both_timers() {
    for (heartbeat, election, took) in [(100, 1_000, 305), (500, 2_500, 1_505), (100, 5_000, 1_505)]
    {
        let mut cluster = led(3, |config| {
            config.heartbeat_interval = ms(heartbeat);
            config.election_timeout = ms(election);
        });
        cluster.crash(FIRST);
        assert_eq!(time_to_replace(&mut cluster, FIRST), took);
    }
}

#[test]
fn without_a_majority_that_suspects_raft_takes_its_time() {
    let [with_one, with_none] = [Some(IDS[1]), None].map(|suspects| {
        let mut cluster =
            led(3, |config| config.has_fast_failover = Some(config.member) == suspects);
        kill(&mut cluster, FIRST);
        (time_to_replace(&mut cluster, FIRST), term(&cluster))
    });
    assert_eq!(with_one, with_none);
    assert!(with_one.0 >= 900, "{with_one:?}");
}

/// Starts a cluster whose members believe that these ones run etcd.
fn beside_etcd(size: u64, etcd: &[MemberId]) -> Cluster {
    led(size, |config| config.etcd_members = etcd.to_vec())
}

#[test]
fn lease_outlasts_the_renewals_of_a_deposed_etcd() {
    for (etcd, seconds) in [(&[][..], 7), (&[FIRST], 8)] {
        let mut cluster = beside_etcd(3, etcd);
        cluster.call(FIRST, Request::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 6 })).unwrap();
        let lock = PutRequest { key: "lock".into(), lease: 7, ..PutRequest::default() };
        cluster.call(FIRST, Request::Put(lock)).unwrap();
        cluster.advance(ms(1));
        cluster.isolate(FIRST);
        assert_eq!(time_to_replace(&mut cluster, FIRST), 305);
        cluster.advance(ms(seconds * 1_000 - 10));
        assert!(cluster.get(IDS[1], "lock").unwrap().is_some(), "{etcd:?}");
        cluster.advance(ms(20));
        assert_eq!(cluster.get(IDS[1], "lock"), Ok(None), "{etcd:?}");
    }
}

#[test]
fn etcd_is_not_replaced_early_if_etcd_may_succeed_it() {
    let [fourth, fifth] = [4, 5].map(MemberId);
    for (etcd, is_early) in [(&[FIRST][..], true), (&[fifth], true), (&[FIRST, fourth], false)] {
        let mut cluster = beside_etcd(5, etcd);
        kill(&mut cluster, FIRST);
        assert_eq!(time_to_replace(&mut cluster, FIRST) < 900, is_early, "{etcd:?}");
    }
}

#[test]
fn etcd_is_not_replaced_early_by_members_that_have_forgotten_it() {
    let mut cluster = beside_etcd(3, &[FIRST]);
    cluster.isolate(FIRST);
    for id in [IDS[1], IDS[2]] {
        let now = cluster.now();
        let news = ReplicaInput::EtcdMembers { members: Vec::new() };
        cluster.member(id).replica.handle(now, news);
    }
    assert!(time_to_replace(&mut cluster, FIRST) >= 900);
}

#[test]
fn calls_at_survivors_wait_for_the_new_leader() {
    let mut cluster = led(3, |_| ());
    cluster.crash(FIRST);
    let reads = [IDS[1], IDS[2]].map(|id| (id, cluster.member(id).read()));
    let refuses = |it: &mut Cluster| it.members().position(|it| !it.view().facts().hears_leader());
    assert_eq!(cluster.advance_until(ms(320), refuses), None);
    for (id, token) in reads {
        assert!(cluster.member(id).outbox.reads[&token].is_ok());
    }
}

#[test]
fn election_that_fails_is_no_longer_hidden() {
    let mut cluster = led(3, |_| ());
    kill(&mut cluster, FIRST);
    cluster.advance(ms(1));
    cluster.crash(IDS[2]);
    assert!(cluster.member(IDS[1]).view().facts().is_electing);
    cluster.advance(ms(1_100));
    assert!(!cluster.member(IDS[1]).view().facts().hears_leader());
}

#[test]
fn cut_between_the_leader_and_one_follower_causes_no_election() {
    for size in [3, 5] {
        let mut cluster = led(size, |_| ());
        cluster.set_route(|it| (it.from.get() + it.to.get() != 3).then_some(ms(1)));
        for tick in 0..600 {
            refuse(&mut cluster, IDS[1], FIRST);
            cluster.advance(TICK);
            let known = cluster.member(IDS[1]).view().facts().role.leader;
            assert!(tick >= 9 || known == Some(FIRST), "it has forgotten its leader early");
        }
        assert_eq!((cluster.leader(), term(&cluster)), (Some(FIRST), 2));
    }
}

#[test]
fn longest_log_comes_before_the_priority_and_that_before_the_id() {
    for (is_behind, successor) in [(false, IDS[2]), (true, IDS[1])] {
        let mut cluster = with_priorities([9, 0, 5]);
        cluster.set_route(move |it| (!is_behind || it.to != IDS[2]).then_some(ms(1)));
        cluster.put(FIRST, "k", "w").unwrap();
        cluster.advance(ms(1));
        mend(&mut cluster);
        kill(&mut cluster, FIRST);
        assert_eq!((time_to_replace(&mut cluster, FIRST), cluster.leader()), (5, Some(successor)));
    }
}

#[test]
fn next_member_stands_if_the_best_one_dies_too() {
    let mut cluster = led(5, |_| ());
    kill(&mut cluster, FIRST);
    cluster.advance(Duration::ZERO);
    cluster.crash(IDS[1]);
    assert!(time_to_replace(&mut cluster, FIRST) < 310);
}

#[test]
fn tolerance_grows_after_a_false_alarm_and_shrinks_in_quiet_minutes() {
    let mut cluster = led(3, |_| ());
    let mut stall = |then| {
        cluster.isolate(cluster.leader().unwrap());
        cluster.advance(ms(450));
        mend(&mut cluster);
        cluster.advance(ms(then));
        term(&cluster)
    };
    assert_eq!([5_000, 5_000, 5_000, 300_000, 5_000].map(&mut stall), [3, 3, 3, 3, 4]);
}

#[test]
fn tolerance_that_shrinks_during_a_silence_leaves_no_timer_due() {
    for quiet in (119_000..120_000).step_by(200) {
        let mut cluster = led(3, |_| ());
        cluster.isolate(IDS[1]);
        cluster.advance(ms(300));
        mend(&mut cluster);
        cluster.advance(ms(quiet));
        cluster.crash(FIRST);
        assert!(time_to_replace(&mut cluster, FIRST) <= 1_005, "after {quiet} ms");
    }
}

#[test]
fn leader_that_steps_down_because_it_receives_nothing_is_no_false_alarm() {
    for seed in 0..8 {
        let mut cluster = led(3, |config| config.seed = seed);
        cluster.set_route(|it| (it.to != FIRST).then_some(ms(1)));
        cluster.advance(ms(5_000));
        mend(&mut cluster);
        cluster.advance(ms(1_000));
        let leader = cluster.leader().unwrap();
        cluster.crash(leader);
        assert!(time_to_replace(&mut cluster, leader) <= 305, "seed {seed}");
    }
}

#[test]
fn members_that_were_paused_listen_before_they_suspect() {
    let (mut net, leader) = Net::led(3, |config| config.has_fast_failover = true);
    for id in (1..=3).filter(|id| *id != leader) {
        net.member(id).now += 7 * TICK;
        net.elapse(id, TICK);
    }
    assert_eq!(net.letters.len(), 0);
}

#[test]
fn leadership_moves_to_the_highest_priority_and_stays() {
    for priorities in [[0, 1, 2], [-1, -1, 0]] {
        let mut cluster = with_priorities(priorities);
        assert_eq!(time_to_replace(&mut cluster, FIRST) / 1_000, 8, "10 s after the start");
        cluster.advance(ms(100_000));
        assert_eq!((cluster.leader(), term(&cluster)), (Some(IDS[2]), 3));
    }
}

#[test]
fn preferred_member_that_keeps_failing_does_not_lead() {
    let mut cluster = with_priorities([0, 0, 1]);
    for _ in 0..10 {
        cluster.isolate(IDS[2]);
        cluster.advance(ms(700));
        mend(&mut cluster);
        cluster.advance(ms(8_000));
    }
    assert_eq!(term(&cluster), 2);
}

#[test]
fn member_that_keeps_losing_leadership_gets_it_back_later_each_time() {
    let crashes: fn(&mut Cluster) = |cluster| {
        kill(cluster, FIRST);
        cluster.advance(ms(10));
        cluster.restart(FIRST).unwrap();
    };
    let moves = |cluster: &mut Cluster| {
        cluster.call(FIRST, Request::MoveLeader(MoveLeaderRequest { target_id: 2 })).unwrap();
    };
    for lose in [crashes, moves] {
        let mut cluster = with_priorities([1, 0, 0]);
        let seconds = [1, 1, 1, 1, 61].map(|leads_for| {
            cluster.advance(ms(leads_for * 1_000));
            lose(&mut cluster);
            time_to_replace(&mut cluster, IDS[1]) / 1_000
        });
        assert_eq!(seconds, [10, 20, 40, 80, 10]);
    }
}

/// Kills the preferred third member at this time after each handover to it has raised the term.
/// Returns the seconds between these handovers.
fn waits_of_a_member_that_crashes(after: Duration, times: usize) -> Vec<u64> {
    let mut cluster = with_priorities([0, 0, 1]);
    let round = |_| {
        let begun = cluster.now();
        let before = term(&cluster);
        cluster.advance_until(ms(9_999_000), |it| (term(it) > before).then_some(())).unwrap();
        let waited = cluster.now().since(begun).as_secs();
        cluster.advance(after);
        kill(&mut cluster, IDS[2]);
        cluster.advance(ms(4_000));
        cluster.restart(IDS[2]).unwrap();
        waited
    };
    (0..times).map(round).skip(1).collect()
}

#[test]
fn crash_at_any_step_of_a_handover_counts_as_a_failure() {
    // Before its first append, only the member that has handed over knows of the failure.
    for after in [0, 1, 2] {
        let waits = waits_of_a_member_that_crashes(ms(after), 11);
        assert!(waits.iter().any(|seconds| *seconds >= 80), "{after} ms: {waits:?}");
    }
    for after in [3, 4, 50, 150] {
        assert_eq!(waits_of_a_member_that_crashes(ms(after), 5), [10, 20, 40, 80], "{after} ms");
    }
}

#[test]
fn member_that_never_recovers_cannot_keep_long_leases_alive() {
    assert_eq!(waits_of_a_member_that_crashes(ms(500), 9), [10, 20, 40, 80, 160, 320, 640, 1_280]);
}

#[test]
fn burst_of_failures_keeps_a_member_away_for_minutes_at_most() {
    let mut cluster = with_priorities([1, 0, 0]);
    for (from, target_id) in [(FIRST, 2), (IDS[1], 1)].into_iter().cycle().take(41) {
        cluster.advance(ms(300));
        cluster.call(from, Request::MoveLeader(MoveLeaderRequest { target_id })).unwrap();
    }
    assert_eq!(time_to_replace(&mut cluster, IDS[1]) / 1_000, 320);
}

#[test]
fn idle_cluster_does_not_hand_over_to_a_disk_that_hangs() {
    let (mut net, leader) = Net::led(3, |config| {
        config.stands_first = config.member == FIRST;
        config.leader_priority = Some((config.member == IDS[2]).into());
    });
    for (hangs, expected) in [(true, (leader, 2)), (false, (3, 3))] {
        net.member(3).hangs = hangs;
        net.run(300);
        assert_eq!((net.leader().unwrap(), net.member(3).role.term.get()), expected);
    }
}

#[test]
fn member_that_falls_silent_just_before_its_handover_stalls_no_write() {
    let mut cluster = with_priorities([0, 0, 1]);
    cluster.advance(ms(7_800));
    cluster.isolate(IDS[2]);
    let begun = cluster.now();
    (0..1_000).for_each(|_| cluster.put(FIRST, "k", "v").unwrap());
    assert_eq!(cluster.now().since(begun), ms(2_000));
}

#[test]
fn leader_that_stops_chooses_by_priority() {
    let mut cluster = with_priorities([5, -1, 0]);
    let now = cluster.now();
    let stop = ReplicaInput::TransferLeader { to: None, why: "a test" };
    cluster.member(FIRST).replica.handle(now, stop);
    cluster.advance(ms(10));
    assert_eq!(cluster.leader(), Some(IDS[2]));
}

#[test]
fn leader_whose_message_returns_to_it_does_not_suspect_itself() {
    let (mut net, leader) = Net::led(3, |config| config.has_fast_failover = true);
    net.elapse(leader, TICK);
    let own = net.letters[0].message.clone();
    net.inject(leader, own);
    net.elapse(leader, 4 * TICK);
    assert!(net.letters.iter().all(|letter| !letter.message.reject));
}

#[test]
fn suspicion_ends_in_time_although_each_timer_is_late() {
    let (mut net, leader) = Net::led(3, |config| config.has_fast_failover = true);
    let follower = leader % 3 + 1;
    net.handle(follower, ReplicaInput::ConnectionRefused { by: MemberId(leader) });
    for _ in 0..6 {
        net.letters.clear();
        net.member(follower).now += 2 * TICK;
        net.elapse(follower, Duration::ZERO);
    }
    assert_eq!(net.letters.len(), 0);
}

#[test]
fn own_pause_does_not_raise_the_tolerance() {
    let (mut net, leader) = Net::led(3, |config| config.has_fast_failover = true);
    net.member(leader % 3 + 1).now += 7 * TICK;
    net.run(20);
    net.crash(leader);
    net.run(4);
    assert!(net.leader().is_some());
}

#[test]
fn preferred_member_must_reach_all_voters_that_the_leader_hears() {
    let mut cluster = with_priorities([0, 0, 1]);
    for expected in [FIRST, IDS[2]] {
        for _ in 0..10 {
            let now = cluster.now();
            let failure = ReplicaInput::Unreachable { to: IDS[1] };
            cluster.member(IDS[2]).replica.handle(now, failure);
            cluster.advance(ms(4_000));
        }
        assert_eq!(cluster.leader(), Some(expected));
        cluster.crash(IDS[1]);
    }
}

#[test]
fn hints_are_valid_with_ids_of_any_size() {
    let ids = [1 << 62, 1 << 63, u64::MAX].map(MemberId);
    let peer = |id| Peer { id, name: format!("m{id}"), peer_urls: vec![format!("http://m{id}:1")] };
    let mut cluster = Cluster::new(0, |_| ());
    for (id, priority) in ids.into_iter().zip([i32::MIN, 0, i32::MAX]) {
        cluster.start(id, |config| {
            config.bootstrap = ids.map(peer).into();
            config.stands_first = id == ids[0];
            config.has_fast_failover = true;
            config.leader_priority = Some(priority);
        });
    }
    for _ in 0..10 {
        cluster.advance(ms(4_000));
        let now = cluster.now();
        let failure = ReplicaInput::Unreachable { to: ids[1] };
        cluster.member(ids[2]).replica.handle(now, failure);
        assert_ne!(cluster.leader(), Some(ids[2]));
    }
    let leader = cluster.leader().unwrap();
    kill(&mut cluster, leader);
    cluster.advance(ms(1_000));
    assert!(cluster.leader().is_some());
    assert_eq!(cluster.members().flat_map(|it| &it.outbox.misbehaviours).next(), None);
}
