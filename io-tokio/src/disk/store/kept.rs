//! Keeps the last *generation* (one complete store) that a repair replaced although its files were
//! undamaged: its data only differed from the majority's.
//!
//! Readers may still use its folder, so it is moved only when it would otherwise be removed. Until
//! then an empty marker file beside it records the decision, also for the next start.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use quorate_core::error::StorageFault;

use crate::disk::{fault, sync_folder};

const NOTE: &str = "kept";
pub(super) const KEPT: &str = "replaced";

/// Notes durably that this generation must not be removed.
pub(super) fn keep(generation: &Path) -> Result<(), StorageFault> {
    let note = generation.with_extension(NOTE);
    File::create(&note).map_err(|error| fault("cannot create", &note, &error))?;
    tracing::warn!(
        path = %generation.with_file_name(KEPT).display(),
        "the leader's snapshot replaces data that differs; that data is kept until the next repair"
    );
    sync_folder(note.parent().unwrap_or(&note))
}

/// Removes a generation that is not used any more, or moves it aside if it is kept.
pub(super) fn dispose(generation: &Path) -> io::Result<()> {
    let note = generation.with_extension(NOTE);
    let aside = generation.with_file_name(KEPT);
    if !note.try_exists()? {
        return fs::remove_dir_all(generation);
    }
    if aside.try_exists()? {
        fs::remove_dir_all(&aside)?;
    }
    fs::rename(generation, aside)?;
    fs::remove_file(note)
}
