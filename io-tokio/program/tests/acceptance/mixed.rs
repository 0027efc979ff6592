//! Members of etcd and of Quorate in one cluster.

mod refusals;
mod tools;

use std::hash::{BuildHasher as _, RandomState};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::{Value, json};

use crate::members::{END_MAX, admit, change, dismiss, id_of};
use crate::support::api::{Api, leader_of};
use crate::support::ctl::Ctl;
use crate::support::load::Load;
use crate::support::locks::{self, Locks};
use crate::support::secured::{Pki, shown};
use crate::support::watchers::Watchers;
use crate::support::{
    Cluster, ELECTION_TIMEOUT, Member, Options, history, is_quick, program, reference_etcd, round,
    wait_for,
};

/// Time in which all members apply what one has applied.
const CATCH_UP_MAX: Duration = Duration::from_secs(20);
/// Leases that are kept: one that ends soon without renewals, and one that etcd would checkpoint.
const TTLS: [i64; 2] = [5, 4_000];

/// Starts members that run etcd.
pub(crate) fn start_etcds(size: usize) -> (Cluster, Ctl) {
    start_etcds_with(size, &Options::default())
}

fn start_etcds_with(size: usize, options: &Options) -> (Cluster, Ctl) {
    let etcd_program = reference_etcd::find();
    let mut cluster = Cluster::prepare(size, options);
    cluster.members.iter_mut().for_each(|member| member.program.clone_from(&etcd_program));
    cluster.members.iter_mut().for_each(Member::spawn);
    cluster.members.iter_mut().for_each(Member::wait_until_ready);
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
    let asked = json!({ "revision": revision }).to_string();
    let mut stream = TcpStream::connect(member.peer).ok()?;
    write!(
        stream,
        "GET /members/hashkv HTTP/1.1\r\nHost: peer\r\nX-Etcd-Cluster-ID: {cluster:x}\r\n\
         Connection: close\r\nContent-Length: {}\r\n\r\n{asked}",
        asked.len()
    )
    .ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let body = answer.strip_prefix("HTTP/1.1 200 OK")?.split_once("\r\n\r\n")?.1;
    let told: Value = serde_json::from_str(body.trim()).ok()?;
    Some((told["hash"].clone(), told["compact_revision"].clone()))
}

/// Asserts that all members have the same history up to a revision that was just reached.
fn assert_equal_hashes(cluster: &Cluster) {
    let header = Api::new(cluster.members[0].client).status().expect("it serves").header;
    let header = header.expect("a header");
    let mut hashes = Vec::new();
    wait_for("hashes of all members", || {
        let told = cluster.members.iter();
        let told = told.map(|member| hash_of(member, header.cluster_id, header.revision));
        hashes = told.collect::<Option<Vec<_>>>().unwrap_or_default();
        !hashes.is_empty()
    });
    assert!(hashes.windows(2).all(|two| two[0] == two[1]), "{hashes:?} at {}", header.revision);
}

/// Renews leases through every member, and notes whether one is ever lost.
struct Leases {
    is_over: Arc<AtomicBool>,
    /// How often each member renewed a lease, and what it said of lost ones.
    renewing: Vec<JoinHandle<(usize, Vec<String>)>>,
}

impl Leases {
    fn keep(addrs: &[SocketAddr]) -> Self {
        let api = Api::new(addrs[0]);
        let leases = TTLS.map(|ttl| (api.grant(ttl).expect("a lease"), ttl));
        let is_over = Arc::new(AtomicBool::new(false));
        let renew = |addr: &SocketAddr| {
            let (over, addr) = (Arc::clone(&is_over), *addr);
            // A member that is no longer there may take long to say nothing.
            std::thread::spawn(move || renew(addr, &leases, &over))
        };
        let renewing = addrs.iter().map(renew).collect();
        Self { is_over, renewing }
    }

    /// Returns what was lost.
    fn end(self) -> Vec<String> {
        self.is_over.store(true, Ordering::Relaxed);
        let ended = self.renewing.into_iter().map(|one| one.join().expect("it renews"));
        let (renewed, lost): (Vec<usize>, Vec<Vec<String>>) = ended.unzip();
        assert!(renewed.iter().all(|count| *count > 0), "each member renews: {renewed:?}");
        lost.concat()
    }
}

fn renew(addr: SocketAddr, leases: &[(i64, i64)], is_over: &AtomicBool) -> (usize, Vec<String>) {
    let (api, mut renewed, mut lost) = (Api::new(addr), 0, Vec::new());
    while !is_over.load(Ordering::Relaxed) {
        for (id, ttl) in leases {
            match api.renew(*id) {
                Ok(left) if left == *ttl => renewed += 1,
                Ok(left) => lost.push(format!("{addr}: {left} s are left of {ttl}")),
                Err(_) => {}
            }
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    (renewed, lost)
}

#[test]
fn learner_follows_etcd_across_restart() {
    let (mut cluster, ctl) = start_etcds(1);
    let addrs = [cluster.members[0].client];
    let load = Load::start(&addrs, 8, Duration::from_millis(4));
    std::thread::sleep(Duration::from_secs(1));
    let mut learner = joiner(&cluster, 1, &program());
    let url = format!("--peer-urls=http://{}", learner.peer);
    ctl.run(&["member", "add", &learner.name, &url, "--learner"]);
    learner.join(&cluster.members);
    learner.start();
    cluster.members.push(learner);
    assert_equal_hashes(&cluster);
    cluster.members[1].kill();
    std::thread::sleep(Duration::from_secs(1));
    cluster.members[1].start();
    assert_equal_hashes(&cluster);
    let revision = Api::new(addrs[0]).status().expect("it serves").header.expect("one").revision;
    ctl.run(&["compact", &(revision / 2).to_string()]);
    assert_equal_hashes(&cluster);
    let listed = ctl.run(&["member", "list"]);
    assert!(listed.contains("started, m1,"), "{listed}");
    assert!(load.stop().len() > 100, "clients wrote meanwhile");
}

/// The log begins with entries of etcd, and does not say by which rules they were applied.
#[test]
fn member_that_joins_after_last_etcd_has_same_state() {
    let (mut cluster, ctl) = start_etcds(1);
    ctl.run(&["put", "before", "1"]);
    for number in [1, 2] {
        let new = joiner(&cluster, number, &program());
        let new = admit(&ctl.at(cluster.endpoints()), &cluster, new);
        cluster.members.push(new);
        if number == 1 {
            let old = cluster.members.remove(0);
            dismiss(&ctl.at(cluster.endpoints()), old);
        }
    }
    let ctl = ctl.at(cluster.endpoints());
    // Members compare their states each second.
    for _ in 0..8 {
        ctl.run(&["put", "after", "2"]);
        std::thread::sleep(Duration::from_millis(500));
    }
    assert_eq!(ctl.run(&["alarm", "list"]), "");
    assert_equal_hashes(&cluster);
    let is_repaired = |member: &Member| member.log().contains("corrupt");
    assert!(!cluster.members.iter().any(is_repaired), "no member is taken for corrupt");
}

/// Members show each other certificates, and etcd compares their hashes, as many installations do.
#[test]
fn mixed_cluster_works_with_tls_and_hash_checks() {
    let pki = Pki::new();
    let checks =
        ["--feature-gates=InitialCorruptCheck=true", "--corrupt-check-time=1s"].map(str::to_owned);
    let options = Options { flags: [&pki.flags()[..], &checks].concat() };
    let (mut cluster, ctl) = start_etcds_with(1, &options);
    let ctl = ctl.with(shown(&pki.authority.cert(), &pki.client));
    for number in [1, 2] {
        let new = joiner(&cluster, number, &program());
        let new = admit(&ctl.at(cluster.endpoints()), &cluster, new);
        cluster.members.push(new);
    }
    let ctl = ctl.at(cluster.endpoints());
    for leader in [0, 1, 2, 0] {
        if !leads(&ctl, &cluster.members[leader]) {
            ctl.run(&["move-leader", &id_of(&ctl, &cluster.members[leader])]);
        }
        for member in &cluster.members {
            ctl.at(member.url()).run(&["put", "leader", &leader.to_string()]);
        }
        // Members compare their states each second.
        std::thread::sleep(Duration::from_secs(2));
    }
    let revision = ctl.json(&["get", "leader"])["header"]["revision"].to_string();
    let told = ctl.json(&["endpoint", "hashkv", "--rev", &revision]);
    let told_hashes = told.as_array().expect("a list").iter().map(|one| &one["HashKV"]["hash"]);
    let hashes: Vec<&Value> = told_hashes.collect();
    assert_eq!(hashes.len(), 3, "{told}");
    assert!(hashes.iter().all(|hash| hash.is_u64() && *hash == hashes[0]), "{told}");
    assert_eq!(ctl.run(&["alarm", "list"]), "");
    assert!(
        !cluster.members.iter().any(|member| member.log().contains("rejected connection on peer"))
    );
}

fn leads(ctl: &Ctl, member: &Member) -> bool {
    let told = ctl.at(member.url()).json(&["endpoint", "status"]);
    let status = &told[0]["Status"];
    status["leader"] == status["header"]["member_id"]
}

/// The others tell it, whichever program they run.
#[test]
fn member_removed_while_down_exits_after_restart() {
    for etcds in [1, 2] {
        let (mut cluster, ctl) = start_etcds(etcds);
        for number in etcds..3 {
            let new = joiner(&cluster, number, &program());
            let new = admit(&ctl.at(cluster.endpoints()), &cluster, new);
            cluster.members.push(new);
        }
        let mut lone = cluster.members.remove(if etcds == 1 { 0 } else { 2 });
        let id = id_of(&ctl.at(cluster.endpoints()), &lone);
        lone.kill();
        change(&ctl.at(cluster.endpoints()), &["member", "remove", &id]);
        lone.spawn();
        wait_for("the removed member to end", || lone.has_ended());
        assert!(lone.log().contains("removed from the cluster"), "it says why");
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
    let leases = Leases::keep(&addrs);
    for new in joiners {
        let ctl = ctl.at(cluster.endpoints());
        let new = admit(&ctl, &cluster, new);
        cluster.members.push(new);
        assert_equal_hashes(&cluster);
        if !is_quick() {
            let any = RandomState::new().hash_one(()) as usize % cluster.members.len();
            for victim in [leader_of(&cluster), any] {
                cluster.members[victim].kill();
                cluster.members[victim].start();
            }
        }
        if leader_of(&cluster) == 0 {
            let successor = cluster.members.last().expect("the new member");
            let at_leader = ctl.at(cluster.members[0].url());
            at_leader.run(&["move-leader", &id_of(&at_leader, successor)]);
        }
        let old = cluster.members.remove(0);
        dismiss(&ctl.at(cluster.endpoints()), old);
        assert_equal_hashes(&cluster);
    }
    assert_eq!(leases.end(), Vec::<String>::new());
    let taken = locks.stop();
    let recorder = load.recorder.clone();
    let gaps = recorder.gaps();
    load.stop();
    let api = Api::new(cluster.members[0].client);
    let revision = api.range_all(false).expect("a read").header.expect("a header").revision;
    let changes = api.changes_until(revision).expect("the history can be watched");
    locks::record_calls(&recorder, &changes);
    let operations = recorder.snapshot();
    assert_eq!(history::find_faults(&operations, &changes), Vec::<String>::new());
    let moves = watchers.end(&changes);
    history::check_order(&operations, &changes);
    let acknowledged = operations.iter().filter(|one| one.call.revision().is_some()).count();
    println!(
        "{acknowledged} answers, {taken} locks, {moves} watches that went on at another member, \
         longest gaps {gaps:?}"
    );
    assert!(taken > 20, "too few locks to prove anything: {taken}");
    assert!(acknowledged > 200, "too few answers to prove anything: {acknowledged}");
    let long = gaps.iter().filter(|gap| **gap > 2 * ELECTION_TIMEOUT).count();
    // Beside many other tests, a gap says little about the servers.
    assert!(is_quick() || long <= 1, "more than one split vote is no accident: {gaps:?}");
}
