//! Computes the rows of a past state from a backup: from a *base*, which is a full copy of the
//! store, and the *segments* after it, which hold the changes of consecutive entries.
//!
//! ```text
//!   first pass    the base's small tables, all segments   --> leases, users, members, ...
//!   second pass   the base's records, all segments        --> records, in order, object by object
//! ```
//!
//! A *record* is one revision of a key. Records are streamed in the second pass, so the values of
//! all keys are never in memory at once.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::bucket::{BucketRead, Fault, Object};
use super::catalog::{Base, Target};
use super::change::{Body, Change, Row};
use super::name::{Name, Point};
use crate::schema::{DIGEST, RowKey, meta, record};
use crate::storage::{Rows, Table, Write};

/// An upper bound of the revisions that a cluster makes in a millisecond.
pub(super) const REVISIONS_PER_MS: i64 = 1_000;
const REVISIONS_PER_DAY: i64 = REVISIONS_PER_MS * DAY_MS.cast_signed();
pub(super) const DAY_MS: u64 = 86_400_000;

/// The objects that lead to a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The base to begin with.
    pub base: Base,
    /// The segments after it. The last one may go beyond the target.
    pub segments: Vec<Object>,
    pub(super) bounds: TargetBounds,
}

/// Where a restore stops: at the last entry that `target` admits, clamped to the indexes `from` and
/// `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TargetBounds {
    pub(super) target: Target,
    pub(super) from: u64,
    pub(super) until: u64,
}

impl TargetBounds {
    pub(super) const fn entry(index: u64) -> Self {
        Self { target: Target::Newest, from: index, until: index }
    }

    pub(super) const fn admits(self, point: Point) -> bool {
        let index = point.position.index;
        if index <= self.from {
            return true;
        }
        index <= self.until && self.target.admits(point)
    }
}

/// The past versions of keys that a restore keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    /// All that the cluster had.
    Kept,
    /// Only the newest: the caller marks the history as compacted, so versions that segments have
    /// replaced are left out. Otherwise the restored store could be twice as large as the cluster's
    /// ever was.
    Compacted,
}

/// A past state.
#[derive(Debug)]
pub struct Restore {
    /// Its last entry.
    pub point: Point,
    /// All rows but the records of keys.
    pub rows: Rows,
    /// The objects that hold its records, each with the last entry that earlier objects cover.
    sources: Vec<(Name, u64)>,
    /// With [`History::Compacted`], the last record of each key that segments have changed.
    newest: BTreeMap<Bytes, RowKey>,
}

impl Route {
    /// Visits each change after the base up to the target once, with the name of its segment.
    /// Returns the last point.
    pub fn changes(
        &self,
        bucket: &dyn BucketRead,
        visit: &mut dyn FnMut(&Name, &Change),
    ) -> Result<Point, Fault> {
        let names: Vec<Name> = self.segments.iter().map(|segment| segment.name).collect();
        let mut point = self.base.point;
        for (name, bytes) in names.iter().zip(bucket.get(names.clone())) {
            for change in &Body::parse(name, bytes?)?.changes {
                if change.index <= point.position.index {
                    continue;
                }
                if change.after() != point.position {
                    return Err(Fault::Damaged(*name, "it belongs to another history".into()));
                }
                if !self.bounds.admits(change.point()) {
                    return Ok(point);
                }
                visit(name, change);
                point = change.point();
            }
        }
        Ok(point)
    }

    /// Makes the first pass, which computes all rows except the records of keys.
    pub fn restore(&self, bucket: &dyn BucketRead, history: History) -> Result<Restore, Fault> {
        let parts: Vec<Name> = self.base.parts.iter().map(|part| part.name).collect();
        let mut rows = Rows::default();
        for name in &parts {
            let body = Body::read(bucket, name)?;
            body.rows.iter().for_each(|row| apply_unless_record(&mut rows, row));
            if body.rows.last().is_some_and(|row| row.record().is_some()) {
                break;
            }
        }
        let mut sources: Vec<_> = parts.into_iter().map(|name| (name, 0)).collect();
        let mut newest = BTreeMap::new();
        let point = self.changes(bucket, &mut |name, change| {
            if sources.last().is_none_or(|(last, _)| last != name) {
                sources.push((*name, change.after().index));
            }
            change.rows.iter().for_each(|row| apply_unless_record(&mut rows, row));
            let records = change.rows.iter().filter_map(Row::record);
            for (row_key, value) in records.filter(|_| history == History::Compacted) {
                let key = record::load_key(value).unwrap_or_default();
                newest.insert(Bytes::copy_from_slice(key), row_key);
            }
        })?;
        let applied = (Table::Meta, Bytes::from_static(meta::CONSISTENT_INDEX.as_bytes()));
        rows.0.insert(applied, meta::encode_number(point.position.index));
        Ok(Restore { point, rows, sources, newest })
    }
}

/// Applies a row, unless it is a record. The row is copied, because a slice of its object would
/// keep the whole object in memory.
fn apply_unless_record(rows: &mut Rows, row: &Row) {
    if let Some(table) = Table::from_number(row.table).filter(|table| *table != Table::Key) {
        let key = Bytes::copy_from_slice(&row.key);
        rows.write(&[Write {
            table,
            key,
            value: row.value.as_deref().map(Bytes::copy_from_slice),
        }]);
    }
}

impl Restore {
    /// The row with which a restored member's digest begins. Members that were given different
    /// states then notice that when they compare digests.
    pub fn digest_row(&self) -> Write {
        let value = Some(meta::encode_number(self.point.position.digest));
        Write { table: Table::Meta, key: Bytes::from_static(DIGEST.as_bytes()), value }
    }

    /// The objects that the second pass reads, in order.
    pub fn sources(&self) -> Vec<Name> {
        self.sources.iter().map(|(name, _)| *name).collect()
    }

    /// Makes the second pass over one object: `source` is its position in `sources()`, and `bytes`
    /// its body. Returns the keys and values of the records that the restore needs from it.
    pub fn records(&self, source: usize, bytes: Bytes) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        let (name, after) = &self.sources[source];
        let Body { changes, rows } = Body::parse(name, bytes)?;
        let is_in_range =
            |change: &Change| *after < change.index && change.index <= self.point.position.index;
        let rows = rows
            .into_iter()
            .chain(changes.into_iter().filter(is_in_range).flat_map(|change| change.rows));
        let needed = rows.filter(|row| row.record().is_some_and(|record| self.is_needed(record)));
        Ok(needed.filter_map(|row| Some((row.key, row.value?))).collect())
    }

    fn is_needed(&self, (row_key, value): (RowKey, &Bytes)) -> bool {
        let newest = record::load_key(value).ok().and_then(|key| self.newest.get(key));
        newest.is_none_or(|newest| *newest == row_key && !row_key.is_tombstone)
    }
}

/// A revision beyond all that a cluster can have served until `now_ms`, if its backup ends at
/// `newest`. It changes once a day, so members that are restored one after the other agree.
pub fn raised_revision(newest: Point, now_ms: u64) -> i64 {
    // Add one day for the rounding down, and one for clocks that differ.
    let days = now_ms.saturating_sub(newest.time_ms) / DAY_MS + 2;
    newest.revision.saturating_add(days.cast_signed().saturating_mul(REVISIONS_PER_DAY))
}
