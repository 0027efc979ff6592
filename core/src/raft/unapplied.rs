//! Back-pressure on committed entries. An entry is *handed out* when consensus passes it to the
//! state machine that applies it. This module limits the handed-out entries that are not yet
//! applied, and those that the store has not yet synced.
//!
//! The rows of an applied entry stay in memory until the store has them. The store can be slower
//! than the log, so it must be able to slow down applying.

use alloc::collections::VecDeque;

use crate::ids::LogIndex;
use crate::invariants::is_affordable;
use crate::limits;
use crate::member::Config;
use crate::storage::Entry;
use crate::tight_limits::TightLimit;
use crate::time::Time;

/// Committed entries that are handed out and not yet in the store.
#[derive(Debug)]
pub(crate) struct ApplyBacklog {
    unapplied: BatchQueue,
    /// The batches that are not yet durable in the store, including the unapplied ones.
    unstored: BatchQueue,
    entries_max: usize,
}

impl ApplyBacklog {
    pub(crate) fn new(config: &Config) -> Self {
        let bound = |limit, usual: u64| config.tight_limits.bound(limit, usual as usize);
        let apply_bytes_max = bound(TightLimit::ApplyBytes, limits::APPLY_BYTES_MAX) as u64;
        // The state machine requests a sync of the store after each eighth of `log_bytes_max`. So
        // when this limit is reached, a sync that makes room is already under way.
        let store_bytes_max = config.log_bytes_max.max(config.store_lag_bytes_max);
        Self {
            unapplied: BatchQueue::new(apply_bytes_max),
            unstored: BatchQueue::new(store_bytes_max),
            entries_max: bound(TightLimit::ApplyGap, limits::APPLY_GAP_MAX),
        }
    }

    /// Adds entries that are handed out.
    pub(crate) fn push(&mut self, entries: &[Entry]) {
        let Some(last) = entries.last() else { return };
        let bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
        self.unapplied.push(last.index, bytes);
        self.unstored.push(last.index, bytes);
    }

    /// Notes that the entries up to `index` are applied.
    pub(crate) fn apply(&mut self, index: LogIndex) {
        self.unapplied.remove_until(index);
    }

    /// Notes that the entries up to `index` are applied, and durable in the store.
    pub(crate) fn store(&mut self, index: LogIndex) {
        self.unapplied.remove_until(index);
        self.unstored.remove_until(index);
    }

    /// Returns how many more entries may be handed out. `emitted` is the last one handed out so
    /// far.
    pub(crate) fn room(&self, applied: LogIndex, emitted: LogIndex) -> usize {
        if self.unapplied.is_full() || self.unstored.is_full() {
            return 0;
        }
        let gap = emitted.get().saturating_sub(applied.get());
        self.entries_max.saturating_sub(gap as usize)
    }

    /// Panics unless the queues match the handed-out entries: those after `applied`, up to
    /// `emitted`.
    pub(crate) fn check_invariants(&self, now: Time, applied: LogIndex, emitted: LogIndex) {
        let oldest = self.unapplied.parts.front();
        let newest = self.unapplied.parts.back();
        assert!(
            oldest.is_none_or(|(last, _)| *last > applied)
                && newest.map_or(applied, |(last, _)| *last) == emitted
                && emitted.get() - applied.get() <= self.entries_max as u64,
            "the entries after {applied} up to {emitted} are handed out, but {self:?}"
        );
        self.unapplied.check_invariants(now);
        self.unstored.check_invariants(now);
    }
}

/// Batches of handed-out entries, with a limit on their bytes. The newest batch may exceed the
/// limit.
#[derive(Debug)]
struct BatchQueue {
    /// The last index and the size in bytes of each batch.
    parts: VecDeque<(LogIndex, u64)>,
    bytes: u64,
    bytes_max: u64,
}

impl BatchQueue {
    const fn new(bytes_max: u64) -> Self {
        Self { parts: VecDeque::new(), bytes: 0, bytes_max }
    }

    fn push(&mut self, last: LogIndex, bytes: u64) {
        self.parts.push_back((last, bytes));
        self.bytes += bytes;
    }

    fn remove_until(&mut self, index: LogIndex) {
        while let Some((_, bytes)) = self.parts.pop_front_if(|(last, _)| *last <= index) {
            self.bytes -= bytes;
        }
    }

    const fn is_full(&self) -> bool {
        self.bytes >= self.bytes_max
    }

    fn check_invariants(&self, now: Time) {
        let newest = self.parts.back().map_or(0, |(_, bytes)| *bytes);
        assert!(self.bytes - newest < self.bytes_max, "entries went into the full {self:?}");
        if is_affordable(self.parts.len(), now) {
            let bytes: u64 = self.parts.iter().map(|(_, bytes)| bytes).sum();
            assert_eq!(
                self.bytes, bytes,
                "the bytes of the hand-outs are not those of their parts"
            );
        }
    }
}
