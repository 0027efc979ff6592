//! The rules of a member's turns, which both simulators follow.

use quorate_core::ids::LogIndex;
use quorate_core::member::{ReplicaInput, ToReplica};

/// Maximum number of inputs a state machine usually takes in one turn.
pub(crate) const TURN_INPUTS_MAX: usize = 32;
/// Maximum number of peers' messages in a member's inbox; more are lost.
const INBOX_MAX: usize = 8_192;

/// Whether a replica's inbox with so many inputs takes one more: a full one loses messages.
pub(crate) fn has_room(waiting: usize, input: &ReplicaInput) -> bool {
    waiting < INBOX_MAX || !matches!(input, ReplicaInput::Peer { .. })
}

/// A power failure between two outputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PlannedCrash {
    /// Outputs that the member still executes.
    pub(crate) outputs: u64,
    /// How long it is down.
    pub(crate) rest: u64,
}

impl PlannedCrash {
    /// Counts an output. Returns the downtime if the power fails before that output.
    pub(crate) fn count_output(&mut self) -> Option<u64> {
        let is_due = self.outputs == 0;
        self.outputs = self.outputs.saturating_sub(1);
        is_due.then_some(self.rest)
    }
}

/// The entry whose members the replica uses.
#[derive(Default)]
pub(crate) struct ConfStateIndex {
    index: LogIndex,
    is_new: bool,
}

impl ConfStateIndex {
    /// The replica uses the members of that entry, or of a later one.
    pub(crate) fn raise(&mut self, index: LogIndex) {
        *self = Self { index: self.index.max(index), is_new: true };
    }

    /// Notes an input of the replica.
    pub(crate) fn follow(&mut self, input: &ReplicaInput) {
        if let ReplicaInput::FromState(ToReplica::Changed { index, .. }) = input {
            self.raise(*index);
        }
    }

    /// Returns the entry, if it was raised since the last call.
    pub(crate) fn take_news(&mut self) -> Option<LogIndex> {
        std::mem::take(&mut self.is_new).then_some(self.index)
    }
}
