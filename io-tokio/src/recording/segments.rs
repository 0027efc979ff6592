//! The folder of a recording, and the files in it. A *segment* is one part of a recording: a copy
//! of the store (its *checkpoint*), and all inputs after it.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use prost::Message as _;
use quorate_core::disk_budget::Work;
use quorate_core::recording::events::Beginning;
use quorate_core::recording::{Records, header, record_head};
use tracing::warn;

use crate::disk::budget::SpaceClaim;

/// The size limit is divided into this many parts. There are two segments, and each has a part for
/// its inputs and one for its checkpoint. The last part is for what arrives before the next segment
/// begins.
const PARTS: u64 = 5;

/// The endings of a segment's files. The last one is that of an incomplete copy.
const KINDS: [&str; 3] = ["inputs", "checkpoint", "checkpoint.part"];

/// Bytes that are read to find a segment's first record.
const BEGINNING_BYTES_MAX: u64 = 1 << 20;

/// The folder. While it is in use, it is locked.
pub(super) struct Segments {
    folder: PathBuf,
    bytes_max: u64,
    /// Number of the newest segment.
    last: u64,
    _lock: File,
}

impl Segments {
    /// Opens the folder, or creates it.
    pub(super) fn open(folder: &Path, bytes_max: u64) -> io::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        let path = folder.join("lock");
        let lock = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
        lock.try_lock().map_err(|error| match error {
            fs::TryLockError::Error(error) => error,
            fs::TryLockError::WouldBlock => io::Error::other("another member records there"),
        })?;
        let folder = folder.to_path_buf();
        let mut this = Self { folder, bytes_max, last: 0, _lock: lock };
        this.last = this.files()?.into_iter().map(|file| file.segment).max().unwrap_or(0);
        Ok(this)
    }

    /// The largest size of a segment's inputs, and of its checkpoint.
    pub(super) const fn part_bytes_max(&self) -> u64 {
        self.bytes_max / PARTS
    }

    /// Begins a segment: makes room for it, and creates its file of inputs.
    pub(super) fn begin(&mut self) -> io::Result<RecordFile> {
        self.make_room()?;
        // Older segments give way, since the latest events matter most.
        while SpaceClaim::begin(Work::Diagnostics, &self.folder, 0).is_err()
            && self.remove_oldest()?
        {}
        self.last += 1;
        RecordFile::create(&self.path("inputs"))
    }

    /// Removes the oldest segment if the member needs its space. Returns whether none is left then.
    pub(super) fn give_space_back(&self) -> io::Result<bool> {
        let Err(refusal) = SpaceClaim::begin(Work::KeepingDiagnostics, &self.folder, 0) else {
            return Ok(false);
        };
        if self.remove_oldest()? {
            warn!(error = %refusal, "removed the oldest part of the recording");
        }
        Ok(self.files()?.is_empty())
    }

    /// Removes the oldest segment. Returns false if there is none.
    fn remove_oldest(&self) -> io::Result<bool> {
        let oldest = self.files()?.into_iter().map(|file| file.segment).min();
        oldest.map_or(Ok(false), |segment| self.remove(segment).map(|()| true))
    }

    /// Removes the segments that are not known to have hashes in the place of values.
    pub(super) fn remove_clear_values(&self) -> io::Result<()> {
        let mut clear: BTreeSet<_> = self.files()?.into_iter().map(|file| file.segment).collect();
        clear.retain(|segment| !self.beginning(*segment).is_some_and(|it| it.has_hashed_values));
        clear.iter().try_for_each(|segment| self.remove(*segment))?;
        if !clear.is_empty() {
            warn!(
                folder = %self.folder.display(), parts = clear.len(),
                "removed earlier parts of the recording, because they had values in clear"
            );
        }
        Ok(())
    }

    fn beginning(&self, segment: u64) -> Option<Beginning> {
        let file = File::open(self.path_of(segment, "inputs")).ok()?;
        let mut bytes = Vec::new();
        file.take(BEGINNING_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        Beginning::decode(Records::open(bytes.into()).ok()?.next()?.ok()?).ok()
    }

    fn remove(&self, segment: u64) -> io::Result<()> {
        // In this order, a copy that is being renamed is found under one of its names.
        for kind in KINDS.iter().rev() {
            match fs::remove_file(self.path_of(segment, kind)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// The path of the newest segment's checkpoint.
    pub(super) fn checkpoint(&self) -> PathBuf {
        self.path("checkpoint")
    }

    fn path(&self, kind: &str) -> PathBuf {
        self.path_of(self.last, kind)
    }

    fn path_of(&self, segment: u64, kind: &str) -> PathBuf {
        self.folder.join(format!("{segment:016}.{kind}"))
    }

    /// Removes the oldest segments until another one fits.
    fn make_room(&self) -> io::Result<()> {
        let mut files = self.files()?;
        files.sort_by_key(|file| file.segment);
        let mut bytes: u64 = files.iter().map(|file| file.bytes).sum();
        let mut removed = 0;
        for file in files {
            if bytes > 3 * self.part_bytes_max() {
                removed = file.segment;
            }
            if file.segment <= removed {
                fs::remove_file(&file.path)?;
                bytes -= file.bytes;
            }
        }
        Ok(())
    }

    fn files(&self) -> io::Result<Vec<SegmentFile>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            if let Some(segment) = entry.file_name().to_str().and_then(number) {
                let bytes = entry.metadata()?.len();
                files.push(SegmentFile { segment, bytes, path: entry.path() });
            }
        }
        Ok(files)
    }
}

/// The number of a segment's file; `None` for other files.
fn number(name: &str) -> Option<u64> {
    let (number, kind) = name.split_once('.')?;
    let is_ours = number.len() == 16 && KINDS.contains(&kind);
    number.parse().ok().filter(|_| is_ours)
}

struct SegmentFile {
    segment: u64,
    bytes: u64,
    path: PathBuf,
}

/// A file of records, which only its owner can read. It grows as far as the disk budget allows.
pub(super) struct RecordFile {
    file: File,
    claim: SpaceClaim,
    /// Its size.
    pub(super) bytes: u64,
}

impl RecordFile {
    /// Creates the file. There must be none.
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let claim = SpaceClaim::begin(Work::Diagnostics, path.parent().unwrap_or(path), 0);
        let mut claim = claim.map_err(io::Error::other)?;
        let header = header();
        claim.ask(header.len()).map_err(io::Error::other)?;
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(&header)?;
        Ok(Self { file, claim, bytes: header.len() as u64 })
    }

    /// Appends a record.
    pub(super) fn add(&mut self, content: &[u8]) -> io::Result<()> {
        let head = record_head(content);
        self.claim.ask(head.len() + content.len()).map_err(io::Error::other)?;
        self.file.write_all(&head)?;
        self.file.write_all(content)?;
        self.bytes += (head.len() + content.len()) as u64;
        Ok(())
    }
}
