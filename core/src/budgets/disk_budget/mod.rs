//! Decides which work may use the free disk space, and which work stops first as a disk fills.
//!
//! ```text
//!   free space on a disk with the log or the store, if it has 640 MiB or more
//!   320 MiB  recordings, old logs and the backlog of a backup stop growing
//!   240      recordings and that backlog are removed
//!   200      a defragmentation that nobody asked for ends; a low disk has room again
//!   160      the disk is low: its member takes no entries (`state/disks.rs`)
//!    80      a snapshot is given up, and lines of the log are dropped
//!    40      any other defragmentation ends
//!    20      the store's own merges wait
//! ```
//!
//! The Raft log and the store's checkpoints never ask for space: the rest of the disk is kept for
//! them. All other work [begins](DiskBudget::begin) a *claim* with the size that it expects to
//! write, and [asks](DiskBudget::extend) again before each *piece* that it writes, because other
//! programs take space too. The caller measures the disk before each request. Work that is refused
//! removes its partial output.
//!
//! Invariants:
//! - No granted piece takes a disk below the limit of its kind of work.
//! - Space that one claim expects is not promised to another.
//! - On a disk that holds neither the Raft log nor the store, work may use all free space.

mod defragmentation;
mod rewrites;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use core::fmt;

pub use defragmentation::{DefragmentationSchedule, Scope, StoreSize};
pub use rewrites::{STORE_SEGMENT_BYTES, SegmentSize, plan_rewrites};

use crate::time::{Duration, Time};

/// Free space below which a disk is low: enough for a segment of the log, a journal of the store,
/// and its write buffers.
pub const RESERVE_BYTES: u64 = 160 << 20;
/// On a small disk, the reserve is this fraction (1/4) of its size.
const RESERVE_PART: u64 = 4;
/// Enough for the next segment file of the Raft log.
const SEGMENT_BYTES: u64 = 80 << 20;
/// How long the size of a snapshot that did not fit is assumed for the next snapshot. The leader
/// retries at once, so the size is remembered; its store may shrink, so the size expires.
const SNAPSHOT_REMEMBERED: Duration = Duration::from_secs(30);

/// A measurement of a file system, which the caller has just taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disk {
    /// Distinguishes this file system from others.
    pub id: u64,
    /// Bytes that can still be written.
    pub free: u64,
    /// Its size in bytes.
    pub total: u64,
}

impl Disk {
    fn reserve(self) -> u64 {
        RESERVE_BYTES.min(self.total / RESERVE_PART)
    }

    /// The free space above the reserve that a low disk needs before it stops counting as low. The
    /// member takes space when it catches up.
    fn margin(self) -> u64 {
        self.reserve() / 4
    }
}

/// A kind of work that writes to a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Work {
    /// A defragmentation that nobody asked for. It never makes a disk low.
    AutomaticDefragmentation,
    /// A defragmentation that an operator asked for. It may use most of the reserve.
    RequestedDefragmentation,
    /// A merge of files that the store began by itself, and cannot do without.
    StoreMerge,
    /// A snapshot from the leader. It may use part of the reserve, since it replaces the store.
    IncomingSnapshot,
    /// Files that a member can do without: recordings, old logs, and backups on its own disk.
    Diagnostics,
    /// Keeping the recordings and the backup's backlog that are already written. It claims 0 bytes.
    KeepingDiagnostics,
    /// Lines of the diagnostic log, which must still be able to report that the disk is low.
    LogLines,
}

/// Identifies the claim of work that has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimId(u64);

/// The answer to work that does not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NoSpace {
    /// Bytes that were asked for.
    pub needed: u64,
    /// Bytes that are free.
    pub free: u64,
    /// Bytes that must stay free, or are promised to other work.
    pub kept: u64,
}

impl fmt::Display for NoSpace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let needed = self.needed.div_ceil(1 << 20);
        let free = self.free >> 20;
        let kept = self.kept.div_ceil(1 << 20);
        write!(
            f,
            "not enough disk space: {needed} MiB are needed, {free} MiB are free, and {kept} MiB \
             must stay free; free space on this disk or enlarge it"
        )
    }
}

impl core::error::Error for NoSpace {}

/// The space that one running job has been granted, and still expects to need.
#[derive(Clone, Copy, Debug)]
struct Claim {
    work: Work,
    /// The measurement of the disk when the work began.
    start: Disk,
    /// Bytes that the work expects to write and has not asked for yet.
    expected: u64,
    /// The size of the last granted piece, which may not be on the disk yet.
    piece: u64,
    /// The total size of all granted pieces.
    granted: u64,
}

/// Decides who may write how much.
#[derive(Debug, Default)]
pub struct DiskBudget {
    /// The disks of the log and the store, and whether each is low.
    data_disks: BTreeMap<u64, bool>,
    /// One claim for each running job.
    claims: BTreeMap<ClaimId, Claim>,
    next_claim: u64,
    /// For each disk, a lower bound of the size of the last snapshot that did not fit, and the time
    /// when that bound expires.
    refused_snapshots: BTreeMap<u64, (u64, Time)>,
}

impl DiskBudget {
    /// Notes the free space on a disk of the log or the store. Returns whether it is low.
    pub fn observe(&mut self, disk: Disk) -> bool {
        let is_low = self.data_disks.entry(disk.id).or_default();
        *is_low = disk.free < disk.reserve() + if *is_low { disk.margin() } else { 0 };
        *is_low
    }

    /// Opens a claim for work that expects to write `expected` bytes, or 0 if the size is unknown.
    pub fn begin(
        &mut self,
        now: Time,
        work: Work,
        disk: Disk,
        expected: u64,
    ) -> Result<ClaimId, NoSpace> {
        let id = ClaimId(self.next_claim);
        let claim = Claim { work, start: disk, expected, piece: 0, granted: 0 };
        let mut needed = expected;
        if work == Work::IncomingSnapshot {
            // A member with a low disk could not take the entries that follow.
            needed = needed.max(disk.reserve().saturating_sub(self.limit(&claim)));
            let refused = self.refused_snapshots.get(&disk.id).filter(|(_, until)| now < *until);
            needed = needed.max(refused.map_or(0, |(bytes, _)| *bytes));
        }
        // A merge cannot be refused before it writes: the store has begun it already.
        if work != Work::StoreMerge {
            self.check(id, &claim, disk, needed)?;
        }
        self.next_claim += 1;
        self.claims.insert(id, claim);
        Ok(id)
    }

    /// Asks for space for the next piece of a claim. All its earlier pieces must have been written.
    pub fn extend(
        &mut self,
        now: Time,
        id: ClaimId,
        disk: Disk,
        bytes: u64,
    ) -> Result<(), NoSpace> {
        let Some(mut claim) = self.claims.get(&id).copied() else { return Ok(()) };
        let answer = self.check(id, &claim, disk, bytes);
        claim.piece = if answer.is_ok() { bytes } else { 0 };
        claim.expected = claim.expected.saturating_sub(claim.piece);
        claim.granted = claim.granted.saturating_add(claim.piece);
        self.claims.insert(id, claim);
        if answer.is_err() && claim.work == Work::IncomingSnapshot {
            let least = claim.granted.saturating_add(bytes).saturating_add(disk.margin());
            self.refused_snapshots.insert(disk.id, (least, now + SNAPSHOT_REMEMBERED));
        }
        answer
    }

    /// Ends work, complete or not.
    pub fn end(&mut self, id: ClaimId) {
        self.claims.remove(&id);
    }

    /// Panics if a claim has an ID that was never issued, or inconsistent sizes. A server never
    /// calls it.
    pub fn check_invariants(&self) {
        for (id, claim) in &self.claims {
            assert!(id.0 < self.next_claim, "the next claim takes the place of {id:?}");
            assert!(claim.piece <= claim.granted, "the last piece is not counted: {claim:?}");
        }
    }

    fn check(&self, id: ClaimId, claim: &Claim, disk: Disk, needed: u64) -> Result<(), NoSpace> {
        // A defragmentation may wait for a merge, so the space that other claims only expect must
        // not hold up the merge.
        let has_priority = matches!(claim.work, Work::StoreMerge | Work::LogLines);
        let others =
            self.claims.iter().filter(|(other, it)| **other != id && it.start.id == disk.id);
        let promised = others.map(|(_, it)| it.piece + if has_priority { 0 } else { it.expected });
        let kept = promised.fold(self.limit(claim), u64::saturating_add);
        match needed.saturating_add(kept) <= disk.free {
            true => Ok(()),
            false => Err(NoSpace { needed, free: disk.free, kept }),
        }
    }

    /// The free space that this work must leave.
    fn limit(&self, claim: &Claim) -> u64 {
        let disk = claim.start;
        if !self.data_disks.contains_key(&disk.id) {
            return 0;
        }
        let reserve = disk.reserve();
        // A defragmentation is the way out of a full disk, so a small one always fits.
        let plus_margin = |base: u64| base + disk.margin().min((disk.free - base) / 2);
        match claim.work {
            Work::AutomaticDefragmentation if disk.free >= reserve => plus_margin(reserve),
            Work::AutomaticDefragmentation | Work::RequestedDefragmentation => plus_margin(0),
            Work::StoreMerge => reserve / 8,
            Work::IncomingSnapshot | Work::LogLines => reserve.min(SEGMENT_BYTES),
            Work::Diagnostics => 2 * reserve,
            Work::KeepingDiagnostics => reserve + 2 * disk.margin(),
        }
    }
}
