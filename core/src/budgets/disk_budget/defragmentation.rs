//! Decides when a store is defragmented although nobody asked for it.

use super::rewrites::KEPT_PERCENT;
use crate::time::{Duration, Time};

/// Minimum unused space, in percent of the size in use. A run frees at least the difference from
/// what it may leave.
const WASTE_PERCENT: u64 = KEPT_PERCENT + NEW_PERCENT;
/// Removals since the last run that are worth another, likewise.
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

/// The times of a store's defragmentations. One runs at a time.
#[derive(Debug, Default)]
pub struct DefragmentationSchedule {
    /// The size of all removed rows at the start of the present run.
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
    /// Number of such runs. If the store is still outdated after one, it lacked the space.
    conversions: u32,
    /// The earliest time of the next one. Runs that free space do not wait for it.
    converts_from: Time,
    /// Size in use at the last look.
    in_use: u64,
}

impl DefragmentationSchedule {
    /// Looks at the store's size. Returns the run that begins now, if one is due.
    pub fn consider(&mut self, now: Time, size: StoreSize) -> Option<Scope> {
        // While rows are being removed, another run would be needed soon.
        let is_quiet = size.in_use >= core::mem::replace(&mut self.in_use, size.in_use);
        let waste = size.allocated.saturating_sub(size.in_use);
        let percent = |percent: u64| WASTE_BYTES_MIN.max(size.in_use / 100 * percent);
        // A store that replaced another one counts from 0.
        let removed = size.removed.checked_sub(self.removed).unwrap_or(size.removed);
        let is_converting = size.is_outdated && self.converts_from <= now;
        let is_new = removed >= percent(NEW_PERCENT) || is_converting;
        let is_repeat = !is_new && self.failures == 0;
        let more = if is_repeat { REPEAT_REST * (1 << self.repeats) } else { Duration::ZERO };
        let is_rested = self.rests_until.is_none_or(|until| until + more <= now);
        let is_wasteful = is_quiet && waste >= percent(WASTE_PERCENT);
        let is_worth = is_wasteful || is_converting;
        if self.under_way.is_some() || !is_worth || !is_rested {
            return None;
        }
        self.repeats =
            if is_new { 0 } else { REPEATS_MAX.min(self.repeats + u32::from(is_repeat)) };
        self.under_way = Some(size.removed);
        self.is_converting = is_converting;
        Some(if is_new { Scope::Incremental } else { Scope::Full })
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
        // It may come before the latest removals are final, so it does not count for them.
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
