//! The event loop of the replica, which is the state machine that runs Raft. A *turn* is one
//! iteration: it handles the waiting messages and the timer, then executes the outputs.

use std::sync::mpsc::Sender;
use std::time::Duration;

use quorate_core::Machine;
use quorate_core::member::{Note, ReplicaInput, ReplicaOutput, StateInput};
use quorate_core::peer::{Message, PeerMessage};
use quorate_core::time::Time;

use super::event_loop::{LoopBody, Next};
use super::messages::{LogWork, ToReplica, ToState};
use super::waits::ReplicaTimer;
use super::{Fatal, LoopContext, Queues};

/// The least time between two pulses. A pulse wakes the client calls that wait for it, so that
/// short calls need no timer of their own. An idle loop still takes a turn at each tick.
const PULSE_INTERVAL_MIN: Duration = Duration::from_millis(50);

pub(super) struct ReplicaLoop<R> {
    state_machine: R,
    state: Sender<ToState>,
    log: Sender<Vec<LogWork>>,
    common: LoopContext,
    /// Inputs that leave for the state's loop at the end of the turn.
    state_inputs: Vec<StateInput>,
    /// Messages that leave for the log's loop at the end of the turn.
    log_works: Vec<LogWork>,
    next_pulse: Time,
    timer: ReplicaTimer,
    is_stopping: bool,
}

impl<R> LoopBody for ReplicaLoop<R>
where
    R: Machine<Input = ReplicaInput, Output = ReplicaOutput> + Send + 'static,
{
    type Message = ToReplica;

    fn begin(&mut self) {
        self.dispatch();
    }

    fn timeout(&mut self) -> Option<Duration> {
        let clock = self.common.clock;
        let wake = self.state_machine.poll_timeout();
        self.common.fitness.pauses.lock().note_turn(clock.now(), wake.map(|it| it.at));
        self.timer.due_at = wake.map(|it| it.at);
        clock.until(wake)
    }

    fn take(&mut self, messages: &mut Vec<ToReplica>) -> Next {
        let now = self.common.clock.now();
        self.timer.begin_turn(now);
        self.common.observer.turned("replica", messages.len());
        let peers = messages.iter().filter(|it| matches!(it, ToReplica::Peer { .. })).count();
        self.common.queue_limits.peer_messages.give_back(peers);
        for message in messages.drain(..) {
            self.handle_message(now, message);
        }
        // Timers come after the messages: after a stall, a heartbeat that waits in the queue must
        // prevent an election.
        if self.state_machine.poll_timeout().is_some_and(|wake| wake.at <= now) {
            self.state_machine.handle_timeout(now);
        }
        if now >= self.next_pulse {
            self.next_pulse = now + PULSE_INTERVAL_MIN;
            self.common.fitness.pulse.send_replace(());
        }
        self.dispatch();
        if self.is_stopping { Next::End } else { Next::Turn }
    }
}

impl<R: Machine<Input = ReplicaInput, Output = ReplicaOutput>> ReplicaLoop<R> {
    pub(super) fn new(state_machine: R, queues: &Queues, common: &LoopContext) -> Self {
        Self {
            state_machine,
            state: queues.to_state.clone(),
            log: queues.to_log.clone(),
            common: common.clone(),
            state_inputs: Vec::new(),
            log_works: Vec::new(),
            next_pulse: Time::ZERO,
            timer: ReplicaTimer::default(),
            is_stopping: false,
        }
    }

    fn handle_message(&mut self, now: Time, message: ToReplica) {
        match message {
            ToReplica::Inputs(inputs) => {
                for input in inputs {
                    if let ReplicaInput::Persisted { number } = input {
                        self.timer.note_synced(number);
                    }
                    self.state_machine.handle(now, input);
                }
            }
            ToReplica::Peer { from, message } => {
                self.timer.note_heard();
                self.state_machine.handle(now, ReplicaInput::Peer { from, message });
            }
            ToReplica::Stop => self.is_stopping = true,
        }
    }

    /// Executes all outputs of the state machine, then sends what they produced.
    fn dispatch(&mut self) {
        while let Some(output) = self.state_machine.poll_output() {
            self.execute(output);
        }
        if !self.log_works.is_empty() {
            self.log.send(std::mem::take(&mut self.log_works)).ok();
        }
        if !self.state_inputs.is_empty() {
            let inputs = std::mem::take(&mut self.state_inputs);
            self.state.send(ToState::FromReplica(inputs, self.timer.times())).ok();
        }
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn execute(&mut self, output: ReplicaOutput) {
        let LoopContext { transport, observer, .. } = &self.common;
        match output {
            ReplicaOutput::ToState(message) => {
                self.state_inputs.push(StateInput::FromReplica(message));
            }
            ReplicaOutput::Send { to, message } => {
                transport.send(to, PeerMessage { message: Some(Message::Raft(message)) });
            }
            ReplicaOutput::SendSnapshot { to, announcement, snapshot } => {
                transport.send_snapshot(to, *announcement, snapshot.into_rows());
            }
            ReplicaOutput::Persist(batch) => {
                self.timer.note_unsynced(batch.number);
                self.log_works.push(LogWork::Persist(batch));
            }
            ReplicaOutput::Cut { metadata } => self.log_works.push(LogWork::Cut(metadata)),
            ReplicaOutput::Misbehaved { from, how } => observer.misbehaved(from, how),
            ReplicaOutput::Note(note) => {
                if let Note::Fitness { unfit, .. } = note {
                    self.common.fitness.set(self.common.clock.now(), unfit);
                }
                observer.on_note(&note);
            }
            ReplicaOutput::Removed => self.common.report(Fatal::Removed),
            ReplicaOutput::Halt(fault) => {
                self.is_stopping = true;
                self.common.report(Fatal::Halted(fault));
            }
            _ => {}
        }
    }
}
