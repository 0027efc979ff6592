//! Acceptance tests with real processes: users, operators, clients and failures.
//!
//! All parts are one program, so that shared code is built once and the parts run concurrently. To
//! run one part: `cargo test -p quorate --test acceptance kill::`.
#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

#[macro_use]
extern crate quorate_test_harness;

mod addresses;
mod adopt;
mod alone;
mod apiserver;
mod auth;
mod auth_matrix;
mod auth_table;
mod authority;
mod bench;
mod compat;
mod configuration;
mod console;
mod corruption;
mod ctl;
mod deployments;
mod discovery;
mod disk;
mod e2e;
mod etcdctl;
mod examples;
#[path = "../disk/faulty_fs/mod.rs"]
mod faulty_fs;
mod folders;
mod gateway;
mod go_client;
mod guides;
mod harness;
mod http;
mod kill;
mod leases;
mod limits;
mod log;
mod log_lines;
mod lost_disk;
mod maintenance;
mod members;
mod metrics;
mod migration;
mod mistaken_starts;
mod mistakes;
mod mixed;
mod network;
mod node_client;
mod operator;
mod packaging;
mod procedures;
mod proxy;
mod python;
mod range_stream;
mod recording;
mod relay;
mod released;
mod replay;
mod restart;
mod rot;
mod rust_client;
mod secure;
mod snapshot;
mod space;
mod stuck;
mod support;
mod surroundings;
mod tls;
mod tracing;
mod trouble;
mod trust;
mod write_answers;

fn main() {
    quorate_test_harness::run();
}
