//! An *outline* is a running hash of the outputs of `State`, to compare two runs at little cost.
//!
//! It covers what was put out, to whom, at which revisions, and the size of rows, but no keys and
//! values: the state's digest, a hash over all applied writes, covers those. The first number of
//! each output identifies its kind. Stored recordings depend on these numbers.

use quorate_proto::etcdserverpb::WatchResponse;

use crate::error::Refusal;
use crate::member::{Note, StateOutput, ToReplica};
use crate::output::Response;
use crate::rng::mix;

/// The outline of all outputs so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outline(u64);

impl Outline {
    /// Returns its stored form.
    pub const fn get(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// Adds an output.
    pub fn push(&mut self, output: &StateOutput) {
        match output {
            StateOutput::Respond { token, result } => {
                let outcome = match result {
                    Ok(Response::Txn(response)) => 2 + u64::from(response.succeeded),
                    Ok(_) => 1,
                    Err(refusal) => number(*refusal),
                };
                self.put(&[1, token.get(), outcome]);
            }
            StateOutput::ReadReady { token, result } => {
                let outcome = match result {
                    Ok(view) => view.facts().applied.get(),
                    Err(refusal) => number(*refusal),
                };
                self.put(&[2, token.get(), outcome]);
            }
            StateOutput::Stream { stream, frame } => {
                self.put(&[3, stream.get()]);
                self.frame(frame);
            }
            StateOutput::Publish(view) => {
                let facts = view.facts();
                let sizes = [facts.pending, facts.leases, facts.watchers, facts.watchers_behind];
                self.put(&[4, facts.applied.get(), facts.committed.get(), facts.role.term.get()]);
                self.put(&sizes.map(|size| size as u64));
            }
            StateOutput::Store(batch) => {
                self.put(&[13, batch.epoch, batch.number, batch.index.get()]);
                let values = batch.writes.iter().filter_map(|write| write.value.as_ref());
                let bytes: usize = values.map(|value| value.len()).sum();
                self.put(&[u64::from(batch.sync), batch.writes.len() as u64, bytes as u64]);
            }
            StateOutput::Send { to, .. } => self.put(&[16, to.get()]),
            StateOutput::ToReplica(message) => self.message(message),
            // Left out, so that recordings of earlier releases, which lack these outputs, match.
            StateOutput::Backup { .. }
            | StateOutput::Note(Note::AmbiguousRole { .. } | Note::KeysDeleted { .. }) => {}
            // Left out: the watch responses that follow show the result of the read.
            StateOutput::ReadHistory(_) => {}
            StateOutput::Note(_) => self.put(&[17]),
            StateOutput::Halt(_) => self.put(&[18]),
        }
    }

    fn message(&mut self, message: &ToReplica) {
        match message {
            ToReplica::Propose { id, in_term, .. } => self.put(&[5, id.get(), in_term.get()]),
            ToReplica::Barrier { context } => self.put(&[11, context.get()]),
            ToReplica::Applied { index, .. } => self.put(&[12, index.get()]),
            ToReplica::Changed { index, is_accepted } => {
                self.put(&[6, index.get(), u64::from(*is_accepted)]);
            }
            ToReplica::Synced { metadata } => self.put(&[15, metadata.index.get()]),
            ToReplica::SnapshotTaken { metadata, .. } => self.put(&[14, metadata.index.get()]),
            ToReplica::Published { members } => self.put(&[7, members.len() as u64]),
            ToReplica::PauseReplication { to, in_term } => {
                self.put(&[8, to.len() as u64, in_term.get()]);
            }
            ToReplica::WantSnapshot => self.put(&[10]),
            // A replay from the middle of a run lacks the watchers, views and calls from before.
            ToReplica::Watched { .. } | ToReplica::Paused { .. } | ToReplica::Withdraw { .. } => {}
            ToReplica::Deadline { .. } => {}
            ToReplica::TransferLeader { to, .. } => self.put(&[9, to.map_or(0, |id| id.get())]),
        }
    }

    fn frame(&mut self, frame: &WatchResponse) {
        let flags = u64::from(frame.created) | u64::from(frame.canceled) << 1;
        let revision = frame.header.as_ref().map_or(0, |header| header.revision);
        self.put(&[frame.watch_id.cast_unsigned(), revision.cast_unsigned(), flags]);
        for event in &frame.events {
            let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            self.put(&[revision.cast_unsigned(), u64::from(event.r#type.cast_unsigned())]);
        }
    }

    fn put(&mut self, numbers: &[u64]) {
        for number in numbers {
            self.0 = mix(self.0 ^ number);
        }
    }
}

/// A number for a refusal. The top bit keeps it apart from the numbers of successful outcomes.
fn number(refusal: Refusal) -> u64 {
    1 << 63 | refusal as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_form_changes_with_each_output() {
        let mut outline = Outline::default();
        for _ in 0..3 {
            let before = outline.get();
            outline.push(&StateOutput::ToReplica(ToReplica::WantSnapshot));
            assert_ne!(outline.get(), before);
        }
    }
}
