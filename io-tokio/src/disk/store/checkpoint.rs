//! Checkpoints: write all pending rows to the disk, or none of them.
//!
//! A *record* is one revision of one key. Records go to append-only files called *segments*, and
//! all other rows to fjall, the storage engine. A block of a segment is valid only once a row in
//! fjall *lists* it. A *generation* is one complete store.
//!
//! 1. New records are appended to the newest segment, which is synced.
//! 2. One batch of fjall lists their blocks, marks removed records, and has all other rows.
//! 3. The batch is synced.
//!
//! After a crash before step 3 ends, nothing lists the blocks, and the log is applied again. The
//! next records begin another segment, so that nothing is ever overwritten.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::schema::meta;
use quorate_core::storage::{Table, Write};

use super::pending::PendingRows;
use super::segments::{PackedKey, SegmentFile, SegmentWriter};
use super::{Change, Generation, StoredSize};

/// A note of older releases: the applied index (8 bytes), and the key of the last record then. They
/// wrote records to fjall before the batch that made them valid.
pub(super) const LAST_RECORD: &[u8] = b"last record";

/// Writes checkpoints to a generation.
pub(super) struct Checkpoints {
    writer: SegmentWriter,
    /// The greatest key that was written.
    last: Option<PackedKey>,
    /// Segment files that a crash left unlisted.
    unlisted: Vec<Arc<SegmentFile>>,
}

impl Checkpoints {
    /// Checks the files of the segments, and undoes an interrupted checkpoint.
    pub(super) fn begin(generation: &Generation) -> Result<Self, StorageFault> {
        remove_invalid_records(generation)?;
        let segments = generation.segments().clone();
        let mut last = segments.last().map(|segment| segment.last_key());
        if segments.loose_from.is_some() {
            for row in generation.table(Table::Key).iter().rev() {
                let key = PackedKey::of(&row.key().map_err(|e| generation.read_fault(&e))?);
                last = last.max(key);
                if key.is_some() {
                    break;
                }
            }
        }
        let unlisted = segments.check_files(&generation.segment_folder)?;
        Ok(Self { writer: generation.segment_writer(), last, unlisted })
    }

    /// Writes all pending rows. Without `uses_segments`, older releases can still read them.
    pub(super) fn write(
        &mut self,
        generation: &Generation,
        pending: &PendingRows,
        size: &StoredSize,
        uses_segments: bool,
    ) -> Result<(), StorageFault> {
        let mut writes = Vec::new();
        for table in Table::ALL {
            for (key, value) in pending.scan(table, &[], &[]) {
                let packed = (table == Table::Key).then(|| PackedKey::of(key)).flatten();
                // Segments hold ascending keys, so only a record after all written ones can be
                // appended.
                if let (Some(new), Some(value)) = (packed.filter(|_| packed > self.last), value) {
                    self.last = Some(new);
                    if uses_segments {
                        self.writer.push(new, value)?;
                        continue;
                    }
                }
                writes.push(Write { table, key: key.clone(), value: value.cloned() });
            }
        }
        // The blocks are durable before the batch that lists them. fjall may persist that batch at
        // any time, and a crash must not leave a list of blocks that do not exist.
        let appended = self.writer.sync()?;
        let mut change = Change::of(generation);
        change.append(appended);
        writes.into_iter().for_each(|write| change.write(write));
        change.note_size(size);
        change.commit()
    }

    /// Ends the newest segment if it has garbage, so that it can be rewritten. Returns the last key
    /// of the segments that do not grow any more.
    pub(super) fn seal(
        &mut self,
        generation: &Generation,
    ) -> Result<Option<PackedKey>, StorageFault> {
        let segments = generation.segments().clone();
        let mut newest_first = segments.iter().rev().peekable();
        if newest_first.next_if(|newest| newest.size().garbage == 0).is_none() {
            self.writer.seal()?;
        }
        Ok(newest_first.next().map(|segment| segment.last_key()))
    }

    /// Removes the files that a crash left. Not at the start, since a store that then turns out to
    /// be damaged is kept as it was.
    pub(super) fn remove_unlisted(&mut self) {
        self.unlisted.drain(..).for_each(|file| file.set_kept(false));
    }
}

/// Removes the records of an older release's interrupted checkpoint.
fn remove_invalid_records(generation: &Generation) -> Result<(), StorageFault> {
    let failed = |e| generation.read_fault(&e);
    let index = generation.table(Table::Meta).get(meta::CONSISTENT_INDEX).map_err(failed)?;
    let noted = generation.notes.get(LAST_RECORD).map_err(failed)?;
    // With another index, the note is older than the last batch.
    let index = index.as_deref().unwrap_or(&[0; 8]);
    let Some(last) = noted.as_deref().and_then(|row| row.strip_prefix(index)) else {
        return Ok(());
    };
    let later = (Bound::Excluded(last), Bound::Unbounded);
    let keys = generation.table(Table::Key).range::<&[u8], _>(later).map(|row| row.key());
    let keys = keys.collect::<Result<Vec<_>, _>>().map_err(failed)?;
    if !keys.is_empty() {
        tracing::info!(
            records = keys.len(),
            "a crash interrupted the store's last write: removed its records, which are applied \
             again from the log"
        );
    }
    let mut change = Change::of(generation);
    for key in keys {
        change.write(Write { table: Table::Key, key: key.into(), value: None });
    }
    // The note is emptied, not removed: its presence also says that fjall's files of records may be
    // newer than its journal.
    change.note(LAST_RECORD, Some(Bytes::new()));
    change.commit()?;
    generation.sync()
}
