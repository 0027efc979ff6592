//! The file with the data directory's [`Identity`]: a random ID of this directory, and the IDs of
//! its peers' directories. It lies in the log's folder, so that it is lost together with the log.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorate_core::error::StorageFault;
use quorate_core::lifecycle::Identity;
use tracing::warn;

use super::{remove_if_present, replace_file, wal};

/// The path of the file, which may not exist.
#[derive(Clone, Debug)]
pub(crate) struct IdentityFile(PathBuf);

impl IdentityFile {
    pub(crate) fn beside(wal: &Path) -> Self {
        Self(wal.join("identity"))
    }

    pub(super) fn exists(&self) -> bool {
        self.0.exists()
    }

    /// `None` if it is missing or damaged. The directory then gets a new ID, which only keeps a
    /// member without data from voting.
    pub(crate) fn read(&self) -> Result<Option<Identity>, StorageFault> {
        match std::fs::read(&self.0) {
            Ok(text) => {
                let identity = Identity::parse(&text);
                if identity.is_none() {
                    warn!(
                        path = %self.0.display(),
                        "the record of this data directory is damaged, and is replaced; the \
                         member forgets its peers' directories, and they take its own for a new one"
                    );
                }
                Ok(identity)
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(wal::read_fault(&self.0, &error)),
        }
    }

    /// Replaces the file durably.
    pub(crate) fn write(&self, identity: &Identity) -> Result<(), StorageFault> {
        replace_file(&self.0, identity.to_text().as_bytes())
    }

    pub(super) fn remove(&self) -> Result<(), StorageFault> {
        remove_if_present(&self.0)
    }
}
