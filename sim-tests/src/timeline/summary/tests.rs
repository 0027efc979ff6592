//! Summaries of made-up events and violations.

use prost::Message as _;
use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::storage::{Entry, EntryKind};
use quorate_io_sim::world::Schedule;
use quorate_io_sim::world::plan::{Fault, TimedFault};
use quorate_proto::etcdserverpb::{self as pb, request_op, response_op};
use quorate_proto::raftpb::ConfChange;

use super::*;
use crate::failure::Found;

fn event(second: u64, kind: Kind, subjects: &[Subject], what: &str) -> Event {
    let subjects = subjects.iter().copied().collect();
    Event { subjects, ..Event::new(second * 1_000_000, kind, "who".to_owned(), what.to_owned()) }
}

/// The summary of an objection at second 30 of a run that ends at second 50.
fn summary(events: Vec<Event>, oracle: &'static str, objection: &str) -> Summary {
    let text = format!("Correctness, {oracle}, at 30.000000000s: {objection}");
    let failure = Failure { seed: 1, found: Found::Wrong, oracle, text };
    let mut log = EventLog::default();
    log.events = events;
    Summary::new(None, &log, &failure, 50_000_000_000)
}

fn words(summary: &Summary) -> Vec<&str> {
    summary.events.iter().map(|event| event.what.as_str()).collect()
}

#[test]
fn the_named_call_writes_to_its_key_and_faults_make_the_summary() {
    let mut events: Vec<Event> =
        (0..50).map(|at| event(at, Kind::Read, &[Subject::Call(at)], "get other")).collect();
    events[10] = event(10, Kind::Write, &[Subject::Call(10)], "put k");
    events[20] = event(20, Kind::Fault, &[Subject::Member(1)], "loses power");
    events[30].what = "get k".to_owned();
    events[40] = event(40, Kind::Write, &[Subject::Call(40)], "put k later");
    for place in [10, 30, 40] {
        events[place].keys.push(Keys("k".into(), "".into()));
    }
    let summary = summary(events, "linear", "operation 30 is wrong");
    assert_eq!(words(&summary), ["put k", "loses power", "get other", "get other", "get k"]);
    assert!(summary.events[4].is_target);
}

#[test]
fn a_restart_between_an_entry_and_the_objection_to_it_is_told() {
    let events = vec![
        event(1, Kind::Write, &[Subject::Entry(10)], "put k"),
        event(2, Kind::Fault, &[Subject::Member(1)], "loses power"),
    ];
    let summary = summary(events, "agreement", "at entry 10 member 1 has another digest");
    assert_eq!(words(&summary), ["put k", "loses power", "fails the check `agreement`"]);
}

#[test]
fn first_wrong_response_is_the_target_and_shows_its_wrong_revision() {
    let subjects = [Subject::Stream(3), Subject::Watch(0), Subject::Revision(7)];
    let changes = (60..80).chain([7]).chain(80..99).map(|n| format!("put k=v at revision {n}"));
    let full = format!("watch 0: {}", changes.collect::<Vec<_>>().join(", "));
    let response = |at| Event {
        full: full.clone(),
        ..event(at, Kind::Watch, &subjects, "delivers 40 changes")
    };
    let objection = "stream 3: watch 0: revision 7 again or too late: 80 was next";
    let text = summary(vec![response(30), response(40)], "watch", objection).to_string();
    assert!(text.starts_with(">   30.000 s") && text.contains(" 7,"), "{text}");
    assert!(text.lines().all(|line| line.len() <= WIDTH), "{text}");
}

#[test]
fn panic_and_twin_show_the_last_events_of_their_member() {
    let own = (1..7).map(|at| event(at, Kind::Minor, &[Subject::Member(2)], &format!("does {at}")));
    let faults = (10..29).map(|at| event(at, Kind::Fault, &[Subject::Member(1)], &format!("{at}")));
    let events: Vec<Event> = own.chain(faults).collect();
    let twin = "member 2 and its twin differ in leader: member 1, but none after a restart";
    for (oracle, objection, last) in [
        ("panic", "member 2: a timer is missing", "panics"),
        ("twin", twin, "differs from its twin"),
    ] {
        let summary = summary(events.clone(), oracle, objection);
        assert_eq!(words(&summary)[..4], ["does 3", "does 4", "does 5", "does 6"]);
        assert_eq!((summary.events[8].who.as_str(), words(&summary)[8]), ("member 2", last));
    }
    let text = summary(events, "twin", twin).to_string();
    assert!(text.ends_with("   Restarted: none\n     Running: member 1"), "{text}");
}

#[test]
fn wrong_transaction_shows_the_operation_that_differs() {
    let mut txn = pb::TxnRequest::default();
    let mut reply = pb::TxnResponse::default();
    for count in 0..20 {
        let range = pb::RangeRequest { key: format!("k{count}").into(), ..<_>::default() };
        txn.failure.push(pb::RequestOp { request: Some(request_op::Request::RequestRange(range)) });
        let range = pb::RangeResponse { count, ..<_>::default() };
        let response = Some(response_op::Response::ResponseRange(range));
        reply.responses.push(pb::ResponseOp { response });
    }
    let mut call = event(30, Kind::Read, &[Subject::Call(7)], "transaction");
    call.txn = Some(Box::new((txn, reply)));
    call.result = "else: .. (after 1 ms)".to_owned();
    let summary =
        summary(vec![call], "linear", "operation 7: response 14: count is 14, should be 1");
    let expected =
        ">   30.000 s  who  transaction, for response 14: get k14 -> 14 keys (after 1 ms)";
    assert_eq!(summary.to_string().lines().next(), Some(expected));
}

#[test]
fn wrong_call_of_ordinary_length_is_whole_beside_names_of_any_width() {
    let request = r#"transaction: if value of lock != "held" then put lock=held; else nothing"#;
    let result = "revision 537: then: done (entry 542, after 969 us)";
    for width in 1..50 {
        let mut call = event(30, Kind::Write, &[Subject::Call(7)], request);
        call.who = "m".repeat(width);
        call.result = result.to_owned();
        let text = summary(vec![call], "linear", "operation 7 is wrong").to_string();
        let unwrapped = Vec::from_iter(text.split_whitespace()).join(" ");
        assert!(unwrapped.contains(&format!("{request} -> {result}")), "{text}");
    }
}

#[test]
fn a_violation_says_what_was_due() {
    let facts = compare("operation 7 (Put): response 0: revision is 5, should be 7", "linear");
    let expected = [("Expected", "revision is 7".into()), ("Instead", "revision is 5".into())];
    assert_eq!(facts[1..], expected);
    let facts = compare("term 2 has two leaders", "raft");
    assert_eq!(facts[1..], [("Instead", "term 2 has two leaders".into())]);
}

#[test]
fn long_objection_is_wrapped_and_keeps_its_end() {
    let text = summary(Vec::new(), "raft", &format!("{}end", "word ".repeat(200))).to_string();
    assert!(text.lines().all(|line| line.len() <= WIDTH) && text.ends_with(" end"), "{text}");
}

#[test]
fn entry_that_made_the_state_wrong_is_marked_long_before_the_failure() {
    let context = r#"{"isPromote":true}"#.into();
    let data = ConfChange { node_id: 4, context, ..<_>::default() }.encode_to_vec().into();
    let entry = Entry { index: LogIndex(9), kind: EntryKind::ConfChange, data, ..<_>::default() };
    let mut log = EventLog::default();
    log.written.push(Written { at: 1_500_000, member: MemberId(2), entry });
    log.events = later_faults();
    let times = 1_000_000..=2_000_000;
    let what = "a row is missing".to_owned();
    log.origin = Some(Origin::State { times, entries: vec![9], member: Some(2), what });
    let text = "Correctness, agreement, at 30.000000000s: member 2 differs".to_owned();
    let failure = Failure { seed: 1, found: Found::Wrong, oracle: "agreement", text };
    let text = Summary::new(None, &log, &failure, 0).to_string();
    let first = "!    2.000 s  member 2  applies entry 9: promote member 4";
    assert_eq!(text.lines().next(), Some(first));
    assert!(text.contains("Origin: from 2.000 s on, after entry 9: a row is missing"), "{text}");
}

#[test]
fn event_at_a_time_that_the_objection_names_is_told() {
    let mut events = later_faults();
    events.insert(0, event(2, Kind::Minor, &[], "resumes"));
    let summary = summary(events, "cause", "the last cause ended at 2.000 s, too early");
    assert_eq!(words(&summary)[0], "resumes");
}

#[test]
fn event_at_the_time_of_a_cause_that_does_not_count_is_left_out() {
    let mut events = later_faults();
    events.insert(0, event(2, Kind::Minor, &[], "resumes"));
    let summary = summary(events, "cause", "it waits (these do not excuse it: pause at 2.000 s)");
    assert_ne!(words(&summary)[0], "resumes");
}

#[test]
fn fault_that_strikes_several_members_together_is_one_event() {
    let mut plan = Schedule::draw(0, None, None).plan;
    plan.shape.nodes = 5;
    plan.member_changes.clear();
    let stall = |at, node, ms: u64| TimedFault {
        at,
        fault: Fault::StallDisk { node, rest: ms * 1_000_000 },
    };
    plan.faults = (0..4).map(|node| stall(1_000, node, 700)).collect();
    plan.faults.extend([stall(1_000, 4, 300), stall(2_000, 0, 300)]);
    let events = all_events(Some(&plan), &EventLog::default(), u64::MAX);
    let expected = [
        "the disk of each of members 1,2,3,4 completes nothing for 700 ms",
        "the disk of member 5 completes nothing for 300 ms",
        "the disk of member 1 completes nothing for 300 ms",
    ];
    assert_eq!(Vec::from_iter(events.iter().map(|event| event.what.as_str())), expected);
    assert_eq!(events[0].subjects, BTreeSet::from([1, 2, 3, 4].map(Subject::Member)));
}

/// More faults than a summary has room for.
fn later_faults() -> Vec<Event> {
    (10..29).map(|at| event(at, Kind::Fault, &[], &at.to_string())).collect()
}
