//! Measures the use of the store, and decides which calls the limits delay or refuse.
//!
//! ```text
//!   view --prefixes--> sizes by prefix        operator --Limits::changed--> State --> log
//!                                                                             | facts
//!   call --Demand--> Limiter --Ticket--> served as without limits --> finish  v
//!                     |  '---Wait: asks again after a pause                Limiter
//!                     '------Refuse: names the limit
//! ```
//!
//! Reads never reach `State`, so the *shell* (the program around the core that does the I/O) keeps
//! the [`Limiter`], and asks it before each call. The limiter learns the limits from the *facts*:
//! the member's status in each *view*, an immutable snapshot that `State` publishes.

mod change;
mod clean_up;
mod demand;
mod key_accesses;
mod limiter;
mod meter;
mod network;
mod prefix_tree;
mod prefix_uses;
mod queue;
mod rate;
mod report;
#[cfg(test)]
mod tests;
mod ticket;
mod transaction;

pub use demand::{Access, Client, Demand, KeyAccess, Kind};
pub use key_accesses::KeyAccesses;
pub use limiter::{Held, Limiter};
pub use prefix_uses::PrefixUses;
pub use report::{ROWS_MAX, prefixes, share};
pub use ticket::{Decision, Ending, Refused, Ticket};
pub use transaction::Part;

/// The longest prefix that is limited, or whose use is counted apart.
const PREFIX_BYTES_MAX: usize = 256;

/// Returns the first `bytes_max` bytes.
fn cut(bytes: &[u8], bytes_max: usize) -> &[u8] {
    bytes.get(..bytes_max).unwrap_or(bytes)
}
