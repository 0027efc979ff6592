//! Schedules automatic defragmentations of the store.
//!
//! A *run* is one defragmentation. A run begins when enough space is unused and the data has
//! stopped shrinking, or when the store has records in an older format to convert.

use super::rewrites::KEPT_PERCENT;
use crate::time::{Duration, Time};

/// The unused space at which a run is worthwhile, in percent of the size in use. A run may leave
/// `KEPT_PERCENT`, so it frees at least the difference.
const WASTE_PERCENT: u64 = KEPT_PERCENT + NEW_PERCENT;
/// The size of the rows removed since the last run that justifies another run, in percent of the
/// size in use.
const NEW_PERCENT: u64 = 2;
/// Minimum unused space in bytes.
const WASTE_BYTES_MIN: u64 = 1 << 20;
/// Pause if hardly any rows were removed since the last run. A full run can still help, because an
/// incremental one leaves some tables out. The pause doubles from one such run to the next.
const REPEAT_REST: Duration = Duration::from_secs(60);
const REPEATS_MAX: u32 = 16;
/// Pause after a run that failed, mostly for lack of space. It doubles up to 320 s.
const RETRY_REST: Duration = Duration::from_secs(5);
const RETRIES_MAX: u32 = 6;

/// The size of a store, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreSize {
    /// Disk space.
    pub allocated: u64,
    /// Size of live rows.
    pub in_use: u64,
    /// Size of rows removed since the store was opened.
    pub removed: u64,
    /// Whether it has records in an older release's format, which a run converts.
    pub is_outdated: bool,
}

/// How much of a store a defragmentation rewrites.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The segments with the most garbage.
    Incremental,
    /// Those, and the tables besides the records.
    Full,
}

/// Decides when the next defragmentation begins. Only one runs at a time.
#[derive(Debug, Default)]
pub struct DefragmentationSchedule {
    /// While a run is in progress, the value of `StoreSize::removed` that it accounts for.
    under_way: Option<u64>,
    /// The earliest time of the next run.
    rests_until: Option<Time>,
    /// Size of all removed rows when the last complete run began.
    removed: u64,
    /// Number of successive runs for which hardly any rows were removed.
    repeats: u32,
    /// Number of successive runs that failed.
    failures: u32,
    /// Whether the present run began because the store is outdated.
    is_converting: bool,
    /// Number of finished conversion runs. If the store is still outdated after one, that run
    /// lacked the space.
    conversions: u32,
    /// The earliest time of the next conversion run. Runs that free space do not wait for it.
    converts_from: Time,
    /// Size in use at the last call of `consider`.
    in_use: u64,
}

impl DefragmentationSchedule {
    /// Takes a new measurement of the store. If a run is due, marks it as begun and returns its
    /// scope.
    pub fn consider(&mut self, now: Time, size: StoreSize) -> Option<Scope> {
        // While rows are being removed, another run would be needed soon.
        let is_not_shrinking = size.in_use >= core::mem::replace(&mut self.in_use, size.in_use);
        let waste = size.allocated.saturating_sub(size.in_use);
        let percent = |percent: u64| WASTE_BYTES_MIN.max(size.in_use / 100 * percent);
        // A store that replaced another one counts from 0.
        let removed = size.removed.checked_sub(self.removed).unwrap_or(size.removed);
        let is_converting = size.is_outdated && self.converts_from <= now;
        let has_new_work = removed >= percent(NEW_PERCENT) || is_converting;
        let is_repeat = !has_new_work && self.failures == 0;
        let repeat_pause =
            if is_repeat { REPEAT_REST * (1 << self.repeats) } else { Duration::ZERO };
        let is_rested = self.rests_until.is_none_or(|until| until + repeat_pause <= now);
        let is_wasteful = is_not_shrinking && waste >= percent(WASTE_PERCENT);
        let is_worth = is_wasteful || is_converting;
        if self.under_way.is_some() || !is_worth || !is_rested {
            return None;
        }
        self.repeats =
            if has_new_work { 0 } else { REPEATS_MAX.min(self.repeats + u32::from(is_repeat)) };
        self.under_way = Some(size.removed);
        self.is_converting = is_converting;
        Some(if has_new_work { Scope::Incremental } else { Scope::Full })
    }

    /// Panics if the counts of runs and the pauses disagree. A server never calls it.
    pub fn check_invariants(&self) {
        assert!(
            (self.under_way.is_some() || !self.is_converting)
                && (self.rests_until.is_some() || (self.failures == 0 && self.removed == 0))
                && (self.conversions == 0) == (self.converts_from == Time::ZERO)
                && self.repeats <= REPEATS_MAX
                && self.failures.max(self.conversions) <= RETRIES_MAX,
            "the runs and the pauses of defragmentations disagree: {self:?}"
        );
    }

    /// Notes that a run begins because an operator asked for it.
    pub fn on_requested(&mut self) {
        // A requested run may begin before the latest removals are final, so they still count
        // towards the next automatic run.
        self.under_way = Some(self.removed);
    }

    /// Notes the end of the present run.
    pub fn on_end(&mut self, now: Time, is_complete: bool) {
        let Some(removed) = self.under_way.take() else { return };
        self.rests_until = Some(now);
        if core::mem::take(&mut self.is_converting) {
            self.converts_from = now + RETRY_REST * (1 << self.conversions);
            self.conversions = RETRIES_MAX.min(self.conversions + 1);
        }
        if is_complete {
            self.removed = removed;
            self.failures = 0;
        } else {
            self.rests_until = Some(now + RETRY_REST * (1 << self.failures));
            self.failures = RETRIES_MAX.min(self.failures + 1);
        }
    }
}
