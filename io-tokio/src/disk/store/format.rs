//! The file that says that a store's records go to *segments*, Quorate's own append-only files, and
//! not to fjall, the storage engine.
//!
//! It also keeps older releases out, which would take such a store for a damaged one. Before they
//! open anything, they remove each folder whose name ends in `.incoming`. They fail at this file,
//! and print its name.

use std::fs::File;
use std::path::Path;

use quorate_core::error::StorageFault;

use crate::disk::{fault, sync_folder};

pub(super) const NAME: &str = "older-releases-cannot-read-this-store.incoming";

/// Whether the store in `folder` uses segments.
pub(in crate::disk) fn uses_segments(folder: &Path) -> bool {
    folder.join(NAME).is_file()
}

/// Creates the file durably, so that the store uses segments from now on.
pub(super) fn begin_segments(folder: &Path) -> Result<(), StorageFault> {
    let path = folder.join(NAME);
    File::create(&path).map_err(|error| fault("cannot create", &path, &error))?;
    sync_folder(folder)
}
