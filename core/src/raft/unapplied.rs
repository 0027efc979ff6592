//! Limits the committed entries that are handed out and not yet applied, in number and bytes.

use alloc::collections::VecDeque;

use crate::ids::LogIndex;
use crate::limits;
use crate::storage::Entry;
use crate::tight_limits::{TightLimit, TightLimits};

/// Committed entries handed out and not yet applied.
#[derive(Debug)]
pub(crate) struct Backlog {
    /// Last index and bytes of each hand-out.
    parts: VecDeque<(LogIndex, u64)>,
    bytes: u64,
    bytes_max: u64,
    entries_max: usize,
}

impl Backlog {
    pub(crate) fn new(tight_limits: TightLimits) -> Self {
        let bytes_max =
            tight_limits.bound(TightLimit::ApplyBytes, limits::APPLY_BYTES_MAX as usize) as u64;
        let entries_max = tight_limits.bound(TightLimit::ApplyGap, limits::APPLY_GAP_MAX as usize);
        Self { parts: VecDeque::new(), bytes: 0, bytes_max, entries_max }
    }

    /// Adds entries that are handed out.
    pub(crate) fn push(&mut self, entries: &[Entry]) {
        let Some(last) = entries.last() else { return };
        let bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
        self.parts.push_back((last.index, bytes));
        self.bytes += bytes;
    }

    /// Removes entries up to `index`, which are applied.
    pub(crate) fn apply(&mut self, index: LogIndex) {
        while let Some((_, bytes)) = self.parts.pop_front_if(|(last, _)| *last <= index) {
            self.bytes -= bytes;
        }
    }

    /// Returns how many more entries may be handed out; those after `applied` to `emitted` are.
    pub(crate) fn room(&self, applied: LogIndex, emitted: LogIndex) -> usize {
        if self.bytes >= self.bytes_max {
            return 0;
        }
        let gap = emitted.get().saturating_sub(applied.get());
        self.entries_max.saturating_sub(gap as usize)
    }
}
