use std::fmt::Debug;
use std::sync::Arc;

use prost::Message as _;
use quorate_core::Machine;
use quorate_core::error::StorageFault;
use quorate_core::member::{
    Config, Replica, ReplicaInput, ReplicaOutput, State, StateInput, StateOutput, ToReplica,
};
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::{Time, Wake};
use quorate_proto::etcdserverpb::InternalRaftRequest;
use quorate_proto::raftpb::{ConfState, MessageType};

use super::BOOTS_LATER;
use crate::world::driver::World;
use crate::world::factory::Factory;
use crate::world::plan::Setup;
use crate::world::{Plan, Schedule, Shape, Wanted};

/// A mistake that no oracle of these tests knows.
#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    Nothing,
    KeepsClosedStreams,
    ForgetsToEndLeases,
    LosesVoteAtStart,
    KeepsFullDisk,
    IgnoresRefusedConnections,
    IgnoresPriorities,
    StopsBatching,
}

/// A replica that gets its mistake from a run, so a twin lacks it. No field shows the mistake.
struct FaultyReplica {
    replica: Replica,
    mistake: Mistake,
}

impl Machine for FaultyReplica {
    type Input = ReplicaInput;
    type Output = ReplicaOutput;

    fn handle(&mut self, now: Time, mut input: ReplicaInput) {
        match (self.mistake, &mut input) {
            (Mistake::IgnoresRefusedConnections, ReplicaInput::ConnectionRefused { .. }) => return,
            (_, ReplicaInput::Peer { message, .. }) => match (self.mistake, message.r#type()) {
                (Mistake::IgnoresPriorities, MessageType::MsgHeartbeatResp) => message.priority = 0,
                (Mistake::StopsBatching, MessageType::MsgAppResp) => message.context.clear(),
                _ => {}
            },
            _ => {}
        }
        self.replica.handle(now, input);
    }

    fn handle_timeout(&mut self, now: Time) {
        self.replica.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<ReplicaOutput> {
        self.replica.poll_output()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.replica.poll_timeout()
    }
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
    type Replica = FaultyReplica;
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
    ) -> Result<FaultyReplica, StorageFault> {
        if *self == Self::LosesVoteAtStart {
            log.hard_state.vote = 0;
        }
        let replica = Replica::open(config, stored, log, now)?;
        Ok(FaultyReplica { replica, mistake: Self::Nothing })
    }

    fn conf_state(&self, faulty: &FaultyReplica) -> ConfState {
        faulty.replica.conf_state()
    }

    fn handle_replica(&self, faulty: &mut FaultyReplica, now: Time, input: ReplicaInput) {
        faulty.mistake = *self;
        faulty.replica.handle(now, input);
        if *self == Self::KeepsFullDisk {
            faulty.handle(now, ReplicaInput::FromState(ToReplica::Paused { is_paused: true }));
        }
    }

    fn handle_state(&self, state: &mut Faulty, now: Time, input: StateInput) {
        if *self != Self::KeepsClosedStreams || !matches!(input, StateInput::StreamClosed { .. }) {
            state.handle(now, input);
        }
    }

    fn memory<'a>(
        &self,
        replica: &'a FaultyReplica,
        state: &'a Faulty,
    ) -> Option<[&'a dyn Debug; 2]> {
        Some([&replica.replica, &state.state])
    }
}

/// The first objection of a twin in a few short runs.
fn objection(mistake: Mistake) -> Option<String> {
    let shape = Shape { seconds: 4, rate: 10, lease_ttl: 2, ..Shape::R3 };
    let mut twins = 0;
    let seeds = if mistake == Mistake::Nothing { 8 } else { 32 };
    for seed in 0..seeds {
        let schedule = Schedule::new(Plan::draw(seed, shape), vec![Setup::Shipped {}]);
        let mut world = World::of(schedule, mistake, (), Wanted::default());
        // The check of a cluster at rest would find some of the mistakes first.
        world.rest.is_over = true;
        let violation = world.run_caught(u64::MAX).err();
        twins += world.fired.get("twin").copied().unwrap_or(0);
        if let Some(violation) = violation.filter(|it| it.oracle == "twin") {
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

#[test]
fn a_replica_that_stays_unfit_differs() {
    let what = objection(Mistake::KeepsFullDisk).unwrap();
    assert!(what.contains("differ in replica.fitness.is_paused: true, but false"), "{what}");
}

#[test]
fn a_replica_that_acts_differently_with_equal_fields_differs() {
    for (mistake, script) in [
        (Mistake::IgnoresRefusedConnections, "a refused connection"),
        (Mistake::IgnoresPriorities, "a preferred follower"),
        (Mistake::StopsBatching, "a burst of proposals"),
    ] {
        let what = objection(mistake).unwrap();
        assert!(what.contains(&format!("differ during {script}, in outputs")), "{what}");
    }
}
