//! Limits the committed entries that are handed out and not yet applied, in number and bytes.

use alloc::collections::VecDeque;

use crate::ids::LogIndex;
use crate::invariants::is_affordable;
use crate::limits;
use crate::storage::Entry;
use crate::tight_limits::{TightLimit, TightLimits};
use crate::time::Time;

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

    /// The entries after `applied` up to `emitted` are handed out.
    pub(crate) fn check_invariants(&self, now: Time, applied: LogIndex, emitted: LogIndex) {
        let (oldest, newest) = (self.parts.front(), self.parts.back());
        assert!(
            oldest.is_none_or(|(last, _)| *last > applied)
                && newest.map_or(applied, |(last, _)| *last) == emitted
                && emitted.get() - applied.get() <= self.entries_max as u64
                && newest.is_none_or(|(_, bytes)| self.bytes < self.bytes_max + bytes),
            "the entries after {applied} up to {emitted} are handed out, but {self:?}"
        );
        if is_affordable(self.parts.len(), now) {
            let bytes: u64 = self.parts.iter().map(|(_, bytes)| bytes).sum();
            assert_eq!(self.bytes, bytes, "the count of unapplied bytes is not that of its parts");
        }
    }
}
