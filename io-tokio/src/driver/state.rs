//! The event loop of `State`, the state machine that applies entries and serves requests.
//!
//! A *turn* is one iteration: it handles the waiting messages and the timer, then executes the
//! outputs. The *replica* is the state machine that runs Raft, in another loop. A *view* is an
//! immutable snapshot of the state, which this loop publishes for readers on other threads.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use quorate_core::error::{Refusal, StorageFault};
use quorate_core::ids::{StreamId, Token};
use quorate_core::member::{ReplicaInput, StateInput, StateOutput};
use quorate_core::output::Batch;
use quorate_core::time::Time;
use quorate_core::{Machine, Response, View};
use quorate_proto::etcdserverpb::WatchResponse;
use tokio::sync::mpsc::UnboundedSender;

use super::call_batches::{Delivery, OutgoingAnswers, ReplyTo, WatchSink};
use super::event_loop::{LoopBody, Next};
use super::history_reader::HistoryReader;
use super::messages::{ToReplica, ToState, ToStore};
use super::published::{Published, Publisher};
use super::waits::StateTimer;
use super::{BackupFeed, Fatal, LoopContext, Queues};
use crate::metrics::Op;

/// How long a non-urgent message to the replica is held back, to be sent together with later ones.
const RELAY_WAIT: Duration = Duration::from_millis(5);
/// After a turn that applies for longer than this, messages to the replica are sent at once: the
/// replica may hold entries back until it learns what was applied.
const SHORT_TURN: Duration = Duration::from_millis(1);

pub(super) struct StateLoop<S> {
    state_machine: S,
    replica: UnboundedSender<ToReplica>,
    store: Sender<ToStore>,
    common: LoopContext,
    publisher: Publisher,
    history_reader: HistoryReader,
    waiting: HashMap<Token, PendingRequest, BuildHasherDefault<TokenHasher>>,
    streams: HashMap<StreamId, WatchSink, BuildHasherDefault<TokenHasher>>,
    /// Answers that leave for clients' threads at the end of the turn.
    answers: OutgoingAnswers,
    /// Messages to this loop about streams that could not take a frame.
    undelivered: Vec<ToState>,
    /// Inputs that leave for the replica's loop at the end of the turn.
    replica_inputs: Vec<ReplicaInput>,
    /// Batches that leave for the store's loop at the end of the turn.
    batches: Vec<Batch>,
    /// Since when inputs that can wait are held back.
    held_since: Option<Instant>,
    /// When this turn began to apply entries, if it did.
    applying_since: Option<Instant>,
    timer: StateTimer,
    /// Whether client requests are dropped. Clients notice it by their closed channels.
    is_closed_to_clients: bool,
    is_stopping: bool,
    backup: Option<BackupFeed>,
}

/// A client's request that waits for its answer.
struct PendingRequest {
    caller: Caller,
    /// The start time of the turn that received the request.
    taken_at: Time,
}

enum Caller {
    Call(ReplyTo<Response>, Option<Op>),
    Read(ReplyTo<View>),
}

impl<S> LoopBody for StateLoop<S>
where
    S: Machine<Input = StateInput, Output = StateOutput> + Send + 'static,
{
    type Message = ToState;

    fn note_own_thread(&mut self) {
        self.history_reader.may_start_thread = true;
    }

    fn begin(&mut self) {
        self.dispatch();
    }

    fn timeout(&mut self) -> Option<Duration> {
        let now = self.common.clock.now();
        self.timer.end_turn(now);
        let timeout = self.state_machine.poll_timeout().map(|wake| wake.at.since(now));
        // While turns follow each other, one of them sends the inputs before this timer is due.
        timeout.into_iter().chain(self.held_since.map(|_| RELAY_WAIT)).min()
    }

    fn take(&mut self, messages: &mut Vec<ToState>) -> Next {
        let now = self.common.clock.now();
        self.timer.begin_turn(now);
        let count = self.release_queue_slots(messages);
        self.common.observer.turned("state", count);
        for message in messages.drain(..) {
            self.handle_message(now, message);
        }
        if self.state_machine.poll_timeout().is_some_and(|wake| wake.at <= now) {
            self.state_machine.handle_timeout(now);
        }
        self.dispatch();
        if let Some(since) = self.applying_since.take() {
            self.common.observer.turn_applied(since.elapsed());
        }
        while let Some(message) = self.undelivered.pop() {
            self.handle_message(now, message);
            self.dispatch();
        }
        if self.is_stopping { Next::End } else { Next::Turn }
    }
}

impl<S: Machine<Input = StateInput, Output = StateOutput>> StateLoop<S> {
    /// Fails if the state machine did not publish a view when it was opened: readers always need
    /// one.
    pub(super) fn new(
        mut state_machine: S,
        backup: Option<BackupFeed>,
        queues: &Queues,
        common: &LoopContext,
    ) -> Result<Self, StorageFault> {
        let outputs: Vec<_> = std::iter::from_fn(|| state_machine.poll_output()).collect();
        let view = outputs.iter().find_map(|output| match output {
            StateOutput::Publish(view) => Some(view.clone()),
            _ => None,
        });
        let view = view
            .ok_or_else(|| StorageFault::new("the state published no view when it was opened"))?;
        let mut this = Self {
            state_machine,
            replica: queues.to_replica.clone(),
            store: queues.to_store.clone(),
            common: common.clone(),
            publisher: Publisher::new(view),
            history_reader: HistoryReader::new(queues.to_state.clone()),
            waiting: HashMap::default(),
            streams: HashMap::default(),
            answers: OutgoingAnswers::default(),
            undelivered: Vec::new(),
            replica_inputs: Vec::new(),
            batches: Vec::new(),
            held_since: None,
            applying_since: None,
            timer: StateTimer::default(),
            is_closed_to_clients: false,
            is_stopping: false,
            backup,
        };
        outputs.into_iter().for_each(|output| this.execute(output));
        Ok(this)
    }

    /// Returns the handle to the newest view.
    pub(super) fn published(&self) -> Arc<Published> {
        self.publisher.published()
    }

    /// Frees the queue slots of these messages. Returns how many messages there are.
    fn release_queue_slots(&self, turn: &[ToState]) -> usize {
        let mut clients = 0;
        let mut peers = 0;
        let mut messages = turn.len();
        for message in turn {
            match message {
                ToState::Call { .. } | ToState::Read { .. } => clients += 1,
                ToState::Open { .. } | ToState::Client(_) => clients += 1,
                ToState::Peer(_) => peers += 1,
                ToState::Batch(batch) => messages += self.release_queue_slots(batch) - 1,
                _ => {}
            }
        }
        self.common.queue_limits.clients.give_back(clients);
        self.common.queue_limits.peer_questions.give_back(peers);
        messages
    }

    fn handle_message(&mut self, now: Time, message: ToState) {
        let input = match message {
            ToState::Inputs(inputs) => {
                if inputs.iter().any(has_entries) && self.applying_since.is_none() {
                    self.applying_since = Some(Instant::now());
                    self.timer.note_applying();
                    self.publisher.withdraw_if_unread();
                }
                return inputs.into_iter().for_each(|input| self.state_machine.handle(now, input));
            }
            ToState::FromReplica(inputs, times) => {
                self.timer.replica = times;
                return self.handle_message(now, ToState::Inputs(inputs));
            }
            ToState::Batch(batch) => {
                return batch.into_iter().for_each(|message| self.handle_message(now, message));
            }
            ToState::Call { .. } | ToState::Read { .. } | ToState::Open { .. }
                if self.is_closed_to_clients =>
            {
                return;
            }
            // The client has left. Its `Forget` may have arrived before this call, and then nothing
            // would remove the call from `waiting` until it is answered.
            ToState::Call { answer, .. } if answer.caller.is_closed() => return,
            ToState::Call { token, who, request, deadline, answer } => {
                if let Some(at) = deadline {
                    self.state_machine.handle(now, StateInput::Deadline { token, at });
                }
                let caller = Caller::Call(answer, Op::of(&request));
                self.waiting.insert(token, PendingRequest { caller, taken_at: now });
                StateInput::Request { token, who, request }
            }
            ToState::Read { token, answer } => {
                self.waiting
                    .insert(token, PendingRequest { caller: Caller::Read(answer), taken_at: now });
                StateInput::Read { token }
            }
            ToState::Open { stream, frame_bytes_max, sink } => {
                self.streams.insert(stream, sink);
                StateInput::StreamOpened { stream, frame_bytes_max }
            }
            ToState::FollowUp(input) => {
                if let StateInput::StreamClosed { stream } = &input {
                    self.streams.remove(stream);
                }
                input
            }
            ToState::Forget { token } => match self.waiting.remove(&token).map(|it| it.caller) {
                Some(Caller::Call(..)) => StateInput::CallEnded { token },
                Some(Caller::Read(_)) | None => return,
            },
            ToState::Client(input) | ToState::Peer(input) => input,
            ToState::CloseClients => {
                self.is_closed_to_clients = true;
                self.waiting.clear();
                return self.streams.clear();
            }
            ToState::Stop => return self.is_stopping = true,
        };
        self.state_machine.handle(now, input);
    }

    /// Executes all outputs of the state machine, then sends what they produced.
    fn dispatch(&mut self) {
        while let Some(output) = self.state_machine.poll_output() {
            self.execute(output);
        }
        // Answers leave after all outputs, and so after the new view is published. A client that
        // has its answer must find its write in the next read.
        self.answers.send(&mut self.undelivered);
        let is_long = self.applying_since.is_some_and(|since| since.elapsed() > SHORT_TURN);
        let is_due = self.held_since.is_some_and(|since| since.elapsed() >= RELAY_WAIT);
        let is_urgent = is_due || self.is_stopping || is_long;
        if self.replica_inputs.iter().any(|input| is_urgent || !can_wait(input)) {
            let inputs = std::mem::take(&mut self.replica_inputs);
            self.replica.send(ToReplica::Inputs(inputs)).ok();
            self.held_since = None;
        } else if !self.replica_inputs.is_empty() {
            self.held_since.get_or_insert_with(Instant::now);
        }
        if !self.batches.is_empty() {
            self.store.send(ToStore::Batches(std::mem::take(&mut self.batches))).ok();
        }
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn execute(&mut self, output: StateOutput) {
        match output {
            StateOutput::ToReplica(message) => {
                self.replica_inputs.push(ReplicaInput::FromState(message));
            }
            StateOutput::Respond { token, result } => self.respond(token, result),
            StateOutput::ReadReady { token, result } => self.respond_to_read(token, result),
            StateOutput::Stream { stream, frame } => self.stream(stream, frame),
            StateOutput::Publish(view) => self.publisher.publish(view),
            StateOutput::Store(batch) => self.batches.push(batch),
            StateOutput::Backup { changes, leads } => {
                if let Some(feed) = &self.backup {
                    feed(changes, leads);
                }
            }
            StateOutput::ReadHistory(read) => self.history_reader.begin(read),
            StateOutput::Send { to, message } => self.common.transport.send(to, message),
            StateOutput::Note(note) => self.common.observer.on_note(&note),
            StateOutput::Halt(fault) => {
                self.is_stopping = true;
                self.common.report(Fatal::Halted(fault));
            }
            _ => {}
        }
    }

    fn respond(&mut self, token: Token, result: Result<Response, Refusal>) {
        let Some(PendingRequest { caller, taken_at }) = self.waiting.remove(&token) else { return };
        let Caller::Call(to, op) = caller else { return };
        let applying = self.applying_since.map(|since| since.elapsed());
        if let (Some(op), Some(applying)) = (op, applying) {
            self.common.observer.applied(op, result.is_ok(), applying);
        }
        let waits = self.timer.waits(to.called_at, taken_at, applying);
        let answer = result.map(|response| (response, waits));
        self.answers.add(to.thread_replies.as_ref(), Delivery::Call(to.caller, answer));
    }

    fn respond_to_read(&mut self, token: Token, result: Result<View, Refusal>) {
        let Some(PendingRequest { caller, taken_at }) = self.waiting.remove(&token) else { return };
        let Caller::Read(to) = caller else { return };
        let applying = self.applying_since.map(|since| since.elapsed());
        let waits = self.timer.waits(to.called_at, taken_at, applying);
        let answer = result.map(|view| (view, waits));
        self.answers.add(to.thread_replies.as_ref(), Delivery::Read(to.caller, answer));
    }

    fn stream(&mut self, stream: StreamId, frame: WatchResponse) {
        let Some(WatchSink { frames, thread_replies }) = self.streams.get(&stream) else { return };
        let delivery = Delivery::Frame(stream, Arc::clone(frames), frame);
        self.answers.add(thread_replies.as_ref(), delivery);
    }
}

fn has_entries(input: &StateInput) -> bool {
    matches!(input, StateInput::FromReplica(message) if message.has_entries())
}

fn can_wait(input: &ReplicaInput) -> bool {
    matches!(input, ReplicaInput::FromState(message) if message.can_wait())
}

/// A fast hasher for tokens, which are consecutive numbers.
#[derive(Default)]
struct TokenHasher(u64);

impl Hasher for TokenHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64((*byte).into());
        }
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
    }
}
