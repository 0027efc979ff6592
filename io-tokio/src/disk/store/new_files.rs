//! Syncs files while fjall writes them.
//!
//! fjall syncs a file once, at its end. The disk then writes many megabytes at once, and the log's
//! next sync waits behind all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirEntry, File};
use std::io;
use std::path::{Path, PathBuf};

/// Lists the files of a table, which are named by numbers.
pub(super) fn file_numbers(folder: &Path) -> io::Result<BTreeSet<u64>> {
    let number = |entry: io::Result<DirEntry>| {
        let name = entry.map(|entry| entry.file_name());
        name.map(|name| name.to_str().and_then(|name| name.parse::<u64>().ok())).transpose()
    };
    std::fs::read_dir(folder)?.filter_map(number).collect()
}

/// The files of a table that were created after this was, by anybody.
pub(super) struct NewFiles {
    folder: PathBuf,
    /// The highest number at the beginning. Files are named by ascending numbers.
    last_before: u64,
    /// The length of each file when it was last synced.
    lengths: BTreeMap<u64, u64>,
}

impl NewFiles {
    pub(super) fn of(folder: PathBuf) -> Self {
        // If the folder cannot be read, all files count as new.
        let last_before = file_numbers(&folder).into_iter().flatten().max().unwrap_or(0);
        Self { folder, last_before, lengths: BTreeMap::new() }
    }

    /// Syncs the files that have grown.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        // A failure is harmless (there may be no free descriptor): fjall syncs each file at its
        // end.
        let Ok(numbers) = file_numbers(&self.folder) else { return Ok(()) };
        for number in numbers.into_iter().filter(|number| *number > self.last_before) {
            // Another compaction may have removed the file.
            let Ok(file) = File::open(self.folder.join(number.to_string())) else { continue };
            let length = file.metadata()?.len();
            if self.lengths.insert(number, length) != Some(length) {
                file.sync_data()?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_came_since_are_synced_once_for_each_length() {
        let folder = crate::disk::memory_dir();
        let write = |name: &str, text| std::fs::write(folder.path().join(name), text).unwrap();
        for name in ["9", "10", "current"] {
            write(name, "before");
        }
        let mut files = NewFiles::of(folder.path().to_path_buf());
        files.sync().unwrap();
        assert_eq!(files.lengths, BTreeMap::new());
        write("11", "a");
        write("12", "ab");
        files.sync().unwrap();
        assert_eq!(files.lengths, BTreeMap::from([(11, 1), (12, 2)]));
        write("11", "abc");
        std::fs::remove_file(folder.path().join("12")).unwrap();
        files.sync().unwrap();
        assert_eq!(files.lengths, BTreeMap::from([(11, 3), (12, 2)]));
    }
}
