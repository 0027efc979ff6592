//! A *placeholder* is a generation (one complete store) without data, which stands in for a damaged
//! one until the leader's snapshot arrives.
//!
//! Until then, the damaged generation may be the cluster's last copy: a read error can hit all
//! members, and be transient. So it is kept, and each start tries it again.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use quorate_core::error::StorageFault;

use super::{Store, name, remove_old_generations, rename};
use crate::disk::fault;

/// An empty file in the placeholder's folder.
const MARKER: &str = "placeholder";
const DAMAGED: &str = "damaged";

pub(super) fn create_marker(generation: &Path) -> Result<(), StorageFault> {
    let marker = generation.join(MARKER);
    File::create(&marker).map(drop).map_err(|error| fault("cannot create", &marker, &error))
}

pub(super) fn is_marked(generation: &Path) -> Result<bool, StorageFault> {
    generation.join(MARKER).try_exists().map_err(|error| fault("cannot read", generation, &error))
}

/// Moves a damaged generation aside, replacing the one that was kept before. A placeholder has no
/// data, and is discarded instead. Returns the path of the kept generation.
pub(super) fn set_aside(generation: &Path, folder: &Path) -> Result<PathBuf, StorageFault> {
    let aside = folder.join(DAMAGED);
    if is_marked(generation)? {
        // The rename marks it as garbage atomically. If it were deleted in place, a crash could
        // leave it half removed and without its marker.
        rename(generation, &generation.with_extension("incoming"), folder)?;
        return Ok(aside);
    }
    if aside.is_dir() {
        fs::remove_dir_all(&aside).map_err(|error| fault("cannot remove", &aside, &error))?;
    }
    rename(generation, &aside, folder)?;
    Ok(aside)
}

impl Store {
    /// Puts the damaged generation back, if no snapshot has replaced it yet.
    pub(crate) fn retry_damaged(folder: &Path) -> Result<(), StorageFault> {
        if !folder.is_dir() {
            return Ok(());
        }
        let newest = remove_old_generations(folder)?;
        let damaged = folder.join(DAMAGED);
        if !is_marked(&folder.join(name(newest)))? || !damaged.is_dir() {
            return Ok(());
        }
        tracing::info!("no snapshot has replaced the store that was set aside: trying it again");
        rename(&damaged, &folder.join(name(newest + 1)), folder)
    }

    /// Whether `path` is a generation that is only kept for the operator.
    pub(crate) fn is_given_up(folder: &Path, path: &Path) -> bool {
        if path != folder.join(DAMAGED) {
            return path == folder.join(super::kept::KEPT);
        }
        let mut generations = fs::read_dir(folder).into_iter().flatten().flatten();
        !generations.any(|generation| is_marked(&generation.path()) == Ok(true))
    }
}
