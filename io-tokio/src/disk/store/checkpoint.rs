//! Checkpoints: write all pending rows to the disk, or none of them.
//!
//! 1. New records are written as finished tables. They come in ascending order and never change, so
//!    they need no journal.
//! 2. The other rows follow in one batch of fjall, with the key of the last record.
//! 3. The batch is synced.
//!
//! A small checkpoint has only the batch, which goes through fjall's journal and write buffer.
//! Otherwise a member with a write each second would create 86,400 tables a day.
//!
//! The exception are checkpoints around a compaction that removed much. Removals then do not share
//! a file with new records: it would overlap all other files, and merging it would rewrite them.
//!
//! A crash before the batch leaves records behind that key. The next start removes them, and
//! applies them again from the log.
//!
//! ```text
//!  quorate_tally  "last record"   applied index (8 bytes), key of the last record
//! ```
//!
//! The first release did not write this row, but may have written to the store since. So the row is
//! valid only if it has the current applied index.

use std::ops::Bound;

use bytes::Bytes;
use fjall::{AbstractTree as _, Readable as _, UserKey};
use quorate_core::error::StorageFault;
use quorate_core::schema::meta;
use quorate_core::storage::{Table, Write};

use super::new_files::NewFiles;
use super::pace::files_folder;
use super::pending::Pending;
use super::{Generation, StoredSize, store_fault};

/// Key of the row with the last record.
pub(super) const NAME: &[u8] = b"last record";
const INDEX_BYTES: usize = 8;
/// Size from which a checkpoint creates tables.
const TABLES_FROM: u64 = 4 << 20;
/// New tables are synced after so many bytes: the most that a sync of the log waits behind.
const PIECE_BYTES: usize = 1 << 20;

/// The applied index as the store has it; zeros if it has none.
fn applied(row: Option<&[u8]>) -> [u8; INDEX_BYTES] {
    row.and_then(|row| row.try_into().ok()).unwrap_or_default()
}

/// Whether new records become tables. Creating one also flushes the write buffer of the records, so
/// that has to be empty or worth a table as well.
fn is_worth_tables(generation: &Generation, pending: &Pending) -> bool {
    let buffered = generation.table(Table::Key).tree.active_memtable().size();
    pending.bytes() >= TABLES_FROM && (buffered == 0 || buffered >= TABLES_FROM)
}

/// Writes checkpoints to a generation.
pub(super) struct Checkpoints {
    /// The key of the last record on the disk.
    last: Bytes,
    /// Size of all removed rows at the last checkpoint.
    removed: u64,
    /// Size of the records whose removal may be in the write buffer.
    buffered_removals: u64,
}

impl Checkpoints {
    /// Removes records that an interrupted checkpoint left behind.
    pub(super) fn begin(generation: &Generation) -> Result<Self, StorageFault> {
        let failed = |e| generation.read_fault(&e);
        let snapshot = generation.database.snapshot();
        let records = generation.table(Table::Key);
        let index = generation.table(Table::Meta).get(meta::CONSISTENT_INDEX).map_err(failed)?;
        let index = applied(index.as_deref());
        let noted = generation.size.get(NAME).map_err(failed)?;
        let noted = noted.as_deref().and_then(|row| row.strip_prefix(&index));
        let mut left = Vec::new();
        if let Some(last) = noted {
            let range = (Bound::Excluded(last), Bound::Unbounded);
            for row in snapshot.range::<&[u8], _>(records, range) {
                let key = row.key().map_err(failed)?;
                left.push(Write { table: Table::Key, key: key.into(), value: None });
            }
        }
        let last = match noted {
            Some(last) => Bytes::copy_from_slice(last),
            None => match snapshot.last_key_value(records) {
                Some(row) => row.key().map_err(failed)?.into(),
                None => Bytes::new(),
            },
        };
        if !left.is_empty() {
            tracing::info!(
                records = left.len(),
                "a crash interrupted the store's last write: removed its records, which are \
                 applied again from the log"
            );
        }
        if noted.is_none() || !left.is_empty() {
            generation.commit(left, None, Some((NAME, [&index[..], &last].concat())))?;
            generation.sync()?;
        }
        Ok(Self { last, removed: 0, buffered_removals: 0 })
    }

    /// Writes all pending rows.
    pub(super) fn write(
        &mut self,
        generation: &Generation,
        pending: &Pending,
        size: &StoredSize,
    ) -> Result<(), StorageFault> {
        let failed = |e| store_fault("cannot write to", generation.path(), &e);
        let mut writes = Vec::new();
        let records = generation.table(Table::Key);
        let removals = size.removed().saturating_sub(self.removed);
        let has_tables = is_worth_tables(generation, pending)
            || self.buffered_removals + removals >= TABLES_FROM;
        let ingesting = generation.merges.lock_ingestion();
        // Begun only if there are new records, since it creates a file.
        let mut tables = None;
        let (mut last, mut unsynced) = (self.last.clone(), 0);
        for (key, value) in pending.scan(Table::Key, &[], &[]) {
            match value {
                Some(value) if has_tables && key > self.last => {
                    last = key.clone();
                    let (files, tables) = match &mut tables {
                        Some(begun) => begun,
                        none => {
                            let files = NewFiles::of(files_folder(records));
                            none.insert((files, records.start_ingestion().map_err(failed)?))
                        }
                    };
                    unsynced += key.len() + value.len();
                    tables.write(UserKey::from(key), value).map_err(failed)?;
                    if unsynced >= PIECE_BYTES {
                        files.sync().map_err(|error| failed(error.into()))?;
                        unsynced = 0;
                    }
                }
                // It was written and removed since the last checkpoint.
                None if key > self.last => {}
                value => {
                    last = last.max(key.clone());
                    writes.push(Write { table: Table::Key, key, value });
                }
            }
        }
        if let Some((_, tables)) = tables {
            // This also flushes the write buffer.
            tables.finish().map_err(failed)?;
            self.buffered_removals = 0;
        }
        drop(ingesting);
        self.buffered_removals += removals;
        self.removed = size.removed();
        for table in Table::ALL.into_iter().filter(|table| *table != Table::Key) {
            let rows = pending.scan(table, &[], &[]);
            writes.extend(rows.map(|(key, value)| Write { table, key, value }));
        }
        let index = match pending.get(Table::Meta, meta::CONSISTENT_INDEX.as_bytes()) {
            Some(row) => applied(row.as_deref()),
            None => {
                let row = generation.table(Table::Meta).get(meta::CONSISTENT_INDEX);
                applied(row.map_err(|e| generation.read_fault(&e))?.as_deref())
            }
        };
        generation.commit(writes, Some(size), Some((NAME, [&index[..], &last].concat())))?;
        self.last = last;
        Ok(())
    }
}
