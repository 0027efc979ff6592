//! Quorate's pure core: all server behaviour, without I/O.
//!
//! No file, socket, thread, clock or random number is touched here. The core is two deterministic
//! machines ([`Machine`]); a shell feeds them [inputs](input) and executes their [outputs](output).
//! The production shell does so with sockets and disks, the simulator with a seeded faulty world.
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
//! [`Replica`] handles entries as bytes and never touches the store; [`State`] applies them and
//! never touches the log. So a slow disk or a slow apply never delays heartbeats, elections or
//! stepping down.
//!
//! # Reading order
//!
//! [`Stage`](stage::Stage) names the stages of a request in order. Read [`input`] and [`output`]
//! next, then the module of interest:
//!
//! | Module | Owns |
//! |---|---|
//! | [`ids`] [`time`] [`rng`] [`limits`] [`config`] | shared types |
//! | [`error`] [`history`] [`storage`] | more shared types |
//! | [`schema`] | the format of stored rows |
//! | [`start`] | who a member is, and whether its data is its cluster's |
//! | [`address_book`] | who is reached at which URL |
//! | `raft` | consensus over bytes |
//! | `requests` | requests in flight |
//! | `apply` | applying one entry, with one outcome |
//! | [`mvcc`] | keys and their history |
//! | [`txn`] | one transaction |
//! | [`watch`] | watch streams and their events |
//! | [`lease`] | leases |
//! | [`auth`] | users, roles, permissions |
//! | `membership` | members and membership changes |
//! | `alarm` | alarms and the quota |
//! | [`disk_budget`] | free space, and who may write to it |
//! | `upkeep` | proposals the core makes by itself |
//! | [`concurrency`] | lock and election, on top of all that |
//!
//! Modules import the shared types and what the table of `ARCHITECTURE.md` allows; modules of
//! replicated state never import each other.
#![no_std]
#![deny(clippy::float_arithmetic)]

extern crate alloc;

/// Whether this planted bug is compiled in and enabled: see [`planted`](mod@planted).
#[cfg(planted)]
#[macro_export]
macro_rules! planted {
    ($name:literal) => {
        $crate::planted::is_chosen(const { $crate::planted::number($name) })
    };
}

/// Whether this planted bug is compiled in and enabled: never in this build.
#[cfg(not(planted))]
#[macro_export]
macro_rules! planted {
    ($name:literal) => {
        false
    };
}

/// Counts that this place was reached: see [`probes`].
#[cfg(probes)]
#[macro_export]
macro_rules! probe {
    ($name:literal) => {
        $crate::probes::hit(const { $crate::probes::place($name) })
    };
}

/// Does nothing in this build, but checks that the name exists.
#[cfg(not(probes))]
#[macro_export]
macro_rules! probe {
    ($name:literal) => {
        const { _ = $crate::probes::place($name) }
    };
}

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_root::*;

pub mod address_book;
pub mod apply_rules;
pub mod auth;
pub mod canonical;
pub mod concurrency;
pub mod config;
pub mod counters;
pub mod disk_budget;
pub mod error;
pub mod history;
pub mod ids;
pub mod input;
pub mod lease;
pub mod limits;
pub mod machine;
pub mod membership;
pub mod mvcc;
pub mod output;
pub mod peer;
#[cfg(planted)]
pub mod planted;
pub mod probes;
pub mod recording;
pub mod renamed;
pub mod rng;
pub mod schema;
pub mod stage;
pub mod start;
pub mod storage;
pub mod tight_limits;
pub mod time;
pub mod txn;
pub mod view;
pub mod watch;

mod alarm;
mod apply;
mod raft;
mod replica;
mod requests;
mod state;
mod upkeep;

pub use apply::{can_refill, check_known, has_other_voters, rows_awaiting_snapshot};
pub use apply_rules::ApplyRules;
pub use config::Config;
pub use input::{Memory, ReplicaInput, Request, Role, StateInput};
pub use machine::Machine;
pub use output::{ReplicaOutput, Response, StateOutput};
pub use replica::Replica;
pub use state::State;
pub use upkeep::announce::CLUSTER_VERSION;
pub use view::View;
