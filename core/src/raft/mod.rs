//! Raft consensus over bytes: one member of a cluster that agrees on a log.
//!
//! ```text
//!  Propose, Peer, Persisted, Applied ...          Persist, Send, Committed ...
//!            |                                             ^
//!            v                                             |
//!    message/mod.rs (checks) --> node/   (the raft crate) --> unsynced.rs (what must wait)
//!                              |         |                |
//!                           log.rs confchange/mod.rs election_timeout.rs
//! ```
//!
//! A put on a leader of three: `Propose` waits until the next *drain*, when the caller takes all
//! outputs. All proposals then leave in one append to each follower and one `Persist`. A follower
//! acknowledges the append once its own disk has the entry. When two of the three disks have the
//! entry, it is committed. It is handed out as `Committed` as soon as this member's own disk has it
//! too.
//!
//! In this folder, "the crate" is the `raft` library. A "read barrier" is Raft's ReadIndex. To
//! "cut" the log is to compact it, and to "stand" is to campaign.
//!
//! Invariants
//! - Promises to a peer (votes, acknowledged appends) are on disk before they are sent.
//! - Heartbeats, their answers and pre-votes never wait for a disk.
//! - Committed entries are handed out in order, each once in a run, never before they are durable
//!   here, and not at all if a snapshot contained them.
//! - A read barrier is reached when a quorum has answered a heartbeat sent after it. Which
//!   followers `read_quorum.rs` asks affects only the latency.
//! - Log positions keep the order of `pointers.rs` after every input.
//! - Each batch for the log keeps the rules of `invariants.rs`.
//! - No message of a peer makes the crate panic: `message/mod.rs` refuses it before.
//! - The same inputs give the same outputs: random numbers are derived from keys, and the contents
//!   of hash sets are sorted.
//!
//! Deliberately absent: leader leases (a quorum confirms reads), the meaning of entries other than
//! membership changes, retries of proposals and barriers (`State` asks again), reading the log back
//! from disk (entries that followers may still need stay in memory).
//!
//! See etcd v3.7.1 `etcd-io/raft`, `server/etcdserver/raft.go`

pub(crate) mod append_batches;
pub(crate) mod barrier;
pub(crate) mod confchange;
pub(crate) mod divergence;
pub(crate) mod election_timeout;
pub(crate) mod expiry;
pub(crate) mod failover;
pub(crate) mod fitness;
pub(crate) mod full_disks;
pub(crate) mod hints;
mod invariants;
pub(crate) mod log;
pub(crate) mod lost_data;
pub(crate) mod message;
pub(crate) mod node;
pub(crate) mod opening;
pub(crate) mod own_disk_lag;
pub(crate) mod pointers;
pub(crate) mod priorities;
mod raw_node;
pub(crate) mod read_quorum;
pub(crate) mod silences;
pub(crate) mod unapplied;
pub(crate) mod unsynced;
