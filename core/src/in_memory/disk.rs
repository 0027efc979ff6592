//! A log and a store in memory.

use alloc::sync::Arc;
use core::ops::ControlFlow;

use crate::error::StorageFault;
use crate::output::Persist;
use crate::storage::{LogContents, Rows, SnapshotMetadata, StateRead, Table};

/// All that survives a crash. Writes are durable at once.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Disk {
    /// The log.
    pub log: LogContents,
    /// The store. A clone is a snapshot, because shared rows are copied before a write.
    pub store: Arc<Rows>,
}

impl Disk {
    /// Writes a batch to the log. [Install](Self::install) its snapshot first, if it names one.
    pub fn persist(&mut self, batch: Persist) {
        let log = &mut self.log;
        if let Some(metadata) = batch.snapshot {
            log.metadata = metadata;
            log.entries.clear();
        }
        if let Some(first) = batch.entries.first() {
            log.entries.truncate(log.entries.partition_point(|old| old.index < first.index));
        }
        log.entries.extend(batch.entries);
        log.hard_state = batch.hard_state.unwrap_or(log.hard_state);
    }

    /// Compacts the log: drops the entries up to and including the index of `metadata`.
    pub fn cut(&mut self, metadata: SnapshotMetadata) {
        self.log.entries.retain(|entry| entry.index > metadata.index);
        self.log.metadata = metadata;
    }

    /// Replaces the store's rows by those of a snapshot.
    pub fn install(&mut self, snapshot: &dyn StateRead) -> Result<(), StorageFault> {
        let mut rows = Rows::default();
        for table in Table::ALL {
            snapshot.scan(table, b"", b"", &mut |key, value| {
                rows.0.insert((table, key.to_vec().into()), value.clone());
                ControlFlow::Continue(())
            })?;
        }
        self.store = Arc::new(rows);
        Ok(())
    }
}
