//! Machines of the released interface behind the current one, for shells that accept a user's own.

use super::{ReplicaInput, ReplicaOutput, StateInput, StateOutput};
use crate::machine::Machine;
use crate::member::{self, Pinned, ToReplica};
use crate::time::{Time, Wake};

/// A replica of the released interface, which leaves it to its shell to keep snapshots.
pub struct AsReplica<M> {
    pub machine: M,
    pinned: Pinned,
    now: Time,
}

impl<M> AsReplica<M> {
    pub fn new(machine: M) -> Self {
        Self { machine, pinned: Pinned::default(), now: Time::ZERO }
    }
}

impl<M: Machine<Input = ReplicaInput, Output = ReplicaOutput>> Machine for AsReplica<M> {
    type Input = member::ReplicaInput;
    type Output = member::ReplicaOutput;

    fn handle(&mut self, now: Time, input: member::ReplicaInput) {
        self.now = now;
        if let member::ReplicaInput::FromState(ToReplica::SnapshotTaken { metadata, snapshot }) =
            &input
        {
            self.pinned.replace(metadata.index, snapshot.clone());
        }
        if let Ok(input) = input.try_into() {
            self.machine.handle(now, input);
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.machine.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<member::ReplicaOutput> {
        loop {
            match self.machine.poll_output()? {
                ReplicaOutput::Send { to, message } => match self.pinned.output(to, message) {
                    Some(output) => return Some(output),
                    None => {
                        let failure = ReplicaInput::SnapshotSent { to, delivered: false };
                        self.machine.handle(self.now, failure);
                    }
                },
                other => {
                    if let ReplicaOutput::Cut { metadata } = &other {
                        self.pinned.handle_cut(metadata.index);
                    }
                    return Some(other.into());
                }
            }
        }
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.machine.poll_timeout()
    }
}

/// A state of the released interface.
#[non_exhaustive]
pub struct AsState<M> {
    pub machine: M,
}

impl<M> AsState<M> {
    pub fn new(machine: M) -> Self {
        Self { machine }
    }
}

impl<M: Machine<Input = StateInput, Output = StateOutput>> Machine for AsState<M> {
    type Input = member::StateInput;
    type Output = member::StateOutput;

    fn handle(&mut self, now: Time, input: member::StateInput) {
        if let Ok(input) = input.try_into() {
            self.machine.handle(now, input);
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.machine.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<member::StateOutput> {
        self.machine.poll_output().map(Into::into)
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.machine.poll_timeout()
    }
}
