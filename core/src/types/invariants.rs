//! The two kinds of invariants, and the cost of checking them.
//!
//! A structure that keeps two things consistent has a method `check_invariants`, which panics if
//! they disagree. The simulator and tests call those of each state machine after every *drain*,
//! which is when all its waiting outputs have been taken. A server calls none, so its program does
//! not contain them.
//!
//! A method `check_batch` runs in every build, before a batch for the log or the store is emitted.
//! It visits only that batch, and its fault halts the member. No input and no stored data may be
//! able to cause that fault.

use core::fmt::Display;

use crate::error::StorageFault;
use crate::rng::{mix, sample_below};
use crate::time::{Duration, Time, Wake};

/// Returns the fault of a broken invariant, with this text, unless the condition holds.
macro_rules! require {
    ($condition:expr, $($text:tt)+) => {
        if !$condition {
            return Err($crate::invariants::broken(format_args!($($text)+)));
        }
    };
}
pub(crate) use require;

/// The fault with which a member halts instead of writing.
#[cold]
pub(crate) fn broken(what: impl Display) -> StorageFault {
    StorageFault::new(alloc::format!(
        "an invariant is broken: {what}; the member stopped before it wrote that: start it again, \
         and report this message as a bug"
    ))
}

/// A check of at most this many items runs after every step.
const ITEMS_PER_STEP: u64 = 8;

/// Whether a check that visits this many items runs at this instant. A larger check runs with the
/// probability `ITEMS_PER_STEP / items`, so that all checks have the same average cost.
pub(crate) fn is_affordable(items: usize, now: Time) -> bool {
    let items = items as u64;
    items <= ITEMS_PER_STEP || sample_below(items, mix(now.0)) < ITEMS_PER_STEP
}

/// The present, and the instant at which a state machine has asked to be woken.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timer {
    pub(crate) now: Time,
    wake: Time,
}

impl Timer {
    pub(crate) fn new(now: Time, wake: Option<Wake>) -> Self {
        Self { now, wake: wake.map_or(Time::FAR, |wake| wake.at) }
    }

    /// Panics unless the state machine is woken when a task is due.
    #[track_caller]
    pub(crate) fn check_covers(self, task: &str, due: Time) {
        let wake = self.wake;
        assert!(wake <= due.max(self.now), "{task} is due at {due}, but the timer at {wake}");
    }

    /// Panics unless a task is due within `span`, and the state machine is woken for it.
    #[track_caller]
    pub(crate) fn check_deadline(self, task: &str, due: Time, span: Duration) {
        let now = self.now;
        assert!(due <= now + span, "{task} is due at {due}, more than {span:?} after {now}");
        self.check_covers(task, due);
    }

    /// Like `check_deadline`, for a task that each drain carries out if it is due.
    #[track_caller]
    pub(crate) fn check_interval(self, task: &str, due: Time, interval: Duration) {
        assert!(due > self.now, "{task} is due since {due}, but a drain has left it undone");
        self.check_deadline(task, due, interval);
    }
}
