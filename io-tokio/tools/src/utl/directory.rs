//! Opens, defragments and migrates a stopped member's data directory.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::CLUSTER_VERSION;
use quorate_core::schema::meta;
use quorate_core::storage::{StateRead, Table};
use quorate_io_tokio::disk::store::Store;
use quorate_io_tokio::disk::{CompactionPriority, DataDir, StateWrite};
use quorate_io_tokio::units::show_bytes;
use quorate_io_tokio::version;
use rustix::fs::{Access, access};
use tempfile::TempDir;

use super::Failure;
use super::owner::OwnerGuard;

/// A locked data directory, for commands that only read it.
///
/// The store cannot be opened without writing to it. On a read-only volume, a temporary copy is
/// opened instead.
pub(super) struct ReadableDir {
    /// This field comes first, so that it is dropped while the directory is locked.
    _owner: Option<OwnerGuard>,
    pub(super) dir: DataDir,
    copy: Option<TempDir>,
}

impl ReadableDir {
    /// Locks a data directory. The copy is made in the system's folder for temporary files or, if
    /// that fails, in the folder of the command's `output`.
    pub(super) fn lock(
        data_dir: &Path,
        wal_dir: &Path,
        output: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let dir = lock(data_dir, wal_dir, timeout)?;
        let store = dir.store();
        if access(&store, Access::WRITE_OK).is_ok() {
            return Ok(Self { _owner: Some(OwnerGuard::new(&dir)), dir, copy: None });
        }
        let copy_to = |folder: &Path| {
            let private = fs::Permissions::from_mode(0o700);
            let copy = tempfile::Builder::new()
                .prefix("quorate")
                .permissions(private)
                .tempdir_in(folder)?;
            copy_store(&store.canonicalize()?, copy.path()).map(|()| copy)
        };
        let copied = copy_to(&std::env::temp_dir())
            .or_else(|error| output.and_then(Path::parent).map_or(Err(error), &copy_to));
        let copy = copied.map_err(|error| {
            let store = store.display();
            let advice = "set TMPDIR to a writable folder with room";
            Failure::new(format!("cannot copy the read-only store {store}: {error}; {advice}"))
        })?;
        eprintln!("{} is read-only: reading a copy in {}", store.display(), copy.path().display());
        Ok(Self { _owner: None, dir, copy: Some(copy) })
    }

    /// Likewise, for commands that do not read the log.
    pub(super) fn lock_store(data_dir: &Path, timeout: Duration) -> Result<Self, Failure> {
        Self::lock(data_dir, &data_dir.join("member").join("wal"), None, timeout)
    }

    /// Opens the store, and returns a view of all rows. It must be dropped before `self`.
    pub(super) fn rows(&self) -> Result<Arc<dyn StateRead>, Failure> {
        let folder = self.copy.as_ref().map_or_else(|| self.dir.store(), |it| it.path().into());
        Ok(Store::open(&folder)?.snapshot())
    }
}

/// Copies a store into an empty folder. Tables and segments are large and never change, so they are
/// only linked, unless they cannot be synced, which opening does.
fn copy_store(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let source = from.join(&name);
        let target = to.join(&name);
        if source.is_dir() {
            fs::create_dir(&target)?;
            copy_store(&source, &target)?;
            continue;
        }
        let mut file = File::open(&source)?;
        if (from.ends_with("tables") || from.ends_with("records")) && file.sync_all().is_ok() {
            symlink(&source, &target)?;
        } else {
            io::copy(&mut file, &mut File::create(&target)?)?;
        }
    }
    Ok(())
}

/// Locks a data directory, which must hold a member's store.
pub(super) fn lock(data_dir: &Path, wal_dir: &Path, timeout: Duration) -> Result<DataDir, Failure> {
    let dir = DataDir::open_stopped(data_dir, wal_dir, timeout)?;
    if !dir.store().is_dir() {
        return Err(Failure::new(format!(
            "{} holds no member's data: {} is missing",
            data_dir.display(),
            dir.store().display()
        )));
    }
    Ok(dir)
}

/// Frees the space of deleted rows.
pub(super) fn defragment(data_dir: &Path, timeout: Duration) -> Result<String, Failure> {
    let dir = lock(data_dir, &data_dir.join("member").join("wal"), timeout)?;
    let _owner = OwnerGuard::new(&dir);
    let mut store = Store::open(&dir.store())?;
    let before = store.size().allocated;
    store.defragment()(CompactionPriority::AtOnce)?;
    let after = store.size().allocated;
    let before = show_bytes(before);
    let after = show_bytes(after);
    eprintln!("finished defragmenting directory: {before} before, {after} now");
    Ok(String::new())
}

/// Succeeds if the data has the target version already. Quorate has a single storage version, so
/// nothing can be migrated.
pub(super) fn migrate(
    data_dir: &Path,
    target: &str,
    is_forced: bool,
    timeout: Duration,
) -> Result<String, Failure> {
    let numbers: Option<Vec<u32>> = target.split('.').map(|part| part.parse().ok()).collect();
    match numbers.as_deref() {
        Some([major, minor]) if (*major, *minor) >= (3, 5) => {}
        Some([_, _]) => {
            let text = format!("target version \"{target}\" not supported. Minimal \"3.5\"");
            return Err(Failure::usage(text));
        }
        _ => {
            return Err(Failure::usage(format!(
                "wrong target version format, expected \"X.Y\", got \"{target}\""
            )));
        }
    }
    let readable = ReadableDir::lock_store(data_dir, timeout)?;
    let row = readable.rows()?.get(Table::Meta, meta::STORAGE_VERSION.as_bytes())?;
    let found = row.map(|row| String::from_utf8_lossy(&row).into_owned());
    let found = found.unwrap_or_else(|| CLUSTER_VERSION.to_owned());
    if version::minor(&found) == target {
        eprintln!("storage version up-to-date: {target}");
        return Ok(String::new());
    }
    let forced = if is_forced { ", even with --force" } else { "" };
    Err(Failure::new(format!(
        "{} has storage version {} and cannot be migrated to {target}{forced}; to use etcd \
         {target}, save a snapshot of the running member and restore it there",
        data_dir.display(),
        version::minor(&found)
    )))
}
