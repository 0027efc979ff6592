//! Limits and bookkeeping for a member's turns, shared by the simulators `world` and `on_madsim`.
//!
//! A turn is one pass of a state machine over its waiting inputs, after which its outputs are
//! executed. The replica is the state machine for consensus.

use quorate_core::ids::LogIndex;
use quorate_core::member::{ReplicaInput, ToReplica};

/// Maximum number of inputs a state machine usually takes in one turn.
pub(crate) const TURN_INPUTS_MAX: usize = 32;
/// Maximum number of peers' messages in a member's inbox; more are lost.
const INBOX_MAX: usize = 8_192;

/// Whether a replica's inbox that holds `waiting` inputs accepts `input`. A full inbox drops only
/// the messages of peers.
pub(crate) fn has_room(waiting: usize, input: &ReplicaInput) -> bool {
    waiting < INBOX_MAX || !matches!(input, ReplicaInput::Peer { .. })
}

/// A power failure between two outputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PlannedCrash {
    /// Outputs that the member still executes.
    pub(crate) outputs: u64,
    /// How long the member stays down, in nanoseconds.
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

/// The index of the log entry whose membership the replica uses.
#[derive(Default)]
pub(crate) struct ConfStateIndex {
    index: LogIndex,
    is_new: bool,
}

impl ConfStateIndex {
    /// Records that the replica uses the membership of the entry `index`, or of a later one.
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
