//! Three real processes, some of which may be members of etcd, each in its own network namespace,
//! with faults between them: partitions, one-way cuts, delay and loss, one after another and under
//! load. Acknowledged writes must survive, all answers must be linearizable, and writes must
//! continue.
//!
//! `QUORATE_ACCEPT_FAULT_SECONDS=20` sets how long each fault lasts at least.

use std::path::Path;
use std::time::Duration;

use crate::members::grow;
use crate::support::api::leader_of;
use crate::support::ctl::Ctl;
use crate::support::load::Load;
use crate::support::net::{self, Link, Net};
use crate::support::{Cluster, is_quick, let_pass, number_from, program, reference_etcd, wait_for};

const MEMBERS: usize = 3;
/// The place of the clients.
const CLIENTS_PLACE: usize = MEMBERS;
/// Enough clients that every member has some.
const CLIENTS: u64 = 9;

/// A fault: its name, the state of the links, and whether writes must continue. Member 0 is the
/// leader when it begins.
struct Fault {
    name: &'static str,
    link: Link,
    pairs: &'static [(usize, usize)],
    /// Whether a majority can communicate in both directions, also with clients.
    has_majority: bool,
}

const ALL: &[(usize, usize)] = &[(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];

fn faults() -> Vec<Fault> {
    let cut = |name, pairs| Fault { name, link: Link::CUT, pairs, has_majority: true };
    let slow = Link {
        delay: Duration::from_millis(60),
        jitter: Duration::from_millis(60),
        ..Link::default()
    };
    let lossy = Link { loss_percent: 10, ..Link::default() };
    vec![
        cut("the leader is cut off from the others", &[(0, 1), (1, 0), (0, 2), (2, 0)]),
        cut("the others do not hear the leader", &[(0, 1), (0, 2)]),
        cut("the leader does not hear the others", &[(1, 0), (2, 0)]),
        cut("the leader and one other do not hear each other", &[(0, 1), (1, 0)]),
        cut("one other hears nobody", &[(0, 1), (2, 1), (CLIENTS_PLACE, 1)]),
        Fault { name: "everything is slow", link: slow, pairs: ALL, has_majority: true },
        Fault { name: "a tenth is lost", link: lossy, pairs: ALL, has_majority: true },
        Fault { name: "nobody hears anybody", link: Link::CUT, pairs: ALL, has_majority: false },
    ]
}

/// Starts members of this program, each in its own place. The clients' place is the last one.
fn start(net: &Net, size: usize, program: &Path) -> Cluster {
    let mut cluster = net::prepare_cluster(size);
    cluster.members.iter_mut().for_each(|member| member.program = program.to_owned());
    net.start(&mut cluster);
    cluster
}

/// Starts members of etcd, which those of the server under test join until there are enough.
fn start_beside_etcd(net: &Net, etcds: usize) -> Cluster {
    let mut cluster = start(net, etcds, &reference_etcd::find());
    let ctl = Ctl::newest(&cluster);
    for place in etcds..MEMBERS {
        let new = cluster.prepare_joiner_at(place, net::address(place));
        net.within(place, || grow(&ctl, &mut cluster, new));
    }
    cluster
}

/// Applies a fault, lets it last, and heals it.
fn inject(fault: &Fault, net: &Net, cluster: &Cluster, load: &Load) {
    eprintln!("{}", fault.name);
    let leader = leader_of(cluster);
    // Members are numbered from the leader on.
    let place = |number: usize| match number {
        CLIENTS_PLACE => CLIENTS_PLACE,
        number => (leader + number) % MEMBERS,
    };
    let pairs: Vec<_> = fault.pairs.iter().map(|(a, b)| (place(*a), place(*b))).collect();
    net.link(&pairs, fault.link);
    let begun = load.recorder.now();
    if fault.has_majority {
        load.wait_for_acks(10);
    }
    let_pass(Duration::from_secs(number_from("QUORATE_ACCEPT_FAULT_SECONDS", 2)));
    if !fault.has_majority {
        assert_eq!(load.recorder.acks_since(begun), 0);
    }
    net.heal();
    load.wait_for_acks(100);
}

#[test]
fn acknowledged_writes_survive_network_faults() {
    let net = Net::build(MEMBERS + 1);
    assert_nothing_is_lost(&net, &start(&net, MEMBERS, &program()));
}

#[test]
#[release_tier(covered_by = "network::acknowledged_writes_survive_network_faults")]
fn mixed_cluster_with_one_etcd_survives_network_faults() {
    let net = Net::build(MEMBERS + 1);
    assert_nothing_is_lost(&net, &start_beside_etcd(&net, 1));
}

#[test]
#[release_tier(covered_by = "network::acknowledged_writes_survive_network_faults")]
fn mixed_cluster_with_two_etcds_survives_network_faults() {
    let net = Net::build(MEMBERS + 1);
    assert_nothing_is_lost(&net, &start_beside_etcd(&net, 2));
}

/// Applies all faults under load, one after another. A short run has only the first.
fn assert_nothing_is_lost(net: &Net, cluster: &Cluster) {
    net.within(CLIENTS_PLACE, || {
        let load = Load::start(&cluster.clients(), CLIENTS, Duration::from_millis(20));
        load.wait_for_acks(200);
        let count = if is_quick() { 1 } else { usize::MAX };
        faults().iter().take(count).for_each(|fault| inject(fault, net, cluster, &load));
        // A member of etcd may need long to reach another one again.
        wait_for("reads through every member", || {
            cluster.members.iter().all(|member| member.api().range_all(false).is_ok())
        });
        load.stop_and_check(cluster);
    });
}
