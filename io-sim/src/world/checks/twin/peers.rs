//! A running replica and its twin among scripted peers.
//!
//! A replica is a member's consensus state machine. Its twin is a second replica that is freshly
//! opened from the same log, so a difference shows behaviour that a restart would change.
//!
//! Both get the same inputs at the same times, and must have the same outputs and timers. The peers
//! keep no state: a follower grants and acknowledges everything, and a leader extends the member's
//! own log. So every script is valid, whatever the member does.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_core::Machine as _;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::member::{
    Config, Note, ReplicaInput, ReplicaOutput, Snapshot, ToReplica, ToState,
};
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::{Duration, Time};
use quorate_proto::raftpb::{Message, MessageType};

use super::fields;
use crate::world::factory::Factory;
use crate::world::table::Content;

/// Maximum number of outputs and timers in a comparison. More mean that a replica never stops.
const STEPS_MAX: u32 = 1_000_000;

/// The surroundings of the member. In the default, everything works and no peer leads.
#[derive(Default)]
pub(super) struct Conditions {
    pub(super) leader: Option<MemberId>,
    pub(super) silent: Vec<MemberId>,
    pub(super) is_disk_hung: bool,
    pub(super) is_state_hung: bool,
}

/// A replica, and the answers that its disk and its state owe it.
struct Side<R> {
    replica: R,
    written: Option<u64>,
    applied: Option<LogIndex>,
}

impl<R> Side<R> {
    const fn new(replica: R) -> Self {
        Self { replica, written: None, applied: None }
    }
}

/// The two replicas and their surroundings.
pub(super) struct Peers<'a, F: Factory> {
    factory: &'a F,
    pub(super) config: &'a Config,
    /// The running replica, and then its twin, if one is open.
    sides: Vec<Side<F::Replica>>,
    /// The other members. The first has the highest priority.
    pub(super) others: Vec<MemberId>,
    /// The log of the running replica.
    pub(super) log: LogContents,
    pub(super) conditions: Conditions,
    /// Whether the twin has had the time to learn what the running replica knows.
    pub(super) is_comparing: bool,
    /// The first difference.
    pub(super) difference: Option<String>,
    now: Time,
    /// When the member has last sent or answered a heartbeat.
    last_heartbeat_at: Time,
    inbox: VecDeque<ReplicaInput>,
    store: Snapshot,
    steps: u32,
}

impl<'a, F: Factory> Peers<'a, F> {
    pub(super) fn new(
        factory: &'a F,
        config: &'a Config,
        replicas: [F::Replica; 2],
        log: LogContents,
        now: Time,
    ) -> Self {
        let members = &log.metadata.conf_state;
        let members = members.voters.iter().chain(&members.learners).copied().map(MemberId);
        let store: Arc<dyn StateRead> = Arc::new(Content::default());
        Self {
            factory,
            config,
            sides: replicas.map(Side::new).into(),
            others: members.filter(|member| *member != config.member).collect(),
            log,
            conditions: Conditions::default(),
            is_comparing: false,
            difference: None,
            now,
            last_heartbeat_at: now,
            inbox: VecDeque::new(),
            store: store.into(),
            steps: 0,
        }
    }

    /// The running replica, and then its twin.
    pub(super) fn replicas(&self) -> [&F::Replica; 2] {
        [&self.sides[0].replica, &self.sides[1].replica]
    }

    pub(super) fn close_twin(&mut self) {
        self.sides.truncate(1);
        self.is_comparing = false;
    }

    /// Opens a new twin from the log, all of which must be applied.
    pub(super) fn open_twin(&mut self) -> Result<(), String> {
        self.close_twin();
        let twin = self.factory.open_replica(self.config, self.end(), self.log.clone(), self.now);
        self.sides.push(Side::new(twin.map_err(|fault| super::failed_start(fault.what))?));
        Ok(())
    }

    /// The last entry of the log.
    pub(super) fn end(&self) -> SnapshotMetadata {
        let start = self.log.metadata.clone();
        match self.log.entries.last() {
            Some(last) => SnapshotMetadata { index: last.index, term: last.term, ..start },
            None => start,
        }
    }

    /// A peer's message in the present term.
    pub(super) fn message(&self, from: MemberId, kind: MessageType) -> Message {
        let is_preferred = self.others.first() == Some(&from);
        Message {
            r#type: kind as i32,
            from: from.get(),
            to: self.config.member.get(),
            term: self.log.hard_state.term.get(),
            priority: if is_preferred { i32::MAX.into() } else { -1 },
            receiver_has_served: true,
            ..Message::default()
        }
    }

    /// Lets this peer lead the next term. The member hears of it with the next message.
    pub(super) fn begin_term(&mut self, leader: MemberId) {
        self.log.hard_state.term = Term(self.log.hard_state.term.get() + 1);
        self.conditions = Conditions { leader: Some(leader), ..Conditions::default() };
    }

    pub(super) fn receive(&mut self, message: Message) {
        self.give(from_peer(message));
    }

    pub(super) fn give(&mut self, input: ReplicaInput) {
        self.inbox.push_back(input);
        self.process_inbox();
    }

    /// Lets time pass from timer to timer.
    pub(super) fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        let Config { heartbeat_interval, election_timeout, .. } = *self.config;
        while let Some(wake) = self.sides[0].replica.poll_timeout().filter(|wake| wake.at <= end) {
            // Each side draws its own election timeouts, so none of them may end.
            let silence = wake.at.since(self.last_heartbeat_at);
            if self.is_comparing && silence + heartbeat_interval >= election_timeout {
                self.give(ReplicaInput::HoldCampaign { is_held: true });
            }
            self.pause(wake.at.since(self.now));
        }
        self.now = end;
    }

    /// Lets time pass in one step.
    pub(super) fn pause(&mut self, time: Duration) {
        self.now += time;
        self.sides.iter_mut().for_each(|side| side.replica.handle_timeout(self.now));
        self.drain_both();
        self.process_inbox();
    }

    fn process_inbox(&mut self) {
        while let Some(input) = self.inbox.pop_front() {
            self.sides.iter_mut().for_each(|side| side.replica.handle(self.now, input.clone()));
            self.drain_both();
        }
    }

    fn drain_both(&mut self) {
        let running = self.drain(0);
        self.factory.check_replica(&self.sides[0].replica);
        if self.sides.len() > 1 {
            let twin = self.drain(1);
            if self.is_comparing && self.difference.is_none() {
                let [timer, twin_timer] = self.replicas().map(|replica| replica.poll_timeout());
                self.difference = fields::contrast("outputs", &running, &twin)
                    .or_else(|| fields::contrast("timers", &timer, &twin_timer));
            }
        }
        running.into_iter().for_each(|output| self.execute(output));
    }

    /// Takes all outputs of one replica, and answers it as its disk and its state would. Batch
    /// numbers are zeroed in the outputs, because they count from the replica's start.
    fn drain(&mut self, side: usize) -> Vec<ReplicaOutput> {
        let Side { replica, written, applied } = &mut self.sides[side];
        let mut outputs = Vec::new();
        loop {
            self.steps += 1;
            assert!(self.steps < STEPS_MAX, "a replica among scripted peers never stops working");
            if let Some(mut output) = replica.poll_output() {
                match &mut output {
                    ReplicaOutput::Persist(batch) => {
                        *written = Some(std::mem::take(&mut batch.number));
                    }
                    ReplicaOutput::Note(Note::LogStalled { number }) => *number = 0,
                    ReplicaOutput::ToState(ToState::Committed { entries }) => {
                        *applied = entries.last().map(|entry| entry.index);
                    }
                    _ => {}
                }
                outputs.push(output);
            } else if let Some(number) = written.take_if(|_| !self.conditions.is_disk_hung) {
                replica.handle(self.now, ReplicaInput::Persisted { number });
            } else if let Some(index) = applied.take_if(|_| !self.conditions.is_state_hung) {
                let applied = ToReplica::Applied { index, digest: 0 };
                replica.handle(self.now, ReplicaInput::FromState(applied));
            } else {
                return outputs;
            }
        }
    }

    fn execute(&mut self, output: ReplicaOutput) {
        match output {
            ReplicaOutput::Persist(batch) => {
                if let Some(metadata) = batch.snapshot {
                    self.log.metadata = metadata;
                    self.log.entries = Vec::new();
                }
                self.log.hard_state = batch.hard_state.unwrap_or(self.log.hard_state);
                self.log.entries.extend(batch.entries);
            }
            ReplicaOutput::Send { message, .. } => {
                use MessageType::{MsgHeartbeat, MsgHeartbeatResp};
                if matches!(message.r#type(), MsgHeartbeat | MsgHeartbeatResp) && !message.reject {
                    self.last_heartbeat_at = self.now;
                }
                self.inbox.extend(self.answer(&message).map(from_peer));
            }
            ReplicaOutput::ToState(ToState::TakeSnapshot) => {
                let metadata = self.end();
                let snapshot = self.store.clone();
                let taken = ToReplica::SnapshotTaken { metadata, snapshot };
                self.inbox.push_back(ReplicaInput::FromState(taken));
            }
            ReplicaOutput::SendSnapshot { to, .. } => {
                self.inbox.push_back(ReplicaInput::SnapshotSent { to, delivered: true });
            }
            ReplicaOutput::Halt(fault) => {
                self.difference.get_or_insert(format!("from sound members: {}", fault.what));
            }
            _ => {}
        }
    }

    fn answer(&self, request: &Message) -> Option<Message> {
        let peer = MemberId(request.to);
        if self.conditions.leader.is_some() || self.conditions.silent.contains(&peer) {
            return None;
        }
        let answer = |kind| Message { term: request.term, ..self.message(peer, kind) };
        match request.r#type() {
            MessageType::MsgPreVote => Some(answer(MessageType::MsgPreVoteResp)),
            MessageType::MsgVote => Some(answer(MessageType::MsgVoteResp)),
            MessageType::MsgHeartbeat => Some(Message {
                context: request.context.clone(),
                ..answer(MessageType::MsgHeartbeatResp)
            }),
            MessageType::MsgApp => Some(Message {
                index: request.index + request.entries.len() as u64,
                // This hint says that the follower has no watchers, so its appends are batched.
                context: "u".into(),
                ..answer(MessageType::MsgAppResp)
            }),
            _ => None,
        }
    }
}

fn from_peer(message: Message) -> ReplicaInput {
    ReplicaInput::Peer { from: MemberId(message.from), message: Box::new(message) }
}
