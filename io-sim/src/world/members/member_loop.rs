//! The turns of a member's two state machines.
//!
//! The two are the replica (consensus) and the state (everything that entries mean). In a turn, a
//! state machine is fed its waiting inputs, and then drained: all its outputs are taken and
//! executed. `node` is the index of a machine; `tell_shell` reports an event to the oracles.
//!
//! ```text
//!   inbox --> inputs, and the timer --> outputs, one by one --> checks --> next turn, next timer
//! ```
//!
//! A turn happens at one instant of the simulator. The state machine then stays busy for a while.

use quorate_core::Machine;
use quorate_core::ids::LogIndex;
use quorate_core::member::{ReplicaInput, ReplicaOutput, StateInput, StateOutput, ToState};
use quorate_core::time::Time;
use quorate_proto::raftpb::MessageType;

use super::inbox::Arrival;
use super::node::{AppliedState, Part};
use super::order::TurnPlan;
use super::recorded::Replay;
use super::turns::{PlannedCrash, has_room};
use crate::world::driver::{Event, World};
use crate::world::engine::describe::Describe;
use crate::world::factory::Factory;
use crate::world::observations::troubles::Trouble;
use crate::world::observe::{CallId, Observer, Sent, Stop, Verdict};
use crate::world::queue::Class;
use crate::world::shell_observation::ShellObservation;

impl<F: Factory, O: Observer> World<F, O> {
    /// Puts an input in the replica's inbox.
    pub(crate) fn give_replica(&mut self, node: usize, input: ReplicaInput) {
        let arrival = self.arrival(input);
        let inbox = &mut self.nodes[node].replica_inbox;
        if has_room(inbox.ready(), &arrival.input) {
            let held_until = inbox.push(arrival, &mut self.orders[node]);
            self.schedule_for_inbox(node, Part::Replica, held_until);
        }
    }

    /// Puts an input in the state's inbox.
    pub(crate) fn give_state(&mut self, node: usize, input: StateInput) {
        let arrival = self.arrival(input);
        let held_until = self.nodes[node].state_inbox.push(arrival, &mut self.orders[node]);
        self.schedule_for_inbox(node, Part::State, held_until);
    }

    fn arrival<I>(&self, input: I) -> Arrival<I> {
        Arrival { input, at: self.now(), depth: self.queue.depth }
    }

    /// Releases the delayed inputs of a state machine whose delay has ended.
    pub(crate) fn release_inputs(&mut self, node: usize, part: Part) {
        match part {
            Part::Replica => self.nodes[node].replica_inbox.release_due(self.queue.now()),
            Part::State => self.nodes[node].state_inbox.release_due(self.queue.now()),
        }
        self.schedule_for_inbox(node, part, None);
    }

    /// Schedules a turn if inputs are ready, and the end of a hold that has begun.
    fn schedule_for_inbox(&mut self, node: usize, part: Part, held_until: Option<u64>) {
        if let Some(at) = held_until {
            self.note_step(node, part, at);
            self.queue.push(at, Class::Machine, Event::Release(node, self.nodes[node].boot, part));
        }
        if self.nodes[node].ready_inputs(part) > 0 {
            self.wake(node, part);
        }
    }

    /// Wakes both state machines, because the member's clock changed.
    pub(crate) fn wake_both(&mut self, node: usize) {
        self.wake(node, Part::Replica);
        self.wake(node, Part::State);
    }

    /// Schedules a state machine's turn for as soon as it is free.
    pub(crate) fn wake(&mut self, node: usize, part: Part) {
        let now = self.queue.now();
        let member = &mut self.nodes[node];
        let turn = &mut member.turns[part as usize];
        if turn.is_due || member.state_machines.is_none() {
            return;
        }
        turn.is_due = true;
        if turn.busy_until <= now {
            self.ready.push_back((node, part));
        } else {
            let event = Event::Turn(node, member.boot, part);
            self.queue.push(turn.busy_until, Class::Machine, event);
        }
    }

    pub(crate) fn take_turn(&mut self, node: usize, part: Part) {
        if !self.nodes[node].is_up() || self.violation.is_some() {
            return;
        }
        let now = self.queue.now();
        self.begin_step(node);
        let busy = self.nodes[node].draw_turn(now, part, self.plan.fault_profile.step_us);
        let turn = &mut self.nodes[node].turns[part as usize];
        turn.is_due = false;
        turn.is_running = true;
        turn.busy_until = turn.busy_until.max(now + busy);
        self.note_step(node, part, now + busy);
        self.trace.begin(now, node, part as u8);
        self.feed(node, part);
        match part {
            Part::Replica => self.drain_replica(node),
            Part::State => self.drain_state(node),
        }
        self.trace.end();
        self.end_turn(node, part);
        self.review_clients(node);
    }

    /// Gives a state machine the inputs and the timer of one turn.
    fn feed(&mut self, node: usize, part: Part) {
        let now = self.queue.now();
        let member = &mut self.nodes[node];
        let TurnPlan { inputs, timeout_after, duration } =
            self.orders[node].plan_turn(member.ready_inputs(part));
        let last_at = std::mem::replace(&mut member.turns[part as usize].last_at, now);
        member.turns[part as usize].first_clock = None;
        let mut at = last_at.max(now.saturating_sub(duration));
        let mut has_handled_timeout = false;
        self.queue.depth = 0;
        for fed in 0..=inputs {
            if timeout_after == Some(fed) {
                self.feed_timeout(node, part, self.nodes[node].clock.local(at));
                has_handled_timeout = at == now;
            }
            match part {
                _ if fed == inputs => {}
                Part::Replica => self.feed_replica(node, &mut at),
                Part::State => self.feed_state(node, &mut at),
            }
        }
        let local = self.nodes[node].clock.local(now);
        if !has_handled_timeout && self.nodes[node].timer(part).is_some_and(|wake| wake.at <= local)
        {
            self.feed_timeout(node, part, local);
        }
    }

    /// Notes that a state machine takes an input. The turn's time `at` advances to the input's
    /// arrival. Returns the input, and the member's clock at that time.
    fn take_input<I: Describe>(&mut self, node: usize, it: Arrival<I>, at: &mut u64) -> (I, Time) {
        *at = it.at.max(*at);
        self.queue.depth = self.queue.depth.max(it.depth + 1);
        self.steps.count();
        self.note(Some(node), || it.input.describe());
        (it.input, self.nodes[node].clock.local(*at))
    }

    fn feed_replica(&mut self, node: usize, at: &mut u64) {
        let Some(arrival) = self.nodes[node].replica_inbox.pop() else { return };
        let (input, clock) = self.take_input(node, arrival, at);
        self.nodes[node].turns[Part::Replica as usize].first_clock.get_or_insert(clock);
        self.trace.take(&input);
        self.nodes[node].conf_state_index.follow(&input);
        self.twins.note_replica(node, &input);
        match input {
            ReplicaInput::TransferLeader { .. } => self.trouble(node, Trouble::HandoverRequest, 0),
            ReplicaInput::ConnectionRefused { by } => {
                self.trouble(node, Trouble::RefusedConnection(by), 0);
            }
            _ => {}
        }
        if let ReplicaInput::Peer { from, message } = &input {
            let accepts = message.r#type() == MessageType::MsgAppResp && !message.reject;
            let acknowledged = LogIndex(if accepts { message.index } else { 0 });
            let member = self.nodes[node].id();
            let from = *from;
            self.tell_shell(&ShellObservation::Heard { member, from, clock, acknowledged });
            if message.to == member.get() {
                self.tell_shell(&ShellObservation::Took(Sent::of(from, member, message)));
            }
        }
        let Some(state_machines) = &mut self.nodes[node].state_machines else { return };
        self.factory.handle_replica(&mut state_machines.replica, clock, input);
    }

    fn feed_state(&mut self, node: usize, at: &mut u64) {
        let Some(arrival) = self.nodes[node].state_inbox.pop() else { return };
        let (mut input, clock) = self.take_input(node, arrival, at);
        self.trace.take(&input);
        self.note_state_input(node, clock, &input);
        self.twins.note(node, &input);
        self.replay(node, |replay| replay.handle(clock, &input));
        self.nodes[node].read_fault.iter().for_each(|fault| fault.wrap(&mut input));
        self.step_state(node, |factory, state| factory.handle_state(state, clock, input));
    }

    /// Calls the state of a member that is up. A read of its store may fail meanwhile.
    fn step_state<T>(
        &mut self,
        node: usize,
        step: impl FnOnce(&F, &mut F::State) -> T,
    ) -> Option<T> {
        let Some(fault) = self.due_read_fault(node) else {
            return Some(step(&self.factory, &mut self.nodes[node].state_machines.as_mut()?.state));
        };
        let state = &mut self.nodes[node].state_machines.as_mut()?.state;
        Some(fault.during(|| step(&self.factory, state)))
    }

    fn feed_timeout(&mut self, node: usize, part: Part, local: Time) {
        self.nodes[node].turns[part as usize].first_clock.get_or_insert(local);
        let Some(state_machines) = &mut self.nodes[node].state_machines else { return };
        // This byte stands for a timeout in the trace.
        self.trace.take(&u8::MAX);
        match part {
            Part::Replica => state_machines.replica.handle_timeout(local),
            Part::State => {
                state_machines.replay.iter_mut().for_each(|replay| replay.handle_timeout(local));
                self.step_state(node, |_, state| state.handle_timeout(local));
            }
        }
    }

    fn note_state_input(&mut self, node: usize, clock: Time, input: &StateInput) {
        let member = self.nodes[node].id();
        self.tell_shell(&ShellObservation::Fed { member, clock, input });
        match input {
            StateInput::Request { token, request, .. } => {
                self.nodes[node].proposals.note(CallId(token.get()), request.clone());
            }
            StateInput::FromReplica(ToState::Role(role)) => {
                self.tell_shell(&ShellObservation::LeaderKnown { member, leader: role.leader });
            }
            StateInput::FromReplica(ToState::Followers(followers)) => {
                self.tell_shell(&ShellObservation::FollowersKnown { member, followers });
            }
            StateInput::EtcdMembers { members } => {
                let has_etcd_members = !members.is_empty();
                self.tell_shell(&ShellObservation::EtcdKnown { member, has_etcd_members });
            }
            // The entries that the state has applied since the damage are lost, too.
            StateInput::Damaged { .. } => self.nodes[node].applied = AppliedState::default(),
            _ => {}
        }
    }

    /// Runs `work` on the replay of a member's recording, if there is one. An error is a violation.
    fn replay(&mut self, node: usize, work: impl FnOnce(&mut Replay<F>) -> Result<(), String>) {
        let state_machines = self.nodes[node].state_machines.as_mut();
        if let Some(Err(what)) = state_machines.and_then(|it| it.replay.as_mut()).map(work) {
            let what = format!("the recording of member {}: {what}", self.nodes[node].id());
            self.object(Verdict::Correctness, "recording", what);
        }
    }

    fn drain_replica(&mut self, node: usize) {
        while let Some(state_machines) = &mut self.nodes[node].state_machines
            && let Some(output) = state_machines.replica.poll_output()
        {
            self.trace.take(&output);
            self.note(Some(node), || output.describe());
            let is_optional = matches!(output, ReplicaOutput::Note(_));
            if !self.may_execute_output(node, Part::Replica, is_optional) {
                return;
            }
            self.execute_replica(node, output);
        }
        self.tell_conf_state(node);
    }

    fn drain_state(&mut self, node: usize) {
        while let Some(output) = self.step_state(node, F::poll_state).flatten()
            && let Some(state_machines) = &mut self.nodes[node].state_machines
        {
            state_machines.replay.iter_mut().for_each(|replay| replay.note(&output));
            self.trace.take(&output);
            self.note(Some(node), || output.describe());
            let is_optional = matches!(output, StateOutput::Note(_) | StateOutput::Backup { .. });
            if !self.may_execute_output(node, Part::State, is_optional) {
                return;
            }
            self.execute_state(node, output);
        }
        self.replay(node, Replay::compare);
        if self.nodes[node].is_up() {
            let member = self.nodes[node].id();
            let clock = self.nodes[node].clock.local(self.now());
            self.tell_shell(&ShellObservation::Drained { member, clock });
        }
    }

    /// Counts an output, and returns false if the member crashes before it, or if the state machine
    /// produces outputs without end. Optional outputs do not count towards a planned crash, so that
    /// the crash comes at the same place with and without them.
    fn may_execute_output(&mut self, node: usize, part: Part, is_optional: bool) -> bool {
        self.steps.count();
        self.message_storm.outputs += 1;
        let planned = self.nodes[node].planned_crash.as_mut().filter(|_| !is_optional);
        if let Some(rest) = planned.and_then(PlannedCrash::count_output) {
            self.crash(node, rest, Stop::Crash);
        }
        self.nodes[node].is_up() && self.nodes[node].turns[part as usize].spin.count_output()
    }

    /// Checks the state machine, and schedules its next turn and its next timer.
    fn end_turn(&mut self, node: usize, part: Part) {
        let now = self.queue.now();
        let member = &mut self.nodes[node];
        let timer = member.timer(part);
        let work = member.catch_up_steps(part);
        let Some(state_machines) = &member.state_machines else { return };
        let turn = &mut member.turns[part as usize];
        turn.is_running = false;
        let busy_loop = turn.spin.end_turn(member.clock.local(now), timer, work);
        let message_storm = self.message_storm.check(self.queue.depth, self.plan.machines());
        if let Some(busy_loop) = busy_loop.as_deref().or(message_storm) {
            return self.report_busy_loop(node, part.name(), busy_loop);
        }
        match part {
            Part::Replica => self.factory.check_replica(&state_machines.replica),
            Part::State => self.factory.check_state(&state_machines.state),
        }
        self.schedule_for_inbox(node, part, None);
        let Some(timer) = timer else { return };
        let member = &mut self.nodes[node];
        let at = member.clock.world(timer.at).max(now + 1);
        let turn = &mut member.turns[part as usize];
        if turn.armed == 0 || at < turn.armed {
            turn.armed = at;
            self.queue.push(at, Class::Machine, Event::Timer(node, member.boot, part));
        }
    }
}
