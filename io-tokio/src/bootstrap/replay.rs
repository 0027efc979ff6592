//! Applies the whole log of a stopped member to its store, in memory.
//!
//! Entries after the known commit index are included: a quorum may have acknowledged them.

#[doc(hidden)]
pub use crate::released::in_bootstrap_replay::*;

use std::sync::Arc;

use quorate_core::View;
use quorate_core::ids::{LogIndex, Term};
use quorate_core::member::Config;
use quorate_core::recovery::Replay;
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};

use crate::overlay::Overlay;

/// The state after the last entry of a log.
pub struct Replayed {
    /// Index and term of that entry.
    pub last: (LogIndex, Term),
    /// A read-only snapshot of the keys and of the member's status in that state.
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
        (_, snapshot): (&SnapshotMetadata, Arc<dyn StateRead>),
        log: &LogContents,
    ) -> Result<Self, String> {
        let Replay { last, view, writes, .. } = Replay::of(config, Arc::clone(&snapshot), log)?;
        Ok(Self { last, view, rows: Arc::new(Overlay::new(snapshot, writes)) })
    }
}
