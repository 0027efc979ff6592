//! The store's content, with cheap changes and nearly free snapshots.
//!
//! ```text
//!   Content -> table -> [chunk][chunk][chunk]      a chunk: up to 32 rows in key order
//!                          |      |      |         all behind shared pointers
//!   Snapshot ---------------+------+------+
//! ```
//!
//! Cloning a [`Content`] copies ten pointers. A later change copies one chunk and one list of
//! chunks; the rows themselves are always shared.
//!
//! Invariants: chunks are never empty, at most `ROWS_MAX` long, and in key order throughout.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::in_memory::InstantStore;
use quorate_core::start::revision_in;
use quorate_core::storage::{StateRead, Table, Write};

use crate::world::plan::numbers::LostRows;

const ROWS_MAX: usize = 32;

type Row = Arc<(Bytes, Bytes)>;
type Chunk = Arc<Vec<Row>>;

/// All tables. A snapshot is a clone.
#[derive(Clone, Debug, Default)]
pub struct Content {
    tables: [Arc<Vec<Chunk>>; Table::ALL.len()],
    bytes: u64,
}

impl InstantStore for Content {
    fn commit(&mut self, writes: &[Write]) -> Arc<dyn StateRead> {
        self.apply(writes);
        Arc::new(self.clone())
    }
}

impl Content {
    /// Applies writes in order.
    pub fn apply(&mut self, writes: &[Write]) {
        for write in writes {
            match &write.value {
                Some(value) => self.put(write.table, write.key.clone(), value.clone()),
                None => self.remove(write.table, &write.key),
            }
        }
    }

    /// Copies the content of any snapshot.
    pub fn copied(snapshot: &dyn StateRead) -> Result<Self, StorageFault> {
        let mut content = Self::default();
        for table in Table::ALL {
            snapshot.scan(table, b"", b"", &mut |key, value| {
                content.put(table, Bytes::copy_from_slice(key), value.clone());
                ControlFlow::Continue(())
            })?;
        }
        Ok(content)
    }

    /// Removes rows of a table, or of all tables but `meta` if `table` is `meta`, and returns their
    /// number. `how` and `share` are those of
    /// [`Fault::LoseRows`](crate::world::plan::Fault::LoseRows). An empty table is replaced by the
    /// next one.
    pub(crate) fn lose(&mut self, table: u64, how: u64, share: u64) -> usize {
        let is_filled = |table: &Table| *table != Table::Meta && !self.rows_of(*table).is_empty();
        let chosen: Vec<Table> = match Table::ALL[table as usize % Table::ALL.len()] {
            Table::Meta => Table::ALL.into_iter().filter(is_filled).collect(),
            first => {
                let from = Table::ALL.into_iter().cycle().skip(first as usize);
                from.take(Table::ALL.len()).find(is_filled).into_iter().collect()
            }
        };
        let lost: Vec<Write> =
            chosen.iter().flat_map(|table| chosen_rows(self.rows_of(*table), how, share)).collect();
        lost.iter().for_each(|row| self.remove(row.table, &row.key));
        lost.len()
    }

    /// The rows of a table.
    pub(crate) fn rows_of(&self, table: Table) -> Vec<Write> {
        let rows = self.tables[table as usize].iter().flat_map(|chunk| chunk.iter());
        let write = |row: &Row| Write { table, key: row.0.clone(), value: Some(row.1.clone()) };
        rows.map(write).collect()
    }

    /// The revision of the state that has these rows.
    pub(crate) fn revision(&self) -> i64 {
        let last = self.tables[Table::Key as usize].last().and_then(|chunk| chunk.last());
        let meta = self.tables[Table::Meta as usize].iter().flat_map(|chunk| chunk.iter());
        let rows = last.map(|row| (Table::Key, row)).into_iter();
        let rows = rows.chain(meta.map(|row| (Table::Meta, row)));
        rows.map(|(table, row)| revision_in(table, &row.0, &row.1)).fold(1, i64::max)
    }

    /// Bytes of all keys and values.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Number of rows in all tables.
    pub fn rows(&self) -> usize {
        self.tables.iter().flat_map(|chunks| chunks.iter()).map(|chunk| chunk.len()).sum()
    }

    fn put(&mut self, table: Table, key: Bytes, value: Bytes) {
        self.bytes += (key.len() + value.len()) as u64;
        let chunks = Arc::make_mut(&mut self.tables[table as usize]);
        if chunks.is_empty() {
            chunks.push(Arc::new(vec![Arc::new((key, value))]));
            return;
        }
        let at = chunk_of(chunks, &key);
        let chunk = Arc::make_mut(&mut chunks[at]);
        match place(chunk, &key) {
            Ok(row) => {
                self.bytes -= bytes_of(&chunk[row]);
                chunk[row] = Arc::new((key, value));
            }
            Err(row) => chunk.insert(row, Arc::new((key, value))),
        }
        if chunk.len() > ROWS_MAX {
            // Rows mostly arrive in key order: leave the left chunk nearly full.
            let right = chunk.split_off(ROWS_MAX - ROWS_MAX / 8);
            chunks.insert(at + 1, Arc::new(right));
        }
    }

    fn remove(&mut self, table: Table, key: &[u8]) {
        let chunks = &self.tables[table as usize];
        if chunks.is_empty() {
            return;
        }
        let at = chunk_of(chunks, key);
        let Ok(row) = place(&chunks[at], key) else { return };
        self.bytes -= bytes_of(&chunks[at][row]);
        let chunks = Arc::make_mut(&mut self.tables[table as usize]);
        if chunks[at].len() == 1 {
            chunks.remove(at);
        } else {
            Arc::make_mut(&mut chunks[at]).remove(row);
        }
    }
}

/// The rows of a table that are lost: at least one.
fn chosen_rows(mut rows: Vec<Write>, how: u64, share: u64) -> Vec<Write> {
    let count = rows.len();
    let lost = (count * share as usize).div_ceil(1_000).clamp(1, count.max(1));
    match LostRows::of(how) {
        LostRows::Newest => drop(rows.drain(..count - lost)),
        LostRows::Oldest => rows.truncate(lost),
        LostRows::Scattered => {
            let step = count.div_ceil(lost);
            rows = rows.into_iter().skip(step / 2).step_by(step).collect();
        }
        LostRows::All => {}
    }
    rows
}

fn bytes_of(row: &Row) -> u64 {
    (row.0.len() + row.1.len()) as u64
}

/// The chunk that contains `key`, or would.
fn chunk_of(chunks: &[Chunk], key: &[u8]) -> usize {
    chunks.partition_point(|chunk| chunk[0].0.as_ref() <= key).saturating_sub(1)
}

fn place(chunk: &[Row], key: &[u8]) -> Result<usize, usize> {
    chunk.binary_search_by(|row| row.0.as_ref().cmp(key))
}

impl StateRead for Content {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        let chunks = &self.tables[table as usize];
        if chunks.is_empty() {
            return Ok(None);
        }
        let chunk = &chunks[chunk_of(chunks, key)];
        Ok(place(chunk, key).ok().map(|row| chunk[row].1.clone()))
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        let chunks = &self.tables[table as usize];
        let first = if chunks.is_empty() { 0 } else { chunk_of(chunks, from) };
        for row in chunks[first..].iter().flat_map(|chunk| chunk.iter()) {
            let (key, value) = row.as_ref();
            if key.as_ref() < from {
                continue;
            }
            if (!until.is_empty() && key.as_ref() >= until) || visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::world::rng::{Purpose, Rng};

    fn rows(content: &Content, from: &[u8], until: &[u8]) -> Vec<(Vec<u8>, Bytes)> {
        let mut all = Vec::new();
        content
            .scan(Table::Key, from, until, &mut |key, value| {
                all.push((key.to_vec(), value.clone()));
                ControlFlow::Continue(())
            })
            .unwrap();
        all
    }

    #[test]
    fn agrees_with_a_plain_map_and_snapshots_never_change() {
        let mut rng = Rng::new(3, Purpose::Disk, 0);
        let mut content = Content::default();
        let mut plain = BTreeMap::new();
        let mut kept = Vec::new();
        for n in 0..4_000_u32 {
            let key = Bytes::copy_from_slice(&(rng.below(500) as u16).to_be_bytes());
            let value =
                (!rng.bits().is_multiple_of(3)).then(|| Bytes::copy_from_slice(&n.to_be_bytes()));
            content.apply(&[Write { table: Table::Key, key: key.clone(), value: value.clone() }]);
            match value {
                Some(value) => plain.insert(key.to_vec(), value),
                None => plain.remove(key.as_ref()),
            };
            if n % 500 == 0 {
                kept.push((content.clone(), plain.clone()));
            }
        }
        kept.push((content, plain));
        for (content, plain) in &kept {
            let all: Vec<_> = plain.iter().map(|(k, v)| (k.clone(), v.clone())).collect();
            assert_eq!(rows(content, b"", b""), all);
            assert_eq!(content.rows(), plain.len());
            let bytes: usize = plain.iter().map(|(key, value)| key.len() + value.len()).sum();
            assert_eq!(content.bytes(), bytes as u64);
            let part: Vec<_> = plain.range(vec![0, 9]..vec![1, 9]).collect();
            assert_eq!(rows(content, &[0, 9], &[1, 9]).len(), part.len());
            for n in 0..500_u16 {
                let key = n.to_be_bytes();
                assert_eq!(
                    content.get(Table::Key, &key).unwrap().as_ref(),
                    plain.get(key.as_slice())
                );
            }
        }
    }

    #[test]
    fn row_loss_hits_the_chosen_rows_and_spares_meta() {
        let mut content = Content::default();
        for (table, key) in [Table::Meta, Table::Lease, Table::Key]
            .into_iter()
            .flat_map(|table| (0..100_u8).map(move |key| (table, key)))
        {
            let key = Bytes::copy_from_slice(&[key]);
            let value = Some(Bytes::new());
            content.apply(&[Write { table, key, value }]);
        }
        let left = |table: Table, how, share| {
            let mut content = content.clone();
            let lost = content.lose(table as u64, how, share);
            let keys = |table| content.rows_of(table).iter().map(|row| row.key[0]).collect();
            let [meta, leases, records]: [Vec<u8>; 3] =
                [Table::Meta, Table::Lease, Table::Key].map(keys);
            assert_eq!(meta.len(), 100);
            assert_eq!(lost + leases.len() + records.len(), 200);
            (leases, records)
        };
        let all: Vec<u8> = (0..100).collect();
        assert_eq!(left(Table::Key, 0, 100), (all.clone(), (0..90).collect()));
        assert_eq!(left(Table::Key, 1, 1), (all.clone(), (1..100).collect()));
        assert_eq!(left(Table::Lease, 2, 500), ((0..100).step_by(2).collect(), all.clone()));
        assert_eq!(left(Table::Lease, 3, 1), (Vec::new(), all.clone()));
        assert_eq!(left(Table::Meta, 3, 1), (Vec::new(), Vec::new()));
        // An empty table has no rows to lose, so the next table loses them.
        assert_eq!(left(Table::Auth, 3, 1), (all, Vec::new()));
    }

    #[test]
    fn copying_a_snapshot_copies_every_table() {
        let mut content = Content::default();
        for table in Table::ALL {
            let key = Bytes::from_static(b"k");
            let value = Some(Bytes::from(table.name()));
            content.apply(&[Write { table, key, value }]);
        }
        let copy = Content::copied(&content).unwrap();
        for table in Table::ALL {
            assert_eq!(copy.get(table, b"k").unwrap(), Some(Bytes::from(table.name())));
        }
    }
}
