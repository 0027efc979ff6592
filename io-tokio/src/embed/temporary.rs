//! Temporary data directories, which are removed when their member is dropped.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::Error;

/// Size of each file of the Raft log. It is small, because each file is preallocated and many
/// clusters may run side by side.
pub(super) const SEGMENT_BYTES: u64 = 4 << 20;
/// A file system in memory. A new store takes a few hundred fsyncs, which cost nothing there.
const IN_MEMORY: &str = "/dev/shm";
/// The free space that `IN_MEMORY` must have to be used. In a container it is often tiny.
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
