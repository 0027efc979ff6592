//! Writes several files, all or none.
//!
//! ```text
//! add:     a durable draft beside each file, and a copy of the file that it replaces
//! commit:  renames the drafts; after an error, it renames the copies back
//! ```
//!
//! A process that is killed between two renames leaves old and new files, but each is whole.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use quorate_io_tokio::disk::sync_folder;
use tempfile::{Builder, TempPath};

/// Why a file is not replaced.
pub const EXISTS: &str = "it exists already, and is left as it is";

/// Files that are ready to be renamed. Dropping the set removes them.
#[derive(Default)]
pub struct FileSet(Vec<Change>);

struct Change {
    path: PathBuf,
    new: TempPath,
    old: Option<TempPath>,
}

impl FileSet {
    /// Prepares a file. `mode` is that of a new one. One that is replaced keeps its owner and mode,
    /// since a running program must still read it.
    pub fn add(&mut self, path: &Path, content: &[u8], mode: u32) -> Result<(), String> {
        let change = Change::prepare(path, content, mode);
        self.0.push(change.map_err(|error| format!("{}: {error}", path.display()))?);
        Ok(())
    }

    /// Gives all files their names. A file that has appeared meanwhile is not replaced.
    pub fn commit(self) -> Result<(), String> {
        let mut done = Vec::new();
        for Change { path, new, old } in self.0 {
            let renamed = match old {
                Some(_) => new.persist(&path),
                None => new.persist_noclobber(&path),
            };
            if let Err(failed) = renamed {
                return Err(format!("{}: {}{}", path.display(), failed.error, roll_back(done)));
            }
            done.push((path, old));
        }
        let paths: Vec<PathBuf> = done.into_iter().map(|(path, _)| path).collect();
        for folder in paths.iter().filter_map(|path| path.parent()).collect::<BTreeSet<_>>() {
            // A folder that may be written but not read cannot be synced.
            let _ = sync_folder(folder);
        }
        Ok(())
    }
}

impl Change {
    fn prepare(path: &Path, content: &[u8], mode: u32) -> io::Result<Self> {
        let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
        let old = match fs::symlink_metadata(&path) {
            Ok(found) if found.is_file() => Some(draft(&path, File::open(&path)?, mode)?),
            Ok(_) => return Err(io::Error::other(format!("{EXISTS}: it is no regular file"))),
            Err(_) => None,
        };
        Ok(Self { new: draft(&path, content, mode)?, old, path })
    }
}

/// Writes a durable file that can take the place of `path`.
fn draft(path: &Path, mut content: impl Read, mode: u32) -> io::Result<TempPath> {
    let folder = path.parent().unwrap_or(path);
    let mut draft = Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(folder)?;
    if let Ok(old) = fs::metadata(path) {
        fchown(&draft, Some(old.uid()), Some(old.gid()))?;
        draft.as_file().set_permissions(old.permissions())?;
    }
    io::copy(&mut content, &mut draft)?;
    draft.as_file().sync_all()?;
    Ok(draft.into_temp_path())
}

/// Puts the old files back. Returns a remark on each one for which that fails.
fn roll_back(done: Vec<(PathBuf, Option<TempPath>)>) -> String {
    let put_back = |(path, old): (PathBuf, Option<TempPath>)| {
        let error = match old {
            Some(old) => old.persist(&path).err()?.error,
            None => fs::remove_file(&path).err()?,
        };
        Some(format!("; {} keeps its new content: {error}", path.display()))
    };
    done.into_iter().filter_map(put_back).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_rename_puts_earlier_files_back() {
        let dir = tempfile::tempdir().unwrap();
        let [replaced, created, blocked] = ["a", "b", "c"].map(|name| dir.path().join(name));
        fs::write(&replaced, "old").unwrap();
        let mut files = FileSet::default();
        for path in [&replaced, &created, &blocked] {
            files.add(path, b"new", 0o600).unwrap();
        }
        fs::create_dir(&blocked).unwrap();
        assert!(files.commit().is_err());
        assert_eq!(fs::read(&replaced).unwrap(), b"old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}
