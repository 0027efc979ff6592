//! Caches the last slices of history: watchers that are about equally far behind share a read.
//!
//! A *slice* holds the changes of all keys in a bounded run of revisions. The *pace* is the number
//! of records that the next read asks for.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_proto::mvccpb::Event;

use super::recent::{event_bytes, touches};
use super::throttle::StepBudget;
use crate::history::{History, KeyRange, ReadError, Span};
use crate::ids::Revision;
use crate::limits::{CATCH_UP_REVISIONS_MAX, CATCH_UP_WINDOWS_MAX};
use crate::tight_limits::{TightLimit, TightLimits};

/// Records in the first slice, when the size of records is not known yet.
const PACE_FIRST: usize = 64;

/// A few slices, and how many records the next one may have.
#[derive(Clone)]
pub(super) struct HistoryCache {
    /// The newest slice last. Clones share them.
    slices: VecDeque<Arc<HistorySlice>>,
    /// Records in the next slice, adapted to the size of the one before: a backlog of large values
    /// is never in memory at once.
    pace: usize,
    slices_max: usize,
}

/// Leaves out the content, which is large.
impl core::fmt::Debug for HistoryCache {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("HistoryCache").field("slices", &self.slices.len()).finish_non_exhaustive()
    }
}

/// All changes of consecutive revisions.
#[derive(Debug)]
pub(super) struct HistorySlice {
    from: Revision,
    /// The first revision not in it.
    reached: Revision,
    events: Vec<(Revision, Event)>,
}

impl HistorySlice {
    fn covers(&self, revision: Revision) -> bool {
        self.from <= revision && revision < self.reached
    }

    /// Returns the events on `keys` from `from` on, the first revision not in the slice, and the
    /// number of records searched.
    pub(super) fn select(&self, from: Revision, keys: &KeyRange) -> (Vec<Event>, Revision, usize) {
        let first = self.events.partition_point(|(revision, _)| *revision < from);
        let rest = &self.events[first..];
        let events = rest
            .iter()
            .map(|(_, event)| event)
            .filter(|event| touches(event, keys))
            .cloned()
            .collect();
        (events, self.reached, rest.len())
    }
}

impl HistoryCache {
    pub(super) fn new(tight_limits: TightLimits) -> Self {
        let slices_max = tight_limits.bound(TightLimit::Windows, CATCH_UP_WINDOWS_MAX);
        Self { slices: VecDeque::new(), pace: PACE_FIRST, slices_max }
    }

    /// Drops the slices, but keeps the pace.
    pub(super) fn clear(&mut self) {
        self.slices.clear();
    }

    /// Returns a slice that contains `from`, and the number of records read for it: 0 if cached.
    pub(super) fn reach(
        &mut self,
        from: Revision,
        until: Revision,
        budget: StepBudget,
        history: &dyn History,
    ) -> Result<(&HistorySlice, usize), ReadError> {
        let known = self.slices.iter().position(|slice| slice.covers(from));
        let (at, records) = match known {
            Some(at) => (at, 0),
            None => {
                let slice = self.read(from, until, budget, history)?;
                let records = slice.events.len();
                if self.slices.len() >= self.slices_max {
                    self.slices.pop_front();
                }
                self.slices.push_back(Arc::new(slice));
                (self.slices.len() - 1, records)
            }
        };
        Ok((&self.slices[at], records))
    }

    fn read(
        &mut self,
        from: Revision,
        until: Revision,
        budget: StepBudget,
        history: &dyn History,
    ) -> Result<HistorySlice, ReadError> {
        let records_max = self.pace.min(budget.slice_records_max);
        let bytes_max = budget.slice_bytes_max;
        let span = Span { from, until, records_max, bytes_max };
        let everything = KeyRange::From(Bytes::new());
        let mut events = Vec::new();
        let mut keep = |revision, event| events.push((revision, event));
        let reached = history.changes(span, &everything, &mut keep)?;
        let bytes = events.iter().map(|(_, event)| event_bytes(event)).sum();
        self.adapt_pace(bytes, bytes_max);
        Ok(HistorySlice { from, reached, events })
    }

    /// Scales the pace down if the last slice had more than `bytes_max` bytes, and doubles it if
    /// that slice had less than a quarter of them.
    fn adapt_pace(&mut self, bytes: usize, bytes_max: usize) {
        self.pace = if bytes > bytes_max {
            let scaled = self.pace as u128 * bytes_max as u128 / bytes as u128;
            usize::try_from(scaled).unwrap_or(1).max(1)
        } else if bytes < bytes_max / 4 {
            (self.pace * 2).min(CATCH_UP_REVISIONS_MAX)
        } else {
            self.pace
        };
    }

    /// `behind` is the number of watchers that catch up to `revision`.
    pub(super) fn check_invariants(&self, revision: Revision, behind: usize) {
        let count = self.slices.len();
        let pace = self.pace;
        let count_max = if behind == 0 { 0 } else { self.slices_max };
        assert!(count <= count_max, "{count} slices of history are kept for {behind} watchers");
        assert!((1..=CATCH_UP_REVISIONS_MAX).contains(&pace), "slices get {pace} records");
        for HistorySlice { from, reached, .. } in self.slices.iter().map(Arc::as_ref) {
            let fits = *reached <= revision.next();
            assert!(fits, "at {revision}, a slice of history goes from {from} to {reached}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 1 << 18;

    #[test]
    fn the_pace_falls_with_large_records_and_recovers_with_small_ones() {
        let mut cache = HistoryCache::new(TightLimits::default());
        cache.adapt_pace(16 * MAX, MAX);
        assert_eq!(cache.pace, 4);
        cache.adapt_pace(MAX / 2, MAX);
        assert_eq!(cache.pace, 4);
        cache.adapt_pace(1_000, MAX);
        assert_eq!(cache.pace, 8);
        for _ in 0..20 {
            cache.adapt_pace(0, MAX);
        }
        assert_eq!(cache.pace, CATCH_UP_REVISIONS_MAX);
        cache.adapt_pace(usize::MAX, MAX);
        assert_eq!(cache.pace, 1);
    }
}
