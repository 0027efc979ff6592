//! A simulated disk's free space, and the server's own `DiskBudget`, which decides who may use it.
//!
//! `Work` is any writing other than to the log, such as a defragmentation. It takes no simulated
//! time, but it asks the budget before each of its pieces, and other programs may take space before
//! and between the pieces. The oracle `space` checks that work never fills the disk, and that
//! optional work never makes the disk "low", that is, leaves less than `RESERVE_BYTES` free.

use quorate_core::disk_budget::{
    DefragmentationSchedule, Disk, DiskBudget, RESERVE_BYTES, StoreSize, Work,
};
use quorate_core::time::Time;

use crate::world::rng::Rng;

const TOTAL_BYTES: u64 = 1 << 50;
/// Bytes on the disk for each byte of a simulated store, which is tiny beside the budget's limits.
pub(super) const SCALE: u64 = 4 << 10;
/// Number of pieces in which work is written.
const PIECES: u64 = 8;

/// The space on a member's disk.
pub(crate) struct Space {
    budget: DiskBudget,
    schedule: DefragmentationSchedule,
    /// Free bytes, apart from what other programs take briefly during one `write`.
    free: u64,
    /// The store's size at the last call of `begins_defragmentation`.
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

    /// Updates the store's size, and returns whether an automatic defragmentation begins. If so,
    /// the caller must call `end_defragmentation`.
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

    /// Simulates the writes of `work` on a store of size `bytes`. With `others`, other programs
    /// take random amounts of space meanwhile. Returns whether the work was completed; an error
    /// describes a violation.
    pub(crate) fn write(
        &mut self,
        now: Time,
        work: Work,
        bytes: u64,
        mut others: Option<Rng>,
    ) -> Result<bool, String> {
        let piece = bytes * SCALE / PIECES;
        let mut free_after_others = |free: u64, one_in| match &mut others {
            Some(rng) => match rng.below(one_in) {
                0 => free.min(rng.below(3 * RESERVE_BYTES + PIECES * piece)),
                _ => free,
            },
            None => free,
        };
        // Called for its effect: the budget learns the current free space.
        self.is_low();
        let mut free = free_after_others(self.free, 2);
        let is_optional = matches!(work, Work::AutomaticDefragmentation | Work::Diagnostics);
        let free_min = if is_optional && free >= RESERVE_BYTES { RESERVE_BYTES } else { 0 };
        let knows_size =
            matches!(work, Work::AutomaticDefragmentation | Work::RequestedDefragmentation);
        let expected = if knows_size { PIECES * piece } else { 0 };
        let Ok(claim) = self.budget.begin(now, work, disk(free), expected) else {
            return Ok(false);
        };
        let mut is_complete = true;
        for _ in 0..PIECES {
            free = free_after_others(free, 2 * PIECES);
            if self.budget.extend(now, claim, disk(free), piece).is_err() {
                is_complete = false;
                break;
            }
            if free < piece + free_min {
                return Err(format!("{work:?} writes {piece} bytes while only {free} are free"));
            }
            free -= piece;
        }
        self.budget.check_invariants();
        self.budget.end(claim);
        Ok(is_complete)
    }
}
