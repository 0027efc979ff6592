//! An atomic change of a *generation*, which is one complete store. It covers the rows in fjall,
//! the storage engine, and the list of *segments*, the files that hold the key-value records.

use std::collections::BTreeSet;
use std::sync::MutexGuard;

use bytes::Bytes;
use fjall::OwnedWriteBatch;
use quorate_core::error::StorageFault;
use quorate_core::schema::checksum;
use quorate_core::storage::{Table, Write};

use super::generation::CHECKSUM_COPY;
use super::segments::{AppendedBlocks, Segments};
use super::{Generation, StoredSize, store_fault};

/// A change in progress. Nothing is visible before [`commit`](Self::commit), and other changes and
/// new snapshots wait until then.
pub(in crate::disk) struct Change<'a> {
    generation: &'a Generation,
    published: MutexGuard<'a, Segments>,
    /// The list after this change.
    pub(super) segments: Segments,
    batch: OwnedWriteBatch,
    /// First keys of the segments that lose records.
    shrunk: BTreeSet<Bytes>,
}

impl<'a> Change<'a> {
    pub(in crate::disk) fn of(generation: &'a Generation) -> Self {
        let published = generation.segments();
        let segments = published.clone();
        let batch = generation.database.batch();
        Self { generation, published, segments, batch, shrunk: BTreeSet::new() }
    }

    /// Writes a row, whose key must have been checked. A record written like this is *loose*: it is
    /// in fjall, not in a segment.
    pub(super) fn write(&mut self, Write { table, key, value }: Write) {
        if table == Table::Meta && key == checksum::NAME {
            self.note(CHECKSUM_COPY, value.clone());
        } else if table == Table::Key {
            self.shrunk.extend(self.segments.remove(&key));
            if !self.segments.may_be_loose(&key) {
                if value.is_none() {
                    return;
                }
                self.segments.loose_from = Some(key.clone());
            }
        }
        let table = self.generation.table(table);
        match value {
            Some(value) => self.batch.insert(table, key, value),
            None => self.batch.remove(table, key),
        }
    }

    /// Writes a row that the store has about itself.
    pub(super) fn note(&mut self, key: &'static [u8], value: Option<Bytes>) {
        match value {
            Some(value) => self.batch.insert(&self.generation.notes, key, value),
            None => self.batch.remove(&self.generation.notes, key),
        }
    }

    /// Stores the size that the store has after this change.
    pub(in crate::disk) fn note_size(&mut self, size: &StoredSize) {
        let (key, value) = size.encode();
        self.note(key, Some(value));
    }

    /// Copies the checksum from the table `meta` into the store's notes, for rows that were not
    /// written through `write`.
    pub(in crate::disk) fn note_checksum(&mut self) -> Result<(), StorageFault> {
        self.note(CHECKSUM_COPY, self.generation.checksum()?);
        Ok(())
    }

    /// Adds new blocks to the list of segments.
    pub(in crate::disk) fn append(&mut self, all: Vec<AppendedBlocks>) {
        for appended in all {
            self.segments.append(appended, &mut self.batch, &self.generation.notes);
        }
    }

    /// Removes a segment from the list. Its file stays.
    pub(super) fn unlist(&mut self, first_key: &[u8]) -> Result<(), StorageFault> {
        let unlisted = self.segments.unlist(first_key, &mut self.batch, &self.generation.notes);
        unlisted.map_err(|e| self.generation.read_fault(&e))
    }

    /// Makes the change visible, but not durable.
    pub(in crate::disk) fn commit(mut self) -> Result<(), StorageFault> {
        for first_key in &self.shrunk {
            self.segments.write_removed(first_key, &mut self.batch, &self.generation.notes);
        }
        let path = self.generation.path();
        self.batch.commit().map_err(|e| store_fault("cannot write to", path, &e))?;
        // The lock is held from `of` until here, so no snapshot sees fjall's new rows with the old
        // list.
        *self.published = self.segments;
        Ok(())
    }
}
