//! Reads the next slice of events for a watcher that is behind. A *slice* covers a bounded run of
//! revisions. Reading one changes no watcher or stream, so it can run on any thread.
//!
//! The newest events are in memory. Before those, a watcher whose keys seldom change reads only its
//! own records, which a *search* of the store's key index finds. Other watchers *scan* the changes
//! of all keys, and share these reads through a cache.

use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_proto::mvccpb::{Event, KeyValue};

use super::fan_out::read_previous;
use super::history_cache::HistoryCache;
use super::recent::RecentChanges;
use super::throttle::StepBudget;
use super::watcher::{WatchOptions, Watcher};
use crate::error::StorageFault;
use crate::history::{History, KeyRange, ReadError, Span};
use crate::ids::Revision;
use crate::limits::CATCH_UP_BYTES_MAX;

/// The number of slices that are read by scanning after a search was abandoned, before a search is
/// tried again. Keys that have changed often will keep changing, and an abandoned search costs more
/// than a scan.
const SCANS_AFTER_SEARCH: u8 = 32;
/// Bytes of previous values after which a slice takes no further revision. They can be much larger
/// than the records of the slice, such as those of deletions.
const PREVIOUS_BYTES_MAX: usize = 2 * CATCH_UP_BYTES_MAX;

/// The fields of a watcher that determine its next slice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    keys: KeyRange,
    next: Revision,
    options: WatchOptions,
    scans_left: u8,
}

impl Cursor {
    pub(super) fn of(watcher: &Watcher) -> Self {
        let Watcher { next, options, scans_left, .. } = *watcher;
        Self { keys: watcher.keys.clone(), next, options, scans_left }
    }
}

/// The events of consecutive revisions for one watcher.
#[derive(Clone, Debug)]
pub(super) struct Slice {
    pub(super) events: Vec<Event>,
    /// The first revision not read.
    pub(super) reached: Revision,
    /// The number of records examined, which counts against the catch-up budget.
    pub(super) records: usize,
    /// The watcher's next [`scans_left`](Watcher::scans_left).
    pub(super) scans_left: u8,
}

/// Why a slice could not be read.
#[derive(Clone, Debug)]
pub(super) enum SliceError {
    Compacted,
    Fault(StorageFault),
}

impl From<ReadError> for SliceError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Refused(_) => Self::Compacted,
            ReadError::Fault(fault) => Self::Fault(fault),
        }
    }
}

/// Reads slices for one watcher after the other.
pub(super) struct SliceReader<'a> {
    pub(super) history: &'a dyn History,
    /// The newest revisions in memory; `None` in a read that runs on another thread.
    pub(super) recent: Option<&'a RecentChanges>,
    pub(super) cache: &'a mut HistoryCache,
    /// The last revision that may be read.
    pub(super) until: Revision,
    pub(super) budget: StepBudget,
    /// Caches the `prev_kv` of events, by revision and key, for all watchers that want it.
    pub(super) previous: BTreeMap<(Revision, Bytes), Option<KeyValue>>,
}

impl SliceReader<'_> {
    pub(super) fn read(&mut self, cursor: &Cursor) -> Result<Slice, SliceError> {
        if cursor.next < self.history.compacted() {
            return Err(SliceError::Compacted);
        }
        let mut slice = self.select(cursor)?;
        slice.events.retain(|event| cursor.options.accept(event));
        if cursor.options.prev_kv {
            self.add_previous(&mut slice).map_err(SliceError::Fault)?;
        }
        Ok(slice)
    }

    /// Takes the events on the cursor's keys from the cheapest source.
    fn select(&mut self, cursor: &Cursor) -> Result<Slice, ReadError> {
        if let Some(recent) = self.recent.filter(|recent| recent.reaches(cursor.next)) {
            let (events, reached, records) = recent.select(cursor.next, &cursor.keys);
            return Ok(Slice { events, reached, records, scans_left: cursor.scans_left });
        }
        if let Some(scans_left) = cursor.scans_left.checked_sub(1) {
            return self.scan(cursor, scans_left);
        }
        match self.search(cursor)? {
            Some(slice) => Ok(slice),
            None => self.scan(cursor, SCANS_AFTER_SEARCH),
        }
    }

    /// Finds the events through the store's key index. Returns `None` if a scan is cheaper.
    fn search(&self, cursor: &Cursor) -> Result<Option<Slice>, ReadError> {
        let span = Span {
            from: cursor.next,
            until: self.until,
            records_max: self.budget.slice_records_max,
            bytes_max: self.budget.slice_bytes_max,
        };
        let mut events = Vec::new();
        let found =
            self.history.sparse_changes(span, &cursor.keys, &mut |_, it| events.push(it))?;
        Ok(found.map(|(reached, records)| Slice { events, reached, records, scans_left: 0 }))
    }

    fn scan(&mut self, cursor: &Cursor, scans_left: u8) -> Result<Slice, ReadError> {
        let (shared, read) =
            self.cache.reach(cursor.next, self.until, self.budget, self.history)?;
        let (events, reached, selected) = shared.select(cursor.next, &cursor.keys);
        Ok(Slice { events, reached, records: read + selected, scans_left })
    }

    /// Gives the events their previous values, and ends the slice early if those are large.
    fn add_previous(&mut self, slice: &mut Slice) -> Result<(), StorageFault> {
        let mut bytes = 0;
        let mut last_revision = Revision(0);
        for (number, event) in slice.events.iter_mut().enumerate() {
            let Some(kv) = &event.kv else { continue };
            let revision = Revision(kv.mod_revision);
            // A slice never ends within a revision: a client resumes after the revision of its last
            // event, and would miss the rest.
            if bytes >= PREVIOUS_BYTES_MAX && revision != last_revision {
                slice.reached = revision;
                slice.events.truncate(number);
                break;
            }
            last_revision = revision;
            event.prev_kv = match self.previous.entry((revision, kv.key.clone())) {
                Entry::Occupied(known) => known.get().clone(),
                Entry::Vacant(place) => place.insert(read_previous(event, self.history)?).clone(),
            };
            bytes += event.prev_kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
        }
        Ok(())
    }
}
