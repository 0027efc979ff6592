//! The rows in fjall, the storage engine, that list the segments, and the changes of that list. A
//! *segment* is an append-only file of records. Its blocks are valid only once a row lists them.
//!
//! ```text
//!  "segment/" number (8 bytes)  first block (4 bytes)     blocks that were appended (`index.rs`)
//!  "segment/" number (8 bytes)  ff                        a bit for each removed record
//! ```
//!
//! Numbers in keys are big endian.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use fjall::{Keyspace, OwnedWriteBatch};
use quorate_core::error::StorageFault;

use super::index::Index;
use super::{AppendedBlocks, Segment, SegmentFile, SegmentFolder, Segments};
use crate::disk::fault;

const PREFIX: &[u8] = b"segment/";
const REMOVED: &[u8] = &[0xff];

fn row_key(file: &SegmentFile, suffix: &[u8]) -> Vec<u8> {
    [PREFIX, &file.number.to_be_bytes(), suffix].concat()
}

/// Builds a segment from its index and its bits. `None` if they do not fit together.
fn assemble(file: Arc<SegmentFile>, index: &Index, removed: &[u8]) -> Option<Segment> {
    let records = index.record_count();
    // The clone has no spare capacity.
    let mut segment = Segment::new(file, index.clone());
    for record in (0..removed.len() * 8).filter(|it| removed[it / 8] >> (it % 8) & 1 == 1) {
        (record < records).then(|| segment.remove(record))?;
    }
    (records > 0).then_some(segment)
}

impl Segments {
    /// Reads the list. `Ok(None)` if its rows are malformed.
    pub(in crate::disk::store) fn load(
        rows: &Keyspace,
        folder: &Arc<SegmentFolder>,
    ) -> fjall::Result<Option<Self>> {
        let mut found: BTreeMap<u64, (Index, Bytes)> = BTreeMap::new();
        for row in rows.prefix(PREFIX) {
            let (key, value) = row.into_inner()?;
            let Some((number, suffix)) = key[PREFIX.len()..].split_first_chunk() else {
                return Ok(None);
            };
            let (index, removed) = found.entry(u64::from_be_bytes(*number)).or_default();
            if suffix == REMOVED {
                *removed = value.into();
            } else if suffix != block_suffix(index.block_count()) || index.extend(&value).is_none()
            {
                return Ok(None);
            }
        }
        let mut segments = Self::default();
        for (number, (index, removed)) in found {
            let Some(segment) = assemble(folder.existing(number), &index, &removed) else {
                return Ok(None);
            };
            segments.insert(segment);
        }
        Ok(Some(segments))
    }

    /// Checks that all listed blocks are in files. Returns the files that are not listed, because a
    /// crash came before they were listed or before they were deleted.
    pub(in crate::disk::store) fn check_files(
        &self,
        folder: &Arc<SegmentFolder>,
    ) -> Result<Vec<Arc<SegmentFile>>, StorageFault> {
        let mut lengths = folder.list().map_err(|e| fault("cannot list", &folder.path, &e))?;
        for Segment { file, index, .. } in self.iter().map(Arc::as_ref) {
            match lengths.remove(&file.number) {
                None => return Err(file.damaged(0, &"the file is missing")),
                Some(length) if length < index.file_bytes() => {
                    return Err(file.damaged(length, &"the file ends too early"));
                }
                Some(_) => {}
            }
        }
        Ok(lengths.into_keys().map(|number| folder.existing(number)).collect())
    }

    /// Adds blocks to this list, and the row for them to `batch`.
    pub(in crate::disk::store) fn append(
        &mut self,
        AppendedBlocks { file, index, first_block }: AppendedBlocks,
        batch: &mut OwnedWriteBatch,
        rows: &Keyspace,
    ) {
        // The file is kept from here on, because even a batch that fails may reach the disk.
        file.set_kept(true);
        batch.insert(rows, row_key(&file, &block_suffix(first_block)), index.encode(first_block));
        let mut segment = Segment::new(file, index);
        if let Some(shorter) = self.take(&segment.first_key()) {
            assert_eq!(shorter.file.number, segment.file.number, "segments do not overlap");
            segment.removed = shorter.removed.clone();
            segment.garbage = shorter.garbage;
        }
        self.insert(segment);
    }

    /// Removes a segment, here and in `batch`.
    pub(in crate::disk::store) fn unlist(
        &mut self,
        first_key: &[u8],
        batch: &mut OwnedWriteBatch,
        rows: &Keyspace,
    ) -> fjall::Result<()> {
        let Some(segment) = self.take(first_key) else { return Ok(()) };
        for row in rows.prefix(row_key(&segment.file, &[])) {
            batch.remove(rows, row.key()?);
        }
        Ok(())
    }

    /// Removes a record if it is live here. Returns the first key of its segment, which then needs
    /// [`write_removed`](Self::write_removed).
    pub(in crate::disk::store) fn remove(&mut self, key: &[u8]) -> Option<Bytes> {
        let (first_key, _, record) = self.find(key)?;
        let first_key = first_key.clone();
        Arc::make_mut(self.by_first_key.get_mut(&first_key)?).remove(record);
        Some(first_key)
    }

    /// Writes the bits of a segment.
    pub(in crate::disk::store) fn write_removed(
        &self,
        first_key: &[u8],
        batch: &mut OwnedWriteBatch,
        rows: &Keyspace,
    ) {
        if let Some(segment) = self.at(first_key) {
            batch.insert(rows, row_key(&segment.file, REMOVED), &segment.removed[..]);
        }
    }
}

fn block_suffix(first_block: usize) -> [u8; 4] {
    (first_block as u32).to_be_bytes()
}
