//! The content of a backup's objects, as protocol buffers.
//!
//! A *segment* holds the changes of consecutive entries. A *base* holds all rows of the store after
//! one entry, divided into *parts*. A *position* is an entry's index with the *digest*, a hash over
//! all writes up to that entry.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use prost::Message;

use super::bucket::{BucketRead, Fault};
use super::name::{Name, Point, Position};
use crate::schema::RowKey;
use crate::storage::{Table, Write};

/// The largest body. Only a single entry that deletes millions of keys comes near it.
pub const BODY_BYTES_MAX: usize = 1 << 30;

/// An object: a segment has only changes, a part of a base only rows.
#[derive(Clone, PartialEq, Message)]
pub struct Body {
    /// Consecutive entries.
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<Change>,
    /// Rows of a base: those of all other tables come before the records of keys.
    #[prost(message, repeated, tag = "2")]
    pub rows: Vec<Row>,
}

/// The effect of one entry.
#[derive(Clone, PartialEq, Message)]
pub struct Change {
    /// The entry's index.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The digest of the position before it.
    #[prost(fixed64, tag = "2")]
    pub digest_before: u64,
    /// The digest of the position after it.
    #[prost(fixed64, tag = "3")]
    pub digest: u64,
    /// The revision after it.
    #[prost(int64, tag = "4")]
    pub revision: i64,
    /// When it was applied, in milliseconds since 1970.
    #[prost(uint64, tag = "5")]
    pub time_ms: u64,
    /// The user who asked for it; empty without authentication, and for the cluster's own entries.
    #[prost(string, tag = "6")]
    pub user: String,
    /// The rows that it wrote.
    #[prost(message, repeated, tag = "7")]
    pub rows: Vec<Row>,
}

/// A row of the store, or its removal.
#[derive(Clone, PartialEq, Message)]
pub struct Row {
    /// The number of its [`Table`].
    #[prost(uint32, tag = "1")]
    pub table: u32,
    /// Its key.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// Its value; `None` removes it.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub value: Option<Bytes>,
}

impl Row {
    pub(crate) fn of(write: &Write) -> Self {
        Self { table: write.table as u32, key: write.key.clone(), value: write.value.clone() }
    }

    /// Returns the parsed row key and the value, if this row is a record: one revision of a key.
    pub fn record(&self) -> Option<(RowKey, &Bytes)> {
        let value = self.value.as_ref().filter(|_| self.table == Table::Key as u32)?;
        Some((RowKey::parse(&self.key).ok()?, value))
    }

    pub(super) fn bytes(&self) -> u64 {
        (size_of::<Self>() + self.key.len() + self.value.as_ref().map_or(0, Bytes::len)) as u64
    }

    fn is_valid(&self) -> bool {
        match Table::from_number(self.table) {
            Some(Table::Key) => self.record().is_some(),
            Some(Table::KeyMetadata) | None => false,
            Some(_) => true,
        }
    }
}

impl Change {
    /// The position after which this change comes: that of the previous entry.
    pub const fn after(&self) -> Position {
        Position { index: self.index.wrapping_sub(1), digest: self.digest_before }
    }

    /// The position, revision and time once this change is applied.
    pub const fn point(&self) -> Point {
        let position = Position { index: self.index, digest: self.digest };
        Point { position, revision: self.revision, time_ms: self.time_ms }
    }

    /// The memory that it takes.
    pub fn bytes(&self) -> u64 {
        (size_of::<Self>() + self.user.len()) as u64 + self.rows.iter().map(Row::bytes).sum::<u64>()
    }
}

impl Body {
    /// Gets an object, and [parses](Self::parse) it.
    pub(super) fn read(bucket: &dyn BucketRead, name: &Name) -> Result<Self, Fault> {
        Self::parse(name, bucket.get_one(name)?)
    }

    /// Whether one of its changes begins or ends at this position.
    pub(super) fn has(&self, position: Position) -> bool {
        let first = self.changes.first().map(Change::after);
        let number = first.and_then(|first| position.index.checked_sub(first.index + 1));
        let change = number.and_then(|number| self.changes.get(usize::try_from(number).ok()?));
        first == Some(position) || change.is_some_and(|change| change.point().position == position)
    }

    /// Reads an object, and checks that it has what its name says.
    pub fn parse(name: &Name, bytes: Bytes) -> Result<Self, Fault> {
        let damaged = |why| Fault::Damaged(*name, why);
        let body =
            Self::decode(bytes).map_err(|error| damaged(format!("it is malformed: {error}")))?;
        let of_changes = body.changes.iter().flat_map(|change| &change.rows);
        if !body.rows.iter().chain(of_changes).all(Row::is_valid) {
            return Err(damaged("it has a row that this release does not know".into()));
        }
        let is_as_named = match name.after() {
            None => body.changes.is_empty(),
            Some(after) => {
                let follows = |before, change: &Change| {
                    (change.after() == before).then_some(change.point().position)
                };
                body.rows.is_empty()
                    && body.changes.iter().try_fold(after, follows).is_some()
                    && body.changes.last().map(Change::point) == Some(name.last)
            }
        };
        is_as_named.then_some(body).ok_or_else(|| damaged("it is not what its name says".into()))
    }
}
