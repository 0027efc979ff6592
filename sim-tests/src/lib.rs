//! Correctness checks for Quorate: a reference model, oracles, and planted bugs they must find.
//!
//! ```
//! use quorate_io_sim::world::Plan;
//! use quorate_sim_tests::failure::check;
//! use quorate_sim_tests::scenario::{CoreMembers, shape};
//!
//! // Seed 17 on three members for two simulated seconds, once, under all oracles.
//! let plan = Plan::draw(17, shape(3, 2));
//! let (report, failure) = check::<CoreMembers>(&plan, true, 0);
//! assert!(failure.is_none(), "{failure:?}");
//! assert!(report.answered > 0);
//! ```
//!
//! The program `quorate-sim` does this for many seeds.
//!
//! - [`scenario`]: the state machines under simulation, and the shape of the cluster;
//! - [`failure`]: runs a plan under all oracles and describes its failure;
//! - [`shrink`]: reduces a failing plan;
//! - [`timeline`]: draws one run as an HTML page.
//!
//! The other modules are internals, hidden from this documentation:
//!
//! - `model`: etcd's semantics, in the simplest code that expresses them;
//! - `history`: calls and watch events as clients saw them, simulated or from a real cluster;
//! - `mutation`: changes schedules that reach rare moments;
//! - `oracle`: checks of a run or a history;
//! - `recorded`: checks the recording of a real member;
//! - `second`: runs the same plans on madsim, in builds with `--cfg madsim`;
//! - `planted`: real bugs, rebuilt one at a time, that the simulator must find.

#[doc(hidden)]
pub mod coverage;
pub mod failure;
#[doc(hidden)]
pub mod history;
#[doc(hidden)]
pub mod join;
#[doc(hidden)]
pub mod model;
#[doc(hidden)]
pub mod mutation;
#[doc(hidden)]
pub mod oracle;
#[doc(hidden)]
pub mod planted;
#[doc(hidden)]
pub mod recorded;
mod released;
pub mod scenario;
#[cfg(madsim)]
#[doc(hidden)]
pub mod second;
pub mod shrink;
pub mod timeline;
