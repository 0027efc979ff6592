//! Catches up watchers that are behind, a bounded slice at a time, in turns.
//!
//! The newest events are in memory. Before those, a watcher whose keys seldom change reads only its
//! own records, which the index finds. The others share slices of the whole history.

use alloc::vec::Vec;

use quorate_proto::mvccpb::Event;

use super::fan_out::read_previous;
use super::hub::Hub;
use super::throttle::StepBudget;
use super::watcher::{Slot, SyncState, Watcher};
use crate::error::StorageFault;
use crate::history::{History, ReadError, Span};
use crate::ids::{Revision, StreamId};
use crate::limits::CATCH_UP_BYTES_MAX;
use crate::time::Time;

/// Slices that a watcher scans after the index was of no use. Keys that have changed often will go
/// on to do so, and a search that is given up costs more than a slice.
const SCANS_AFTER_SEARCH: u8 = 32;
/// Bytes of previous values after which a slice takes no further revision. They can be much larger
/// than the records of the slice, such as those of deletions.
const PREVIOUS_BYTES_MAX: usize = 2 * CATCH_UP_BYTES_MAX;

/// The result of reading a slice.
struct Slice {
    events: Vec<Event>,
    /// The first revision not read.
    reached: Revision,
    /// Number of records it cost.
    records: usize,
}

/// Why a slice could not be read.
enum SliceError {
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

/// Returns events, the first revision not read, and the cost; `None` if a shared slice is better.
fn read_sparse(
    watcher: &mut Watcher,
    until: Revision,
    portion: StepBudget,
    history: &dyn History,
) -> Result<Option<(Vec<Event>, Revision, usize)>, ReadError> {
    if watcher.scans_left > 0 {
        watcher.scans_left -= 1;
        return Ok(None);
    }
    let (records_max, bytes_max) = (portion.slice_records_max, portion.slice_bytes_max);
    let (span, mut events) =
        (Span { from: watcher.next, until, records_max, bytes_max }, Vec::new());
    let read = history.sparse_changes(span, &watcher.keys, &mut |_, event| events.push(event))?;
    if read.is_none() {
        watcher.scans_left = SCANS_AFTER_SEARCH;
    }
    Ok(read.map(|(reached, cost)| (events, reached, cost)))
}

impl Slice {
    /// Gives the events their previous values, and ends the slice early if those are large.
    fn add_previous(&mut self, history: &dyn History) -> Result<(), StorageFault> {
        let mut bytes = 0;
        let mut last_revision = 0;
        for (number, event) in self.events.iter_mut().enumerate() {
            let revision = event.kv.as_ref().map_or(last_revision, |kv| kv.mod_revision);
            if bytes >= PREVIOUS_BYTES_MAX && revision != last_revision {
                self.reached = Revision(revision);
                self.events.truncate(number);
                break;
            }
            last_revision = revision;
            event.prev_kv = read_previous(event, history)?;
            bytes += event.prev_kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
        }
        Ok(())
    }
}

impl Hub {
    /// When [`step`](Self::step) is due, if a stream can catch up without more credit; may be past.
    pub fn catch_up_due(&self) -> Option<Time> {
        (!self.catching_up.is_empty()).then(|| self.throttle.due())
    }

    /// Notes that other requests are being served: steps are small and rare for a while.
    pub fn note_served(&mut self, now: Time) {
        self.throttle.note_served(now);
    }

    /// Catches watchers up, one slice each in turns, until the step's budget is used up; the last
    /// slice may exceed it. Does nothing before it is due.
    pub fn step(&mut self, now: Time, history: &dyn History) -> Result<(), StorageFault> {
        if self.catching_up.is_empty() {
            return Ok(());
        }
        let Some(portion) = self.throttle.take(now, self.behind) else { return Ok(()) };
        let mut records_left = portion.records_max;
        let mut slices_left = portion.slices_max;
        while records_left > 0 && slices_left > 0 {
            let Some(id) = self.catching_up.pop_front() else { break };
            let Some(slot) = self.next_behind(id) else { continue };
            let records = self.catch_up(slot, portion, history)?;
            records_left = records_left.saturating_sub(records.max(1));
            slices_left -= 1;
            self.answer_progress(id);
            self.list_running(id);
        }
        if self.behind == 0 {
            self.history_cache.clear();
        }
        Ok(())
    }

    fn next_behind(&mut self, id: StreamId) -> Option<Slot> {
        let stream = self.streams.get_mut(&id)?;
        stream.is_running = false;
        if !stream.can_run() {
            return None;
        }
        let (_, slot) = stream.behind.pop_first()?;
        self.behind -= 1;
        Some(slot)
    }

    /// Sends one slice to a watcher that is out of its queue; returns the records it cost.
    fn catch_up(
        &mut self,
        slot: Slot,
        portion: StepBudget,
        history: &dyn History,
    ) -> Result<usize, StorageFault> {
        if self.end_revoked(slot) {
            return Ok(1);
        }
        let compacted = history.compacted();
        let slice = match self.read_slice(slot, portion, history) {
            Ok(slice) => slice,
            Err(SliceError::Fault(fault)) => {
                // The watcher goes on from here when the store is repaired.
                if let Some(next) = self.watchers.get(slot).map(|watcher| watcher.next) {
                    self.fall_behind(slot, next);
                }
                return Err(fault);
            }
            Err(SliceError::Compacted) => {
                self.cancel_compacted(slot, compacted);
                return Ok(1);
            }
        };
        let Some(watcher) = self.watchers.get_mut(slot) else { return Ok(1) };
        let (id, stream) = (watcher.id, watcher.stream);
        watcher.next = slice.reached;
        if slice.reached > self.revision {
            watcher.sync_state = SyncState::Synced;
            self.synced.insert(&watcher.keys, slot);
            if let Some(stream) = self.streams.get_mut(&stream) {
                stream.synced += 1;
            }
        } else {
            self.fall_behind(slot, slice.reached);
        }
        if !slice.events.is_empty() {
            let response = self.header.events(id, self.revision, slice.events);
            self.push_response(slot, response);
        }
        Ok(slice.records)
    }

    fn read_slice(
        &mut self,
        slot: Slot,
        portion: StepBudget,
        history: &dyn History,
    ) -> Result<Slice, SliceError> {
        let Some(watcher) = self.watchers.get_mut(slot) else {
            return Ok(Slice { events: Vec::new(), reached: self.revision.next(), records: 0 });
        };
        if watcher.next < history.compacted() {
            return Err(SliceError::Compacted);
        }
        let mut read = 0;
        let (mut events, reached, selected) = if self.recent.reaches(watcher.next) {
            self.recent.select(watcher.next, &watcher.keys)
        } else if let Some(sparse) = read_sparse(watcher, self.revision, portion, history)? {
            sparse
        } else {
            let (slice, records) =
                self.history_cache.reach(watcher.next, self.revision, portion, history)?;
            read = records;
            slice.select(watcher.next, &watcher.keys)
        };
        events.retain(|event| watcher.options.accept(event));
        let mut slice = Slice { events, reached, records: read + selected };
        if watcher.options.prev_kv {
            slice.add_previous(history).map_err(SliceError::Fault)?;
        }
        Ok(slice)
    }

    fn cancel_compacted(&mut self, slot: Slot, compacted: Revision) {
        let Some(watcher) = self.watchers.get_mut(slot) else { return };
        crate::probe!("watch canceled by a compaction");
        watcher.sync_state = SyncState::Canceled;
        let (stream, id) = (watcher.stream, watcher.id);
        let frame = self.header.compacted(id, compacted);
        self.push(stream, frame);
    }
}
