//! The client `etcd3` for Node.js.
//!
//! To install it from `tests/acceptance/node/package-lock.json`, run in the workspace's folder:
//!
//! ```text
//! mkdir -p target/accept-node
//! cp io-tokio/program/tests/acceptance/node/package*.json target/accept-node/
//! npm ci --prefix target/accept-node --ignore-scripts
//! ```

use crate::support::Cluster;
use crate::support::round::{assert_steps, node_client};

fn assert_round(size: usize, steps: &[&str]) {
    let program = node_client();
    assert_steps(program, &mut Cluster::start(size), steps);
}

#[test]
#[release_tier(covered_by = "node_client::locks_elections_and_stm_work")]
fn basic_calls_work() {
    assert_round(1, &["keys", "transactions", "watches", "leases"]);
}

#[test]
fn locks_elections_and_stm_work() {
    assert_round(1, &["locks", "elections", "transactional_memory"]);
}

#[test]
#[release_tier(covered_by = "go_client::watch_survives_death_of_its_member")]
fn watch_survives_death_of_its_member() {
    assert_round(3, &["a_watch_outlives_its_member"]);
}
