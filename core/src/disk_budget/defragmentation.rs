//! Decides when a store is defragmented although nobody asked for it.

use crate::time::{Duration, Time};

/// Minimum unused space, as a fraction (1/5) of the size in use.
const WASTE_PART: u64 = 5;
/// Minimum unused space in bytes.
const WASTE_BYTES_MIN: u64 = 1 << 20;
/// Pause before the next run, as a multiple of the last run's duration.
const REST_FACTOR: u32 = 2;
/// Additional pause if hardly any rows were removed since the last run. Such a run can still help,
/// because a reader may have kept files in use. The pause doubles from one such run to the next.
const REPEAT_REST: Duration = Duration::from_secs(60);
const REPEATS_MAX: u32 = 16;
/// Additional pause after a run that failed, mostly for lack of space. It doubles up to 320 s.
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
}

/// How much of a store a defragmentation rewrites.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The files that the latest removals touch.
    Incremental,
    /// All files, including those that an incremental run has left.
    Full,
}

/// The times of a store's defragmentations. One runs at a time.
#[derive(Debug, Default)]
pub struct DefragmentationSchedule {
    /// The start of the present run, and the size of all removed rows then.
    under_way: Option<(Time, u64)>,
    /// The earliest time of the next run.
    rests_until: Option<Time>,
    /// Size of all removed rows when the last complete run began.
    removed: u64,
    /// Number of successive runs for which hardly any rows were removed.
    repeats: u32,
    /// Number of successive runs that failed.
    failures: u32,
    /// Size in use at the last look.
    in_use: u64,
}

impl DefragmentationSchedule {
    /// Looks at the store's size. Returns the run that begins now, if one is due.
    pub fn consider(&mut self, now: Time, size: StoreSize) -> Option<Scope> {
        // While rows are being removed, another run would be needed soon.
        let is_quiet = size.in_use >= core::mem::replace(&mut self.in_use, size.in_use);
        let waste = size.allocated.saturating_sub(size.in_use);
        let waste_min = WASTE_BYTES_MIN.max(size.in_use / WASTE_PART);
        // A store that replaced another one counts from 0.
        let removed = size.removed.checked_sub(self.removed).unwrap_or(size.removed);
        let is_new = removed >= waste_min;
        let is_repeat = !is_new && self.failures == 0;
        let more = if is_repeat { REPEAT_REST * (1 << self.repeats) } else { Duration::ZERO };
        let is_rested = self.rests_until.is_none_or(|until| until + more <= now);
        if self.under_way.is_some() || !is_quiet || waste < waste_min || !is_rested {
            return None;
        }
        self.repeats =
            if is_new { 0 } else { REPEATS_MAX.min(self.repeats + u32::from(is_repeat)) };
        self.under_way = Some((now, size.removed));
        Some(if is_new { Scope::Incremental } else { Scope::Full })
    }

    /// Notes that a run begins because an operator asked for it.
    pub fn on_requested(&mut self, now: Time) {
        // It may come before the latest removals are final, so it does not count for them.
        self.under_way = Some((now, self.removed));
    }

    /// Notes the end of the present run.
    pub fn on_end(&mut self, now: Time, is_complete: bool) {
        let Some((since, removed)) = self.under_way.take() else { return };
        let mut rest = now.since(since) * REST_FACTOR;
        if is_complete {
            (self.removed, self.failures) = (removed, 0);
        } else {
            rest += RETRY_REST * (1 << self.failures);
            self.failures = RETRIES_MAX.min(self.failures + 1);
        }
        self.rests_until = Some(now + rest);
    }
}
