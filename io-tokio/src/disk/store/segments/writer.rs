//! Appends records to segments, in compressed blocks. A *segment* is a file with the key-value
//! records of a range of revisions. Its blocks are valid only once the store *lists* them.

use std::fs::File;
use std::io::{self, Write as _};
use std::sync::Arc;

use quorate_core::disk_budget::STORE_SEGMENT_BYTES;
use quorate_core::error::StorageFault;

use super::file::{SegmentFile, SegmentFolder, checksum};
use super::index::{Index, PackedKey};
use crate::disk::compression::Compression;
use crate::disk::{fault, sync_folder};

/// Maximum size of the values in a block, unless it has only one. A read decompresses all of them.
pub(super) const BLOCK_BYTES_MAX: usize = 40 << 10;
/// Maximum size of the values in an uncompressed block, which gains nothing from being larger.
const PLAIN_BLOCK_BYTES_MAX: usize = 8 << 10;
/// A file is synced after this many bytes, which limits how much data a sync of the Raft log can be
/// queued behind.
const PIECE_BYTES: u64 = 1 << 20;

/// Durable blocks that the store does not list yet.
pub(in crate::disk) struct AppendedBlocks {
    pub(super) file: Arc<SegmentFile>,
    /// The segment's whole index.
    pub(super) index: Index,
    pub(super) first_block: usize,
}

impl AppendedBlocks {
    /// The keys of all records in the segment.
    pub(in crate::disk) fn keys(&self) -> impl Iterator<Item = PackedKey> {
        (0..self.index.record_count()).map(|record| self.index.key(record))
    }
}

/// Writes records with ascending keys, and begins another segment when one is full.
pub(in crate::disk) struct SegmentWriter {
    folder: Arc<SegmentFolder>,
    open: Option<OpenSegment>,
    appended: Vec<AppendedBlocks>,
    compression: Compression,
}

struct OpenSegment {
    file: Arc<SegmentFile>,
    output: File,
    index: Index,
    /// The values of the next block.
    values: Vec<u8>,
    /// Number of blocks that were handed out as [`AppendedBlocks`].
    blocks_reported: usize,
    synced_bytes: u64,
}

impl SegmentWriter {
    pub(in crate::disk) fn new(folder: &Arc<SegmentFolder>) -> Self {
        let folder = Arc::clone(folder);
        let compression = Compression::default();
        Self { folder, open: None, appended: Vec::new(), compression }
    }

    pub(in crate::disk) fn push(
        &mut self,
        key: PackedKey,
        value: &[u8],
    ) -> Result<(), StorageFault> {
        if self.open.as_ref().is_some_and(|open| open.index.weight() >= STORE_SEGMENT_BYTES) {
            self.seal()?;
        }
        let open = match &mut self.open {
            Some(open) => open,
            none => {
                let (file, output) = self.folder.create()?;
                let (index, values, blocks_reported, synced_bytes) = Default::default();
                none.insert(OpenSegment {
                    file,
                    output,
                    index,
                    values,
                    blocks_reported,
                    synced_bytes,
                })
            }
        };
        let pushed = open.push(key, value, &mut self.compression);
        pushed.map_err(|e| fault("cannot write to", &open.file.path(), &e))
    }

    /// Makes all records durable, and returns what was added since the last call.
    pub(in crate::disk) fn sync(&mut self) -> Result<Vec<AppendedBlocks>, StorageFault> {
        self.sync_open()?;
        // Block 0 means a new file, whose name is durable only after a sync of the folder.
        if self.appended.iter().any(|appended| appended.first_block == 0) {
            sync_folder(&self.folder.path)?;
        }
        Ok(std::mem::take(&mut self.appended))
    }

    /// Makes the next record begin another segment.
    pub(in crate::disk) fn seal(&mut self) -> Result<(), StorageFault> {
        self.sync_open()?;
        self.open = None;
        Ok(())
    }

    fn sync_open(&mut self) -> Result<(), StorageFault> {
        let is_changed = |open: &&mut OpenSegment| !open.index.unwritten().is_empty();
        let Some(open) = self.open.as_mut().filter(is_changed) else { return Ok(()) };
        let written = open.write_block(&mut self.compression);
        written.map_err(|e| fault("cannot write to", &open.file.path(), &e))?;
        open.sync().map_err(|e| fault("cannot sync", &open.file.path(), &e))?;
        let first_block = std::mem::replace(&mut open.blocks_reported, open.index.block_count());
        let file = Arc::clone(&open.file);
        let index = open.index.clone();
        self.appended.push(AppendedBlocks { file, index, first_block });
        Ok(())
    }
}

impl OpenSegment {
    fn push(&mut self, key: PackedKey, value: &[u8], with: &mut Compression) -> io::Result<()> {
        if self.values.len() + value.len() > BLOCK_BYTES_MAX && !self.index.unwritten().is_empty() {
            self.write_block(with)?;
            if self.index.file_bytes() - self.synced_bytes >= PIECE_BYTES {
                self.sync()?;
            }
        }
        self.index.push_record(key, value.len()).ok_or(io::ErrorKind::FileTooLarge)?;
        self.values.extend_from_slice(value);
        Ok(())
    }

    fn write_block(&mut self, compression: &mut Compression) -> io::Result<()> {
        if let Some(stored) = compression.compress(&self.values) {
            self.output.write_all(&stored)?;
            self.index.push_block(self.index.record_count(), stored.len(), checksum(&stored));
        } else {
            self.output.write_all(&self.values)?;
            self.note_plain_blocks();
        }
        self.values.clear();
        self.values.shrink_to(2 * BLOCK_BYTES_MAX);
        Ok(())
    }

    fn note_plain_blocks(&mut self) {
        let mut rest = &self.values[..];
        let records = self.index.unwritten();
        let mut first = records.start;
        for end in records.start + 1..=records.end {
            let bytes_until = |end| self.index.values(first..end).len();
            if end == records.end || bytes_until(end + 1) > PLAIN_BLOCK_BYTES_MAX {
                let (block, others) = rest.split_at(bytes_until(end));
                self.index.push_block(end, block.len(), checksum(block));
                rest = others;
                first = end;
            }
        }
    }

    fn sync(&mut self) -> io::Result<()> {
        self.synced_bytes = self.index.file_bytes();
        self.output.sync_data()
    }
}
