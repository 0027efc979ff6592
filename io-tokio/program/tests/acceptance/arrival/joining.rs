//! `--join` changes nothing that works in a cluster that has run without it, and `cluster status`
//! serves such a cluster, too.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::members::change;
use crate::support::ctl::Ctl;
use crate::support::machines::Machines;
use crate::support::offline::{ctl, ctl_all};
use crate::support::{
    Cluster, ELECTION_TIMEOUT, Member, assert_eventually, free_addr, let_pass, require_quorate,
    wait_for, wait_for_some,
};

fn status(member: &Member) -> Value {
    let printed = wait_for_some("a status", || ctl(&member.url(), "cluster status -w json").ok());
    serde_json::from_str(&printed).unwrap()
}

/// One field of each member, in the order of their names.
fn column(member: &Member, field: &str) -> Value {
    status(member)["members"].as_array().unwrap().iter().map(|it| it[field].clone()).collect()
}

fn turn_join_on(cluster: &mut Cluster) {
    let urls: Vec<String> = cluster.members.iter().map(Member::peer_url).collect();
    for member in &mut cluster.members {
        member.replace_flag("join", &urls.join(","));
        member.stop();
        member.start();
    }
}

fn wait_for_size(member: &Member, voters: usize) {
    assert_eventually(&json!([voters, voters, true]), || {
        let status = status(member);
        json!([status["voters"], status["votersWanted"], status["isSettled"]])
    });
}

#[test]
fn status_shows_conditions_without_join() {
    require_quorate();
    let mut cluster = Cluster::start(3);
    assert_eventually(&json!(["healthy", "healthy", "healthy"]), || {
        column(&cluster.members[1], "condition")
    });
    cluster.members[2].kill();
    wait_for("a silent member", || {
        let conditions = column(&cluster.members[1], "condition");
        conditions[0] == "healthy" && conditions[2].as_str().unwrap().starts_with("silent: ")
    });
}

#[test]
fn status_without_the_secret_says_what_is_missing() {
    let mut machines = Machines::new(1, 1, &[]);
    machines.start(&[0]);
    let mut command = std::process::Command::new(crate::support::program());
    command.args(["ctl", "--endpoints", &machines[0].client.to_string(), "cluster", "status"]);
    let error = crate::support::offline::outcome(&mut command).unwrap_err();
    assert!(error.contains("if that port has TLS, set --secret-file"), "{error}");
}

#[test]
fn outdated_advertised_url_of_a_leader_is_not_followed() {
    require_quorate();
    let mut cluster = Cluster::start(3);
    turn_join_on(&mut cluster);
    wait_for_size(&cluster.members[0], 3);
    let urls = column(&cluster.members[0], "peerURLs");
    let outdated: SocketAddr = free_addr();
    cluster.members[0].replace_flag("initial-advertise-peer-urls", &format!("http://{outdated}"));
    cluster.members[0].restart();
    let id = column(&cluster.members[1], "id")[0].as_str().unwrap().to_owned();
    wait_for("the leader's advice", || {
        _ = ctl(&cluster.endpoints(), &format!("move-leader {id}"));
        status(&cluster.members[1])["next"].to_string().contains("once a member has reached it")
    });
    let_pass(3 * ELECTION_TIMEOUT);
    assert_eq!(column(&cluster.members[1], "peerURLs"), urls);
    ctl_all(&cluster.endpoints(), &["put key value"]);
}

/// The steps are those of Kubespray: it adds a member and starts it, or removes one and stops it.
#[test]
#[release_tier(covered_by = "core/src/cluster/autopilot/tests.rs")]
fn tool_that_manages_members_gets_the_size_that_it_asks_for() {
    require_quorate();
    let mut cluster = Cluster::start(3);
    turn_join_on(&mut cluster);
    wait_for_size(&cluster.members[0], 3);
    let tool = Ctl::newest(&cluster);
    for number in [3, 4] {
        let mut new = cluster.prepare_joiner(number);
        change(&tool, &["member", "add", &new.name, &format!("--peer-urls={}", new.peer_url())]);
        new.join(&cluster.members);
        new.replace_flag("join", cluster.members[0].flag("join").unwrap());
        new.start();
        cluster.members.push(new);
        wait_for_size(&cluster.members[0], number + 1);
    }
    let_pass(10 * ELECTION_TIMEOUT);
    wait_for_size(&cluster.members[0], 5);
    for (number, left) in [(4, 4), (3, 3)] {
        let id = column(&cluster.members[0], "id")[number].as_str().unwrap().to_owned();
        change(&tool, &["member", "remove", &id]);
        cluster.members[number].wait_for_exit();
        assert!(cluster.members[number].log().contains("so it stays out"));
        wait_for_size(&cluster.members[0], left);
    }
    assert_eq!(column(&cluster.members[0], "name"), json!(["m0", "m1", "m2"]));
}
