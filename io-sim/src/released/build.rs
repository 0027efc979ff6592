//! A user's state machines of the released interface, in the simulator.

use std::sync::Arc;

use quorate_core::backup::{Change, Leadership};
use quorate_core::error::StorageFault;
use quorate_core::history::ReadError;
use quorate_core::released::{AsReplica, AsState};
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::{Time, Wake};
use quorate_core::{
    Config, Machine, ReplicaInput, ReplicaOutput, StateInput, StateOutput, View, member,
};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::ConfState;

use crate::world::factory::Factory;

#[deprecated(note = "implement `world::factory::Factory`")]
pub trait Build {
    type Replica: Machine<Input = ReplicaInput, Output = ReplicaOutput>;
    type State: Machine<Input = StateInput, Output = StateOutput>;

    fn open_state(
        &self,
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<Self::State, StorageFault>;

    fn snapshot_metadata(&self, state: &Self::State) -> SnapshotMetadata;

    fn open_replica(
        &self,
        config: &Config,
        stored: SnapshotMetadata,
        log: LogContents,
        now: Time,
    ) -> Result<Self::Replica, StorageFault>;

    fn handle_showing(
        &self,
        state: &mut Self::State,
        (now, _time_ms): (Time, u64),
        input: StateInput,
        _changes: &mut Vec<Change>,
    ) {
        state.handle(now, input);
    }

    fn leads_timeline(&self, state: &Self::State) -> Option<u64> {
        self.leadership(state).map(|it| it.timeline)
    }

    fn leadership(&self, _state: &Self::State) -> Option<Leadership> {
        None
    }

    fn stand_first(&self, _replica: &mut Self::Replica) {}

    fn conf_state(&self, replica: &Self::Replica) -> ConfState;

    fn range(
        &self,
        view: &View,
        request: &pb::RangeRequest,
    ) -> Result<pb::RangeResponse, ReadError>;

    fn read_txn(&self, view: &View, request: &pb::TxnRequest)
    -> Result<pb::TxnResponse, ReadError>;
}

/// A released state, and the news for its backup.
pub struct BuiltState<M> {
    state: AsState<M>,
    has_backup: bool,
    changes: Vec<Change>,
    leads: Option<Leadership>,
}

impl<M: Machine<Input = StateInput, Output = StateOutput>> Machine for BuiltState<M> {
    type Input = member::StateInput;
    type Output = member::StateOutput;

    fn handle(&mut self, now: Time, input: Self::Input) {
        self.state.handle(now, input);
    }

    fn handle_timeout(&mut self, now: Time) {
        self.state.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        self.state.poll_output()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.state.poll_timeout()
    }
}

impl<B: Build> Factory for B {
    type Replica = AsReplica<B::Replica>;
    type State = BuiltState<B::State>;

    fn open_state(
        &self,
        config: &member::Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<Self::State, StorageFault> {
        let state = AsState::new(Build::open_state(self, &config.into(), snapshot, now)?);
        Ok(BuiltState { state, has_backup: config.has_backup, changes: Vec::new(), leads: None })
    }

    fn snapshot_metadata(&self, built: &Self::State) -> SnapshotMetadata {
        Build::snapshot_metadata(self, &built.state.machine)
    }

    fn open_replica(
        &self,
        config: &member::Config,
        stored: SnapshotMetadata,
        log: LogContents,
        now: Time,
    ) -> Result<Self::Replica, StorageFault> {
        let mut replica = Build::open_replica(self, &config.into(), stored, log, now)?;
        if config.stands_first {
            self.stand_first(&mut replica);
        }
        Ok(AsReplica::new(replica))
    }

    fn conf_state(&self, replica: &Self::Replica) -> ConfState {
        Build::conf_state(self, &replica.machine)
    }

    fn handle_state(&self, built: &mut Self::State, now: Time, input: member::StateInput) {
        if !built.has_backup {
            built.handle(now, input);
        } else if let Ok(input) = input.try_into() {
            self.handle_showing(&mut built.state.machine, (now, 0), input, &mut built.changes);
        }
    }

    fn poll_state(&self, built: &mut Self::State) -> Option<member::StateOutput> {
        built.poll_output().or_else(|| {
            let leads = self.leadership(&built.state.machine).filter(|_| built.has_backup);
            let changes = std::mem::take(&mut built.changes);
            let is_news = std::mem::replace(&mut built.leads, leads) != leads;
            (is_news || !changes.is_empty())
                .then_some(member::StateOutput::Backup { changes, leads })
        })
    }

    fn range(
        &self,
        view: &View,
        request: &pb::RangeRequest,
    ) -> Result<pb::RangeResponse, ReadError> {
        Build::range(self, view, request)
    }

    fn read_txn(
        &self,
        view: &View,
        request: &pb::TxnRequest,
    ) -> Result<pb::TxnResponse, ReadError> {
        Build::read_txn(self, view, request)
    }
}
