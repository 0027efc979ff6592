//! The sending side: divides a snapshot into chunks.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::storage::{StateRead, Table};
use quorate_proto::peer::snapshot_chunk::Chunk;
use quorate_proto::peer::{SnapshotChunk, SnapshotEnd, SnapshotHeader, SnapshotRow, SnapshotRows};

use super::CHUNK_BYTES_MAX;

/// An iterator over the chunks of a snapshot. Reads rows on demand, so `next` blocks.
pub struct SnapshotChunks {
    header: Option<SnapshotHeader>,
    snapshot: Arc<dyn StateRead>,
    /// Index of the table being read; past the last table when only the end chunk is left.
    table: usize,
    /// The key at which the next rows begin.
    from: Vec<u8>,
    rows: u64,
    crc: u32,
    is_done: bool,
}

impl SnapshotChunks {
    /// Returns the chunks of `snapshot`, beginning with `header`.
    pub fn new(header: SnapshotHeader, snapshot: Arc<dyn StateRead>) -> Self {
        Self { header: Some(header), ..Self::of_rows(snapshot) }
    }

    /// Returns the chunks without a header.
    pub(crate) fn of_rows(snapshot: Arc<dyn StateRead>) -> Self {
        Self { header: None, snapshot, table: 0, from: Vec::new(), rows: 0, crc: 0, is_done: false }
    }

    /// Reads the next rows of the present table; empty at its end.
    fn rows(&mut self, table: Table) -> Result<Vec<SnapshotRow>, StorageFault> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        self.snapshot.scan(table, &self.from, &[], &mut |key, value| {
            bytes += key.len() + value.len();
            if bytes > CHUNK_BYTES_MAX && !rows.is_empty() {
                return ControlFlow::Break(());
            }
            rows.push(SnapshotRow { key: Bytes::copy_from_slice(key), value: value.clone() });
            ControlFlow::Continue(())
        })?;
        for row in &rows {
            self.crc = add_row(self.crc, &row.key, &row.value);
        }
        self.rows += rows.len() as u64;
        if let Some(last) = rows.last() {
            self.from = [&last.key[..], &[0]].concat();
        }
        Ok(rows)
    }

    fn step(&mut self) -> Result<Chunk, StorageFault> {
        if let Some(header) = self.header.take() {
            return Ok(Chunk::Header(header));
        }
        while let Some(table) = Table::ALL.get(self.table) {
            let rows = self.rows(*table)?;
            if !rows.is_empty() {
                return Ok(Chunk::Rows(SnapshotRows { table: *table as u32, rows }));
            }
            self.table += 1;
            self.from.clear();
        }
        self.is_done = true;
        Ok(Chunk::End(SnapshotEnd { rows: self.rows, crc: self.crc }))
    }
}

impl Iterator for SnapshotChunks {
    type Item = Result<SnapshotChunk, StorageFault>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_done {
            return None;
        }
        let step = self.step();
        self.is_done |= step.is_err();
        Some(step.map(|chunk| SnapshotChunk { chunk: Some(chunk) }))
    }
}

/// Adds a row to the checksum.
pub(super) fn add_row(crc: u32, key: &[u8], value: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c_append(crc, key), value)
}
