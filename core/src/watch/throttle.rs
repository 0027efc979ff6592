//! Slows down catching up while other requests are served.
//!
//! A watcher that is behind catches up in *slices*, which are bounded runs of revisions. A *step*
//! reads slices until its budget is used up.
//!
//! ```text
//! idle:          slice slice slice slice             large ones, without a pause
//! busy:          s          s          s             small ones, a pause after each
//!                '-PAUSE/n-'                         n watchers behind: each has its turn in PAUSE
//! ```
//!
//! A slice is read between two other inputs, so a write waits for a small one at most; the pauses
//! leave the machine to other requests. The more watchers are behind, the shorter the pause, so
//! that each of them makes progress, however many there are. No write waits for a read that runs on
//! another thread, so the slices of such a read are always large.

use crate::limits::{
    CATCH_UP_BYTES_MAX, CATCH_UP_RECORDS_MAX, CATCH_UP_REVISIONS_MAX, CATCH_UP_SMALL_BYTES_MAX,
    CATCH_UP_SMALL_RECORDS_MAX,
};
use crate::tight_limits::{TightLimit, TightLimits};
use crate::time::{Duration, Time};

/// Time in which each watcher that is behind gets one slice, while other requests are served.
const PAUSE: Duration = Duration::from_millis(2);
/// Time after the last other request until the member counts as idle.
const IDLE_AFTER: Duration = Duration::from_millis(10);

/// When the next slice is due, and when the last other request was served.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CatchUpThrottle {
    served_at: Option<Time>,
    next: Time,
    /// Whether the simulator has cut the budget to one record, so that it is reached often.
    is_tiny: bool,
}

/// The budget of one step of catching up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StepBudget {
    /// Records after which no further slice is begun.
    pub(super) records_max: usize,
    /// Records in one slice.
    pub(super) slice_records_max: usize,
    /// Bytes after which a slice takes no further revision.
    pub(super) slice_bytes_max: usize,
}

impl StepBudget {
    const LARGE: Self = Self {
        records_max: CATCH_UP_RECORDS_MAX,
        slice_records_max: CATCH_UP_REVISIONS_MAX,
        slice_bytes_max: CATCH_UP_BYTES_MAX,
    };
    const SMALL: Self = Self {
        records_max: 1,
        slice_records_max: CATCH_UP_SMALL_RECORDS_MAX,
        slice_bytes_max: CATCH_UP_SMALL_BYTES_MAX,
    };
    const TINY: Self = Self { records_max: 1, slice_records_max: 1, slice_bytes_max: 1 };
}

impl CatchUpThrottle {
    pub(super) fn new(tight_limits: TightLimits) -> Self {
        let is_tiny =
            tight_limits.bound(TightLimit::CatchUp, CATCH_UP_RECORDS_MAX) < CATCH_UP_RECORDS_MAX;
        Self { is_tiny, ..Self::default() }
    }

    /// Notes that another request is being served.
    pub(super) fn note_served(&mut self, now: Time) {
        self.served_at = Some(now);
    }

    /// When the next step is due.
    pub(super) fn due(&self) -> Time {
        self.next
    }

    /// Returns the budget of the step at `now`, or `None` if it is too early; `behind` is the
    /// number of watchers that are catching up.
    pub(super) fn take(&mut self, now: Time, behind: usize) -> Option<StepBudget> {
        if now < self.next {
            return None;
        }
        if self.served_at.is_none_or(|at| now.since(at) > IDLE_AFTER) {
            return Some(self.full_budget());
        }
        let turns = u32::try_from(behind.max(1)).unwrap_or(u32::MAX);
        self.next = now + PAUSE / turns;
        Some(if self.is_tiny { StepBudget::TINY } else { StepBudget::SMALL })
    }

    /// The budget of work for which no other request waits.
    pub(super) const fn full_budget(&self) -> StepBudget {
        if self.is_tiny { StepBudget::TINY } else { StepBudget::LARGE }
    }

    pub(super) fn check_invariants(&self, now: Time) {
        assert!(self.next <= now + PAUSE, "at {now}, catching up pauses until {}", self.next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Time {
        Time(ms * 1_000_000)
    }

    #[test]
    fn catch_up_is_not_throttled_on_an_idle_member() {
        let mut throttle = CatchUpThrottle::default();
        for _ in 0..3 {
            assert_eq!(throttle.take(ms(5), 1), Some(StepBudget::LARGE));
        }
    }

    #[test]
    fn catch_up_under_load_gets_one_small_slice_per_pause() {
        let mut throttle = CatchUpThrottle::default();
        throttle.note_served(ms(5));
        assert_eq!(throttle.take(ms(5), 1), Some(StepBudget::SMALL));
        assert_eq!(throttle.take(ms(6), 1), None);
        assert_eq!(throttle.due(), ms(7));
        assert_eq!(throttle.take(ms(7), 4), Some(StepBudget::SMALL));
        assert_eq!(throttle.due(), ms(7) + PAUSE / 4);
        assert_eq!(throttle.take(ms(16), 1), Some(StepBudget::LARGE));
    }
}
