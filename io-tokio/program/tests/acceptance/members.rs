//! Membership changes with etcdctl, under load, while members die.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;

use crate::support::api::{Api, leader_of};
use crate::support::ctl::Ctl;
use crate::support::load::Load;
use crate::support::{
    Cluster, ELECTION_TIMEOUT, Member, Options, history, is_quick, require_quorate, wait_for,
};

/// Time for which a change may be refused: a new cluster does not count as healthy at once, and a
/// learner has to catch up.
const CHANGE_MAX: Duration = Duration::from_secs(30);
/// Time in which a removed member must stop.
pub(crate) const END_MAX: Duration = Duration::from_secs(10);

/// Repeats a change until it is accepted.
pub(crate) fn change(ctl: &Ctl, args: &[&str]) {
    wait_for(&format!("{args:?}"), || ctl.output(args).status.success());
}

fn members(ctl: &Ctl) -> Vec<Value> {
    ctl.json(&["member", "list"])["members"].as_array().expect("a list").clone()
}

/// ID of the member with this peer address, in etcdctl's format.
pub(crate) fn id_of(ctl: &Ctl, member: &Member) -> String {
    let url = member.peer_url();
    let has_url = |one: &&Value| one["peerURLs"].as_array().is_some_and(|urls| urls[0] == *url);
    let found = members(ctl).iter().find(has_url).map(|one| one["ID"].clone());
    let id = found.expect("a member of that URL");
    format!("{:x}", id.as_u64().expect("ids are numbers"))
}

/// Adds a member as a learner, starts it, and promotes it.
pub(crate) fn admit(ctl: &Ctl, cluster: &Cluster, mut new: Member) -> Member {
    let url = format!("--peer-urls={}", new.peer_url());
    change(ctl, &["member", "add", &new.name, &url, "--learner"]);
    new.join(&cluster.members);
    new.start();
    change(ctl, &["member", "promote", &id_of(ctl, &new)]);
    new
}

/// Removes a member, and waits until its process has ended. An answer may be lost with the member
/// that was asked; then the list tells.
pub(crate) fn dismiss(ctl: &Ctl, mut old: Member) {
    let id = id_of(ctl, &old);
    wait_for("the removal", || {
        let said = ctl.output(&["member", "remove", &id]);
        said.status.success() || String::from_utf8_lossy(&said.stderr).contains("member not found")
    });
    wait_for("the removed member to end", || old.has_ended());
}

#[test]
fn learner_joins_and_becomes_voter() {
    let mut cluster = Cluster::start(1);
    let ctl = Ctl::find(&cluster);
    ctl.run(&["put", "before", "1"]);
    let mut new = cluster.prepare_joiner(1);
    let url = format!("--peer-urls=http://{}", new.peer);
    let added = ctl.run(&["member", "add", "m1", &url, "--learner"]);
    assert!(
        added.contains("added to cluster") && added.contains("ETCD_INITIAL_CLUSTER="),
        "{added}"
    );
    new.join(&cluster.members);
    new.start();
    let at_new = ctl.at(new.url());
    let refused = at_new.fail(&["put", "k", "v"]);
    assert!(refused.contains("rpc not supported for learner"), "{refused}");
    let local = at_new.run(&["get", "before", "--consistency=s", "--print-value-only"]);
    assert_eq!(local, "1\n");
    change(&ctl, &["member", "promote", &id_of(&ctl, &new)]);
    at_new.run(&["put", "after", "2"]);
    assert_eq!(ctl.run(&["get", "after", "--print-value-only"]), "2\n");
    let listed = members(&ctl);
    assert_eq!(listed.len(), 2);
    assert!(listed.iter().all(|one| one.get("isLearner").is_none() && one["name"] != ""));
    cluster.members.push(new);
}

#[test]
fn invalid_changes_are_refused_with_etcds_errors() {
    let cluster = Cluster::start(1);
    let ctl = Ctl::find(&cluster);
    let own = id_of(&ctl, &cluster.members[0]);
    let taken = format!("--peer-urls=http://{}", cluster.members[0].peer);
    let cases: [(&[&str], &str); 5] = [
        (&["member", "remove", "123"], "etcdserver: member not found"),
        (&["member", "promote", "123"], "etcdserver: member not found"),
        (&["member", "promote", &own], "etcdserver: can only promote a learner member"),
        (&["member", "add", "x", &taken], "etcdserver: Peer URLs already exists"),
        (
            &["member", "remove", &own],
            "etcdserver: re-configuration failed due to not enough started members",
        ),
    ];
    for (args, words) in cases {
        let said = ctl.fail(args);
        assert!(said.contains(words), "{args:?}: {said}");
    }
    ctl.run(&["member", "add", "l", "--peer-urls=http://127.0.0.1:1", "--learner"]);
    let said = ctl.fail(&["member", "add", "m", "--peer-urls=http://127.0.0.1:2", "--learner"]);
    assert!(said.contains("etcdserver: too many learner members in cluster"), "{said}");
    let learner = members(&ctl).iter().find(|one| one["isLearner"] == true).cloned();
    let learner = format!("{:x}", learner.expect("the learner")["ID"].as_u64().expect("a number"));
    let moved = "--peer-urls=http://127.0.0.1:3";
    ctl.run(&["member", "update", &learner, moved]);
    assert!(members(&ctl).iter().any(|one| one["peerURLs"][0] == "http://127.0.0.1:3"));
    ctl.run(&["member", "remove", &learner]);
    assert_eq!(members(&ctl).len(), 1);
}

#[test]
fn leadership_moves_and_removed_leaders_exit() {
    let mut cluster = Cluster::start(3);
    let ctl = Ctl::find(&cluster);
    let leader = leader_of(&cluster);
    let next = (leader + 1) % 3;
    let target = id_of(&ctl, &cluster.members[next]);
    let said = ctl.at(cluster.members[next].url()).fail(&["move-leader", &target]);
    assert!(said.contains("no leader endpoint"), "{said}");
    ctl.run(&["move-leader", &target]);
    assert_eq!(leader_of(&cluster), next);
    let old = cluster.members.remove(next);
    let rest = ctl.at(cluster.endpoints());
    dismiss(&rest, old);
    rest.run(&["put", "still", "here"]);
    assert_eq!(members(&rest).len(), 2);
}

#[test]
fn member_removed_while_down_exits_after_restart() {
    let mut cluster = Cluster::start(3);
    let ctl = Ctl::find(&cluster);
    let mut away = cluster.members.remove((leader_of(&cluster) + 1) % 3);
    let id = id_of(&ctl, &away);
    away.kill();
    let rest = ctl.at(cluster.endpoints());
    change(&rest, &["member", "remove", &id]);
    away.spawn();
    wait_for("the removed member to end", || away.has_ended());
    let words = "the member has been permanently removed from the cluster";
    assert!(away.log().contains(words), "it says why");
}

/// A removed member runs for a while, because its vote may be needed, but its clients must leave.
#[test]
fn clients_of_removed_member_are_refused_at_once() {
    let mut cluster = Cluster::start(3);
    let ctl = Ctl::find(&cluster);
    let mut old = cluster.members.remove((leader_of(&cluster) + 1) % 3);
    let (writer, watcher) = (Api::new(old.client), Api::new(old.client));
    writer.put("k", vec![1]).expect("it is a member yet");
    let watching = std::thread::spawn(move || watcher.changes_until(i64::MAX));
    let id = id_of(&ctl, &old);
    change(&ctl.at(cluster.endpoints()), &["member", "remove", &id]);
    let removed = Instant::now();
    wait_for("a refusal", || writer.put("k", vec![2]).is_err());
    wait_for("the watch to end", || watching.is_finished());
    assert!(removed.elapsed() < 2 * ELECTION_TIMEOUT, "after {:?}", removed.elapsed());
    assert!(TcpStream::connect(old.client).is_err(), "nobody new is served");
    assert!(!old.has_ended(), "its vote may still be needed");
}

/// The others apply a removal before the removed member's slow disk has it.
#[test]
fn member_responds_to_its_own_removal() {
    for is_leader in [false, true] {
        let mut cluster = Cluster::prepare(3, &Options::default());
        for member in &mut cluster.members {
            member.env.push(("QUORATE_FAULT_LOG".into(), "slow:100".into()));
            member.spawn();
        }
        cluster.members.iter_mut().for_each(Member::wait_until_ready);
        let ctl = Ctl::find(&cluster);
        let leader = leader_of(&cluster);
        let own = if is_leader { leader } else { (leader + 1) % 3 };
        let member = &cluster.members[own];
        let (id, ctl) = (id_of(&ctl, member), ctl.at(member.url()));
        wait_for("a healthy cluster", || {
            let said = ctl.output(&["member", "remove", &id]);
            let error = String::from_utf8_lossy(&said.stderr).into_owned();
            assert!(said.status.success() || error.contains("unhealthy cluster"), "{error}");
            said.status.success()
        });
    }
}

#[test]
fn member_that_was_not_added_is_refused_with_reason() {
    let cluster = Cluster::start(1);
    let mut outsider = cluster.prepare_joiner(1);
    outsider.join(&cluster.members);
    outsider.spawn();
    wait_for("the outsider to give up", || outsider.has_ended());
    assert!(outsider.log().contains("member count is unequal"), "it says why");
    assert!(!outsider.data_dir.join("member").join("wal").exists(), "nothing is written");
}

/// Every member is replaced, one by one, while clients write and members are killed.
#[test]
fn every_member_is_replaced_under_load() {
    let rounds = if is_quick() { 1 } else { 2 };
    let mut cluster = Cluster::start_with(3, &Options::default());
    let ctl = Ctl::find(&cluster);
    let mut joiners: Vec<Member> =
        (3..3 + 3 * rounds).map(|number| cluster.prepare_joiner(number)).collect();
    let addrs: Vec<_> =
        cluster.members.iter().chain(&joiners).map(|member| member.client).collect();
    let load = Load::start(&addrs, 8, Duration::from_millis(4));
    std::thread::sleep(Duration::from_secs(1));

    for new in joiners.drain(..) {
        let ctl = ctl.at(cluster.endpoints());
        let new = admit(&ctl, &cluster, new);
        cluster.members.push(new);
        let victim = leader_of(&cluster);
        cluster.members[victim].kill();
        cluster.members[victim].start();
        let ctl = ctl.at(cluster.endpoints());
        let old = cluster.members.remove(0);
        dismiss(&ctl, old);
    }
    std::thread::sleep(Duration::from_secs(1));
    let gaps = load.recorder.gaps();
    let operations = load.stop();

    let api = Api::new(cluster.members[0].client);
    let revision = api.range_all(false).expect("a read").header.expect("a header").revision;
    let changes = api.changes_until(revision).expect("the history can be watched");
    let acknowledged = operations.iter().filter(|one| one.call.revision().is_some()).count();
    println!("{} operations, {acknowledged} answered, longest gaps {gaps:?}", operations.len());
    assert_eq!(history::find_faults(&operations, &changes), Vec::<String>::new());
    history::check_order(&operations, &changes);
    assert!(acknowledged > 500, "too few answers to prove anything: {acknowledged}");
    let long = gaps.iter().filter(|gap| **gap > 2 * ELECTION_TIMEOUT).count();
    assert!(long <= 1, "more than one split vote is no accident: {gaps:?}");
}

/// The log says why leadership moves. While there is no quorum, it repeats which members do not
/// answer.
#[test]
fn log_explains_leader_changes_and_missing_quorum() {
    require_quorate();
    let mut cluster = Cluster::prepare(3, &Options::default());
    for member in &mut cluster.members {
        member.env.push(("QUORATE_LOG_REPEAT_SECONDS".into(), "1".into()));
        member.spawn();
    }
    cluster.members.iter_mut().for_each(Member::wait_until_ready);
    let count = |member: &Member, text: &str| member.log().matches(text).count();
    let logged = |member: &Member, times: usize, text: &str| {
        wait_for(text, || count(member, text) >= times);
    };

    let old = leader_of(&cluster);
    cluster.members[old].signal(Signal::TERM);
    logged(&cluster.members[old], 1, "handed leadership to m");
    assert!(cluster.members[old].log().contains(": this member is shutting down"));
    cluster.members[old].wait_for_exit();

    let leader = leader_of(&cluster);
    let last = 3 - old - leader;
    cluster.members[last].kill();
    let [first, second] = [old.min(last), old.max(last)].map(|number| &cluster.members[number]);
    let both = format!("because m{} and m{} do not answer", old.min(last), old.max(last));
    let urls = format!(
        "\"silent\":\"{}=http://{},{}=http://{}\"",
        first.name, first.peer, second.name, second.peer
    );
    logged(&cluster.members[leader], 3, &format!("no quorum: writes are refused, {both}"));
    logged(&cluster.members[leader], 3, &urls);
    logged(&cluster.members[leader], 1, &format!("the connection to member m{last} broke"));

    cluster.members[last].start();
    let back = "there is a leader again: writes are accepted";
    logged(&cluster.members[leader], 1, back);
    std::thread::sleep(2 * ELECTION_TIMEOUT);
    assert_eq!(count(&cluster.members[leader], back), 1);
}

/// A member is ready only when it can reach the leader.
#[test]
fn first_write_at_restarted_member_reaches_leader() {
    let mut cluster = Cluster::start(3);
    let follower = (leader_of(&cluster) + 1) % 3;
    for number in 0..if is_quick() { 4 } else { 10 } {
        let member = &mut cluster.members[follower];
        member.kill();
        // The other members notice that it is down, and reconnect at increasing intervals.
        std::thread::sleep(Duration::from_millis(1_000));
        member.start();
        let begun = Instant::now();
        let written = Api::new(member.client).put("k", vec![b'v']);
        assert!(written.is_ok(), "restart {number}, after {:?}: {written:?}", begun.elapsed());
    }
}
