//! Hidden files that exist while a set of files changes, so that a killed process is noticed. Each
//! file has its own, so the next process finds it in whichever set the file is then.
//!
//! Invariants
//! - A journal's lock is held by the one process that may change its file.
//! - If it exists without a lock, the program may not have loaded the file.
//! - All entries are durable, behind their CRC-32C, before the first file changes.
//! - The entries of a change count only as long as its first one exists, so they end together.

use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use prost::Message;
use rustix::fs::{Mode, OFlags};
use tokio::time::{Instant, sleep};

use super::file::{create, sync_folder};

/// Interval at which the lock is tried.
const LOCK_INTERVAL: Duration = Duration::from_millis(20);

/// The change of one file.
#[derive(Clone, Message)]
pub(super) struct Entry {
    /// The path of the journal with the first entry of the change.
    #[prost(bytes = "vec", tag = "1")]
    first: Vec<u8>,
    /// The content before, if the file existed.
    #[prost(bytes = "vec", optional, tag = "2")]
    pub(super) old: Option<Vec<u8>>,
    #[prost(bytes = "vec", tag = "3")]
    new: Vec<u8>,
    #[prost(bool, tag = "4")]
    is_in_place: bool,
}

impl Entry {
    pub(super) fn new(old: Option<Vec<u8>>, new: &str, is_in_place: bool) -> Self {
        Self { first: Vec::new(), old, new: new.into(), is_in_place }
    }

    /// Whether the change has left this content, and nobody has edited it since.
    pub(super) fn has_written(&self, content: &[u8]) -> bool {
        // Overwriting may have stopped anywhere in the new text, or in the empty lines after it.
        let written = self.new.iter().chain(std::iter::repeat(&b'\n'));
        let at = content.iter().zip(written).take_while(|(a, b)| a == b).count();
        let rest = self.old.as_ref().and_then(|old| old.get(at..)).unwrap_or_default();
        content == self.new || (self.is_in_place && content[at..] == *rest)
    }
}

/// The locked journals of a set, in the order of its files. They stay unless they are removed.
pub(super) struct Journals(Vec<Journal>);

impl Journals {
    /// Creates or opens the journals, and waits for other processes that hold them.
    pub(super) async fn lock(paths: &[PathBuf], within: Duration) -> Result<Self, String> {
        // With one order for all, no two processes wait for each other.
        let mut sorted = Vec::from_iter(paths);
        let mut all = Self(Vec::new());
        sorted.sort();
        for path in sorted {
            match Journal::lock(path, within).await {
                Ok(journal) => all.0.push(journal),
                Err(error) => {
                    all.0.retain(|journal| !journal.was_left);
                    return all.remove().and(Err(failure(path, &error)));
                }
            }
        }
        all.0.sort_by_cached_key(|journal| paths.iter().position(|path| *path == journal.path));
        Ok(all)
    }

    /// Whether an earlier change has left one of them.
    pub(super) fn was_left(&self) -> bool {
        self.0.iter().any(|journal| journal.was_left)
    }

    /// For each file, its part in a change that has not ended.
    pub(super) fn load(&self) -> Result<Vec<Option<Entry>>, String> {
        self.0.iter().map(|it| it.load().map_err(|error| failure(&it.path, &error))).collect()
    }

    /// Saves entries, each with the position of its file, in ascending order.
    pub(super) fn save(&self, entries: impl Iterator<Item = (usize, Entry)>) -> Result<(), String> {
        let mut first = None;
        for (at, mut entry) in entries {
            let journal = &self.0[at];
            entry.first = first.get_or_insert(&journal.path).as_os_str().as_bytes().into();
            journal.save(&entry).map_err(|error| failure(&journal.path, &error))?;
        }
        Ok(())
    }

    /// Drops the entries.
    pub(super) fn clear(&self) -> Result<(), String> {
        self.each(|journal| journal.file.set_len(0).and_then(|()| journal.file.sync_all()))
    }

    pub(super) fn remove(self) -> Result<(), String> {
        self.each(|journal| fs::remove_file(&journal.path).map(|()| sync_folder(&journal.path)))
    }

    fn each(&self, action: impl Fn(&Journal) -> io::Result<()>) -> Result<(), String> {
        self.0.iter().try_for_each(|it| action(it).map_err(|error| failure(&it.path, &error)))
    }
}

fn failure(path: &Path, error: &io::Error) -> String {
    format!("cannot write the journal {}: {error}", path.display())
}

struct Journal {
    path: PathBuf,
    file: File,
    was_left: bool,
}

impl Journal {
    async fn lock(path: &Path, within: Duration) -> io::Result<Self> {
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

    /// If the journal is incomplete, no file had changed yet.
    fn load(&self) -> io::Result<Option<Entry>> {
        let mut bytes = Vec::new();
        (&self.file).read_to_end(&mut bytes)?;
        let parts = bytes.split_first_chunk();
        let whole = parts.filter(|(sum, body)| crc32c::crc32c(body).to_le_bytes() == **sum);
        let entry = whole.map(|(_, body)| Entry::decode(body)).transpose()?;
        Ok(entry
            .filter(|it| fs::metadata(OsStr::from_bytes(&it.first)).is_ok_and(|it| it.len() > 0)))
    }

    fn save(&self, entry: &Entry) -> io::Result<()> {
        let body = entry.encode_to_vec();
        let bytes = [&crc32c::crc32c(&body).to_le_bytes()[..], &body].concat();
        self.file.write_all_at(&bytes, 0)?;
        self.file.set_len(bytes.len() as u64)?;
        self.file.sync_all()?;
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
