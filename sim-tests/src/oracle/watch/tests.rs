//! One stream: correct responses, then each violation.

use quorate_proto::mvccpb::KeyValue;

use super::*;
use crate::history::{Changes, Watched};
use crate::oracle::tests::described;

fn put(key: &str, revision: i64) -> Event {
    let deleted = delete(key, revision).kv.unwrap();
    let kv = KeyValue { create_revision: revision, version: 1, value: "v".into(), ..deleted };
    Event { r#type: EventType::Put as i32, kv: Some(kv), prev_kv: None }
}

fn delete(key: &str, revision: i64) -> Event {
    let kv = KeyValue { key: key.to_owned().into(), mod_revision: revision, ..Default::default() };
    Event { r#type: EventType::Delete as i32, kv: Some(kv), prev_kv: None }
}

/// Revision 2 puts a and b, 3 another key, 4 deletes a, 5 puts c.
fn changes() -> Vec<Changes> {
    let of = |revision, events| Changes { revision, events };
    vec![
        of(2, vec![put("a", 2), put("b", 2)]),
        of(3, vec![put("other", 3)]),
        of(4, vec![delete("a", 4)]),
        of(5, vec![put("c", 5)]),
    ]
}

/// A watch of the keys from a to d, from a revision on.
fn create(start_revision: i64) -> pb::WatchCreateRequest {
    let key = "a".into();
    let range_end = "d".into();
    pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
}

fn frame(revision: i64, events: Vec<Event>) -> pb::WatchResponse {
    let header = Some(pb::ResponseHeader { revision, ..Default::default() });
    pb::WatchResponse { header, events, ..Default::default() }
}

fn created(revision: i64) -> pb::WatchResponse {
    pb::WatchResponse { created: true, ..frame(revision, vec![]) }
}

/// The oracle's verdict on a stream with one watch.
fn said(request: pb::WatchCreateRequest, frames: Vec<pb::WatchResponse>) -> String {
    verdict_on(vec![RequestUnion::CreateRequest(request)], frames)
}

/// The oracle's verdict on any stream.
fn verdict_on(requests: Vec<RequestUnion>, frames: Vec<pb::WatchResponse>) -> String {
    let request = |it| Traffic::Request(pb::WatchRequest { request_union: Some(it) });
    let responses = frames.into_iter().map(Traffic::Response);
    let traffic = requests.into_iter().map(request).chain(responses);
    let watched = traffic.map(|what| Watched { at: 0, stream: 1, what }).collect();
    let history = History { watched, truth: Truth::Changes(changes()), ..History::default() };
    described(check(&history))
}

fn all(from: i64) -> Vec<pb::WatchResponse> {
    vec![
        created(1),
        frame(2, vec![put("a", 2), put("b", 2)]),
        frame(5, vec![delete("a", 4), put("c", 5)]),
        frame(5, vec![]),
    ]
    .into_iter()
    .filter(|frame| frame.created || frame.header.as_ref().unwrap().revision >= from)
    .collect()
}

#[test]
fn right_streams_are_accepted() {
    assert_eq!(said(create(0), all(1)), "fine");
    assert_eq!(said(create(1), all(1)), "fine");
    assert_eq!(said(create(3), all(3)), "fine");
    let filters = vec![pb::watch_create_request::FilterType::Noput as i32];
    let filtered = pb::WatchCreateRequest { filters, ..create(1) };
    assert_eq!(said(filtered, vec![created(1), frame(4, vec![delete("a", 4)])]), "fine");
    let fragment = pb::WatchCreateRequest { fragment: true, ..create(2) };
    let first = pb::WatchResponse { fragment: true, ..frame(2, vec![put("a", 2)]) };
    assert_eq!(said(fragment, vec![created(1), first, frame(2, vec![put("b", 2)])]), "fine");
}

#[test]
fn a_gap_is_found() {
    let mut frames = all(1);
    frames.remove(1);
    let expected = "stream 1: watch 0: revision 4 came, but 2 was due first";
    assert_eq!(said(create(1), frames), expected);
}

#[test]
fn a_repeated_or_late_revision_is_found() {
    let mut frames = all(1);
    frames.insert(2, frames[1].clone());
    let expected = "stream 1: watch 0: revision 2 again or too late: 3 was next";
    assert_eq!(said(create(1), frames), expected);
    let mut frames = all(1);
    frames[2].events.reverse();
    let expected = "stream 1: watch 0: revision 5 came, but 4 was due first";
    assert_eq!(said(create(1), frames), expected);
}

#[test]
fn a_split_revision_is_found() {
    let halves = vec![created(1), frame(2, vec![put("a", 2)]), frame(2, vec![put("b", 2)])];
    let what = said(create(1), halves);
    assert!(what.starts_with("stream 1: watch 0: revision 2 came as [Event"), "{what}");
}

#[test]
fn wrong_event_has_the_time_of_its_fragment() {
    let create = pb::WatchCreateRequest { fragment: true, ..create(3) };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let first = pb::WatchResponse { fragment: true, ..frame(5, vec![put("a", 2)]) };
    let responses = [created(1), first, frame(5, vec![put("c", 5)])].map(Traffic::Response);
    let traffic = [Traffic::Request(request)].into_iter().chain(responses);
    let watched = (0..).zip(traffic).map(|(at, what)| Watched { at, stream: 1, what }).collect();
    let history = History { watched, truth: Truth::Changes(changes()), ..History::default() };
    let mut earliest = Earliest::default();
    review(&history, Model::default(), &mut earliest);
    assert_eq!(earliest.finish().map(|(at, _)| at), Some(Time(2)));
}

#[test]
fn progress_ahead_of_events_is_found() {
    let expected = "stream 1: watch 0: progress to 4, but revision 2 was never sent";
    assert_eq!(said(create(1), vec![created(1), frame(4, vec![])]), expected);
    let whole_stream = pb::WatchResponse { watch_id: -1, ..frame(4, vec![]) };
    assert_eq!(said(create(1), vec![created(1), whole_stream]), expected);
}

#[test]
fn events_outside_the_question_are_found() {
    let before = vec![created(1), frame(2, vec![put("a", 2), put("b", 2)])];
    let expected = "stream 1: watch 0: revision 2 came, but the watch starts at 3";
    assert_eq!(said(create(3), before), expected);
    let foreign = vec![created(2), frame(3, vec![put("other", 3)])];
    let expected = "stream 1: watch 0: events of revision 3, which has none for this watch";
    assert_eq!(said(create(3), foreign), expected);
    let unknown_watch = pb::WatchResponse { watch_id: 8, ..frame(3, vec![]) };
    assert_eq!(
        said(create(3), vec![created(1), unknown_watch]),
        "stream 1: a frame for watch 8, which does not exist"
    );
    assert_eq!(
        said(create(3), vec![created(1), frame(9, vec![])]),
        "stream 1: a frame of revision 9; the newest is 5"
    );
}

#[test]
fn the_value_before_is_checked() {
    let wants = pb::WatchCreateRequest { prev_kv: true, ..create(4) };
    let with = |prev_kv| vec![created(1), frame(4, vec![Event { prev_kv, ..delete("a", 4) }])];
    assert_eq!(said(wants.clone(), with(put("a", 2).kv)), "fine");
    let expected = "stream 1: watch 0: revision 4 came without its prev_kv";
    assert_eq!(said(wants.clone(), with(None)), expected);
    let what = said(wants, with(put("a", 3).kv));
    assert!(what.starts_with("stream 1: watch 0: revision 4 came with a wrong prev_kv"), "{what}");
}

#[test]
fn a_cancel_names_a_compaction_that_was_in_the_way() {
    let cancel = |compact_revision| {
        let cancel = pb::WatchResponse { canceled: true, compact_revision, ..frame(0, vec![]) };
        said(create(3), vec![created(1), cancel])
    };
    let expected = "stream 1: watch 0: cancelled for compaction 3, but it was at 3";
    assert_eq!(cancel(3), expected);
    let expected = "stream 1: watch 0: cancelled for compaction 4, which never happened";
    assert_eq!(cancel(4), expected);
}

#[test]
fn nothing_but_another_cancel_comes_after_a_cancel() {
    let cancel = || pb::WatchResponse { canceled: true, ..frame(1, vec![]) };
    let asked = |times| {
        let cancel = RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 });
        let mut requests = vec![cancel; times];
        requests.push(RequestUnion::CreateRequest(create(1)));
        requests
    };
    assert_eq!(verdict_on(asked(2), vec![created(1), cancel(), cancel()]), "fine");
    let expected = "stream 1: watch 0: cancelled without a request";
    assert_eq!(verdict_on(asked(1), vec![created(1), cancel(), cancel()]), expected);
    let late = vec![created(1), cancel(), frame(2, vec![put("a", 2), put("b", 2)])];
    assert_eq!(verdict_on(asked(1), late), "stream 1: watch 0: a frame after its end");
}

#[test]
fn progress_before_the_start_or_between_fragments_is_found() {
    let expected = "stream 1: watch 0: progress to 3, but it starts at 5";
    assert_eq!(said(create(5), vec![created(1), frame(3, vec![])]), expected);
    let all = pb::WatchResponse { watch_id: -1, ..frame(3, vec![]) };
    assert_eq!(said(create(5), vec![created(1), all]), expected);
    let fragment = pb::WatchCreateRequest { fragment: true, ..create(2) };
    let first = pb::WatchResponse { fragment: true, ..frame(2, vec![put("a", 2)]) };
    let expected = "stream 1: watch 0: progress to 2 between two fragments";
    assert_eq!(said(fragment, vec![created(1), first, frame(2, vec![])]), expected);
}

#[test]
fn ids_and_refusals_are_checked() {
    let ask = |watch_id| {
        let create = pb::WatchCreateRequest { watch_id, ..create(5) };
        RequestUnion::CreateRequest(create)
    };
    let made = |watch_id| pb::WatchResponse { watch_id, ..created(1) };
    let refused = || pb::WatchResponse { canceled: true, ..made(-1) };
    assert_eq!(verdict_on(vec![ask(0), ask(7), ask(7)], vec![made(0), made(7), refused()]), "fine");
    let expected = "stream 1: watch 7 was asked for, watch 8 created";
    assert_eq!(verdict_on(vec![ask(7)], vec![made(8)]), expected);
    let expected = "stream 1: watch 0 was given the id of an earlier one";
    assert_eq!(verdict_on(vec![ask(0), ask(0)], vec![made(1), made(0)]), expected);
    let expected = "stream 1: a watch was created although its id is taken";
    assert_eq!(verdict_on(vec![ask(7), ask(7)], vec![made(7), made(7)]), expected);
    assert_eq!(verdict_on(vec![ask(0)], vec![refused()]), "stream 1: refused for no reason: ");
    let early = RequestUnion::CreateRequest(create(-1));
    let expected = "stream 1: a watch was created although its start revision is compacted";
    assert_eq!(verdict_on(vec![early], vec![made(0)]), expected);
}

#[test]
fn compaction_explains_only_the_frames_after_it() {
    let verdict = |called, response: pb::WatchResponse| {
        let call = Call::Compact(pb::CompactionRequest { revision: 5, physical: false });
        let outcome = Outcome::Unknown;
        let compaction =
            Operation { id: 1, client: 1, member: 1, called, returned: None, call, outcome };
        let wants =
            RequestUnion::CreateRequest(pb::WatchCreateRequest { prev_kv: true, ..create(4) });
        let request = Traffic::Request(pb::WatchRequest { request_union: Some(wants) });
        let traffic = [request, Traffic::Response(created(1)), Traffic::Response(response)];
        let watched = traffic.map(|what| Watched { at: 10, stream: 1, what }).into();
        let truth = Truth::Changes(changes());
        described(check(&History { watched, truth, operations: vec![compaction] }))
    };
    let cancel = pb::WatchResponse { canceled: true, compact_revision: 5, ..frame(0, vec![]) };
    for response in [frame(4, vec![delete("a", 4)]), cancel] {
        assert_eq!(verdict(9, response.clone()), "fine");
        assert_ne!(verdict(11, response), "fine");
    }
}
