//! A disk's free space, and the core's budget for it.
//!
//! Work besides the log runs in one step, but asks for each of its pieces, and other programs may
//! take space before and between them. The oracle `space` checks that the work never fills the
//! disk, and that work which a member can do without never makes it low.

use quorate_core::disk_budget::{
    DefragmentationSchedule, Disk, DiskBudget, RESERVE_BYTES, StoreSize, Work,
};
use quorate_core::time::Time;

use crate::world::rng::Rng;

const TOTAL_BYTES: u64 = 1 << 50;
/// Bytes on the disk for each byte of a simulated store, which is tiny beside the budget's limits.
const SCALE: u64 = 4 << 10;
/// Number of pieces in which work is written.
const PIECES: u64 = 8;

/// The space on a member's disk.
pub(crate) struct Space {
    budget: DiskBudget,
    schedule: DefragmentationSchedule,
    /// Bytes that other programs leave for longer than a step.
    free: u64,
    /// The store's size at the last look.
    size: StoreSize,
}

impl Default for Space {
    fn default() -> Self {
        let (budget, schedule) = Default::default();
        let size = StoreSize { allocated: 0, in_use: 0, removed: 0, is_outdated: false };
        Self { budget, schedule, free: TOTAL_BYTES, size }
    }
}

fn disk(free: u64) -> Disk {
    Disk { id: 0, free, total: TOTAL_BYTES }
}

impl Space {
    /// Other programs fill the disk until it is low; `random` decides how far.
    pub(crate) fn fill(&mut self, random: u64) {
        self.free = random % RESERVE_BYTES;
    }

    /// Other programs give all space back. Returns whether they had taken any.
    pub(crate) fn clear(&mut self) -> bool {
        std::mem::replace(&mut self.free, TOTAL_BYTES) < TOTAL_BYTES
    }

    /// Whether other programs have filled the disk.
    pub(crate) const fn is_filled(&self) -> bool {
        self.free < RESERVE_BYTES
    }

    /// Measures the disk, and returns whether it is low.
    pub(crate) fn is_low(&mut self) -> bool {
        self.budget.observe(disk(self.free))
    }

    /// Whether the store begins a defragmentation by itself, whose end must then be told.
    pub(crate) fn begins_defragmentation(
        &mut self,
        now: Time,
        allocated: u64,
        in_use: u64,
    ) -> bool {
        let allocated = allocated * SCALE;
        let in_use = in_use * SCALE;
        let removed = self.size.removed + self.size.in_use.saturating_sub(in_use);
        self.size = StoreSize { allocated, in_use, removed, is_outdated: false };
        self.schedule.consider(now, self.size).is_some()
    }

    /// Notes the end of that defragmentation.
    pub(crate) fn end_defragmentation(&mut self, now: Time, is_complete: bool) {
        self.schedule.on_end(now, is_complete);
        self.schedule.check_invariants();
    }

    /// Writes as much as a store of `bytes` has, while other programs take space as `others`
    /// decides. Returns whether the work was completed; the error is the oracle's objection.
    pub(crate) fn write(
        &mut self,
        now: Time,
        work: Work,
        bytes: u64,
        mut others: Option<Rng>,
    ) -> Result<bool, String> {
        let piece = bytes * SCALE / PIECES;
        let mut squeeze = |free: u64, one_in| match &mut others {
            Some(rng) => match rng.below(one_in) {
                0 => free.min(rng.below(3 * RESERVE_BYTES + PIECES * piece)),
                _ => free,
            },
            None => free,
        };
        self.is_low();
        let mut free = squeeze(self.free, 2);
        let is_optional = matches!(work, Work::AutomaticDefragmentation | Work::Diagnostics);
        let least = if is_optional && free >= RESERVE_BYTES { RESERVE_BYTES } else { 0 };
        let knows_size =
            matches!(work, Work::AutomaticDefragmentation | Work::RequestedDefragmentation);
        let expected = if knows_size { PIECES * piece } else { 0 };
        let Ok(claim) = self.budget.begin(now, work, disk(free), expected) else {
            return Ok(false);
        };
        let mut is_complete = true;
        for _ in 0..PIECES {
            free = squeeze(free, 2 * PIECES);
            if self.budget.extend(now, claim, disk(free), piece).is_err() {
                is_complete = false;
                break;
            }
            if free < piece + least {
                return Err(format!("{work:?} writes {piece} bytes while only {free} are free"));
            }
            free -= piece;
        }
        self.budget.check_invariants();
        self.budget.end(claim);
        Ok(is_complete)
    }
}
