//! Real bugs, rebuilt one at a time, to prove that the simulator finds them.
//!
//! Each bug is a branch on `planted!("name")` beside the correct code; ordinary builds contain
//! none. The runner builds the simulator once with all bugs, in its own target folder. It runs each
//! seed once without any, and notes which would strike. Then it turns each bug on, runs the seeds
//! in which it strikes until one fails, and writes the table. The generator of plans does not know
//! which bug is on.
//!
//! ```text
//!   RUSTFLAGS="--cfg planted" cargo build ...
//!   quorate-sim strikes FILE                     in this build only
//!   quorate-sim hunt torn-tail-accepted FILE     in this build only
//!   QUORATE_PLANTED=torn-tail-accepted target/planted/ci/quorate-sim run ...
//! ```

mod from_issues;
mod list;
mod page;
mod run;
mod strikes;

pub use list::{BUGS, Bug};
pub use run::{Found, Hunt, SEEDS_MAX};
pub use strikes::StrikeList;
