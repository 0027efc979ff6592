//! Saves a snapshot of a stopped member, in the format that `ctl snapshot save` gets from a running
//! one.
//!
//! The store of a stopped member may lack the last entries of its log. They are applied in memory,
//! so the snapshot has everything that the member acknowledged; its data stays as it is.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::member::Config;
use quorate_core::schema::stored_metadata;
use quorate_core::storage::{LogRead as _, StateRead};
use quorate_io_tokio::bolt::BoltSnapshot;
use quorate_io_tokio::bootstrap::replay::Replayed;
use quorate_io_tokio::disk::{MemberIdentity, wal};

use super::{Failure, directory};
use crate::command_line::part_file::PartFile;

/// Saves the state after the last entry of a member's log.
pub(super) fn save(
    path: &Path,
    data_dir: &Path,
    wal_dir: &Path,
    timeout: Duration,
) -> Result<String, Failure> {
    let readable = directory::ReadableDir::lock(data_dir, wal_dir, Some(path), timeout)?;
    let dir = &readable.dir;
    let rows = readable.rows()?;
    let stored = stored_metadata(&*rows)?;
    let (MemberIdentity { member, cluster }, log, _) = wal::read(dir.wal(), &stored)?;
    let config = Config::of(member, cluster);
    let replayed =
        Replayed::of(&config, (&stored, rows), &log.load(&stored)?).map_err(Failure::new)?;
    save_rows(path, &replayed.rows)?;
    let (index, term) = replayed.last;
    let revision = replayed.view.kv().revision();
    eprintln!("saved member {member} at term {term}, entry {index}, revision {revision}");
    Ok(format!("Snapshot saved at {}\n", path.display()))
}

/// Writes a snapshot file with these rows.
pub(crate) fn save_rows(path: &Path, rows: &Arc<dyn StateRead>) -> Result<(), Failure> {
    // A link stays, and its target is replaced.
    let target = path.is_symlink().then(|| path.canonicalize().ok()).flatten();
    let mut file = PartFile::create(target.as_deref().unwrap_or(path)).map_err(Failure::new)?;
    for piece in BoltSnapshot::measure_saved(rows)?.with_checksum() {
        file.write(&piece?).map_err(Failure::new)?;
    }
    file.complete().map_err(Failure::new)
}
