//! Real bugs, rebuilt one at a time, to prove that the simulator finds them.
//!
//! ```text
//!   core/src, io-sim/src --copy--> target/planted/source --cargo build--> quorate-sim, all bugs
//!   sim-tests/planted/*.bug --replace texts--^              --cfg planted
//! ```
//!
//! The wrong text of a bug is a branch on `planted!` with its name, so one build has all bugs, and
//! a process turns on at most one. [`Hunt`] runs each seed once without any, and notes whose
//! branches it hits. Then it turns each bug on, and runs the seeds that hit it until one fails. The
//! generator of plans does not know which bug is on.

mod checkout;
#[expect(dead_code, reason = "only the build script reads some fields")]
mod file;
mod hits;
mod list;
mod page;
mod run;

pub use checkout::Checkout;
pub use hits::StrikeList;
pub use list::{BUGS, Bug};
pub use run::{Found, Hunt, SEEDS_MAX};
