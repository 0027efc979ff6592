//! Executes the outputs of the state machines, and completes disk operations.

use std::sync::Arc;

use prost::Message as _;
use quorate_core::error::Refusal;
use quorate_core::ids::{RequestId, Term};
use quorate_core::output::{Batch, Note, Persist};
use quorate_core::peer::Message;
use quorate_core::start::HistoryInput;
use quorate_core::storage::{EntryKind, SnapshotMetadata};
use quorate_core::{ReplicaInput, ReplicaOutput, Response, StateInput, StateOutput};
use quorate_proto::peer::PeerMessage;
use quorate_proto::raftpb::{self, MessageType};

use super::client::ToClient;
use super::disk::Medium;
use super::disk::store::Synced;
use super::driver::{Event, MILLISECOND, Phase, World, shared};
use super::losses::DAMAGE;
use super::node::Build;
use super::observe::{CallId, Observation, Observer, Outcome, Sent, Stop, Verdict};
use super::queue::Class;
use super::releases::date_report;
use super::shell_observation::ShellObservation;
use super::single::OWN_TOKEN;

impl<B: Build, O: Observer> World<B, O> {
    pub(super) fn execute_replica(&mut self, node: usize, output: ReplicaOutput) {
        let member = self.nodes[node].id();
        match output {
            ReplicaOutput::Send { to, message } => {
                self.tell_sent(node, to, &message);
                self.check_for_etcd(node, &message);
                self.send(node, to, PeerMessage { message: Some(Message::Raft(message)) });
            }
            ReplicaOutput::Persist(persist) => self.persist(node, persist),
            ReplicaOutput::Committed { entries } => {
                self.tell(&Observation::Committed { member, entries: entries.clone() });
                self.give_state(node, StateInput::Committed { entries });
            }
            ReplicaOutput::CommitIndex { index } => {
                self.tell(&Observation::CommitIndex { member, index });
                self.give_state(node, StateInput::CommitIndex { index });
            }
            ReplicaOutput::BarrierReached { context, index } => {
                self.give_state(node, StateInput::BarrierReached { context, index });
            }
            ReplicaOutput::BarrierLost { context } => {
                self.give_state(node, StateInput::BarrierLost { context });
            }
            ReplicaOutput::ProposalDropped { id, in_term } => {
                self.give_state(node, StateInput::ProposalDropped { id, in_term });
            }
            ReplicaOutput::Role(role) => {
                self.nodes[node].role = role;
                self.tell(&Observation::Role { member, role });
                self.give_state(node, StateInput::Role(role));
            }
            ReplicaOutput::Followers(followers) => {
                let clock = self.nodes[node].clock.local(self.now());
                self.tell_shell(&ShellObservation::FollowersFound {
                    member,
                    clock,
                    followers: &followers,
                });
                self.give_state(node, StateInput::Followers(followers));
            }
            ReplicaOutput::TakeSnapshot => self.give_state(node, StateInput::TakeSnapshot),
            ReplicaOutput::Cut { metadata } => self.cut_log(node, metadata),
            ReplicaOutput::Misbehaved { from, how } => {
                self.tell(&Observation::Misbehaved { member, from, how });
            }
            ReplicaOutput::Note(note) => {
                self.tell(&Observation::Noted { member, note: note.clone() });
                if let Note::DataLost { leader } = note {
                    self.turn_check(node, Some(HistoryInput::DataLost { leader }));
                }
            }
            ReplicaOutput::Removed => self.retire(node),
            ReplicaOutput::Halt(fault) => self.halt(node, fault.what),
        }
    }

    fn tell_sent(&mut self, node: usize, to: quorate_core::ids::MemberId, m: &raftpb::Message) {
        let sent = Sent::of(self.nodes[node].id(), to, m);
        if sent.kind == MessageType::MsgAppResp && !sent.reject {
            let acknowledged = &mut self.nodes[node].acknowledged;
            *acknowledged = sent.index.max(*acknowledged);
        }
        self.tell(&Observation::Sent(sent));
    }

    /// A member halts because of its storage. This is correct only if the simulator injected a
    /// fault.
    pub(super) fn halt(&mut self, node: usize, what: String) {
        let member = self.nodes[node].id();
        match self.nodes[node].failing {
            Some(rest) => self.crash(node, rest, Stop::Halt(what)),
            // Its operator starts it again: the disk is fine.
            None if what.starts_with(DAMAGE) && self.is_beyond_repair(node) => {
                self.crash(node, 100 * MILLISECOND, Stop::Halt(what));
            }
            None => {
                let text = format!("member {member} halts although its disk has no fault: {what}");
                self.crash(node, u64::MAX, Stop::Halt(what));
                self.object(Verdict::Crash, "halt", text);
            }
        }
    }

    fn persist(&mut self, node: usize, persist: Persist) {
        let seen = Observation::Persisting {
            member: self.nodes[node].id(),
            number: persist.number,
            hard_state: persist.hard_state,
            entries: persist.entries.clone(),
            snapshot: persist.snapshot.clone(),
        };
        self.tell(&seen);
        if let Some(metadata) = &persist.snapshot {
            self.nodes[node].note_conf_state(metadata.index);
        }
        let snapshot = match &persist.snapshot {
            Some(metadata) => match self.nodes[node].staged.remove(&metadata.index) {
                Some(content) => Some(content),
                None => {
                    let what =
                        format!("installs a snapshot at {} that never arrived", metadata.index);
                    return self.object(Verdict::Correctness, "snapshot", what);
                }
            },
            None => None,
        };
        self.nodes[node].log.write(persist, snapshot);
        self.begin_log(node);
    }

    fn begin_log(&mut self, node: usize) {
        let now = self.queue.now();
        let member = &mut self.nodes[node];
        if member.log.begin()
            && let Some(at) = member.pace.synced_at(now, Medium::Log)
        {
            self.queue.push(at, Class::Disk, Event::LogDone(node, member.boot));
        }
    }

    pub(super) fn log_done(&mut self, node: usize) {
        let member = self.nodes[node].id();
        if let Some(rest) = self.nodes[node].failing
            && self.nodes[node].pace.take_failure()
        {
            return self.crash(node, rest, Stop::Halt(String::from("fsync of the log failed")));
        }
        let Some(done) = self.nodes[node].log.complete() else { return };
        if let Some((metadata, content)) = done.installed {
            self.nodes[node].store.install(content.clone());
            self.nodes[node].staged.retain(|index, _| *index > metadata.index);
            self.nodes[node].stored = metadata.index;
            self.tell(&Observation::Installed { member, metadata });
            self.give_state(node, StateInput::Installed { snapshot: shared(content) });
        }
        self.tell(&Observation::Persisted { member, number: done.number });
        self.give_replica(node, ReplicaInput::Persisted { number: done.number });
        self.begin_log(node);
    }

    fn cut_log(&mut self, node: usize, metadata: SnapshotMetadata) {
        let member = self.nodes[node].id();
        let stored = self.nodes[node].stored;
        if metadata.index > stored {
            let what = format!("{member} cuts its log at {}, stored is {stored}", metadata.index);
            self.object(Verdict::Correctness, "log-cut", what);
        }
        self.tell(&Observation::Cut { member, metadata: metadata.clone() });
        self.nodes[node].log.cut(metadata);
    }

    pub(super) fn execute_state(&mut self, node: usize, output: StateOutput) {
        let member = self.nodes[node].id();
        match output {
            StateOutput::Respond { token: OWN_TOKEN, .. } => {
                self.nodes[node].proposals.forget(CallId(OWN_TOKEN.get()));
            }
            StateOutput::Respond { token, result } => {
                self.respond(node, CallId(token.get()), result)
            }
            StateOutput::ReadReady { token, result } => {
                let call = CallId(token.get());
                match result {
                    Ok(view) => self.read(node, call, &view),
                    Err(refusal) => self.answer(node, call, Outcome::Refused(refusal)),
                }
            }
            StateOutput::Stream { stream, frame } => {
                self.pass_on(node, stream, ToClient::Frame { stream, frame });
            }
            StateOutput::Publish(view) => self.publish(node, view),
            StateOutput::Propose { id, data, kind, in_term, may_forward } => {
                self.tell_proposed(node, id, in_term, kind, &data);
                self.tell_change(node, kind, &data);
                let input = ReplicaInput::Propose { id, data, kind, in_term, may_forward };
                self.give_proposal(node, id, in_term, input);
            }
            StateOutput::Changed { index, is_accepted } => {
                self.give_replica(node, ReplicaInput::Changed { index, is_accepted });
            }
            StateOutput::TransferLeader { to, why } => {
                self.give_replica(node, ReplicaInput::TransferLeader { to, why });
            }
            StateOutput::Published { members } => {
                self.give_replica(node, ReplicaInput::Published { members });
            }
            StateOutput::PauseReplication { to, in_term } => {
                self.give_replica(node, ReplicaInput::PauseReplication { to, in_term });
            }
            StateOutput::WantSnapshot => self.give_replica(node, ReplicaInput::WantSnapshot),
            StateOutput::Barrier { context } => {
                self.give_replica(node, ReplicaInput::Barrier { context });
            }
            StateOutput::Applied { index, digest } => {
                let digest = if self.etcd.has_joined { 0 } else { digest };
                self.nodes[node].applied = (index, digest);
                self.tell(&Observation::Applied { member, index, digest });
                self.give_replica(node, ReplicaInput::Applied { index });
            }
            StateOutput::Store(batch) => self.store(node, batch),
            StateOutput::SnapshotTaken { metadata, snapshot } => {
                self.nodes[node].pinned = Some((metadata.clone(), snapshot));
                self.give_replica(node, ReplicaInput::SnapshotTaken { metadata });
            }
            StateOutput::Synced { metadata } => {
                self.give_replica(node, ReplicaInput::Synced { metadata })
            }
            StateOutput::Send { to, mut message } => {
                self.tell_change_request(node, &message);
                let member = &self.nodes[node];
                date_report(&self.setup, &member.config, member.boot, &mut message);
                self.send(node, to, message);
            }
            StateOutput::Note(note) => {
                self.nodes[node].repairs += u32::from(note == Note::Repaired);
                self.tell(&Observation::Noted { member, note });
            }
            StateOutput::Halt(fault) => self.halt(node, fault.what),
        }
    }

    fn respond(&mut self, node: usize, call: CallId, result: Result<Response, Refusal>) {
        self.nodes[node].proposals.forget(call);
        if result.is_ok() {
            self.tell(&Observation::Acknowledged { member: self.nodes[node].id(), call });
            self.tell_compacted(node, call);
        }
        match Outcome::of(result) {
            Ok(outcome) => self.answer(node, call, outcome),
            Err(fault) => self.halt(node, fault.what),
        }
    }

    fn tell_change(&mut self, node: usize, kind: EntryKind, data: &bytes::Bytes) {
        if kind == EntryKind::ConfChange
            && let Ok(change) = &raftpb::ConfChange::decode(data.clone())
        {
            self.tell_shell(&ShellObservation::ChangeAllowed {
                member: self.nodes[node].id(),
                change,
            });
        }
    }

    /// Gives a proposal to the replica, which may refuse it.
    fn give_proposal(&mut self, node: usize, id: RequestId, in_term: Term, it: ReplicaInput) {
        if self.is_refused(node) {
            self.give_state(node, StateInput::ProposalDropped { id, in_term });
        } else {
            self.give_replica(node, it);
        }
    }

    /// A membership change that is forwarded to the leader counts as proposed.
    fn tell_change_request(&mut self, node: usize, message: &PeerMessage) {
        if let Some(Message::ChangeRequest(change)) = &message.message {
            self.tell_proposed(
                node,
                RequestId(change.id),
                Term(change.term),
                EntryKind::ConfChange,
                &change.change,
            );
        }
    }

    /// Whether the replica refuses a proposal, as it may under load.
    fn is_refused(&mut self, node: usize) -> bool {
        let chance = self.plan.fault_profile.refuse as u32;
        let is_refused = self.phase == Phase::Faults && self.nodes[node].rng.hits(chance);
        if is_refused {
            self.count_fired("refused");
        }
        is_refused
    }

    fn tell_proposed(
        &mut self,
        node: usize,
        id: RequestId,
        term: Term,
        kind: EntryKind,
        data: &bytes::Bytes,
    ) {
        let member = self.nodes[node].id();
        let call = self.nodes[node].proposals.take(member, id, kind, data);
        self.tell(&Observation::Proposed { member, id, term, call, data: data.clone() });
    }

    fn store(&mut self, node: usize, batch: Batch) {
        self.nodes[node].store.push(batch);
        self.begin_store(node);
    }

    fn begin_store(&mut self, node: usize) {
        let now = self.queue.now();
        let member = &mut self.nodes[node];
        if member.store.begin()
            && let Some(at) = member.pace.written_at(now, Medium::Store)
        {
            self.queue.push(at, Class::Disk, Event::StoreDone(node, member.boot));
        }
    }

    pub(super) fn store_done(&mut self, node: usize) {
        if let Some(done) = self.nodes[node].store.complete() {
            let snapshot = Arc::new(done.snapshot);
            self.give_state(node, StateInput::Stored { number: done.number, snapshot });
            if done.sync {
                self.begin_store_sync(node);
            }
        }
        self.begin_store(node);
    }

    fn begin_store_sync(&mut self, node: usize) {
        let now = self.queue.now();
        let member = &mut self.nodes[node];
        if member.store.begin_sync()
            && let Some(at) = member.pace.synced_at(now, Medium::Store)
        {
            self.queue.push(at, Class::Disk, Event::StoreSynced(node, member.boot));
        }
    }

    pub(super) fn store_synced(&mut self, node: usize) {
        if let Some(Synced { number, index }) = self.nodes[node].store.complete_sync() {
            let member = self.nodes[node].id();
            self.nodes[node].stored = index;
            self.tell(&Observation::Synced { member, index });
            self.give_state(node, StateInput::Synced { number });
        }
        if self.nodes[node].store.owes_sync() {
            self.begin_store_sync(node);
        }
    }
}
