use std::sync::Arc;

use quorate_core::Machine;
use quorate_core::error::StorageFault;
use quorate_core::ids::{BarrierId, MemberId};
use quorate_core::member::{
    Config, Note, ReplicaInput, ReplicaOutput, StateInput, StateOutput, ToReplica, ToState,
};
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_proto::raftpb::ConfState;

use super::*;
use crate::world::{Plan, Schedule, Shape, Wanted};

/// A way to spin.
#[derive(Clone, Copy, PartialEq)]
enum Toy {
    /// The state has outputs without end.
    Drain,
    /// The state's timer is due so many nanoseconds after each turn.
    Timer(u64),
    /// The state's timer is always due, and each turn has an output.
    LoudTimer,
    /// The state answers each message of the replica with so many.
    Echo(usize),
    /// The replicas of two members send a message back and forth.
    Peers,
}

/// A replica that answers each message with one.
struct Replica {
    outputs: Vec<ReplicaOutput>,
    /// When it sends one more message, and to whom. The first comes before its sender is recorded.
    again: Option<(Time, MemberId)>,
}

struct State {
    toy: Toy,
    now: Time,
    outputs: Vec<StateOutput>,
}

fn to_state() -> ReplicaOutput {
    ReplicaOutput::ToState(ToState::BarrierLost { context: BarrierId(0) })
}

impl Machine for Replica {
    type Input = ReplicaInput;
    type Output = ReplicaOutput;

    fn handle(&mut self, _: Time, input: ReplicaInput) {
        self.outputs.extend(match input {
            ReplicaInput::FromState(_) => Some(to_state()),
            ReplicaInput::Peer { from, message } => Some(ReplicaOutput::Send { to: from, message }),
            _ => None,
        });
    }

    fn handle_timeout(&mut self, now: Time) {
        if let Some((_, to)) = self.again.take_if(|(at, _)| *at <= now) {
            self.outputs.push(ReplicaOutput::Send { to, message: Box::default() });
        }
    }

    fn poll_output(&mut self) -> Option<ReplicaOutput> {
        self.outputs.pop()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.again.map(|(at, _)| Wake { at, timer: "again" })
    }
}

impl Machine for State {
    type Input = StateInput;
    type Output = StateOutput;

    fn handle(&mut self, _: Time, input: StateInput) {
        if let (Toy::Echo(times), StateInput::FromReplica(_)) = (self.toy, input) {
            let answer = StateOutput::ToReplica(ToReplica::Barrier { context: BarrierId(0) });
            self.outputs.extend(vec![answer; times]);
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.now = now;
        self.outputs.extend((self.toy == Toy::LoudTimer).then_some(StateOutput::Note(NOTE)));
    }

    fn poll_output(&mut self) -> Option<StateOutput> {
        self.outputs.pop().or((self.toy == Toy::Drain).then_some(StateOutput::Note(NOTE)))
    }

    fn poll_timeout(&self) -> Option<Wake> {
        match self.toy {
            Toy::Timer(rest) => Some(Wake { at: Time(self.now.0 + rest), timer: "toy" }),
            Toy::LoudTimer => Some(Wake { at: Time::ZERO, timer: "toy" }),
            _ => None,
        }
    }
}

const NOTE: Note = Note::Published;

impl Factory for Toy {
    type Replica = Replica;
    type State = State;

    fn open_state(&self, _: &Config, _: Arc<dyn StateRead>, now: Time) -> Opened<State> {
        Ok(State { toy: *self, now, outputs: Vec::new() })
    }

    fn snapshot_metadata(&self, _: &State) -> SnapshotMetadata {
        SnapshotMetadata::default()
    }

    fn open_replica(
        &self,
        config: &Config,
        _: SnapshotMetadata,
        _: LogContents,
        now: Time,
    ) -> Opened<Replica> {
        let to = MemberId(3 - config.member.get());
        let send = ReplicaOutput::Send { to, message: Box::default() };
        let again = (*self == Self::Peers).then(|| (now + config.election_timeout, to));
        Ok(Replica { outputs: vec![if *self == Self::Peers { send } else { to_state() }], again })
    }

    fn conf_state(&self, _: &Replica) -> ConfState {
        ConfState::default()
    }
}

type Opened<T> = Result<T, StorageFault>;

/// The objection to two members that spin in this way, without the member's name.
fn objection(toy: Toy) -> String {
    let shape = Shape { nodes: 2, seconds: 20, rate: 1, watchers: 0, keepers: 0, ..Shape::R3 };
    let schedule = Schedule::new(Plan::calm(1, shape), Vec::new());
    let violation = schedule.run(toy, (), Wanted::default()).violation.unwrap();
    assert_eq!((violation.verdict, violation.oracle), (Verdict::Liveness, "spin"), "{violation:?}");
    violation.what.split_once(" of member ").unwrap().1[2..].to_owned()
}

#[test]
fn endless_drain_is_a_failure() {
    assert_eq!(objection(Toy::Drain), "never ends its outputs");
}

#[test]
fn timer_without_rest_is_a_failure_with_its_name() {
    for toy in [Toy::Timer(0), Toy::Timer(1), Toy::Timer(50_000), Toy::LoudTimer] {
        assert_eq!(objection(toy), "never rests: its timer `toy` is due again and again");
    }
}

#[test]
fn endless_exchange_of_messages_is_a_failure() {
    for toy in [Toy::Echo(1), Toy::Peers] {
        assert_eq!(objection(toy), "is kept busy without end: each turn only leads to another one");
    }
}

#[test]
fn growing_exchange_of_messages_is_a_failure() {
    let expected = "takes part in a flood of messages that no client or timer explains";
    assert_eq!(objection(Toy::Echo(3)), expected);
}

#[test]
fn catching_up_may_take_a_turn_for_each_step() {
    let mut spin = BusyLoopDetector::default();
    let due = Some(Wake { at: Time::ZERO, timer: "catch-up" });
    let turns = (0..).take_while(|_| spin.end_turn(Time::ZERO, due, 5_000).is_none()).count();
    assert_eq!(turns as u64, 1 + 5_000 + IDLE_TURNS_MAX);
}
