//! Executes the outputs of `State`, the key-value state machine, against a synchronous store.
//!
//! A *shell* is a program around the core that does its I/O. The *replica* is the member's other
//! state machine, which runs consensus.

use alloc::sync::Arc;

use super::{Outbox, Packet};
use crate::Machine;
use crate::ids::MemberId;
use crate::member::{StateInput, StateOutput, ToReplica};
use crate::output::Batch;
use crate::storage::{Rows, StateRead, Write};
use crate::time::Time;

/// A store whose writes are durable at once.
pub trait InstantStore {
    /// Applies the writes in order, and returns a snapshot that has them.
    fn commit(&mut self, writes: &[Write]) -> Arc<dyn StateRead>;
}

impl InstantStore for Arc<Rows> {
    fn commit(&mut self, writes: &[Write]) -> Arc<dyn StateRead> {
        Self::make_mut(self).write(writes);
        self.clone()
    }
}

/// The parts of a shell that a state's outputs act on.
pub struct Executor<'a, S> {
    /// This member's ID, which is the sender of its packets.
    pub id: MemberId,
    /// The time that is passed with every input to `state`.
    pub now: Time,
    /// The state machine, which is told when its writes and reads are complete.
    pub state: &'a mut S,
    /// The store. The shell must drop batches that are older than an installed snapshot, so that
    /// they never reach it.
    pub store: &'a mut dyn InstantStore,
    /// Collects everything that leaves the member.
    pub outbox: &'a mut Outbox,
}

impl<S: Machine<Input = StateInput>> Executor<'_, S> {
    /// Executes an output. A message for the replica is returned, since not every shell has one.
    #[must_use]
    pub fn execute(self, output: StateOutput) -> Option<ToReplica> {
        let outbox = &mut *self.outbox;
        match output {
            StateOutput::ToReplica(message) => return Some(message),
            StateOutput::Respond { token, result } => drop(outbox.responses.insert(token, result)),
            StateOutput::ReadReady { token, result } => drop(outbox.reads.insert(token, result)),
            StateOutput::Stream { stream, frame } => {
                outbox.frames.entry(stream).or_default().push_back(frame);
            }
            StateOutput::Publish(view) => outbox.view = Some(view),
            StateOutput::Store(batch) => self.store(&batch),
            StateOutput::Backup { changes, leads } => outbox.backup.push((changes, leads)),
            StateOutput::ReadHistory(read) => self.state.handle(self.now, read.run()),
            StateOutput::Send { to, message } => {
                let packet = |message| Packet { from: self.id, to, message, snapshot: None };
                outbox.packets.extend(message.message.map(packet));
            }
            StateOutput::Note(note) => outbox.notes.push(note),
            StateOutput::Halt(fault) => outbox.fault = Some(fault),
        }
        None
    }

    fn store(self, batch: &Batch) {
        let number = batch.number;
        let snapshot = self.store.commit(&batch.writes);
        self.state.handle(self.now, StateInput::Stored { number, snapshot });
        if batch.sync {
            self.state.handle(self.now, StateInput::Synced { number });
        }
    }
}
