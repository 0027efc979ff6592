//! The reports of the process under test, and the data that it writes: entries and rows depend only
//! on their index and term.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use quorate_core::ids::{LogIndex, Term};
use quorate_core::rng::{sample, sample_below};
use quorate_core::schema::{RevisionKey, layout, meta};
use quorate_core::storage::{Entry, EntryKind, SnapshotMetadata, Table, Write};
use serde::{Deserialize, Serialize};

/// Prefix of each report's line.
pub(crate) const PREFIX: &str = "@ ";
/// Number of entries after which most records are removed.
const RECORDS_KEPT: u64 = 40;
/// The entry after which a store of an older release moves its records to segments.
const LAYOUT_CHANGES_AT: u64 = 200;

/// A position in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Metadata {
    pub(crate) index: u64,
    pub(crate) term: u64,
}

impl Metadata {
    pub(crate) fn to_snapshot(self) -> SnapshotMetadata {
        let index = LogIndex(self.index);
        let term = Term(self.term);
        SnapshotMetadata { index, term, ..SnapshotMetadata::default() }
    }
}

/// Term, vote and commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HardFields {
    pub(crate) term: u64,
    pub(crate) vote: u64,
    pub(crate) commit: u64,
}

/// A log: its first position, the terms of its entries, and the last hard state.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Log {
    pub(crate) metadata: Metadata,
    pub(crate) terms: Vec<u64>,
    pub(crate) hard: HardFields,
}

/// Prints terms as runs of equal ones, because there are thousands of entries.
impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "log behind {:?}, terms", self.metadata)?;
        for run in self.terms.chunk_by(|a, b| a == b) {
            write!(f, " {}x{}", run.len(), run[0])?;
        }
        write!(f, ", {:?}", self.hard)
    }
}

impl Log {
    /// Index of its last entry.
    pub(crate) fn last(&self) -> u64 {
        self.metadata.index + self.terms.len() as u64
    }

    /// The term of an entry, if the log knows it.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.metadata.index {
            return Some(self.metadata.term);
        }
        let place = index.checked_sub(self.metadata.index + 1)?;
        self.terms.get(usize::try_from(place).ok()?).copied()
    }

    /// Puts an entry at its index, and removes the entry there and all after it.
    pub(crate) fn put(&mut self, entry: Metadata) {
        let keep = entry.index.saturating_sub(self.metadata.index + 1);
        self.terms.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
        self.terms.push(entry.term);
    }

    /// Removes the entries up to `metadata`.
    pub(crate) fn cut(&mut self, metadata: Metadata) {
        let gone = usize::try_from(metadata.index - self.metadata.index).unwrap_or(usize::MAX);
        self.terms.drain(..gone.min(self.terms.len()));
        self.metadata = metadata;
    }
}

/// The contents that a start finds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Found {
    pub(crate) log: Log,
    pub(crate) stored: Metadata,
    /// Digest of all rows.
    pub(crate) digest: u32,
}

/// A batch for the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Append {
    /// A snapshot, after which the log starts over.
    pub(crate) snapshot: Option<Metadata>,
    pub(crate) entries: Vec<Metadata>,
    pub(crate) hard: Option<HardFields>,
}

/// A change of the log or store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Step {
    Append(Vec<Append>),
    Cut(Metadata),
    /// Writes the rows of these entries, as one batch.
    Write(Vec<Metadata>),
    SyncStore,
    /// Installs a snapshot with the rows of these entries.
    Install(Vec<Metadata>),
    /// Maintenance without visible changes.
    Tidy,
}

/// A report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Report {
    Found(Found),
    /// It does not open, with the reason.
    Refused(String),
    Begins(Step),
    Done,
    /// A step failed, with the reason.
    Failed(String),
}

fn random(metadata: Metadata, n: u64) -> u64 {
    sample(metadata.index, metadata.term, 0, n)
}

fn blob(metadata: Metadata, size: u64) -> Bytes {
    // Half of them repeat themselves, and are compressed.
    let period = if random(metadata, 8).is_multiple_of(2) { 4 } else { u64::MAX };
    let words =
        (0..size.div_ceil(8)).flat_map(|n| random(metadata, 100 + n % period).to_le_bytes());
    words.take(usize::try_from(size).unwrap_or(0)).collect()
}

/// The entry at a position.
pub(crate) fn entry(metadata: Metadata) -> Entry {
    let size = match sample_below(40, random(metadata, 0)) {
        0 => 0,
        1 => 9_000,
        _ => sample_below(700, random(metadata, 1)),
    };
    let index = LogIndex(metadata.index);
    let term = Term(metadata.term);
    Entry { index, term, kind: EntryKind::Normal, data: blob(metadata, size) }
}

/// All rows by table and key.
pub(crate) type Rows = BTreeMap<(Table, Bytes), Bytes>;

/// Key of the row with the position up to which rows are stored.
pub(crate) const METADATA_KEY: &[u8] = b"mark";

/// Parses the value of that row.
pub(crate) fn parse_metadata(value: &[u8]) -> Option<Metadata> {
    let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
    Some(Metadata { index: number(value.get(..8)?)?, term: number(value.get(8..)?)? })
}

fn record_key(index: u64) -> Bytes {
    Bytes::copy_from_slice(&RevisionKey { main: index.cast_signed(), sub: 0 }.to_array())
}

/// The rows that an entry writes.
pub(crate) fn writes(metadata: Metadata) -> Vec<Write> {
    let row = |table, key, value| Write { table, key, value };
    let numbers = [metadata.index.to_be_bytes(), metadata.term.to_be_bytes()].concat();
    let size =
        if sample_below(30, random(metadata, 2)) == 0 { 30_000 } else { random(metadata, 3) % 500 };
    let mut writes = vec![
        row(Table::Meta, Bytes::from_static(METADATA_KEY), Some(numbers.into())),
        row(Table::Key, record_key(metadata.index), Some(blob(metadata, size))),
    ];
    if let Some(old) = metadata.index.checked_sub(RECORDS_KEPT).filter(|old| old % 50 != 0) {
        writes.push(row(Table::Key, record_key(old), None));
    }
    if metadata.index == LAYOUT_CHANGES_AT {
        let key = Bytes::from_static(b"quorate.layout");
        let number = layout::LAYOUT;
        writes.push(row(Table::Meta, key, Some(meta::encode_number(number))));
    }
    let tables = [Table::Lease, Table::AuthUsers, Table::Members, Table::Cluster, Table::Alarm];
    let table = tables[sample_below(tables.len() as u64, random(metadata, 4)) as usize];
    let key = Bytes::from(format!("row/{}", sample_below(6, random(metadata, 5))));
    let is_there = sample_below(3, random(metadata, 6)) > 0;
    writes.push(row(table, key, is_there.then(|| blob(metadata, random(metadata, 7) % 300))));
    writes
}

/// The rows that several entries write; the last write to a row counts.
pub(crate) fn writes_of_all(positions: &[Metadata]) -> Vec<Write> {
    positions.iter().flat_map(|metadata| writes(*metadata)).collect()
}

/// Applies writes.
pub(crate) fn apply(rows: &mut Rows, writes: Vec<Write>) {
    for write in writes {
        match write.value {
            Some(value) => rows.insert((write.table, write.key), value),
            None => rows.remove(&(write.table, write.key)),
        };
    }
}

/// A checksum of rows.
pub(crate) fn digest<'a>(rows: impl Iterator<Item = (Table, &'a [u8], &'a [u8])>) -> u32 {
    rows.fold(0, |crc, (table, key, value)| {
        let lengths = [key.len() as u64, value.len() as u64].map(u64::to_le_bytes).concat();
        let parts = [&[table as u8], &lengths[..], key, value];
        parts.iter().fold(crc, |crc, part| crc32c::crc32c_append(crc, part))
    })
}
