//! Folders for data that ends with its member.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::Error;

/// Size of the log's files. Each is allocated at once, and many clusters may run side by side.
pub(super) const SEGMENT_BYTES: u64 = 4 << 20;
/// A file system in memory. A new store takes some hundred syncs, which cost nothing there.
const IN_MEMORY: &str = "/dev/shm";
/// The room that it must have. In a container it is tiny.
const FREE_BYTES_MIN: u64 = 2 << 30;

/// Creates a folder that is removed when it is dropped: in `parent`, else in `TMPDIR`, else in
/// memory if there is room, else in `/tmp`.
///
/// # Errors
/// The folder cannot be created.
pub fn folder(parent: Option<&Path>) -> Result<TempDir, Error> {
    let create = |parent: PathBuf| TempDir::with_prefix_in("quorate-", parent);
    let named = parent.map(PathBuf::from).or_else(|| std::env::var_os("TMPDIR").map(PathBuf::from));
    let has_room = || {
        let disk = rustix::fs::statvfs(IN_MEMORY);
        disk.is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= FREE_BYTES_MIN)
    };
    let created = match named {
        Some(parent) => create(parent),
        None if has_room() => create(IN_MEMORY.into()).or_else(|_| create(std::env::temp_dir())),
        None => create(std::env::temp_dir()),
    };
    created.map_err(Error::cannot("create a temporary folder"))
}
