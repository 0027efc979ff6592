//! A whole disk: executes a member's writes to its log and its store, and returns the `DiskAction`s
//! that the simulator must take as a result.
//!
//! The replica (consensus) writes the log, and the state (applied entries) writes the store. To
//! "cut" the log is to drop its oldest entries. Times are in nanoseconds.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::member::{ReplicaInput, StateInput};
use quorate_core::output::{Batch, Persist};
use quorate_core::storage::SnapshotMetadata;

use super::store::Synced;
use super::{Log, Medium, Pace, Store};
use crate::world::observe::Observation;
use crate::world::plan::Fault;
use crate::world::table::Content;

/// Maximum number of received snapshots that wait for their installation; more are refused.
const STAGED_MAX: usize = 8;

/// An operation that takes time. At most one of each kind is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DiskOperation {
    LogSync,
    StoreWrite,
    StoreSync,
}

/// A disk's request to the simulator.
pub(crate) enum DiskAction {
    /// Report this event to the oracles.
    Tell(Observation),
    ToReplica(ReplicaInput),
    ToState(StateInput),
    /// Call [`Disk::complete`] at this time.
    Complete(DiskOperation, u64),
    /// The member halts with this message, and stays down for this time.
    Halt(String, u64),
    /// Report a violation, because the member has misused its disk: the oracle's name, and the
    /// text.
    Object(&'static str, String),
}

/// The log and the store of a member.
pub(crate) struct Disk {
    pub(crate) log: Log,
    pub(crate) store: Store,
    pub(crate) pace: Pace,
    /// The member's downtime, if the simulator has given it a reason to halt.
    pub(crate) failing: Option<u64>,
    /// The last entry that is durable in the store.
    pub(crate) stored: LogIndex,
    /// Snapshots that were received and are not installed yet, by index.
    staged: BTreeMap<LogIndex, Content>,
}

impl Disk {
    /// An empty disk for the machine of this number.
    pub(crate) fn new(seed: u64, number: usize) -> Self {
        let (log, store, failing, stored, staged) = Default::default();
        Self { log, store, pace: Pace::new(seed, number as u64), failing, stored, staged }
    }

    /// Loses a part of what is not synced.
    pub(crate) fn lose_power(&mut self) {
        self.staged.clear();
        let installed = self.log.crash(self.pace.rng());
        self.store.crash(self.pace.rng(), installed);
    }

    /// Begins a fault of the disk. A stall is limited to `healing`, the time at which all faults
    /// end, because the operations that it delays cannot be rescheduled later.
    pub(crate) fn harm(&mut self, fault: Fault, now: u64, healing: u64) {
        let end = |rest| now.saturating_add(rest).min(healing);
        match fault {
            Fault::SlowDisk { percent, .. } => self.pace.slow_down(percent.max(100)),
            Fault::StallDisk { rest, .. } => {
                self.pace.stall(Medium::Log, end(rest));
                self.pace.stall(Medium::Store, end(rest));
            }
            Fault::StallStore { rest, .. } => self.pace.stall(Medium::Store, end(rest)),
            Fault::HangDisk { .. } => self.pace.hang(),
            Fault::FailSync { rest, .. } => {
                self.pace.fail_next_sync();
                self.failing = Some(rest);
            }
            _ => {}
        }
    }

    /// Keeps a received snapshot until the replica installs it. Returns false if there are too
    /// many.
    pub(crate) fn stage(&mut self, applied: LogIndex, index: LogIndex, content: Content) -> bool {
        self.staged.retain(|index, _| *index > applied);
        let has_room = self.staged.len() < STAGED_MAX;
        if has_room {
            self.staged.insert(index, content);
        }
        has_room
    }

    /// Writes a batch to the log.
    pub(crate) fn persist(
        &mut self,
        member: MemberId,
        now: u64,
        batch: Persist,
    ) -> Vec<DiskAction> {
        let Persist { number, hard_state, entries, snapshot } = batch.clone();
        let index = snapshot.as_ref().map(|metadata| metadata.index);
        let seen = Observation::Persisting { member, number, hard_state, entries, snapshot };
        let mut actions = vec![DiskAction::Tell(seen)];
        let content = index.and_then(|index| self.staged.remove(&index));
        if let (Some(index), None) = (index, &content) {
            let what = format!("installs a snapshot at {index} that never arrived");
            actions.push(DiskAction::Object("snapshot", what));
        } else {
            self.log.write(batch, content);
            actions.extend(self.begin(DiskOperation::LogSync, now));
        }
        actions
    }

    /// Drops the log's entries up to `metadata`. It is a violation if they are not yet durable in
    /// the store.
    pub(crate) fn cut(&mut self, member: MemberId, metadata: SnapshotMetadata) -> DiskAction {
        let index = metadata.index;
        let stored = self.stored;
        if index > stored {
            let what = format!("{member} cuts its log at {index}, stored is {stored}");
            return DiskAction::Object("log-cut", what);
        }
        self.log.cut(metadata.clone());
        DiskAction::Tell(Observation::Cut { member, metadata })
    }

    /// Writes a batch to the store.
    pub(crate) fn write(&mut self, now: u64, batch: Batch) -> Option<DiskAction> {
        self.store.push(batch);
        self.begin(DiskOperation::StoreWrite, now)
    }

    /// Begins an operation, if it has work and none of its kind is under way.
    pub(crate) fn begin(&mut self, operation: DiskOperation, now: u64) -> Option<DiskAction> {
        let Self { log, store, pace, .. } = self;
        let at = match operation {
            DiskOperation::LogSync if log.begin() => pace.synced_at(now, Medium::Log),
            DiskOperation::StoreWrite if store.begin() => pace.written_at(now, Medium::Store),
            DiskOperation::StoreSync if store.begin_sync() => pace.synced_at(now, Medium::Store),
            _ => None,
        };
        Some(DiskAction::Complete(operation, at?))
    }

    /// Completes an operation, and begins the next one.
    pub(crate) fn complete(
        &mut self,
        member: MemberId,
        now: u64,
        operation: DiskOperation,
    ) -> Vec<DiskAction> {
        let mut actions = Vec::new();
        match operation {
            DiskOperation::LogSync => return self.complete_log_sync(member, now),
            DiskOperation::StoreWrite => {
                if let Some(done) = self.store.complete() {
                    let number = done.number;
                    let snapshot = Arc::new(done.snapshot);
                    actions.push(DiskAction::ToState(StateInput::Stored { number, snapshot }));
                    if done.sync {
                        actions.extend(self.begin(DiskOperation::StoreSync, now));
                    }
                }
                actions.extend(self.begin(operation, now));
            }
            DiskOperation::StoreSync => {
                if let Some(Synced { number, index }) = self.store.complete_sync() {
                    self.stored = index;
                    actions.push(DiskAction::Tell(Observation::Synced { member, index }));
                    actions.push(DiskAction::ToState(StateInput::Synced { number }));
                }
                if self.store.owes_sync() {
                    actions.extend(self.begin(operation, now));
                }
            }
        }
        actions
    }

    fn complete_log_sync(&mut self, member: MemberId, now: u64) -> Vec<DiskAction> {
        if let Some(rest) = self.failing
            && self.pace.take_failure()
        {
            return vec![DiskAction::Halt("fsync of the log failed".into(), rest)];
        }
        let mut actions = Vec::new();
        let Some(done) = self.log.complete() else { return actions };
        if let Some((metadata, content)) = done.installed {
            self.store.install(content.clone());
            self.staged.retain(|index, _| *index > metadata.index);
            self.stored = metadata.index;
            let snapshot = Arc::new(content);
            actions.push(DiskAction::Tell(Observation::Installed { member, metadata }));
            actions.push(DiskAction::ToState(StateInput::Installed { snapshot }));
        }
        actions.push(DiskAction::Tell(Observation::Persisted { member, number: done.number }));
        actions.push(DiskAction::ToReplica(ReplicaInput::Persisted { number: done.number }));
        actions.extend(self.begin(DiskOperation::LogSync, now));
        actions
    }
}
