//! The rows that were written since the last checkpoint, in memory.
//!
//! Nearly all rows are new records, whose keys ascend. So those of a batch stay together as a
//! sorted run, and only the other rows are entered one by one. A checkpoint writes all rows to the
//! disk, and a new `Pending` takes the place of this one.
//!
//! Invariant: if a key is in a run and among the other rows, the other row is newer.

use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use quorate_core::storage::{Table, Write};
use rpds::RedBlackTreeMapSync;

/// Estimated memory for a row besides its key and value.
const ROW_BYTES: usize = 100;

/// The written rows. A clone is a snapshot: it does not see later writes.
#[derive(Clone, Default)]
pub(super) struct Pending {
    /// Runs of ascending rows of the table `key`, by their last keys.
    runs: RedBlackTreeMapSync<Bytes, Box<[(Bytes, Bytes)]>>,
    /// `None` marks a removed row.
    others: RedBlackTreeMapSync<(Table, Bytes), Option<Bytes>>,
    /// The greatest key that was written to the table `key`.
    last_key: Bytes,
    bytes: u64,
}

impl Pending {
    /// Adds a batch. If it writes a row several times, the last write counts.
    pub(super) fn add(&mut self, writes: Vec<Write>) {
        let mut run: Vec<(Bytes, Bytes)> = Vec::new();
        for Write { table, key, value } in writes {
            self.bytes += (key.len() + value.as_ref().map_or(0, Bytes::len) + ROW_BYTES) as u64;
            let is_last = table == Table::Key
                && key > self.last_key
                && run.last().is_none_or(|(last, _)| key > last);
            match value {
                Some(value) if is_last => run.push((key, value)),
                value => {
                    if is_last {
                        self.last_key = key.clone();
                    }
                    self.others.insert_mut((table, key), value);
                }
            }
        }
        if let Some((last, _)) = run.last() {
            self.last_key = last.max(&self.last_key).clone();
            self.runs.insert_mut(last.clone(), run.into());
        }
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
        if self.is_empty() {
            return None;
        }
        if let Some(value) = self.others.get(&(table, Bytes::copy_from_slice(key))) {
            return Some(value.clone());
        }
        let (found, value) = self.runs_from(table, key).next()?;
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
        let mut runs = self.runs_from(table, from).peekable();
        let others = self.others.range((table, Bytes::copy_from_slice(from))..);
        let mut others = others.take_while(move |((at, _), _)| *at == table).peekable();
        let merged = std::iter::from_fn(move || {
            let other = others.peek().map(|((_, key), _)| key);
            if let Some((key, value)) = runs.next_if(|(key, _)| other.is_none_or(|it| key < it)) {
                return Some((key, Some(value)));
            }
            runs.next_if(|(replaced, _)| Some(replaced) == other);
            others.next().map(|((_, key), value)| (key, value.as_ref()))
        });
        merged.take_while(move |(key, _)| until.is_empty() || *key < until)
    }

    fn runs_from<'a>(
        &'a self,
        table: Table,
        from: &'a [u8],
    ) -> impl Iterator<Item = &'a (Bytes, Bytes)> {
        let runs = self.runs.range::<[u8], _>((Included(from), Unbounded));
        runs.take_while(move |_| table == Table::Key)
            .flat_map(move |(_, run)| &run[run.partition_point(|(key, _)| key < from)..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(table: Table, key: &'static str, value: Option<&'static str>) -> Write {
        Write { table, key: key.into(), value: value.map(Bytes::from) }
    }

    fn show(pending: &Pending, table: Table, from: &str, until: &str) -> String {
        let rows = pending.scan(table, from.as_bytes(), until.as_bytes());
        let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        let row = |(key, value): (&Bytes, Option<&Bytes>)| {
            format!("{}={}", text(key), value.map_or_else(|| "-".into(), text))
        };
        rows.map(row).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_snapshot_shows_the_newest_versions_before_it() {
        let mut pending = Pending::default();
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
        let (keys, values) = (["a", "b", "c"], ["0", "1", "2", "3"]);
        // Each of four writes has a key, may be a removal, and may end its batch.
        for choices in 0..12_usize.pow(4) {
            let (mut pending, mut batch) = (Pending::default(), Vec::new());
            let mut model = std::collections::BTreeMap::new();
            for (step, value) in (0..).zip(values) {
                let choice = choices / 12_usize.pow(step) % 12;
                let row = write(Table::Key, keys[choice / 4], (choice & 1 == 0).then_some(value));
                model.insert(row.key.clone(), row.value.clone());
                batch.push(row);
                if choice & 2 == 0 {
                    pending.add(std::mem::take(&mut batch));
                }
            }
            pending.add(batch);
            for key in keys.map(Bytes::from) {
                assert_eq!(pending.get(Table::Key, &key).as_ref(), model.get(&key), "{choices}");
                let expected = model.range(key.clone()..).map(|(key, value)| (key, value.as_ref()));
                assert!(pending.scan(Table::Key, &key, &[]).eq(expected), "{choices}");
            }
        }
    }
}
