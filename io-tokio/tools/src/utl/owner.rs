//! Keeps a data directory usable for its member after root has run a command on it.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use quorate_io_tokio::disk::DataDir;
use rustix::fs::{Dir, Mode, OFlags, openat};
use rustix::io::Errno;

/// Longest time by which a file's timestamp lags behind the clock.
const LAG_MAX: Duration = Duration::from_secs(2);

/// Gives root's new files in the store and the log to their folder's owner, when it is dropped.
pub(super) struct OwnerGuard {
    folders: [PathBuf; 2],
    /// Older files stay as they are, because `--wal-dir` may hold files of others.
    since: SystemTime,
}

impl OwnerGuard {
    pub(super) fn new(dir: &DataDir) -> Self {
        Self { folders: [dir.store(), dir.wal().to_owned()], since: SystemTime::now() - LAG_MAX }
    }
}

impl Drop for OwnerGuard {
    fn drop(&mut self) {
        if !rustix::process::geteuid().is_root() {
            return;
        }
        for path in self.folders.iter().filter(|path| path.is_dir()) {
            if let Err(error) =
                File::open(path).and_then(|folder| give_to_owner(&folder, self.since))
            {
                eprintln!(
                    "files in {} may belong to root: {error}; give them to the member's user with \
                     `chown -R` before you start it",
                    path.display()
                );
            }
        }
    }
}

/// Leaves links alone, because the folder's owner could point them at any file of root.
fn give_to_owner(folder: &File, since: SystemTime) -> io::Result<()> {
    let owner = folder.metadata()?;
    if owner.uid() == 0 {
        return Ok(());
    }
    for entry in Dir::read_from(folder)? {
        let entry = entry?;
        if [c".", c".."].contains(&entry.file_name()) {
            continue;
        }
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = match openat(folder, entry.file_name(), flags, Mode::empty()) {
            Err(Errno::LOOP | Errno::NOENT) => continue,
            opened => File::from(opened?),
        };
        let found = file.metadata()?;
        let is_new = found.uid() == 0 && found.modified()? >= since;
        if is_new && (found.is_dir() || found.nlink() == 1) {
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        }
        if found.is_dir() {
            give_to_owner(&file, since)?;
        }
    }
    Ok(())
}
