//! Runs the core of Quorate in a deterministic, fault-injecting simulation.
//!
//! ```
//! use quorate_core::time::Time;
//! use quorate_io_sim::world::factory::Core;
//! use quorate_io_sim::world::observe::{Observation, Observer, Violation};
//! use quorate_io_sim::world::{Schedule, Wanted};
//!
//! /// Checks that members have the same state after the same entry.
//! #[derive(Default)]
//! struct Digests(std::collections::BTreeMap<u64, u64>);
//!
//! impl Observer for Digests {
//!     fn observe(&mut self, _: Time, seen: &Observation) -> Result<(), Violation> {
//!         if let Observation::Applied { index, digest, .. } = *seen {
//!             assert_eq!(*self.0.entry(index.get()).or_insert(digest), digest);
//!         }
//!         Ok(())
//!     }
//! }
//!
//! // The seed 2 decides all calls and faults, here for three members and five seconds.
//! let schedule = Schedule::draw(2, Some(3), Some(5));
//! // `Wanted` selects the parts of the trace to keep, and its default keeps none.
//! let report = schedule.run(Core::default(), Digests::default(), Wanted::default());
//! assert_eq!(report.violation, None);
//! assert!(report.observer.0.len() > 10);
//! ```
//!
//! The simulator itself checks that the cluster recovers after the faults. The crate
//! `quorate-sim-tests` has the oracles for all other promises.
//!
//! - [`world`]: the simulator with its own event queue; nearly all seeds run here;
//! - `on_madsim`: the same members on madsim's executor, time and network, and a cluster for tests
//!   of other projects. Needs `--cfg madsim`;
//! - `shell`: whole servers, with the I/O code of production, on turmoil's hosts and links. Needs
//!   the feature `shell`.

#[cfg(madsim)]
pub mod on_madsim;
// Deprecated items that earlier releases had.
mod released;
#[doc(hidden)]
pub mod renamed;
#[cfg(feature = "shell")]
pub mod shell;
pub mod world;

#[cfg(all(feature = "on-madsim", not(madsim)))]
compile_error!("on_madsim needs madsim's own cfg: RUSTFLAGS=\"--cfg madsim\" cargo ...");
