//! Implements the production server's storage traits with the simulated log and store of the
//! `world` module. Synced data survives a crash.
//!
//! A write completes as soon as an event loop makes it, so the pauses of that loop determine the
//! disk's speed. A crash may lose what is queued for a loop, or written and not synced.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::error::StorageFault;
use quorate_core::output::{Batch, Persist};
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_io_tokio::disk::snapshot::SnapshotError;
use quorate_io_tokio::disk::{AppendCost, Defragment, LogWrite, Size, SnapshotWrite, StateWrite};
use quorate_proto::peer::SnapshotChunk;
use quorate_proto::raftpb;

use crate::world::disk::{Log, Store};
use crate::world::rng::Rng;

/// Approximate size of a row.
const ROW_BYTES: u64 = 64;

/// A member's disk. Clones are the same disk.
#[derive(Clone, Default)]
pub(super) struct Disk(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    log: Log,
    store: Store,
}

impl Disk {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Loses power: a prefix of the unsynced data survives.
    pub(super) fn lose_power(&self, rng: &mut Rng) {
        let mut inner = self.lock();
        let installed = inner.log.crash(rng);
        inner.store.crash(rng, installed);
    }

    /// Reads the log at a start. `stored` describes the last entry that the store contains.
    pub(super) fn load(&self, stored: &SnapshotMetadata) -> Result<LogContents, StorageFault> {
        self.lock().log.load(stored).map_err(StorageFault::new)
    }
}

impl LogWrite for Disk {
    fn append(&mut self, batches: &[Persist]) -> Result<AppendCost, StorageFault> {
        let mut inner = self.lock();
        for batch in batches {
            inner.log.write(batch.clone(), None);
        }
        if inner.log.begin() {
            inner.log.complete();
        }
        Ok(AppendCost::default())
    }

    fn cut(&mut self, metadata: &SnapshotMetadata) -> Result<(), StorageFault> {
        self.lock().log.cut(metadata.clone());
        Ok(())
    }
}

impl StateWrite for Disk {
    fn write(&mut self, batch: Batch) -> Result<bool, StorageFault> {
        let mut inner = self.lock();
        inner.store.push(batch);
        inner.store.begin();
        Ok(inner.store.complete().is_some())
    }

    fn sync(&mut self) -> Result<(), StorageFault> {
        let mut inner = self.lock();
        if inner.store.begin_sync() {
            inner.store.complete_sync();
        }
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn StateRead> {
        Arc::new(self.lock().store.snapshot())
    }

    fn install(&mut self, metadata: &SnapshotMetadata) -> Result<Arc<dyn StateRead>, StorageFault> {
        Err(StorageFault::new(format!("snapshots are not supported here: {}", metadata.index)))
    }

    fn defragment(&mut self) -> Defragment {
        Box::new(|_| Ok(()))
    }

    fn release(&mut self) -> Result<(), StorageFault> {
        Ok(())
    }

    fn damage(&self) -> Option<StorageFault> {
        None
    }

    fn size(&self) -> Size {
        let bytes = self.lock().store.snapshot().rows() as u64 * ROW_BYTES;
        Size { allocated: bytes, in_use: bytes, ..Size::default() }
    }
}

impl SnapshotWrite for Disk {
    fn receive(
        &self,
        _: &mut dyn Iterator<Item = SnapshotChunk>,
    ) -> Result<raftpb::Message, SnapshotError> {
        Err(SnapshotError::CutOff)
    }
}
