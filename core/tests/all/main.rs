//! The core's tests, as one program, because linking many would take longer than running them.
//!
//! Whole members run in [`quorate_core::in_memory`]. `scripted` has a state whose replica is the
//! test, and `raft_net` has replicas whose states are the test.
#![allow(clippy::unwrap_used)]

mod append_batches;
mod concurrency_property;
mod concurrency_scripts;
mod etcd_entries;
mod failing_members;
mod failover;
mod in_memory;
mod lease_property;
mod lease_scripts;
mod member_outputs;
mod mvcc_chunks;
mod mvcc_examples;
mod mvcc_model;
mod mvcc_snapshot;
mod overdue_leases;
mod procedure_steps;
mod raft_divergence;
mod raft_edges;
mod raft_lost_data;
mod raft_net;
mod raft_scripts;
mod raft_walk;
mod rng;
mod scripted;
mod state_cluster;
mod state_completeness;
mod state_machine;
mod timing;
mod transcript;
mod txn_requests;
mod watch_catch_up;
mod watch_history;
mod watch_history_reads;
mod watch_property;
mod watch_scripts;
mod write_answers;
