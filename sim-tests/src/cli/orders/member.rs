//! One real `Replica` (a member's Raft state machine), with a log, a model of `State` (the state
//! machine that applies entries), and the invariants of a single member.
//!
//! ```text
//!   peers, timer --> Replica --Persist, Cut--> queue --> log, which reports `Persisted`
//!                     ^   '--Committed--> model of State
//!                     '------- queue <------'
//! ```
//!
//! The model applies entries at once, and its reports wait in a queue. A replica cannot tell that
//! from a state machine that applies late. A snapshot has no rows, because a replica sees only its
//! metadata.
//!
//! To "drain" the replica is to execute all its waiting outputs. A "cut" is a compaction of the
//! log.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use prost::Message as _;
use quorate_core::Machine;
use quorate_core::config::Peer;
use quorate_core::error::Misbehaviour;
use quorate_core::ids::{LogIndex, MemberId, RequestId, Term};
use quorate_core::in_memory::Disk;
use quorate_core::input::Role;
use quorate_core::member::{Config, Replica, ReplicaInput, ReplicaOutput, ToReplica, ToState};
use quorate_core::output::Persist;
use quorate_core::storage::{Entry, EntryKind, HardState, Rows, SnapshotMetadata, StateRead};
use quorate_core::time::{Duration, Time};
use quorate_proto::raftpb::{ConfChange, ConfChangeType, ConfState, Message, MessageType};

use super::ids::{CLUSTER, id_of, number_of};
use super::memo::Process;
use super::search::{Violation, fingerprint, require};

const TICK: Duration = Duration::from_millis(100);
/// The shortest election timeout that a replica accepts. Longer ones only add idle states.
const ELECTION_TICKS: u32 = 2;

/// A membership change.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Change {
    pub(super) kind: ConfChangeType,
    pub(super) member: u64,
}

/// An input from the transport.
#[derive(Clone, Debug, Hash)]
pub(super) enum Input {
    /// An encoded raft message.
    Message {
        bytes: Rc<[u8]>,
        is_snapshot: bool,
    },
    SnapshotSent {
        to: u64,
        delivered: bool,
    },
    Unreachable {
        to: u64,
    },
    ConnectionRefused {
        by: u64,
    },
}

impl Input {
    pub(super) fn decode(&self) -> ReplicaInput {
        match *self {
            Self::Message { ref bytes, .. } => {
                let message = Message::decode(&**bytes).expect("a message that was encoded here");
                ReplicaInput::Peer { from: MemberId(message.from), message: Box::new(message) }
            }
            Self::SnapshotSent { to, delivered } => {
                ReplicaInput::SnapshotSent { to: id_of(to), delivered }
            }
            Self::Unreachable { to } => ReplicaInput::Unreachable { to: id_of(to) },
            Self::ConnectionRefused { by } => ReplicaInput::ConnectionRefused { by: id_of(by) },
        }
    }
}

/// Inputs from one source.
#[derive(Debug, Hash)]
pub(super) enum Feed {
    /// The log writes this many items of its queue, and reports the last batch.
    Log(usize),
    /// This many reports of the state machine arrive.
    State(usize),
    Transport(Vec<Input>),
    /// The member's clock advances to its next timer.
    Timer,
}

#[derive(Debug, Hash)]
pub(super) enum Step {
    /// Starts the member. The members 1 to `founders` found the cluster.
    Start {
        id: u64,
        founders: u64,
    },
    Feed {
        feed: Feed,
        drains: bool,
    },
    /// The state machine proposes this change, or a write if there is none.
    Propose(Option<Change>),
    /// The store makes all that is applied durable.
    Sync,
    /// The process ends after the log has written `written` items of its queue.
    Crash {
        written: usize,
    },
}

/// A subject on which all members must agree for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Subject {
    Leader(Term),
    /// The term of an entry, and the members after it.
    Position(LogIndex),
    Entry(LogIndex),
}

#[derive(Debug, Default)]
pub(super) struct Effects {
    pub(super) sent: Vec<(u64, Input)>,
    /// The fingerprint of this member's value for each subject. The cluster compares these.
    pub(super) claims: Vec<(Subject, u64)>,
    pub(super) has_installed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Summary {
    pub(super) is_up: bool,
    pub(super) role: Role,
    /// The items that the log can write with one sync.
    pub(super) log_items: usize,
    pub(super) reports: usize,
    pub(super) applied: LogIndex,
    pub(super) stored: LogIndex,
    pub(super) persisted: LogIndex,
    /// The voters and learners after the applied entries, with one bit for each member's number.
    pub(super) members: u8,
}

#[derive(Debug)]
enum LogItem {
    Batch(Persist),
    Cut(SnapshotMetadata),
}

#[derive(Debug, Default)]
pub(super) struct Member {
    id: u64,
    /// How often the member has started.
    boot: u64,
    now: Time,
    replica: Option<Replica>,
    is_undrained: bool,
    role: Role,
    disk: Disk,
    log_queue: VecDeque<LogItem>,
    stored: SnapshotMetadata,
    applied: SnapshotMetadata,
    /// The state's reports, each with the state's position at that time.
    reports: VecDeque<(ToReplica, SnapshotMetadata)>,
    /// The snapshot metadata of the newest change or snapshot that the replica has taken. Raft's
    /// configuration must equal the one in it.
    counted: SnapshotMetadata,
}

impl Process for Member {
    type Step = Step;
    type Effects = Effects;
    type Summary = Summary;

    fn run(&mut self, step: &Step) -> Result<Effects, Violation> {
        let mut effects = Effects::default();
        match *step {
            Step::Start { id, founders } => {
                self.open(id, founders)?;
                self.drain(&mut effects)?;
            }
            Step::Feed { ref feed, drains } => {
                self.feed(feed, &mut effects)?;
                self.is_undrained = !drains;
                if drains {
                    self.drain(&mut effects)?;
                }
            }
            Step::Propose(change) => self.propose(change),
            Step::Sync => {
                self.stored = self.applied.clone();
                self.report(ToReplica::Synced { metadata: self.stored.clone() });
            }
            Step::Crash { written } => {
                self.write(written, &mut effects)?;
                let Self { id, boot, disk, stored, .. } = std::mem::take(self);
                *self = Self { id, boot, disk, stored, ..Self::default() };
            }
        }
        Ok(effects)
    }

    fn check(&self) -> Result<Summary, Violation> {
        if let Some(replica) = self.replica.as_ref().filter(|_| !self.is_undrained) {
            replica.check_invariants();
            let counted = replica.conf_state();
            let expected = &self.counted.conf_state;
            require(counted == *expected, || {
                let counted = describe_members(&counted);
                let expected = describe_members(expected);
                let id = self.id;
                let index = self.counted.index;
                format!("raft on member {id} has {counted}, but entry {index} leaves {expected}")
            })?;
        }
        let ConfState { voters, learners, .. } = &self.applied.conf_state;
        let install = self.log_queue.iter().position(|item| self.to_install(item).is_some());
        Ok(Summary {
            is_up: self.replica.is_some(),
            role: self.role,
            log_items: install.map_or(self.log_queue.len(), |before| before.max(1)),
            reports: self.reports.len(),
            applied: self.applied.index,
            stored: self.stored.index,
            persisted: self.persisted(),
            members: voters.iter().chain(learners).map(|id| 1 << number_of(*id)).sum(),
        })
    }

    /// Until the replica is drained, the raft crate holds outputs that its `Debug` text does not
    /// show.
    fn is_comparable(&self) -> bool {
        !self.is_undrained
    }
}

impl Member {
    /// The state's reports that have not arrived.
    pub(super) fn reports(&self) -> impl Iterator<Item = &ToReplica> {
        self.reports.iter().map(|(report, _)| report)
    }

    /// Describes the items in the log's queue.
    pub(super) fn log_items(&self) -> impl Iterator<Item = String> {
        self.log_queue.iter().map(|item| match (item, self.to_install(item)) {
            (_, Some(metadata)) => format!("the snapshot of entry {} in the store", metadata.index),
            (LogItem::Batch(batch), _) => format!("batch {}", batch.number),
            (LogItem::Cut(metadata), _) => format!("a cut at entry {}", metadata.index),
        })
    }

    fn open(&mut self, id: u64, founders: u64) -> Result<(), Violation> {
        self.id = id;
        self.boot += 1;
        self.applied = self.stored.clone();
        self.counted = self.stored.clone();
        // If the store had taken a snapshot before the crash and the log had not, the log restarts
        // after that snapshot.
        let is_other = |it: &Entry| it.index == self.stored.index && it.term != self.stored.term;
        if self.persisted() < self.stored.index || self.disk.log.entries.iter().any(is_other) {
            self.disk
                .persist(Persist { snapshot: Some(self.stored.clone()), ..Persist::default() });
        }
        let mut config = Config::shipped();
        config.member = id_of(id);
        config.cluster = CLUSTER;
        let peer = |id| Peer { id: id_of(id), name: String::new(), peer_urls: Vec::new() };
        config.bootstrap = (1..=founders).filter(|_| id <= founders).map(peer).collect();
        config.heartbeat_interval = TICK;
        config.election_timeout = ELECTION_TICKS * TICK;
        config.boot = self.boot;
        config.stands_first = id == 1;
        config.snapshot_catchup_entries = 0;
        let replica = Replica::open(&config, self.stored.clone(), self.disk.log.clone(), self.now);
        self.replica = Some(replica.map_err(|fault| format!("member {id} cannot open: {fault}"))?);
        Ok(())
    }

    fn replica(&mut self) -> &mut Replica {
        self.replica.as_mut().expect("only a member that runs gets inputs")
    }

    fn handle(&mut self, input: ReplicaInput) {
        let now = self.now;
        self.replica().handle(now, input);
    }

    fn feed(&mut self, feed: &Feed, effects: &mut Effects) -> Result<(), Violation> {
        match feed {
            Feed::Log(count) => {
                if let Some(number) = self.write(*count, effects)? {
                    self.handle(ReplicaInput::Persisted { number });
                }
            }
            Feed::State(count) => {
                for (report, position) in self.reports.drain(..count).collect::<Vec<_>>() {
                    let is_change = matches!(report, ToReplica::Changed { .. });
                    if is_change && position.index > self.counted.index {
                        self.counted = position;
                    }
                    self.handle(ReplicaInput::FromState(report));
                }
            }
            Feed::Transport(inputs) => inputs.iter().for_each(|input| self.handle(input.decode())),
            Feed::Timer => {
                let wake = self.replica().poll_timeout();
                let now = wake.map_or(self.now, |wake| wake.at.max(self.now));
                self.now = now;
                self.replica().handle_timeout(now);
            }
        }
        Ok(())
    }

    fn drain(&mut self, effects: &mut Effects) -> Result<(), Violation> {
        let id = self.id;
        while let Some(output) = self.replica().poll_output() {
            match output {
                ReplicaOutput::ToState(message) => self.tell_state(message, effects)?,
                ReplicaOutput::Send { message, .. }
                | ReplicaOutput::SendSnapshot { announcement: message, .. } => {
                    self.check_promise(&message)?;
                    let is_snapshot = message.r#type() == MessageType::MsgSnap;
                    let bytes = message.encode_to_vec().into();
                    effects
                        .sent
                        .push((number_of(message.to), Input::Message { bytes, is_snapshot }));
                }
                ReplicaOutput::Persist(batch) => {
                    if let Some(metadata) = &batch.snapshot {
                        self.counted = metadata.clone();
                    }
                    self.log_queue.push_back(LogItem::Batch(batch));
                }
                ReplicaOutput::Cut { metadata } => {
                    require(metadata.index <= self.stored.index, || {
                        format!("member {id} cuts entry {} before its store has it", metadata.index)
                    })?;
                    effects.claims.push(claim_position(&metadata));
                    self.log_queue.push_back(LogItem::Cut(metadata));
                }
                // Members learn of a change at different times, so messages from unknown peers are
                // normal.
                ReplicaOutput::Misbehaved { how: Misbehaviour::Stranger, .. }
                | ReplicaOutput::Note(_) => {}
                other => return Err(format!("member {id} reports {other:?}").into()),
            }
        }
        Ok(())
    }

    /// Checks that a vote or an acknowledgement would survive a crash.
    fn check_promise(&self, message: &Message) -> Result<(), Violation> {
        let HardState { term, vote, .. } = self.disk.log.hard_state;
        // Each start adopts the term of an installed snapshot, even if the log has not recorded it.
        let term = term.max(self.stored.term);
        let is_written = match message.r#type() {
            _ if message.reject => return Ok(()),
            MessageType::MsgVote => vote == id_of(self.id).get(),
            MessageType::MsgVoteResp => vote == message.to,
            // An answer without an index only tells a deposed leader of the term.
            MessageType::MsgAppResp if message.index > 0 => self.persisted().get() >= message.index,
            _ => return Ok(()),
        };
        let is_durable = term.get() > message.term || (term.get() == message.term && is_written);
        require(is_durable, || {
            format!("member {} sends {} before its log has that", self.id, describe(message))
        })
    }

    fn persisted(&self) -> LogIndex {
        self.disk.log.entries.last().map_or(self.disk.log.metadata.index, |entry| entry.index)
    }

    /// The snapshot of a batch, unless the store has it.
    fn to_install<'a>(&self, item: &'a LogItem) -> Option<&'a SnapshotMetadata> {
        let LogItem::Batch(batch) = item else { return None };
        batch.snapshot.as_ref().filter(|metadata| **metadata != self.stored)
    }

    /// Writes items of the log's queue, and returns the number of the last batch. A snapshot takes
    /// two steps, as in a server: the store has it before the log does.
    fn write(&mut self, count: usize, effects: &mut Effects) -> Result<Option<u64>, Violation> {
        let first = self.log_queue.front().filter(|_| count > 0);
        if let Some(metadata) = first.and_then(|item| self.to_install(item)).cloned() {
            require(metadata.index >= self.applied.index, || {
                format!("member {} goes back to a snapshot of entry {}", self.id, metadata.index)
            })?;
            effects.claims.push(claim_position(&metadata));
            effects.has_installed = true;
            self.stored = metadata.clone();
            self.applied = metadata;
            self.report(ToReplica::Applied { index: self.applied.index, digest: 0 });
            return Ok(None);
        }
        let before = self.disk.log.hard_state;
        let mut number = None;
        for item in self.log_queue.drain(..count) {
            match item {
                LogItem::Batch(batch) => {
                    number = Some(batch.number);
                    self.disk.persist(batch);
                }
                LogItem::Cut(metadata) => self.disk.cut(metadata),
            }
        }
        let after = self.disk.log.hard_state;
        let keeps_vote = after.term == before.term && [0, after.vote].contains(&before.vote);
        require(after.term > before.term || keeps_vote, || {
            format!("member {} replaces {before:?} by {after:?}", self.id)
        })?;
        Ok(number)
    }

    fn report(&mut self, report: ToReplica) {
        self.reports.push_back((report, self.applied.clone()));
    }

    fn propose(&mut self, change: Option<Change>) {
        let (kind, data) = match change {
            Some(Change { kind, member }) => {
                let node_id = id_of(member).get();
                let change = ConfChange { r#type: kind as i32, node_id, ..ConfChange::default() };
                (EntryKind::ConfChange, change.encode_to_vec())
            }
            None => (EntryKind::Normal, format!("m{}", self.id).into_bytes()),
        };
        let id = RequestId(1);
        let data = data.into();
        let in_term = self.role.term;
        self.report(ToReplica::Propose { id, data, kind, in_term, may_forward: true });
    }

    fn tell_state(&mut self, message: ToState, effects: &mut Effects) -> Result<(), Violation> {
        match message {
            ToState::Committed { entries } => {
                entries.iter().try_for_each(|entry| self.apply(entry, effects))?;
                self.report(ToReplica::Applied { index: self.applied.index, digest: 0 });
            }
            ToState::Role(role) => {
                self.role = role;
                let leader = role.leader.map(|id| (Subject::Leader(role.term), id.get()));
                effects.claims.extend(leader);
            }
            ToState::TakeSnapshot => {
                let rows: Arc<dyn StateRead> = Arc::new(Rows::default());
                let metadata = self.applied.clone();
                let snapshot = rows.into();
                self.report(ToReplica::SnapshotTaken { metadata, snapshot });
            }
            _ => {}
        }
        Ok(())
    }

    fn apply(&mut self, entry: &Entry, effects: &mut Effects) -> Result<(), Violation> {
        let Entry { index, term, kind, ref data } = *entry;
        effects.claims.push((Subject::Entry(index), fingerprint((term, data))));
        // An installed snapshot may already cover entries that the replica hands out later.
        if index <= self.stored.index {
            return Ok(());
        }
        require(index == self.applied.index.next() && index <= self.persisted(), || {
            let id = self.id;
            let applied = self.applied.index;
            let persisted = self.persisted();
            format!("member {id} applies entry {index} after {applied}; its log has {persisted}")
        })?;
        self.applied.index = index;
        self.applied.term = term;
        if kind == EntryKind::ConfChange {
            let change = ConfChange::decode(data.clone()).map_err(|error| error.to_string())?;
            apply_change(&mut self.applied.conf_state, &change);
            self.report(ToReplica::Changed { index, is_accepted: true });
        }
        effects.claims.push(claim_position(&self.applied));
        Ok(())
    }
}

fn apply_change(members: &mut ConfState, change: &ConfChange) {
    members.voters.retain(|id| *id != change.node_id);
    members.learners.retain(|id| *id != change.node_id);
    let list = match change.r#type() {
        ConfChangeType::ConfChangeAddNode => &mut members.voters,
        ConfChangeType::ConfChangeAddLearnerNode => &mut members.learners,
        _ => return,
    };
    list.push(change.node_id);
    list.sort_unstable();
}

fn claim_position(metadata: &SnapshotMetadata) -> (Subject, u64) {
    let ConfState { voters, learners, .. } = &metadata.conf_state;
    (Subject::Position(metadata.index), fingerprint((metadata.term, voters, learners)))
}

fn describe_members(ConfState { voters, learners, .. }: &ConfState) -> String {
    let [voters, learners] =
        [voters, learners].map(|ids| Vec::from_iter(ids.iter().copied().map(number_of)));
    match learners.is_empty() {
        true => format!("voters {voters:?}"),
        false => format!("voters {voters:?} and learners {learners:?}"),
    }
}

/// A message in a few words.
pub(super) fn describe(message: &Message) -> String {
    let Message { term, index, commit, .. } = message;
    let snapshot = message.snapshot.as_ref().and_then(|snapshot| snapshot.metadata.as_ref());
    let detail = match (message.r#type(), snapshot) {
        (_, Some(metadata)) => {
            let members = metadata.conf_state.as_ref().map(describe_members).unwrap_or_default();
            format!(", entry {}, {members}", metadata.index)
        }
        _ if message.reject => ", rejected".into(),
        (MessageType::MsgApp, _) => {
            format!(", {} after entry {index}, commit {commit}", message.entries.len())
        }
        (MessageType::MsgAppResp, _) => format!(", entry {index}"),
        _ => String::new(),
    };
    format!("{:?} (term {term}{detail})", message.r#type())
}
