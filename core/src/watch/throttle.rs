//! Slows down catching up while other requests are served.
//!
//! ```text
//! idle:          slice slice slice slice             large ones, without a pause
//! busy:          s          s          s             small ones, a pause after each
//!                '-PAUSE/n-'                         n watchers behind: each has its turn in PAUSE
//! ```
//!
//! A slice is read between two other inputs, so a write waits for a small one at most; the pauses
//! leave the machine to other requests. The more watchers are behind, the shorter the pause, so
//! that each of them makes progress, however many there are.
//!
//! A watcher that reads more slowly than others write would stay behind for ever. So a step grows
//! with what was applied since the step before, up to a bound.

use super::recent::changes_bytes;
use crate::history::Changes;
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

/// A step reads this multiple of what was applied, for each watcher that is behind.
const GAIN: usize = 3;
/// The watchers for which a step grows. More of them must share it, so that writes wait no longer.
const GAINING_WATCHERS_MAX: usize = 4;
/// A slice grows up to this multiple of a small one. Beyond that, a step gets more slices.
const SLICE_GROWTH_MAX: usize = CATCH_UP_BYTES_MAX / CATCH_UP_SMALL_BYTES_MAX;

/// When the next slice is due, and when the last other request was served.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CatchUpThrottle {
    served_at: Option<Time>,
    next: Time,
    /// The records that were applied since the last step, while a watcher was behind.
    applied_records: usize,
    applied_bytes: usize,
    is_tiny: bool,
}

/// The budget of one step of catching up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StepBudget {
    pub(super) slices_max: usize,
    /// Records after which no further slice is begun.
    pub(super) records_max: usize,
    /// Records in one slice.
    pub(super) slice_records_max: usize,
    /// Bytes after which a slice takes no further revision.
    pub(super) slice_bytes_max: usize,
}

impl StepBudget {
    const LARGE: Self = Self {
        slices_max: usize::MAX,
        records_max: CATCH_UP_RECORDS_MAX,
        slice_records_max: CATCH_UP_REVISIONS_MAX,
        slice_bytes_max: CATCH_UP_BYTES_MAX,
    };
    const TINY: Self =
        Self { slices_max: 1, records_max: 1, slice_records_max: 1, slice_bytes_max: 1 };

    /// The budget that equals so many small slices, or the most that a busy member allows.
    fn of_small_slices(count: usize) -> Self {
        let growth = count.min(SLICE_GROWTH_MAX);
        Self {
            slices_max: count.div_ceil(growth).min(GAINING_WATCHERS_MAX),
            records_max: CATCH_UP_RECORDS_MAX,
            slice_records_max: growth * CATCH_UP_SMALL_RECORDS_MAX,
            slice_bytes_max: growth * CATCH_UP_SMALL_BYTES_MAX,
        }
    }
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

    /// Notes a revision by which watchers have fallen further behind.
    pub(super) fn note_applied(&mut self, changes: &Changes) {
        self.applied_records = self.applied_records.saturating_add(changes.events.len());
        self.applied_bytes = self.applied_bytes.saturating_add(changes_bytes(changes));
    }

    /// When the next step is due.
    pub(super) fn due(&self) -> Time {
        self.next
    }

    /// Returns the budget of the step at `now`, or `None` if it is too early; `behind` is the
    /// number of watchers it is for.
    pub(super) fn take(&mut self, now: Time, behind: usize) -> Option<StepBudget> {
        if now < self.next {
            return None;
        }
        let small_slices = self.take_small_slices(behind);
        if self.served_at.is_none_or(|at| now.since(at) > IDLE_AFTER) {
            return Some(if self.is_tiny { StepBudget::TINY } else { StepBudget::LARGE });
        }
        let turns = u32::try_from(behind.max(1)).unwrap_or(u32::MAX);
        self.next = now + PAUSE / turns;
        Some(if self.is_tiny {
            StepBudget::TINY
        } else {
            StepBudget::of_small_slices(small_slices)
        })
    }

    /// Returns how many small slices outrun what was applied since the last step; at least one.
    fn take_small_slices(&mut self, behind: usize) -> usize {
        let gain = GAIN * behind.min(GAINING_WATCHERS_MAX);
        let records = core::mem::take(&mut self.applied_records).saturating_mul(gain);
        let bytes = core::mem::take(&mut self.applied_bytes).saturating_mul(gain);
        let by_records = records.div_ceil(CATCH_UP_SMALL_RECORDS_MAX);
        bytes.div_ceil(CATCH_UP_SMALL_BYTES_MAX).max(by_records).max(1)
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
        assert_eq!(throttle.take(ms(5), 1), Some(StepBudget::of_small_slices(1)));
        assert_eq!(throttle.take(ms(6), 1), None);
        assert_eq!(throttle.due(), ms(7));
        assert_eq!(throttle.take(ms(7), 4), Some(StepBudget::of_small_slices(1)));
        assert_eq!(throttle.due(), ms(7) + PAUSE / 4);
        assert_eq!(throttle.take(ms(16), 1), Some(StepBudget::LARGE));
    }

    #[test]
    fn step_of_a_busy_member_is_bounded_however_much_was_applied() {
        let mut throttle = CatchUpThrottle { applied_bytes: usize::MAX, ..<_>::default() };
        throttle.note_served(ms(5));
        let budget = throttle.take(ms(5), 1_000).unwrap();
        assert_eq!(budget.slices_max * budget.slice_bytes_max, 512 << 10);
        assert_eq!(throttle.take(ms(7), 1_000), Some(StepBudget::of_small_slices(1)));
    }
}
