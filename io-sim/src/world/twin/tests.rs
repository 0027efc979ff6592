use std::fmt::Debug;
use std::sync::Arc;

use prost::Message as _;
use quorate_core::Machine;
use quorate_core::error::StorageFault;
use quorate_core::member::{Config, Replica, State, StateInput, StateOutput, ToReplica};
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::{Time, Wake};
use quorate_proto::etcdserverpb::InternalRaftRequest;
use quorate_proto::raftpb::ConfState;

use super::BOOTS_LATER;
use crate::world::factory::Factory;
use crate::world::{Plan, Schedule, Shape, Wanted};

/// A mistake that no oracle of these tests knows.
#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    Nothing,
    KeepsClosedStreams,
    ForgetsToEndLeases,
    LosesVoteAtStart,
}

struct Faulty {
    state: State,
    ends_leases: bool,
}

impl Machine for Faulty {
    type Input = StateInput;
    type Output = StateOutput;

    fn handle(&mut self, now: Time, input: StateInput) {
        self.state.handle(now, input);
    }

    fn handle_timeout(&mut self, now: Time) {
        self.state.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<StateOutput> {
        let is_revoke = |output: &StateOutput| {
            let StateOutput::ToReplica(ToReplica::Propose { data, .. }) = output else {
                return false;
            };
            InternalRaftRequest::decode(data.clone()).is_ok_and(|it| it.lease_revoke.is_some())
        };
        std::iter::from_fn(|| self.state.poll_output())
            .find(|it| self.ends_leases || !is_revoke(it))
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.state.poll_timeout()
    }
}

impl Factory for Mistake {
    type Replica = Replica;
    type State = Faulty;

    fn open_state(
        &self,
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<Faulty, StorageFault> {
        let ends_leases = *self != Self::ForgetsToEndLeases || config.boot >= BOOTS_LATER;
        Ok(Faulty { state: State::open(config, snapshot, now)?, ends_leases })
    }

    fn snapshot_metadata(&self, state: &Faulty) -> SnapshotMetadata {
        state.state.snapshot_metadata()
    }

    fn open_replica(
        &self,
        config: &Config,
        stored: SnapshotMetadata,
        mut log: LogContents,
        now: Time,
    ) -> Result<Replica, StorageFault> {
        if *self == Self::LosesVoteAtStart {
            log.hard_state.vote = 0;
        }
        Replica::open(config, stored, log, now)
    }

    fn conf_state(&self, replica: &Replica) -> ConfState {
        replica.conf_state()
    }

    fn handle_state(&self, state: &mut Faulty, now: Time, input: StateInput) {
        if *self != Self::KeepsClosedStreams || !matches!(input, StateInput::StreamClosed { .. }) {
            state.handle(now, input);
        }
    }

    fn memory<'a>(&self, replica: &'a Replica, state: &'a Faulty) -> Option<[&'a dyn Debug; 2]> {
        Some([replica, &state.state])
    }
}

/// The first objection of a twin in a few short runs.
fn objection(mistake: Mistake) -> Option<String> {
    let shape = Shape { seconds: 4, rate: 10, lease_ttl: 2, ..Shape::R3 };
    let mut twins = 0;
    for seed in 0..8 {
        let schedule = Schedule::new(Plan::draw(seed, shape), Vec::new());
        let report = schedule.run(mistake, (), Wanted::default());
        twins += report.fired.get("twin").copied().unwrap_or(0);
        if let Some(violation) = report.violation.filter(|it| it.oracle == "twin") {
            return Some(violation.what);
        }
    }
    assert!(twins >= 8, "only {twins} twins were opened");
    None
}

#[test]
fn a_sound_member_equals_its_twin() {
    assert_eq!(objection(Mistake::Nothing), None);
}

#[test]
fn a_member_that_keeps_something_differs() {
    let what = objection(Mistake::KeepsClosedStreams).unwrap();
    assert!(what.contains("differ in view.facts.streams"), "{what}");
}

#[test]
fn a_member_that_has_forgotten_its_work_differs() {
    let what = objection(Mistake::ForgetsToEndLeases).unwrap();
    assert!(what.contains("only the twin proposes lease_revoke.id"), "{what}");
}

#[test]
fn a_twin_that_has_lost_a_fact_differs() {
    let what = objection(Mistake::LosesVoteAtStart).unwrap();
    assert!(what.contains("vote: ") && what.ends_with("but 0 after a restart"), "{what}");
}
