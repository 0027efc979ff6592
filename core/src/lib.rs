//! Quorate's pure core: all server behaviour, without I/O.
//!
//! ```
//! use quorate_core::member::{Config, Replica, ReplicaOutput};
//! use quorate_core::{Machine, config::Peer, ids::MemberId, storage::LogContents, time::Time};
//!
//! let id = MemberId(1);
//! let peer = Peer { id, name: "m1".into(), peer_urls: vec!["http://m1:2380".into()] };
//! let mut config = Config::default();
//! (config.member, config.bootstrap) = (id, vec![peer]);
//! config.boot = 1_800_000_000_000; // The wall clock, in milliseconds.
//! let mut replica = Replica::open(&config, Default::default(), LogContents::default(), Time(0))?;
//!
//! // The replica writes nothing itself: it asks its shell to persist the cluster's first entry.
//! let mut outputs = std::iter::from_fn(|| replica.poll_output());
//! assert!(outputs.any(|it| matches!(it, ReplicaOutput::Persist(log) if log.entries.len() == 1)));
//! # Ok::<(), quorate_core::error::StorageFault>(())
//! ```
//!
//! The core is two deterministic state machines ([`Machine`]). A shell feeds them inputs and the
//! time, and executes their outputs; [`member`] has all of these. The production shell does so with
//! sockets and disks, the simulator with a seeded faulty world. [`in_memory::Shell`] is the minimal
//! shell, and `examples/minimal_shell.rs` runs three of them. To run a member in your program, use
//! the crate `quorate` instead.
//!
//! ```text
//!             clients                                  peers
//!                |  Request, Read                        |  raftpb::Message
//!                v                                       v
//!   +------- State --------+   Propose, Barrier   +--- Replica ---+
//!   | requests  in flight  | -------------------> | raft/         |
//!   | apply  one entry     | <------------------- |  consensus    |
//!   | mvcc txn lease ...   |  Committed, Barrier- |  over bytes   |
//!   | watch  event fan-out |  Reached, Role       |               |
//!   +----------------------+                      +---------------+
//!        |  Store                                       |  Persist
//!        v                                              v
//!      store                                           log
//! ```
//!
//! [`Replica`](member::Replica) handles entries as bytes and never touches the store;
//! [`State`](member::State) applies them and never touches the log. So a slow disk or a slow apply
//! never delays heartbeats, elections or stepping down.
//!
//! # Writing a shell
//!
//! [`Stage`](stage::Stage) names the stages of a request in order. Read [`member`] and the source
//! of [`in_memory::Shell`] next, then what your shell needs:
//!
//! | To | Use |
//! |---|---|
//! | open a member | [`config`], [`storage`], [`ids`], [`time`], [`error`] |
//! | carry messages between members | [`peer`], [`address_book`] |
//! | serve reads | [`view`], [`txn`], [`mvcc`], [`history`] |
//! | identify users | [`auth`] |
//! | serve locks and elections | [`concurrency`] |
//! | found or join a cluster, and detect lost data | [`start`] |
//! | let a cluster manage its own members | [`autopilot`] |
//! | share a disk that may fill up, and memory | [`disk_budget`], [`memory_budget`] |
//!
//! Modules that are hidden from this documentation are internals of Quorate's own shells and tests.
//! `ARCHITECTURE.md` describes the layers of all modules.
#![no_std]
#![deny(clippy::float_arithmetic)]
#![cfg_attr(not(feature = "internal"), allow(dead_code, unreachable_pub))]

extern crate alloc;

/// Whether this planted bug is compiled in and enabled: see [`planted`](mod@planted).
#[cfg(planted)]
#[doc(hidden)]
#[macro_export]
macro_rules! planted {
    ($name:literal) => {
        $crate::planted::is_chosen(const { $crate::planted::number($name) })
    };
}

/// Whether this planted bug is compiled in and enabled: never in this build.
#[cfg(not(planted))]
#[doc(hidden)]
#[macro_export]
macro_rules! planted {
    ($name:literal) => {
        false
    };
}

/// Counts that this place was reached: see [`probes`].
#[cfg(probes)]
#[doc(hidden)]
#[macro_export]
macro_rules! probe {
    ($name:literal) => {
        $crate::probes::hit(const { $crate::probes::place($name) })
    };
}

/// Does nothing in this build, but checks that the name exists.
#[cfg(not(probes))]
#[doc(hidden)]
#[macro_export]
macro_rules! probe {
    ($name:literal) => {
        const { _ = $crate::probes::place($name) }
    };
}

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_root::*;

pub mod auth;
#[doc(hidden)]
pub mod backup;
#[doc(hidden)]
pub mod canonical;
pub mod concurrency;
pub mod in_memory;
#[doc(hidden)]
pub mod lease;
pub mod member;
#[doc(hidden)]
pub mod membership;
pub mod mvcc;
#[doc(hidden)]
pub mod recording;
#[cfg(feature = "internal")]
pub mod redirects;
#[doc(hidden)]
pub mod released;
#[doc(hidden)]
pub mod renamed;
#[doc(hidden)]
pub mod schema;
pub mod txn;
#[cfg(feature = "internal")]
pub mod usage;
#[doc(hidden)]
pub mod watch;

mod alarm;
mod apply;
mod raft;
mod replica;
mod requests;
mod state;
mod upkeep;

// These four folders only group files. The path of each module in them is directly below the crate.
mod budgets;
mod cluster;
mod testing;
mod types;

#[doc(inline)]
pub use budgets::disk_budget;
#[doc(inline)]
pub use budgets::memory_budget;
#[doc(inline)]
pub use cluster::address_book;
#[doc(inline)]
pub use cluster::autopilot;
use cluster::evidence;
use cluster::identity;
#[cfg(feature = "internal")]
#[doc(inline)]
pub use cluster::lifecycle;
#[cfg(feature = "internal")]
#[doc(inline)]
pub use cluster::recovery;
#[doc(inline)]
pub use cluster::start;
#[cfg(planted)]
#[doc(hidden)]
pub use testing::mutants;
#[cfg(planted)]
#[doc(hidden)]
pub use testing::planted;
#[doc(hidden)]
pub use testing::probes;
#[doc(hidden)]
pub use testing::tight_limits;
#[doc(inline)]
pub use types::config;
#[doc(inline)]
pub use types::counters;
#[doc(inline)]
pub use types::error;
#[doc(inline)]
pub use types::history;
#[doc(inline)]
pub use types::ids;
#[doc(inline)]
pub use types::input;
use types::invariants;
use types::lease_ids;
#[doc(inline)]
pub use types::limits;
#[doc(inline)]
pub use types::machine;
#[doc(inline)]
pub use types::output;
#[doc(inline)]
pub use types::peer;
#[doc(hidden)]
pub use types::rng;
#[doc(inline)]
pub use types::stage;
#[doc(inline)]
pub use types::storage;
#[doc(inline)]
pub use types::time;
#[doc(inline)]
pub use types::view;

#[cfg(feature = "internal")]
#[doc(hidden)]
pub use apply::etcd_log;
pub use apply::{can_refill, check_known, has_other_voters, rows_awaiting_snapshot};
pub use input::{Memory, Request, Role};
pub use machine::Machine;
pub use output::Response;
#[doc(hidden)]
#[allow(deprecated)]
pub use released::{
    ApplyRules, Config, Replica, ReplicaInput, ReplicaOutput, State, StateInput, StateOutput,
    apply_rules,
};
pub use upkeep::announce::CLUSTER_VERSION;
pub use view::View;
