//! Segments: the files that hold the records, each a range of revisions. A *record* is one revision
//! of one key. All other rows are in fjall, the storage engine.
//!
//! ```text
//!   records/0000000031.segment   records/0000000012.segment   records/0000000033.segment
//!   | 2 5 6 9 .. 70 |            | 71 x x 74 x .. 90 |        | 91 92 93 ..      new records
//!     rewritten                    x: removed, garbage
//! ```
//!
//! Records ascend and never change, so a file is only appended to. Removing a record sets a bit.
//! Space comes back when a segment is rewritten (`../defragment.rs`). Indexes and bits are in
//! memory, and in rows of fjall (`rows.rs`), where they change together with all other tables.
//!
//! *Loose* records are in fjall instead: those of a store that older releases wrote, until they are
//! moved here, and any whose key is no revision or does not ascend.
//!
//! Invariants:
//! - The ranges of segments do not overlap, and no record is both loose and live in a segment.
//! - Blocks are durable before a row lists them. A file goes after its rows are durably removed.

mod file;
mod index;
mod rows;
mod writer;

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::disk_budget::SegmentSize;
use quorate_core::error::StorageFault;
use quorate_core::storage::IsUpcoming;
use rpds::RedBlackTreeMapSync;

pub(super) use file::{SegmentFile, SegmentFolder};
pub(in crate::disk) use index::PackedKey;
pub(super) use writer::AppendedBlocks;
pub(in crate::disk) use writer::SegmentWriter;

use super::record_cache::RecordCache;
use crate::overlay::RowVisitor;
use index::Index;
use writer::BLOCK_BYTES_MAX;

/// A segment at one moment.
#[derive(Clone)]
pub(super) struct Segment {
    pub(super) file: Arc<SegmentFile>,
    index: Arc<Index>,
    /// A bit for each removed record; those beyond its end are live.
    removed: Vec<u8>,
    /// The size of the removed records.
    garbage: u64,
}

impl Segment {
    fn new(file: Arc<SegmentFile>, index: Index) -> Self {
        Self { file, index: Arc::new(index), removed: Vec::new(), garbage: 0 }
    }

    pub(super) fn first_key(&self) -> Bytes {
        self.index.key(0).to_bytes()
    }

    pub(super) fn last_key(&self) -> PackedKey {
        self.index.key(self.index.record_count() - 1)
    }

    pub(super) fn size(&self) -> SegmentSize {
        SegmentSize { live: self.index.weight() - self.garbage, garbage: self.garbage }
    }

    /// The disk space that a copy of the live records will probably take.
    pub(super) fn copy_bytes(&self) -> u64 {
        self.index.file_bytes() * self.size().live / self.index.weight()
    }

    fn is_live(&self, record: usize) -> bool {
        self.removed.get(record / 8).is_none_or(|bits| bits >> (record % 8) & 1 == 0)
    }

    /// Removes a live record.
    fn remove(&mut self, record: usize) {
        self.removed.resize(self.removed.len().max(record / 8 + 1), 0);
        self.removed[record / 8] |= 1 << (record % 8);
        self.garbage += self.index.weight_of(record);
    }

    /// Returns the keys of the records that were removed since `earlier`.
    pub(super) fn removed_since(&self, earlier: &Self) -> Vec<Bytes> {
        let is_new = |record: &usize| earlier.is_live(*record) && !self.is_live(*record);
        let records = (0..earlier.index.record_count()).filter(is_new);
        records.map(|record| self.index.key(record).to_bytes()).collect()
    }

    /// Where a record is among the values of its block.
    fn place(&self, block: usize, record: usize) -> Range<usize> {
        let start = self.index.values(self.index.records_of(block)).start;
        let place = self.index.values(record..record + 1);
        place.start - start..place.end - start
    }

    /// Takes a record from the values of its block. It is copied, so that it does not keep the
    /// others in memory.
    fn value(&self, values: &Bytes, block: usize, record: usize) -> Bytes {
        let place = self.place(block, record);
        match place.len() == values.len() {
            true => values.clone(),
            false => Bytes::copy_from_slice(&values[place]),
        }
    }

    /// Caches the other records of this record's block that the current range read will ask for
    /// soon.
    fn prefetch(
        &self,
        values: &Bytes,
        record: usize,
        cache: &RecordCache,
        is_upcoming: &mut IsUpcoming<'_>,
    ) {
        let block = self.index.block_of(record);
        let records = self.index.records_of(block);
        let own = self.place(block, record).len();
        let room = cache.prefetched_max(own.max(values.len() / records.len()));
        for other in records.filter(|other| *other != record && self.is_live(*other)) {
            self.index.key(other).with_bytes(|key| {
                if is_upcoming(key, &values[self.place(block, other)], room) {
                    cache.keep(key, &self.value(values, block, other));
                }
            });
        }
    }

    fn get(
        &self,
        record: usize,
        cache: &RecordCache,
        is_upcoming: Option<&mut IsUpcoming<'_>>,
    ) -> Result<Bytes, StorageFault> {
        let block = self.index.block_of(record);
        let read = || {
            let values = self.file.read(&self.index, block)?;
            if let Some(is_upcoming) = is_upcoming {
                self.prefetch(&values, record, cache, is_upcoming);
            }
            Ok::<_, StorageFault>(values)
        };
        let values = match self.index.records_of(block).len() {
            1 => read()?,
            _ => cache.block((self.file.number, block), read)?,
        };
        if cfg!(feature = "test-points") {
            assert!(values.len() <= BLOCK_BYTES_MAX || self.index.records_of(block).len() == 1);
        }
        Ok(self.value(&values, block, record))
    }

    /// Reads all live records.
    pub(super) fn live(&self) -> impl Iterator<Item = Result<(PackedKey, Bytes), StorageFault>> {
        self.read(0..self.index.record_count())
    }

    /// Reads the live ones among these records, always from the disk. That lets the periodic check
    /// of all data (the scrub) find damage, and keeps scans from evicting what other reads need.
    fn read(
        &self,
        records: Range<usize>,
    ) -> impl Iterator<Item = Result<(PackedKey, Bytes), StorageFault>> {
        let mut block = 0;
        let mut values = Bytes::new();
        let mut end = 0;
        records.filter(|record| self.is_live(*record)).map(move |record| {
            if record >= end {
                block = self.index.block_of(record);
                values = self.file.read(&self.index, block)?;
                end = self.index.records_of(block).end;
            }
            Ok((self.index.key(record), self.value(&values, block, record)))
        })
    }
}

/// All segments at one moment. A clone costs nothing, and keeps their files.
#[derive(Clone, Default)]
pub(super) struct Segments {
    by_first_key: RedBlackTreeMapSync<Bytes, Arc<Segment>>,
    /// No loose record has a lesser key; `None` if there are none.
    pub(super) loose_from: Option<Bytes>,
    weight: u64,
    value_bytes: u64,
    file_bytes: u64,
}

impl Segments {
    /// The size of all records in segments, removed ones included.
    pub(super) fn weight(&self) -> u64 {
        self.weight
    }

    /// The size of the files divided by the size of the values in them.
    pub(super) fn compression_ratio(&self) -> f64 {
        if self.value_bytes == 0 { 1.0 } else { self.file_bytes as f64 / self.value_bytes as f64 }
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<Segment>> {
        self.by_first_key.values()
    }

    pub(super) fn last(&self) -> Option<&Arc<Segment>> {
        self.by_first_key.last().map(|(_, segment)| segment)
    }

    /// The segment that begins with that key.
    pub(super) fn at(&self, first_key: &[u8]) -> Option<&Arc<Segment>> {
        self.by_first_key.get(first_key)
    }

    /// The only segment that can have that key, and its first key.
    fn floor(&self, key: &[u8]) -> Option<(&Bytes, &Arc<Segment>)> {
        self.by_first_key.range::<[u8], _>((Unbounded, Included(key))).next_back()
    }

    fn after(&self, key: &[u8]) -> impl Iterator<Item = &Arc<Segment>> {
        self.by_first_key.range::<[u8], _>((Excluded(key), Unbounded)).map(|(_, segment)| segment)
    }

    /// Returns `None` if no new segment may begin with `key`. Otherwise returns the first key of
    /// the next segment, if there is one: the new segment must end before it.
    pub(super) fn gap_from(&self, key: &[u8]) -> Option<Option<Bytes>> {
        let packed = PackedKey::of(key)?;
        let is_free = self.floor(key).is_none_or(|(_, segment)| segment.last_key() < packed);
        is_free.then(|| self.after(key).next().map(|next| next.first_key()))
    }

    fn find(&self, key: &[u8]) -> Option<(&Bytes, &Arc<Segment>, usize)> {
        let (first_key, segment) = self.floor(key)?;
        let record = segment.index.find(PackedKey::of(key)?)?;
        segment.is_live(record).then_some((first_key, segment, record))
    }

    /// Whether a record with that key may be loose.
    pub(super) fn may_be_loose(&self, key: &[u8]) -> bool {
        self.loose_from.as_ref().is_some_and(|first| **first <= *key)
    }

    /// The length of a live record's value.
    pub(super) fn size_of(&self, key: &[u8]) -> Option<usize> {
        let (_, segment, record) = self.find(key)?;
        Some(segment.index.values(record..record + 1).len())
    }

    pub(super) fn get(
        &self,
        key: &[u8],
        cache: &RecordCache,
        is_upcoming: Option<&mut IsUpcoming<'_>>,
    ) -> Result<Option<Bytes>, StorageFault> {
        self.find(key)
            .map(|(_, segment, record)| segment.get(record, cache, is_upcoming))
            .transpose()
    }

    /// Visits the live records in `from..until` (`until` empty: to the end).
    pub(super) fn scan(
        &self,
        from: &[u8],
        until: &[u8],
        visit: RowVisitor<'_>,
    ) -> Result<(), StorageFault> {
        for segment in self.floor(from).map(|(_, it)| it).into_iter().chain(self.after(from)) {
            let all = segment.index.record_count();
            let end = if until.is_empty() { all } else { segment.index.count_before(until) };
            for record in segment.read(segment.index.count_before(from)..end) {
                let (key, value) = record?;
                if key.with_bytes(|key| visit(key, &value)) == ControlFlow::Break(()) {
                    return Ok(());
                }
            }
            if end < all {
                break;
            }
        }
        Ok(())
    }

    fn insert(&mut self, segment: Segment) {
        self.weight += segment.index.weight();
        self.value_bytes += segment.index.value_bytes();
        self.file_bytes += segment.index.file_bytes();
        self.by_first_key.insert_mut(segment.first_key(), Arc::new(segment));
    }

    fn take(&mut self, first_key: &[u8]) -> Option<Arc<Segment>> {
        let segment = Arc::clone(self.at(first_key)?);
        self.weight -= segment.index.weight();
        self.value_bytes -= segment.index.value_bytes();
        self.file_bytes -= segment.index.file_bytes();
        self.by_first_key.remove_mut(first_key);
        Some(segment)
    }
}
