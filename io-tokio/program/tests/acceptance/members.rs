//! Membership changes with etcdctl, under load, while members die.

use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;
use tonic::Code;

use crate::support::api::{leader_of, watch_all};
use crate::support::ctl::Ctl;
use crate::support::held::require_test_points;
use crate::support::load::Load;
use crate::support::{
    Cluster, ELECTION_TIMEOUT, Member, Options, is_quick, let_pass, number_from, program,
    require_quorate, wait_for, wait_for_some,
};

/// Repeats a change until it is accepted: a new cluster does not count as healthy at once, and a
/// learner has to catch up.
pub(crate) fn change(ctl: &Ctl, args: &[&str]) {
    wait_for(&format!("{args:?}"), || ctl.output(args).status.success());
}

/// Like `change`. An answer may be lost; then the next attempt is refused with the text `done`.
fn change_once(ctl: &Ctl, args: &[&str], done: &str) {
    wait_for(&format!("{args:?}"), || {
        let output = ctl.output(args);
        output.status.success() || String::from_utf8_lossy(&output.stderr).contains(done)
    });
}

fn members(ctl: &Ctl) -> Vec<Value> {
    wait_for_some("the list of members", || {
        let output = ctl.output(&["member", "list", "-w", "json"]);
        serde_json::from_slice::<Value>(&output.stdout).ok()?["members"].as_array().cloned()
    })
}

/// ID of the member with this peer address, in etcdctl's format. Waits until it is listed.
pub(crate) fn id_of(ctl: &Ctl, member: &Member) -> String {
    let url = member.peer_url();
    let find = || members(ctl).into_iter().find(|one| one["peerURLs"][0] == *url);
    format!("{:x}", wait_for_some(&url, find)["ID"].as_u64().expect("ids are numbers"))
}

/// Adds a member as a learner, and gives it the flags with which it joins.
pub(crate) fn add_learner(ctl: &Ctl, cluster: &Cluster, new: &mut Member) {
    let url = format!("--peer-urls={}", new.peer_url());
    change_once(ctl, &["member", "add", &new.name, &url, "--learner"], "Peer URLs already exists");
    new.join(&cluster.members);
    // A new etcd ends if it asks a member that does not know it yet.
    for member in cluster.members.iter().filter(|it| it.has_process() && new.program != program()) {
        id_of(&ctl.at(member.url()), new);
    }
}

pub(crate) fn promote(ctl: &Ctl, learner: &Member) {
    change_once(
        ctl,
        &["member", "promote", &id_of(ctl, learner)],
        "can only promote a learner member",
    );
}

/// Adds a member as a learner, starts it, and promotes it.
pub(crate) fn admit(ctl: &Ctl, cluster: &Cluster, mut new: Member) -> Member {
    add_learner(ctl, cluster, &mut new);
    new.start();
    promote(ctl, &new);
    new
}

/// Admits a member through the present ones, and appends it to them.
pub(crate) fn grow(ctl: &Ctl, cluster: &mut Cluster, new: Member) {
    let new = admit(&ctl.at(cluster.endpoints()), cluster, new);
    cluster.members.push(new);
}

/// Removes a member from the membership.
pub(crate) fn remove(ctl: &Ctl, old: &Member) {
    change_once(ctl, &["member", "remove", &id_of(ctl, old)], "member not found");
}

/// Removes the member of this number through the others, and waits until its process has ended.
pub(crate) fn dismiss(ctl: &Ctl, cluster: &mut Cluster, number: usize) {
    let mut old = cluster.members.remove(number);
    remove(&ctl.at(cluster.endpoints()), &old);
    old.wait_for_exit();
}

/// Removes the member of this number while it is down. It must end at its next start, and say why.
pub(crate) fn dismiss_while_down(ctl: &Ctl, cluster: &mut Cluster, number: usize) {
    let mut old = cluster.members.remove(number);
    old.kill();
    remove(&ctl.at(cluster.endpoints()), &old);
    old.spawn();
    old.wait_for_exit();
    assert!(old.log().contains("the member has been permanently removed from the cluster"));
}

/// Makes the member of this number the leader.
pub(crate) fn move_leader(ctl: &Ctl, cluster: &Cluster, number: usize) {
    let ctl = ctl.at(cluster.endpoints());
    change(&ctl, &["move-leader", &id_of(&ctl, &cluster.members[number])]);
}

#[test]
fn learner_joins_and_becomes_voter() {
    let cluster = Cluster::start_steady(1, &[]);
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
    promote(&ctl, &new);
    wait_for("its own promotion", || new.api().status().is_ok_and(|it| !it.is_learner));
    at_new.run(&["put", "after", "2"]);
    assert_eq!(ctl.run(&["get", "after", "--print-value-only"]), "2\n");
    let listed = members(&ctl);
    assert_eq!(listed.len(), 2);
    assert!(listed.iter().all(|one| one.get("isLearner").is_none() && one["name"] != ""));
}

#[test]
fn invalid_changes_are_refused_with_etcds_errors() {
    let cluster = Cluster::start_steady(1, &[]);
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
fn leadership_moves_at_the_leaders_request() {
    let cluster = Cluster::start_steady(3, &[]);
    let ctl = Ctl::find(&cluster);
    let next = (leader_of(&cluster) + 1) % 3;
    let target = id_of(&ctl, &cluster.members[next]);
    let said = ctl.at(cluster.members[next].url()).fail(&["move-leader", &target]);
    assert!(said.contains("no leader endpoint"), "{said}");
    ctl.run(&["move-leader", &target]);
    assert_eq!(leader_of(&cluster), next);
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/membership/mod.rs")]
fn removed_leader_exits() {
    let mut cluster = Cluster::start(3);
    let ctl = Ctl::find(&cluster);
    let leader = leader_of(&cluster);
    dismiss(&ctl, &mut cluster, leader);
    cluster.members[0].api().put_until_acked("still", b"here");
    assert_eq!(members(&ctl.at(cluster.members[0].url())).len(), 2);
}

#[test]
fn member_removed_while_down_exits_after_restart() {
    let mut cluster = Cluster::start(3);
    let follower = (leader_of(&cluster) + 1) % 3;
    dismiss_while_down(&Ctl::find(&cluster), &mut cluster, follower);
}

/// A removed member runs for five election timeouts, because its vote may be needed, but its
/// clients must leave. The longest timeout makes that later than the deadline of this test.
#[test]
fn clients_of_removed_member_are_refused_while_it_runs() {
    require_test_points();
    let mut cluster = Cluster::start_with(3, &Options::with_flags(&["--election-timeout=50000"]));
    let mut old = cluster.members.remove((leader_of(&cluster) + 1) % 3);
    let writer = old.api();
    let watcher = old.api();
    writer.put("k", vec![1]).expect("it is a member yet");
    let mut watch = watcher.wait(watch_all(watcher.channel(), 0)).expect("a watch");
    watcher.wait(watch.next()).expect("the watch is created");
    remove(&Ctl::find(&cluster), &old);
    let end = wait_for_some("the watch to end", || watcher.wait(watch.next()).err());
    let refusal = wait_for_some("a refusal", || writer.put("k", vec![2]).err());
    for status in [end, refusal] {
        assert!(status.code() != Code::DeadlineExceeded && !status.message().contains("timed out"));
    }
    wait_for("its port to close", || TcpStream::connect(old.client).is_err());
    assert!(!old.has_ended(), "its vote may still be needed");
}

/// The others apply a removal before the removed member's slow disk has it.
#[test]
fn member_responds_to_its_own_removal() {
    for after_leader in [0, 1] {
        let mut cluster = Cluster::prepare(3, &Options::steady(&[]));
        for member in &mut cluster.members {
            member.env.push(("QUORATE_FAULT_LOG".into(), "slow:100".into()));
        }
        cluster.start_prepared();
        let ctl = Ctl::find(&cluster);
        let member = &cluster.members[(leader_of(&cluster) + after_leader) % 3];
        let id = id_of(&ctl, member);
        let ctl = ctl.at(member.url());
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
    assert!(outsider.fail_to_start().contains("member count is unequal"), "it says why");
    assert!(!outsider.data_dir.join("member").join("wal").exists(), "nothing is written");
}

/// Every member is replaced, one by one, while clients write and members are killed.
/// `QUORATE_ACCEPT_REPLACEMENTS=6` replaces the new ones as well.
#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/membership/mod.rs")]
fn every_member_is_replaced_under_load() {
    let mut cluster = Cluster::start(3);
    let ctl = Ctl::find(&cluster);
    let numbers = (3..).take(number_from("QUORATE_ACCEPT_REPLACEMENTS", 3) as usize);
    let joiners: Vec<Member> = numbers.map(|number| cluster.prepare_joiner(number)).collect();
    let addrs: Vec<_> = cluster.members.iter().chain(&joiners).map(|it| it.client).collect();
    let load = Load::start(&addrs, 8, Duration::from_millis(8));
    load.wait_for_acks(200);
    for new in joiners {
        grow(&ctl, &mut cluster, new);
        let leader = leader_of(&cluster);
        cluster.members[leader].restart();
        dismiss(&ctl, &mut cluster, 0);
        load.wait_for_acks(100);
    }
    load.stop_and_check(&cluster);
}

/// The log says why leadership moves. While there is no quorum, it repeats which members do not
/// answer.
#[test]
fn log_explains_leader_changes_and_missing_quorum() {
    require_quorate();
    let mut cluster = Cluster::prepare(3, &Options::calm(&[]));
    for member in &mut cluster.members {
        member.env.push(("QUORATE_LOG_REPEAT_SECONDS".into(), "1".into()));
    }
    cluster.start_prepared();
    let old = leader_of(&cluster);
    cluster.members[old].hand_over_patiently();
    cluster.members[old].stop();
    cluster.members[old].wait_for_log("handed leadership to m");
    assert!(cluster.members[old].log().contains(": this member is shutting down"));

    let leader = leader_of(&cluster);
    let last = 3 - old - leader;
    cluster.members[last].kill();
    let [first, second] = [old.min(last), old.max(last)].map(|number| &cluster.members[number]);
    let both = format!("because {} and {} do not answer", first.name, second.name);
    let urls = format!("\"silent\":\"{},{}\"", first.initial(), second.initial());
    for text in [format!("no quorum: writes are refused, {both}"), urls] {
        wait_for(&text, || cluster.members[leader].log().matches(&text).count() >= 3);
    }
    cluster.members[leader].wait_for_log(&format!("the connection to member m{last} broke"));

    cluster.members[last].start();
    let back = "there is a leader again: writes are accepted";
    cluster.members[leader].wait_for_log(back);
    let_pass(2 * ELECTION_TIMEOUT);
    // Only another loss of the leader may repeat that line.
    let log = cluster.members[leader].log();
    assert!(log.rsplit(back).skip(1).all(|before| before.contains("writes are refused")), "{log}");
}

/// A member is ready only when it can reach the leader.
#[test]
fn first_write_at_restarted_member_reaches_leader() {
    let mut cluster = Cluster::start_steady(3, &[]);
    let follower = (leader_of(&cluster) + 1) % 3;
    let member = &mut cluster.members[follower];
    for number in 0..number_from("QUORATE_ACCEPT_KILLS", if is_quick() { 2 } else { 4 }) {
        member.kill();
        // The other members reconnect at intervals that grow while it is down.
        let_pass(Duration::from_secs(1));
        member.start();
        let written = member.api().put("k", vec![b'v']);
        assert!(written.is_ok(), "restart {number}: {written:?}");
    }
}
