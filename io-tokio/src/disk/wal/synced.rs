//! A note of the log's end after the last successful sync.
//!
//! ```text
//! wal/synced    sequence(8) offset(8) checksum(4)      numbers are little endian
//! ```
//!
//! After a crash any sector of the last step may be missing, and the scan cannot distinguish that
//! from a sector that was lost later. So the log's end is noted here after each successful sync:
//! everything before it was on the disk, and if it is incomplete now, it is damaged. The note
//! itself is never synced. After a killed process the newest note is found; after a power cut an
//! older one, which is still correct, or none.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use quorate_core::error::StorageFault;

use crate::disk::remove_if_present;

/// The file's name; etcd's tools ignore the file.
const NAME: &str = "synced";

/// The end of the synced records: a segment and an offset in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Synced {
    pub(super) sequence: u64,
    pub(super) offset: u64,
}

impl Synced {
    /// Reads the note; `None` if it is missing or invalid.
    pub(super) fn read(folder: &Path) -> Option<Self> {
        let bytes = std::fs::read(folder.join(NAME)).ok()?;
        let [sequence, offset] = [bytes.get(..8)?, bytes.get(8..16)?];
        let number = |bytes: &[u8]| bytes.try_into().map(u64::from_le_bytes).ok();
        let this = Self { sequence: number(sequence)?, offset: number(offset)? };
        (this.encode()[..] == bytes[..]).then_some(this)
    }

    /// Removes the note durably, if there is one.
    pub(super) fn remove(folder: &Path) -> Result<(), StorageFault> {
        remove_if_present(&folder.join(NAME))
    }

    fn encode(self) -> [u8; 20] {
        let mut bytes = [0; 20];
        bytes[..8].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.offset.to_le_bytes());
        let checksum = crc32c::crc32c(&bytes[..16]);
        bytes[16..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }
}

/// Writes notes. Without its file none are written, and the scan may take damage for a crash.
#[derive(Debug)]
pub(super) struct Notes(Option<File>);

impl Notes {
    pub(super) fn open(folder: &Path) -> Self {
        let mut options = File::options();
        options.write(true).create(true).truncate(false).mode(0o600);
        Self(options.open(folder.join(NAME)).ok())
    }

    pub(super) fn write(&self, synced: Synced) {
        if let Some(file) = &self.0 {
            // After a failure the older note stays, which is still correct.
            let _ = file.write_all_at(&synced.encode(), 0);
        }
    }
}
