//! Handles the messages from `State`, the state machine that applies entries: proposals, read
//! barriers (ReadIndex requests), and how far it has applied and stored.

use alloc::format;

use super::Replica;
use super::proposals::Proposal;
use crate::error::StorageFault;
use crate::ids::{BarrierId, LogIndex};
use crate::limits;
use crate::member::{ReplicaOutput, ToReplica, ToState};

impl Replica {
    pub(super) fn handle_state(&mut self, message: ToReplica) -> Result<(), StorageFault> {
        match message {
            ToReplica::Propose { id, data, kind, in_term, may_forward } => {
                let named = self.next_deadline.take().filter(|(named, _)| *named == id);
                let deadline = named.map(|(_, at)| at);
                self.proposals.push(Proposal {
                    id,
                    data,
                    kind,
                    in_term,
                    may_forward,
                    deadline,
                    is_withdrawn: false,
                });
            }
            ToReplica::Deadline { id, at } => self.next_deadline = Some((id, at)),
            ToReplica::Barrier { context } => self.handle_barrier(context),
            ToReplica::Applied { index, .. } => self.handle_applied(index)?,
            ToReplica::Changed { index, is_accepted } => self.handle_changed(index, is_accepted),
            ToReplica::Synced { metadata } => self.handle_synced(metadata.index)?,
            ToReplica::SnapshotTaken { metadata, snapshot } => {
                self.awaits_snapshot = false;
                self.pinned.replace(metadata.index, snapshot);
                // A snapshot from the leader may have been installed since this one was taken.
                self.pinned.handle_cut(self.snapshot);
                self.node.offer_snapshot(&metadata)?;
            }
            ToReplica::WantSnapshot => {
                self.wants_snapshot = true;
                self.ask_snapshot();
            }
            ToReplica::Watched { has_watchers } => self.has_watchers = has_watchers,
            ToReplica::Paused { is_paused } => {
                self.fitness.iter_mut().for_each(|fitness| fitness.is_paused = is_paused);
            }
            ToReplica::Withdraw { id } => self.withdraw(id),
            ToReplica::Published { members } => self.node.note_published(members),
            ToReplica::PauseReplication { to, in_term } => {
                if self.role.is_leader && self.role.term == in_term {
                    // Raft may still wait for the transfer of a snapshot that was withheld.
                    for resumed in self.paused.replace(to) {
                        self.node.handle_snapshot_sent(resumed, false);
                    }
                }
            }
            ToReplica::TransferLeader { to, why } => {
                self.hand_over(to, why);
            }
        }
        Ok(())
    }

    pub(super) fn tell_state(&mut self, message: ToState) {
        self.outputs.push_back(ReplicaOutput::ToState(message));
    }

    fn handle_barrier(&mut self, barrier: BarrierId) {
        let has_leader = self.node.role().leader.is_some();
        if !has_leader || self.barriers.waiting() >= limits::PENDING_READS_MAX {
            self.tell_state(ToState::BarrierLost { context: barrier });
            return;
        }
        let context = self.barriers.ask(barrier);
        self.node.ask_read(context);
    }

    fn handle_changed(&mut self, index: LogIndex, is_accepted: bool) {
        let effect = self.node.handle_changed(index, is_accepted);
        // The fastest followers may no longer be a quorum of the new membership.
        if self.read_quorum.forget() {
            self.node.ping();
        }
        self.end_batches();
        self.heard.retain(|member, _| self.node.has_member(*member));
        self.leadership.answered.retain(|member, _| self.node.has_member(*member));
        self.announce_role(effect.gave_up);
        if effect.is_removed {
            crate::probe!("member applied its own removal");
        }
    }

    fn handle_applied(&mut self, index: LogIndex) -> Result<(), StorageFault> {
        let emitted = self.node.emitted();
        let limit = emitted.min(self.node.persisted());
        if index > limit && index <= emitted && self.unsynced.is_installing() {
            // The snapshot being installed counts as applied once its batch is persisted.
            return Ok(());
        }
        if index > limit {
            return Err(StorageFault::new(format!("{index} applied, {limit} handed out")));
        }
        self.node.handle_applied(index);
        self.backlog.apply(index);
        Ok(())
    }

    fn handle_synced(&mut self, index: LogIndex) -> Result<(), StorageFault> {
        if index <= self.stored {
            return Ok(());
        }
        // Durable entries are applied, even if `Applied` arrives later.
        self.handle_applied(index)?;
        if self.node.applied() < index {
            return Ok(());
        }
        self.stored = index;
        self.backlog.store(index);
        if self.unsynced.is_installing() {
            return Ok(());
        }
        if let Some(metadata) = self.node.cut(index, &self.cut_rule) {
            self.snapshot = metadata.index;
            self.pinned.handle_cut(metadata.index);
            self.outputs.push_back(ReplicaOutput::Cut { metadata });
        }
        if cfg!(debug_assertions) {
            self.node.check_cut(index, &self.cut_rule);
        }
        Ok(())
    }
}
