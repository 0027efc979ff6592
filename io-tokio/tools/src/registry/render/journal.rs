//! A hidden file that exists while a set of files changes, so that a killed process is noticed.
//!
//! Invariants
//! - Its lock is held by the one process that may change the files.
//! - If it exists without a lock, the program may not have loaded the files.
//! - The old contents are durable in it, behind their CRC-32C, before the first file changes.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use prost::Message;
use rustix::fs::{Mode, OFlags};
use tokio::time::{Instant, sleep};

use super::file::{create, sync_folder};

/// Interval at which the lock is tried.
const LOCK_INTERVAL: Duration = Duration::from_millis(20);

/// A file before the change.
#[derive(Clone, Message)]
pub(super) struct Entry {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) path: Vec<u8>,
    /// Its content, if it existed.
    #[prost(bytes = "vec", optional, tag = "2")]
    pub(super) old: Option<Vec<u8>>,
}

#[derive(Clone, Message)]
struct Entries {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<Entry>,
}

/// The locked journal. The file stays unless it is removed.
pub(super) struct Journal {
    path: PathBuf,
    file: File,
    /// Whether an earlier change has left it.
    pub(super) was_left: bool,
}

impl Journal {
    /// Creates or opens the journal, and waits for another process that holds it.
    pub(super) async fn lock(path: &Path, within: Duration) -> io::Result<Self> {
        let began = Instant::now();
        loop {
            let opened = match create(path, 0o600) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                    open_own(path)?.map(|file| (file, true))
                }
                created => Some((created?, false)),
            };
            // A file system without locks is still written to. The last holder may have removed it.
            if let Some((file, was_left)) = opened
                && !matches!(file.try_lock(), Err(TryLockError::WouldBlock))
                && file.metadata()?.nlink() > 0
            {
                return Ok(Self { path: path.into(), file, was_left });
            }
            if began.elapsed() > within {
                return Err(io::Error::other("another `quorate render` is changing the files"));
            }
            sleep(LOCK_INTERVAL).await;
        }
    }

    /// The files to put back. If the journal is incomplete, no file had changed yet.
    pub(super) fn load(&mut self) -> io::Result<Vec<Entry>> {
        let mut bytes = Vec::new();
        self.file.read_to_end(&mut bytes)?;
        let parts = bytes.split_first_chunk();
        let whole = parts.filter(|(sum, body)| crc32c::crc32c(body).to_le_bytes() == **sum);
        Ok(Entries::decode(whole.map_or(&[][..], |(_, body)| body))?.entries)
    }

    pub(super) fn save(&self, entries: Vec<Entry>) -> io::Result<()> {
        let body = Entries { entries }.encode_to_vec();
        let bytes = [&crc32c::crc32c(&body).to_le_bytes()[..], &body].concat();
        self.file.write_all_at(&bytes, 0)?;
        self.file.set_len(bytes.len() as u64)?;
        self.file.sync_all()?;
        sync_folder(&self.path);
        Ok(())
    }

    pub(super) fn remove(self) -> io::Result<()> {
        fs::remove_file(&self.path)?;
        sync_folder(&self.path);
        Ok(())
    }
}

/// Opens a journal of this user. Another user's could put anything into the files, or read them.
fn open_own(path: &Path) -> io::Result<Option<File>> {
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = match rustix::fs::open(path, flags, Mode::empty()) {
        Err(rustix::io::Errno::NOENT) => return Ok(None),
        opened => File::from(opened?),
    };
    let metadata = file.metadata()?;
    if metadata.uid() != rustix::process::geteuid().as_raw() || metadata.nlink() > 1 {
        return Err(io::Error::other("it belongs to another user; run as that user, or remove it"));
    }
    Ok(Some(file))
}
