//! Acceptance tests with real processes: users, operators, clients and failures.
//!
//! All parts are one program, so that shared code is built once and the parts run concurrently.
//! They are a library of that program, so that cargo does not compile them again after a commit, or
//! after an edit in a tool or an oracle.
#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

#[macro_use]
extern crate quorate_test_harness;

mod admin_commands;
mod adopt;
mod advice;
mod apiserver;
mod arrival;
mod audit;
mod auth;
mod auth_matrix;
mod auth_table;
mod authority_header;
mod backup;
mod bench;
mod bit_rot;
mod compat;
mod configuration;
mod console;
mod corruption;
mod ctl;
mod data_dirs;
mod deployments;
mod dev;
mod discovery;
mod disk_space;
mod e2e;
mod etcd_log_replay;
mod etcdctl;
mod examples;
mod failover;
mod gateway;
mod gateway_command;
mod go_client;
mod guides;
mod harness;
mod http;
mod hung_disk;
mod interrupted_tools;
mod join;
mod kill;
mod lasting_tools;
mod leases;
mod library;
mod limits;
mod linked;
mod locks_and_elections;
mod log_lines;
mod lost_disk;
mod lost_quorum;
mod maintenance;
mod members;
mod metrics;
mod migration;
mod mistaken_starts;
mod mistyped_commands;
mod mixed;
mod network;
mod node_client;
mod operator_mistakes;
mod packaging;
mod panics;
mod peer_addresses;
mod peer_network;
mod process_environment;
mod proxy;
mod python;
mod quota_changes;
mod random_faults;
mod range_stream;
mod recording;
mod registry;
mod released;
mod restart;
mod rust_client;
mod scripted_member;
mod secured_cluster;
mod slow_calls;
mod slow_clients;
mod snapshot;
mod support;
mod tls;
mod tracing;
mod trusted_ca;
mod unfit_members;
mod untrusted_clients;
mod upgrade;
mod usage;
mod usage_commands;
mod wal_interop;
mod write_responses;

use linked::linked;
pub use linked::{CheckedRecording, Linked, run};
use quorate_test_support::faulty_fs;
