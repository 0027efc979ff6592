//! The `etcd-client` crate.
//!
//! The crate needs `protoc` to build. So the test program is its own Cargo workspace in
//! `tests/acceptance/etcd_client/`, built only if `protoc` is on PATH.

use std::process::Command;

use crate::support::Cluster;
use crate::support::round::{assert_steps, rust_client};

fn assert_round(size: usize, steps: &[&str]) {
    let client = rust_client();
    assert_steps(Command::new(client), &mut Cluster::start(size), steps);
}

#[test]
fn basic_calls_work() {
    let steps = ["puts_and_gets", "transactions", "watches", "leases", "deletes_and_compaction"];
    assert_round(1, &steps);
}

#[test]
fn locks_and_elections_work() {
    assert_round(1, &["locks", "elections"]);
}

#[test]
#[release_tier(covered_by = "go_client::watch_survives_death_of_its_member")]
fn watch_survives_death_of_its_member() {
    assert_round(3, &["a_watch_outlives_its_member"]);
}
