//! Recordings: `--record` keeps what entered the state of this member, to replay it elsewhere.
//!
//! ```text
//!   state's thread                               recorder's thread       DIR/
//!   RecordedState --event--> queue (bounded) --> writes every 100 ms --> N.inputs
//!        '--snapshot of the store--> a new thread for each copy -------> N.checkpoint
//! ```
//!
//! `RecordedState` wraps the state machine, and reports each input and timeout as an event. The
//! state machine is deterministic, and can be opened from its store, as after a restart. So a
//! *segment*, one part of a recording (`N` above), begins with a copy of the store, and has every
//! input after it. Some things, such as the member's role, are not in the store, so a segment first
//! repeats the latest input about each.
//! `quorate-sim replay --recording DIR` opens a state from the copy and feeds it the inputs. The
//! format is in [`quorate_core::recording`].
//!
//! Invariants:
//! - The state's thread never waits: not for the disk, and not for the recorder's thread, which
//!   holds the queue's lock only to take the queue's content out.
//! - Events that do not fit into the queue, or cannot be written, leave a gap. A new segment begins
//!   after it.
//! - The folder has at most the size that the flag says. The oldest segments are removed first.
//! - Every write asks the disk budget, and segments are removed when the member needs their space.
//! - While values are hashed, the folder has no segment with values in clear.
//! - Only the owner can read the files.
//!
//! Deliberately absent: the Raft machine, whose effects on the state are among the inputs.

mod checkpoint;
mod hasher;
mod queue;
mod recorder;
mod segments;
mod writer;

#[cfg(test)]
mod tests;

use std::path::PathBuf;

use quorate_core::Machine;
use quorate_core::member::{StateInput, StateOutput};
use quorate_core::recording::events::Action;
use quorate_core::time::{Time, Wake};

pub(crate) use recorder::Recorder;

use crate::driver::Parts;

/// The smallest limit for the size of a recording.
pub const RECORDING_BYTES_MIN: u64 = 256 << 20;

/// What `--record` and the flags beside it say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordingSettings {
    /// The folder of the recording.
    pub folder: PathBuf,
    /// Its largest size.
    pub bytes_max: u64,
    /// Whether values are replaced by hashes.
    pub hashes_values: bool,
}

/// A state whose inputs are recorded.
pub(crate) struct RecordedState<S> {
    machine: S,
    recorder: Recorder,
}

/// Wraps the state machine so that its inputs are recorded. It must not have had an input yet.
pub(crate) fn record<R, S>(parts: Parts<R, S>, recorder: Recorder) -> Parts<R, RecordedState<S>> {
    parts.map(|replica| replica, |machine| RecordedState { machine, recorder })
}

impl<S: Machine<Input = StateInput, Output = StateOutput>> Machine for RecordedState<S> {
    type Input = StateInput;
    type Output = StateOutput;

    fn handle(&mut self, now: Time, input: StateInput) {
        self.recorder.note_input(now, &input);
        self.machine.handle(now, input);
    }

    fn handle_timeout(&mut self, now: Time) {
        self.recorder.note(now, Action::Timeout(()));
        self.machine.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<StateOutput> {
        let output = self.machine.poll_output();
        // A replay must take outputs at the same points, so each *drain*, the moment at which all
        // outputs have been taken, is an event. Outputs only go into a hash that the drain carries,
        // by which a replay finds where it first differs.
        match &output {
            Some(output) => self.recorder.note_output(output),
            None => self.recorder.note_drain(),
        }
        output
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.machine.poll_timeout()
    }
}
