//! Type erasure for factories and observers, so that the simulator (`World`) is compiled only once.
//! A factory opens a member's state machines; an observer checks what happens in a run.
//!
//! The world is generic, and the compiler would build its whole code again for each pair of factory
//! and observer, in each crate that runs one. Behind these wrappers it depends only on the types of
//! the two state machines. For those of `core` it is compiled in this crate: other crates link to
//! an instance of a generic function if that function is `#[inline(never)]`.

use std::fmt::Debug;
use std::sync::Arc;

use quorate_core::error::StorageFault;
use quorate_core::history::ReadError;
use quorate_core::member::{
    Config, Replica, ReplicaInput, ReplicaOutput, State, StateInput, StateOutput,
};
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::Time;
use quorate_core::{Machine, View};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::ConfState;

use super::factory::Factory;
use crate::world::bucket::BucketObservation;
use crate::world::observe::{Observation, Observer, Violation};
use crate::world::shell_observation::ShellObservation;

/// Any factory of the state machines `R` and `S`.
pub(crate) struct AnyFactory<'f, R, S>(Box<dyn Factory<Replica = R, State = S> + 'f>);

/// Any factory of the state machines that production runs.
pub(crate) type CoreFactory = AnyFactory<'static, Replica, State>;

impl<'f, R, S> AnyFactory<'f, R, S> {
    pub(crate) fn new(factory: impl Factory<Replica = R, State = S> + 'f) -> Self {
        Self(Box::new(factory))
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default would replace the factory's own method")]
impl<R, S> Factory for AnyFactory<'_, R, S>
where
    R: Machine<Input = ReplicaInput, Output = ReplicaOutput>,
    S: Machine<Input = StateInput, Output = StateOutput>,
{
    type Replica = R;
    type State = S;

    fn open_state(
        &self,
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<S, StorageFault> {
        self.0.open_state(config, snapshot, now)
    }

    fn snapshot_metadata(&self, state: &S) -> SnapshotMetadata {
        self.0.snapshot_metadata(state)
    }

    fn open_replica(
        &self,
        config: &Config,
        stored: SnapshotMetadata,
        log: LogContents,
        now: Time,
    ) -> Result<R, StorageFault> {
        self.0.open_replica(config, stored, log, now)
    }

    fn conf_state(&self, replica: &R) -> ConfState {
        self.0.conf_state(replica)
    }

    fn check_replica(&self, replica: &R) {
        self.0.check_replica(replica);
    }

    fn check_state(&self, state: &S) {
        self.0.check_state(state);
    }

    fn memory<'a>(&self, replica: &'a R, state: &'a S) -> Option<[&'a dyn Debug; 2]> {
        self.0.memory(replica, state)
    }

    fn handle_replica(&self, replica: &mut R, now: Time, input: ReplicaInput) {
        self.0.handle_replica(replica, now, input);
    }

    fn handle_state(&self, state: &mut S, now: Time, input: StateInput) {
        self.0.handle_state(state, now, input);
    }

    fn poll_state(&self, state: &mut S) -> Option<StateOutput> {
        self.0.poll_state(state)
    }

    fn range(
        &self,
        view: &View,
        request: &pb::RangeRequest,
    ) -> Result<pb::RangeResponse, ReadError> {
        self.0.range(view, request)
    }

    fn read_txn(
        &self,
        view: &View,
        request: &pb::TxnRequest,
    ) -> Result<pb::TxnResponse, ReadError> {
        self.0.read_txn(view, request)
    }
}

/// Any observer.
pub(crate) struct AnyObserver<'o>(pub(crate) &'o mut dyn Observer);

#[warn(clippy::missing_trait_methods, reason = "a default would hide events from the observer")]
impl Observer for AnyObserver<'_> {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        self.0.observe(at, seen)
    }

    fn observe_bucket(&mut self, at: Time, seen: &BucketObservation) -> Result<(), Violation> {
        self.0.observe_bucket(at, seen)
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        self.0.observe_shell(at, seen)
    }

    fn review(&mut self) -> Option<(Time, Violation)> {
        self.0.review()
    }
}
