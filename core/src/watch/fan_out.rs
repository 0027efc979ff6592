//! Sends new changes to synced watchers: those that have got all earlier revisions.
//!
//! A watcher that cannot take a revision *falls behind*, and later reads it from the history. The
//! *hub* holds all watchers of the member, and a `Slot` identifies one of them.

use alloc::vec::Vec;

use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};

use super::hub::Hub;
use super::watcher::{Slot, SyncState};
use crate::error::StorageFault;
use crate::history::{Changes, History, ReadError};
use crate::ids::Revision;

/// Previous values of one revision's keys, each read once however many watchers want it.
struct PreviousValues<'a> {
    history: &'a dyn History,
    /// By the event's position in its revision: `None` if not read yet, `Some(None)` if there is no
    /// such value.
    read: Vec<Option<Option<KeyValue>>>,
}

impl PreviousValues<'_> {
    fn get(&mut self, n: usize, event: &Event) -> Result<Option<KeyValue>, StorageFault> {
        self.read.resize(self.read.len().max(n + 1), None);
        if self.read[n].is_none() {
            self.read[n] = Some(read_previous(event, self.history)?);
        }
        Ok(self.read[n].clone().flatten())
    }
}

/// The key's value just before the event; `None` if the key was new or that value is compacted.
pub(super) fn read_previous(
    event: &Event,
    history: &dyn History,
) -> Result<Option<KeyValue>, StorageFault> {
    let Some(kv) = &event.kv else { return Ok(None) };
    let is_put = event.r#type == EventType::Put as i32;
    if is_put && kv.create_revision == kv.mod_revision {
        return Ok(None);
    }
    match history.kv_at(&kv.key, Revision(kv.mod_revision - 1)) {
        Ok(found) => Ok(found),
        Err(ReadError::Refused(_)) => Ok(None),
        Err(ReadError::Fault(fault)) => Err(fault),
    }
}

impl Hub {
    /// Sends an applied revision to the synced watchers of its keys, one response each. Must be
    /// called for every revision, in order; `history` contains it.
    pub fn on_applied(
        &mut self,
        changes: &Changes,
        history: &dyn History,
    ) -> Result<(), StorageFault> {
        debug_assert_eq!(changes.revision, self.revision.next(), "revisions arrive in order");
        self.revision = changes.revision;
        if self.watchers.len() == 0 {
            self.recent.clear();
            self.answer_early_progress();
            return Ok(());
        }
        self.recent.push(changes);
        let mut previous = PreviousValues { history, read: Vec::new() };
        let mut result = Ok(());
        for matching in self.matching_events(changes).chunk_by(|(a, _), (b, _)| a == b) {
            if let Err(fault) = self.send_events(matching, changes, &mut previous) {
                // The watcher gets this revision when the store is repaired.
                let (failed, _) = matching[0];
                self.fall_behind(failed, changes.revision);
                result = Err(fault);
            }
        }
        self.answer_early_progress();
        result
    }

    /// Handles a leader's snapshot that replaced the store. Synced watchers have seen everything up
    /// to the revision the hub knew, and catch up on what came after it.
    pub fn on_installed(&mut self, history: &dyn History) {
        let missed = self.revision.next();
        self.revision = history.revision();
        self.recent.clear();
        self.history_cache.clear();
        self.outdate_history_read();
        let mut late = Vec::new();
        for (slot, watcher) in self.watchers.iter_mut() {
            if watcher.sync_state == SyncState::Synced {
                watcher.next = watcher.next.max(missed);
                if watcher.next <= self.revision {
                    late.push((slot, watcher.next));
                }
            }
        }
        for (slot, next) in late {
            self.fall_behind(slot, next);
        }
        self.answer_early_progress();
    }

    /// Pairs of a watcher and the position of an event on its keys, sorted by watcher and then by
    /// position.
    fn matching_events(&self, changes: &Changes) -> Vec<(Slot, usize)> {
        let mut pairs = Vec::new();
        for (n, event) in changes.events.iter().enumerate() {
            if let Some(kv) = &event.kv {
                self.synced.visit(&kv.key, |slot| pairs.push((slot, n)));
            }
        }
        pairs.sort_unstable();
        pairs
    }

    fn send_events(
        &mut self,
        matching: &[(Slot, usize)],
        changes: &Changes,
        previous: &mut PreviousValues<'_>,
    ) -> Result<(), StorageFault> {
        let Some(&(slot, _)) = matching.first() else { return Ok(()) };
        let Some(watcher) = self.watchers.get_mut(slot) else { return Ok(()) };
        // A watch may start at a future revision.
        if watcher.next > changes.revision {
            return Ok(());
        }
        let options = watcher.options;
        let positions = matching.iter().map(|&(_, n)| n);
        let positions: Vec<usize> =
            positions.filter(|&n| options.accept(&changes.events[n])).collect();
        if positions.is_empty() {
            watcher.next = changes.revision.next();
            return Ok(());
        }
        // To queue events for a slow client would take unbounded memory. The history has them.
        if !self.streams.get(&watcher.stream).is_some_and(|stream| stream.has_room()) {
            crate::probe!("watcher fell behind");
            self.fall_behind(slot, changes.revision);
            return Ok(());
        }
        watcher.next = changes.revision.next();
        let id = watcher.id;
        let mut events = Vec::with_capacity(positions.len());
        for n in positions {
            let mut event = changes.events[n].clone();
            if options.prev_kv {
                event.prev_kv = previous.get(n, &event)?;
            }
            events.push(event);
        }
        let response = self.header.events(id, changes.revision, events);
        self.push_response(slot, response);
        Ok(())
    }
}
