//! The files of segments. A *segment* holds the key-value records of a range of revisions, in
//! blocks that follow each other without any header. A *generation* is one complete store.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use quick_cache::sync::Cache;
use quorate_core::error::StorageFault;

use super::index::Index;
use crate::disk::compression::decompress;
use crate::disk::{create_folder, fault, is_system_error, unreadable};

const FOLDER: &str = "records";
const EXTENSION: &str = "segment";
/// Maximum number of files that are kept open.
const FILES_MAX: usize = 128;

/// The folder with a generation's segments.
pub(in crate::disk) struct SegmentFolder {
    pub(super) path: PathBuf,
    open_files: Cache<u64, Arc<File>>,
    next_number: AtomicU64,
}

impl SegmentFolder {
    pub(in crate::disk) fn is_at(path: &Path) -> bool {
        path.ends_with(FOLDER)
    }

    /// Creates nothing before the first segment.
    pub(in crate::disk) fn within(generation: &Path) -> Arc<Self> {
        let path = generation.join(FOLDER);
        let open_files = Cache::new(FILES_MAX);
        Arc::new(Self { path, open_files, next_number: AtomicU64::new(1) })
    }

    /// Returns the lengths of all files, by their numbers.
    pub(super) fn list(&self) -> io::Result<BTreeMap<u64, u64>> {
        let mut lengths = BTreeMap::new();
        if !self.path.try_exists()? {
            return Ok(lengths);
        }
        for entry in fs::read_dir(&self.path)? {
            let path = entry?.path();
            let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
            if let Some(number) = stem.parse().ok().filter(|it| self.path_of(*it) == path) {
                lengths.insert(number, fs::metadata(path)?.len());
            }
        }
        Ok(lengths)
    }

    fn path_of(&self, number: u64) -> PathBuf {
        self.path.join(format!("{number:010}.{EXTENSION}"))
    }

    /// Returns the handle of a file that exists.
    pub(super) fn existing(self: &Arc<Self>, number: u64) -> Arc<SegmentFile> {
        self.next_number.fetch_max(number.saturating_add(1), Ordering::Relaxed);
        Arc::new(SegmentFile { number, folder: Arc::clone(self), is_kept: AtomicBool::new(true) })
    }

    /// Creates a file, which is removed again unless it is [kept](SegmentFile::set_kept).
    pub(super) fn create(self: &Arc<Self>) -> Result<(Arc<SegmentFile>, File), StorageFault> {
        create_folder(&self.path)?;
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let path = self.path_of(number);
        let output = File::create_new(&path).map_err(|e| fault("cannot create", &path, &e))?;
        let file = self.existing(number);
        file.set_kept(false);
        Ok((file, output))
    }
}

/// The handle of a segment's file.
pub(in crate::disk) struct SegmentFile {
    pub(super) number: u64,
    folder: Arc<SegmentFolder>,
    is_kept: AtomicBool,
}

impl SegmentFile {
    pub(in crate::disk) fn path(&self) -> PathBuf {
        self.folder.path_of(self.number)
    }

    /// Decides whether the file stays when its last handle is dropped.
    pub(in crate::disk) fn set_kept(&self, is_kept: bool) {
        self.is_kept.store(is_kept, Ordering::Release);
    }

    /// Reads and verifies a block, and returns its values.
    pub(super) fn read(&self, index: &Index, block: usize) -> Result<Bytes, StorageFault> {
        let (place, expected) = index.stored(block);
        let read = || {
            let open = || File::open(self.path()).map(Arc::new);
            let file = self.folder.open_files.get_or_insert_with(&self.number, open)?;
            let mut stored = vec![0; place.len()];
            file.read_exact_at(&mut stored, place.start as u64)?;
            if checksum(&stored) != expected {
                return Err(io::Error::other("the checksum of a block does not match"));
            }
            let bytes = index.values(index.records_of(block)).len();
            if bytes == stored.len() {
                return Ok(stored);
            }
            let values = decompress(&stored, bytes)?;
            let is_whole = values.len() == bytes;
            is_whole.then_some(values).ok_or_else(|| io::Error::other("a block is too short"))
        };
        let values = match read() {
            // The read is tried once more: one failure is no reason to replace the store, or to
            // stop a cluster's only member.
            Err(error) if unreadable::is_bad_block(&error) => {
                let path = self.path();
                let error = unreadable::note(&error);
                read().inspect(|_| {
                    tracing::warn!(path = %path.display(), error, "a block needed a second read");
                })
            }
            values => values,
        };
        values.map(Bytes::from).map_err(|error| self.read_fault(place.start as u64, &error))
    }

    fn read_fault(&self, offset: u64, error: &io::Error) -> StorageFault {
        if unreadable::is_bad_block(error) {
            return self.damaged(offset, &unreadable::note(error));
        }
        if is_system_error(error) {
            return StorageFault::of_system(fault("cannot read", &self.path(), error));
        }
        self.damaged(offset, error)
    }

    pub(super) fn damaged(&self, offset: u64, why: &dyn std::fmt::Display) -> StorageFault {
        let path = self.path();
        StorageFault::damage(format!("{} is damaged at offset {offset}: {why}", path.display()))
    }
}

impl Drop for SegmentFile {
    fn drop(&mut self) {
        self.folder.open_files.remove(&self.number);
        if !*self.is_kept.get_mut()
            && let Err(error) = fs::remove_file(self.path())
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(
                path = %self.path().display(),
                %error,
                "cannot remove an unused segment; the next start tries again"
            );
        }
    }
}

pub(super) fn checksum(stored: &[u8]) -> u32 {
    xxhash_rust::xxh3::xxh3_64(stored) as u32
}
