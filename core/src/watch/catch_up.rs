//! Catches up watchers that are behind, a bounded slice at a time, in turns.
//!
//! A watcher is *behind* (etcd: unsynced) if it must read events from the history. A *slice* is the
//! run of revisions that it gets in one turn. A stream's *credit* is the number of responses that
//! the I/O layer can still take for it. A *step* gives turns to watchers until its budget is used
//! up. The *hub* holds all watch streams of the member.

use alloc::collections::BTreeMap;

use super::hub::Hub;
use super::slices::{Cursor, Slice, SliceError, SliceReader};
use super::throttle::StepBudget;
use super::watcher::{Slot, SyncState};
use crate::error::StorageFault;
use crate::history::History;
use crate::ids::{Revision, StreamId};
use crate::time::Time;

impl Hub {
    /// When [`step`](Self::step) is due, if a stream can catch up without more credit. The time may
    /// be in the past.
    pub fn catch_up_due(&self) -> Option<Time> {
        self.can_catch_up().then(|| self.throttle.due())
    }

    fn can_catch_up(&self) -> bool {
        !self.catching_up.is_empty() || self.read_queue.has_slices()
    }

    /// Notes that other requests are being served: steps are small and rare for a while.
    pub fn note_served(&mut self, now: Time) {
        self.throttle.note_served(now);
    }

    /// Catches watchers up, one slice each in turns, until the step's budget is used up; the last
    /// slice may exceed it. Does nothing before it is due.
    pub fn step(&mut self, now: Time, history: &dyn History) -> Result<(), StorageFault> {
        if !self.can_catch_up() {
            return Ok(());
        }
        let Some(budget) = self.throttle.take(now, self.behind) else { return Ok(()) };
        let mut records_left = budget.records_max;
        while records_left > 0 {
            if let Some(records) = self.send_read_slice(history.compacted())? {
                records_left = records_left.saturating_sub(records.max(1));
                continue;
            }
            let Some(id) = self.catching_up.pop_front() else { break };
            if self.defer_to_history_read(id) {
                continue;
            }
            let Some(slot) = self.pop_watcher_behind(id) else { continue };
            let records = self.catch_up(slot, budget, history)?;
            records_left = records_left.saturating_sub(records.max(1));
            self.answer_progress(id);
            self.list_running(id);
        }
        if self.behind == 0 {
            self.history_cache.clear();
        }
        Ok(())
    }

    fn pop_watcher_behind(&mut self, id: StreamId) -> Option<Slot> {
        let stream = self.streams.get_mut(&id)?;
        stream.is_running = false;
        if !stream.can_run() {
            return None;
        }
        let (_, slot) = stream.behind.pop_first()?;
        self.behind -= 1;
        Some(slot)
    }

    /// Sends one slice to a watcher that was taken from its catch-up queue. Returns the number of
    /// records read.
    fn catch_up(
        &mut self,
        slot: Slot,
        budget: StepBudget,
        history: &dyn History,
    ) -> Result<usize, StorageFault> {
        if self.end_revoked(slot) {
            return Ok(1);
        }
        let Some(watcher) = self.watchers.get(slot) else { return Ok(1) };
        let mut reader = SliceReader {
            history,
            recent: Some(&self.recent),
            cache: &mut self.history_cache,
            until: self.revision,
            budget,
            previous: BTreeMap::new(),
        };
        let read = reader.read(&Cursor::of(watcher));
        let records = read.as_ref().map_or(1, |slice| slice.records);
        self.end_turn(slot, read, history.compacted())?;
        Ok(records)
    }

    /// Sends the slice, or handles the error, for a watcher that was taken from its catch-up queue.
    pub(super) fn end_turn(
        &mut self,
        slot: Slot,
        read: Result<Slice, SliceError>,
        compacted: Revision,
    ) -> Result<(), StorageFault> {
        match read {
            Ok(slice) => self.send_slice(slot, slice),
            Err(SliceError::Compacted) => self.cancel_compacted(slot, compacted),
            Err(SliceError::Fault(fault)) => {
                // The watcher goes on from here when the store is repaired.
                if let Some(next) = self.watchers.get(slot).map(|watcher| watcher.next) {
                    self.fall_behind(slot, next);
                }
                return Err(fault);
            }
        }
        Ok(())
    }

    fn send_slice(&mut self, slot: Slot, slice: Slice) {
        let Some(watcher) = self.watchers.get_mut(slot) else { return };
        let id = watcher.id;
        let stream = watcher.stream;
        watcher.next = slice.reached;
        watcher.scans_left = slice.scans_left;
        // `reached` is the next revision to read. If it is beyond the hub's revision, the watcher
        // has every event so far, and becomes synced without a gap.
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
    }

    fn cancel_compacted(&mut self, slot: Slot, compacted: Revision) {
        let Some(watcher) = self.watchers.get_mut(slot) else { return };
        crate::probe!("watch canceled by a compaction");
        watcher.sync_state = SyncState::Canceled;
        let stream = watcher.stream;
        let id = watcher.id;
        let frame = self.header.compacted(id, compacted);
        self.push(stream, frame);
    }
}
