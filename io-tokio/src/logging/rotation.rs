//! Renames a full log file, and looks after the old ones.
//!
//! ```text
//! etcd.log  ── full ──> etcd-2026-01-02T15-04-05.000.log ──compress──> ....log.gz
//!    new                            ── too old, or too many ──> deleted
//! ```
//!
//! Invariants
//! - A writer waits for a rename at most. Another thread compresses and deletes old files.
//! - If the path is a link, the file that it leads to is renamed. No rename replaces an old file.
//! - If the disk budget has no room for another full file, a rotation deletes as much as it adds:
//!   the logs stop growing, but do not shrink.
//! - New and compressed files have the owner and the mode of the file that they replace.
//!
//! See lumberjack v2.2 (`maxsize`, `maxage`, `maxbackups`, `localtime`, `compress`)

use std::cmp::Reverse;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead as _, BufReader, Write};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::write::GzEncoder;
use quorate_core::disk_budget::Work;
use serde::Deserialize;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime, UtcOffset};

use crate::disk::budget::SpaceClaim;

/// Default size limit of a file in megabytes.
const SIZE_MAX: u64 = 100;
/// The timestamp in the names of old files.
const STAMP: &[BorrowedFormatItem<'_>] =
    format_description!("[year]-[month]-[day]T[hour]-[minute]-[second].[subsecond digits:3]");
/// Suffix of compressed old files.
const COMPRESSED: &str = ".gz";
/// Suffix of a file while it is being compressed.
const UNFINISHED: &str = ".gz.part";

/// The settings of log rotation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Rotation {
    /// Size limit of a file in megabytes; 0 means 100.
    #[serde(rename = "maxsize")]
    pub megabytes_max: u64,
    /// Days until an old file is deleted; 0 means never.
    #[serde(rename = "maxage")]
    pub days_max: u64,
    /// Number of old files to keep; 0 means all.
    #[serde(rename = "maxbackups")]
    pub backups_max: usize,
    /// Whether names of old files contain local time instead of UTC.
    #[serde(rename = "localtime")]
    pub is_local_time: bool,
    /// Whether old files are compressed.
    #[serde(rename = "compress")]
    pub is_compressed: bool,
}

impl Rotation {
    /// Reads `--log-rotation-config-json`.
    ///
    /// # Errors
    /// The text is not JSON, or a value has a wrong type.
    pub fn parse(json: &str) -> Result<Self, String> {
        serde_json::from_str(json).map_err(|error| match error.classify() {
            serde_json::error::Category::Data => format!("invalid log rotation config: {error}"),
            _ => format!("improperly formatted log rotation config: {error}"),
        })
    }

    fn bytes_max(&self) -> u64 {
        let megabytes = if self.megabytes_max == 0 { SIZE_MAX } else { self.megabytes_max };
        megabytes.saturating_mul(1 << 20)
    }
}

/// Rotates the file at one path. Its thread ends when this is dropped.
#[derive(Debug)]
pub(super) struct Rotator {
    rotation: Rotation,
    offset: UtcOffset,
    /// Wakes the thread that compresses and deletes old files.
    rotated: SyncSender<()>,
}

impl Rotator {
    /// Starts the thread for old files.
    pub(super) fn start(path: &Path, rotation: Rotation) -> io::Result<Self> {
        // One waiting signal is enough: the thread then looks at all old files.
        let (rotated, rotations) = sync_channel(1);
        // The zone can only be read before other threads start.
        let offset = match rotation.is_local_time {
            true => UtcOffset::current_local_offset().unwrap_or(UtcOffset::UTC),
            false => UtcOffset::UTC,
        };
        let cleaner = Cleaner { path: path.to_owned(), rotation, offset };
        crate::background::start_loop("log-files", move || cleaner.keep(&rotations))?;
        Ok(Self { rotation, offset, rotated })
    }

    pub(super) fn bytes_max(&self) -> u64 {
        self.rotation.bytes_max()
    }

    /// Gives the file that the path leads to the name of an old file.
    pub(super) fn rename(&self, path: &Path) -> io::Result<()> {
        let file = fs::canonicalize(path)?;
        fs::rename(&file, unused_name(&file, OffsetDateTime::now_utc().to_offset(self.offset))?)
    }

    /// Has the old files compressed and deleted, in the background.
    pub(super) fn clean_up(&self) {
        let _ = self.rotated.try_send(());
    }
}

/// Returns a free name for an old file, advancing `time` if needed. Two rotations can have the same
/// time, since clocks are coarse and can be set back.
fn unused_name(file: &Path, mut time: OffsetDateTime) -> io::Result<PathBuf> {
    let (stem, end) = name_of(file);
    loop {
        let stamp = time.format(STAMP).map_err(io::Error::other)?;
        let name = file.with_file_name(format!("{stem}-{stamp}{end}"));
        if !name.exists() && !with_suffix(&name, COMPRESSED).exists() {
            return Ok(name);
        }
        time += Duration::from_millis(1);
    }
}

/// Gives a new file the owner, group and mode of the file that it replaces, as far as this process
/// may: a log with another owner is better than none.
pub(super) fn keep_access(new: &File, old: &Metadata) {
    let _ = fchown(new, Some(old.uid()), Some(old.gid()));
    let _ = new.set_permissions(old.permissions());
}

/// The file behind a path's links, or the path itself while there is no such file.
pub(super) fn file_at(path: &Path) -> PathBuf {
    fs::canonicalize(path).unwrap_or_else(|_| path.to_owned())
}

pub(super) fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Splits a file's name at its last dot.
fn name_of(path: &Path) -> (String, String) {
    let text = |part: Option<&std::ffi::OsStr>| {
        part.map(|part| part.to_string_lossy().into_owned()).unwrap_or_default()
    };
    let end = text(path.extension());
    let end = if end.is_empty() { end } else { format!(".{end}") };
    (text(path.file_stem()), end)
}

/// Compresses and deletes old files.
struct Cleaner {
    path: PathBuf,
    rotation: Rotation,
    offset: UtcOffset,
}

impl Cleaner {
    /// Processes the old files of an earlier run, then after each rotation until the log is closed.
    fn keep(&self, rotations: &Receiver<()>) {
        // After a failure, the next rotation tries again.
        let _ = self.clean_up(SystemTime::now());
        while rotations.recv().is_ok() {
            let has_deleted = self.clean_up(SystemTime::now()).unwrap_or(false);
            if !has_deleted {
                let _ = self.make_room();
            }
        }
    }

    /// Deletes the oldest file if another full one does not fit on the disk. Compressed files are
    /// smaller, so several may be deleted, but together no more than the size of a full file.
    fn make_room(&self) -> io::Result<()> {
        let mut old = self.old()?;
        let bytes_max = self.rotation.bytes_max();
        old.sort_by_key(|(_, stamp)| *stamp);
        let mut freed = 0;
        for (place, (path, _)) in old.iter().enumerate() {
            freed += fs::metadata(path)?.len();
            if place > 0 && freed > bytes_max {
                break;
            }
            let claim = SpaceClaim::begin(Work::Diagnostics, folder_of(path), bytes_max);
            let Err(refusal) = claim else { break };
            fs::remove_file(path)?;
            tracing::warn!(path = %path.display(), error = %refusal, "deleted the oldest log file");
        }
        Ok(())
    }

    /// Applies the settings to the old files. Returns whether it has deleted one.
    fn clean_up(&self, now: SystemTime) -> io::Result<bool> {
        let mut old = self.old()?;
        let mut has_deleted = false;
        old.sort_by_key(|(_, stamp)| Reverse(*stamp));
        let age_max = Duration::from_secs(self.rotation.days_max.saturating_mul(24 * 3_600));
        // An age limit beyond the calendar means that no file is too old.
        let age_max = time::Duration::try_from(age_max).ok();
        let oldest = age_max.and_then(|age| OffsetDateTime::from(now).checked_sub(age));
        for (place, (path, stamp)) in old.iter().enumerate() {
            let is_too_many = self.rotation.backups_max > 0 && place >= self.rotation.backups_max;
            let is_too_old =
                self.rotation.days_max > 0 && oldest.is_some_and(|oldest| *stamp < oldest);
            let is_plain = !path.to_string_lossy().ends_with(COMPRESSED);
            if is_too_many || is_too_old {
                // A crash may have left it.
                let _ = fs::remove_file(with_suffix(path, UNFINISHED));
                fs::remove_file(path)?;
                has_deleted = true;
            } else if self.rotation.is_compressed && is_plain {
                // A failed compression must not keep older files from being deleted.
                let _ = compress(path);
            }
        }
        Ok(has_deleted)
    }

    /// Lists the old files with the times of their rotation.
    fn old(&self) -> io::Result<Vec<(PathBuf, OffsetDateTime)>> {
        let file = file_at(&self.path);
        let (stem, end) = name_of(&file);
        let entries = fs::read_dir(folder_of(&file))?;
        let old = entries.filter_map(|entry| {
            let path = entry.ok()?.path();
            let name = path.file_name()?.to_string_lossy().into_owned();
            let name = name.strip_suffix(COMPRESSED).unwrap_or(&name);
            let stamp = name.strip_prefix(&stem)?.strip_prefix('-')?.strip_suffix(end.as_str())?;
            let stamp = PrimitiveDateTime::parse(stamp, STAMP).ok()?.assume_offset(self.offset);
            Some((path, stamp))
        });
        Ok(old.collect())
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Replaces a file by a compressed one, atomically. After a failure, only the old one is left.
fn compress(path: &Path) -> io::Result<()> {
    let unfinished = with_suffix(path, UNFINISHED);
    write_compressed(path, &unfinished)
        .and_then(|()| fs::rename(&unfinished, with_suffix(path, COMPRESSED)))
        .inspect_err(|_| _ = fs::remove_file(&unfinished))?;
    fs::remove_file(path)
}

fn write_compressed(from: &Path, to: &Path) -> io::Result<()> {
    let mut claim =
        SpaceClaim::begin(Work::Diagnostics, folder_of(to), 0).map_err(io::Error::other)?;
    let old = File::open(from)?;
    let new = File::create(to)?;
    keep_access(&new, &old.metadata()?);
    let mut old = BufReader::new(old);
    let mut encoder = GzEncoder::new(new, Compression::default());
    while let piece @ [_, ..] = old.fill_buf()? {
        let bytes = piece.len();
        claim.ask(bytes).map_err(io::Error::other)?;
        encoder.write_all(piece)?;
        old.consume(bytes);
    }
    encoder.finish()?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        let name = |entry: io::Result<fs::DirEntry>| {
            entry.unwrap().file_name().to_string_lossy().into_owned()
        };
        let mut names: Vec<String> = entries.map(name).collect();
        names.sort();
        names
    }

    #[test]
    fn configs_are_lumberjacks() {
        let json = r#"{"maxsize": 1, "maxage": 2, "maxbackups": 3, "localtime": true,
                       "compress": true, "filename": "elsewhere"}"#;
        let expected = Rotation {
            megabytes_max: 1,
            days_max: 2,
            backups_max: 3,
            is_local_time: true,
            is_compressed: true,
        };
        assert_eq!(Rotation::parse(json), Ok(expected));
        assert_eq!(Rotation::parse("{}").unwrap().bytes_max(), 100 << 20);
        for (json, expected) in [
            ("", "improperly formatted log rotation config: "),
            ("{\"maxsize\": 1", "improperly formatted log rotation config: "),
            ("{\"maxsize\": \"1\"}", "invalid log rotation config: "),
        ] {
            let error = Rotation::parse(json).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn rotations_at_the_same_time_get_different_names() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["etcd-2026-01-10T12-00-00.000.log", "etcd-2026-01-10T12-00-00.001.log.gz"] {
            fs::write(dir.path().join(name), name).unwrap();
        }
        let now = time::macros::datetime!(2026-01-10 12:00 UTC);
        let name = unused_name(&dir.path().join("etcd.log"), now).unwrap();
        assert_eq!(name, dir.path().join("etcd-2026-01-10T12-00-00.002.log"));
    }

    #[test]
    fn compression_keeps_owner_and_mode() {
        use std::os::unix::fs::{PermissionsExt as _, chown};
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("old.log");
        fs::write(&path, "from before\n").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        // Only root can do this; for others, the owner is this process's anyway.
        let _ = chown(&path, Some(12_345), Some(23_456));
        let access = |path: &Path| {
            let found = fs::metadata(path).unwrap();
            (found.uid(), found.gid(), found.mode())
        };
        let expected = access(&path);
        compress(&path).unwrap();
        assert_eq!(access(&dir.path().join("old.log.gz")), expected);
    }

    #[test]
    fn old_files_are_compressed_and_go_when_they_are_too_many_or_too_old() {
        let dir = tempfile::tempdir().unwrap();
        let put = |name: &str| fs::write(dir.path().join(name), name).unwrap();
        for name in [
            "etcd.log",
            "etcd-2026-01-01T00-00-00.000.log.gz",
            "etcd-2026-01-08T00-00-00.000.log",
            "etcd-2026-01-08T00-00-00.000.log.gz.part",
            "etcd-2026-01-09T00-00-00.000.log.gz",
            "etcd-2026-01-10T00-00-00.000.log",
            "etcd-other.log",
            "peer-2020-01-01T00-00-00.000.log",
        ] {
            put(name);
        }
        let rotation =
            Rotation { days_max: 7, backups_max: 2, is_compressed: true, ..Rotation::default() };
        let cleaner =
            Cleaner { path: dir.path().join("etcd.log"), rotation, offset: UtcOffset::UTC };
        let now = time::macros::datetime!(2026-01-10 12:00 UTC);
        cleaner.clean_up(now.into()).unwrap();
        let expected = [
            "etcd-2026-01-09T00-00-00.000.log.gz",
            "etcd-2026-01-10T00-00-00.000.log.gz",
            "etcd-other.log",
            "etcd.log",
            "peer-2020-01-01T00-00-00.000.log",
        ];
        assert_eq!(names(dir.path()), expected);
        let file = File::open(dir.path().join(expected[1])).unwrap();
        let mut text = String::new();
        flate2::read::GzDecoder::new(file).read_to_string(&mut text).unwrap();
        assert_eq!(text, "etcd-2026-01-10T00-00-00.000.log");
    }
    #[test]
    fn huge_max_age_keeps_all_files() {
        let dir = tempfile::TempDir::new().unwrap();
        let old = dir.path().join("etcd-2020-01-01T00-00-00.000.log");
        fs::write(&old, "old").unwrap();
        for days_max in [u64::MAX, 100_000_000] {
            let rotation = Rotation { days_max, ..Rotation::default() };
            let path = dir.path().join("etcd.log");
            let cleaner = Cleaner { path, rotation, offset: UtcOffset::UTC };
            cleaner.clean_up(SystemTime::now()).unwrap();
            assert!(old.exists());
        }
    }
}
