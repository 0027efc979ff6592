//! The cost of checking invariants.
//!
//! A structure that keeps two things in step has a method `check_invariants`, which panics if they
//! disagree. The simulator and tests call those of each machine after every drain. A server calls
//! none, so its program does not contain them.

use crate::rng::{mix, sample_below};
use crate::time::Time;

/// A check of at most this many items runs after every step.
const ITEMS_PER_STEP: u64 = 8;

/// Whether a check that visits this many items runs at this instant. Checks of large structures
/// run so much more seldom that every check has the same average cost.
pub(crate) fn is_affordable(items: usize, now: Time) -> bool {
    let items = items as u64;
    items <= ITEMS_PER_STEP || sample_below(items, mix(now.0)) < ITEMS_PER_STEP
}
