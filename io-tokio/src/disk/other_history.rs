//! A file that says why a member has stopped for good: it met another history of its cluster.
//!
//! Without it, each restart would serve clients until a peer connects again.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use quorate_core::error::StorageFault;

use super::{fault, sync_folder};

/// Where the file is, or may be.
pub(crate) struct OtherHistory(PathBuf);

impl OtherHistory {
    pub(crate) fn within(member: &Path) -> Self {
        Self(member.join("other-history"))
    }

    /// Creates the file durably.
    pub(crate) fn create(&self, advice: &str) -> Result<(), StorageFault> {
        let write = |mut file: File| writeln!(file, "{advice}").and_then(|()| file.sync_all());
        File::create(&self.0).and_then(write).map_err(|e| fault("cannot create", &self.0, &e))?;
        sync_folder(self.0.parent().unwrap_or(&self.0))
    }

    /// Refuses the start if the file exists.
    pub(crate) fn check(&self) -> Result<(), StorageFault> {
        match fs::read_to_string(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(fault("cannot read", &self.0, &error)),
            Ok(advice) => {
                let advice = self.with_way_back(advice.trim_end());
                Err(StorageFault::new(format!("an earlier run has found this: {advice}")))
            }
        }
    }

    /// Adds to the advice that the file prevents a start.
    pub(crate) fn with_way_back(&self, advice: &str) -> String {
        format!("{advice}. To start with this data again, remove the file {}", self.0.display())
    }
}

#[cfg(feature = "internal")]
impl super::DataDir {
    /// Lets the member start again, because its operator has chosen its history.
    pub fn forget_other_history(&self) -> Result<(), StorageFault> {
        super::remove_if_present(&OtherHistory::within(self.member()).0)
    }
}
