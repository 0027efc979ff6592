//! Executes the outputs of the state machines, and completes disk operations.

use std::sync::Arc;

use quorate_core::error::StorageFault;
use quorate_core::ids::{LogIndex, MemberId, RequestId, Term};
use quorate_core::output::{Batch, Persist};
use quorate_core::peer::{Class as MessageClass, Message};
use quorate_core::storage::{EntryKind, SnapshotMetadata};
use quorate_core::{ReplicaInput, ReplicaOutput, StateInput, StateOutput, View};
use quorate_proto::peer::PeerMessage;

use super::host::now;
use super::member::{Ending, Member};
use super::wire::{Body, Packet, post};
use crate::world::disk::Medium;
use crate::world::disk::store::Synced;
use crate::world::observe::{Observation, Outcome, Sent, Verdict, Violation};
use crate::world::table::Content;

/// Time in nanoseconds after which an unconfirmed snapshot counts as lost.
const SNAPSHOT_TIMEOUT: u64 = 2_000_000_000;
/// Maximum number of received snapshots that wait for their installation; more are refused.
const STAGED_MAX: usize = 8;

/// A violation of the contract between the state machines and their shell.
fn wrong(oracle: &'static str, what: String) -> Ending {
    Ending::Wrong(Violation { verdict: Verdict::Correctness, oracle, what })
}

impl Member {
    pub(super) fn execute_replica(&mut self, output: ReplicaOutput) -> Result<(), Ending> {
        let member = self.id;
        match output {
            ReplicaOutput::Send { to, message } => {
                self.observer.tell(|| Observation::Sent(Sent::of(member, to, &message)));
                self.send(to, PeerMessage { message: Some(Message::Raft(message)) });
            }
            ReplicaOutput::Persist(persist) => self.persist(persist)?,
            ReplicaOutput::Committed { entries } => {
                self.observer.tell(|| Observation::Committed { member, entries: entries.clone() });
                self.give_state(StateInput::Committed { entries });
            }
            ReplicaOutput::CommitIndex { index } => {
                self.observer.tell(|| Observation::CommitIndex { member, index });
                self.give_state(StateInput::CommitIndex { index });
            }
            ReplicaOutput::BarrierReached { context, index } => {
                self.give_state(StateInput::BarrierReached { context, index });
            }
            ReplicaOutput::BarrierLost { context } => {
                self.give_state(StateInput::BarrierLost { context });
            }
            ReplicaOutput::ProposalDropped { id, in_term } => {
                self.give_state(StateInput::ProposalDropped { id, in_term });
            }
            ReplicaOutput::Role(role) => {
                self.host.lock().role = role;
                self.observer.tell(|| Observation::Role { member, role });
                self.give_state(StateInput::Role(role));
            }
            ReplicaOutput::Followers(followers) => {
                self.give_state(StateInput::Followers(followers));
            }
            ReplicaOutput::TakeSnapshot => self.give_state(StateInput::TakeSnapshot),
            ReplicaOutput::Cut { metadata } => self.cut_log(metadata)?,
            ReplicaOutput::Misbehaved { from, how } => {
                self.observer.tell(|| Observation::Misbehaved { member, from, how });
            }
            ReplicaOutput::Note(note) => self.note(note),
            ReplicaOutput::Removed => return Err(Ending::Removed),
            ReplicaOutput::Halt(fault) => return Err(self.halt(fault)),
        }
        Ok(())
    }

    pub(super) fn execute_state(&mut self, output: StateOutput) -> Result<(), Ending> {
        let member = self.id;
        match output {
            StateOutput::Respond { token, result } => {
                let Some(waiting) = self.calls.remove(&token) else { return Ok(()) };
                let call = waiting.call;
                self.proposals.forget(call);
                if result.is_ok() {
                    self.observer.tell(|| Observation::Acknowledged { member, call });
                }
                waiting.conclude(Outcome::of(result).map_err(|fault| self.halt(fault))?);
            }
            StateOutput::ReadReady { token, result: Ok(view) } => self.read(token, &view)?,
            StateOutput::ReadReady { token, result: Err(refusal) } => {
                if let Some(waiting) = self.calls.remove(&token) {
                    waiting.conclude(Outcome::Refused(refusal));
                }
            }
            StateOutput::Stream { stream, frame } => {
                // There are never more frames than credit: if the channel is full, the stream's
                // task has ended.
                let frames = self.streams.get(&stream);
                if frames.is_some_and(|frames| frames.try_send(frame).is_err()) {
                    self.streams.remove(&stream);
                }
            }
            StateOutput::Publish(view) => self.publish(view),
            StateOutput::Propose { id, data, kind, in_term, may_forward } => {
                self.tell_proposed(id, in_term, kind, &data);
                self.give_replica(ReplicaInput::Propose { id, data, kind, in_term, may_forward });
            }
            StateOutput::Changed { index, is_accepted } => {
                self.give_replica(ReplicaInput::Changed { index, is_accepted });
            }
            StateOutput::TransferLeader { to, why } => {
                self.give_replica(ReplicaInput::TransferLeader { to, why });
            }
            StateOutput::Published { members } => {
                self.give_replica(ReplicaInput::Published { members });
            }
            StateOutput::PauseReplication { to, in_term } => {
                self.give_replica(ReplicaInput::PauseReplication { to, in_term });
            }
            StateOutput::WantSnapshot => self.give_replica(ReplicaInput::WantSnapshot),
            StateOutput::Barrier { context } => {
                self.give_replica(ReplicaInput::Barrier { context });
            }
            StateOutput::Applied { index, digest } => {
                self.host.lock().applied = (index, digest);
                self.observer.tell(|| Observation::Applied { member, index, digest });
                self.give_replica(ReplicaInput::Applied { index });
            }
            StateOutput::Store(batch) => self.store(batch),
            StateOutput::SnapshotTaken { metadata, snapshot } => {
                self.pinned = Some((metadata.clone(), snapshot));
                self.give_replica(ReplicaInput::SnapshotTaken { metadata });
            }
            StateOutput::Synced { metadata } => {
                self.give_replica(ReplicaInput::Synced { metadata })
            }
            StateOutput::Send { to, message } => {
                self.tell_change_request(&message);
                self.send(to, message);
            }
            StateOutput::Note(note) => self.note(note),
            StateOutput::Halt(fault) => return Err(self.halt(fault)),
        }
        Ok(())
    }

    /// A membership change that is forwarded to the leader counts as proposed.
    fn tell_change_request(&mut self, message: &PeerMessage) {
        if let Some(Message::ChangeRequest(change)) = &message.message {
            self.tell_proposed(
                RequestId(change.id),
                Term(change.term),
                EntryKind::ConfChange,
                &change.change,
            );
        }
    }

    /// A member halts because of its storage. This is correct only if a fault was injected.
    pub(super) fn halt(&self, fault: StorageFault) -> Ending {
        match self.host.lock().failing {
            Some(rest) => Ending::Halt(fault.what, rest),
            None => {
                let what = format!(
                    "member {} halts although its disk has no fault: {}",
                    self.id, fault.what
                );
                Ending::Wrong(Violation { verdict: Verdict::Crash, oracle: "halt", what })
            }
        }
    }

    fn tell_proposed(&mut self, id: RequestId, term: Term, kind: EntryKind, data: &bytes::Bytes) {
        let member = self.id;
        let call = self.proposals.take(member, id, kind, data);
        self.observer.tell(|| Observation::Proposed { member, id, term, call, data: data.clone() });
    }

    /// Publishes a member's view.
    fn publish(&mut self, view: View) {
        let facts = &view.facts;
        let mut host = self.host.lock();
        let before = host.view.as_ref().map(|before| &before.facts.members);
        if before != Some(&facts.members) && !facts.members.is_empty() {
            let (member, index) = (self.id, facts.applied);
            let list = facts.members.iter().map(|it| (MemberId(it.id), it.is_learner)).collect();
            self.observer.tell(|| Observation::Members { member, index, list });
        }
        host.view = Some(view);
    }

    /// The replica uses the configuration of that entry, or of a later one.
    pub(super) fn note_conf_state(&mut self, index: LogIndex) {
        self.conf_state_index = self.conf_state_index.max(index);
        self.has_new_conf_state = true;
    }

    /// Reports the replica's `ConfState`, if it may have changed.
    pub(super) fn tell_conf_state(&mut self) {
        if std::mem::take(&mut self.has_new_conf_state) {
            let (member, index) = (self.id, self.conf_state_index);
            self.observer.tell(|| Observation::ConfState {
                member,
                index,
                conf_state: self.replica.conf_state(),
            });
        }
    }

    /// Sends a message to another member. A `MsgSnap` is sent only with its snapshot.
    fn send(&mut self, to: MemberId, message: PeerMessage) {
        let (Some(&address), Some(body)) = (self.peers.get(&to), &message.message) else {
            return self.give_replica(ReplicaInput::Unreachable { to });
        };
        let snapshot = match body {
            Message::Raft(raft) if MessageClass::of(body) == MessageClass::Snapshot => {
                let meta = raft.snapshot.as_ref().and_then(|it| it.metadata.as_ref());
                let Some(content) = meta.and_then(|meta| self.snapshot_at(LogIndex(meta.index)))
                else {
                    return self.give_replica(ReplicaInput::SnapshotSent { to, delivered: false });
                };
                self.snapshots.insert(to, now() + SNAPSHOT_TIMEOUT);
                Some(content)
            }
            _ => None,
        };
        let packet = Packet { from: self.id, body: Body::Message(message, snapshot) };
        post(&self.endpoint, address, packet);
    }

    fn snapshot_at(&self, index: LogIndex) -> Option<Content> {
        let (metadata, snapshot) = self.pinned.as_ref()?;
        (metadata.index == index).then(|| Content::copied(snapshot.as_ref()).ok())?
    }

    /// Reports snapshots that were not confirmed in time as failed.
    pub(super) fn forget_snapshots(&mut self) {
        let now = now();
        let late: Vec<_> =
            self.snapshots.iter().filter(|it| *it.1 <= now).map(|it| *it.0).collect();
        for to in late {
            self.snapshots.remove(&to);
            self.give_replica(ReplicaInput::SnapshotSent { to, delivered: false });
        }
    }

    pub(super) fn take_packet(&mut self, Packet { from, body }: Packet) {
        let (message, snapshot) = match body {
            Body::Message(message, snapshot) => (message.message, snapshot),
            Body::Snapshot { is_kept: delivered } => {
                if self.snapshots.remove(&from).is_some() {
                    self.give_replica(ReplicaInput::SnapshotSent { to: from, delivered });
                }
                return;
            }
        };
        if let (Some(Message::Raft(raft)), Some(content)) = (&message, snapshot) {
            let meta = raft.snapshot.as_ref().and_then(|it| it.metadata.as_ref());
            let Some(index) = meta.map(|meta| LogIndex(meta.index)) else { return };
            let is_kept = self.stage(index, content);
            if let Some(&address) = self.peers.get(&from) {
                let packet = Packet { from: self.id, body: Body::Snapshot { is_kept } };
                post(&self.endpoint, address, packet);
            }
            if !is_kept {
                return;
            }
        }
        let Some(message) = message else { return };
        match StateInput::from_peer(from, message) {
            Ok(input) => self.give_state(input),
            Err(message) => self.give_replica(ReplicaInput::Peer { from, message }),
        }
    }

    /// Keeps a received snapshot until the replica installs it. Returns false if there are too
    /// many.
    fn stage(&mut self, index: LogIndex, content: Content) -> bool {
        let applied = self.host.lock().applied.0;
        self.staged.retain(|index, _| *index > applied);
        let has_room = self.staged.len() < STAGED_MAX;
        if has_room {
            self.staged.insert(index, content);
        }
        has_room
    }

    fn persist(&mut self, persist: Persist) -> Result<(), Ending> {
        let member = self.id;
        self.observer.tell(|| Observation::Persisting {
            member,
            number: persist.number,
            hard_state: persist.hard_state,
            entries: persist.entries.clone(),
            snapshot: persist.snapshot.clone(),
        });
        let mut snapshot = None;
        if let Some(metadata) = &persist.snapshot {
            self.note_conf_state(metadata.index);
            snapshot = self.staged.remove(&metadata.index);
            if snapshot.is_none() {
                let what = format!("installs a snapshot at {} that never arrived", metadata.index);
                return Err(wrong("snapshot", what));
            }
        }
        self.host.lock().log.write(persist, snapshot);
        self.begin_log();
        Ok(())
    }

    fn begin_log(&mut self) {
        let host = &mut *self.host.lock();
        if host.log.begin() {
            self.due.log = host.pace.synced_at(now(), Medium::Log);
        }
    }

    /// Processes all disk operations that have completed.
    pub(super) fn settle_disk(&mut self) -> Result<(), Ending> {
        let now = now();
        let is_over = |at: &mut u64| *at <= now;
        if self.due.log.take_if(is_over).is_some() {
            self.log_done()?;
        }
        if self.due.store.take_if(is_over).is_some() {
            self.store_done();
        }
        if self.due.sync.take_if(is_over).is_some() {
            self.store_synced();
        }
        Ok(())
    }

    fn log_done(&mut self) -> Result<(), Ending> {
        let member = self.id;
        let done = {
            let host = &mut *self.host.lock();
            if let Some(rest) = host.failing
                && host.pace.take_failure()
            {
                return Err(Ending::Halt(String::from("fsync of the log failed"), rest));
            }
            host.log.complete()
        };
        let Some(done) = done else { return Ok(()) };
        if let Some((metadata, content)) = done.installed {
            {
                let host = &mut *self.host.lock();
                host.store.install(content.clone());
                host.stored = metadata.index;
            }
            self.staged.retain(|index, _| *index > metadata.index);
            self.observer.tell(|| Observation::Installed { member, metadata });
            self.give_state(StateInput::Installed { snapshot: Arc::new(content) });
        }
        let number = done.number;
        self.observer.tell(|| Observation::Persisted { member, number });
        self.give_replica(ReplicaInput::Persisted { number });
        self.begin_log();
        Ok(())
    }

    fn cut_log(&mut self, metadata: SnapshotMetadata) -> Result<(), Ending> {
        let host = &mut *self.host.lock();
        if metadata.index > host.stored {
            let (member, stored) = (self.id, host.stored);
            let what = format!("{member} cuts its log at {}, stored is {stored}", metadata.index);
            return Err(wrong("log-cut", what));
        }
        self.observer.tell(|| Observation::Cut { member: self.id, metadata: metadata.clone() });
        host.log.cut(metadata);
        Ok(())
    }

    fn store(&mut self, batch: Batch) {
        self.host.lock().store.push(batch);
        self.begin_store();
    }

    fn begin_store(&mut self) {
        let host = &mut *self.host.lock();
        if host.store.begin() {
            self.due.store = host.pace.written_at(now(), Medium::Store);
        }
    }

    fn store_done(&mut self) {
        let done = self.host.lock().store.complete();
        if let Some(done) = done {
            let snapshot = Arc::new(done.snapshot);
            self.give_state(StateInput::Stored { number: done.number, snapshot });
            if done.sync {
                self.begin_store_sync();
            }
        }
        self.begin_store();
    }

    fn begin_store_sync(&mut self) {
        let host = &mut *self.host.lock();
        if host.store.begin_sync() {
            self.due.sync = host.pace.synced_at(now(), Medium::Store);
        }
    }

    fn store_synced(&mut self) {
        let (last, is_owing) = {
            let host = &mut *self.host.lock();
            let last = host.store.complete_sync();
            host.stored = last.map_or(host.stored, |last| last.index);
            (last, host.store.owes_sync())
        };
        if let Some(Synced { number, index }) = last {
            self.observer.tell(|| Observation::Synced { member: self.id, index });
            self.give_state(StateInput::Synced { number });
        }
        if is_owing {
            self.begin_store_sync();
        }
    }
}
