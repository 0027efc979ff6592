//! Recordings of a [`State`](crate::member::State): what entered it, in a form that can be stored
//! and fed to another one.
//!
//! ```text
//!   NAME.inputs      header, Beginning, events, events, ...    each a record with a checksum
//!   NAME.checkpoint  header, rows, rows, ..., end              the store at the beginning
//!
//!   event = input | timeout | drain        drain: all outputs were taken; what they were
//! ```
//!
//! A state is deterministic, so the same events give the same outputs. Outputs are not stored: an
//! [`Outline`] of them is enough to find the first that differs. An event after which entries were
//! applied also has the state's *digest*, a running hash over all applied writes.
//!
//! Invariants:
//! - a record is complete and undamaged, or an error names its place;
//! - a number in the header changes with the format: other formats are refused.
//!
//! Deliberately absent: files. The server and the simulator write and read them.

mod config;
pub mod events;
mod hashed;
mod outline;
pub(crate) mod request;

#[cfg(test)]
mod tests;

use core::fmt;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

pub use config::ConfigRecord;
pub use events::{Applied, Drain};
pub use hashed::{Content, Substitutes, hash_values, reveals_values};
pub use outline::Outline;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::released::recording::{Action, Beginning, Event};

/// The number of this format.
pub const FORMAT: u32 = 2;
/// The first bytes of each file; the number of the format follows.
const MAGIC: [u8; 12] = *b"quorate rec\n";
/// Size of a file's header.
pub const HEADER_BYTES: usize = MAGIC.len() + 4;
/// Size of what precedes a record's content: its length and its checksum.
pub const RECORD_HEAD_BYTES: usize = 12;

/// Why a file of inputs begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Reason {
    /// The member was started: the state was opened from the checkpoint.
    Started = 0,
    /// The file before was long enough. The state went on.
    Continued = 1,
    /// A leader's snapshot, which is the checkpoint, replaced the state's content.
    Installed = 2,
    /// Inputs before it are missing.
    Gap = 3,
}

/// The reason why a recording cannot be read, or not any further.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// It is not a recording.
    Foreign,
    /// It has another format.
    Format(u32),
    /// It ends within the record that begins at this offset.
    Torn(usize),
    /// The record that begins at this offset is damaged.
    Damaged(usize),
    /// A record is whole, but lacks something, or has something that this release does not know.
    Unknown,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Foreign => f.write_str("this is no file of a recording"),
            Self::Format(number) => write!(
                f,
                "the recording has format {number}, and this release reads format {FORMAT}: use \
                 the release that wrote it"
            ),
            Self::Torn(offset) => {
                write!(f, "the file ends within the record that begins at byte {offset}")
            }
            Self::Damaged(offset) => {
                write!(f, "the record that begins at byte {offset} is damaged")
            }
            Self::Unknown => f.write_str("this release does not know all that is recorded"),
        }
    }
}

impl core::error::Error for Unreadable {}

/// Returns the header of a file.
pub fn header() -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..MAGIC.len()].copy_from_slice(&MAGIC);
    header[MAGIC.len()..].copy_from_slice(&FORMAT.to_le_bytes());
    header
}

/// Returns what precedes a record of this content.
///
/// # Panics
/// If the content has 4 GiB or more.
pub fn record_head(content: &[u8]) -> [u8; RECORD_HEAD_BYTES] {
    let bytes = u32::try_from(content.len()).expect("writers bound their records");
    let mut head = [0; RECORD_HEAD_BYTES];
    head[..4].copy_from_slice(&bytes.to_le_bytes());
    head[4..].copy_from_slice(&xxh3_64(content).to_le_bytes());
    head
}

/// The records of a file. Ends after the first error.
#[derive(Clone, Debug)]
pub struct Records {
    file: Bytes,
    offset: usize,
}

impl Records {
    /// Checks the header of a file.
    pub fn open(file: Bytes) -> Result<Self, Unreadable> {
        let Some(rest) = file.strip_prefix(&MAGIC) else {
            let is_begun = MAGIC.starts_with(&file);
            return Err(if is_begun { Unreadable::Torn(0) } else { Unreadable::Foreign });
        };
        let number = rest.first_chunk().ok_or(Unreadable::Torn(0))?;
        match u32::from_le_bytes(*number) {
            FORMAT => Ok(Self { file, offset: HEADER_BYTES }),
            other => Err(Unreadable::Format(other)),
        }
    }

    /// Returns the offset of the next record.
    pub fn offset(&self) -> usize {
        self.offset
    }

    fn read(&mut self) -> Result<Bytes, Unreadable> {
        let begin = self.offset;
        let head = self.file[begin..].first_chunk::<RECORD_HEAD_BYTES>();
        let head = head.ok_or(Unreadable::Torn(begin))?;
        let (length, _) = head.split_first_chunk().ok_or(Unreadable::Torn(begin))?;
        let from = begin + RECORD_HEAD_BYTES;
        let until = from.saturating_add(u32::from_le_bytes(*length) as usize);
        if until > self.file.len() {
            return Err(Unreadable::Torn(begin));
        }
        let content = self.file.slice(from..until);
        if record_head(&content) != *head {
            return Err(Unreadable::Damaged(begin));
        }
        self.offset = until;
        Ok(content)
    }
}

impl Iterator for Records {
    type Item = Result<Bytes, Unreadable>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.offset >= self.file.len() {
            return None;
        }
        let record = self.read();
        if record.is_err() {
            self.offset = self.file.len();
        }
        Some(record)
    }
}
