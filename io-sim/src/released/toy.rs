//! The toy behind the released interface.

use std::iter::from_fn;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use quorate_core::error::{Refusal, StorageFault};
use quorate_core::history::ReadError;
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::{Time, Wake};
use quorate_core::{Config, Machine, ReplicaInput, ReplicaOutput, StateInput, StateOutput, View};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::ConfState;

use super::Build;
use crate::world::factory::Factory;
use crate::world::toy::{Planted, ToyFactory};

macro_rules! released_machine {
    ($name:ident: $current:ident, $input:ty, $output:ty) => {
        #[deprecated(note = "use `world::factory::Core`")]
        pub struct $name(<ToyFactory as Factory>::$current);

        impl Machine for $name {
            type Input = $input;
            type Output = $output;

            fn handle(&mut self, now: Time, input: $input) {
                self.0.handle(now, input.into());
            }

            fn handle_timeout(&mut self, now: Time) {
                self.0.handle_timeout(now);
            }

            fn poll_output(&mut self) -> Option<$output> {
                from_fn(|| self.0.poll_output()).find_map(|output| output.try_into().ok())
            }

            fn poll_timeout(&self) -> Option<Wake> {
                self.0.poll_timeout()
            }
        }
    };
}

released_machine!(ToyReplica: Replica, ReplicaInput, ReplicaOutput);
released_machine!(ToyState: State, StateInput, StateOutput);

// The released toy had no snapshot, and this one gets only empty ones.
impl UnwindSafe for ToyReplica {}
impl RefUnwindSafe for ToyReplica {}

#[deprecated(note = "use `world::factory::Core`")]
pub struct Toy(pub Planted);

impl Build for Toy {
    type Replica = ToyReplica;
    type State = ToyState;

    fn open_state(
        &self,
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<ToyState, StorageFault> {
        ToyFactory(self.0).open_state(&config.into(), snapshot, now).map(ToyState)
    }

    fn snapshot_metadata(&self, state: &ToyState) -> SnapshotMetadata {
        ToyFactory(self.0).snapshot_metadata(&state.0)
    }

    fn open_replica(
        &self,
        config: &Config,
        stored: SnapshotMetadata,
        log: LogContents,
        now: Time,
    ) -> Result<ToyReplica, StorageFault> {
        ToyFactory(self.0).open_replica(&config.into(), stored, log, now).map(ToyReplica)
    }

    fn conf_state(&self, replica: &ToyReplica) -> ConfState {
        ToyFactory(self.0).conf_state(&replica.0)
    }

    fn range(&self, _: &View, _: &pb::RangeRequest) -> Result<pb::RangeResponse, ReadError> {
        Err(ReadError::Refused(Refusal::NotCapable))
    }

    fn read_txn(&self, _: &View, _: &pb::TxnRequest) -> Result<pb::TxnResponse, ReadError> {
        Err(ReadError::Refused(Refusal::NotCapable))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::{Plan, Shape, Wanted, run};

    #[test]
    fn released_toy_runs_like_the_current_one() {
        let plan = Plan::calm(1, Shape { seconds: 2, ..Shape::R3 });
        let released = run(plan.clone(), Toy(Planted::Nothing), (), Wanted::default());
        let current = run(plan, ToyFactory(Planted::Nothing), (), Wanted::default());
        assert_eq!((released.violation, released.recording), (None, current.recording));
    }
}
