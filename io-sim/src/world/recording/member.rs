//! The replayed state, and the store below it.
//!
//! A recording has the inputs of a real member's `State`. After each "drain", the taking of all
//! waiting outputs, it also has the applied entry and an outline (a summary) of the outputs, which
//! the replay must reproduce. A checkpoint is a copy of the store from which a replay can begin.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use quorate_core::Machine as _;
use quorate_core::error::StorageFault;
use quorate_core::ids::RequestId;
use quorate_core::member::{Config, State, StateInput, StateOutput, ToReplica};
use quorate_core::output::Batch;
use quorate_core::recording::events::{Action, Beginning, Event};
use quorate_core::recording::{Applied, Drain, Outline, Reason, Unreadable};
use quorate_core::storage::{Rows, StateRead, Table};
use quorate_core::time::Time;

use super::observations::Observations;
use super::{Difference, ReplayObserver};
use crate::world::engine::describe::Describe as _;

/// A state that is fed a recording.
pub(super) struct ReplayedMember {
    state: State,
    store: Arc<SharedRows>,
    /// Batches that the store does not have yet.
    batches: VecDeque<Batch>,
    /// Number of the last batch in the store.
    stored: u64,
    /// Number of installed snapshots.
    epoch: u64,
    now: Time,
    /// The outline of all outputs; `None` if the state was not recorded from its start.
    outline: Option<Outline>,
    applied: Applied,
    /// Whether the recording has digests: not with hashed values.
    has_digests: bool,
    observations: Observations,
    /// The last entry in the checkpoint.
    checkpoint_index: u64,
    lines: VecDeque<String>,
    lines_max: usize,
}

impl ReplayedMember {
    /// Opens a state from a checkpoint.
    pub(super) fn open(
        begin: &Beginning,
        rows: Rows,
        observer: &mut dyn ReplayObserver,
    ) -> Result<Self, StorageFault> {
        let store = Arc::new(SharedRows(RwLock::new(rows)));
        let now = Time(begin.now);
        let config = Config::from(begin.config.clone());
        let state = State::open(&config, store.clone(), now)?;
        let is_exact = begin.reason() == Reason::Started;
        let index = state.snapshot_metadata().index.get();
        let mut this = Self {
            applied: Applied { index, digest: state.digest() },
            has_digests: !begin.has_hashed_values,
            observations: Observations::new(config.member, is_exact),
            state,
            store,
            batches: VecDeque::new(),
            stored: 0,
            epoch: 0,
            now,
            outline: is_exact.then(Outline::default),
            checkpoint_index: index,
            lines: VecDeque::new(),
            lines_max: 0,
        };
        if !is_exact {
            this.state.continue_after(RequestId(begin.last_proposal));
            for event in &begin.context {
                // All of these were known when they were written.
                let _ = this.feed(event.clone(), observer);
            }
        }
        Ok(this)
    }

    /// Replaces the store by a leader's snapshot.
    pub(super) fn install(
        &mut self,
        begin: &Beginning,
        rows: Rows,
        observer: &mut dyn ReplayObserver,
    ) {
        self.now = Time(begin.now);
        self.observations.start_over();
        self.epoch += 1;
        self.batches.clear();
        *self.store.write() = rows;
        let snapshot: Arc<dyn StateRead> = self.store.clone();
        self.handle(StateInput::Installed { snapshot }, observer);
    }

    /// Feeds an event. Returns a difference between what was recorded and what happened.
    pub(super) fn feed(
        &mut self,
        event: Event,
        observer: &mut dyn ReplayObserver,
    ) -> Result<Option<Difference>, Unreadable> {
        self.now.0 += event.after;
        let action = event.action.ok_or(Unreadable::Unknown)?;
        let action = match action {
            Action::Drain(drain) => return Ok(self.drain(drain, observer)),
            Action::Timeout(()) => {
                self.note(|| "<timeout".to_owned());
                self.state.handle_timeout(self.now);
                return Ok(None);
            }
            Action::Stored(number) => Action::Stored(self.write(number)),
            // A state that was opened from a checkpoint numbers its batches differently.
            Action::Synced(_) if self.outline.is_none() => Action::Synced(self.stored),
            Action::Committed(mut committed) => {
                committed.entries.retain(|entry| entry.index > self.checkpoint_index);
                Action::Committed(committed)
            }
            action => action,
        };
        let snapshot: Arc<dyn StateRead> = self.store.clone();
        if let Some(input) = action.input(&snapshot)? {
            self.handle(input, observer);
        }
        Ok(None)
    }

    fn handle(&mut self, input: StateInput, observer: &mut dyn ReplayObserver) {
        self.note(|| input.describe());
        if observer.is_observing()
            && let Some(seen) = self.observations.of_input(&input)
        {
            observer.push(self.now, seen);
        }
        self.state.handle(self.now, input);
    }

    /// Writes the batches up to `number` to the store, or all of them if the replay numbers its
    /// batches differently. Returns the number of the last batch in the store.
    fn write(&mut self, number: u64) -> u64 {
        let is_exact = self.outline.is_some();
        let mut rows = self.store.write();
        while let Some(batch) = self.batches.pop_front_if(|it| !is_exact || it.number <= number) {
            rows.write(&batch.writes);
            self.stored = batch.number;
        }
        self.stored
    }

    /// Takes all outputs, and compares them with those that were recorded.
    fn drain(&mut self, recorded: Drain, observer: &mut dyn ReplayObserver) -> Option<Difference> {
        let mut applied = None;
        while let Some(output) = self.state.poll_output() {
            self.note(|| output.describe());
            if let Some(outline) = &mut self.outline {
                outline.push(&output);
            }
            if let StateOutput::ToReplica(ToReplica::Applied { index, digest }) = output {
                let digest = if self.has_digests { digest } else { 0 };
                applied = Some(Applied { index: index.get(), digest });
            }
            match output {
                StateOutput::Store(batch) if batch.epoch == self.epoch => {
                    self.batches.push_back(batch);
                }
                output if observer.is_observing() => {
                    if let Some(seen) = self.observations.of_output(output) {
                        observer.push(self.now, seen);
                    }
                }
                _ => {}
            }
        }
        self.applied = applied.unwrap_or(self.applied);
        // The checkpoint has entries that were applied after its segment began.
        let is_in_checkpoint = recorded.applied.is_some_and(|it| it.index <= self.checkpoint_index);
        if applied != recorded.applied && !is_in_checkpoint {
            return Some(Difference::State { recorded: recorded.applied, replayed: applied });
        }
        let is_different = self.outline.is_some_and(|outline| outline.get() != recorded.outline);
        is_different.then_some(Difference::Outputs)
    }

    /// Whether the state was recorded from its start.
    pub(super) fn is_exact(&self) -> bool {
        self.outline.is_some()
    }

    /// The time of the last event.
    pub(super) fn now(&self) -> Time {
        self.now
    }

    /// The state after the last entry.
    pub(super) fn applied(&self) -> Applied {
        self.applied
    }

    /// Keeps that many lines from now on.
    pub(super) fn keep_lines(&mut self, lines: usize) {
        self.lines_max = lines;
    }

    /// Takes out the last lines.
    pub(super) fn take_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines).into()
    }

    fn note(&mut self, describe: impl FnOnce() -> String) {
        if self.lines_max == 0 {
            return;
        }
        if self.lines.len() == self.lines_max {
            self.lines.pop_front();
        }
        self.lines.push_back(format!("{} {}", self.now, describe()));
    }
}

/// A store whose readers see later writes, unlike those of a real snapshot.
struct SharedRows(RwLock<Rows>);

impl SharedRows {
    fn read(&self) -> RwLockReadGuard<'_, Rows> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Rows> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StateRead for SharedRows {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        self.read().get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        self.read().scan(table, from, until, visit)
    }
}
