//! Builds the responses (*frames*) of a watch stream, and splits large ones into fragments.

use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use prost::Message;
use prost::length_delimiter_len;
use quorate_proto::etcdserverpb::{ResponseHeader, WatchResponse};
use quorate_proto::mvccpb::{Event, KeyValue};

use crate::ids::{ClusterId, MemberId, Revision, Term, WatchId};

/// The watch id of responses that concern no single watch.
const NO_WATCH: WatchId = WatchId(-1);

/// The fields that all response headers share.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeaderFields {
    pub(super) cluster: ClusterId,
    pub(super) member: MemberId,
    pub(super) term: Term,
}

impl HeaderFields {
    fn frame(&self, id: WatchId, revision: Revision) -> WatchResponse {
        let header = ResponseHeader {
            cluster_id: self.cluster.get(),
            member_id: self.member.get(),
            revision: revision.get(),
            raft_term: self.term.get(),
        };
        WatchResponse { header: Some(header), watch_id: id.get(), ..Default::default() }
    }

    /// Confirms that the watch was created.
    pub(super) fn created(&self, id: WatchId, revision: Revision) -> WatchResponse {
        WatchResponse { created: true, ..self.frame(id, revision) }
    }

    /// Says that the watch was not created.
    pub(super) fn refused(&self, reason: String, revision: Revision) -> WatchResponse {
        let created = self.created(NO_WATCH, revision);
        WatchResponse { canceled: true, cancel_reason: reason, ..created }
    }

    /// Confirms the client's cancel.
    pub(super) fn canceled(&self, id: WatchId, revision: Revision) -> WatchResponse {
        WatchResponse { canceled: true, ..self.frame(id, revision) }
    }

    /// Cancels a watch whose user may not read its keys any more.
    pub(super) fn revoked(&self, id: WatchId, reason: &str, revision: Revision) -> WatchResponse {
        let canceled = self.canceled(id, revision);
        WatchResponse { cancel_reason: String::from(reason), ..canceled }
    }

    /// Cancels a watch whose history is compacted. As in etcd, the header has no revision.
    pub(super) fn compacted(&self, id: WatchId, compacted: Revision) -> WatchResponse {
        let canceled = self.canceled(id, Revision(0));
        WatchResponse { compact_revision: compacted.get(), ..canceled }
    }

    /// Ends the whole stream.
    pub(super) fn ended(&self, reason: &str, revision: Revision) -> WatchResponse {
        self.revoked(NO_WATCH, reason, revision)
    }

    /// Says that the watch was sent everything up to `revision`.
    pub(super) fn progress(&self, id: WatchId, revision: Revision) -> WatchResponse {
        self.frame(id, revision)
    }

    /// Says that all watches of the stream were sent everything up to `revision`.
    pub(super) fn progress_all(&self, revision: Revision) -> WatchResponse {
        self.frame(NO_WATCH, revision)
    }

    /// Carries events of one watch.
    pub(super) fn events(
        &self,
        id: WatchId,
        header_revision: Revision,
        events: Vec<Event>,
    ) -> WatchResponse {
        WatchResponse { events, ..self.frame(id, header_revision) }
    }
}

/// Bytes a frame takes in memory, not counting what it shares with its stream. The I/O layer uses
/// this too, for the flow control of the stream.
pub fn frame_bytes(frame: &WatchResponse) -> usize {
    let kv_bytes =
        |kv: &Option<KeyValue>| kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
    let events = frame.events.iter();
    let held = events.map(|event| kv_bytes(&event.kv) + kv_bytes(&event.prev_kv)).sum::<usize>();
    mem::size_of::<WatchResponse>() + frame.events.len() * mem::size_of::<Event>() + held
}

/// Cuts a response whose encoding reaches `bytes_max` into parts that stay below it. A part holds
/// one event at least, however large.
pub(super) fn split(mut frame: WatchResponse, bytes_max: usize) -> Vec<WatchResponse> {
    if frame.events.len() < 2 || frame.encoded_len() < bytes_max {
        return Vec::from([frame]);
    }
    let events = mem::take(&mut frame.events);
    frame.fragment = true;
    let bytes_without_events = frame.encoded_len();
    let mut parts = Vec::new();
    let mut part = frame.clone();
    let mut part_bytes = bytes_without_events;
    for event in events {
        let event_bytes = field_bytes(&event);
        if !part.events.is_empty() && part_bytes + event_bytes >= bytes_max {
            parts.push(mem::replace(&mut part, frame.clone()));
            part_bytes = bytes_without_events;
        }
        part_bytes += event_bytes;
        part.events.push(event);
    }
    part.fragment = false;
    parts.push(part);
    parts
}

/// Bytes an event takes inside a response: its tag, its length, itself.
fn field_bytes(event: &Event) -> usize {
    let bytes = event.encoded_len();
    1 + length_delimiter_len(bytes) + bytes
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn frame(value_bytes: &[usize]) -> WatchResponse {
        let event = |&length: &usize| {
            let value = Bytes::from(alloc::vec![b'x'; length]);
            let kv = KeyValue { key: Bytes::from_static(b"k"), value, ..Default::default() };
            Event { kv: Some(kv), ..Default::default() }
        };
        let header_fields =
            HeaderFields { cluster: ClusterId(1), member: MemberId(2), term: Term(3) };
        header_fields.events(WatchId(7), Revision(9), value_bytes.iter().map(event).collect())
    }

    fn shape(parts: &[WatchResponse]) -> Vec<(usize, bool)> {
        parts.iter().map(|part| (part.events.len(), part.fragment)).collect()
    }

    #[test]
    fn parts_stay_below_the_limit_and_only_the_last_is_unmarked() {
        let whole = frame(&[100, 100, 100, 100, 100]);
        let parts = split(whole.clone(), 250);
        assert_eq!(shape(&parts), [(2, true), (2, true), (1, false)]);
        assert!(parts.iter().all(|part| part.encoded_len() < 250));
        assert!(parts.iter().all(|part| part.header == whole.header && part.watch_id == 7));
        let events: Vec<Event> = parts.into_iter().flat_map(|part| part.events).collect();
        assert_eq!(events, whole.events);
    }

    #[test]
    fn response_is_fragmented_exactly_at_the_limit() {
        let whole = frame(&[100, 100]);
        let bytes = whole.encoded_len();
        assert_eq!(shape(&split(whole.clone(), bytes + 1)), [(2, false)]);
        assert_eq!(shape(&split(whole, bytes)), [(1, true), (1, false)]);
    }

    #[test]
    fn parts_of_several_events_stay_below_every_limit() {
        for bytes_max in 1..1_000 {
            let parts = split(frame(&[0, 10, 100, 200, 1, 300, 20]), bytes_max);
            let fits = |part: &WatchResponse| part.encoded_len() < bytes_max;
            assert!(parts.iter().all(|part| part.events.len() == 1 || fits(part)), "{bytes_max}");
        }
    }

    #[test]
    fn an_event_above_the_limit_travels_whole() {
        assert_eq!(shape(&split(frame(&[1_000]), 10)), [(1, false)]);
        let parts = split(frame(&[1, 1_000, 1]), 200);
        assert_eq!(shape(&parts), [(1, true), (1, true), (1, false)]);
    }
}
