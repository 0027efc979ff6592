use prost::Message as _;
use quorate_proto::etcdserverpb::{
    PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, ResponseHeader, ResponseOp,
    TxnResponse, request_op, response_op,
};
use quorate_proto::mvccpb::{Event, KeyValue};

use super::super::schedule::parse;
use super::*;

const NOW: Duration = Duration::ZERO;
const END: Duration = Duration::from_secs(5);

fn record(schedule: &str) -> Record {
    Record::new(&parse(schedule).unwrap())
}

fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..Default::default() })
}

fn watch_of_prefix() -> WatchCreateRequest {
    WatchCreateRequest { key: "a/".into(), range_end: "a0".into(), ..Default::default() }
}

fn watch(record: &mut Record, stream: u64) {
    record.on_watch(stream, &watch_of_prefix(), NOW);
    record.on_watch_response(stream, &WatchResponse { created: true, ..Default::default() }, NOW);
}

/// Changes `a/x` at these revisions, and offers the events to a stream.
fn deliver(record: &mut Record, stream: u64, revisions: &[i64]) -> Option<Kind> {
    let event = |&mod_revision| {
        let kv = KeyValue { key: "a/x".into(), mod_revision, ..Default::default() };
        Event { kv: Some(kv), ..Default::default() }
    };
    let events = revisions.iter().map(event).collect();
    let response = WatchResponse { events, ..Default::default() };
    record.on_change(&watch_of_prefix(), &response, NOW);
    record.on_watch_response(stream, &response, NOW).map(|fault| fault.kind)
}

fn read(record: &mut Record, revision: i64) {
    let request = RangeRequest { key: "a/".into(), range_end: "a0".into(), ..Default::default() };
    let response = RangeResponse { header: header(revision), ..Default::default() };
    let request = request.encode_to_vec().into();
    record.on_call(RangeRequest::PATH, &request, response.encode_to_vec().into(), NOW);
}

/// A transaction that puts a key if it succeeds.
fn swap(record: &mut Record, key: &'static str, lease: i64, succeeded: bool) -> AfterCall {
    let put = PutRequest { key: key.into(), lease, ..Default::default() };
    let success = vec![RequestOp { request: Some(request_op::Request::RequestPut(put)) }];
    let done = response_op::Response::ResponsePut(PutResponse::default());
    let responses = succeeded.then_some(ResponseOp { response: Some(done) }).into_iter().collect();
    let request = TxnRequest { success, ..Default::default() }.encode_to_vec().into();
    let response = TxnResponse { header: header(2), succeeded, responses };
    record.on_call(TxnRequest::PATH, &request, response.encode_to_vec().into(), NOW)
}

fn warnings(mut record: Record, end: Duration) -> Vec<String> {
    record.finish(end).warnings.into_values().collect()
}

#[test]
fn events_are_counted_by_revision_and_a_repeated_fault_hits_the_next_delivery() {
    let mut record = record("break at event 3 of watch a/\ncut at event 3 of watch a/");
    watch(&mut record, 1);
    assert_eq!(deliver(&mut record, 1, &[5, 5, 7]), None);
    assert_eq!(deliver(&mut record, 1, &[8, 9]), Some(Kind::Break));
    watch(&mut record, 2);
    assert_eq!(deliver(&mut record, 2, &[7, 8, 9]), Some(Kind::Cut));
    watch(&mut record, 3);
    assert_eq!(deliver(&mut record, 3, &[8, 9]), None);
    let observed = record.finish(END);
    assert_eq!(observed.occurrences.into_values().collect::<Vec<_>>(), [4, 3]);
    assert_eq!((observed.faults.len(), observed.warnings.len()), (2, 0));
}

#[test]
fn change_is_missed_unless_the_client_reads_it_or_has_no_time() {
    let broken = || {
        let mut record = record("compact at event 1 of watch a/");
        watch(&mut record, 1);
        deliver(&mut record, 1, &[5]);
        record.on_stream_closed(1, NOW);
        record
    };
    let missed = ["a/x changed at revision 5, and the client was never told"];
    assert_eq!(warnings(broken(), END), missed);
    assert_eq!(warnings(broken(), REACTION_TIME), [""; 0]);
    for (revision, expected) in [(4, &missed[..]), (5, &[])] {
        let mut record = broken();
        read(&mut record, revision);
        assert_eq!(warnings(record, END), expected);
    }
}

#[test]
fn change_is_not_missed_after_the_client_has_canceled_its_watch() {
    let mut record = Record::new(&[]);
    watch(&mut record, 1);
    record.on_watch_cancel(1, 0, NOW);
    deliver(&mut record, 1, &[5]);
    assert_eq!(warnings(record, END), [""; 0]);
}

#[test]
fn only_transactions_that_write_are_counted_and_a_repeated_one_is_noticed() {
    let mut record = record("lose at write 2 to n");
    let lost = [true, false, true].map(|succeeds| swap(&mut record, "n", 0, succeeds).loses_answer);
    assert_eq!(lost, [false, false, true]);
    swap(&mut record, "n", 0, false);
    let expected = "a transaction that had changed n was sent again after its answer was lost";
    assert_eq!(warnings(record, END), [expected]);
}

#[test]
fn renewed_key_that_stays_away_is_noticed() {
    for comes_back in [false, true] {
        let mut record = record("expire at attach 1 of s/*");
        assert_eq!(swap(&mut record, "s/1", 7, true).expiries.len(), 1);
        record.on_lease_ended(7, NOW);
        assert_eq!(record.on_renewal(7, NOW), None);
        assert_eq!(swap(&mut record, "s/2", 8, comes_back), AfterCall::default());
        assert_eq!(warnings(record, END).len(), usize::from(!comes_back));
    }
}

#[test]
fn timeline_keeps_the_lines_around_a_fault_and_the_last_ones() {
    let mut record = record("lose at write 50 to n");
    (0..100).for_each(|_| _ = swap(&mut record, "n", 0, true));
    let lines = record.finish(END).timeline;
    let unusual: Vec<_> =
        lines.iter().map(|it| it.trim()).filter(|it| !it.contains("Txn")).collect();
    assert_eq!(unusual, ["(45 more)", "0.00 s  FAULT: lose at write 50 to n", "(35 more)"]);
}
