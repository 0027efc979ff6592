//! Reads and verifies one segment, record by record.
//!
//! A record is *torn* if a crash interrupted its write. It was never acknowledged, so it may be
//! dropped. Any other invalid record is *damage*, and fails the start. A *step* is what is written
//! between two syncs.

use std::fs::File;
use std::io::{BufReader, Read};
use std::path::PathBuf;

use bytes::Bytes;
use quorate_core::error::StorageFault;

use super::frame::{self, HEADER_BYTES, Lengths, Record, RecordKind, SECTOR_BYTES};
use super::{STEP_BYTES_MAX, damaged, read_fault};

/// A segment that is being read.
pub(super) struct Scan {
    pub(super) path: PathBuf,
    file: BufReader<File>,
    size: u64,
    is_last: bool,
    /// Whether the segment may have been copied while it was written. Reset by an end that such a
    /// copy cannot have.
    pub(super) is_copy: bool,
    /// Offset of the next frame; everything before it is valid.
    pub(super) offset: u64,
    /// Offset of the last valid frame.
    pub(super) last: u64,
    /// The chain's checksum up to `offset`.
    pub(super) crc: u32,
}

/// The result of reading the next record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ScanResult {
    /// A valid record.
    Record(Record),
    /// The end: only zeros follow.
    End,
    /// The remains of a write that a crash interrupted. The caller must zero everything from
    /// `offset` on.
    Torn,
}

impl Scan {
    /// Opens a segment. `crc` is the checksum at the end of the segment before it.
    pub(super) fn open(path: PathBuf, crc: u32, is_last: bool) -> Result<Self, StorageFault> {
        let file = File::open(&path).map_err(|e| read_fault(&path, &e))?;
        let size = file.metadata().map_err(|e| read_fault(&path, &e))?.len();
        let file = BufReader::with_capacity(256 << 10, file);
        Ok(Self { path, file, size, is_last, is_copy: false, offset: 0, last: 0, crc })
    }

    /// Reads the next record.
    pub(super) fn next(&mut self) -> Result<ScanResult, StorageFault> {
        let left = self.size - self.offset;
        if left < HEADER_BYTES {
            let rest = self.read(left)?;
            return match rest.iter().all(|byte| *byte == 0) {
                true => Ok(ScanResult::End),
                false => self.handle_cut_off("the record's length is cut off"),
            };
        }
        let mut header = [0; HEADER_BYTES as usize];
        self.file.read_exact(&mut header).map_err(|e| read_fault(&self.path, &e))?;
        if header == [0; 8] {
            return self.handle_zero_length();
        }
        let Some(lengths) = Lengths::parse(header) else {
            return Err(self.damage("the record's length is invalid"));
        };
        if lengths.body() > left - HEADER_BYTES {
            let start = self.read((left - HEADER_BYTES).min(64))?;
            return match frame::agrees(&start, lengths) {
                true => self.handle_cut_off("the record extends past the end of the file"),
                false => Err(self.damage("the record's length extends past the end of the file")),
            };
        }
        let body = self.read(lengths.body())?;
        self.check_record(&body, lengths)
    }

    fn check_record(&mut self, body: &Bytes, lengths: Lengths) -> Result<ScanResult, StorageFault> {
        let why = match frame::parse(body, lengths) {
            Ok(record) if self.extend_checksum(&record) => {
                self.last = self.offset;
                self.offset += HEADER_BYTES + lengths.body();
                return Ok(ScanResult::Record(record));
            }
            Ok(_) => "the checksum does not match",
            Err(why) => why,
        };
        // Earlier segments were synced before the next one was created, so only the last can be
        // torn.
        if self.is_last && frame::is_torn(body, lengths, self.offset + HEADER_BYTES) {
            self.is_copy &= body.ends_with(&[0; HEADER_BYTES as usize]);
            let unsynced_bytes_max = STEP_BYTES_MAX.max(HEADER_BYTES + lengths.body());
            return self.classify_torn_record(unsynced_bytes_max, why);
        }
        Err(self.damage(why))
    }

    /// Updates the chain's checksum. Returns false if the record does not match it. A checksum
    /// record states the checksum so far; in the oldest segment there is nothing to compare it
    /// with.
    fn extend_checksum(&mut self, record: &Record) -> bool {
        if record.kind == RecordKind::Crc {
            let is_start = self.crc == 0 && self.offset == 0;
            let is_good = is_start || record.crc == self.crc;
            self.crc = record.crc;
            return is_good;
        }
        let crc = crc32c::crc32c_append(self.crc, &record.data);
        let is_good = crc == record.crc;
        if is_good {
            self.crc = crc;
        }
        is_good
    }

    /// Handles a length of zero: this is the end, unless other data follows.
    fn handle_zero_length(&mut self) -> Result<ScanResult, StorageFault> {
        if !self.is_last {
            return Ok(ScanResult::End);
        }
        let sector_left = (SECTOR_BYTES - self.offset % SECTOR_BYTES - HEADER_BYTES)
            .min(self.size - self.offset - HEADER_BYTES);
        // A sector is written whole or not at all. A crash cannot leave data after these zeros in
        // the same sector.
        if self.read(sector_left)?.iter().any(|byte| *byte != 0) {
            return Err(self.damage("zeros precede other data"));
        }
        match self.last_nonzero_offset()? {
            None => Ok(ScanResult::End),
            // The copy read zeros here, and later read what the member had written meanwhile. That
            // may be any number of steps.
            Some(_) if self.is_copy => Ok(ScanResult::Torn),
            Some(last) => {
                self.torn_if_within_step(last, STEP_BYTES_MAX, "zeros precede other data")
            }
        }
    }

    fn classify_torn_record(
        &mut self,
        unsynced_bytes_max: u64,
        why: &'static str,
    ) -> Result<ScanResult, StorageFault> {
        match self.last_nonzero_offset()? {
            None => Ok(ScanResult::Torn),
            Some(last) => {
                self.is_copy = false;
                self.torn_if_within_step(last, unsynced_bytes_max, why)
            }
        }
    }

    /// A crash can only have interrupted unsynced writes, which are never more than one step. If
    /// there is data beyond that distance, a synced record is damaged.
    fn torn_if_within_step(
        &self,
        last: u64,
        unsynced_bytes_max: u64,
        why: &str,
    ) -> Result<ScanResult, StorageFault> {
        if last < self.offset + unsynced_bytes_max {
            Ok(ScanResult::Torn)
        } else {
            Err(self.damage(why))
        }
    }

    fn handle_cut_off(&mut self, why: &str) -> Result<ScanResult, StorageFault> {
        self.is_copy = false;
        if self.is_last { Ok(ScanResult::Torn) } else { Err(self.damage(why)) }
    }

    /// Returns the offset of the last nonzero byte in the unread part.
    fn last_nonzero_offset(&mut self) -> Result<Option<u64>, StorageFault> {
        let mut last = None;
        let mut block = vec![0; 256 << 10];
        let zeros = vec![0; 256 << 10];
        let start = std::io::Seek::stream_position(&mut self.file);
        let mut at = start.map_err(|e| read_fault(&self.path, &e))?;
        loop {
            let n = self.file.read(&mut block).map_err(|e| read_fault(&self.path, &e))?;
            if n == 0 {
                return Ok(last);
            }
            if block[..n] != zeros[..n] {
                let found = block[..n].iter().rposition(|byte| *byte != 0);
                last = found.map(|i| at + i as u64).or(last);
            }
            at += n as u64;
        }
    }

    fn read(&mut self, bytes: u64) -> Result<Bytes, StorageFault> {
        let mut block = vec![0; bytes as usize];
        self.file.read_exact(&mut block).map_err(|e| read_fault(&self.path, &e))?;
        Ok(block.into())
    }

    /// Creates a fault with the present file and offset.
    pub(super) fn damage(&self, why: &str) -> StorageFault {
        damaged(&self.path, self.offset, why)
    }
}
