//! Counts and checksums of all rows in the store, written in every batch.
//!
//! ```text
//!  meta  quorate.checksum   applied index, records, sum of their keys, other rows, sum of those
//!                           (8 bytes each, big endian)
//! ```
//!
//! A store has many files, and damage to one can remove rows and leave the others intact. Each
//! start therefore counts what it reads, and compares. Sums wrap and do not depend on order, so
//! that a row is added or removed in constant time. For a record (a row of the table `key`), only
//! the row's key is summed: the store has its own checksums of the bytes, and a compaction removes
//! records without reading them.
//!
//! Invariant: the row is valid only if it has the current applied index. Otherwise a release that
//! does not know the row has written since, and the next batch corrects it.
//!
//! Deliberately absent: rows of the table `heads`, which holds the *key metadata*: the records
//! without their values. They are compared with the records.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Progress, RowKey};
use crate::error::StorageFault;
use crate::ids::LogIndex;
use crate::rng::mix;
use crate::storage::{StateRead, Table, Write};

/// The row's name. Not in etcd.
pub const NAME: &str = "quorate.checksum";

/// Counts and checksums of rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checksum {
    records: u64,
    record_keys: u64,
    others: u64,
    other_rows: u64,
}

impl Checksum {
    /// Adds a row of any table.
    pub fn add(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StorageFault> {
        if table == Table::Key {
            self.add_record(RowKey::parse(key)?);
        } else if is_counted(table, key) {
            self.add_other(hash_row(hash_key(table, key), value));
        }
        Ok(())
    }

    /// Adds a record.
    pub(crate) fn add_record(&mut self, row: RowKey) {
        self.records = self.records.wrapping_add(1);
        self.record_keys = self.record_keys.wrapping_add(hash_record(row));
    }

    fn remove_record(&mut self, row: RowKey) {
        self.records = self.records.wrapping_sub(1);
        self.record_keys = self.record_keys.wrapping_sub(hash_record(row));
    }

    fn add_other(&mut self, hash: u64) {
        self.others = self.others.wrapping_add(1);
        self.other_rows = self.other_rows.wrapping_add(hash);
    }

    fn remove_other(&mut self, hash: u64) {
        self.others = self.others.wrapping_sub(1);
        self.other_rows = self.other_rows.wrapping_sub(hash);
    }

    /// Reads the stored checksum, if it was written with the newest batch.
    fn load(snapshot: &dyn StateRead, applied: LogIndex) -> Result<Option<Self>, StorageFault> {
        let Some(row) = snapshot.get(Table::Meta, NAME.as_bytes())? else { return Ok(None) };
        let (numbers, rest) = row.as_chunks::<8>();
        let numbers: Vec<_> = numbers.iter().map(|bytes| u64::from_be_bytes(*bytes)).collect();
        let [index, records, record_keys, others, other_rows] = numbers[..] else {
            return Ok(None);
        };
        let is_current = index == applied.get() && rest.is_empty();
        Ok(is_current.then_some(Self { records, record_keys, others, other_rows }))
    }

    fn encode(&self, applied: LogIndex) -> Write {
        let Self { records, record_keys, others, other_rows } = *self;
        let numbers = [applied.get(), records, record_keys, others, other_rows];
        let value = numbers.map(u64::to_be_bytes).concat();
        Write {
            table: Table::Meta,
            key: Bytes::from_static(NAME.as_bytes()),
            value: Some(value.into()),
        }
    }

    /// Checks that these rows, which are all that were read of `snapshot`, are all it should have.
    pub fn check(&self, snapshot: &dyn StateRead) -> Result<(), StorageFault> {
        let applied = Progress::load(snapshot)?.metadata.index;
        let Some(expected) = Self::load(snapshot, applied)? else {
            // Records are stored with an applied index, and the first one is 1.
            let is_possible = applied > LogIndex(0) || self.records == 0;
            return if is_possible { Ok(()) } else { Err(missing("its records have no index")) };
        };
        self.expect(&expected, applied)
    }

    fn expect(&self, expected: &Self, applied: LogIndex) -> Result<(), StorageFault> {
        if self == expected {
            return Ok(());
        }
        let differs = |what, found, expected| match found == expected {
            true => format!("the {found} {what} are not those that were written"),
            false => format!("{found} of {expected} {what}"),
        };
        let records = (self.records, self.record_keys) != (expected.records, expected.record_keys);
        let what = match records {
            true => differs("records", self.records, expected.records),
            false => differs("other rows", self.others, expected.others),
        };
        Err(missing(format!("after entry {applied} it holds {what}")))
    }

    /// Checks that the records that were read are those listed in the key metadata.
    pub(crate) fn check_named(&self, named: &Self) -> Result<(), StorageFault> {
        if self == named {
            return Ok(());
        }
        let found = self.records;
        let expected = named.records;
        Err(missing(format!("of {expected} records written last, {found} are there")))
    }
}

/// The fault for missing rows, or removed ones that are back.
fn missing(what: impl Into<String>) -> StorageFault {
    StorageFault::damage(format!("the store is incomplete: {}", what.into()))
}

/// The running checksum, updated with each batch.
#[derive(Debug, Default)]
pub(crate) struct Checksums {
    sum: Checksum,
    /// Row hashes by key hashes, to subtract rows that are overwritten or removed.
    rows: BTreeMap<u64, u64>,
}

impl Checksums {
    /// Reads all tables but records and key metadata.
    pub(crate) fn load(snapshot: &dyn StateRead) -> Result<Self, StorageFault> {
        let mut this = Self::default();
        for table in Table::ALL.into_iter().filter(|table| is_read_whole(*table)) {
            snapshot.scan(table, &[], &[], &mut |key, value| {
                this.put(table, key, value);
                core::ops::ControlFlow::Continue(())
            })?;
        }
        Ok(this)
    }

    /// Adds a record that was read.
    pub(crate) fn add_record(&mut self, row: RowKey) {
        self.sum.add_record(row);
    }

    /// See [`Checksum::check`].
    pub(crate) fn check(&self, snapshot: &dyn StateRead) -> Result<(), StorageFault> {
        self.sum.check(snapshot)
    }

    /// Counts these writes; returns the checksum row to store with them.
    pub(crate) fn after(&mut self, writes: &[Write], applied: LogIndex) -> Write {
        for Write { table, key, value } in writes {
            match value {
                _ if *table == Table::Key => self.count_record(key, value.is_some()),
                Some(value) => self.put(*table, key, value),
                None => self.remove(*table, key),
            }
        }
        self.sum.encode(applied)
    }

    fn count_record(&mut self, key: &[u8], is_there: bool) {
        match RowKey::parse(key) {
            Ok(row) if is_there => self.sum.add_record(row),
            Ok(row) => self.sum.remove_record(row),
            // Cannot happen: the keys of records are always encoded by `RowKey`.
            Err(_) => {}
        }
    }

    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) {
        if is_counted(table, key) {
            let key = hash_key(table, key);
            let hash = hash_row(key, value);
            if let Some(before) = self.rows.insert(key, hash) {
                self.sum.remove_other(before);
            }
            self.sum.add_other(hash);
        }
    }

    fn remove(&mut self, table: Table, key: &[u8]) {
        if let Some(before) = self.rows.remove(&hash_key(table, key)) {
            self.sum.remove_other(before);
        }
    }

    /// Returns the number of rows, without key metadata.
    pub(crate) const fn rows(&self) -> u64 {
        self.sum.records.wrapping_add(self.sum.others)
    }

    /// `versions` is the number of versions in the key index.
    pub(crate) fn check_invariants(&self, versions: u64) {
        assert_eq!(self.sum.records, versions, "the counted records differ from the key index");
        let hashes = self.rows.values().fold(0, |sum: u64, hash| sum.wrapping_add(*hash));
        let counted = (self.sum.others, self.sum.other_rows);
        assert_eq!(counted, (self.rows.len() as u64, hashes), "the checksum differs from its rows");
    }
}

const fn is_read_whole(table: Table) -> bool {
    !matches!(table, Table::Key | Table::KeyMetadata)
}

fn is_counted(table: Table, key: &[u8]) -> bool {
    is_read_whole(table) && (table != Table::Meta || key != NAME.as_bytes())
}

fn hash_key(table: Table, key: &[u8]) -> u64 {
    xxh3_64_with_seed(key, table as u64)
}

fn hash_row(key: u64, value: &[u8]) -> u64 {
    xxh3_64_with_seed(value, key)
}

fn hash_record(row: RowKey) -> u64 {
    let [main, sub] = [row.at.main, row.at.sub].map(i64::cast_unsigned);
    mix(mix(main) ^ sub << 1 ^ u64::from(row.is_tombstone))
}
