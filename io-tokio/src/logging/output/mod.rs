//! One destination of a log: a file, a pipe, standard output or standard error.
//!
//! Invariants
//! - A line is written whole or not at all. If a full disk accepted only part of it, that part is
//!   truncated. Where that is impossible, as in a pipe, the line is finished before the next one
//!   begins.
//! - Each line goes to the file that the path leads to at that time, also through links.
//! - A line is never split between two files. A file that cannot be rotated keeps growing.
//! - Rotated logs ask the disk budget.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::mem;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

use quorate_core::disk_budget::Work;
use rustix::fs::{OFlags, fstatfs};
use serde::de::IgnoredAny;

use super::rotation::{Rotator, file_at, folder_of, keep_access};
use super::{LogOutput, Rotation};
use crate::disk::budget::SpaceClaim;

/// Pause before writing again to a non-blocking output that was full.
const FULL_PAUSE: Duration = Duration::from_millis(10);
/// This many bytes at the end of a file are searched for the beginning of a partial line.
const TAIL_BYTES_MAX: u64 = 256 << 10;
/// Types of file systems whose server may hang: NFS, FUSE, CIFS, SMB2, Ceph and 9P.
const REMOTE: [u32; 6] = [0x6969, 0x6573_5546, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x0102_1997];

/// An open destination.
#[derive(Debug)]
pub(super) struct Output {
    name: LogOutput,
    file: File,
    /// Whether a write may wait for another program.
    pub(super) may_block: bool,
    /// The file's size after the last line; `None` before the first.
    bytes: Option<u64>,
    rotator: Option<Rotator>,
    /// Called for the first of a series of failed rotations. It is a callback because the ordinary
    /// log cannot log its own failures.
    pub(super) on_failed_rotation: fn(io::Error),
    has_rotation_failed: bool,
    /// `None` until the budget has allowed a line in this file.
    claim: Option<SpaceClaim>,
    unfinished: Option<PartialLine>,
    /// The number of partial lines that were found at the end of a file and truncated.
    cut_lines: u64,
    /// The bytes that a simulated disk still takes.
    #[cfg(test)]
    pub(super) room: Option<std::sync::Arc<crate::mutex::Mutex<usize>>>,
}

#[derive(Debug)]
struct PartialLine {
    line: Vec<u8>,
    written: usize,
}

impl Output {
    /// Opens it for appending. With a named pipe, that waits for a reader.
    pub(super) fn open(name: &LogOutput, rotation: Option<Rotation>) -> io::Result<Self> {
        let name = resolve_stream(name);
        let (file, rotator) = match &name {
            LogOutput::Stderr => (duplicate(io::stderr())?, None),
            LogOutput::Stdout => (duplicate(io::stdout())?, None),
            LogOutput::File(path) => {
                let file = append_options(rotation.is_some()).open(path)?;
                (file, rotation.map(|it| Rotator::start(path, it)).transpose()?)
            }
        };
        let is_remote = fstatfs(&file).is_ok_and(|it| REMOTE.contains(&(it.f_type as u32)));
        Ok(Self {
            name,
            may_block: is_remote || !file.metadata()?.is_file(),
            file,
            bytes: None,
            rotator,
            on_failed_rotation: drop,
            has_rotation_failed: false,
            claim: None,
            unfinished: None,
            cut_lines: 0,
            #[cfg(test)]
            room: None,
        })
    }

    /// Whether its lines appear on standard error.
    pub(super) fn is_stderr(&self) -> bool {
        self.name == LogOutput::Stderr
    }

    /// Whether the rest of a line waits. Writing an empty line tries it again.
    pub(super) fn has_unfinished_line(&self) -> bool {
        self.unfinished.is_some()
    }

    /// Returns and resets the number of truncated partial lines, which a crash or another program
    /// had left.
    pub(super) fn poll_cut_lines(&mut self) -> u64 {
        mem::take(&mut self.cut_lines)
    }

    /// Writes a line. After an error, the output has nothing of it.
    pub(super) fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        // Two logs may share a stream, and a pipe takes a long line in pieces.
        let _stderr = self.is_stderr().then(|| io::stderr().lock());
        let _stdout = (self.name == LogOutput::Stdout).then(|| io::stdout().lock());
        if let LogOutput::File(path) = &self.name {
            self.prepare_file(&path.clone(), line.len())?;
        }
        if let Some(unfinished) = &self.unfinished {
            let (written, result) = self.write_bytes(&unfinished.line[unfinished.written..]);
            let rest = self.unfinished.take().filter(|_| result.is_err());
            self.unfinished = rest.map(|it| PartialLine { written: it.written + written, ..it });
            result?;
        }
        let (written, result) = self.write_bytes(line);
        if result.is_err() && (written == 0 || self.truncate_last_write(written as u64).is_ok()) {
            return result;
        }
        self.bytes = self.bytes.map(|bytes| bytes + written as u64);
        self.unfinished = result.is_err().then(|| PartialLine { line: line.to_vec(), written });
        Ok(())
    }

    /// Makes sure that the open file is the one at the path, ends with a whole line, and has room.
    fn prepare_file(&mut self, path: &Path, line_bytes: usize) -> io::Result<()> {
        let mut own = self.file.metadata()?;
        if !leads_to(path, &own) {
            match self.reopen(path) {
                Ok(()) => own = self.file.metadata()?,
                // A file that was only moved still keeps the line.
                Err(_) if own.nlink() > 0 => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        if !own.is_file() {
            return Ok(());
        }
        let is_new_or_truncated = self.bytes.is_none_or(|bytes| own.len() < bytes);
        self.bytes = Some(own.len());
        if is_new_or_truncated {
            self.unfinished.iter_mut().for_each(|it| it.written = 0);
            // A file that cannot be read can still be written.
            let _ = self.end_last_line(path, own.len());
        }
        let Some(rotator) = &self.rotator else { return Ok(()) };
        let is_full = own.len() > 0 && own.len() + line_bytes as u64 > rotator.bytes_max();
        self.ask_budget(path, line_bytes)?;
        if is_full && self.unfinished.is_none() {
            // If that fails, because of a full disk for instance, the old file stays in use.
            let error = self.rotate(path, &own).err();
            let is_known = mem::replace(&mut self.has_rotation_failed, error.is_some());
            error.filter(|_| !is_known).into_iter().for_each(self.on_failed_rotation);
        }
        Ok(())
    }

    fn reopen(&mut self, path: &Path) -> io::Result<()> {
        let mut options = append_options(self.rotator.is_some());
        // The path may lead to a pipe now, which must not stop a thread that serves clients.
        self.file = options.custom_flags(OFlags::NONBLOCK.bits().cast_signed()).open(path)?;
        self.bytes = None;
        self.claim = None;
        self.unfinished.iter_mut().for_each(|it| it.written = 0);
        Ok(())
    }

    /// Makes the file end with a whole line. A partial JSON object is truncated. Other text may not
    /// belong to a log, so it only gets a newline.
    fn end_last_line(&mut self, path: &Path, bytes: u64) -> io::Result<()> {
        let mut tail = vec![0; bytes.min(TAIL_BYTES_MAX) as usize];
        let start = bytes - tail.len() as u64;
        File::open(path)?.read_exact_at(&mut tail, start)?;
        let half = tail.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
        // A file that has grown has another writer, whose line may be under way.
        if half.is_empty() || self.file.metadata()?.len() != bytes {
            return Ok(());
        }
        let is_half_object = half.starts_with(b"{")
            && serde_json::from_slice::<IgnoredAny>(half).is_err_and(|error| error.is_eof());
        let whole = bytes - half.len() as u64;
        if is_half_object && self.file.set_len(whole).is_ok() {
            self.bytes = Some(whole);
            self.cut_lines += 1;
            return Ok(());
        }
        // After a failure, the next line tries again.
        self.write_bytes(b"\n").1.inspect_err(|_| self.bytes = None)
    }

    fn ask_budget(&mut self, path: &Path, bytes: usize) -> io::Result<()> {
        let claim = match self.claim.take() {
            Some(claim) => claim,
            None => SpaceClaim::begin(Work::LogLines, folder_of(&file_at(path)), 0)
                .map_err(io::Error::other)?,
        };
        self.claim.insert(claim).ask(bytes).map_err(io::Error::other)
    }

    fn rotate(&mut self, path: &Path, old: &Metadata) -> io::Result<()> {
        let Some(rotator) = &self.rotator else { return Ok(()) };
        rotator.rename(path)?;
        if leads_to(path, old) {
            // A path such as /dev/fd/3 follows its file, which would be renamed for every line.
            self.rotator = None;
            return Ok(());
        }
        self.reopen(path)?;
        keep_access(&self.file, old);
        self.rotator.iter().for_each(Rotator::clean_up);
        Ok(())
    }

    /// Returns the number of bytes that were written, also after an error.
    fn write_bytes(&self, bytes: &[u8]) -> (usize, io::Result<()>) {
        let mut written = 0;
        while written < bytes.len() {
            match self.write_once(&bytes[written..]) {
                Ok(0) => return (written, Err(io::ErrorKind::WriteZero.into())),
                Ok(more) => written += more,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && self.may_block => {
                    std::thread::sleep(FULL_PAUSE);
                }
                Err(error) => return (written, Err(error)),
            }
        }
        (written, Ok(()))
    }

    fn write_once(&self, bytes: &[u8]) -> io::Result<usize> {
        #[cfg(test)]
        if let Some(room) = &self.room {
            let mut room = room.lock();
            let fitting = bytes.len().min(*room);
            *room -= fitting;
            return (&self.file).write(&bytes[..fitting]);
        }
        (&self.file).write(bytes)
    }

    /// Removes the bytes that were written last, unless others follow them.
    fn truncate_last_write(&mut self, bytes: u64) -> io::Result<()> {
        let end = self.file.stream_position()?;
        if self.file.metadata()?.len() != end || end < bytes {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.file.set_len(end - bytes)?;
        // A shell may have opened standard output without appending.
        self.file.seek(SeekFrom::Start(end - bytes)).map(drop)
    }
}

/// A new file of a rotated log is readable only by its owner, as in etcd.
fn append_options(is_rotated: bool) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.create(true).append(true).mode(if is_rotated { 0o600 } else { 0o666 });
    options
}

fn duplicate(stream: impl AsFd) -> io::Result<File> {
    stream.as_fd().try_clone_to_owned().map(File::from)
}

fn leads_to(path: &Path, file: &Metadata) -> bool {
    fs::metadata(path).is_ok_and(|found| is_same_file(&found, file))
}

fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

/// Gives each standard stream one name, and so one lock. A link to a stream is not opened: under
/// systemd it leads to a socket, for which that fails.
fn resolve_stream(name: &LogOutput) -> LogOutput {
    let stdout = duplicate(io::stdout()).and_then(|it| it.metadata()).ok();
    let stderr = duplicate(io::stderr()).and_then(|it| it.metadata()).ok();
    let named = match name {
        LogOutput::Stdout => stdout.clone(),
        LogOutput::File(path) if path.is_symlink() => fs::metadata(path).ok(),
        LogOutput::Stderr | LogOutput::File(_) => None,
    };
    let Some(named) = named else { return name.clone() };
    let streams = [(stderr, LogOutput::Stderr), (stdout, LogOutput::Stdout)];
    let is_named = |stream: &Option<Metadata>| stream.iter().any(|it| is_same_file(it, &named));
    streams.into_iter().find(|(it, _)| is_named(it)).map_or_else(|| name.clone(), |(_, it)| it)
}

#[cfg(test)]
mod tests;
