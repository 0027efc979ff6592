//! A file beside the log that says that its member had no log before.
//!
//! A member whose log has no data yet may have lost what it acknowledged, and then must not vote
//! ([`Config::has_served`](quorate_core::member::Config::has_served)). With this file it has lost
//! nothing, even if no other member can confirm that any more. It lies in the log's folder, so that
//! it is lost together with the log.

use std::fs::File;
use std::path::{Path, PathBuf};

use quorate_core::error::StorageFault;

use super::identity::IdentityFile;
use super::{fault, remove_if_present, sync_folder};

/// The file's name. It is not taken for a segment.
const NAME: &str = "first-log";

/// The path of the file, which may not exist.
#[derive(Clone, Debug)]
pub struct FirstLog(PathBuf);

impl FirstLog {
    pub(super) fn beside(wal: &Path) -> Self {
        Self(wal.join(NAME))
    }

    /// The identity file in the same folder.
    pub(crate) fn identity(&self) -> IdentityFile {
        IdentityFile::beside(self.0.parent().unwrap_or(&self.0))
    }

    /// Whether this log is known to be the member's first.
    pub fn exists(&self) -> bool {
        self.0.exists()
    }

    pub(super) fn remove(&self) -> Result<(), StorageFault> {
        remove_if_present(&self.0)
    }

    /// Creates the file durably.
    pub fn create(&self) -> Result<(), StorageFault> {
        let created = File::create(&self.0).and_then(|file| file.sync_all());
        created.map_err(|error| fault("cannot create", &self.0, &error))?;
        sync_folder(self.0.parent().unwrap_or(&self.0))
    }
}
