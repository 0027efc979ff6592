//! The items of release 0.1.0 that name the core's released types, on top of the current ones.
#![allow(deprecated, missing_docs)]

use std::marker::PhantomData;
use std::sync::Arc;

use quorate_core::backup::{Change, Leadership};
use quorate_core::error::StorageFault;
use quorate_core::history::ReadError;
use quorate_core::mvcc::check_key_metadata;
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::Time;
use quorate_core::{ApplyRules, Config, Replica, State, StateInput, View};
use quorate_io_sim::world::factory::{Core, Factory};
use quorate_io_sim::world::observe::{Observation, Observer};
use quorate_io_sim::world::recording::{Listener, Opening, ReplayObserver, Start};
use quorate_io_sim::world::{Build, Plan};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::ConfState;

use crate::model::auth::Auth;
use crate::mutation::Probes;
use crate::oracle::Oracles;
use crate::recorded::Checker;
use crate::scenario::{CoreMembers, Scenario};

#[deprecated(note = "implement `scenario::Scenario`")]
pub trait Subject {
    type Build: Build;
    type Judges: Observer;

    fn build() -> Self::Build;

    fn judges(plan: &Plan) -> Self::Judges;

    fn fit(plan: Plan) -> Plan;
}

impl<S: Subject> Scenario for S {
    type Factory = S::Build;
    type Oracles = S::Judges;

    fn factory() -> S::Build {
        S::build()
    }

    fn oracles(plan: &Plan) -> S::Judges {
        S::judges(plan)
    }

    fn restrict(plan: Plan) -> Plan {
        S::fit(plan)
    }
}

#[deprecated(note = "use `scenario::CoreMembers`")]
pub struct Members;

impl Build for Members {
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

    fn handle_showing(
        &self,
        state: &mut State,
        (now, time_ms): (Time, u64),
        input: StateInput,
        changes: &mut Vec<Change>,
    ) {
        state.handle_showing(now, input, time_ms, changes);
    }

    fn leadership(&self, state: &State) -> Option<Leadership> {
        state.leadership()
    }

    fn stand_first(&self, replica: &mut Replica) {
        replica.stand_first();
    }

    fn conf_state(&self, replica: &Replica) -> ConfState {
        replica.conf_state()
    }

    fn range(
        &self,
        view: &View,
        request: &pb::RangeRequest,
    ) -> Result<pb::RangeResponse, ReadError> {
        Factory::range(&Core::default(), view, request)
    }

    fn read_txn(
        &self,
        view: &View,
        request: &pb::TxnRequest,
    ) -> Result<pb::TxnResponse, ReadError> {
        Factory::read_txn(&Core::default(), view, request)
    }
}

impl Subject for Members {
    type Build = Self;
    type Judges = Oracles;

    fn build() -> Self {
        Self
    }

    fn judges(plan: &Plan) -> Oracles {
        CoreMembers::oracles(plan)
    }

    fn fit(plan: Plan) -> Plan {
        plan
    }
}

#[deprecated(note = "use `WithProbes`")]
pub struct Probed<S>(PhantomData<S>);

impl<S: Subject> Subject for Probed<S> {
    type Build = S::Build;
    type Judges = (Probes, S::Judges);

    fn build() -> Self::Build {
        S::build()
    }

    fn judges(plan: &Plan) -> Self::Judges {
        (Probes::of(plan), S::judges(plan))
    }

    fn fit(plan: Plan) -> Plan {
        S::fit(plan)
    }
}

impl Listener for Checker {
    fn begin(&mut self, start: &Start<'_>) {
        let mut opening = Opening::new(start.config.into(), start.store);
        opening.now = start.now;
        opening.unix_ms = start.unix_ms;
        opening.is_exact = start.is_exact;
        self.open(&opening);
    }

    fn is_listening(&self) -> bool {
        self.is_observing()
    }

    fn observe(&mut self, at: Time, seen: Observation) {
        self.push(at, seen);
    }
}

impl Auth {
    #[doc(hidden)]
    #[deprecated(note = "it returns the released `ApplyRules`")]
    pub fn rules(&self) -> ApplyRules {
        self.apply_rules().into()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_core::error::StorageFault;
    use quorate_core::member::{Config, Replica, State};
    use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
    use quorate_core::time::Time;
    use quorate_io_sim::world::factory::Factory;
    use quorate_io_sim::world::plan::Setup;
    use quorate_io_sim::world::{Schedule, Wanted};
    use quorate_proto::raftpb::ConfState;

    use super::*;
    use crate::failure::check_schedule;
    use crate::scenario::shape;

    /// The current members, which hide their memory as released ones do. A run gives them no rest.
    struct Opaque;

    impl Factory for Opaque {
        type Replica = Replica;
        type State = State;

        fn open_state(
            &self,
            config: &Config,
            store: Arc<dyn StateRead>,
            now: Time,
        ) -> Result<State, StorageFault> {
            State::open(config, store, now)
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
    }

    #[test]
    fn released_members_run_like_the_current_ones() {
        let backup = Setup::Backup { retention: 7_200, segment_bytes: 8 << 10 };
        let setup = vec![backup, Setup::StandsFirst { node: 1 }];
        let schedule = Schedule::new(Plan::calm(1, shape(3, 1)), setup);
        let (released, failure) = check_schedule::<Members>(&schedule, true, 0);
        assert!(failure.is_none(), "{failure:?}");
        let oracles = CoreMembers::oracles(&schedule.plan);
        let current = schedule.run(Opaque, oracles, Wanted::default());
        assert_eq!((released.events, released.answered), (current.events, current.answered));
    }
}
