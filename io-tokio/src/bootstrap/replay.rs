//! Applies the whole log of a stopped member to its store, in memory.
//!
//! Entries after the known commit index are included: a quorum may have acknowledged them.

#[doc(hidden)]
pub use crate::released::in_bootstrap_replay::*;

use std::sync::Arc;

use quorate_core::ids::{LogIndex, Term};
use quorate_core::member::{Config, State, StateInput, StateOutput, ToState};
use quorate_core::storage::{Entry, LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::Time;
use quorate_core::{Machine, View};

use crate::overlay::Overlay;

/// Entries applied in one step.
const ENTRIES_AT_ONCE: usize = 1_000;

/// The state after the last entry of a log.
pub struct Replayed {
    /// Index and term of that entry.
    pub last: (LogIndex, Term),
    /// The view of that state.
    pub view: View,
    /// The rows that the store would then have.
    pub rows: Arc<dyn StateRead>,
}

impl Replayed {
    /// Applies a log to a store. Writes nothing.
    ///
    /// # Errors
    /// The store or an entry cannot be used.
    pub fn of(
        config: &Config,
        (stored, snapshot): (&SnapshotMetadata, Arc<dyn StateRead>),
        log: &LogContents,
    ) -> Result<Self, String> {
        let opened = State::open(config, Arc::clone(&snapshot), Time::ZERO);
        let mut state = opened.map_err(|fault| fault.what)?;
        let missing: Vec<Entry> =
            log.entries.iter().filter(|entry| entry.index > stored.index).cloned().collect();
        let (mut view, mut writes) = (None, Vec::new());
        let mut drain = |state: &mut State| {
            while let Some(output) = state.poll_output() {
                match output {
                    StateOutput::Publish(newer) => view = Some(newer),
                    StateOutput::Store(batch) => writes.extend(batch.writes),
                    StateOutput::Halt(fault) => return Err(fault.what),
                    _ => {}
                }
            }
            Ok(())
        };
        drain(&mut state)?;
        for entries in missing.chunks(ENTRIES_AT_ONCE) {
            state.handle(
                Time::ZERO,
                StateInput::FromReplica(ToState::Committed { entries: entries.to_vec() }),
            );
            drain(&mut state)?;
        }
        Ok(Self {
            last: match log.entries.last() {
                Some(entry) => (entry.index, entry.term),
                None => (log.metadata.index, log.metadata.term),
            },
            view: view.ok_or_else(|| "the store cannot be read".to_owned())?,
            rows: Arc::new(Overlay::new(snapshot, writes)),
        })
    }
}
