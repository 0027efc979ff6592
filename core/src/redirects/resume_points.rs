//! The revisions at which the watches of one stream would resume, if that stream broke now.
//!
//! A client resumes after the last revision that it was told of. So an idle watch falls behind a
//! compaction, and a busy one does not.

use alloc::collections::BTreeMap;

use quorate_proto::etcdserverpb::WatchResponse;

use crate::ids::Revision;

/// The ID in a response that is for all watches of its stream.
const ALL_WATCHES: i64 = -1;

/// Follows the responses of one stream.
#[derive(Debug, Default)]
pub struct ResumePoints {
    by_watch: BTreeMap<i64, Revision>,
    checked: ScanPosition,
}

/// How far the watches have been compared with a compaction, so that each is compared only once.
#[derive(Debug, Default)]
struct ScanPosition {
    compacted: Revision,
    /// No watch with a lower ID is behind that compaction.
    next_watch: i64,
}

impl ResumePoints {
    /// Takes a response. A new watch may begin at any revision that is not `compacted`.
    pub fn handle_frame(&mut self, frame: &WatchResponse, compacted: impl FnOnce() -> Revision) {
        if frame.canceled {
            self.by_watch.remove(&frame.watch_id);
            return;
        }
        if frame.created {
            self.by_watch.insert(frame.watch_id, compacted());
            return;
        }
        let last_event = frame.events.last().and_then(|event| event.kv.as_ref());
        let progress = frame.header.as_ref().map(|header| header.revision);
        let told = last_event.map(|kv| kv.mod_revision).or(progress);
        let Some(next) = told.filter(|_| !frame.fragment).map(|told| Revision(told + 1)) else {
            return;
        };
        if frame.watch_id == ALL_WATCHES {
            self.by_watch.values_mut().for_each(|point| *point = next);
        } else if let Some(point) = self.by_watch.get_mut(&frame.watch_id) {
            *point = next;
        }
    }

    /// Whether a watch could not resume after this compaction.
    pub fn is_any_behind(&mut self, compacted: Revision) -> bool {
        let is_known = self.checked.compacted == compacted;
        let first = if is_known { self.checked.next_watch } else { i64::MIN };
        let behind = self.by_watch.range(first..).find(|(_, point)| **point < compacted);
        let next_watch = behind.map_or(i64::MAX, |(watch, _)| *watch);
        self.checked = ScanPosition { compacted, next_watch };
        behind.is_some()
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::ResponseHeader;
    use quorate_proto::mvccpb::{Event, KeyValue};

    use super::*;

    #[test]
    fn stream_is_behind_until_each_watch_is_told_of_the_compacted_revision_or_ends() {
        let frame = |watch_id, revision| WatchResponse {
            watch_id,
            header: Some(ResponseHeader { revision, ..ResponseHeader::default() }),
            ..WatchResponse::default()
        };
        let event = |watch_id, mod_revision| {
            let kv = Some(KeyValue { mod_revision, ..KeyValue::default() });
            WatchResponse {
                events: [Event { kv, ..Event::default() }].into(),
                ..frame(watch_id, 99)
            }
        };
        let created = |watch_id| WatchResponse { created: true, ..frame(watch_id, 99) };
        let mut points = ResumePoints::default();
        for (frame, compacted, is_behind) in [
            (created(0), 5, false),
            (created(1), 10, true),
            (event(0, 9), 10, true),
            (event(1, 8), 10, true),
            (frame(1, 9), 10, false),
            (event(1, 30), 20, true),
            (WatchResponse { canceled: true, ..frame(0, 30) }, 20, false),
            (frame(ALL_WATCHES, 40), 41, false),
        ] {
            points.handle_frame(&frame, || Revision(5));
            assert_eq!(points.is_any_behind(Revision(compacted)), is_behind, "{frame:?}");
        }
    }
}
