//! Queues the *segments*, the objects with the changes of consecutive entries, that the backup's
//! bucket does not have yet. A segment is *cut* when it is closed. Segments are uploaded oldest
//! first, one at a time.
//!
//! ```text
//!   cut --> in memory --uploaded--> gone
//!               '--late--> on the disk --uploaded--> gone
//!                               '--no room--> all are dropped: a gap
//! ```
//!
//! A member uploads its backlog whether it leads or not, also after a restart. Once there is a gap,
//! only the newest segment is kept until the bucket is reachable again: the others could not be
//! restored, because no full copy of the store leads to them.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use super::bucket::{Fault, Object};
use super::change::{Body, Change};
use super::interface::Event;
use super::job::Work;
use super::name::{Name, Timeline};
use crate::invariants::is_affordable;
use crate::time::{Duration, Time};

/// Time after which a segment that is not uploaded goes to the disk.
const LATE: Duration = Duration::from_secs(1);
/// Time between uploads that fail.
const RETRY: Duration = Duration::from_millis(500);
/// Limits in units of a full segment. Above `MEMORY_AIM`, segments in memory go to the disk at
/// once; above `MEMORY_MAX`, they are dropped. `DISK_MAX` limits the disk space.
const MEMORY_AIM: u64 = 4;
const MEMORY_MAX: u64 = 16;
const DISK_MAX: u64 = 1_024;
/// The most segments on the disk: those of two days.
const SAVED_MAX: usize = 200_000;

/// A segment in memory.
struct Held {
    name: Name,
    body: Arc<Body>,
    bytes: u64,
    /// When its first change was applied.
    since: Time,
    cut_at: Time,
}

/// Leaves the body out: the name says which changes it has.
impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, body: _, bytes, since, cut_at } = self;
        write!(f, "Held {{ name: {name}, bytes: {bytes}, since: {since:?}, cut_at: {cut_at:?} }}")
    }
}

/// The segments that wait for the bucket, in memory and on the disk.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    segment_bytes: u64,
    held: VecDeque<Held>,
    /// Segments on the disk, with their sizes and the times of their first changes.
    saved: BTreeMap<Name, (u64, Time)>,
    saved_bytes: u64,
    discards: Vec<Name>,
    has_searched: bool,
    is_disk_busy: bool,
    pub(super) is_uploading: bool,
    /// After an upload has failed: the time of the next one.
    retry_at: Option<Time>,
    has_given_up: bool,
    /// The newest segment that was dropped since the state machine last looked.
    pub(super) dropped: Option<Name>,
    pub(super) events: Vec<Event>,
}

impl Backlog {
    pub(super) fn new(segment_bytes: u64) -> Self {
        Self { segment_bytes, ..Self::default() }
    }

    pub(super) fn push(&mut self, now: Time, since: Time, name: Name, body: Body, bytes: u64) {
        let is_full = self.held_bytes() > MEMORY_MAX * self.segment_bytes;
        self.held.push_back(Held { name, body: Arc::new(body), bytes, since, cut_at: now });
        if is_full || self.has_given_up {
            self.give_up("changes come faster than bucket and disk take them");
        }
    }

    /// Drops all segments but the newest one in memory, which leaves a gap. Retrying that segment's
    /// upload shows when the bucket is reachable again.
    pub(super) fn give_up(&mut self, why: &str) {
        let older = self.held.len().saturating_sub(1);
        let saved = core::mem::take(&mut self.saved);
        let held = self.held.drain(..older).map(|held| held.name);
        let Some(newest) = saved.keys().copied().chain(held).max_by_key(Name::index) else {
            return;
        };
        self.saved_bytes = 0;
        self.discards.extend(saved.into_keys());
        self.drop_until(newest, why);
        self.has_given_up = true;
    }

    /// Drops the segments of a timeline that a copy of the cluster writes.
    pub(super) fn leave(&mut self, timeline: Timeline) {
        self.held.retain(|held| held.name.timeline != timeline);
        let left = self.saved.extract_if(.., |name, _| name.timeline == timeline);
        for (name, (bytes, _)) in left {
            self.saved_bytes -= bytes;
            self.discards.push(name);
        }
    }

    /// Whether the process could end now without losing a segment that is still useful.
    pub(super) fn is_saved(&self) -> bool {
        (self.held.is_empty() || self.has_given_up) && !self.is_disk_busy
    }

    fn drop_until(&mut self, name: Name, why: &str) {
        self.dropped = self.dropped.into_iter().chain([name]).max_by_key(Name::index);
        if !self.has_given_up {
            self.events.push(Event::Gap { why: why.to_string() });
        }
    }

    /// Whether the last upload failed, and another will tell when the bucket is back.
    pub(super) fn is_failing(&self) -> bool {
        self.retry_at.is_some() && self.since().is_some()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.held_bytes() + self.saved_bytes
    }

    /// When the oldest change that waits was applied.
    pub(super) fn since(&self) -> Option<Time> {
        let saved = self.saved.values().next().map(|(_, since)| *since);
        saved.into_iter().chain(self.held.front().map(|oldest| oldest.since)).min()
    }

    fn held_bytes(&self) -> u64 {
        self.held.iter().map(|held| held.bytes).sum()
    }

    pub(super) fn poll_upload(&mut self, now: Time) -> Option<Work> {
        if self.is_uploading || !self.has_searched || self.retry_at.is_some_and(|at| now < at) {
            return None;
        }
        let saved = self.saved.keys().next().map(|name| Work::Upload(*name, None));
        let held = || {
            self.held
                .front()
                .map(|oldest| Work::Upload(oldest.name, Some(Arc::clone(&oldest.body))))
        };
        let work = saved.or_else(held);
        self.is_uploading = work.is_some();
        work
    }

    /// Returns the next job for the local disk, if it is idle. `is_urgent` says that the process is
    /// about to end.
    pub(super) fn poll_disk(&mut self, now: Time, is_urgent: bool) -> Option<Work> {
        if self.is_disk_busy {
            return None;
        }
        let work = self.next_disk_work(now, is_urgent)?;
        self.is_disk_busy = true;
        Some(work)
    }

    fn next_disk_work(&mut self, now: Time, is_urgent: bool) -> Option<Work> {
        if !self.has_searched {
            return Some(Work::FindBacklog);
        }
        if !self.discards.is_empty() {
            return Some(Work::Discard(core::mem::take(&mut self.discards)));
        }
        // After a gap the segment could not be restored, so it is not worth saving.
        if self.has_given_up {
            return None;
        }
        let oldest = self.held.front()?;
        let is_late = oldest.cut_at + LATE <= now;
        let needs_memory = self.held_bytes() > MEMORY_AIM * self.segment_bytes;
        let is_due = is_urgent || is_late || needs_memory;
        is_due.then(|| Work::Save(oldest.name, Arc::clone(&oldest.body)))
    }

    pub(super) fn poll_timeout(&self, may_upload: bool) -> Option<Time> {
        let may_save = !self.is_disk_busy && !self.has_given_up;
        let save = self.held.front().filter(|_| may_save).map(|oldest| oldest.cut_at + LATE);
        let may_upload =
            may_upload && self.has_searched && !self.is_uploading && self.since().is_some();
        save.into_iter().chain(self.retry_at.filter(|_| may_upload)).min()
    }

    pub(super) fn on_uploaded(&mut self, now: Time, name: Name, result: &Result<u64, Fault>) {
        self.is_uploading = false;
        match result {
            Ok(_) => {
                self.has_given_up = false;
                self.events.extend(self.retry_at.take().map(|_| Event::Resumed));
            }
            // The segment's file on the local disk is damaged or missing; it may have been dropped
            // meanwhile.
            Err(fault @ Fault::Damaged(..)) => self.drop_until(name, &fault.to_string()),
            Err(fault) => {
                if self.retry_at.replace(now + RETRY).is_none() {
                    self.events
                        .push(Event::Failed { what: "upload changes", fault: fault.clone() });
                }
                return;
            }
        }
        self.held.retain(|held| held.name != name);
        if let Some((bytes, _)) = self.saved.remove(&name) {
            self.saved_bytes -= bytes;
            self.discards.push(name);
        }
    }

    pub(super) fn on_found(&mut self, now: Time, found: Result<Vec<Object>, Fault>) {
        self.is_disk_busy = false;
        self.has_searched = true;
        match found {
            Ok(objects) => {
                objects.iter().for_each(|saved| self.note_saved(saved.name, saved.bytes, now))
            }
            Err(fault) => self.events.push(Event::Failed { what: "read the backlog", fault }),
        }
    }

    pub(super) fn on_saved(&mut self, name: Name, result: Result<u64, Fault>) {
        self.is_disk_busy = false;
        match (result, self.held.pop_front_if(|oldest| oldest.name == name)) {
            (Ok(bytes), Some(held)) => self.note_saved(name, bytes, held.since),
            // It was uploaded or dropped meanwhile.
            (_, None) => self.discards.push(name),
            (Err(fault), Some(_)) => {
                self.drop_until(name, &fault.to_string());
                self.has_given_up = true;
                self.give_up("");
            }
        }
        if self.saved_bytes > DISK_MAX * self.segment_bytes || self.saved.len() > SAVED_MAX {
            self.give_up("the backlog has reached its largest size");
        }
    }

    pub(super) fn on_discarded(&mut self) {
        self.is_disk_busy = false;
    }

    /// Panics if the backlog is inconsistent, or if the timer `wake` is later than pending work.
    /// `may_upload` says that the caller would begin an upload that is due.
    pub(super) fn check_invariants(
        &self,
        now: Time,
        wake: Time,
        may_upload: bool,
        is_urgent: bool,
    ) {
        let Self { held, saved, retry_at, segment_bytes, .. } = self;
        assert_eq!(self.dropped, None, "a dropped segment is not noted as a gap");
        assert_eq!(self.events, [], "events of the backlog are not reported");
        assert!(
            self.is_disk_busy || (self.has_searched && self.discards.is_empty()),
            "the disk is idle, but is not searched, or keeps {:?}",
            self.discards
        );
        if may_upload && self.has_searched && self.since().is_some() {
            assert!(
                retry_at.is_some_and(|at| wake <= at && at <= now + RETRY),
                "at {now}, segments wait for a retry at {retry_at:?}, and the timer is at {wake}"
            );
        }
        assert!(!self.has_given_up || held.len() <= 1, "after a gap, the backlog keeps {held:?}");
        if !is_affordable(held.len() + saved.len(), now) {
            return;
        }
        let saved_bytes: u64 = saved.values().map(|(bytes, _)| bytes).sum();
        assert_eq!(self.saved_bytes, saved_bytes, "the count of saved bytes is not their sum");
        let (Some(oldest), Some(newest)) = (held.front(), held.back()) else { return };
        let bytes = self.held_bytes();
        assert!(bytes - newest.bytes <= MEMORY_MAX * segment_bytes, "memory holds {held:?}");
        let may_wait = !is_urgent && bytes <= MEMORY_AIM * segment_bytes;
        assert!(
            self.is_disk_busy || self.has_given_up || (may_wait && wake <= oldest.cut_at + LATE),
            "the disk is idle, and the timer is at {wake}, but memory holds {held:?}"
        );
        let Held { name, body, since, cut_at, .. } = newest;
        assert!(
            body.changes.first().map(Change::after) == name.after()
                && body.changes.last().map(Change::point) == Some(name.last)
                && since <= cut_at,
            "the segment {newest:?} does not have the changes that it names"
        );
    }

    fn note_saved(&mut self, name: Name, bytes: u64, since: Time) {
        let replaced = self.saved.insert(name, (bytes, since));
        self.saved_bytes = self.saved_bytes + bytes - replaced.map_or(0, |(bytes, _)| bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::name::{Kind, Position};

    #[test]
    fn segment_that_is_saved_again_counts_once() {
        let name = |index| {
            let kind = Kind::Segment { after: Position { index, digest: 0 } };
            Name { timeline: Default::default(), last: Default::default(), kind }
        };
        let mut backlog = Backlog::new(1_000);
        for (index, bytes, total) in [(1, 10, 10), (2, 20, 30), (1, 15, 35)] {
            backlog.note_saved(name(index), bytes, Time::ZERO);
            assert_eq!(backlog.saved_bytes, total);
        }
    }
}
