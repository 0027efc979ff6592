//! Makes a read of the store fail while the core's `State` is handling an input or a timeout, or is
//! producing an output. Such a call of the state is a "step".
//!
//! ```text
//!   damage --> the store's next snapshots are wrapped --> some reads succeed --> one fails
//! ```
//!
//! Only reads of the state itself count. Oracles and clients read the same snapshots between its
//! steps.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::member::StateInput;
use quorate_core::storage::{StateRead, Table};

use super::losses::DAMAGE;

/// The fault of one member, which its snapshots share.
pub(crate) struct ReadFault {
    is_in_step: AtomicBool,
    /// Reads up to and including the one that fails.
    reads_left: AtomicU64,
}

struct FaultySnapshot {
    rows: Arc<dyn StateRead>,
    fault: Arc<ReadFault>,
}

impl ReadFault {
    /// A fault that lets `reads` reads succeed, and fails the next one.
    pub(crate) fn after(reads: u64) -> Arc<Self> {
        Arc::new(Self { is_in_step: AtomicBool::new(false), reads_left: AtomicU64::new(reads + 1) })
    }

    pub(crate) fn has_struck(&self) -> bool {
        self.reads_left.load(Relaxed) == 0
    }

    /// If `input` brings a new snapshot of the store, wraps it so that its reads may fail.
    pub(crate) fn wrap(self: &Arc<Self>, input: &mut StateInput) {
        if let StateInput::Stored { snapshot, .. } = input {
            let rows = Arc::clone(snapshot);
            let fault = Arc::clone(self);
            *snapshot = Arc::new(FaultySnapshot { rows, fault });
        }
    }

    /// Runs a step, whose reads count towards the fault.
    pub(crate) fn during<T>(&self, step: impl FnOnce() -> T) -> T {
        self.is_in_step.store(true, Relaxed);
        let result = step();
        self.is_in_step.store(false, Relaxed);
        result
    }

    fn count_read(&self) -> Result<(), StorageFault> {
        let is_counted = self.is_in_step.load(Relaxed) && !self.has_struck();
        if is_counted && self.reads_left.fetch_sub(1, Relaxed) == 1 {
            return Err(StorageFault::damage(DAMAGE));
        }
        Ok(())
    }
}

impl StateRead for FaultySnapshot {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        self.fault.count_read()?;
        self.rows.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        self.fault.count_read()?;
        self.rows.scan(table, from, until, visit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::table::Content;

    #[test]
    fn one_read_fails_and_only_reads_in_a_step_count() {
        let fault = ReadFault::after(1);
        let store = FaultySnapshot { rows: Arc::new(Content::default()), fault: fault.clone() };
        let fails = || store.get(Table::Key, b"k").is_err();
        let reads = [(); 3].map(|()| [fails(), fault.during(fails)]);
        assert_eq!(reads, [[false, false], [false, true], [false, false]]);
    }
}
