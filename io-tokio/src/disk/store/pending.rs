//! The rows that were written since the last checkpoint, in memory.
//!
//! A *record* is one revision of one key, and a *checkpoint* is an atomic write of all these rows
//! to the disk.
//!
//! Nearly all rows are new records, whose keys ascend. So they are appended to a list that all
//! snapshots share. The few rows of the table `meta` have a list too, and only the other rows are
//! entered into maps. A checkpoint writes all rows to the disk, and a new `PendingRows` takes the
//! place of this one.
//!
//! Invariants
//! - If a key is in a list and among the other rows, the other row is newer.
//! - Only the newest clone is written.

use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::storage::{Table, Write};
use rpds::RedBlackTreeMapSync;

/// Estimated memory for a row besides its key and value.
const ROW_BYTES: usize = 100;

/// The written rows. A clone is a snapshot: it does not see later writes.
#[derive(Clone, Default)]
pub(super) struct PendingRows {
    /// Ascending rows of the table `key`. Readers need no lock, so they never wait for the writer.
    records: Arc<boxcar::Vec<(Bytes, Bytes)>>,
    /// How many of those this snapshot sees.
    record_count: usize,
    /// Rows of the table `meta`, sorted by key. Every batch rewrites some of them, and copying this
    /// short list costs less than copying paths in a persistent map.
    meta: Arc<Vec<(Bytes, Bytes)>>,
    /// All other rows, in one map per table. `None` marks a removed row.
    others: [RedBlackTreeMapSync<Bytes, Option<Bytes>>; Table::ALL.len()],
    bytes: u64,
}

impl PendingRows {
    /// Adds a batch. If it writes a row several times, the last write counts.
    pub(super) fn add(&mut self, writes: Vec<Write>) {
        assert_eq!(self.record_count, self.records.count(), "an old snapshot is written");
        for Write { table, key, value } in writes {
            self.bytes += (key.len() + value.as_ref().map_or(0, Bytes::len) + ROW_BYTES) as u64;
            match value {
                Some(value) if table == Table::Key && self.is_after_all_records(&key) => {
                    self.record_count = self.records.push((key, value)) + 1;
                }
                Some(value) if table == Table::Meta && !self.is_among_others(table, &key) => {
                    self.set_meta(key, value);
                }
                value => self.others[table as usize].insert_mut(key, value),
            }
        }
    }

    fn is_among_others(&self, table: Table, key: &Bytes) -> bool {
        self.others[table as usize].contains_key(key)
    }

    fn set_meta(&mut self, key: Bytes, value: Bytes) {
        let rows = Arc::make_mut(&mut self.meta);
        match rows.binary_search_by(|(listed, _)| listed.cmp(&key)) {
            Ok(position) => rows[position].1 = value,
            Err(position) => rows.insert(position, (key, value)),
        }
    }

    fn is_after_all_records(&self, key: &Bytes) -> bool {
        let listed = self.record_count.checked_sub(1).map(|last| &self.records[last].0);
        let other = self.others[Table::Key as usize].last().map(|(last, _)| last);
        Some(key) > listed.max(other)
    }

    /// Estimated memory.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Returns a written row: `Some(None)` if it was removed, `None` if it was not written.
    pub(super) fn get(&self, table: Table, key: &[u8]) -> Option<Option<Bytes>> {
        if let Some(value) = self.others[table as usize].get(key) {
            return Some(value.clone());
        }
        let (found, value) = self.listed_from(table, key).next()?;
        (found == key).then(|| Some(value.clone()))
    }

    /// The written rows of a table, in key order, with keys in `from..until` (`until` empty: to the
    /// table's end).
    pub(super) fn scan<'a>(
        &'a self,
        table: Table,
        from: &'a [u8],
        until: &'a [u8],
    ) -> impl Iterator<Item = (&'a Bytes, Option<&'a Bytes>)> {
        let mut listed = self.listed_from(table, from).peekable();
        let others = self.others[table as usize].range::<[u8], _>((Included(from), Unbounded));
        let mut others = others.peekable();
        let merged = std::iter::from_fn(move || {
            let other = others.peek().map(|(key, _)| *key);
            if let Some((key, value)) = listed.next_if(|(key, _)| other.is_none_or(|it| key < it)) {
                return Some((key, Some(value)));
            }
            // If both have the key, the row in the map is the newer one, and hides the listed one.
            listed.next_if(|(replaced, _)| Some(replaced) == other);
            others.next().map(|(key, value)| (key, value.as_ref()))
        });
        merged.take_while(move |(key, _)| until.is_empty() || *key < until)
    }

    fn listed_from(&self, table: Table, from: &[u8]) -> impl Iterator<Item = &(Bytes, Bytes)> {
        let count = match table {
            Table::Key => self.record_count,
            Table::Meta => self.meta.len(),
            _ => 0,
        };
        let row = move |position: usize| match table {
            Table::Key => &self.records[position],
            _ => &self.meta[position],
        };
        let is_before = |position: usize| row(position).0 < from;
        // A binary search by hand, because the shared list is no slice. The first row is tried
        // first: most reads are of records that are older than all of these.
        let mut unknown = if count > 0 && is_before(0) { 1..count } else { 0..0 };
        while !unknown.is_empty() {
            let middle = unknown.start.midpoint(unknown.end);
            unknown =
                if is_before(middle) { middle + 1..unknown.end } else { unknown.start..middle };
        }
        (unknown.start..count).map(row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(table: Table, key: &'static str, value: Option<&'static str>) -> Write {
        Write { table, key: key.into(), value: value.map(Bytes::from) }
    }

    fn show(pending: &PendingRows, table: Table, from: &str, until: &str) -> String {
        let rows = pending.scan(table, from.as_bytes(), until.as_bytes());
        let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        let row = |(key, value): (&Bytes, Option<&Bytes>)| {
            format!("{}={}", text(key), value.map_or_else(|| "-".into(), text))
        };
        rows.map(row).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_snapshot_shows_the_newest_versions_before_it() {
        let mut pending = PendingRows::default();
        let empty = pending.clone();
        pending.add(vec![
            write(Table::Key, "b", Some("1")),
            write(Table::Key, "a", Some("1")),
            write(Table::Lease, "a", Some("other")),
            write(Table::Key, "b", Some("2")),
        ]);
        let before = pending.clone();
        pending.add(vec![
            write(Table::Key, "a", None),
            write(Table::Key, "aa", Some("3")),
            write(Table::Key, "c", Some("3")),
        ]);
        assert!(empty.is_empty() && !before.is_empty());
        assert_eq!(show(&empty, Table::Key, "", ""), "");
        assert_eq!(show(&before, Table::Key, "", ""), "a=1 b=2");
        assert_eq!(show(&pending, Table::Key, "", ""), "a=- aa=3 b=2 c=3");
        assert_eq!(show(&pending, Table::Key, "aa", "c"), "aa=3 b=2");
        assert_eq!(show(&pending, Table::Lease, "", ""), "a=other");
        assert_eq!(before.get(Table::Key, b"a"), Some(Some("1".into())));
        assert_eq!(pending.get(Table::Key, b"a"), Some(None));
        assert_eq!(before.get(Table::Key, b"c"), None);
        assert_eq!(empty.get(Table::Key, b"a"), None);
        assert_eq!(pending.get(Table::Meta, b"a"), None);
    }

    #[test]
    fn every_order_of_writes_reads_like_a_map() {
        [Table::Key, Table::Meta, Table::Lease].into_iter().for_each(compare_with_a_map);
    }

    fn compare_with_a_map(table: Table) {
        let keys = ["a", "b", "c"];
        let values = ["0", "1", "2", "3"];
        // Each of four writes has a key, may be a removal, and may end its batch.
        for choices in 0..12_usize.pow(4) {
            let mut pending = PendingRows::default();
            let mut batch = Vec::new();
            let mut model = std::collections::BTreeMap::new();
            for (step, value) in (0..).zip(values) {
                let choice = choices / 12_usize.pow(step) % 12;
                let row = write(table, keys[choice / 4], (choice & 1 == 0).then_some(value));
                model.insert(row.key.clone(), row.value.clone());
                batch.push(row);
                if choice & 2 == 0 {
                    pending.add(std::mem::take(&mut batch));
                }
            }
            pending.add(batch);
            for key in keys.map(Bytes::from) {
                assert_eq!(pending.get(table, &key).as_ref(), model.get(&key), "{choices}");
                let expected = model.range(key.clone()..).map(|(key, value)| (key, value.as_ref()));
                assert!(pending.scan(table, &key, &[]).eq(expected), "{choices}");
            }
        }
    }
}
