//! The log and the store on real disks, and on a simulated one that loses data and fails.
#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

#[macro_use]
extern crate quorate_test_harness;

mod crash;
mod driver;
mod recovery;
#[allow(dead_code, reason = "the acceptance tests use the rest")]
#[path = "../acceptance/support/wait.rs"]
mod wait;

use quorate_test_harness::DEADLINE;
use quorate_test_support::faulty_fs;

fn main() {
    match std::env::var(crash::cycles::LIFE_ENV) {
        Ok(life) => crash::cycles::run_process_under_test(&life),
        Err(_) => quorate_test_harness::run(),
    }
}
