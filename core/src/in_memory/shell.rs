//! The minimal shell: it feeds a member's two state machines, and executes all their outputs.
//!
//! A *shell* is the program around the core that does the I/O. The *replica* is the state machine
//! for consensus, and the *state* applies committed entries. A *view* is an immutable snapshot that
//! the state publishes for reads.

use alloc::collections::BTreeMap;

use super::executor::Executor;
use super::{Disk, Outbox, Packet};
use crate::Machine;
use crate::error::StorageFault;
use crate::ids::{LogIndex, MemberId};
use crate::member::{Config, Replica, ReplicaInput, ReplicaOutput};
use crate::member::{Snapshot, State, StateInput, StateOutput};
use crate::output::Persist;
use crate::peer::Message;
use crate::time::{Time, Wake};

/// One member. Give its state machines inputs, and then call [`settle`](Self::settle). To see or
/// hold outputs, poll the state machines yourself and execute those outputs that may pass.
pub struct Shell<R = Replica, S = State> {
    /// The consensus state machine.
    pub replica: R,
    /// The key-value state machine.
    pub state: S,
    /// The log and the store.
    pub disk: Disk,
    /// The time of the next input.
    pub now: Time,
    /// The results.
    pub outbox: Outbox,
    id: MemberId,
    /// Received snapshots, until the replica installs one.
    received: BTreeMap<LogIndex, Snapshot>,
    /// Number of snapshots installed since the member was opened. Each batch for the store carries
    /// the epoch in which it was made.
    epoch: u64,
    /// Number of tokens and streams that clients have used.
    pub(super) calls: u64,
}

impl Shell {
    /// Opens a member. The state comes first, because it knows how far the store has got.
    /// The disk must be this member's own, and [`Config::boot`] must have been increased as its
    /// documentation requires.
    pub fn open(config: &Config, disk: Disk, now: Time) -> Result<Self, StorageFault> {
        let state = State::open(config, disk.store.clone(), now)?;
        let replica = Replica::open(config, state.snapshot_metadata(), disk.log.clone(), now)?;
        Ok(Self::new(config.member, replica, state, disk, now))
    }
}

impl<R, S> Shell<R, S>
where
    R: Machine<Input = ReplicaInput, Output = ReplicaOutput>,
    S: Machine<Input = StateInput, Output = StateOutput>,
{
    /// Creates a member of any two state machines that were opened from this disk.
    pub fn new(id: MemberId, replica: R, state: S, disk: Disk, now: Time) -> Self {
        let (outbox, received) = Default::default();
        Self { replica, state, disk, now, outbox, id, received, epoch: 0, calls: 0 }
    }

    /// Whether a server's process would have ended.
    pub fn has_stopped(&self) -> bool {
        self.outbox.is_removed || self.outbox.fault.is_some()
    }

    /// The next instant at which [`handle_timeout`](Self::handle_timeout) must be called.
    pub fn poll_timeout(&self) -> Option<Wake> {
        let wake = Wake::earlier(self.replica.poll_timeout(), self.state.poll_timeout());
        wake.filter(|_| !self.has_stopped())
    }

    /// Fires the timers that are due.
    pub fn handle_timeout(&mut self) {
        self.replica.handle_timeout(self.now);
        self.state.handle_timeout(self.now);
    }

    /// Passes in another member's message, with the snapshot that it announces.
    pub fn deliver(&mut self, from: MemberId, message: Message, snapshot: Option<Snapshot>) {
        match StateInput::from_peer(from, message) {
            Ok(input) => self.state.handle(self.now, input),
            Err(message) => {
                let metadata = message.snapshot.as_ref().and_then(|it| it.metadata.as_ref());
                self.received.extend(metadata.map(|it| LogIndex(it.index)).zip(snapshot));
                self.replica.handle(self.now, ReplicaInput::Peer { from, message });
            }
        }
    }

    /// Executes outputs until there are no more.
    pub fn settle(&mut self) {
        while !self.has_stopped() {
            if let Some(output) = self.replica.poll_output() {
                self.execute_replica(output);
            } else if let Some(output) = self.state.poll_output() {
                self.execute_state(output);
            } else {
                return;
            }
        }
    }

    /// Executes an output of the replica.
    pub fn execute_replica(&mut self, output: ReplicaOutput) {
        match output {
            ReplicaOutput::ToState(message) => {
                // The old view is dropped before entries are applied, so that the state need not
                // copy the parts of the key index that it shares with that view.
                self.outbox.view.take_if(|_| message.has_entries());
                self.state.handle(self.now, StateInput::FromReplica(message));
            }
            ReplicaOutput::Send { to, message } => self.send(to, Message::Raft(message), None),
            ReplicaOutput::SendSnapshot { to, announcement, snapshot } => {
                self.send(to, Message::Raft(announcement), Some(snapshot));
            }
            ReplicaOutput::Persist(batch) => {
                self.persist(batch).unwrap_or_else(|fault| self.outbox.fault = Some(fault));
            }
            ReplicaOutput::Cut { metadata } => self.disk.cut(metadata),
            ReplicaOutput::Misbehaved { from, how } => self.outbox.misbehaviours.push((from, how)),
            ReplicaOutput::Note(note) => self.outbox.notes.push(note),
            ReplicaOutput::Removed => self.outbox.is_removed = true,
            ReplicaOutput::Halt(fault) => self.outbox.fault = Some(fault),
        }
    }

    /// Executes an output of the state.
    pub fn execute_state(&mut self, output: StateOutput) {
        // A batch of an earlier epoch belongs to rows that a snapshot has replaced.
        if matches!(&output, StateOutput::Store(batch) if batch.epoch != self.epoch) {
            return;
        }
        let Self { state, disk, outbox, .. } = self;
        let executor =
            Executor { id: self.id, now: self.now, state, store: &mut disk.store, outbox };
        if let Some(message) = executor.execute(output) {
            self.replica.handle(self.now, ReplicaInput::FromState(message));
        }
    }

    fn send(&mut self, to: MemberId, message: Message, snapshot: Option<Snapshot>) {
        self.outbox.packets.push(Packet { from: self.id, to, message, snapshot });
    }

    fn persist(&mut self, batch: Persist) -> Result<(), StorageFault> {
        if let Some(metadata) = &batch.snapshot {
            let snapshot = self.received.remove(&metadata.index);
            let snapshot = snapshot.ok_or_else(|| StorageFault::new("a snapshot is missing"))?;
            self.received.retain(|index, _| *index > metadata.index);
            self.disk.install(&*snapshot.into_rows())?;
            self.epoch += 1;
            let snapshot = self.disk.store.clone();
            self.state.handle(self.now, StateInput::Installed { snapshot });
        }
        let number = batch.number;
        self.disk.persist(batch);
        self.replica.handle(self.now, ReplicaInput::Persisted { number });
        Ok(())
    }
}
