//! A note of the log's end after the last successful sync.
//!
//! ```text
//! wal/synced    sequence(8) offset(8) checksum(4)      numbers are little endian
//! wal/in-use    inode(8) birth time(8) checksum(4)     of `synced`; removed when the log is closed
//! ```
//!
//! After a crash, any sector written since the last sync may be missing, and reading the log cannot
//! distinguish that from a sector that was lost later. So the log's end is noted here after each
//! successful sync: everything before it was on the disk, and if it is incomplete now, it is
//! damaged. The note itself is never synced. After a killed process the newest note is found; after
//! a power cut an older one, which is still correct, or none.
//!
//! If an open log is copied, the segment may be copied before the note, which is then ahead of it.
//! Such a copy is recognised by `in-use`, which identifies a different file than the `synced`
//! beside it. That never happens in the original, nor in a copy of a closed log.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use quorate_core::error::StorageFault;

use crate::disk::remove_if_present;

/// The names of the files; etcd's tools ignore them.
pub(super) const NAME: &str = "synced";
const IN_USE: &str = "in-use";

/// Whether there is such a note, which etcd never writes.
pub(in crate::disk) fn has_note(folder: &Path) -> bool {
    folder.join(NAME).exists()
}

/// The end of the synced records: a segment and an offset in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SyncedPosition {
    pub(super) sequence: u64,
    pub(super) offset: u64,
}

impl SyncedPosition {
    /// Reads the note; `None` if it is missing or invalid.
    pub(super) fn read(folder: &Path) -> Option<Self> {
        load(&folder.join(NAME)).map(|[sequence, offset]| Self { sequence, offset })
    }

    /// Removes the note durably, if there is one.
    pub(super) fn remove(folder: &Path) -> Result<(), StorageFault> {
        remove_if_present(&folder.join(NAME))?;
        remove_if_present(&folder.join(IN_USE))
    }
}

/// Whether the log in `folder` was copied from one that was not closed.
pub(super) fn is_copy(folder: &Path) -> bool {
    load(&folder.join(IN_USE)).is_some_and(|original| file_identity(folder) != Some(original))
}

/// Identifies the note's file, as distinct from all copies of it. Inode numbers are reused, so the
/// creation time counts too, if the file system records it. The device number is left out because
/// it can change at a reboot.
fn file_identity(folder: &Path) -> Option<[u64; 2]> {
    let file = folder.join(NAME).metadata().ok()?;
    let born = file.created().ok().and_then(|born| born.duration_since(UNIX_EPOCH).ok());
    Some([file.ino(), born.unwrap_or_default().as_nanos() as u64])
}

fn load(path: &Path) -> Option<[u64; 2]> {
    let bytes = std::fs::read(path).ok()?;
    let number = |at: usize| Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
    let numbers = [number(0)?, number(8)?];
    (encode(numbers)[..] == bytes[..]).then_some(numbers)
}

fn encode([first, second]: [u64; 2]) -> [u8; 20] {
    let mut bytes = [0; 20];
    bytes[..8].copy_from_slice(&first.to_le_bytes());
    bytes[8..16].copy_from_slice(&second.to_le_bytes());
    let checksum = crc32c::crc32c(&bytes[..16]);
    bytes[16..].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

/// The file `synced`, open for writing. If it cannot be opened, no position is noted, and the next
/// start may mistake damage for a torn write.
#[derive(Debug)]
pub(super) struct SyncedPositionFile {
    file: Option<File>,
    folder: PathBuf,
}

impl SyncedPositionFile {
    /// Opens the file. A copied log counts as an original from now on, so the note that was copied
    /// with it, which may be ahead of its segment, is removed first.
    pub(super) fn open(folder: &Path) -> Result<Self, StorageFault> {
        if is_copy(folder) {
            SyncedPosition::remove(folder)?;
        }
        let mut options = File::options();
        options.write(true).create(true).truncate(false).mode(0o600);
        let file = options.open(folder.join(NAME)).ok();
        if let (Some(own), Ok(in_use)) = (file_identity(folder), options.open(folder.join(IN_USE)))
        {
            // After a failure, copies count as originals.
            let _ = in_use.write_all_at(&encode(own), 0);
        }
        Ok(Self { file, folder: folder.to_path_buf() })
    }

    pub(super) fn write(&self, synced: SyncedPosition) {
        if let Some(file) = &self.file {
            // After a failure the older note stays, which is still correct.
            let _ = file.write_all_at(&encode([synced.sequence, synced.offset]), 0);
        }
    }
}

impl Drop for SyncedPositionFile {
    fn drop(&mut self) {
        // A rollback may have put a copy in this place before the member has stopped.
        if !is_copy(&self.folder) {
            let _ = std::fs::remove_file(self.folder.join(IN_USE));
        }
    }
}
