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
//! Reading order: [`plan`], `node`, `driver`, `member_loop`, `order`, `life`, `outputs`, `faults`,
//! `losses`, `mistakes`, `machines`, `limits`, `kept`, `remedies`, `client`, `actors`,
//! `operator`, `membership`, `join`, `liveness_phase`, `rest`, [`run`](mod@run).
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

mod actors;
mod aim;
mod auth_admin;
mod backups;
mod beside_etcd;
pub mod bucket;
mod calm;
pub(crate) mod client;
#[doc(hidden)]
pub mod clock;
mod conditions;
mod delivery;
mod describe;
#[doc(hidden)]
pub mod disk;
#[doc(hidden)]
pub mod driver;
mod erased;
mod event;
mod exchanges;
pub mod factory;
mod faults;
mod forks;
mod host;
mod inbox;
mod join;
mod kept;
mod last_requests;
mod leadership;
mod life;
mod limit_changes;
mod limits;
pub(crate) mod liveness_checks;
mod liveness_phase;
mod losses;
mod machines;
#[doc(hidden)]
pub mod member_config;
mod member_loop;
mod membership;
mod mistakes;
#[doc(hidden)]
pub mod network;
#[doc(hidden)]
pub mod node;
pub mod observe;
#[cfg(feature = "internal")]
pub mod onset;
mod operator;
mod order;
mod outputs;
mod plain_text;
pub mod plan;
pub(crate) mod proposals;
#[doc(hidden)]
pub mod queue;
mod read_fault;
mod recorded;
#[doc(hidden)]
pub mod recording;
mod releases;
mod remedies;
mod rest;
#[doc(hidden)]
pub mod restores;
#[doc(hidden)]
pub mod rng;
pub mod run;
pub mod shell_observation;
mod single;
mod spin;
pub mod steps;
mod strays;
#[doc(hidden)]
pub mod table;
#[doc(hidden)]
pub mod times;
pub mod toy;
pub mod trace;
mod troubles;
pub(crate) mod turns;
mod twin;
mod upkeep;
mod wrong_requests;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::released::Build;
pub use plan::{Plan, Schedule, Shape};
pub use run::{Report, find_divergence, run};
pub use trace::Wanted;
#[doc(hidden)]
pub use upkeep::superfluous;

#[cfg(test)]
mod tests;
