//! Progress notifications of single watches and of whole streams.
//!
//! A notification promises that the client has got every event up to its revision. A stream is
//! *sent away* when this member cannot serve it, and its client is to resume at another one. The
//! *hub* holds all watch streams of the member. A *tick* is an expiry of a stream's progress timer.
//! A stream *has room* if flow control allows another response (a *frame*).

use alloc::vec::Vec;
use core::ops::Bound;

use super::hub::Hub;
use super::watcher::{Slot, SyncState, Watcher};
use crate::ids::{Revision, StreamId};
use crate::rng::{Domain, sample, sample_below};
use crate::time::{Duration, Time, Wake};

/// The reason in the last frame of a stream that is sent away.
const SENT_AWAY: &str = "this member cannot serve";

/// Whether this frame ends a stream that is [sent away](Hub::send_away). The I/O layer sends an
/// error in its place: clients resume their watches after an error, and not after a cancellation.
pub fn is_sent_away(frame: &quorate_proto::etcdserverpb::WatchResponse) -> bool {
    frame.canceled && frame.cancel_reason == SENT_AWAY
}

impl Watcher {
    /// Whether the watcher's start revision is reached, and it has been sent all events so far.
    fn is_current(&self, revision: Revision) -> bool {
        self.sync_state == SyncState::Synced && self.start <= revision
    }
}

impl Hub {
    /// When progress notifications are due next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Wake> {
        let &(at, _) = self.ticks.first()?;
        Some(Wake { at, timer: "watch progress" })
    }

    /// Sends the progress notifications that are due.
    pub fn handle_timeout(&mut self, now: Time) {
        while let Some(&(at, stream)) = self.ticks.first().filter(|(at, _)| *at <= now) {
            self.ticks.pop_first();
            self.on_tick(stream);
            let next = at + self.interval(stream);
            let next = if next > now { next } else { now + self.interval(stream) };
            if let Some(open) = self.streams.get_mut(&stream) {
                open.tick = Some(next);
                self.ticks.insert((next, stream));
            }
        }
    }

    /// The interval plus up to a tenth, so that streams opened together do not tick together.
    fn interval(&self, stream: StreamId) -> Duration {
        let member = self.header.member.get();
        let random = sample(self.seed, Domain::Watch as u64, member, stream.get());
        let tenth = u64::try_from(self.progress_interval.as_nanos() / 10).unwrap_or(u64::MAX);
        self.progress_interval.saturating_add(Duration::from_nanos(sample_below(tenth, random)))
    }

    /// Starts the stream's timer if a watch wants notifications.
    pub(super) fn start_ticking(&mut self, now: Time, id: StreamId) {
        let at = now + self.interval(id);
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if stream.notified > 0 && stream.tick.is_none() {
            stream.tick = Some(at);
            self.ticks.insert((at, id));
        }
    }

    /// Stops the stream's timer if no watch wants notifications.
    pub(super) fn stop_ticking(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if stream.notified == 0
            && let Some(at) = stream.tick.take()
        {
            self.ticks.remove(&(at, id));
        }
    }

    fn on_tick(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get(&id) else { return };
        let slots: Vec<Slot> = stream.ids.values().copied().collect();
        for slot in slots {
            self.notify(id, slot);
        }
    }

    fn notify(&mut self, stream: StreamId, slot: Slot) {
        let Some(watcher) = self.watchers.get_mut(slot) else { return };
        let was_idle = core::mem::replace(&mut watcher.is_idle, true);
        let is_current = watcher.is_current(self.revision);
        let has_room = self.streams.get(&stream).is_some_and(|open| open.has_room());
        if watcher.options.progress && was_idle && is_current && has_room {
            let frame = self.header.progress(watcher.id, self.revision);
            self.push(stream, frame);
        }
    }

    /// Handles a client's progress request. A stream without watches gets no answer.
    pub(super) fn request_progress(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.progress_requested = true;
        self.answer_progress(id);
    }

    /// Answers the stream's pending progress request, unless the answer must still wait. Called
    /// after every change that may end that wait.
    pub(super) fn answer_progress(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if !stream.progress_requested {
            return;
        }
        if stream.ids.is_empty() {
            stream.progress_requested = false;
            return;
        }
        // While a watcher is behind, the answer would overtake its events, and a client that
        // resumes from it would miss them.
        if !stream.is_synced() || !stream.has_room() {
            return;
        }
        let watchers = stream.ids.values().filter_map(|&slot| self.watchers.get(slot));
        // A client resumes from the revision of the answer. That must not be before the start of
        // one of its watches.
        if let Some(start) = latest_start(watchers).filter(|start| *start > self.revision) {
            if let Some(before) = stream.progress_waits_for.replace(start) {
                self.early_progress.remove(&(before, id));
            }
            self.early_progress.insert((start, id));
            return;
        }
        stream.progress_requested = false;
        let frame = self.header.progress_all(self.revision);
        self.push(id, frame);
    }

    /// Ends a stream whose client shall resume at another member. An idle watch would resume at the
    /// revision of its last event, which may be compacted, so each is first told its progress.
    pub fn send_away(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.told_up_to.get_or_insert(Bound::Unbounded);
        self.tell_last_progress(id);
    }

    /// Goes on with [`send_away`](Self::send_away) while the stream has room.
    pub(super) fn tell_last_progress(&mut self, id: StreamId) {
        while let Some(stream) = self.streams.get_mut(&id).filter(|open| open.has_room()) {
            let Some(told) = stream.told_up_to else { return };
            let Some((&watch, &slot)) = stream.ids.range((told, Bound::Unbounded)).next() else {
                return self.end(id, SENT_AWAY);
            };
            stream.told_up_to = Some(Bound::Excluded(watch));
            // Each watch gets its own notification, because the Node.js client fails on one for the
            // whole stream.
            if self.watchers.get(slot).is_some_and(|watcher| watcher.is_current(self.revision)) {
                let frame = self.header.progress(watch, self.revision);
                self.push(id, frame);
            }
        }
    }

    /// Answers the progress requests whose start revision is reached.
    pub(super) fn answer_early_progress(&mut self) {
        while let Some(&(start, id)) = self.early_progress.first() {
            if start > self.revision {
                return;
            }
            self.early_progress.pop_first();
            self.answer_progress(id);
        }
    }
}

fn latest_start<'a>(watchers: impl Iterator<Item = &'a Watcher>) -> Option<Revision> {
    watchers.map(|watcher| watcher.start).max()
}
