//! The index of a segment: which records it has, and in which block. A *segment* is a file with the
//! records of a range of revisions, and a *record* is one revision (`main`, `sub`) of one key.
//!
//! ```text
//!  block:    stored bytes   checksum   records   record ..            all numbers are varints
//!  record:   main - main before   2 * sub + tombstone   bytes
//! ```
//!
//! A block is compressed if it is stored in fewer bytes than its records have.

use std::ops::Range;

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};
use quorate_core::schema::{RevisionKey, RowKey};

use crate::disk::store::size::weight;

/// The key of a record, in 12 bytes. It sorts as the key does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(4))]
pub(in crate::disk) struct PackedKey {
    main: i64,
    sub_and_tombstone: u32,
}

impl PackedKey {
    /// Returns `None` for keys that segments cannot hold.
    pub(in crate::disk) fn of(key: &[u8]) -> Option<Self> {
        let RowKey { at, is_tombstone } = RowKey::parse(key).ok()?;
        let doubled = u32::try_from(at.sub).ok()?.checked_mul(2)?;
        Some(Self { main: at.main, sub_and_tombstone: doubled + u32::from(is_tombstone) })
    }

    fn len(self) -> usize {
        RevisionKey::LEN + self.sub_and_tombstone as usize % 2
    }

    /// Lends the key's bytes, without allocating.
    pub(super) fn with_bytes<T>(self, borrow: impl FnOnce(&[u8]) -> T) -> T {
        let at = RevisionKey { main: self.main, sub: i64::from(self.sub_and_tombstone / 2) };
        let mut key = [b't'; RevisionKey::LEN + 1];
        key[..RevisionKey::LEN].copy_from_slice(&at.to_array());
        borrow(&key[..self.len()])
    }

    pub(in crate::disk) fn to_bytes(self) -> Bytes {
        self.with_bytes(Bytes::copy_from_slice)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Record {
    key: PackedKey,
    /// Bytes of this and all earlier values.
    end: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Block {
    /// Number of records in this and all earlier blocks.
    records_end: u32,
    /// Its end in the file.
    end: u32,
    checksum: u32,
}

/// Records and blocks are numbered from 0, in the order of their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Index {
    records: Vec<Record>,
    blocks: Vec<Block>,
    /// The size of all records, as it counts for the size in use.
    weight: u64,
}

/// Returns the range of item `number`, in a list that stores only where each item ends.
fn span<T>(items: &[T], number: usize, end: impl Fn(&T) -> u32) -> Range<usize> {
    let start = number.checked_sub(1).map_or(0, |before| end(&items[before]));
    start as usize..end(&items[number]) as usize
}

impl Index {
    /// Adds a record to the next block. `None` if the values exceed 4 GiB.
    pub(super) fn push_record(&mut self, key: PackedKey, bytes: usize) -> Option<()> {
        let end = u32::try_from(self.value_bytes().checked_add(bytes as u64)?).ok()?;
        self.records.push(Record { key, end });
        self.weight += weight(key.len(), bytes);
        Some(())
    }

    /// Ends a block before the record `records_end`. `stored_bytes` must not exceed the size of the
    /// block's values.
    pub(super) fn push_block(&mut self, records_end: usize, stored_bytes: usize, checksum: u32) {
        let end = (self.file_bytes() + stored_bytes as u64) as u32;
        self.blocks.push(Block { records_end: records_end as u32, end, checksum });
    }

    pub(super) fn record_count(&self) -> usize {
        self.records.len()
    }

    pub(super) fn block_count(&self) -> usize {
        self.blocks.len()
    }

    pub(super) fn weight(&self) -> u64 {
        self.weight
    }

    pub(super) fn value_bytes(&self) -> u64 {
        self.records.last().map_or(0, |last| last.end.into())
    }

    pub(super) fn file_bytes(&self) -> u64 {
        self.blocks.last().map_or(0, |last| last.end.into())
    }

    /// The records that are in no block yet.
    pub(super) fn unwritten(&self) -> Range<usize> {
        self.blocks.last().map_or(0, |last| last.records_end as usize)..self.records.len()
    }

    pub(super) fn key(&self, record: usize) -> PackedKey {
        self.records[record].key
    }

    pub(super) fn weight_of(&self, record: usize) -> u64 {
        weight(self.key(record).len(), self.values(record..record + 1).len())
    }

    /// Where these records are among all values.
    pub(super) fn values(&self, records: Range<usize>) -> Range<usize> {
        let of = |number| span(&self.records, number, |record| record.end);
        of(records.start).start..of(records.end - 1).end
    }

    pub(super) fn find(&self, key: PackedKey) -> Option<usize> {
        self.records.binary_search_by_key(&key, |record| record.key).ok()
    }

    /// The number of records whose keys are less than `bound`.
    pub(super) fn count_before(&self, bound: &[u8]) -> usize {
        self.records.partition_point(|record| record.key.with_bytes(|key| key < bound))
    }

    pub(super) fn block_of(&self, record: usize) -> usize {
        self.blocks.partition_point(|block| block.records_end as usize <= record)
    }

    pub(super) fn records_of(&self, block: usize) -> Range<usize> {
        span(&self.blocks, block, |block| block.records_end)
    }

    /// Where a block is in the file, and its checksum.
    pub(super) fn stored(&self, block: usize) -> (Range<usize>, u32) {
        (span(&self.blocks, block, |block| block.end), self.blocks[block].checksum)
    }

    fn main_before(&self, record: usize) -> i64 {
        record.checked_sub(1).map_or(0, |before| self.key(before).main)
    }

    /// Encodes the blocks from `first` on.
    pub(super) fn encode(&self, first: usize) -> Vec<u8> {
        let mut row = Vec::new();
        let mut put = |numbers: [u64; 3]| numbers.map(|number| encode_varint(number, &mut row));
        for block in first..self.blocks.len() {
            let (stored, checksum) = self.stored(block);
            let records = self.records_of(block);
            put([stored.len() as u64, checksum.into(), records.len() as u64]);
            for record in records {
                let key = self.key(record);
                let bytes = self.values(record..record + 1).len();
                let step = (key.main - self.main_before(record)).cast_unsigned();
                put([step, key.sub_and_tombstone.into(), bytes as u64]);
            }
        }
        row
    }

    /// Adds encoded blocks. `None` if they are malformed.
    pub(super) fn extend(&mut self, mut row: &[u8]) -> Option<()> {
        fn take(row: &mut &[u8]) -> Option<[u64; 3]> {
            Some([decode_varint(row).ok()?, decode_varint(row).ok()?, decode_varint(row).ok()?])
        }
        while !row.is_empty() {
            let [stored_bytes, checksum, count] = take(&mut row)?;
            let before = self.value_bytes();
            for _ in 0..count {
                let [step, sub, bytes] = take(&mut row)?;
                let main = self.main_before(self.records.len()).checked_add_unsigned(step)?;
                let key = PackedKey { main, sub_and_tombstone: sub.try_into().ok()? };
                self.push_record(key, bytes.try_into().ok()?)?;
            }
            if count == 0 || stored_bytes > self.value_bytes() - before {
                return None;
            }
            self.push_block(self.records.len(), stored_bytes as usize, checksum.try_into().ok()?);
        }
        Some(())
    }
}
