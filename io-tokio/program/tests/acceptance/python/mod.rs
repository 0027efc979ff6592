//! Python clients: `etcd3` and `aetcd` over gRPC, `etcd3gw` and Patroni over the JSON gateway.

use crate::support::Cluster;
use crate::support::round::{assert_steps, python_client};

fn assert_round(client: &str, size: usize, steps: &[&str]) {
    let program = python_client(client);
    assert_steps(program, &mut Cluster::start(size), steps);
}

#[test]
fn etcd3_basic_calls_work() {
    let steps = [
        "put_and_get",
        "prefixes",
        "deletes",
        "transactions",
        "watches",
        "a_compacted_watch_is_cancelled",
        "leases",
        "state",
        "locks",
        "elections",
    ];
    assert_round("etcd3", 1, &steps);
}

#[test]
#[release_tier(covered_by = "go_client::watch_survives_death_of_its_member")]
fn etcd3_watch_survives_death_of_its_member() {
    assert_round("etcd3", 3, &["a_watch_outlives_its_member"]);
}

#[test]
fn aetcd_basic_calls_work() {
    let steps = ["keys", "transactions", "watches", "leases", "locks", "elections"];
    assert_round("aetcd", 1, &steps);
}

#[test]
#[release_tier(covered_by = "go_client::watch_survives_death_of_its_member")]
fn aetcd_watch_survives_death_of_its_member() {
    assert_round("aetcd", 3, &["a_watch_outlives_its_member"]);
}

#[test]
fn etcd3gw_basic_calls_work() {
    let steps = ["keys", "transactions", "watches", "leases", "locks", "elections", "state"];
    assert_round("etcd3gw", 1, &steps);
}

#[test]
fn etcd3gw_server_side_locks_and_elections_work() {
    assert_round("etcd3gw", 1, &["server_side_locks", "server_side_elections"]);
}

#[test]
#[release_tier(covered_by = "go_client::watch_survives_death_of_its_member")]
fn etcd3gw_watch_survives_death_of_its_member() {
    assert_round("etcd3gw", 3, &["a_watch_outlives_its_member"]);
}

#[test]
fn patroni_nodes_agree_on_a_leader() {
    let steps = ["one_begins_and_one_leads", "who_leads_hands_over", "who_is_silent_is_replaced"];
    assert_round("patroni", 1, &steps);
}

#[test]
#[release_tier(covered_by = "python::patroni_nodes_agree_on_a_leader")]
fn patroni_leader_stays_while_a_member_is_down() {
    assert_round("patroni", 3, &["who_leads_stays_while_a_member_is_dead"]);
}
