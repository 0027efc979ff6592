//! Runs the core of Quorate in a deterministic, fault-injecting simulation.
//!
//! ```
//! use quorate_io_sim::world::toy::{Planted, Toy};
//! use quorate_io_sim::world::{Plan, Shape, Wanted, run};
//!
//! // A seed decides all calls and faults, so it always gives the same trace.
//! let trace = |seed| {
//!     let plan = Plan::draw(seed, Shape { seconds: 2, ..Shape::R3 });
//!     run(plan, Toy(Planted::Nothing), (), Wanted::default()).recording.hash
//! };
//! assert_eq!(trace(17), trace(17));
//! assert_ne!(trace(17), trace(18));
//! ```
//!
//! This runs toy members and checks nothing about them. The crate `quorate-sim-tests` supplies the
//! real members and their oracles.
//!
//! - [`world`]: the simulator with its own event queue; nearly all seeds run here;
//! - `on_madsim`: the same members on madsim's executor, time and network, and a cluster for tests
//!   of other projects. Needs `--cfg madsim`;
//! - `shell`: whole servers, with the production shell's code, on turmoil's hosts and links. Needs
//!   the feature `shell`.

#[cfg(madsim)]
pub mod on_madsim;
#[doc(hidden)]
pub mod renamed;
#[cfg(feature = "shell")]
pub mod shell;
pub mod world;

#[cfg(all(feature = "on-madsim", not(madsim)))]
compile_error!("on_madsim needs madsim's own cfg: RUSTFLAGS=\"--cfg madsim\" cargo ...");
