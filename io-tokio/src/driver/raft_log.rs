//! The event loop that writes the Raft log. One fsync covers all waiting batches (group commit). A
//! *cut* discards the start of the log, up to an entry that is durable in the store.

use std::sync::mpsc::{Sender, sync_channel};
use std::time::Duration;

use quorate_core::error::StorageFault;
use quorate_core::member::{ReplicaInput, StateInput};
use quorate_core::output::Persist;
use quorate_core::storage::SnapshotMetadata;
use tokio::sync::mpsc::UnboundedSender;

use super::event_loop::{LoopBody, Next};
use super::messages::{LogWork, ToReplica, ToState, ToStore};
use super::{Fatal, LoopContext, Queues};
use crate::disk::LogWrite;

pub(super) struct LogLoop {
    log: Box<dyn LogWrite>,
    replica: UnboundedSender<ToReplica>,
    state: Sender<ToState>,
    store: Sender<ToStore>,
    common: LoopContext,
    /// Batches for the next sync.
    group: Vec<Persist>,
}

impl LoopBody for LogLoop {
    type Message = Vec<LogWork>;

    fn timeout(&mut self) -> Option<Duration> {
        None
    }

    fn take(&mut self, messages: &mut Vec<Vec<LogWork>>) -> Next {
        match self.take_turn(messages.drain(..).flatten()) {
            Ok(true) => Next::Turn,
            Ok(false) => Next::End,
            Err(fault) => {
                self.common.report(Fatal::Halted(fault));
                Next::End
            }
        }
    }
}

impl LogLoop {
    pub(super) fn new(log: Box<dyn LogWrite>, queues: &Queues, common: &LoopContext) -> Self {
        Self {
            log,
            replica: queues.to_replica.clone(),
            state: queues.to_state.clone(),
            store: queues.to_store.clone(),
            common: common.clone(),
            group: Vec::new(),
        }
    }

    /// Returns false after [`LogWork::Stop`].
    fn take_turn(&mut self, works: impl Iterator<Item = LogWork>) -> Result<bool, StorageFault> {
        for work in works {
            match work {
                LogWork::Persist(batch) if batch.snapshot.is_none() => self.group.push(batch),
                // A snapshot and a cut keep their place in the order, so the batches before them
                // are written first.
                LogWork::Persist(batch) => {
                    self.flush()?;
                    self.install(batch)?;
                }
                LogWork::Cut(metadata) => {
                    self.flush()?;
                    self.log.cut(&metadata)?;
                }
                LogWork::Stop => {
                    self.flush()?;
                    return Ok(false);
                }
            }
        }
        self.flush()?;
        Ok(true)
    }

    /// Writes and syncs the group, then reports its last batch, which covers those before it.
    fn flush(&mut self) -> Result<(), StorageFault> {
        let Some(number) = self.group.last().map(|batch| batch.number) else { return Ok(()) };
        crate::test_points::pass("log-sync");
        // `Persisted` lets the replica acknowledge entries and grant votes, so it must follow the
        // sync.
        let cost = self.log.append(&self.group)?;
        self.group.clear();
        self.common.observer.log_appended(cost);
        self.replica.send(ToReplica::Inputs(vec![ReplicaInput::Persisted { number }])).ok();
        Ok(())
    }

    /// Installs a snapshot: first durably in the store, then the log restarts after the snapshot's
    /// index. `State` is told before `Replica`, which may commit new entries as soon as it knows.
    fn install(&mut self, batch: Persist) -> Result<(), StorageFault> {
        // In this order a crash leaves a store that is ahead of the log, which the next start
        // repairs. In the other order the log would drop entries that the store does not have yet.
        let snapshot = self.swap_store(batch.snapshot.clone().unwrap_or_default())?;
        self.group.push(batch);
        let input = StateInput::Installed { snapshot };
        let number = self.group.last().map_or(0, |batch| batch.number);
        self.log.append(&self.group)?;
        self.group.clear();
        self.state.send(ToState::Inputs(vec![input])).ok();
        self.replica.send(ToReplica::Inputs(vec![ReplicaInput::Persisted { number }])).ok();
        Ok(())
    }

    fn swap_store(
        &self,
        metadata: SnapshotMetadata,
    ) -> Result<std::sync::Arc<dyn quorate_core::storage::StateRead>, StorageFault> {
        let (answer, swapped) = sync_channel(1);
        self.store.send(ToStore::Install { metadata, answer }).ok();
        let gone = || StorageFault::new("the store's thread ended while installing a snapshot");
        swapped.recv().unwrap_or_else(|_| Err(gone()))
    }
}
