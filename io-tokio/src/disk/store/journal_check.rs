//! Verifies the journals (write-ahead logs) of fjall, the storage engine, before fjall reads them.
//!
//! ```text
//! batch   01 items(4) number(8)  item ..   03 checksum(8) "FJL" 03
//! item    02 kind(1) compression(1) table(8) key(2) value(4) stored(4)  key  stored value
//!         04 table(8)                                   numbers are little endian
//! ```
//!
//! fjall treats a batch that does not decode as the end of a journal, and continues with the next
//! journal: synced rows could disappear silently. So every batch is read here first.
//!
//! | Journal | After its last complete batch |
//! |---|---|
//! | older ones, synced before the next begins | only zeros are allowed; anything else is damage |
//! | the newest | remains of unsynced batches, which a crash left, are removed |
//!
//! Damage to synced batches in the newest journal is detected afterwards: by the checksum that is
//! stored with each batch, and by the log, which reaches back to the last sync.
//!
//! After a failed sync, pages in the system's cache look written, but are not on the disk. So the
//! newest journal is written again, unless the previous process ended with a successful sync.
//!
//! See fjall 3.1.14 `src/journal/`, which the manifest pins.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use quorate_core::error::StorageFault;
use xxhash_rust::xxh3::Xxh3;

use crate::disk::fault;

const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
const MAGIC: &[u8] = b"FJL\x03";
/// The largest plausible sequence number of a batch. It leaves enough numbers for all future
/// writes.
const NUMBER_MAX: u64 = 1 << 62;
/// Bytes read or rewritten at once; more if a row is longer.
const PIECE_BYTES: usize = 1 << 20;

/// The end of the journals.
#[derive(Debug)]
pub(super) struct JournalEnd {
    /// A text that names the newest journal and its end.
    pub(super) place: String,
    /// The number of the last batch, if there is any.
    pub(super) last: Option<u64>,
    /// Whether an incomplete batch after the last one was removed.
    pub(super) is_torn: bool,
}

/// Verifies all journals of a database. Removes everything after the last complete batch of the
/// newest one. `is_synced`: the whole newest journal is known to be on the disk.
pub(super) fn check(database: &Path, is_synced: bool) -> Result<JournalEnd, StorageFault> {
    let journals = list(database).map_err(|e| fault("cannot list", database, &e))?;
    let mut last = None;
    let Some((newest, older)) = journals.split_last() else {
        return Err(StorageFault::damage(format!("{} has no journal", database.display())));
    };
    for path in older {
        let work = || {
            let file = File::open(path)?;
            let mut journal = Journal::new(&file, last)?;
            let stop = journal.read()?;
            Ok((journal.valid_bytes, journal.last, journal.explain_rest(stop)?))
        };
        let (valid_bytes, number, rest) = work().map_err(|e| fault("cannot read", path, &e))?;
        if let Some(why) = rest {
            return Err(damaged(path, valid_bytes, &why));
        }
        last = number;
    }
    let NewestJournal { valid_bytes, last, stop } =
        repair_newest(newest, last, is_synced).map_err(|e| fault("cannot mend", newest, &e))?;
    if let StopReason::Unknown(tag) = stop {
        let why = format!("this release does not know the record kind {tag}; use a newer one");
        return Err(damaged(newest, valid_bytes, &why));
    }
    let place = format!("{} ends at offset {valid_bytes}", newest.display());
    Ok(JournalEnd { place, last, is_torn: stop != StopReason::End })
}

fn damaged(path: &Path, offset: u64, why: &str) -> StorageFault {
    let path = path.display();
    StorageFault::damage(format!("journal {path} is damaged at offset {offset}: {why}"))
}

/// What was found in the newest journal.
struct NewestJournal {
    /// Offset of the end of the last complete batch.
    valid_bytes: u64,
    /// Number of that batch.
    last: Option<u64>,
    stop: StopReason,
}

/// Reads the newest journal, removes an incomplete end, and writes the rest again if it may not be
/// on the disk. Changes nothing if it finds an unknown kind of record.
fn repair_newest(path: &Path, last: Option<u64>, is_synced: bool) -> io::Result<NewestJournal> {
    let file = File::options().read(true).write(true).open(path)?;
    let mut journal = Journal::new(&file, last)?;
    let stop = journal.read()?;
    let valid_bytes = journal.valid_bytes;
    let last = journal.last;
    // A newer release may have written it. Cutting it off as torn could destroy synced batches.
    if matches!(stop, StopReason::Unknown(_)) {
        return Ok(NewestJournal { valid_bytes, last, stop });
    }
    let is_torn = stop != StopReason::End;
    if is_torn {
        tracing::warn!(
            path = %path.display(),
            offset = valid_bytes,
            "a crash interrupted the last write to the store's journal: removed the incomplete \
             end, which is applied again from the log"
        );
        file.set_len(valid_bytes)?;
    }
    if !is_synced {
        write_again(&file, valid_bytes)?;
    }
    if !is_synced || is_torn {
        file.sync_all()?;
    }
    Ok(NewestJournal { valid_bytes, last, stop })
}

fn write_again(file: &File, until: u64) -> io::Result<()> {
    let mut at = 0;
    let mut buffer = Vec::new();
    while at < until {
        buffer.resize((until - at).min(PIECE_BYTES as u64) as usize, 0);
        file.read_exact_at(&mut buffer, at)?;
        file.write_all_at(&buffer, at)?;
        at += buffer.len() as u64;
    }
    Ok(())
}

/// The journals of a database, oldest first.
fn list(database: &Path) -> io::Result<Vec<PathBuf>> {
    let mut journals = Vec::new();
    for entry in std::fs::read_dir(database)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let number = name.strip_suffix(".jnl").and_then(|number| number.parse::<u64>().ok());
        journals.extend(number.map(|number| (number, path)));
    }
    journals.sort_unstable();
    Ok(journals.into_iter().map(|(_, path)| path).collect())
}

/// The reason why reading a journal ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StopReason {
    /// The file ends, or only its preallocated zeros follow.
    End,
    /// Zeros follow, and then other data.
    Hole,
    /// An incomplete or invalid batch follows, for this reason.
    Torn(&'static str),
    /// A record of an unknown kind follows.
    Unknown(u8),
}

/// A journal that is being read.
struct Journal<'a> {
    file: &'a File,
    size: u64,
    /// A buffer of bytes read from the file. Those from `at` on are not yet parsed.
    buffer: Vec<u8>,
    at: usize,
    /// Offset up to which the file was read.
    read: u64,
    /// Offset of the end of the last complete batch.
    valid_bytes: u64,
    /// Number of the last complete batch.
    last: Option<u64>,
}

impl<'a> Journal<'a> {
    fn new(file: &'a File, last: Option<u64>) -> io::Result<Self> {
        let size = file.metadata()?.len();
        Ok(Self { file, size, buffer: Vec::new(), at: 0, read: 0, valid_bytes: 0, last })
    }

    /// Returns the offset of the next byte.
    fn offset(&self) -> u64 {
        self.read - (self.buffer.len() - self.at) as u64
    }

    /// Takes the next bytes; `None` if the file has fewer.
    fn take(&mut self, bytes: usize) -> io::Result<Option<&[u8]>> {
        if !self.fill(bytes)? {
            return Ok(None);
        }
        self.at += bytes;
        Ok(Some(&self.buffer[self.at - bytes..self.at]))
    }

    /// Reads until so many bytes are in the buffer. Returns false if the file has fewer.
    fn fill(&mut self, bytes: usize) -> io::Result<bool> {
        if self.buffer.len() - self.at >= bytes {
            return Ok(true);
        }
        if self.size - self.offset() < bytes as u64 {
            return Ok(false);
        }
        self.buffer.drain(..self.at);
        self.at = 0;
        let known = self.buffer.len();
        let more = (self.size - self.read).min(bytes.max(PIECE_BYTES) as u64) as usize;
        self.buffer.resize(known + more, 0);
        self.file.read_exact_at(&mut self.buffer[known..], self.read)?;
        self.read += more as u64;
        Ok(true)
    }

    /// Reads all complete batches.
    fn read(&mut self) -> io::Result<StopReason> {
        loop {
            if !self.fill(1)? {
                return Ok(StopReason::End);
            }
            match self.buffer[self.at] {
                0 => return self.read_zeros(),
                START => {}
                ITEM | END | CLEAR => return Ok(StopReason::Torn("a batch lacks its beginning")),
                tag => return Ok(StopReason::Unknown(tag)),
            }
            if let Err(why) = self.take_batch()? {
                return Ok(StopReason::Torn(why));
            }
            self.valid_bytes = self.offset();
        }
    }

    /// Checks whether only zeros follow. After a crash, the beginning of a write may be missing,
    /// but its later part may be there. No such gap is longer than `PIECE_BYTES`.
    fn read_zeros(&mut self) -> io::Result<StopReason> {
        let rest = (self.size - self.offset()).min(PIECE_BYTES as u64);
        self.fill(rest as usize)?;
        let is_zero = self.buffer[self.at..].iter().all(|byte| *byte == 0);
        Ok(if is_zero { StopReason::End } else { StopReason::Hole })
    }

    fn take_batch(&mut self) -> io::Result<Result<(), &'static str>> {
        let Some(start) = self.take(13)? else { return Ok(Err("a batch is cut off")) };
        let items = number(&start[1..5]);
        let batch = number(&start[5..13]);
        let mut checksum = Xxh3::new();
        for _ in 0..items {
            if !self.take_item(&mut checksum)? {
                return Ok(Err("a batch does not decode"));
            }
        }
        let Some(end) = self.take(13)? else { return Ok(Err("a batch is cut off")) };
        if end[0] != END || &end[9..] != MAGIC {
            return Ok(Err("a batch lacks its end"));
        }
        if number(&end[1..9]) != checksum.digest() {
            return Ok(Err("the checksum of a batch does not match"));
        }
        // The checksum does not cover the batch's sequence number, so that is checked separately.
        if self.last.is_some_and(|last| last >= batch) {
            return Ok(Err("the numbers of batches do not ascend"));
        }
        // fjall continues from the last number, and panics when it runs out of them.
        if batch > NUMBER_MAX {
            return Ok(Err("the number of a batch is impossible"));
        }
        self.last = Some(batch);
        Ok(Ok(()))
    }

    fn take_item(&mut self, checksum: &mut Xxh3) -> io::Result<bool> {
        if !self.fill(1)? {
            return Ok(false);
        }
        let head_bytes = match self.buffer[self.at] {
            ITEM => 21,
            CLEAR => 9,
            _ => return Ok(false),
        };
        let Some(head) = self.take(head_bytes)? else { return Ok(false) };
        checksum.update(head);
        let body_bytes = match head_bytes {
            21 => number(&head[11..13]) + number(&head[17..21]),
            _ => 0,
        };
        let Some(body) = self.take(body_bytes as usize)? else { return Ok(false) };
        checksum.update(body);
        Ok(true)
    }

    /// Explains what is wrong with an older journal, in which only zeros may follow the last batch.
    fn explain_rest(&mut self, stop: StopReason) -> io::Result<Option<String>> {
        match stop {
            StopReason::Torn(why) => return Ok(Some(why.to_owned())),
            StopReason::Unknown(tag) => {
                return Ok(Some(format!("a record has the unknown kind {tag}")));
            }
            StopReason::Hole | StopReason::End => {}
        }
        while self.fill(1)? {
            if self.buffer[self.at..].iter().any(|byte| *byte != 0) {
                return Ok(Some("zeros precede other data".to_owned()));
            }
            self.at = self.buffer.len();
        }
        Ok(None)
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}
