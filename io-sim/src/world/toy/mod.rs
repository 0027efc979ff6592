//! Minimal state machines for tests of the simulator: the first member always leads, and the state
//! supports only puts and watches.

mod replica;
mod state;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::error::StorageFault;
use quorate_core::member::Config;
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::Time;
use quorate_proto::raftpb::ConfState;

use crate::world::factory::Factory;
use replica::Replica;
use state::State;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::released::{Toy, ToyReplica, ToyState};

/// A bug to build in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// No bug.
    Nothing,
    /// Digests contain the member's ID.
    OwnDigest,
    /// The state panics at entry 100.
    Panic,
    /// Request IDs depend on the number of earlier runs.
    Runs(u64),
    /// Entries are acknowledged before they are durable.
    EarlyAck,
}

static RUNS: AtomicU64 = AtomicU64::new(0);

impl Planted {
    /// State machines that behave differently in each run.
    pub fn another_each_run() -> Self {
        Self::Runs(RUNS.fetch_add(1, Ordering::Relaxed))
    }
}

/// Opens the toy's state machines.
pub(crate) struct ToyFactory(pub(crate) Planted);

impl Factory for ToyFactory {
    type Replica = Replica;
    type State = State;

    fn open_state(
        &self,
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        _: Time,
    ) -> Result<State, StorageFault> {
        State::open(config, snapshot, self.0)
    }

    fn snapshot_metadata(&self, state: &State) -> SnapshotMetadata {
        state.snapshot_metadata()
    }

    fn open_replica(
        &self,
        config: &Config,
        stored: SnapshotMetadata,
        log: LogContents,
        now: Time,
    ) -> Result<Replica, StorageFault> {
        Replica::open(config, stored, log, now, self.0)
    }

    fn conf_state(&self, replica: &Replica) -> ConfState {
        replica.conf_state()
    }
}
