//! Measures disks for the core's [`DiskBudget`], which decides who may write to them.
//!
//! A process has one budget: its logging output is opened before its member exists, and all its
//! members share the machine's disks.
//!
//! Invariant: nothing is measured or logged under the budget's lock. A disk may hang, and writing a
//! log line asks the budget too.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, MutexGuard};
use std::time::Instant;

use quorate_core::disk_budget::{ClaimId, Disk, DiskBudget, NoSpace, Work};
use quorate_core::time::Time;

use crate::mutex::Mutex;

/// Space is requested from the budget in pieces of at least this size, so that small writes need no
/// system call to measure the disk.
const PIECE_BYTES: u64 = 256 << 10;

static BUDGET: LazyLock<Mutex<DiskBudget>> = LazyLock::new(Mutex::default);
static START: LazyLock<Instant> = LazyLock::new(Instant::now);

fn budget() -> MutexGuard<'static, DiskBudget> {
    BUDGET.lock()
}

/// The time for the budget and for the schedule of defragmentations.
pub(crate) fn now() -> Time {
    Time::default() + START.elapsed()
}

/// Measures the disk of `folder`; `None` if the system does not say.
fn measure(folder: &Path) -> Option<Disk> {
    let id = std::fs::metadata(folder).ok()?.dev();
    let disk = rustix::fs::statvfs(folder).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    // Some network and user-space file systems answer with zeros.
    (disk.f_blocks > 0).then(|| Disk {
        id,
        free: bytes(disk.f_bavail),
        total: bytes(disk.f_blocks),
    })
}

/// Measures the disk of the log or the store. Returns its free bytes, and whether it is low.
pub(crate) fn observe(folder: &Path) -> Option<(u64, bool)> {
    let disk = measure(folder)?;
    Some((disk.free, budget().observe(disk)))
}

/// The right to write to a folder, piece by piece. It ends when it is dropped.
#[derive(Debug)]
pub(crate) struct SpaceClaim {
    /// `None` if the disk cannot be measured: then nothing is refused.
    id: Option<ClaimId>,
    folder: PathBuf,
    /// Bytes that are granted and not written yet.
    credit: u64,
}

impl SpaceClaim {
    /// Begins work that expects to write `expected` bytes, or 0 if the amount is unknown.
    pub(crate) fn begin(work: Work, folder: &Path, expected: u64) -> Result<Self, NoSpace> {
        let id = measure(folder).map(|disk| budget().begin(now(), work, disk, expected));
        Ok(Self { id: id.transpose()?, folder: folder.to_path_buf(), credit: 0 })
    }

    /// Asks whether so many more bytes may be written.
    pub(crate) fn ask(&mut self, bytes: usize) -> Result<(), NoSpace> {
        let bytes = bytes as u64;
        if bytes > self.credit {
            let piece = bytes.max(PIECE_BYTES);
            // Reset first, so that no credit is left if the budget refuses.
            self.credit = 0;
            if let (Some(id), Some(disk)) = (self.id, measure(&self.folder)) {
                budget().extend(now(), id, disk, piece)?;
            }
            self.credit = piece;
        }
        self.credit -= bytes;
        Ok(())
    }
}

impl Drop for SpaceClaim {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            budget().end(id);
        }
    }
}
