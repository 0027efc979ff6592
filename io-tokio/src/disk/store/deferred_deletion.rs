//! Frees the disk space of compacted files in small steps.
//!
//! Deleting a file of 64 MB on a disk mounted with `discard` delays other syncs by 40 ms and more.
//! So these files are held open. When fjall has deleted such a file's name, the file still exists,
//! and is truncated step by step. After a crash there is nothing to clean up: the system deletes
//! files without a name when the process ends.
//!
//! Deliberately absent: files of compactions that fjall begins by itself.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Maximum number of open files. Further ones are deleted at once.
const FILES_MAX: usize = 256;
/// Size and interval of the truncation steps.
const STEP_BYTES: u64 = 1 << 20;
const STEP_INTERVAL: Duration = Duration::from_millis(5);
/// Interval and duration of checks for deleted names. fjall deletes a file after the store released
/// it and no reader uses it.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
const LOOKED_FOR: Duration = Duration::from_secs(120);

/// Files that a compaction is about to replace, held open.
#[derive(Default)]
pub(super) struct DeferredDeletion {
    files: Vec<File>,
}

impl DeferredDeletion {
    /// Opens the files of another folder.
    pub(super) fn hold(&mut self, folder: &Path) {
        // Files that cannot be opened are deleted at once.
        let entries = std::fs::read_dir(folder).into_iter().flatten().filter_map(Result::ok);
        let open = |path| File::options().write(true).open(path).ok();
        let room = FILES_MAX.saturating_sub(self.files.len());
        self.files.extend(entries.filter_map(|entry| open(entry.path())).take(room));
    }

    /// Truncates the files on a background thread, as fjall deletes their names. Called after the
    /// compaction.
    pub(super) fn give_back(self, is_over: Arc<AtomicBool>) {
        let work = move || self.shorten_all(&is_over);
        // If no thread can be started, the files are deleted at once.
        let _ = thread::Builder::new().name("file-deletion".into()).spawn(work);
    }

    fn shorten_all(mut self, is_over: &AtomicBool) {
        let until = Instant::now() + LOOKED_FOR;
        let is_time = || !is_over.load(Ordering::Relaxed);
        while is_time() && !self.files.is_empty() && Instant::now() < until {
            let (nameless, named): (Vec<_>, _) =
                self.files.into_iter().partition(|file| is_deleted(&file.metadata()));
            self.files = named;
            nameless.iter().for_each(|file| shorten(file, is_time));
            thread::sleep(LOOK_INTERVAL);
        }
    }
}

/// Whether a file has no name any more. If the system does not say, the store may still need it.
fn is_deleted(metadata: &io::Result<Metadata>) -> bool {
    metadata.as_ref().is_ok_and(|it| it.nlink() == 0)
}

/// Truncates a file step by step, as long as `is_time` returns true.
fn shorten(file: &File, is_time: impl Fn() -> bool) {
    let mut left = file.metadata().as_ref().map_or(0, Metadata::len);
    while left > 0 && is_time() {
        left = left.saturating_sub(STEP_BYTES);
        if file.set_len(left).is_err() {
            return;
        }
        thread::sleep(STEP_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_of(folder: &Path, name: &str, bytes: u64) -> File {
        let file = File::create(folder.join(name)).unwrap();
        file.set_len(bytes).unwrap();
        file
    }

    #[test]
    fn only_unlinked_files_are_truncated() {
        let folder = crate::disk::memory_dir();
        let merged = file_of(folder.path(), "1", 3 * STEP_BYTES + 5);
        let kept = file_of(folder.path(), "2", 7);
        let mut deferred = DeferredDeletion::default();
        deferred.hold(folder.path());
        assert_eq!(deferred.files.len(), 2);
        std::fs::remove_file(folder.path().join("1")).unwrap();
        let is_over = Arc::new(AtomicBool::new(false));
        thread::scope(|scope| {
            let work = scope.spawn(|| deferred.shorten_all(&is_over));
            while merged.metadata().unwrap().len() > 0 {
                thread::sleep(STEP_INTERVAL);
            }
            assert!(!work.is_finished(), "it waits for the other's name to go");
            is_over.store(true, Ordering::Relaxed);
        });
        assert_eq!(kept.metadata().unwrap().len(), 7);
    }

    #[test]
    fn failed_fstat_is_not_taken_for_a_deleted_file() {
        let folder = crate::disk::memory_dir();
        assert!(is_deleted(&tempfile::tempfile_in(folder.path()).unwrap().metadata()));
        assert!(!is_deleted(&Err(rustix::io::Errno::IO.into())));
    }

    #[test]
    fn number_of_held_files_is_bounded() {
        let folder = crate::disk::memory_dir();
        for number in 0..FILES_MAX + 3 {
            file_of(folder.path(), &number.to_string(), 1);
        }
        let mut deferred = DeferredDeletion::default();
        deferred.hold(folder.path());
        deferred.hold(folder.path());
        assert_eq!(deferred.files.len(), FILES_MAX);
    }
}
