//! A file that says why a member has stopped for good: it met another *history* of its cluster,
//! which means that the committed logs have diverged.
//!
//! Without it, each restart would serve clients until a peer connects again.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use quorate_core::error::StorageFault;

use super::{fault, sync_folder};

const WITHOUT_ADVICE: &str = "this member has another history than its cluster; its log says more";

/// The path of the file, which may not exist.
#[derive(Clone)]
pub(crate) struct OtherHistory(PathBuf);

impl OtherHistory {
    pub(crate) fn within(member: &Path) -> Self {
        Self(member.join("other-history"))
    }

    /// Creates the file durably.
    pub(crate) fn create(&self, advice: &str) -> Result<(), StorageFault> {
        let mut file = File::create(&self.0).map_err(|e| fault("cannot create", &self.0, &e))?;
        // A failure is ignored: even an empty file prevents a start, and a full disk usually has
        // room for that.
        writeln!(file, "{advice}").and_then(|()| file.sync_all()).ok();
        sync_folder(self.0.parent().unwrap_or(&self.0))
    }

    /// The advice in the file, if that exists. A full disk may have left it empty.
    pub(crate) fn read(&self) -> Result<Option<String>, StorageFault> {
        match fs::read_to_string(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(fault("cannot read", &self.0, &error)),
            Ok(advice) if advice.trim().is_empty() => Ok(Some(WITHOUT_ADVICE.to_owned())),
            Ok(advice) => Ok(Some(advice.trim_end().to_owned())),
        }
    }

    /// Appends to the advice how to start again: by removing this file.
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
