//! etcd's Go client, with its concurrency package and the layers above its KV API.
//!
//! The test program is a module in `tests/acceptance/go/`, built only if `go` is on PATH.

use std::process::Command;

use crate::support::Cluster;
use crate::support::round::{BURSTS, assert_steps, go_client};

fn assert_round(size: usize, steps: &[&str]) {
    let client = go_client();
    assert_steps(Command::new(client), &mut Cluster::start(size), steps);
}

#[test]
fn basic_calls_work() {
    assert_round(1, &["keys", "transactions", "watches", "leases", "state"]);
}

#[test]
fn concurrency_package_works() {
    assert_round(1, &["mutexes", "elections", "a_lost_session", "transactional_memory"]);
}

#[test]
fn packages_above_the_kv_api_work() {
    let steps = [
        "a_leasing_cache",
        "a_mirror",
        "a_namespace",
        "ordered_reads",
        "the_interface_of_kubernetes",
    ];
    assert_round(1, &steps);
}

#[test]
#[release_tier(covered_by = "proxy::bursts_of_one_client_end_no_stream_of_another")]
fn bursts_of_calls_end_no_stream() {
    assert_round(1, &BURSTS);
}

#[test]
fn watch_survives_death_of_its_member() {
    assert_round(3, &["a_watch_outlives_its_member"]);
}
