//! Replication by a leader that never changes.
//!
//! This is a minimal stand-in for the core's `Replica`, the consensus state machine, for tests of
//! the simulator itself. The first member leads, and there is only one term. `Planted::EarlyAck`
//! turns on a deliberate bug: entries are sent and acknowledged before they are durable.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::error::StorageFault;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::member::{Config, ReplicaInput, ReplicaOutput, ToReplica, ToState};
use quorate_core::output::Persist;
use quorate_core::storage::{Entry, HardState, LogContents, SnapshotMetadata};
use quorate_core::time::{Duration, Time, Wake};
use quorate_core::{Machine, Role};
use quorate_proto::raftpb;
use quorate_proto::raftpb::MessageType as Kind;

use super::Planted;

pub(super) const TERM: u64 = 1;

/// A replica whose leader never changes.
pub(crate) struct Replica {
    me: MemberId,
    peers: Vec<MemberId>,
    planted: Planted,
    metadata: SnapshotMetadata,
    entries: VecDeque<Entry>,
    /// The number of the last batch that was given to the log.
    number: u64,
    /// Batches that are not persisted yet, with the last index of each.
    unpersisted: VecDeque<(u64, u64)>,
    persisted: u64,
    commit: u64,
    /// Index of the last entry that was passed to the state.
    delivered: u64,
    /// Last index of each follower.
    matched: BTreeMap<MemberId, u64>,
    /// Index of the next entry to send to each follower.
    next: BTreeMap<MemberId, u64>,
    wants_snapshot: bool,
    outputs: VecDeque<ReplicaOutput>,
    tick: Duration,
    tick_at: Time,
}

impl Replica {
    pub(super) fn open(
        config: &Config,
        stored: SnapshotMetadata,
        log: LogContents,
        now: Time,
        planted: Planted,
    ) -> Result<Self, StorageFault> {
        let last = log.metadata.index.0 + log.entries.len() as u64;
        let mut replica = Self {
            me: config.member,
            peers: config.bootstrap.iter().map(|peer| peer.id).collect(),
            planted,
            metadata: log.metadata,
            entries: log.entries.into(),
            number: 0,
            unpersisted: VecDeque::new(),
            persisted: last,
            commit: log.hard_state.commit.0.clamp(stored.index.0, last),
            delivered: stored.index.0,
            matched: BTreeMap::new(),
            next: BTreeMap::new(),
            wants_snapshot: false,
            outputs: VecDeque::new(),
            tick: config.heartbeat_interval,
            tick_at: now,
        };
        let role =
            Role { term: Term(TERM), leader: Some(replica.leader()), is_leader: replica.leads() };
        replica.outputs.push_back(ReplicaOutput::ToState(ToState::Role(role)));
        replica.deliver_committed();
        Ok(replica)
    }

    /// All members are voters for ever.
    pub(super) fn conf_state(&self) -> raftpb::ConfState {
        let voters = self.peers.iter().map(|peer| peer.0).collect();
        raftpb::ConfState { voters, ..raftpb::ConfState::default() }
    }

    fn leader(&self) -> MemberId {
        self.peers[0]
    }

    fn leads(&self) -> bool {
        self.me == self.leader()
    }

    fn last(&self) -> u64 {
        self.metadata.index.0 + self.entries.len() as u64
    }

    fn tell_state(&mut self, message: ToState) {
        self.outputs.push_back(ReplicaOutput::ToState(message));
    }

    fn message(&self, to: MemberId, kind: Kind) -> Box<raftpb::Message> {
        let to = to.0;
        let from = self.me.0;
        let commit = self.commit;
        let r#type = kind.into();
        Box::new(raftpb::Message { r#type, to, from, term: TERM, commit, ..<_>::default() })
    }

    fn send(&mut self, to: MemberId, kind: Kind, fill: impl FnOnce(&mut raftpb::Message)) {
        let mut message = self.message(to, kind);
        fill(&mut message);
        self.outputs.push_back(ReplicaOutput::Send { to, message });
    }

    fn persist(&mut self, entries: Vec<Entry>, snapshot: Option<SnapshotMetadata>) {
        self.number += 1;
        self.unpersisted.push_back((self.number, self.last()));
        let commit = LogIndex(self.commit);
        self.outputs.push_back(ReplicaOutput::Persist(Persist {
            number: self.number,
            hard_state: Some(HardState { term: Term(TERM), vote: self.leader().0, commit }),
            entries,
            snapshot,
        }));
    }

    fn append(&mut self, data: bytes::Bytes) {
        let index = LogIndex(self.last() + 1);
        let entry = Entry { term: Term(TERM), index, data, ..Entry::default() };
        self.entries.push_back(entry.clone());
        self.persist(vec![entry], None);
    }

    /// Passes the entries that are both committed and persisted here to the state.
    fn deliver_committed(&mut self) {
        let upto = self.commit.min(self.persisted);
        if upto <= self.delivered {
            return;
        }
        let skip = (self.delivered - self.metadata.index.0) as usize;
        let take = (upto - self.delivered) as usize;
        let entries = self.entries.iter().skip(skip).take(take).cloned().collect();
        self.delivered = upto;
        self.tell_state(ToState::CommitIndex { index: LogIndex(upto) });
        self.tell_state(ToState::Committed { entries });
    }

    fn advance_commit(&mut self) {
        let mut all: Vec<_> = self.peers.iter().map(|p| self.matched.get(p).copied()).collect();
        all[0] = Some(self.persisted);
        all.sort();
        let quorum = all[(all.len() - 1) / 2].unwrap_or(0);
        self.commit = self.commit.max(quorum);
        self.deliver_committed();
    }

    fn send_appends(&mut self) {
        for to in self.peers.clone().into_iter().skip(1) {
            let next = *self.next.entry(to).or_insert(self.persisted + 1);
            if next <= self.metadata.index.0 {
                if !std::mem::replace(&mut self.wants_snapshot, true) {
                    self.tell_state(ToState::TakeSnapshot);
                }
                continue;
            }
            let skip = (next - 1 - self.metadata.index.0) as usize;
            // There are no terms, so entries that the leader might lose in a crash must not be
            // sent.
            let is_early = self.planted == Planted::EarlyAck;
            let upto = if is_early { self.last() } else { self.persisted };
            let take = upto.saturating_sub(next - 1).min(64) as usize;
            let entries = self.entries.iter().skip(skip).take(take).map(|entry| raftpb::Entry {
                term: entry.term.0,
                index: entry.index.0,
                data: entry.data.clone(),
                ..raftpb::Entry::default()
            });
            let entries = entries.collect();
            self.send(to, Kind::MsgApp, |message| {
                message.index = next - 1;
                message.entries = entries;
            });
        }
    }

    fn handle_append(&mut self, message: raftpb::Message) {
        if message.index > self.last() {
            let index = self.last();
            return self.send(self.leader(), Kind::MsgAppResp, |reply| {
                reply.index = index;
                reply.reject = true;
            });
        }
        let last = self.last();
        let new: Vec<_> = message
            .entries
            .into_iter()
            .filter(|entry| entry.index > last)
            .map(|entry| Entry {
                term: Term(entry.term),
                index: LogIndex(entry.index),
                data: entry.data,
                ..Entry::default()
            })
            .collect();
        self.commit = self.commit.max(message.commit.min(last + new.len() as u64));
        self.entries.extend(new.iter().cloned());
        if !new.is_empty() {
            self.persist(new, None);
        }
        if self.planted == Planted::EarlyAck || self.unpersisted.is_empty() {
            self.acknowledge(self.last());
        }
        self.deliver_committed();
    }

    fn acknowledge(&mut self, index: u64) {
        self.send(self.leader(), Kind::MsgAppResp, |reply| reply.index = index);
    }

    fn install_snapshot(&mut self, message: &raftpb::Message) {
        let snapshot = message.snapshot.as_ref();
        let Some(meta) = snapshot.and_then(|s| s.metadata.as_ref()) else { return };
        if meta.index <= self.last() {
            return self.acknowledge(self.persisted);
        }
        self.metadata = snapshot_metadata(meta.index);
        self.entries.clear();
        self.commit = meta.index;
        self.delivered = meta.index;
        let metadata = self.metadata.clone();
        self.persist(Vec::new(), Some(metadata));
    }

    fn handle_state(&mut self, message: ToReplica) {
        match message {
            ToReplica::Propose { data, .. } if self.leads() => self.append(data),
            ToReplica::Propose { data, .. } => {
                let entry = raftpb::Entry { data, ..raftpb::Entry::default() };
                self.send(self.leader(), Kind::MsgProp, |message| message.entries = vec![entry]);
            }
            ToReplica::Barrier { context } if self.leads() => {
                self.tell_state(ToState::BarrierReached { context, index: LogIndex(self.commit) });
            }
            ToReplica::Barrier { context } => self.tell_state(ToState::BarrierLost { context }),
            ToReplica::Synced { metadata } if metadata.index.0 > self.metadata.index.0 + 20 => {
                let compacted = (metadata.index.0 - self.metadata.index.0) as usize;
                self.entries.drain(..compacted);
                self.metadata = metadata.clone();
                self.outputs.push_back(ReplicaOutput::Cut { metadata });
            }
            ToReplica::SnapshotTaken { metadata, snapshot } => {
                self.wants_snapshot = false;
                let index = metadata.index.0;
                let announced = raftpb::SnapshotMetadata { index, term: TERM, ..<_>::default() };
                let head = raftpb::Snapshot { metadata: Some(announced), ..<_>::default() };
                for (&to, _) in self.next.iter().filter(|it| *it.1 <= self.metadata.index.0) {
                    let mut announcement = self.message(to, Kind::MsgSnap);
                    announcement.snapshot = Some(head.clone());
                    let snapshot = snapshot.clone();
                    self.outputs.push_back(ReplicaOutput::SendSnapshot {
                        to,
                        announcement,
                        snapshot,
                    });
                }
            }
            _ => {}
        }
    }

    fn handle_peer(&mut self, from: MemberId, message: raftpb::Message) {
        if message.to != self.me.0 {
            return;
        }
        match message.r#type() {
            Kind::MsgProp if self.leads() => {
                message.entries.into_iter().for_each(|entry| self.append(entry.data));
            }
            Kind::MsgApp => self.handle_append(message),
            Kind::MsgSnap => self.install_snapshot(&message),
            Kind::MsgAppResp if self.leads() => {
                if !message.reject {
                    let matched = self.matched.entry(from).or_default();
                    *matched = message.index.max(*matched);
                }
                self.next.insert(from, message.index + 1);
                self.advance_commit();
            }
            _ => {}
        }
    }
}

/// Snapshot metadata with the only term.
pub(super) fn snapshot_metadata(index: u64) -> SnapshotMetadata {
    SnapshotMetadata { index: LogIndex(index), term: Term(TERM), ..SnapshotMetadata::default() }
}

impl Machine for Replica {
    type Input = ReplicaInput;
    type Output = ReplicaOutput;

    fn handle(&mut self, _: Time, input: ReplicaInput) {
        match input {
            ReplicaInput::FromState(message) => self.handle_state(message),
            ReplicaInput::Peer { from, message } => self.handle_peer(from, *message),
            ReplicaInput::Persisted { number } => {
                while let Some((_, last)) = self.unpersisted.pop_front_if(|first| first.0 <= number)
                {
                    self.persisted = last;
                }
                if self.leads() {
                    self.advance_commit()
                } else {
                    self.acknowledge(self.persisted)
                }
                self.deliver_committed();
            }
            _ => {}
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.tick_at = now + self.tick;
        if self.leads() {
            self.send_appends();
        }
    }

    fn poll_output(&mut self) -> Option<ReplicaOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        Some(Wake { at: self.tick_at, timer: "tick" })
    }
}
