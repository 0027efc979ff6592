//! Key metadata: what a start reads instead of the records with their values.
//!
//! Each record has an *entry* of metadata. Many entries share a row, which is *open* until it is
//! full, and is stored only then. So a start must still read the newest records themselves.
//!
//! Compaction removes records all over the store, in steps called *slices*. To rewrite a row for
//! each would be costly, so a slice only lists them in one *gone* row. Their entries stay until
//! more than half of all entries are obsolete. Then every row is rewritten, one per slice, and the
//! gone rows are deleted.
//!
//! ```text
//!  records   2 3 4 5 6 7 8 9 10 11        a compaction removes 3 and 5
//!  metadata [2 3 4][5 6 7][8 9 10]         + gone [3 5]
//!                             '- a start reads record 11
//!  new rows [2 4]  [6 7]  [8 9 10]         - gone [3 5], after the last row
//! ```
//!
//! Invariants
//! - Those of [`schema::key_metadata`](crate::schema::key_metadata), after every batch.
//! - Rows are stored in the order in which they are made, so a snapshot with the newest has all.
//! - Memory is bounded: a row leaves as soon as it is full. Only the first start of a store without
//!   metadata makes many at once.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;
use core::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::index::Index;
use crate::error::StorageFault;
use crate::limits::KEY_METADATA_BYTES_MAX;
use crate::schema::key_metadata::{self, GONE, KeyMetadata, KeyMetadataRow};
use crate::schema::{RevisionKey, RowKey, record};
use crate::storage::{StateRead, Table, Write};

/// The key metadata of one store, except the rows already stored.
#[derive(Debug, Default)]
pub(super) struct KeyMetadataTable {
    records_max: usize,
    open_row: KeyMetadataRow,
    /// Full rows that were not polled yet.
    full: VecDeque<Write>,
    /// Key of the newest row that was made.
    newest: Option<Bytes>,
    /// Number of entries, including those of removed records.
    count: u64,
    /// Number of removed records that have or had metadata.
    gone: u64,
    /// The numbers of the rows that list them.
    gone_rows: Range<u64>,
    rewrite: Option<TableRewrite>,
}

/// A rewrite of all rows, one after the other.
#[derive(Debug)]
struct TableRewrite {
    /// Where to look for the next row; `None` after the last.
    cursor: Option<Bytes>,
    /// The last row to rewrite.
    until: Bytes,
    /// Lists of removed records before this number are obsolete after the rewrite.
    gone_rows_until: u64,
    gone: u64,
    /// Entries before the rewrite; `kept` counts those kept so far.
    count: u64,
    kept: u64,
    newest: Option<Bytes>,
}

impl KeyMetadataTable {
    /// Loads the metadata of a store; new rows get `records_max` entries. Visits the entries of
    /// records that still exist, oldest first, and returns the newest change that has one.
    pub(super) fn load(
        snapshot: &dyn StateRead,
        records_max: usize,
        visit: &mut dyn FnMut(&KeyMetadata<'_>),
    ) -> Result<(Self, Option<RevisionKey>), StorageFault> {
        let mut gone = RemovedRecords::load(snapshot)?;
        let mut count = 0;
        let mut newest = None;
        let mut covered = None;
        visit_rows(snapshot, &[], GONE, &mut |first, row| {
            newest = Some(Bytes::copy_from_slice(first));
            key_metadata::visit_row(first, row, &mut |key_metadata| {
                count += 1;
                if !gone.has(key_metadata.row.at) {
                    visit(key_metadata);
                }
                check_ascending(&mut covered, key_metadata)
            })
            .map(drop)
        })?;
        if gone.passed > 0 {
            crate::probe!("start from partly compacted key metadata");
        }
        let gone_rows = gone.rows;
        let gone = gone.sorted.len() as u64;
        let this = Self { records_max, newest, count, gone, gone_rows, ..Self::default() };
        Ok((this, covered))
    }

    /// Adds the entry of a new record.
    pub(super) fn push(&mut self, key_metadata: &KeyMetadata<'_>) {
        self.open_row.push(key_metadata);
        self.count += 1;
        if self.open_row.count() >= self.records_max
            || self.open_row.bytes() >= KEY_METADATA_BYTES_MAX
        {
            let row = core::mem::take(&mut self.open_row).into_row();
            self.newest = Some(row.key.clone());
            self.full.push_back(row);
        }
    }

    /// Returns a full row to store.
    pub(super) fn poll_row(&mut self) -> Option<Write> {
        self.full.pop_front()
    }

    /// Lists removed records in a row, which must be stored in the batch that removes them.
    pub(super) fn remove(&mut self, rows: &[RowKey]) -> Option<Write> {
        if rows.is_empty() {
            return None;
        }
        let mut gone: Vec<_> = rows.iter().map(|row| row.at).collect();
        gone.sort_unstable();
        self.gone += gone.len() as u64;
        let number = self.gone_rows.end;
        self.gone_rows.end += 1;
        Some(key_metadata::encode_gone(number, gone))
    }

    /// Starts a rewrite if one is due and `snapshot` has all rows. It will delete the lists of
    /// records removed so far, so the open row must drop their entries too.
    pub(super) fn on_stored(&mut self, snapshot: &dyn StateRead, index: &Index) {
        let is_due = self.gone > self.count.max(self.records_max as u64) / 2;
        if !is_due || self.rewrite.is_some() {
            return;
        }
        let Some(newest) = &self.newest else { return };
        if snapshot.get(Table::KeyMetadata, newest).is_ok_and(|row| row.is_some()) {
            self.open_row
                .retain(&mut |key_metadata| index.has(key_metadata.key, key_metadata.row.at));
            self.rewrite = Some(TableRewrite {
                cursor: Some(Bytes::new()),
                until: newest.clone(),
                gone_rows_until: self.gone_rows.end,
                gone: self.gone,
                count: self.count,
                kept: 0,
                newest: None,
            });
        }
    }

    /// Whether [`rewrite_next`](Self::rewrite_next) has anything to do.
    pub(super) const fn is_rewriting(&self) -> bool {
        self.rewrite.is_some()
    }

    /// Rewrites the next row with the entries that the index knows. After the last row, deletes up
    /// to `rows_max` lists of removed records, which are obsolete by then.
    pub(super) fn rewrite_next(
        &mut self,
        snapshot: &dyn StateRead,
        index: &Index,
        rows_max: usize,
    ) -> Result<Vec<Write>, StorageFault> {
        let Some(rewrite) = &mut self.rewrite else { return Ok(Vec::new()) };
        if let Some(cursor) = rewrite.cursor.clone() {
            return Ok(rewrite.step(&cursor, snapshot, index)?.into_iter().collect());
        }
        // The lists are deleted last. If a restart found an old row without them, it would put
        // removed records back into the index.
        let first = self.gone_rows.start;
        let end = rewrite.gone_rows_until;
        let until = end.min(first.saturating_add(rows_max as u64));
        self.gone_rows.start = until;
        if until == end {
            self.finish_rewrite();
        }
        Ok((first..until).map(key_metadata::remove_gone).collect())
    }

    fn finish_rewrite(&mut self) {
        let Some(rewrite) = self.rewrite.take() else { return };
        crate::probe!("key metadata rewritten");
        self.gone -= rewrite.gone;
        self.count = self.count - rewrite.count + rewrite.kept;
        if self.newest.as_ref() == Some(&rewrite.until) {
            self.newest = rewrite.newest;
        }
    }

    pub(super) fn check_invariants(&self) {
        let Self { open_row, count, gone, gone_rows: Range { start: first, end }, .. } = self;
        let is_open =
            open_row.count() < self.records_max && open_row.bytes() < KEY_METADATA_BYTES_MAX;
        assert!(is_open, "a full row of key metadata with {} entries is open", open_row.count());
        if let Some(row) = self.full.back() {
            assert_eq!(
                self.newest.as_ref(),
                Some(&row.key),
                "the newest key metadata is not noted"
            );
        }
        let fits = match &self.rewrite {
            None => first <= end && (*gone == 0) == (first == end) && end - first <= *gone,
            Some(it) => {
                (first..=end).contains(&&it.gone_rows_until)
                    && it.gone <= *gone
                    && it.count <= *count
            }
        };
        let rewrite = &self.rewrite;
        assert!(fits, "rows {first}..{end} list {gone} of {count} records, with {rewrite:?}");
    }
}

impl TableRewrite {
    /// Rewrites the first row from `cursor` on.
    fn step(
        &mut self,
        cursor: &[u8],
        snapshot: &dyn StateRead,
        index: &Index,
    ) -> Result<Option<Write>, StorageFault> {
        let mut found = None;
        snapshot.scan(Table::KeyMetadata, cursor, GONE, &mut |first, row| {
            found = Some((Bytes::copy_from_slice(first), row.clone()));
            ControlFlow::Break(())
        })?;
        let Some((first, row)) = found else {
            self.cursor = None;
            return Ok(None);
        };
        let mut is_in_index =
            |key_metadata: &KeyMetadata<'_>| index.has(key_metadata.key, key_metadata.row.at);
        let open_row = KeyMetadataRow::kept(&first, &row, &mut is_in_index)?;
        self.cursor = (first < self.until).then(|| [&first[..], &[0]].concat().into());
        self.kept += open_row.count() as u64;
        if open_row.count() > 0 {
            self.newest = Some(first);
        }
        Ok(Some(open_row.into_row()))
    }
}

/// The removed records that the store lists.
struct RemovedRecords {
    sorted: Vec<RevisionKey>,
    /// How many of the removed records [`has`](Self::has) has already moved past.
    passed: usize,
    /// The numbers of the rows that list them.
    rows: Range<u64>,
}

impl RemovedRecords {
    fn load(snapshot: &dyn StateRead) -> Result<Self, StorageFault> {
        let mut sorted = Vec::new();
        let mut rows: Option<Range<u64>> = None;
        visit_rows(snapshot, GONE, &[], &mut |key, value| {
            let number = key_metadata::load_gone(key, value, &mut sorted)?;
            let after = number.saturating_add(1);
            let first = rows.as_ref().map_or(number, |rows| rows.start);
            rows = Some(first..after);
            Ok(())
        })?;
        sorted.sort_unstable();
        Ok(Self { sorted, passed: 0, rows: rows.unwrap_or_default() })
    }

    /// Whether `at` was removed; to be called with ascending revisions.
    fn has(&mut self, at: RevisionKey) -> bool {
        let left = &self.sorted[self.passed..];
        self.passed += left.iter().take_while(|gone| **gone < at).count();
        self.sorted.get(self.passed) == Some(&at)
    }
}

/// Checks that the key metadata is what a start would read from the records themselves.
pub fn check_key_metadata(snapshot: &dyn StateRead) -> Result<(), StorageFault> {
    let mut gone = RemovedRecords::load(snapshot)?;
    let mut covered: Option<RevisionKey> = None;
    visit_rows(snapshot, &[], GONE, &mut |key, row| {
        let from = covered.map_or(RevisionKey::default(), RevisionKey::next);
        let first = RowKey::parse(key)?.at;
        let mut from_metadata = KeyMetadataRow::at(first);
        let mut from_records = KeyMetadataRow::at(first);
        key_metadata::visit_row(key, row, &mut |key_metadata| {
            if !gone.has(key_metadata.row.at) {
                from_metadata.push(key_metadata);
            }
            check_ascending(&mut covered, key_metadata)
        })?;
        let until = covered.map_or(from, RevisionKey::next).to_array();
        visit_table(snapshot, Table::Key, &from.to_array(), &until, &mut |row, record| {
            from_records.push(&record::load_key_metadata(RowKey::parse(row)?, record)?);
            Ok(())
        })?;
        if from_metadata.into_row() == from_records.into_row() {
            return Ok(());
        }
        let RevisionKey { main, sub } = first;
        Err(StorageFault::new(format!(
            "key metadata from {main}.{sub} on differs from the records"
        )))
    })
}

/// Checks that entries ascend by revision.
fn check_ascending(
    newest: &mut Option<RevisionKey>,
    key_metadata: &KeyMetadata<'_>,
) -> Result<(), StorageFault> {
    let at = key_metadata.row.at;
    match newest.replace(at) {
        Some(before) if before >= at => {
            Err(StorageFault::new(format!("key metadata out of order at {}.{}", at.main, at.sub)))
        }
        _ => Ok(()),
    }
}

type RowVisitor<'a> = dyn FnMut(&[u8], &Bytes) -> Result<(), StorageFault> + 'a;

fn visit_rows(
    snapshot: &dyn StateRead,
    from: &[u8],
    until: &[u8],
    visit: &mut RowVisitor<'_>,
) -> Result<(), StorageFault> {
    visit_table(snapshot, Table::KeyMetadata, from, until, visit)
}

fn visit_table(
    snapshot: &dyn StateRead,
    table: Table,
    from: &[u8],
    until: &[u8],
    visit: &mut RowVisitor<'_>,
) -> Result<(), StorageFault> {
    let mut outcome = Ok(());
    snapshot.scan(table, from, until, &mut |key, value| {
        outcome = visit(key, value);
        if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    outcome
}
