//! Three real processes, some of which may be members of etcd, each in its own network namespace,
//! with faults between them: partitions, one-way cuts, delay and loss, one after another and under
//! load. Acknowledged writes must survive, all answers must be linearizable, and writes must
//! continue.

use std::path::Path;
use std::time::Duration;

use crate::members::admit;
use crate::support::api::{Api, agreed_state, leader_of};
use crate::support::ctl::Ctl;
use crate::support::history::{self, Changes, Operation};
use crate::support::load::Load;
use crate::support::net::{self, Link, Net};
use crate::support::{self, Cluster, Options, is_quick, program, reference_etcd, wait_for};

const MEMBERS: usize = 3;
/// The place of the clients.
const CLIENTS_PLACE: usize = MEMBERS;
/// Enough clients that every member has some.
const CLIENTS: u64 = 9;
/// Time in which a write must be acknowledged during a fault: a client gives up after three
/// seconds, and there may be two elections.
const RESUME_MAX: Duration = Duration::from_secs(12);
/// Like `RESUME_MAX`, after the fault: connections may have been silent for long.
const HEAL_MAX: Duration = Duration::from_secs(20);

/// Time in which every member must answer again after the last fault.
const REUNION_MAX: Duration = Duration::from_secs(90);

/// Duration of each fault.
fn fault_duration() -> Duration {
    if is_quick() { Duration::from_secs(2) } else { Duration::from_secs(20) }
}

const CUT: Link =
    Link { is_cut: true, loss_percent: 0, delay: Duration::ZERO, jitter: Duration::ZERO };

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
    let cut = |name, pairs| Fault { name, link: CUT, pairs, has_majority: true };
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
        Fault { name: "nobody hears anybody", link: CUT, pairs: ALL, has_majority: false },
    ]
}

/// Starts members of this program, each in its own place. The clients' place is the last one.
fn start(net: &Net, size: usize, program: &Path) -> Cluster {
    let hosts: Vec<_> = (0..size).map(net::address).collect();
    let flags = vec!["--snapshot-count=500".to_string()];
    let mut cluster = Cluster::prepare_at(&hosts, &Options { flags });
    for (place, member) in cluster.members.iter_mut().enumerate() {
        member.program = program.to_owned();
        net.within(place, || member.spawn());
    }
    cluster.members.iter_mut().for_each(support::Member::wait_until_ready);
    cluster
}

/// Starts members of etcd, which those of the server under test join until there are enough.
fn start_beside_etcd(net: &Net, etcds: usize) -> Cluster {
    let mut cluster = start(net, etcds, &reference_etcd::find());
    let ctl = Ctl::newest(&cluster);
    for place in etcds..MEMBERS {
        let new = cluster.prepare_joiner_at(place, net::address(place));
        let ctl = ctl.at(cluster.endpoints());
        let new = net.within(place, || admit(&ctl, &cluster, new));
        cluster.members.push(new);
    }
    cluster
}

/// Applies a fault, waits, and heals it. Returns how long writes took to continue, during the fault
/// and after it.
fn inject(fault: &Fault, net: &Net, cluster: &Cluster, load: &Load) -> [Option<Duration>; 2] {
    let leader = leader_of(cluster);
    // Members are numbered from the leader on.
    let place = |number: usize| match number {
        CLIENTS_PLACE => CLIENTS_PLACE,
        number => (leader + number) % MEMBERS,
    };
    let pairs: Vec<_> = fault.pairs.iter().map(|(a, b)| (place(*a), place(*b))).collect();
    net.link(&pairs, fault.link);
    let begun = load.recorder.now();
    let within = fault.has_majority.then(|| resumed(load, begun, RESUME_MAX, fault.name));
    std::thread::sleep(fault_duration());
    if !fault.has_majority {
        let moment = Duration::from_secs(1);
        let since = load.recorder.now() - u64::try_from(moment.as_nanos()).unwrap_or(0);
        assert_eq!(load.recorder.first_ack_since(since), None, "{}", fault.name);
    }
    net.heal();
    let healed = load.recorder.now();
    let after = resumed(load, healed, HEAL_MAX, fault.name);
    [within, Some(after)]
}

/// Time until the first acknowledged write that was called after `since`.
fn resumed(load: &Load, since: u64, within: Duration, name: &str) -> Duration {
    let mut acknowledged = None;
    wait_for(&format!("{name}: a write"), || {
        acknowledged = load.recorder.first_ack_since(since);
        acknowledged.is_some()
    });
    Duration::from_nanos(acknowledged.expect("waited for") - since)
}

#[test]
fn acknowledged_writes_survive_network_faults() {
    let net = Net::build(MEMBERS + 1);
    let cluster = start(&net, MEMBERS, &program());
    println!("{}", assert_nothing_is_lost(&net, &cluster));
}

#[test]
fn mixed_cluster_with_one_etcd_survives_network_faults() {
    let net = Net::build(MEMBERS + 1);
    let cluster = start_beside_etcd(&net, 1);
    println!("{}", assert_nothing_is_lost(&net, &cluster));
}

#[test]
fn mixed_cluster_with_two_etcds_survives_network_faults() {
    let net = Net::build(MEMBERS + 1);
    let cluster = start_beside_etcd(&net, 2);
    println!("{}", assert_nothing_is_lost(&net, &cluster));
}

/// Applies all faults under load. Returns a report.
fn assert_nothing_is_lost(net: &Net, cluster: &Cluster) -> String {
    let (mut told, operations, changes) = net.within(CLIENTS_PLACE, || run(net, cluster));
    if let Some(path) = std::env::var_os("QUORATE_ACCEPT_HISTORY") {
        history::write(path.as_ref(), &operations, &changes);
    }
    let acknowledged = operations.iter().filter(|one| one.call.revision().is_some()).count();
    let (passed, lost) = net.counts();
    told.push(format!("{} operations, {acknowledged} answered", operations.len()));
    told.push(format!("{passed} packets arrived, {lost} were lost"));
    assert_eq!(history::find_faults(&operations, &changes), Vec::<String>::new());
    history::check_order(&operations, &changes);
    assert!(acknowledged > 1_000, "too few answers to prove anything: {acknowledged}");
    told.join("\n")
}

/// Applies all faults, one after another. Returns a report, the history and the changes.
fn run(net: &Net, cluster: &Cluster) -> (Vec<String>, Vec<Operation>, Changes) {
    let addrs: Vec<_> = cluster.members.iter().map(|member| member.client).collect();
    let load = Load::start(&addrs, CLIENTS, Duration::from_millis(20));
    std::thread::sleep(Duration::from_secs(1));
    let tell = |fault: Fault| {
        let [within, after] = inject(&fault, net, cluster, &load);
        format!("{}: writes went on after {within:?}, healed {after:?}", fault.name)
    };
    let told = faults().into_iter().map(tell).collect();
    let operations = load.stop();
    // A member of etcd may need long to reach another one again.
    wait_for("reads through every member", || {
        addrs.iter().all(|addr| Api::new(*addr).range_all(false).is_ok())
    });
    let (_, revision) = agreed_state(cluster, 0);
    let changes = Api::new(addrs[0]).changes_until(revision).expect("the history can be watched");
    (told, operations, changes)
}
