//! Lets a tool create a data directory so that no server starts from a part of it.
//!
//! ```text
//! DATA/quorate-unfinished   created before `member/`, locked by the tool, and removed last
//! WAL/quorate-unfinished    the same in the folder of `--wal-dir`
//! ```
//!
//! The files are written in place, because both folders may be mount points.
//!
//! Invariants:
//! - A marker is only created where there is no member and no log. So the next attempt may remove
//!   the member or the log beside one.
//! - The directory is complete once its own marker is gone. The one in the log's folder counts only
//!   for a directory without a store.

use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_core::error::StorageFault;

use super::recovery::{self, InitialData};
use super::{DataDir, create_folder, fault, remove_if_present, sync_folder, wal};

const NAME: &str = "quorate-unfinished";

/// Whether an earlier attempt has left its files in this folder.
pub fn is_in(folder: &Path) -> bool {
    folder.join(NAME).exists()
}

/// Refuses the remains of an interrupted command.
pub(super) fn refuse(path: &Path, log: &Path) -> Result<(), StorageFault> {
    let is_in_log = || is_in(log) && !path.join("member").join("store").exists();
    let folder = match is_in(path) {
        true => path,
        false if is_in_log() => log,
        false => return Ok(()),
    };
    Err(StorageFault::new(format!(
        "{} is unfinished: a restore or `utl adopt` still writes it, or was interrupted; run that \
         command again, and let it end",
        folder.display()
    )))
}

/// Removes a marker that has outlived the one in the data directory.
pub(super) fn forget(log: &Path) -> Result<(), StorageFault> {
    if is_in(log) { remove_if_present(&log.join(NAME)) } else { Ok(()) }
}

/// Creates a member with this data, in place of any remains of an earlier attempt. `complete` gets
/// the folder `member/` before a server can start from it. A failure removes what was written.
pub fn create(
    path: &Path,
    log: &Path,
    data: InitialData,
    complete: impl FnOnce(&Path) -> Result<(), StorageFault>,
) -> Result<(), StorageFault> {
    let member = path.join("member");
    let own = Marker::take(path, &|| member.exists())?;
    DataDir::remove_member(&member)?;
    let is_shared = log.canonicalize().ok() == path.canonicalize().ok();
    let is_log_apart = !is_shared && log != member.join("wal");
    let mut of_log = None;
    let write = || {
        if is_log_apart {
            of_log = Some(Marker::take(log, &|| wal::exists(log))?);
        }
        wal::remove(log)?;
        recovery::begin(&DataDir::open_unfinished(path, log)?, data)?;
        complete(&member)
    };
    let written = write();
    if written.is_err() {
        let is_log_ours = !is_log_apart || of_log.is_some();
        let removed = if is_log_ours { wal::remove(log) } else { Ok(()) };
        // The markers must stay as long as any part does.
        if removed.and_then(|()| DataDir::remove_member(&member)).is_err() {
            return written;
        }
    }
    let removed = [Some(own), of_log].iter().flatten().try_for_each(Marker::remove);
    written.and(removed)
}

/// A marker, locked until it is dropped.
struct Marker {
    path: PathBuf,
    _lock: File,
}

impl Marker {
    /// Takes over the marker in this folder, or creates one unless the folder `is_used`.
    fn take(folder: &Path, is_used: &dyn Fn() -> bool) -> Result<Self, StorageFault> {
        let refusal = |why: &str| StorageFault::new(format!("{} {why}", folder.display()));
        let path = folder.join(NAME);
        let is_new = !is_in(folder);
        let used = || refusal("holds a member's data already; choose another folder");
        if is_new && is_used() {
            return Err(used());
        }
        create_folder(folder)?;
        let file = File::options().write(true).create_new(is_new).open(&path);
        let file = file.map_err(|error| fault("cannot open", &path, &error))?;
        let is_held = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
        // A marker without links was removed after it was opened here: its command has just ended.
        if is_held || file.metadata().is_ok_and(|it| it.nlink() == 0) {
            return Err(refusal("is being written by another command; wait for its end"));
        }
        let this = Self { path, _lock: file };
        // A server may have started meanwhile.
        if is_new && is_used() {
            return this.remove().and(Err(used()));
        }
        // The marker must be durable before any data, or a crash could leave partial data without
        // it.
        sync_folder(folder).map(|()| this)
    }

    fn remove(&self) -> Result<(), StorageFault> {
        remove_if_present(&self.path)
    }
}
