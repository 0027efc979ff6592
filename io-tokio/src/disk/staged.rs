//! The store that `--restore-from` writes, before it is the member's.
//!
//! ```text
//! member/staged-restore-*/     a staged store; the next start removes it
//! member/installing-restore    while store and log are put in place; the next start removes both
//! ```
//!
//! The log may be on another disk, so no single rename can install both.
//!
//! Invariant: the marker is created only beside an empty store and no log, and is gone before the
//! member opens. So nothing beside it was ever served.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use quorate_core::error::StorageFault;
use quorate_core::output::Persist;
use quorate_core::storage::{HardState, SnapshotMetadata, StateRead};
use tempfile::TempDir;

use super::store::Store;
use super::{
    DataDir, MemberIdentity, fault, recovery, remove_if_present, replace_file, sync_folder, wal,
};
use crate::test_points;

const PREFIX: &str = "staged-restore-";
const MARKER: &str = "installing-restore";
const STORE: &str = "store";

/// A complete store, which is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct Staged {
    folder: TempDir,
    pub(crate) identity: MemberIdentity,
    log_start: (SnapshotMetadata, HardState),
}

impl Staged {
    /// Writes these rows below the folder `member`.
    pub(crate) fn write(
        member: &Path,
        identity: MemberIdentity,
        rows: Arc<dyn StateRead>,
        log_start: (SnapshotMetadata, HardState),
    ) -> Result<Self, StorageFault> {
        let folder = TempDir::with_prefix_in(PREFIX, member);
        let folder = folder.map_err(|error| fault("cannot create a folder in", member, &error))?;
        Store::create(&folder.path().join(STORE), rows)?;
        test_points::pass("restore-staged");
        Ok(Self { folder, identity, log_start })
    }

    /// Makes it the data of a directory without a log, whose store must be empty and closed.
    pub(crate) fn install(
        self,
        dir: &DataDir,
        settings: &wal::Settings,
    ) -> Result<(), StorageFault> {
        assert!(!dir.is_initialised(), "a restore never replaces a log");
        recovery::check_store_is_empty(dir)?;
        let marker = dir.member().join(MARKER);
        let store = self.folder.path().join(STORE);
        replace_file(&marker, b"")?;
        remove_folder(&dir.store())?;
        fs::rename(&store, dir.store()).map_err(|error| fault("cannot move", &store, &error))?;
        sync_folder(self.folder.path())?;
        sync_folder(dir.member())?;
        let snapshot = Some(self.log_start.0);
        let hard_state = Some(self.log_start.1);
        let first = Persist { snapshot, entries: Vec::new(), hard_state, number: 0 };
        recovery::begin_log(dir, self.identity, first, settings)?;
        test_points::pass("restore-installing");
        remove_if_present(&marker)
    }
}

/// Removes what an interrupted restore has left.
pub(crate) fn discard_remains(dir: &DataDir) -> Result<(), StorageFault> {
    let member = dir.member();
    let marker = dir.member().join(MARKER);
    if marker.exists() {
        tracing::info!("the last start ended within --restore-from; its data is discarded");
        wal::remove(dir.wal())?;
        remove_folder(&dir.store())?;
        sync_folder(member)?;
        remove_if_present(&marker)?;
    }
    let unlisted = |error| fault("cannot list", member, &error);
    for entry in fs::read_dir(member).map_err(unlisted)? {
        let entry = entry.map_err(unlisted)?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            remove_folder(&entry.path())?;
        }
    }
    Ok(())
}

fn remove_folder(folder: &Path) -> Result<(), StorageFault> {
    if !folder.is_dir() {
        return Ok(());
    }
    fs::remove_dir_all(folder).map_err(|error| fault("cannot remove", folder, &error))
}
