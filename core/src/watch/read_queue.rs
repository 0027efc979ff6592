//! Queues streams for [reads of history](HistoryRead), so that no write waits for their slices.
//!
//! ```text
//!   catching up --its next watcher needs the store--> queued --> in the read --> has slices --.
//!        ^--------------------------------------------------------the steps have sent them----'
//! ```
//!
//! A *slice* is the run of revisions that a watcher which is behind gets in one turn. A *step* is
//! one call of [`Hub::step`]. The *hub* holds all watch streams of the member, and the *shell* is
//! the program around the core that does the I/O.
//!
//! Watchers stay in their stream's queue meanwhile. So they can end, or lose their permission, as
//! at any other time, and their slices are then dropped.
//!
//! Invariants
//! - At most one read runs or has unsent slices, and it is for the first streams of the queue.
//! - A slice is sent only to a watcher that is still where the read found it.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::history_read::{HistoryRead, HistorySlices, Outcome, Plan, WatcherRead};
use super::hub::Hub;
use super::slices::{Cursor, SliceError};
use super::watcher::Slot;
use crate::error::StorageFault;
use crate::history::History;
use crate::ids::{Revision, StreamId};

/// About the most watchers in one read. It is high so that many watchers with few events, as after
/// a client's reconnection, share a read.
const WATCHERS_MAX: usize = 256;

/// The streams that wait for the store.
#[derive(Debug, Default)]
pub(super) struct ReadQueue {
    /// Whether the shell runs the reads. If not, the hub reads the store itself, in its steps.
    is_enabled: bool,
    pub(super) streams: VecDeque<StreamId>,
    running: Option<HistoryRead>,
    /// Whether the running read is of a store that has been replaced, or cannot be trusted.
    is_outdated: bool,
    /// The slices of the last read. Steps send them, so that a call waits for one at most.
    unsent: VecDeque<WatcherRead>,
    /// The number of streams that the last read has served.
    streams_served: usize,
}

impl ReadQueue {
    pub(super) fn has_slices(&self) -> bool {
        !self.unsent.is_empty()
    }
}

impl Hub {
    /// From now on, slices from the store are read [by the shell](Self::poll_history_read).
    pub(crate) fn leave_reads_to_shell(&mut self) {
        self.read_queue.is_enabled = true;
    }

    /// Queues a stream whose turn has come, if its next watcher needs the store.
    pub(super) fn defer_to_history_read(&mut self, id: StreamId) -> bool {
        let is_deferred =
            self.read_queue.is_enabled && self.watchers_needing_store(id).next().is_some();
        if is_deferred {
            self.read_queue.streams.push_back(id);
        }
        is_deferred
    }

    /// The watchers at the front of a stream's queue, up to the first that needs no read of the
    /// store. Empty if the stream has no room for another response.
    fn watchers_needing_store(&self, id: StreamId) -> impl Iterator<Item = (u64, Cursor)> {
        let stream = self.streams.get(&id).filter(|stream| stream.has_room());
        stream.into_iter().flat_map(|stream| &stream.behind).map_while(|(turn, slot)| {
            let watcher = self.watchers.get(*slot)?;
            let needs_store = watcher.revoked.is_none() && !self.recent.reaches(watcher.next);
            needs_store.then(|| (*turn, Cursor::of(watcher)))
        })
    }

    /// Begins a read, if streams wait for one and none runs.
    pub(crate) fn poll_history_read(
        &mut self,
        view: &(impl History + Clone + Send + Sync + 'static),
    ) -> Option<HistoryRead> {
        let queued = &self.read_queue.streams;
        if queued.is_empty() || self.read_queue.running.is_some() || self.read_queue.has_slices() {
            return None;
        }
        let watchers_each = WATCHERS_MAX.div_ceil(queued.len());
        let watchers_of = |id| Vec::from_iter(self.watchers_needing_store(id).take(watchers_each));
        let plan = Plan {
            view: Box::new(view.clone()),
            cache: self.history_cache.clone(),
            budget: self.throttle.full_budget(),
            streams: queued.iter().take(WATCHERS_MAX).map(|&id| (id, watchers_of(id))).collect(),
        };
        self.read_queue.is_outdated = false;
        Some(self.read_queue.running.insert(HistoryRead(Arc::new(plan))).clone())
    }

    /// Discards the result of the running or the last read. Its streams stay queued for the next
    /// one.
    pub(crate) fn outdate_history_read(&mut self) {
        self.read_queue.is_outdated = self.read_queue.running.is_some();
        self.read_queue.unsent.clear();
        self.read_queue.streams_served = 0;
    }

    /// Ends the running read, and keeps its slices for the next steps.
    pub(crate) fn handle_history_read(&mut self, slices: HistorySlices) {
        let Some(read) = self.read_queue.running.take() else { return };
        if core::mem::take(&mut self.read_queue.is_outdated) {
            return;
        }
        let Outcome { cache, streams_served, turns } =
            slices.0.map_or_else(|| read.0.read(), |outcome| *outcome);
        if self.behind > 0 {
            self.history_cache = cache;
        }
        self.read_queue.unsent = turns.into();
        self.read_queue.streams_served = streams_served;
        self.release_served_streams();
    }

    /// Sends the next slice of the last read, if there is one; returns the records it cost.
    pub(super) fn send_read_slice(
        &mut self,
        compacted: Revision,
    ) -> Result<Option<usize>, StorageFault> {
        let Some(turn) = self.read_queue.unsent.pop_front() else { return Ok(None) };
        let stream = turn.stream;
        let records = turn.read.as_ref().map_or(1, |slice| slice.records);
        let sent = self.send_turn(turn, compacted);
        self.answer_progress(stream);
        self.release_served_streams();
        sent.map(|()| Some(records))
    }

    fn send_turn(&mut self, turn: WatcherRead, compacted: Revision) -> Result<(), StorageFault> {
        match (self.take_watcher_of(&turn), turn.read) {
            (Some(slot), read) => self.end_turn(slot, read, compacted),
            // A storage fault is reported even if the watcher no longer needs the slice.
            (None, Err(SliceError::Fault(fault))) => Err(fault),
            (None, _) => Ok(()),
        }
    }

    /// Takes a watcher out of its queue, unless its slice is of no use any more.
    fn take_watcher_of(&mut self, turn: &WatcherRead) -> Option<Slot> {
        let stream = self.streams.get_mut(&turn.stream).filter(|stream| stream.has_room())?;
        let watcher = self.watchers.get(*stream.behind.get(&turn.number)?)?;
        if watcher.revoked.is_some() || Cursor::of(watcher) != turn.cursor {
            return None;
        }
        self.behind -= 1;
        stream.behind.remove(&turn.number)
    }

    /// Lets the streams of the last read go on together, so that they share the next read, too.
    fn release_served_streams(&mut self) {
        if self.read_queue.has_slices() {
            return;
        }
        for _ in 0..core::mem::take(&mut self.read_queue.streams_served) {
            let Some(id) = self.read_queue.streams.pop_front() else { return };
            let Some(stream) = self.streams.get_mut(&id) else { continue };
            stream.is_running = false;
            self.answer_progress(id);
            self.list_running(id);
        }
    }
}
