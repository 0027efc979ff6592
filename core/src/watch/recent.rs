//! The newest revisions, in memory: watchers that only waited for flow control, or came a moment
//! late, catch up from here without touching the store, and all share the same events.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use quorate_proto::mvccpb::Event;

use crate::history::{Changes, KeyRange};
use crate::ids::Revision;
use crate::invariants::is_affordable;
use crate::limits::{CATCH_UP_BYTES_MAX, RECENT_BYTES_MAX, RECENT_REVISIONS_MAX};
use crate::tight_limits::{TightLimit, TightLimits};
use crate::time::Time;

/// Revisions without gaps, the newest last.
pub(super) struct RecentChanges {
    changes: VecDeque<Changes>,
    bytes: usize,
    revisions_max: usize,
}

/// Leaves out the content, which is large.
impl core::fmt::Debug for RecentChanges {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Recent").field("revisions", &self.changes.len()).finish_non_exhaustive()
    }
}

/// Bytes of keys and values in an event.
pub(super) fn event_bytes(event: &Event) -> usize {
    event.kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len())
}

/// Whether an event is about one of `keys`.
pub(super) fn touches(event: &Event, keys: &KeyRange) -> bool {
    event.kv.as_ref().is_some_and(|kv| keys.contains(&kv.key))
}

/// Bytes of keys and values in a revision.
fn changes_bytes(changes: &Changes) -> usize {
    changes.events.iter().map(event_bytes).sum()
}

impl RecentChanges {
    pub(super) fn new(tight_limits: TightLimits) -> Self {
        let revisions_max = tight_limits.bound(TightLimit::RecentRevisions, RECENT_REVISIONS_MAX);
        Self { changes: VecDeque::new(), bytes: 0, revisions_max }
    }

    /// Adds the next revision and drops the oldest ones beyond the bounds.
    pub(super) fn push(&mut self, changes: &Changes) {
        self.bytes += changes_bytes(changes);
        self.changes.push_back(changes.clone());
        while self.changes.len() > self.revisions_max || self.bytes > RECENT_BYTES_MAX {
            let Some(oldest) = self.changes.pop_front() else { break };
            self.bytes -= changes_bytes(&oldest);
        }
    }

    /// Forgets everything.
    pub(super) fn clear(&mut self) {
        self.changes.clear();
        self.bytes = 0;
    }

    /// Whether everything since `from` is here.
    pub(super) fn reaches(&self, from: Revision) -> bool {
        self.changes.front().is_some_and(|oldest| oldest.revision <= from)
    }

    /// Returns the events on `keys` from `from` on, the first revision not read, and the number of
    /// records read. Stops after the revision that reaches [`CATCH_UP_BYTES_MAX`].
    pub(super) fn select(&self, from: Revision, keys: &KeyRange) -> (Vec<Event>, Revision, usize) {
        let first = self.changes.partition_point(|changes| changes.revision < from);
        let mut events = Vec::new();
        let mut reached = from;
        let mut records = 0;
        let mut bytes = 0;
        for changes in self.changes.range(first..) {
            if bytes >= CATCH_UP_BYTES_MAX {
                break;
            }
            let chosen = changes.events.iter().filter(|event| touches(event, keys));
            for event in chosen {
                bytes += event_bytes(event);
                events.push(event.clone());
            }
            records += changes.events.len();
            reached = changes.revision.next();
        }
        (events, reached, records)
    }

    /// `revision` is the last revision that was applied.
    pub(super) fn check_invariants(&self, revision: Revision, now: Time) {
        let count = self.changes.len();
        let bytes = self.bytes;
        let fits = count <= self.revisions_max && bytes <= RECENT_BYTES_MAX;
        assert!(fits, "{count} recent revisions of {bytes} bytes are kept");
        if let Some((first, last)) = self.changes.front().zip(self.changes.back()) {
            let first = first.revision;
            let last = last.revision;
            let is_whole = last == revision && last.get() - first.get() + 1 == count as i64;
            assert!(is_whole, "at {revision}, {count} revisions from {first} to {last} are kept");
        }
        if is_affordable(2 * count, now) {
            let kept: usize = self.changes.iter().map(changes_bytes).sum();
            assert_eq!(kept, bytes, "the bytes of recent revisions differ from their count");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_proto::mvccpb::KeyValue;

    #[test]
    fn event_counts_its_key_and_value() {
        let kv = KeyValue { key: "key".into(), value: "value".into(), ..Default::default() };
        assert_eq!(event_bytes(&Event { kv: Some(kv), ..Default::default() }), 8);
    }
}
