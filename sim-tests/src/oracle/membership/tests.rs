use bytes::Bytes;
use quorate_core::error::Refusal;
use quorate_core::ids::LogIndex;
use quorate_core::input::MemberAddition;
use quorate_core::storage::HardState;
use quorate_io_sim::world::observe::ClientId;
use quorate_proto::raftpb::ConfChangeType as Kind;

use super::*;
use crate::oracle::tests::{applied, change_entry, metadata, verdict};

/// The request ID of each change is the index of its entry.
fn change(index: u64, kind: Kind, member: u64, context: &str) -> Entry {
    let context = Bytes::copy_from_slice(context.as_bytes());
    change_entry(index, 2, ConfChange { id: index, r#type: kind.into(), node_id: member, context })
}

/// Two voters, then a learner that is promoted; then the first voter is removed.
fn committed() -> Observation {
    let url = |n: u64| format!("{{\"id\":{n},\"peerURLs\":[\"http://m{n}\"]}}");
    let entries = vec![
        change(1, Kind::ConfChangeAddNode, 1, &url(1)),
        change(2, Kind::ConfChangeAddNode, 2, &url(2)),
        change(3, Kind::ConfChangeAddLearnerNode, 3, &url(3)),
        change(4, Kind::ConfChangeAddNode, 3, "{\"id\":3,\"isPromote\":true}"),
        change(5, Kind::ConfChangeRemoveNode, 1, ""),
    ];
    Observation::Committed { member: MemberId(1), entries }
}

fn conf_state(index: u64, voters: &[u64], learners: &[u64]) -> Observation {
    let voters = voters.to_vec();
    let learners = learners.to_vec();
    let conf_state = ConfState { voters, learners, ..ConfState::default() };
    Observation::ConfState { member: MemberId(2), index: LogIndex(index), conf_state }
}

fn members(index: u64, list: &[(u64, bool)]) -> Observation {
    let list = list.iter().map(|(id, is_learner)| (MemberId(*id), *is_learner)).collect();
    Observation::Members { member: MemberId(2), index: LogIndex(index), list }
}

fn answered(request: Request, outcome: Outcome) -> [Observation; 2] {
    let client = ClientId(0);
    let call = CallId(7);
    let member = MemberId(2);
    let operation = Operation::Request(request);
    [
        Observation::Called { client, call, member, operation },
        Observation::Returned { client, call, outcome },
    ]
}

fn addition(id: u64) -> Request {
    let request = pb::MemberAddRequest { is_learner: true, ..Default::default() };
    Request::MemberAdd(MemberAddition { id: MemberId(id), request })
}

fn added(ids: &[(u64, bool)]) -> Outcome {
    let member =
        |&(id, is_learner): &(u64, bool)| pb::Member { id, is_learner, ..Default::default() };
    let members = ids.iter().map(member).collect();
    Outcome::Response(Response::MemberAdd(pb::MemberAddResponse { members, ..Default::default() }))
}

/// The oracle's verdict on these events after the log.
fn said(seen: &[Observation]) -> String {
    verdict(Membership::default(), [&[committed()], seen].concat())
}

#[test]
fn membership_that_follows_the_log_is_accepted() {
    let stop = Observation::Stopped { member: MemberId(1), why: Stop::Removed };
    let seen = [
        conf_state(0, &[], &[]),
        conf_state(2, &[1, 2], &[]),
        conf_state(3, &[1, 2], &[3]),
        members(3, &[(1, false), (2, false), (3, true)]),
        conf_state(4, &[1, 2, 3], &[]),
        conf_state(9, &[2, 3], &[]),
        applied(2, 9, 0),
        stop,
    ];
    assert_eq!(said(&seen), "fine");
    assert_eq!(said(&answered(addition(3), added(&[(1, false), (2, false), (3, true)]))), "fine");
}

#[test]
fn a_promotion_on_one_side_only_is_found() {
    assert_eq!(
        said(&[conf_state(4, &[1, 2], &[3])]),
        "at entry 4 member 2 counts voters [1, 2] and learners [3], \
         should be [1, 2, 3] and []"
    );
    assert_eq!(
        said(&[members(4, &[(1, false), (2, false), (3, true)])]),
        "at entry 4 member 2 shows [(MemberId(1), false), (MemberId(2), false), \
         (MemberId(3), true)], should be [(1, false), (2, false), (3, false)]"
    );
}

#[test]
fn a_snapshot_with_another_membership_is_found() {
    let metadata = metadata(5, 2, &[1, 2, 3]);
    assert_eq!(
        said(&[Observation::Installed { member: MemberId(3), metadata }]),
        "at entry 5 the snapshot for member 3 has voters [1, 2, 3] and learners [], \
         should be [2, 3] and []"
    );
}

#[test]
fn an_answer_that_shows_another_group_is_found() {
    let wrong = said(&answered(addition(3), added(&[(1, false), (2, false)])));
    assert!(wrong.ends_with("which no such change produced"), "{wrong}");
    let never = said(&answered(addition(4), added(&[(2, false), (3, false), (4, true)])));
    assert!(never.ends_with("which no such change produced"), "{never}");
}

#[test]
fn a_refused_change_that_is_made_is_found() {
    let asked = |request_id: u64| {
        let request = Request::MemberRemove(pb::MemberRemoveRequest { id: 2 });
        let outcome = Outcome::Refused(Refusal::MemberNotFound);
        let [called, returned] = answered(request, outcome);
        let member = MemberId(2);
        let id = RequestId(request_id);
        let term = Term(2);
        let call = Some(CallId(7));
        let data = Bytes::new();
        let proposed = Observation::Proposed { member, id, term, call, data };
        [called, proposed, returned]
    };
    let entries = vec![change(6, Kind::ConfChangeRemoveNode, 2, "")];
    let made = [Observation::Committed { member: MemberId(2), entries }];
    assert_eq!(said(&[&asked(7), &made[..]].concat()), "fine", "another's");
    let early = said(&[&asked(6), &made[..]].concat());
    assert!(early.ends_with("was made although it was refused"), "{early}");
    let late = said(&[&made[..], &asked(6)].concat());
    assert!(late.ends_with("was refused as MemberNotFound, but was made"), "{late}");
}

/// Any member may refuse it, and it may come from any member.
#[test]
fn a_refused_addition_that_happens_is_found() {
    let refused = Outcome::Refused(Refusal::Unhealthy);
    let late = said(&answered(addition(3), refused.clone()));
    assert!(late.ends_with("was refused as Unhealthy, but was made"), "{late}");
    let mut seen = answered(addition(4), refused).to_vec();
    let entries = vec![change(6, Kind::ConfChangeAddLearnerNode, 4, "{\"id\":4}")];
    seen.push(Observation::Committed { member: MemberId(2), entries });
    let early = said(&seen);
    assert!(early.ends_with("was made although it was refused"), "{early}");
}

#[test]
fn a_change_that_is_made_twice_is_found() {
    let moved = |index: u64, request_id: u64| {
        let context = Bytes::from("{\"id\":2,\"peerURLs\":[\"http://moved\"]}");
        let r#type = Kind::ConfChangeUpdateNode.into();
        let change = ConfChange { id: request_id, r#type, node_id: 2, context };
        Observation::Committed {
            member: MemberId(2),
            entries: vec![change_entry(index, 2, change)],
        }
    };
    assert_eq!(said(&[moved(6, 6), moved(7, 7)]), "fine");
    let twice = said(&[moved(6, 6), moved(7, 6)]);
    assert!(twice.ends_with("was made twice"), "{twice}");
}

#[test]
fn stopping_without_being_removed_is_found() {
    let stop = Observation::Stopped { member: MemberId(2), why: Stop::Removed };
    assert_eq!(said(&[stop]), "member 2 stops as removed, but was not removed");
}

#[test]
fn stopping_before_another_member_knows_is_found() {
    let stop = Observation::Stopped { member: MemberId(1), why: Stop::Removed };
    let expected = "member 1 stops before another one knows of its removal";
    assert_eq!(said(&[applied(1, 9, 0), applied(2, 4, 0), stop]), expected);
}

#[test]
fn forgotten_removed_member_is_found() {
    let started = |commit: u64, stored: u64| {
        let hard_state = HardState { commit: LogIndex(commit), ..HardState::default() };
        let log = LogContents { hard_state, ..LogContents::default() };
        Observation::Started { member: MemberId(2), boot: 1, log, stored: metadata(stored, 0, &[]) }
    };
    let entries = vec![change(6, Kind::ConfChangeRemoveNode, 3, "")];
    let handed = Observation::Committed { member: MemberId(2), entries };
    let counted = conf_state(6, &[2], &[]);
    assert_eq!(
        said(&[conf_state(5, &[2, 3], &[]), started(4, 0)]),
        "fine",
        "it came with a snapshot"
    );
    let member = MemberId(2);
    let entries = vec![];
    let snapshot = Some(metadata(6, 0, &[]));
    let received =
        Observation::Persisting { member, number: 1, hard_state: None, entries, snapshot };
    let fenced = [handed.clone(), received, counted.clone(), started(5, 0)];
    assert_eq!(said(&fenced), "fine", "a fenced member commits entries that its snapshot covers");
    assert_eq!(said(&[handed.clone(), counted.clone(), started(6, 0)]), "fine");
    assert_eq!(said(&[handed.clone(), counted.clone(), started(0, 6)]), "fine");
    assert_eq!(
        said(&[handed, counted, started(5, 2)]),
        "member 2 used the configuration of entry 6, but after its start knows only that \
         entry 5 is committed"
    );
}
