//! A file that appears complete or not at all: until then, its name ends in `.part`.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use quorate_io_tokio::disk::sync_folder;

/// The unfinished file of a snapshot, removed when dropped. Errors have etcdctl's words.
pub struct PartFile {
    path: PathBuf,
    part: PathBuf,
    file: File,
}

impl PartFile {
    /// Creates the unfinished file, which only its owner can read.
    pub fn create(path: &Path) -> Result<Self, String> {
        // The complete file would take the place of a pipe or a device.
        if fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir()) {
            return Err(format!("{} is no regular file; name one", path.display()));
        }
        let mut part = path.as_os_str().to_owned();
        part.push(".part");
        let part = PathBuf::from(part);
        let mut options = OpenOptions::new();
        let failed = |why| format!("could not open {0} (open {0}: {why})", part.display());
        let opened = options.write(true).create(true).truncate(false).mode(0o600).open(&part);
        let file = opened.map_err(|error| failed(plain(&error)))?;
        // Two commands would mix their bytes, and the first would publish them.
        if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) || !is_at(&file, &part) {
            return Err(failed("another command is writing it".into()));
        }
        // The file may be left from an earlier attempt. Not every file system has modes.
        let _ = file.set_permissions(Permissions::from_mode(0o600));
        file.set_len(0).map_err(|error| failed(plain(&error)))?;
        Ok(Self { path: path.to_owned(), part, file })
    }

    /// Appends bytes.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        let written = self.file.write_all(bytes);
        written.map_err(|error| format!("could not write snapshot: {}", plain(&error)))
    }

    /// Makes the file durable, and gives it its name.
    pub fn complete(self) -> Result<(), String> {
        let synced = self.file.sync_all();
        synced.map_err(|error| format!("could not fsync snapshot: {}", plain(&error)))?;
        fs::rename(&self.part, &self.path).map_err(|error| {
            format!("could not rename {} to {} ({error})", self.part.display(), self.path.display())
        })?;
        // A folder that may be written but not read cannot be synced.
        let _ = self.path.parent().map(sync_folder);
        Ok(())
    }
}

impl Drop for PartFile {
    fn drop(&mut self) {
        // A complete file has another name by now.
        if is_at(&self.file, &self.part) {
            let _ = fs::remove_file(&self.part);
        }
    }
}

fn is_at(file: &File, path: &Path) -> bool {
    let inode = |found: io::Result<fs::Metadata>| found.map(|it| it.ino()).ok();
    inode(file.metadata()) == inode(fs::metadata(path))
}

fn plain(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}
