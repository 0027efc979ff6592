//! Members of etcd and of Quorate in one cluster.

mod refusals;
mod tools;

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::{Value, json};

use crate::members::{add_learner, change, dismiss, dismiss_while_down, grow, move_leader};
use crate::support::api::{Api, agreed_changes, leader_of};
use crate::support::ctl::Ctl;
use crate::support::load::Load;
use crate::support::locks::{self, Locks};
use crate::support::secured::{Pki, shown};
use crate::support::watchers::Watchers;
use crate::support::{
    Cluster, Member, Options, Stopwatch, assert_eventually, history, is_quick, let_pass, program,
    reference_etcd, round, wait_for, wait_for_some, wire,
};

/// Leases that are kept: one that ends soon without renewals, and one that etcd would checkpoint.
const TTLS: [i64; 2] = [5, 4_000];
/// Without it, etcd refuses changes for five seconds after each new connection.
const LENIENT: &str = "--strict-reconfig-check=false";

/// Starts members that run etcd.
pub(crate) fn start_etcds(size: usize) -> (Cluster, Ctl) {
    start_etcds_with(size, &Options::default())
}

pub(crate) fn start_etcds_with(size: usize, options: &Options) -> (Cluster, Ctl) {
    let etcd_program = reference_etcd::find();
    let mut cluster = Cluster::prepare(size, options);
    cluster.members.iter_mut().for_each(|member| member.program.clone_from(&etcd_program));
    cluster.start_all();
    let ctl = Ctl::newest(&cluster);
    (cluster, ctl)
}

fn joiner(cluster: &Cluster, number: usize, program: &Path) -> Member {
    let mut joiner = cluster.prepare_joiner(number);
    joiner.program = program.to_owned();
    joiner
}

/// What a member tells others of its keys up to a revision: their hash, and the last compaction.
fn hash_of(member: &Member, cluster: u64, revision: i64) -> Option<(Value, Value)> {
    let request = json!({ "revision": revision }).to_string();
    let header = format!("X-Etcd-Cluster-ID: {cluster:x}\r\n");
    let (code, body) = wire::ask(member.peer, "GET /members/hashkv", &header, request.as_bytes());
    let answer: Value = serde_json::from_str(body.trim()).ok().filter(|_| code == 200)?;
    Some((answer["hash"].clone(), answer["compact_revision"].clone()))
}

/// Adds a member that runs the server under test.
fn grow_by_quorate(ctl: &Ctl, cluster: &mut Cluster, number: usize) {
    let new = cluster.prepare_joiner(number);
    grow(ctl, cluster, new);
}

/// Asserts that all members have the same history up to a revision that was just reached.
fn assert_equal_hashes(cluster: &Cluster) {
    let header = cluster.members[0].api().status().expect("it serves").header.expect("a header");
    let hash_at = |member| hash_of(member, header.cluster_id, header.revision);
    let first = wait_for_some("a hash", || hash_at(&cluster.members[0]));
    for member in &cluster.members[1..] {
        assert_eventually(&Some(first.clone()), || hash_at(member));
    }
}

/// Renews leases through every member, and notes whether one is ever lost too early.
struct Leases {
    is_over: AtomicBool,
    /// The ID and TTL of each lease, and the start of its last acknowledged renewal.
    leases: [(i64, i64, Mutex<Stopwatch>); 2],
    /// The members that have renewed a lease.
    renewers: Mutex<BTreeSet<SocketAddr>>,
}

impl Leases {
    fn keep(addrs: &[SocketAddr]) -> (Arc<Self>, Vec<JoinHandle<()>>) {
        let api = Api::new(addrs[0]);
        let granted = Stopwatch::start();
        let grant = |ttl| (wait_for_some("a lease", || api.grant(ttl).ok()), ttl, granted.into());
        let (is_over, renewers) = <_>::default();
        let leases = Arc::new(Self { is_over, leases: TTLS.map(grant), renewers });
        let spawn = |&addr| {
            let leases = Arc::clone(&leases);
            // A member that is no longer there may take long to say nothing.
            std::thread::spawn(move || leases.renew_through(addr))
        };
        let threads = addrs.iter().map(spawn).collect();
        (leases, threads)
    }

    fn renew_through(&self, addr: SocketAddr) {
        let api = Api::impatient(addr);
        while !self.is_over.load(Ordering::Relaxed) {
            for (id, ttl, renewed) in &self.leases {
                let (before, called) = (*renewed.lock().unwrap(), Stopwatch::start());
                let Ok(left) = api.renew(*id) else { continue };
                if left == *ttl {
                    *renewed.lock().unwrap() = called;
                    self.renewers.lock().unwrap().insert(addr);
                } else {
                    assert_eq!(left, 0, "seconds of {ttl} are left at {addr}");
                    before.assert_at_least(Duration::from_secs(*ttl as u64), "a lease has ended");
                }
            }
            let_pass(Duration::from_millis(500));
        }
    }

    fn wait_for_renewal_at(&self, member: &Member) {
        wait_for("a renewal", || self.renewers.lock().unwrap().contains(&member.client));
    }
}

#[test]
fn learner_follows_etcd_across_restart() {
    let (mut cluster, ctl) = start_etcds(1);
    let load = Load::start(&cluster.clients(), 8, Duration::from_millis(4));
    load.wait_for_acks(500);
    let mut learner = cluster.prepare_joiner(1);
    add_learner(&ctl, &cluster, &mut learner);
    learner.start();
    cluster.members.push(learner);
    assert_equal_hashes(&cluster);
    cluster.members[1].kill();
    load.wait_for_acks(500);
    cluster.members[1].start();
    assert_equal_hashes(&cluster);
    ctl.run(&["compact", "--physical", "500"]);
    assert_equal_hashes(&cluster);
    let listed = ctl.run(&["member", "list"]);
    assert!(listed.contains("started, m1,"), "{listed}");
    load.stop();
}

#[test]
#[release_tier(covered_by = "core/tests/all/state_machine/etcd_members.rs")]
fn new_cluster_serves_before_its_third_member_starts() {
    for is_etcd_down in [false, true] {
        let mut cluster = Cluster::prepare(3, &Options::default());
        cluster.members[0].program = reference_etcd::find();
        cluster.members[..2].iter_mut().for_each(Member::spawn);
        cluster.members[..2].iter_mut().for_each(Member::wait_until_ready);
        cluster.members[1].api().put_until_acked("early", b"1");
        if is_etcd_down {
            cluster.members[0].kill();
        }
        cluster.members[2].start();
        cluster.members[1].kill();
        if is_etcd_down {
            cluster.members[0].start();
        }
        // The late member works with etcd alone, even if it has first met only Quorate.
        cluster.members[2].api().put_until_acked("late", b"2");
        cluster.members[1].start();
        assert_equal_hashes(&cluster);
    }
}

/// The log begins with entries of etcd, and does not say by which rules they were applied.
#[test]
#[release_tier(covered_by = "core/tests/all/raft_edges.rs")]
fn member_that_joins_after_last_etcd_has_same_state() {
    let (mut cluster, ctl) = start_etcds_with(1, &Options::with_flags(&[LENIENT]));
    ctl.run(&["put", "before", "1"]);
    grow_by_quorate(&ctl, &mut cluster, 1);
    dismiss(&ctl, &mut cluster, 0);
    grow_by_quorate(&ctl, &mut cluster, 2);
    // Members compare their states each second.
    for _ in 0..8 {
        cluster.members[0].api().put_until_acked("after", b"2");
        let_pass(Duration::from_millis(500));
    }
    assert_eq!(ctl.at(cluster.endpoints()).run(&["alarm", "list"]), "");
    assert_equal_hashes(&cluster);
    let is_repaired = |member: &Member| member.log().contains("corrupt");
    assert!(!cluster.members.iter().any(is_repaired), "no member is taken for corrupt");
}

/// Members show each other certificates, and etcd compares their hashes, as many installations do.
#[test]
fn mixed_cluster_works_with_tls_and_hash_checks() {
    let pki = Pki::new();
    let checks = ["--feature-gates=InitialCorruptCheck=true", "--corrupt-check-time=1s", LENIENT];
    let options = pki.options().and(&checks);
    let (mut cluster, ctl) = start_etcds_with(1, &options);
    let ctl = ctl.with(shown(&pki.authority.cert(), &pki.client));
    grow_by_quorate(&ctl, &mut cluster, 1);
    grow_by_quorate(&ctl, &mut cluster, 2);
    let ctl = ctl.at(cluster.endpoints());
    let leaders: &[usize] = if is_quick() { &[0, 1] } else { &[0, 1, 2, 0] };
    for &leader in leaders {
        move_leader(&ctl, &cluster, leader);
        for member in &cluster.members {
            change(&ctl.at(member.url()), &["put", "leader", &leader.to_string()]);
        }
        // Members compare their states each second.
        let_pass(Duration::from_secs(2));
    }
    let revision = ctl.json(&["get", "leader"])["header"]["revision"].to_string();
    let told = ctl.json(&["endpoint", "hashkv", "--rev", &revision]);
    let told_hashes = told.as_array().expect("a list").iter().map(|one| &one["HashKV"]["hash"]);
    let hashes: Vec<&Value> = told_hashes.collect();
    assert_eq!(hashes.len(), 3, "{told}");
    assert!(hashes.iter().all(|hash| hash.is_u64() && *hash == hashes[0]), "{told}");
    assert_eq!(ctl.run(&["alarm", "list"]), "");
    for member in &cluster.members {
        let log = member.log();
        assert_eq!(log.lines().find(|line| is_rejection_of_peer(line)), None, "{}", member.name);
    }
}

/// Whether a log line says that a peer's handshake was wrong. etcd also calls it a rejection when
/// it was so slow that the peer had hung up.
fn is_rejection_of_peer(line: &str) -> bool {
    let has_hung_up = line.contains("broken pipe") || line.contains("connection reset by peer");
    line.contains("rejected connection on peer") && !has_hung_up
}

/// The others tell it, whichever program they run.
#[test]
fn member_removed_while_down_exits_after_restart() {
    let counts: &[usize] = if is_quick() { &[1] } else { &[1, 2] };
    for &etcds in counts {
        let (mut cluster, ctl) = start_etcds_with(etcds, &Options::with_flags(&[LENIENT]));
        (etcds..3).for_each(|number| grow_by_quorate(&ctl, &mut cluster, number));
        dismiss_while_down(&ctl, &mut cluster, if etcds == 1 { 0 } else { 2 });
    }
}

/// The steps of `docs/migration.md`: no acknowledged write and no lease is lost, although leaders
/// and random members are killed on the way.
#[test]
fn every_etcd_is_replaced_and_back_under_load() {
    let size = if is_quick() { 1 } else { 3 };
    let (mut cluster, ctl) = start_etcds(size);
    // If the cluster began with etcd 3.6, it has another version when the last of them is gone.
    let built = round::workspace().join("target/reference-etcd/etcd");
    let etcd = if built.is_file() { built } else { cluster.members[0].program.clone() };
    let programs = [vec![program(); size], vec![etcd; size]].concat();
    let joiners = (size..).zip(&programs).map(|(number, it)| joiner(&cluster, number, it));
    let joiners: Vec<Member> = joiners.collect();
    let all = cluster.members.iter().chain(&joiners);
    let addrs: Vec<_> = all.map(|member| member.client).collect();
    // Together they are 32 clients.
    let load = Load::start(&addrs, 20, Duration::from_millis(10));
    let locks = Locks::start(&addrs, 4);
    let watchers = Watchers::start(&addrs, 8);
    let (leases, renewing) = Leases::keep(&addrs);
    cluster.members.iter().for_each(|member| leases.wait_for_renewal_at(member));
    for new in joiners {
        grow(&ctl, &mut cluster, new);
        leases.wait_for_renewal_at(&cluster.members[size]);
        assert_equal_hashes(&cluster);
        if !is_quick() {
            let any = RandomState::new().hash_one(()) as usize % cluster.members.len();
            for victim in [leader_of(&cluster), any] {
                cluster.members[victim].restart();
            }
        }
        if leader_of(&cluster) == 0 {
            move_leader(&ctl, &cluster, size);
        }
        dismiss(&ctl, &mut cluster, 0);
        load.wait_for_acks(100);
        assert_equal_hashes(&cluster);
    }
    leases.is_over.store(true, Ordering::Relaxed);
    renewing.into_iter().for_each(|thread| thread.join().expect("no lease ends too early"));
    locks.stop_after(20);
    let recorder = load.recorder.clone();
    load.stop();
    let changes = agreed_changes(&cluster);
    locks::record_calls(&recorder, &changes);
    watchers.end(&changes);
    history::check(&recorder.snapshot(), &changes);
}
