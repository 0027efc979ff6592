//! Executes the outputs of the state machines.
//!
//! A member has two: the replica (consensus) and the state (everything that entries mean). `node`
//! is the index of the member's machine. `tell` and `tell_shell` report an event to the oracles,
//! and `object` reports a violation.

use prost::Message as _;
use quorate_core::Response;
use quorate_core::error::Refusal;
use quorate_core::ids::MemberId;
use quorate_core::lifecycle::Input;
use quorate_core::member::{
    ReplicaInput, ReplicaOutput, Snapshot, StateInput, StateOutput, ToReplica, ToState,
};
use quorate_core::peer::Message;
use quorate_core::storage::EntryKind;
use quorate_core::watch::{HistoryRead, HistorySlices};
use quorate_proto::peer::PeerMessage;
use quorate_proto::raftpb::{self, MessageType};

use super::node::{AppliedState, Part};
use super::releases::date_report;
use crate::world::backup::single::OWN_TOKEN;
use crate::world::client::ToClient;
use crate::world::disk::{DiskAction, DiskOperation};
use crate::world::driver::{Event, MILLISECOND, Phase, SECOND, World};
use crate::world::factory::Factory;
use crate::world::faults::aim::Moment;
use crate::world::faults::losses::DAMAGE;
use crate::world::observations::troubles::Trouble;
use crate::world::observe::{CallId, Observation, Observer, Outcome, Sent, Stop, Verdict};
use crate::world::queue::Class;
use crate::world::shell_observation::ShellObservation;
use crate::world::table::Content;

impl<F: Factory, O: Observer> World<F, O> {
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(crate) fn execute_replica(&mut self, node: usize, output: ReplicaOutput) {
        let member = self.nodes[node].id();
        let now = self.now();
        match output {
            ReplicaOutput::ToState(message) => {
                if matches!(message, ToState::TakeSnapshot) {
                    self.nodes[node].cuts_log_from = None;
                }
                self.forward_to_state(node, message);
            }
            ReplicaOutput::Send { to, message } => self.send_raft(node, to, message, None),
            ReplicaOutput::SendSnapshot { to, announcement, snapshot } => {
                self.send_raft(node, to, announcement, Some(snapshot));
            }
            ReplicaOutput::Persist(batch) => {
                if !batch.entries.is_empty() || batch.snapshot.is_some() {
                    self.nodes[node].log_changed_at = now;
                }
                if let Some(metadata) = &batch.snapshot {
                    self.nodes[node].conf_state_index.raise(metadata.index);
                    self.calm.disturbed_at = now;
                }
                let actions = self.nodes[node].disk.persist(member, now, batch);
                self.execute_disk_actions(node, actions);
            }
            ReplicaOutput::Cut { metadata } => {
                self.note_cut(node, metadata.index);
                let action = self.nodes[node].disk.cut(member, metadata);
                self.execute_disk_actions(node, [action]);
            }
            ReplicaOutput::Misbehaved { from, how } => {
                self.tell(&Observation::Misbehaved { member, from, how });
            }
            ReplicaOutput::Note(note) => {
                self.tell_note(member, &note);
                self.follow_fitness(node, &note);
                let has_one_history = self.nodes[node].is_member() && self.exception.is_none();
                self.twins.follow(node, &note, has_one_history);
                if let Some(input) = Input::of_note(&note) {
                    self.turn_lifecycle(node, Some(input));
                }
            }
            ReplicaOutput::Removed if self.join.is_some() => self.leave_cluster(node),
            ReplicaOutput::Removed => self.retire(node),
            ReplicaOutput::Halt(fault) => self.halt(node, fault.what),
            _ => {}
        }
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    pub(crate) fn execute_state(&mut self, node: usize, output: StateOutput) {
        let member = self.nodes[node].id();
        let now = self.now();
        self.tell_shell(&ShellObservation::Emitted { member, output: &output });
        match output {
            StateOutput::ToReplica(message) => self.forward_to_replica(node, message),
            StateOutput::Respond { token: OWN_TOKEN, .. } => {
                self.nodes[node].proposals.forget(CallId(OWN_TOKEN.get()));
            }
            StateOutput::Respond { token, result } => {
                self.respond(node, CallId(token.get()), result)
            }
            StateOutput::ReadReady { token, result } => {
                let call = CallId(token.get());
                match result {
                    Ok(view) => {
                        self.change_limits(node, token, &view);
                        self.read(node, call, &view);
                    }
                    Err(refusal) => self.answer(node, call, Outcome::Refused(refusal)),
                }
            }
            StateOutput::Stream { stream, frame } if quorate_core::watch::is_sent_away(&frame) => {
                self.end_stream(node, stream);
            }
            StateOutput::Stream { stream, mut frame } => {
                self.follow_frame(node, stream, &mut frame);
                self.follow_for_gateway(stream, &frame);
                self.pass_on(node, stream, ToClient::Frame { stream, frame });
            }
            StateOutput::Publish(view) => self.publish(node, view),
            StateOutput::Store(batch) => {
                self.calm.stored_at = now;
                let action = self.nodes[node].disk.write(now, batch);
                self.execute_disk_actions(node, action);
            }
            StateOutput::ReadHistory(read) => self.begin_history_read(node, read),
            StateOutput::Backup { .. } if !self.nodes[node].is_member() => {}
            StateOutput::Backup { changes, leads } => self.show_to_backup(node, changes, leads),
            StateOutput::Send { to, mut message } => {
                let proposed = self.nodes[node].proposals.observe_sent(member, &message);
                proposed.inspect(|seen| self.tell(seen));
                date_report(&mut message, || self.reports_older(node));
                self.send(node, to, message, None);
            }
            StateOutput::Note(note) => {
                self.follow_repair(node, &note);
                self.tell_note(member, &note);
            }
            StateOutput::Halt(fault) => self.halt(node, fault.what),
            _ => {}
        }
    }

    fn forward_to_state(&mut self, node: usize, message: ToState) {
        let member = self.nodes[node].id();
        if let ToState::Role(role) = message {
            self.nodes[node].role = role;
            if self.is_surviving(node) {
                self.calm.role_changed_at = self.now();
            }
            self.note_role(node);
        } else if let ToState::Committed { entries } = &message {
            self.rest.note_committed(entries);
        } else if let ToState::Followers(followers) = &message {
            // A follower may fall silent between the replica's finding and the end of its turn.
            let first = self.nodes[node].turns[Part::Replica as usize].first_clock;
            let clock = first.unwrap_or_else(|| self.nodes[node].clock.local(self.now()));
            self.tell_shell(&ShellObservation::FollowersFound { member, clock, followers });
        }
        Observation::of_message(member, &message).inspect(|seen| self.tell(seen));
        match &message {
            ToState::Role(role) if role.leader.is_some() => {
                self.check_election(node);
                self.nodes[node].host.elections.forget_shown();
            }
            ToState::Committed { entries } => self.note_commits(node, entries),
            _ => {}
        }
        self.give_state(node, StateInput::FromReplica(message));
    }

    fn forward_to_replica(&mut self, node: usize, message: ToReplica) {
        let member = self.nodes[node].id();
        self.nodes[node].proposals.observe(member, &message).inspect(|seen| self.tell(seen));
        match message {
            // The deadline belongs to the next proposal. It is held back so that it is dropped too
            // if that proposal is refused below.
            ToReplica::Deadline { .. } => {
                return self.nodes[node].proposals.deadline = Some(message);
            }
            ToReplica::Propose { id, ref data, kind, in_term, .. } => {
                let deadline = self.nodes[node].proposals.deadline.take();
                if kind == EntryKind::ConfChange
                    && let Ok(change) = &raftpb::ConfChange::decode(data.clone())
                {
                    self.tell_shell(&ShellObservation::ChangeAllowed { member, change });
                }
                // A replica may refuse a proposal under load.
                let chance = self.plan.fault_profile.refuse as u32;
                if self.phase == Phase::Faults && self.nodes[node].rng.hits(chance) {
                    self.count_fired("refused");
                    self.trouble(node, Trouble::Overload, 0);
                    return self.forward_to_state(node, ToState::ProposalDropped { id, in_term });
                }
                if let Some(deadline) = deadline {
                    self.give_replica(node, ReplicaInput::FromState(deadline));
                }
            }
            ToReplica::Applied { index, digest } => {
                let digest = if self.etcd.has_joined { 0 } else { digest };
                self.nodes[node].applied = AppliedState { index, digest };
                let past = self.past.entry(member).or_default();
                past.applied = past.applied.max(index);
                self.tell(&Observation::Applied { member, index, digest });
            }
            ToReplica::WantSnapshot => self.aim(member, Moment::NeedsRepair),
            _ => {}
        }
        self.give_replica(node, ReplicaInput::FromState(message));
    }

    fn send_raft(
        &mut self,
        node: usize,
        to: MemberId,
        message: Box<raftpb::Message>,
        snapshot: Option<Snapshot>,
    ) {
        let sent = Sent::of(self.nodes[node].id(), to, &message);
        self.note_promise(node, sent);
        self.note_vote(node, sent);
        self.note_acknowledgement(node, sent);
        if !matches!(sent.kind, MessageType::MsgPreVote | MessageType::MsgPreVoteResp) {
            self.nodes[node].term = sent.term.max(self.nodes[node].term);
        }
        if sent.kind == MessageType::MsgAppResp && !sent.reject {
            let acknowledged = &mut self.nodes[node].acknowledged;
            *acknowledged = sent.index.max(*acknowledged);
        }
        self.tell(&Observation::Sent(sent));
        self.perform(self.etcd.check(self.now(), node, sent.from, &message));
        let actions = self.etcd.follow_sent(self.now(), node, sent);
        self.perform(actions);
        let content = snapshot.and_then(|it| Content::copied(&*it.into_rows()).ok());
        self.send(node, to, PeerMessage { message: Some(Message::Raft(message)) }, content);
    }

    /// A member halts because of its storage. This is correct only if the simulator injected a
    /// fault.
    pub(crate) fn halt(&mut self, node: usize, what: String) {
        let member = self.nodes[node].id();
        match self.nodes[node].disk.failing {
            Some(rest) => self.crash(node, rest, Stop::Halt(what)),
            // The disk itself works, so the operator restarts the member.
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

    fn respond(&mut self, node: usize, call: CallId, result: Result<Response, Refusal>) {
        self.nodes[node].proposals.forget(call);
        if result.is_ok() {
            self.tell(&Observation::Acknowledged { member: self.nodes[node].id(), call });
            self.tell_compacted(node, call);
        }
        if matches!(result, Ok(Response::Put(_))) {
            self.note_written();
        }
        match Outcome::of(result) {
            Ok(outcome) => self.answer(node, call, outcome),
            Err(fault) => self.halt(node, fault.what),
        }
    }

    fn begin_history_read(&mut self, node: usize, read: HistoryRead) {
        let usual_end = self.now() + MILLISECOND / 10;
        // In production, the reading thread may have to wait for a processor, or for the disk.
        let at = self.orders[node].delay(usual_end, 20 * MILLISECOND);
        self.note_step(node, Part::State, at);
        self.nodes[node].is_reading_history = true;
        self.queue.push(at, Class::Disk, Event::HistoryRead(node, self.nodes[node].boot, read));
    }

    pub(crate) fn complete_history_read(&mut self, node: usize, read: &HistoryRead) {
        self.nodes[node].is_reading_history = false;
        // Injected read faults must happen inside a call of the state, where their effect is
        // checked. If one is pending, return nothing, so that the state does the read itself.
        let input = match self.nodes[node].read_fault {
            Some(_) => StateInput::HistoryRead(HistorySlices::default()),
            None => read.run(),
        };
        self.give_state(node, input);
    }

    pub(crate) fn complete_on_disk(&mut self, node: usize, operation: DiskOperation) {
        let member = self.nodes[node].id();
        let now = self.now();
        let disk = &mut self.nodes[node].disk;
        let mut actions = disk.complete(member, now, operation);
        // Production also syncs a store that is idle, or that has much to lose. Frequent syncs
        // would leave a crash nothing to lose.
        let order = &mut self.orders[node];
        if operation == DiskOperation::StoreWrite && order.departs() && order.rng.below(16) == 0 {
            actions.extend(disk.begin(DiskOperation::StoreSync, now));
        }
        self.execute_disk_actions(node, actions);
    }

    fn execute_disk_actions(&mut self, node: usize, actions: impl IntoIterator<Item = DiskAction>) {
        for action in actions {
            match action {
                DiskAction::Tell(seen) => self.tell(&seen),
                DiskAction::ToReplica(input) => self.give_replica(node, input),
                DiskAction::ToState(input) => self.give_state(node, input),
                DiskAction::Complete(operation, at) => {
                    let event = Event::Disk(node, self.nodes[node].boot, operation);
                    let at = self.orders[node].delay(at, longest_wait(operation));
                    self.note_disk_work(node, operation, at);
                    self.queue.push(at, Class::Disk, event);
                }
                DiskAction::Halt(what, rest) => self.crash(node, rest, Stop::Halt(what)),
                DiskAction::Object(oracle, what) => self.object(Verdict::Correctness, oracle, what),
            }
        }
    }
}

/// The time for which production's threads let work for the disk wait, to gather more of it.
const fn longest_wait(operation: DiskOperation) -> u64 {
    match operation {
        DiskOperation::LogSync => MILLISECOND,
        DiskOperation::StoreWrite => 20 * MILLISECOND,
        DiskOperation::StoreSync => SECOND,
    }
}
