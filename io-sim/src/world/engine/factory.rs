//! The boundary between the simulator and the state machines that it tests.

use std::fmt::Debug;
use std::sync::Arc;

use quorate_core::error::StorageFault;
use quorate_core::history::ReadError;
use quorate_core::member::{
    Config, Replica, ReplicaInput, ReplicaOutput, State, StateInput, StateOutput,
};
use quorate_core::mvcc::{Chunks, Step, check_key_metadata};
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::Time;
use quorate_core::{Machine, View, txn};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::ConfState;

/// Opens the two state machines under test. All their inputs and reads pass through it, so it can
/// also note or change them.
pub trait Factory {
    /// Consensus over bytes.
    type Replica: Machine<Input = ReplicaInput, Output = ReplicaOutput>;
    /// The state machine that applies committed entries.
    type State: Machine<Input = StateInput, Output = StateOutput>;

    /// Opens the state on what the store holds.
    fn open_state(
        &self,
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<Self::State, StorageFault>;

    /// The position up to which a newly opened state is durable.
    fn snapshot_metadata(&self, state: &Self::State) -> SnapshotMetadata;

    /// Opens the replica on what the log holds.
    fn open_replica(
        &self,
        config: &Config,
        stored: SnapshotMetadata,
        log: LogContents,
        now: Time,
    ) -> Result<Self::Replica, StorageFault>;

    /// The members that raft counts.
    fn conf_state(&self, replica: &Self::Replica) -> ConfState;

    /// Panics if an invariant of the replica does not hold after a drain.
    fn check_replica(&self, _replica: &Self::Replica) {}

    /// Panics if an invariant of the state does not hold after a drain.
    fn check_state(&self, _state: &Self::State) {}

    /// Everything that the two state machines hold in memory. State machines that do not show it
    /// get no twins.
    fn memory<'a>(
        &self,
        _replica: &'a Self::Replica,
        _state: &'a Self::State,
    ) -> Option<[&'a dyn Debug; 2]> {
        None
    }

    /// Gives the replica an input.
    fn handle_replica(&self, replica: &mut Self::Replica, now: Time, input: ReplicaInput) {
        replica.handle(now, input);
    }

    /// Gives the state an input.
    fn handle_state(&self, state: &mut Self::State, now: Time, input: StateInput) {
        state.handle(now, input);
    }

    /// Takes the state's next output.
    fn poll_state(&self, state: &mut Self::State) -> Option<StateOutput> {
        state.poll_output()
    }

    /// Answers a range from a view.
    fn range(
        &self,
        view: &View,
        request: &pb::RangeRequest,
    ) -> Result<pb::RangeResponse, ReadError> {
        txn::check_range(request)?;
        if request.sort_target == 0 && txn::check_range_stream(request).is_ok() {
            return range_in_chunks(view, request);
        }
        let response = txn::read_range(view.kv(), request)?;
        Ok(pb::RangeResponse { header: Some(view.header(view.kv().revision())), ..response })
    }

    /// Answers a transaction that only reads from a view.
    fn read_txn(
        &self,
        view: &View,
        request: &pb::TxnRequest,
    ) -> Result<pb::TxnResponse, ReadError> {
        txn::check_txn(request, Config::default().txn_ops_max)?;
        let response = txn::read_txn(view.kv(), request)?;
        Ok(pb::TxnResponse { header: Some(view.header(view.kv().revision())), ..response })
    }
}

/// Opens the state machines that production runs.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Core;

impl Factory for Core {
    type Replica = Replica;
    type State = State;

    fn open_state(
        &self,
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<State, StorageFault> {
        // The stored key metadata must match the records at every start.
        let checked = check_key_metadata(&*snapshot);
        let state = State::open(config, snapshot, now)?;
        assert_eq!(checked, Ok(()), "key metadata of a store that opens");
        Ok(state)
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
        Replica::open(config, stored, log, now)
    }

    fn conf_state(&self, replica: &Replica) -> ConfState {
        replica.conf_state()
    }

    fn check_replica(&self, replica: &Replica) {
        replica.check_invariants();
    }

    fn check_state(&self, state: &State) {
        state.check_invariants();
    }

    fn memory<'a>(&self, replica: &'a Replica, state: &'a State) -> Option<[&'a dyn Debug; 2]> {
        Some([replica, state])
    }
}

/// Answers a range in chunks of different sizes, as production does if no order is asked for.
fn range_in_chunks(
    view: &View,
    request: &pb::RangeRequest,
) -> Result<pb::RangeResponse, ReadError> {
    let bytes_aim = 1 << (view.kv().revision().get() % 12);
    let mut chunks = Chunks::begin_encoded(view.kv(), request, bytes_aim)?;
    let mut kvs = Vec::new();
    loop {
        match chunks.step(view.kv())? {
            Step::Reading => {}
            Step::Chunk(chunk) => kvs.extend(chunk.decode()?.kvs),
            Step::Last(chunk) => {
                let last = chunk.decode()?;
                kvs.extend(last.kvs);
                let header = Some(view.header(view.kv().revision()));
                return Ok(pb::RangeResponse { header, kvs, ..last });
            }
        }
    }
}
