//! A file that says that a member has run without `--join` before its cluster managed itself.
//!
//! `--join` has other defaults for listeners, which must not open the ports of such a member. The
//! ports are bound before the store is open, so the store cannot tell this.

use std::fs::File;
use std::path::{Path, PathBuf};

use quorate_core::error::StorageFault;

use super::{fault, sync_parent};

/// The path of the file, which may not exist.
#[derive(Clone, Debug)]
pub struct WithoutJoin(PathBuf);

impl WithoutJoin {
    /// The file in the folder `member/`.
    pub fn within(member: &Path) -> Self {
        Self(member.join("began-without-join"))
    }

    pub(crate) fn exists(&self) -> bool {
        self.0.exists()
    }

    /// Creates the file durably, unless it exists.
    pub fn create(&self) -> Result<(), StorageFault> {
        if self.exists() {
            return Ok(());
        }
        File::create(&self.0).map_err(|error| fault("cannot create", &self.0, &error))?;
        sync_parent(&self.0)
    }
}
