//! A member's disk: what is written, what is durable, and how long operations take.
//!
//! ```text
//!   Persist --write--> pending records --fsync--> durable log     (log.rs)
//!   Store   --queue--> content, batches since the last sync       (store.rs)
//!                         `--sync--> durable content
//! ```
//!
//! Invariants:
//! - only a completed sync makes earlier writes durable;
//! - a crash keeps a prefix of the unsynced records, and a prefix of the batches after the last
//!   sync: no more, and no less than what was synced;
//! - a snapshot replaces the content in one step, before the log starts over.
//!
//! Not included: bytes and sectors. A record is complete or lost; the log's own format handles
//! damaged bytes.

mod drive;
pub mod log;
pub(crate) mod segments;
pub(crate) mod space;
pub mod store;

pub(crate) use drive::{Disk, DiskAction, DiskOperation};
pub use log::Log;
pub use store::Store;

use crate::world::rng::{Purpose, Rng};

const MICROSECOND: u64 = 1_000;

/// Duration of an fsync in microseconds, on a disk of normal speed. Each row is equally likely.
const FSYNC_US: [u64; 16] =
    [150, 160, 170, 180, 190, 200, 220, 250, 280, 320, 380, 450, 600, 900, 2_000, 9_000];

/// The longest fsync on a disk of normal speed, in nanoseconds.
pub(crate) const SYNC_MAX: u64 = FSYNC_US[FSYNC_US.len() - 1] * MICROSECOND;

/// A part of the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// The log's part.
    Log = 0,
    /// The store's part.
    Store = 1,
}

/// Speed and faults of a disk.
pub struct Pace {
    rng: Rng,
    /// Duration of all operations, in percent of the normal one.
    slow_percent: u64,
    /// Time before which no operation completes, for each medium.
    stalled_until: [u64; 2],
    /// No operation ever completes.
    hung: bool,
    /// The next sync of the log fails.
    failing: bool,
}

impl Pace {
    /// A disk without faults, for member number `place`.
    pub fn new(seed: u64, place: u64) -> Self {
        Self {
            rng: Rng::new(seed, Purpose::Disk, place),
            slow_percent: 100,
            stalled_until: [0; 2],
            hung: false,
            failing: false,
        }
    }

    /// Time at which a sync started now completes; `None` on a hung disk.
    pub fn synced_at(&mut self, now: u64, medium: Medium) -> Option<u64> {
        let duration = *self.rng.pick(&FSYNC_US) * MICROSECOND;
        self.completion_time(now, duration, medium)
    }

    /// Time at which a write started now completes; `None` on a hung disk.
    pub fn written_at(&mut self, now: u64, medium: Medium) -> Option<u64> {
        let duration = self.rng.between(10, 60) * MICROSECOND;
        self.completion_time(now, duration, medium)
    }

    /// Time at which a small file beside the log is durable; `None` on a hung disk.
    pub(crate) fn file_replaced_at(&self, now: u64) -> Option<u64> {
        self.completion_time(now, 2 * FSYNC_US[0] * MICROSECOND, Medium::Log)
    }

    /// Makes all operations take `percent` of their normal time.
    pub fn slow_down(&mut self, percent: u64) {
        self.slow_percent = percent;
    }

    /// Completes no operation on a medium before `until`.
    pub fn stall(&mut self, medium: Medium, until: u64) {
        let stalled_until = &mut self.stalled_until[medium as usize];
        *stalled_until = (*stalled_until).max(until);
    }

    /// Completes no operation started from now on.
    pub fn hang(&mut self) {
        self.hung = true;
    }

    /// Makes the next sync of the log fail.
    pub fn fail_next_sync(&mut self) {
        self.failing = true;
    }

    /// Whether the sync that just ended failed.
    pub fn take_failure(&mut self) -> bool {
        std::mem::take(&mut self.failing)
    }

    /// Whether the disk hangs.
    pub fn is_hung(&self) -> bool {
        self.hung
    }

    /// Ends all faults of the disk.
    pub fn heal(&mut self) {
        self.slow_percent = 100;
        self.stalled_until = [0; 2];
        self.hung = false;
        self.failing = false;
    }

    /// The random numbers that decide what a crash loses.
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn completion_time(&self, now: u64, duration: u64, medium: Medium) -> Option<u64> {
        let begins = now.max(self.stalled_until[medium as usize]);
        let at = begins + duration * self.slow_percent / 100;
        (!self.hung).then_some(at)
    }
}

/// Draws how many of `pending` unsynced writes survive a crash: often none or all, otherwise any
/// number.
fn kept(pending: usize, rng: &mut Rng) -> usize {
    match rng.below(4) {
        0 => 0,
        1 => pending,
        _ => rng.below(pending as u64 + 1) as usize,
    }
}
