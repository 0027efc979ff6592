//! The simulator: members made of the real core, with a simulated network, disks and clocks, driven
//! by one event queue on one thread.
//!
//! ```text
//!              plan (from a seed, or from a file)
//!                |  faults            | calls
//!                v                    v
//!   network <-> members <-> disks   clients        driver: one event at a time
//!                |                    |
//!                `------ observers ---'            oracles check; a trace hash identifies the run
//! ```
//!
//! Each folder is one subsystem. They are best read in this order:
//!
//! | Folder | Content |
//! |---|---|
//! | `plan/` | everything that a seed decides before the run |
//! | `engine/` | the event queue and its loop |
//! | `members/`, `links/`, `storage/` | hosts with their members, the network, and the disks |
//! | `client/` | the clients and their calls |
//! | `faults/` | what goes wrong |
//! | `operations/`, `join/`, `backup/` | the operator, clusters with `--join`, and the backup |
//! | `observations/`, `checks/` | what oracles see, and the checks that run inside the world |
//! | `recording/`, `toy/` | replays of real members, and stand-ins for tests of the simulator |
//!
//! A "machine" is a simulated host, with a disk and at most one member. Its number is called
//! `node`. A "state machine" is one of the core's, such as a member's replica and its state.
//!
//! Invariants:
//! - the same plan gives the same trace: random numbers are drawn by key, and the queue defines the
//!   order of all events;
//! - a member knows only what its inputs say, and never the simulator's time;
//! - outputs are executed in the given order, and a crash may come between any two of them.
//!
//! Not included: threads, system time, floating point, hash maps.

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_world::*;

mod backup;
mod checks;
pub(crate) mod client;
mod engine;
mod faults;
mod join;
mod links;
mod members;
mod observations;
mod operations;
pub mod plan;
#[doc(hidden)]
pub mod recording;
mod storage;
pub mod toy;

#[doc(inline)]
pub use backup::bucket;
#[doc(hidden)]
pub use backup::restores;
#[doc(hidden)]
pub use backup::times;
#[cfg(feature = "internal")]
#[doc(inline)]
pub use checks::first_error;
pub(crate) use checks::liveness_checks;
#[doc(hidden)]
pub use engine::driver;
#[doc(inline)]
pub use engine::factory;
#[doc(hidden)]
pub use engine::queue;
#[doc(hidden)]
pub use engine::rng;
#[doc(inline)]
pub use engine::run;
#[doc(inline)]
pub use engine::steps;
#[doc(inline)]
pub use engine::trace;
#[doc(hidden)]
pub use links::network;
#[doc(hidden)]
pub use members::clock;
#[doc(hidden)]
pub use members::member_config;
#[doc(hidden)]
pub use members::node;
pub(crate) use members::proposals;
pub(crate) use members::turns;
#[doc(inline)]
pub use observations::observe;
#[doc(inline)]
pub use observations::shell_observation;
#[doc(hidden)]
pub use storage::disk;
#[doc(hidden)]
pub use storage::table;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::released::Build;
#[doc(hidden)]
pub use operations::upkeep::superfluous;
pub use plan::{Plan, Schedule, Shape};
pub use run::{Report, find_divergence, run};
pub use trace::Wanted;

#[cfg(test)]
mod tests;
