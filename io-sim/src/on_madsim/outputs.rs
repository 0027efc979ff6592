//! Executes the outputs of the state machines, and completes disk operations.
//!
//! A member has two state machines: the replica (consensus) and the state (everything that entries
//! mean). `observer.tell` reports an event to the oracles.

use quorate_core::View;
use quorate_core::error::StorageFault;
use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::member::{
    ReplicaInput, ReplicaOutput, StateInput, StateOutput, ToReplica, ToState,
};
use quorate_core::peer::Message;
use quorate_proto::peer::PeerMessage;
use quorate_proto::raftpb;

use super::host::now;
use super::member::{Ending, Member};
use super::wire::{Body, Packet, post};
use crate::world::disk::DiskAction;
use crate::world::observe::{Observation, Outcome, Sent, Verdict, Violation};
use crate::world::table::Content;

/// Time in nanoseconds after which an unconfirmed snapshot counts as lost.
const SNAPSHOT_TIMEOUT: u64 = 2_000_000_000;

impl Member {
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn execute_replica(&mut self, output: ReplicaOutput) -> Result<(), Ending> {
        let member = self.id;
        match output {
            ReplicaOutput::ToState(message) => {
                if let ToState::Role(role) = message {
                    self.host.lock().role = role;
                }
                self.observer.tell_if_any(Observation::of_message(member, &message));
                self.give_state(StateInput::FromReplica(message));
            }
            ReplicaOutput::Send { to, message } => self.send_raft(to, message, None),
            ReplicaOutput::SendSnapshot { to, announcement, snapshot } => {
                let content = Content::copied(&*snapshot.into_rows());
                self.snapshots.insert(to, now() + SNAPSHOT_TIMEOUT);
                self.send_raft(to, announcement, Some(content.map_err(|it| self.halt(it))?));
            }
            ReplicaOutput::Persist(batch) => {
                if let Some(metadata) = &batch.snapshot {
                    self.conf_state_index.raise(metadata.index);
                }
                let actions = self.host.lock().disk.persist(member, now(), batch);
                self.execute_disk_actions(actions)?;
            }
            ReplicaOutput::Cut { metadata } => {
                let action = self.host.lock().disk.cut(member, metadata);
                self.execute_disk_actions([action])?;
            }
            ReplicaOutput::Misbehaved { from, how } => {
                self.observer.tell(|| Observation::Misbehaved { member, from, how });
            }
            ReplicaOutput::Note(note) => self.observer.tell_note(member, &note),
            ReplicaOutput::Removed => return Err(Ending::Removed),
            ReplicaOutput::Halt(fault) => return Err(self.halt(fault)),
            _ => {}
        }
        Ok(())
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn execute_state(&mut self, output: StateOutput) -> Result<(), Ending> {
        let member = self.id;
        match output {
            StateOutput::ToReplica(message) => {
                self.observer.tell_if_any(self.proposals.observe(member, &message));
                if let ToReplica::Applied { index, digest } = message {
                    self.host.lock().applied = (index, digest);
                    self.observer.tell(|| Observation::Applied { member, index, digest });
                }
                self.give_replica(ReplicaInput::FromState(message));
            }
            StateOutput::Respond { token, result } => {
                let Some(waiting) = self.calls.remove(&token) else { return Ok(()) };
                let call = waiting.call;
                self.proposals.forget(call);
                if result.is_ok() {
                    self.observer.tell(|| Observation::Acknowledged { member, call });
                }
                waiting.conclude(Outcome::of(result).map_err(|fault| self.halt(fault))?);
            }
            StateOutput::ReadReady { token, result } => match result {
                Ok(view) => self.read(token, &view)?,
                Err(refusal) => {
                    if let Some(waiting) = self.calls.remove(&token) {
                        waiting.conclude(Outcome::Refused(refusal));
                    }
                }
            },
            StateOutput::Stream { stream, frame } => {
                // The state never sends more frames than the channel has room for, so a failure
                // means that the stream's task has ended.
                let frames = self.streams.get(&stream);
                if frames.is_some_and(|frames| frames.try_send(frame).is_err()) {
                    self.streams.remove(&stream);
                }
            }
            StateOutput::Publish(view) => self.publish(view),
            StateOutput::Store(batch) => {
                let action = self.host.lock().disk.write(now(), batch);
                self.execute_disk_actions(action)?;
            }
            StateOutput::Send { to, message } => {
                self.observer.tell_if_any(self.proposals.observe_sent(member, &message));
                self.send(to, message, None);
            }
            StateOutput::ReadHistory(read) => self.give_state(read.run()),
            StateOutput::Note(note) => self.observer.tell_note(member, &note),
            StateOutput::Halt(fault) => return Err(self.halt(fault)),
            // There is no bucket here.
            StateOutput::Backup { .. } => {}
            _ => {}
        }
        Ok(())
    }

    /// A member halts because of its storage. This is correct only if a fault was injected.
    pub(super) fn halt(&self, fault: StorageFault) -> Ending {
        match self.host.lock().disk.failing {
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

    fn publish(&mut self, view: View) {
        let (facts, mut host) = (view.facts(), self.host.lock());
        let before = host.view.as_ref().map(|before| &before.facts().members);
        if before != Some(&facts.members) && !facts.members.is_empty() {
            self.observer.tell(|| Observation::of_members(self.id, facts));
        }
        host.view = Some(view);
    }

    fn send_raft(&mut self, to: MemberId, message: Box<raftpb::Message>, rows: Option<Content>) {
        self.observer.tell(|| Observation::Sent(Sent::of(self.id, to, &message)));
        self.send(to, PeerMessage { message: Some(Message::Raft(message)) }, rows);
    }

    fn send(&mut self, to: MemberId, message: PeerMessage, snapshot: Option<Content>) {
        let Some(&address) = self.peers.get(&to) else {
            return self.give_replica(ReplicaInput::Unreachable { to });
        };
        let packet = Packet { from: self.id, body: Body::Message(message, snapshot) };
        post(&self.endpoint, address, packet);
    }

    /// Reports snapshots that were not confirmed in time as failed.
    pub(super) fn forget_snapshots(&mut self) {
        let now = now();
        let timed_out: Vec<_> =
            self.snapshots.iter().filter(|it| *it.1 <= now).map(|it| *it.0).collect();
        for to in timed_out {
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
            let applied = self.host.lock().applied.0;
            let is_kept = self.host.lock().disk.stage(applied, index, content);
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

    /// Processes all disk operations that have completed.
    pub(super) fn settle_disk(&mut self) -> Result<(), Ending> {
        let now = now();
        let completed: Vec<_> = self.due.extract_if(.., |_, at| *at <= now).collect();
        for (operation, _) in completed {
            let actions = self.host.lock().disk.complete(self.id, now, operation);
            self.execute_disk_actions(actions)?;
        }
        Ok(())
    }

    fn execute_disk_actions(
        &mut self,
        all: impl IntoIterator<Item = DiskAction>,
    ) -> Result<(), Ending> {
        for action in all {
            match action {
                DiskAction::Tell(seen) => self.observer.tell(|| seen),
                DiskAction::ToReplica(input) => self.give_replica(input),
                DiskAction::ToState(input) => self.give_state(input),
                DiskAction::Complete(operation, at) => _ = self.due.insert(operation, at),
                DiskAction::Halt(what, rest) => return Err(Ending::Halt(what, rest)),
                DiskAction::Object(oracle, what) => {
                    let verdict = Verdict::Correctness;
                    return Err(Ending::Wrong(Violation { verdict, oracle, what }));
                }
            }
        }
        Ok(())
    }
}
