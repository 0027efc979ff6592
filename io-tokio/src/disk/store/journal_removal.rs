//! Makes fjall, the storage engine, remove its full journals (write-ahead logs).
//!
//! fjall removes a journal when each table has a file that is as new as the table's last write in
//! that journal. If this write was a removal, a merge drops it together with the row. A table that
//! is seldom written, like that of leases, then keeps this journal and all later ones for ever.
//!
//! See fjall 3.1.14 `src/journal/manager.rs`

use fjall::AbstractTree as _;
use quorate_core::error::StorageFault;

use super::{Generation, store_fault};

/// The key whose row is rewritten unchanged, or removed if absent, to make fjall flush a new file
/// for a table. Hardly any table has this key.
const KEY: &[u8] = &[0];

/// The progress of removing a generation's full journals.
#[derive(Default)]
pub(super) struct JournalRemoval {
    /// Whether all write buffers were flushed since there is a full journal.
    has_flushed: bool,
}

impl JournalRemoval {
    /// Takes the next step if there is a full journal: flushes all write buffers, and if that was
    /// not enough, writes to each table first. Only the store's writer may call it.
    pub(super) fn advance(&mut self, generation: &Generation) -> Result<(), StorageFault> {
        if generation.database.journal_count() <= 1 {
            self.has_flushed = false;
            return Ok(());
        }
        if generation.keyspaces().any(|table| table.tree.sealed_memtable_count() > 0) {
            return Ok(());
        }
        let failed = |e| store_fault("cannot write to", generation.path(), &e);
        for table in generation.keyspaces() {
            if self.has_flushed && table.tree.active_memtable().is_empty() {
                let written = match table.get(KEY).map_err(|e| generation.read_fault(&e))? {
                    Some(value) => table.insert(KEY, value),
                    None => table.remove(KEY),
                };
                written.map_err(failed)?;
            }
            table.rotate_memtable().map_err(failed)?;
        }
        self.has_flushed = true;
        Ok(())
    }
}
