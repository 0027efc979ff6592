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
pub(super) struct WatchTarget {
    pub(super) range: Range,
    filters: Vec<i32>,
}

impl WatchTarget {
    pub(super) fn of(create: &WatchCreateRequest) -> Self {
        let range = Range { key: create.key.to_vec(), end: create.range_end.to_vec() };
        Self { range, filters: create.filters.clone() }
    }
}

#[derive(Default)]
struct Stream {
    /// The watches that the store has not confirmed yet. It does so in their order.
    unconfirmed: VecDeque<WatchTarget>,
    running: BTreeMap<i64, WatchTarget>,
}

#[derive(Default)]
struct WatchedRange {
    /// The revision and the time of each key's last change.
    changes: BTreeMap<Vec<u8>, (i64, Duration)>,
    /// When the client has ended a watch of it by itself, unless it has begun another since.
    left_at: Option<Duration>,
}

#[derive(Default)]
pub(super) struct Watches {
    streams: BTreeMap<u64, Stream>,
    followed: BTreeMap<WatchTarget, WatchedRange>,
    /// The newest revision at which the client has seen each key, and each range.
    seen_keys: BTreeMap<Vec<u8>, i64>,
    seen_ranges: BTreeMap<Range, i64>,
    /// Whether there was too much to keep, so that nothing can be said.
    pub(super) has_overflowed: bool,
}

impl Watches {
    /// Returns whether the proxy has to begin a watch of its own.
    pub(super) fn on_create(&mut self, stream: u64, target: WatchTarget) -> bool {
        self.streams.entry(stream).or_default().unconfirmed.push_back(target.clone());
        if let Some(followed) = self.followed.get_mut(&target) {
            followed.left_at = None;
            return false;
        }
        if self.followed.len() == RANGES_MAX {
            self.has_overflowed = true;
            return false;
        }
        self.followed.insert(target, WatchedRange::default());
        true
    }

    /// Returns the target of the watch that this response is for.
    pub(super) fn on_response(
        &mut self,
        stream: u64,
        response: &WatchResponse,
    ) -> Option<WatchTarget> {
        let stream = self.streams.get_mut(&stream)?;
        if response.created {
            stream.running.insert(response.watch_id, stream.unconfirmed.pop_front()?);
        }
        if response.canceled {
            return stream.running.remove(&response.watch_id);
        }
        stream.running.get(&response.watch_id).cloned()
    }

    pub(super) fn on_cancel(&mut self, stream: u64, watch: i64, now: Duration) {
        let target = self.streams.get_mut(&stream).and_then(|it| it.running.remove(&watch));
        self.leave(target.into_iter(), now);
    }

    pub(super) fn on_stream_closed(&mut self, stream: u64, now: Duration) {
        let Some(Stream { unconfirmed, running }) = self.streams.remove(&stream) else { return };
        self.leave(running.into_values().chain(unconfirmed), now);
    }

    /// A fault has ended this stream. The client still wants its events.
    pub(super) fn on_broken(&mut self, stream: u64) {
        self.streams.remove(&stream);
    }

    pub(super) fn on_all_broken(&mut self) {
        self.streams.clear();
    }

    fn leave(&mut self, targets: impl Iterator<Item = WatchTarget>, now: Duration) {
        for target in targets {
            if let Some(followed) = self.followed.get_mut(&target) {
                followed.left_at = Some(now);
            }
        }
    }

    /// The proxy's own watch has seen a change.
    pub(super) fn on_change(
        &mut self,
        target: &WatchTarget,
        key: &[u8],
        revision: i64,
        now: Duration,
    ) {
        let Some(followed) = self.followed.get_mut(target) else { return };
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
        for (target, followed) in self.followed.iter().filter(|_| !self.has_overflowed) {
            // A change shortly before the end is not missed: the client had no time to see it.
            let until = followed.left_at.unwrap_or(end);
            let mut old =
                followed.changes.iter().filter(|(_, (_, at))| *at + REACTION_TIME < until);
            let unseen = old.find(|(key, (revision, _))| !self.is_seen(key, *revision));
            missed.extend(unseen.map(|(key, (revision, _))| (&target.range, &key[..], *revision)));
        }
        missed
    }

    fn is_seen(&self, key: &[u8], revision: i64) -> bool {
        self.seen_keys.get(key).is_some_and(|seen| *seen >= revision)
            || self.seen_ranges.iter().any(|(range, seen)| *seen >= revision && range.contains(key))
    }
}
