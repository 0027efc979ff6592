//! Follows the client's watches, to find a change of which it was never told.
//!
//! The proxy has a watch of its own on each watched range. A change there is missed if no event,
//! read or own write has shown it to the client, although the client went on for a while, and had
//! not ended its watch by itself.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

use super::effects::Range;
use super::{REACTION_TIME, insert_within};

/// Most ranges that the proxy watches.
const RANGES_MAX: usize = 100;

/// A range, and the kinds of events that a watch of it leaves out.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    pub(super) range: Range,
    filters: Vec<i32>,
}

impl Subject {
    pub(super) fn of(create: &WatchCreateRequest) -> Self {
        let range = Range { key: create.key.to_vec(), end: create.range_end.to_vec() };
        Self { range, filters: create.filters.clone() }
    }
}

#[derive(Default)]
struct Stream {
    /// The watches that the store has not confirmed yet. It does so in their order.
    asked: VecDeque<Subject>,
    running: BTreeMap<i64, Subject>,
}

#[derive(Default)]
struct Followed {
    /// The revision and the time of each key's last change.
    changes: BTreeMap<Vec<u8>, (i64, Duration)>,
    /// When the client has ended a watch of it by itself, unless it has begun another since.
    left_at: Option<Duration>,
}

#[derive(Default)]
pub(super) struct Watches {
    streams: BTreeMap<u64, Stream>,
    followed: BTreeMap<Subject, Followed>,
    /// The newest revision at which the client has seen each key, and each range.
    seen_keys: BTreeMap<Vec<u8>, i64>,
    seen_ranges: BTreeMap<Range, i64>,
    /// Whether there was too much to keep, so that nothing can be said.
    pub(super) has_overflowed: bool,
}

impl Watches {
    /// Returns whether the proxy has to begin a watch of its own.
    pub(super) fn on_create(&mut self, stream: u64, subject: Subject) -> bool {
        self.streams.entry(stream).or_default().asked.push_back(subject.clone());
        if let Some(followed) = self.followed.get_mut(&subject) {
            followed.left_at = None;
            return false;
        }
        if self.followed.len() == RANGES_MAX {
            self.has_overflowed = true;
            return false;
        }
        self.followed.insert(subject, Followed::default());
        true
    }

    /// Returns the subject of the watch that this response is for.
    pub(super) fn on_response(&mut self, stream: u64, response: &WatchResponse) -> Option<Subject> {
        let stream = self.streams.get_mut(&stream)?;
        if response.created {
            stream.running.insert(response.watch_id, stream.asked.pop_front()?);
        }
        if response.canceled {
            return stream.running.remove(&response.watch_id);
        }
        stream.running.get(&response.watch_id).cloned()
    }

    pub(super) fn on_cancel(&mut self, stream: u64, watch: i64, now: Duration) {
        let subject = self.streams.get_mut(&stream).and_then(|it| it.running.remove(&watch));
        self.leave(subject.into_iter(), now);
    }

    pub(super) fn on_stream_closed(&mut self, stream: u64, now: Duration) {
        let Some(Stream { asked, running }) = self.streams.remove(&stream) else { return };
        self.leave(running.into_values().chain(asked), now);
    }

    /// A fault has ended this stream. The client still wants its events.
    pub(super) fn on_broken(&mut self, stream: u64) {
        self.streams.remove(&stream);
    }

    pub(super) fn on_all_broken(&mut self) {
        self.streams.clear();
    }

    fn leave(&mut self, subjects: impl Iterator<Item = Subject>, now: Duration) {
        for subject in subjects {
            if let Some(followed) = self.followed.get_mut(&subject) {
                followed.left_at = Some(now);
            }
        }
    }

    /// The proxy's own watch has seen a change.
    pub(super) fn on_change(
        &mut self,
        subject: &Subject,
        key: &[u8],
        revision: i64,
        now: Duration,
    ) {
        let Some(followed) = self.followed.get_mut(subject) else { return };
        self.has_overflowed |= !insert_within(&mut followed.changes, key.to_vec(), (revision, now));
    }

    pub(super) fn on_key_seen(&mut self, key: &[u8], revision: i64) {
        let revision = revision.max(self.seen_keys.get(key).copied().unwrap_or_default());
        self.has_overflowed |= !insert_within(&mut self.seen_keys, key.to_vec(), revision);
    }

    pub(super) fn on_range_seen(&mut self, range: Range, revision: i64) {
        let revision = revision.max(self.seen_ranges.get(&range).copied().unwrap_or_default());
        self.has_overflowed |= !insert_within(&mut self.seen_ranges, range, revision);
    }

    /// For each watched range that has one, a key and the revision of its missed change.
    pub(super) fn find_missed(&self, end: Duration) -> Vec<(&Range, &[u8], i64)> {
        let mut missed = Vec::new();
        for (subject, followed) in self.followed.iter().filter(|_| !self.has_overflowed) {
            let until = followed.left_at.unwrap_or(end);
            let mut old =
                followed.changes.iter().filter(|(_, (_, at))| *at + REACTION_TIME < until);
            let unseen = old.find(|(key, (revision, _))| !self.is_seen(key, *revision));
            missed.extend(unseen.map(|(key, (revision, _))| (&subject.range, &key[..], *revision)));
        }
        missed
    }

    fn is_seen(&self, key: &[u8], revision: i64) -> bool {
        self.seen_keys.get(key).is_some_and(|seen| *seen >= revision)
            || self.seen_ranges.iter().any(|(range, seen)| *seen >= revision && range.contains(key))
    }
}
