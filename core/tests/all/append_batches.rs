//! Which followers wait for batches of appends, and which entries stay in memory for them.

use std::cell::Cell;
use std::rc::Rc;

use quorate_core::ids::MemberId;
use quorate_core::in_memory::Cluster;
use quorate_core::peer::Class;
use quorate_proto::etcdserverpb::WatchCreateRequest;

use crate::failover::{IDS, led, ms};

const DELAY_MS: u64 = 20;

fn batching() -> Cluster {
    led(3, |config| config.append_delay = ms(DELAY_MS))
}

/// Makes 100 puts in a row, and returns the milliseconds of the slowest.
fn slowest_put(cluster: &mut Cluster, at: MemberId) -> Option<u128> {
    let put = |_| {
        let begun = cluster.now();
        assert_eq!(cluster.put(at, "k", "v"), Ok(()));
        cluster.now().since(begun).as_millis()
    };
    (0..100).map(put).max()
}

fn is_current(cluster: &mut Cluster, id: MemberId) -> bool {
    let mut applied = |id| cluster.member(id).view().facts().applied;
    applied(id) == applied(IDS[0])
}

#[test]
fn busy_leader_needs_fewer_than_half_the_messages_and_no_more_time() {
    let [plain, batched] = [led(3, |_| ()), batching()].map(|mut cluster| {
        let sent = Rc::new(Cell::new(0));
        let count = Rc::clone(&sent);
        cluster.set_route(move |it| {
            count.update(|count| count + u32::from(Class::of(&it.message) == Class::Bulk));
            Some(ms(1))
        });
        assert_eq!(slowest_put(&mut cluster, IDS[0]), Some(2));
        cluster.advance(ms(DELAY_MS + 1));
        assert!(IDS.iter().all(|id| is_current(&mut cluster, *id)));
        sent.get()
    });
    assert!(2 * batched < plain, "{batched} messages, and {plain} without batches");
}

#[test]
fn nobody_at_a_follower_waits_for_a_batch() {
    for follower in [IDS[1], IDS[2]] {
        let mut cluster = batching();
        slowest_put(&mut cluster, IDS[0]);
        assert_eq!(slowest_put(&mut cluster, follower), Some(4));
        slowest_put(&mut cluster, IDS[0]);
        let begun = cluster.now();
        cluster.get(follower, "k").unwrap();
        assert_eq!(cluster.now().since(begun), ms(4));
        cluster.advance(ms(1_000));
        cluster.member(follower).watch(WatchCreateRequest { key: "x".into(), ..<_>::default() });
        slowest_put(&mut cluster, IDS[0]);
        cluster.advance(ms(1));
        assert!(is_current(&mut cluster, follower), "its watcher waits");
    }
}

#[test]
fn follower_that_fails_or_is_far_costs_at_most_one_delay() {
    for (slow, delay) in [1, 2].into_iter().flat_map(|at| [(at, None), (at, Some(ms(50)))]) {
        let mut cluster = batching();
        slowest_put(&mut cluster, IDS[0]);
        cluster.set_route(move |it| if it.to == IDS[slow] { delay } else { Some(ms(1)) });
        assert!(slowest_put(&mut cluster, IDS[0]) <= Some(u128::from(DELAY_MS) + 2));
        assert_eq!(slowest_put(&mut cluster, IDS[0]), Some(2));
    }
}

#[test]
fn large_entries_are_kept_only_while_a_member_lacks_them() {
    let mut cluster =
        led(3, |config| (config.log_bytes_max, config.shared_log_bytes_max) = (1 << 20, 64 << 10));
    let kept = |cluster: &mut Cluster| {
        for _ in 0..90 {
            cluster.put(IDS[0], "k", &"v".repeat(10_000)).unwrap();
            cluster.advance(ms(100));
        }
        [0, 1].map(|at| cluster.member(IDS[at]).disk.log.entries.len())
    };
    assert!(kept(&mut cluster).iter().all(|entries| *entries <= 21));
    cluster.crash(IDS[2]);
    assert!(kept(&mut cluster).iter().all(|entries| *entries >= 90));
}
