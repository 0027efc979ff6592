//! Blocks that the disk cannot read. They count as damage, but unlike other damage they may be
//! transient.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::io::Errno;

use crate::platform::OWN_BLOCK_ERRORS;

/// The errors of bad sectors, and of checksums in the device or the file system.
const OF_BAD_BLOCKS: [Errno; 4] = [Errno::IO, Errno::NODATA, Errno::ILSEQ, Errno::BADMSG];
/// Bytes read at once.
const PIECE_BYTES: usize = 256 << 10;

static READ_ERRORS: AtomicU64 = AtomicU64::new(0);

/// Whether the error of a read means an unreadable block. The same error from a write says nothing
/// about the stored data.
pub(super) fn is_bad_block(error: &io::Error) -> bool {
    let Some(number) = Errno::from_io_error(error) else { return false };
    OF_BAD_BLOCKS.contains(&number) || OWN_BLOCK_ERRORS.contains(&number)
}

/// Counts an unreadable block, and returns a description of the error.
pub(super) fn note(error: &io::Error) -> String {
    READ_ERRORS.fetch_add(1, Ordering::Relaxed);
    format!("the disk cannot read it: {error}")
}

/// The number of reads in this process that have met an unreadable block.
pub(crate) fn read_errors() -> u64 {
    READ_ERRORS.load(Ordering::Relaxed)
}

/// Reads all files below `path`, except in skipped folders. Describes the first unreadable one.
pub(crate) fn find(path: &Path, is_skipped: &dyn Fn(&Path) -> bool) -> Option<String> {
    match search(path, is_skipped) {
        Ok(found) => found,
        Err(error) if is_bad_block(&error) => {
            Some(format!("{} is damaged: {}", path.display(), note(&error)))
        }
        // Other errors say nothing about the disk: a merge may have removed the file, for example.
        Err(_) => None,
    }
}

fn search(path: &Path, is_skipped: &dyn Fn(&Path) -> bool) -> io::Result<Option<String>> {
    if is_skipped(path) {
        return Ok(None);
    }
    if fs::metadata(path)?.is_dir() {
        let entries = fs::read_dir(path)?.collect::<io::Result<Vec<_>>>()?;
        return Ok(entries.iter().find_map(|entry| find(&entry.path(), is_skipped)));
    }
    let file = File::open(path)?;
    let mut piece = vec![0; PIECE_BYTES];
    let mut offset = 0;
    loop {
        match file.read_at(&mut piece, offset)? {
            0 => return Ok(None),
            bytes => offset += bytes as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lack_of_resources_or_permission_is_no_bad_block() {
        for number in [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::ACCESS, Errno::NOSPC] {
            assert!(!is_bad_block(&number.into()), "{number}");
        }
        assert!(is_bad_block(&Errno::IO.into()));
    }
}
