//! Frees the space of large files in steps.
//!
//! Freeing 64 MB at once makes all syncs on a disk that is mounted with `discard` wait for 40 ms.
//! A file that is removed while open keeps its space, and can be shortened. After a crash, the
//! system frees the rest.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

const STEP_BYTES: u64 = 2 << 20;
const STEP_INTERVAL: Duration = Duration::from_millis(3);

/// A file that is held open across its removal, so that its space can be freed in steps.
pub(super) struct FileToFree(File);

impl FileToFree {
    /// Returns `None` if the file cannot be opened. Its removal then frees it at once.
    pub(super) fn hold(path: &Path) -> Option<Self> {
        File::options().write(true).open(path).ok().map(Self)
    }

    /// Frees the file's space, unless it still has a name, such as a link in a backup.
    pub(super) fn free(self) {
        let nameless = self.0.metadata().ok().filter(|it| it.nlink() == 0);
        let steps = nameless.map_or(0, |it| it.len() / STEP_BYTES);
        for step in (1..steps).rev() {
            if self.0.set_len(step * STEP_BYTES).is_err() {
                return;
            }
            std::thread::sleep(STEP_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_without_any_name_are_shortened() {
        let folder = crate::disk::memory_dir();
        let [path, link] = ["file", "link"].map(|name| folder.path().join(name));
        let file = File::create(&path).unwrap();
        file.set_len(3 * STEP_BYTES).unwrap();
        std::fs::hard_link(&path, &link).unwrap();
        for (name, steps_left) in [(path, 3), (link, 1)] {
            let to_free = FileToFree::hold(&name).unwrap();
            std::fs::remove_file(name).unwrap();
            to_free.free();
            assert_eq!(file.metadata().unwrap().len(), steps_left * STEP_BYTES);
        }
    }
}
