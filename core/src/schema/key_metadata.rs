//! Rows of the table `heads`: the metadata of records, without their values, many records to a
//! row.
//!
//! | key | value |
//! |---|---|
//! | a revision: no record in the row is older | entries, oldest first |
//! | `ff`, number (8 bytes, big endian) | revisions of removed records, oldest first |
//!
//! ```text
//!  entry:     main - main before   sub   0                                    key   a deletion
//!             main - main before   sub   version + 1   main - created  lease  key   a put
//!  removed:   main - main before   sub
//! ```
//!
//! Numbers are varints; a key follows its length. The first number of a row counts from the main
//! revision of the row's key, or from 0.
//!
//! Invariant: entries without removed ones match, revision by revision, the records of the table
//! `key` up to the newest entry, whatever batch was the last to be stored.

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_schema_key_metadata::*;

use alloc::vec::Vec;

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

use super::{RevisionKey, RowKey};
use crate::error::StorageFault;
use crate::storage::{Table, Write};

/// Prefix of the rows that list removed records; they sort after all others.
pub(crate) const GONE: &[u8] = &[0xff];

/// A record without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyMetadata<'a> {
    /// The change, and whether it deleted the key.
    pub row: RowKey,
    /// The changed key.
    pub key: &'a [u8],
    /// Main revision of the first put since the key was absent; 0 for deletions.
    pub create_revision: i64,
    /// Puts since then; 0 for deletions.
    pub version: i64,
    /// The lease the key was attached to; 0 for none.
    pub lease: i64,
}

/// A row of entries being built.
#[derive(Default)]
pub(crate) struct KeyMetadataRow {
    first: Option<RevisionKey>,
    before: i64,
    count: usize,
    bytes: Vec<u8>,
}

/// Leaves out the content, which is large.
impl core::fmt::Debug for KeyMetadataRow {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("KeyMetadataRow").field("count", &self.count).finish_non_exhaustive()
    }
}

impl KeyMetadataRow {
    /// An empty row with the key `first`.
    pub(crate) fn at(first: RevisionKey) -> Self {
        Self { first: Some(first), before: first.main, ..Self::default() }
    }

    /// Adds an entry, newer than all before.
    pub(crate) fn push(&mut self, key_metadata: &KeyMetadata<'_>) {
        if self.first.is_none() {
            *self = Self::at(key_metadata.row.at);
        }
        self.count += 1;
        encode_revision(key_metadata.row.at, &mut self.before, &mut self.bytes);
        let mut number = |number: i64| encode_varint(number.cast_unsigned(), &mut self.bytes);
        if key_metadata.row.is_tombstone {
            number(0);
        } else {
            number(key_metadata.version.wrapping_add(1));
            number(key_metadata.row.at.main.wrapping_sub(key_metadata.create_revision));
            number(key_metadata.lease);
        }
        encode_varint(key_metadata.key.len() as u64, &mut self.bytes);
        self.bytes.extend_from_slice(key_metadata.key);
    }

    /// Rebuilds a stored row under its key, with the entries that `keep` accepts.
    pub(crate) fn kept(
        first: &[u8],
        row: &[u8],
        keep: &mut dyn FnMut(&KeyMetadata<'_>) -> bool,
    ) -> Result<Self, StorageFault> {
        let mut kept = Self::at(RowKey::parse(first)?.at);
        visit_row(first, row, &mut |key_metadata| {
            if keep(key_metadata) {
                kept.push(key_metadata);
            }
            Ok(())
        })?;
        Ok(kept)
    }

    /// Keeps the entries that `keep` accepts.
    pub(crate) fn retain(&mut self, keep: &mut dyn FnMut(&KeyMetadata<'_>) -> bool) {
        if let Some(first) = self.first
            && let Ok(kept) = Self::kept(&first.to_array(), &self.bytes, keep)
        {
            *self = kept;
        }
    }

    /// Number of entries.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Bytes of the entries.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The row to store, or its removal if it has no entries.
    pub(crate) fn into_row(self) -> Write {
        let value = (self.count > 0).then(|| self.bytes.into());
        Write { table: Table::KeyMetadata, key: self.first.unwrap_or_default().encode(), value }
    }
}

/// Visits the entries of a row.
pub(crate) fn visit_row(
    first: &[u8],
    metadata_table: &[u8],
    visit: &mut dyn FnMut(&KeyMetadata<'_>) -> Result<(), StorageFault>,
) -> Result<RevisionKey, StorageFault> {
    let first = RowKey::parse(first)?.at;
    let mut before = first.main;
    let mut rest = metadata_table;
    while !rest.is_empty() {
        let at = decode_revision(&mut before, &mut rest)?;
        let version = decode_number(&mut rest)?.wrapping_sub(1);
        let is_tombstone = version < 0;
        let (create_revision, lease) = match is_tombstone {
            true => (0, 0),
            false => (at.main.wrapping_sub(decode_number(&mut rest)?), decode_number(&mut rest)?),
        };
        let len = usize::try_from(decode_number(&mut rest)?).map_err(|_| undecodable())?;
        let (key, others) = rest.split_at_checked(len).ok_or_else(undecodable)?;
        rest = others;
        let row = RowKey { at, is_tombstone };
        visit(&KeyMetadata { row, key, create_revision, version: version.max(0), lease })?;
    }
    Ok(first)
}

/// Encodes row `number`, which lists removed records, oldest first.
pub(crate) fn encode_gone(number: u64, gone: impl IntoIterator<Item = RevisionKey>) -> Write {
    let mut before = 0;
    let mut bytes = Vec::new();
    for at in gone {
        encode_revision(at, &mut before, &mut bytes);
    }
    Write { table: Table::KeyMetadata, key: gone_key(number), value: Some(bytes.into()) }
}

/// Deletes row `number` of removed records.
pub(crate) fn remove_gone(number: u64) -> Write {
    Write { table: Table::KeyMetadata, key: gone_key(number), value: None }
}

/// Reads a row of removed records into `gone`; returns its number.
pub(crate) fn load_gone(
    key: &[u8],
    value: &[u8],
    gone: &mut Vec<RevisionKey>,
) -> Result<u64, StorageFault> {
    let number = key.strip_prefix(GONE).and_then(|number| number.try_into().ok());
    let mut before = 0;
    let mut rest = value;
    while !rest.is_empty() {
        gone.push(decode_revision(&mut before, &mut rest)?);
    }
    number.map(u64::from_be_bytes).ok_or_else(undecodable)
}

fn gone_key(number: u64) -> Bytes {
    [GONE, &number.to_be_bytes()].concat().into()
}

fn encode_revision(at: RevisionKey, before: &mut i64, bytes: &mut Vec<u8>) {
    let step = at.main.wrapping_sub(core::mem::replace(before, at.main));
    encode_varint(step.cast_unsigned(), bytes);
    encode_varint(at.sub.cast_unsigned(), bytes);
}

fn decode_revision(before: &mut i64, rest: &mut &[u8]) -> Result<RevisionKey, StorageFault> {
    *before = before.wrapping_add(decode_number(rest)?);
    let at = RevisionKey { main: *before, sub: decode_number(rest)? };
    if at < RevisionKey::default() || at.sub < 0 { Err(undecodable()) } else { Ok(at) }
}

fn decode_number(rest: &mut &[u8]) -> Result<i64, StorageFault> {
    decode_varint(rest).map(u64::cast_signed).map_err(|_| undecodable())
}

fn undecodable() -> StorageFault {
    StorageFault::new("a row of key metadata does not decode")
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    const fn at(main: i64, sub: i64) -> RevisionKey {
        RevisionKey { main, sub }
    }

    fn put(at: RevisionKey, key: &[u8]) -> KeyMetadata<'_> {
        let row = RowKey { at, is_tombstone: false };
        KeyMetadata { row, key, create_revision: at.main - 1, version: 2, lease: 7 }
    }

    fn tombstone(at: RevisionKey, key: &[u8]) -> KeyMetadata<'_> {
        let row = RowKey { at, is_tombstone: true };
        KeyMetadata { row, key, create_revision: 0, version: 0, lease: 0 }
    }

    #[test]
    fn key_metadata_round_trips() {
        // A record that only raises the revision has the empty key, created at 0.
        let lift =
            KeyMetadata { create_revision: 0, version: 0, lease: -1, ..put(at(i64::MAX, 0), b"") };
        let metadata_table = [put(at(300, 2), b"foo"), tombstone(at(300, 5), b"bar"), lift];
        let mut open_row = KeyMetadataRow::default();
        metadata_table.iter().for_each(|key_metadata| open_row.push(key_metadata));
        assert_eq!((open_row.count(), open_row.bytes()), (3, 47));
        let row = open_row.into_row();
        assert_eq!(row.key, at(300, 2).encode());
        let value = row.value.unwrap();
        assert_eq!(value[..15], *b"\0\x02\x03\x01\x07\x03foo\0\x05\0\x03ba");
        let mut seen = 0;
        let first = visit_row(&row.key, &value, &mut |key_metadata| {
            assert_eq!(*key_metadata, metadata_table[seen]);
            seen += 1;
            Ok(())
        });
        assert_eq!((first, seen), (Ok(at(300, 2)), 3));
    }

    #[test]
    fn rewritten_row_keeps_its_key_and_empty_row_is_deleted() {
        let mut open_row = KeyMetadataRow::at(at(5, 0));
        open_row.push(&put(at(9, 0), b"k"));
        let row = open_row.into_row();
        assert_eq!(row.key, at(5, 0).encode());
        assert_eq!(row.value.as_deref(), Some(&b"\x04\0\x03\x01\x07\x01k"[..]));
        assert_eq!(KeyMetadataRow::at(at(5, 0)).into_row().value, None);
    }

    #[test]
    fn removed_records_are_listed_in_numbered_rows() {
        let gone = [at(2, 0), at(2, 3), at(700, 0)];
        let row = encode_gone(9, gone);
        assert_eq!(row.key[..], *b"\xff\0\0\0\0\0\0\0\x09");
        assert_eq!(row.key, remove_gone(9).key);
        let mut read = Vec::new();
        assert_eq!(load_gone(&row.key, &row.value.unwrap(), &mut read), Ok(9));
        assert_eq!(read, gone);
    }

    #[test]
    fn damage_is_a_fault() {
        let row = at(2, 0).encode();
        let whole = b"\0\0\x02\0\0\x01k";
        assert!(visit_row(&row, whole, &mut |_| Ok(())).is_ok());
        for cut in 1..whole.len() {
            let fault = visit_row(&row, &whole[..cut], &mut |_| Ok(())).unwrap_err();
            assert_eq!(fault.to_string(), "a row of key metadata does not decode");
        }
        let negative = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\0\x02\0\0\x01k";
        assert!(visit_row(&at(0, 0).encode(), negative, &mut |_| Ok(())).is_err());
        assert!(visit_row(b"short", whole, &mut |_| Ok(())).is_err());
        assert!(load_gone(b"\xff\0\0", b"", &mut Vec::new()).is_err());
        assert!(load_gone(&gone_key(1), b"\x02", &mut Vec::new()).is_err());
    }
}
