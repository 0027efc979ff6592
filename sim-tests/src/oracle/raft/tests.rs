//! Three members: a correct run, then each violation.

use bytes::Bytes;
use quorate_core::Role;
use quorate_core::ids::LogIndex;
use quorate_core::storage::{HardState, LogContents, SnapshotMetadata};

use super::*;

const A: MemberId = MemberId(1);
const B: MemberId = MemberId(2);
const C: MemberId = MemberId(3);

fn entry(index: u64, term: u64) -> Entry {
    Entry {
        term: Term(term),
        index: LogIndex(index),
        kind: EntryKind::Normal,
        data: Bytes::from(format!("{index}/{term}")),
    }
}

fn started(member: MemberId) -> Observation {
    let conf_state = raftpb::ConfState { voters: vec![1, 2, 3], ..Default::default() };
    let metadata = SnapshotMetadata { index: LogIndex(1), term: Term(1), conf_state };
    let log = LogContents { metadata: metadata.clone(), ..Default::default() };
    Observation::Started { member, boot: 0, log, stored: metadata }
}

fn leads(member: MemberId, term: u64) -> Observation {
    let role = Role { term: Term(term), leader: Some(member), is_leader: true };
    Observation::Role { member, role }
}

fn persisting(member: MemberId, number: u64, entries: Vec<Entry>) -> Observation {
    Observation::Persisting { member, number, hard_state: None, entries, snapshot: None }
}

const fn persisted(member: MemberId, number: u64) -> Observation {
    Observation::Persisted { member, number }
}

const fn committed(member: MemberId, entries: Vec<Entry>) -> Observation {
    Observation::Committed { member, entries }
}

/// The oracle's verdict on these events after the start of all three.
fn said(then: Vec<Observation>) -> String {
    crate::oracle::verdict(Raft::default(), [A, B, C].map(started).into_iter().chain(then))
}

/// A leads term 2 and commits entry 2 with B.
fn right() -> Vec<Observation> {
    vec![
        leads(A, 2),
        persisting(A, 1, vec![entry(2, 2)]),
        persisting(B, 1, vec![entry(2, 2)]),
        persisted(A, 1),
        persisted(B, 1),
        committed(A, vec![entry(2, 2)]),
        committed(B, vec![entry(2, 2)]),
    ]
}

fn right_then(more: Vec<Observation>) -> String {
    said(right().into_iter().chain(more).collect())
}

#[test]
fn a_right_run_is_accepted() {
    assert_eq!(right_then(vec![leads(B, 3), persisting(B, 2, vec![entry(3, 3)])]), "fine");
}

#[test]
fn two_leaders_of_one_term_are_found() {
    assert_eq!(right_then(vec![leads(B, 2)]), "term 2 has two leaders: 1 and 2");
}

#[test]
fn a_leader_without_a_committed_entry_is_found() {
    assert_eq!(right_then(vec![leads(C, 3)]), "leader 3 of term 3 lacks committed entry 2");
}

#[test]
fn a_commit_without_a_quorum_is_found() {
    let mut seen = right();
    seen.remove(4);
    assert_eq!(
        said(seen),
        "member 1 has entry 2 of term 2 committed, durable on [1] of voters {1, 2, 3}"
    );
}

#[test]
fn a_replaced_committed_entry_is_found() {
    assert_eq!(
        right_then(vec![persisting(B, 2, vec![entry(2, 3)])]),
        "member 2 replaces committed entry 2 of term 2 by term 3"
    );
}

#[test]
fn an_older_entry_may_come_late_where_the_committed_one_was_never_held() {
    let late = |member| vec![leads(C, 1), persisting(member, 2, vec![entry(2, 1)])];
    assert_eq!(right_then(late(C)), "fine");
    assert_eq!(right_then(late(B)), "member 2 replaces committed entry 2 of term 2 by term 1");
    assert_eq!(
        right_then(vec![persisting(C, 1, vec![entry(2, 3)])]),
        "member 3 replaces committed entry 2 of term 2 by term 3"
    );
}

#[test]
fn late_entries_of_a_deposed_leader_are_accepted() {
    let until = |committed_in| {
        vec![
            persisting(A, 1, vec![entry(2, 2)]),
            persisting(B, 1, vec![entry(2, 2)]),
            persisted(A, 1),
            persisted(B, 1),
            leads(B, 3),
            leads(A, committed_in),
            committed(A, vec![entry(2, 2)]),
            persisting(C, 1, vec![entry(2, 3)]),
        ]
    };
    assert_eq!(said(until(4)), "fine");
    let too_late = "term 3 has two leaders: 2 and 1";
    assert_eq!(said(until(3)), too_late);
    let mut seen = until(4);
    seen.remove(5);
    assert_eq!(said(seen), "member 3 replaces committed entry 2 of term 2 by term 3");
}

#[test]
fn only_a_member_outside_of_the_quorum_may_lose_an_entry_to_a_deposed_leader() {
    // A's entry of term 2 is committed in term 4. What the leader of term 3 sent comes afterwards.
    let late_at_c = |before: Vec<_>| {
        let both = || vec![entry(2, 2), entry(3, 4)];
        let mut seen = vec![
            persisting(C, 1, vec![entry(2, 2)]),
            leads(A, 4),
            persisting(A, 1, both()),
            persisting(B, 1, both()),
            persisted(A, 1),
            persisted(B, 1),
            committed(A, both()),
        ];
        seen.extend(before);
        seen.push(persisting(C, 3, vec![entry(2, 3)]));
        said(seen)
    };
    let replaced = "member 3 replaces committed entry 2 of term 2 by term 3";
    assert_eq!(late_at_c(vec![]), "fine");
    assert_eq!(late_at_c(vec![persisting(C, 2, vec![entry(3, 4)])]), replaced);
    assert_eq!(late_at_c(vec![committed(C, vec![entry(2, 2)])]), replaced);
}

#[test]
fn another_entry_at_a_committed_index_is_found() {
    assert_eq!(
        right_then(vec![committed(C, vec![entry(2, 3)])]),
        "entry 2 is committed twice: of term 2 and of 3"
    );
}

#[test]
fn entries_that_differ_or_stand_on_others_are_found() {
    let other = Entry { data: Bytes::from_static(b"other"), ..entry(3, 2) };
    assert_eq!(
        right_then(vec![persisting(A, 2, vec![entry(3, 2)]), persisting(B, 2, vec![other])]),
        "entry 3 of term 2 on member 2 differs from another's"
    );
    assert_eq!(
        right_then(vec![
            persisting(A, 2, vec![entry(3, 2), entry(4, 4)]),
            persisting(B, 2, vec![entry(3, 3), entry(4, 4)]),
        ]),
        "entry 4 of term 4 on member 2 differs from another's"
    );
}

#[test]
fn entries_handed_out_twice_or_with_a_gap_are_found() {
    assert_eq!(
        right_then(vec![committed(A, vec![entry(2, 2)])]),
        "member 1 commits entry 2 after 2"
    );
    assert_eq!(
        right_then(vec![committed(A, vec![entry(4, 2)])]),
        "member 1 commits entry 4 after 2"
    );
}

#[test]
fn the_quorum_is_that_of_the_newest_voters() {
    let change = raftpb::ConfChange {
        r#type: Kind::ConfChangeRemoveNode as i32,
        node_id: 3,
        ..Default::default()
    };
    let remove =
        Entry { kind: EntryKind::ConfChange, data: change.encode_to_vec().into(), ..entry(3, 2) };
    let again = Entry { index: LogIndex(4), ..remove.clone() };
    let on = |member, number, entry: &Entry| {
        [persisting(member, number, vec![entry.clone()]), persisted(member, number)]
    };
    let mut more: Vec<Observation> = Vec::new();
    more.extend(on(A, 2, &remove).into_iter().chain(on(B, 2, &remove)));
    more.push(committed(A, vec![remove]));
    more.extend(on(A, 3, &again).into_iter().chain(on(B, 3, &again)));
    more.push(committed(A, vec![again]));
    more.extend(on(A, 4, &entry(5, 2)).into_iter().chain(on(C, 4, &entry(5, 2))));
    more.push(committed(A, vec![entry(5, 2)]));
    assert_eq!(
        right_then(more),
        "member 1 has entry 5 of term 2 committed, durable on [1] of voters {1, 2}"
    );
}

#[test]
fn a_group_begins_with_what_all_have() {
    let add = |index: u64| {
        let change = raftpb::ConfChange { node_id: index, ..Default::default() };
        let data = change.encode_to_vec().into();
        Entry { kind: EntryKind::ConfChange, data, ..entry(index, 1) }
    };
    let first: Vec<Entry> = (1..=2).map(add).collect();
    let empty = |member| Observation::Started {
        member,
        boot: 0,
        log: LogContents::default(),
        stored: SnapshotMetadata::default(),
    };
    let mut oracle = Raft::default();
    let mut told = |seen: Vec<Observation>| {
        let checked = seen.iter().try_for_each(|seen| oracle.observe(Time::ZERO, seen));
        checked.map_err(|violation| violation.what)
    };
    let begin =
        |member| [empty(member), persisting(member, 1, first.clone()), persisted(member, 1)];
    assert_eq!(told(begin(A).to_vec()), Ok(()));
    assert_eq!(told(first.iter().map(|it| committed(A, vec![it.clone()])).collect()), Ok(()));
    assert_eq!(told(begin(B).to_vec()), Ok(()));
    assert_eq!(
        told(vec![
            persisting(A, 2, vec![entry(3, 2)]),
            persisted(A, 2),
            committed(A, vec![entry(3, 2)]),
        ]),
        Err("member 1 has entry 3 of term 2 committed, durable on [1] of voters {1, 2}".to_owned())
    );
}

/// A crash lost the term and its entries, and no other member knew of them.
#[test]
fn a_sole_voter_may_begin_a_term_again_that_it_lost() {
    let alone = |voters: Vec<u64>, kept: u64| {
        let conf_state = raftpb::ConfState { voters, ..Default::default() };
        let metadata = SnapshotMetadata { index: LogIndex(1), term: Term(1), conf_state };
        let hard_state = HardState { term: Term(kept), ..Default::default() };
        let log = LogContents { metadata: metadata.clone(), hard_state, ..Default::default() };
        Observation::Started { member: A, boot: 0, log, stored: metadata }
    };
    let again = |voters: &[u64], kept| {
        let mut oracle = Raft::default();
        let other = Entry { data: Bytes::from_static(b"other"), ..entry(2, 2) };
        let mut all = vec![alone(voters.to_vec(), 1), leads(A, 2)];
        all.push(persisting(A, 1, vec![entry(2, 2)]));
        all.extend([alone(voters.to_vec(), kept), leads(A, 2), persisting(A, 1, vec![other])]);
        all.iter().try_for_each(|seen| oracle.observe(Time::ZERO, seen)).is_ok()
    };
    assert!(again(&[1], 1));
    assert!(!again(&[1], 2), "it kept the term");
    assert!(!again(&[1, 2], 1), "other members voted for it");
}

#[test]
fn a_proposal_in_a_term_it_was_not_put_up_for_is_found() {
    let id = RequestId(2 << 48 | 7);
    let proposed = |term| {
        let (member, data) = (B, Bytes::new());
        Observation::Proposed { member, id, term: Term(term), call: None, data }
    };
    let change = raftpb::ConfChange { id: id.0, node_id: 4, ..Default::default() };
    let header = pb::RequestHeader { id: id.0, ..Default::default() };
    let put = pb::InternalRaftRequest { header: Some(header), ..Default::default() };
    let datas =
        [(EntryKind::ConfChange, change.encode_to_vec()), (EntryKind::Normal, put.encode_to_vec())];
    for (kind, data) in datas {
        let written = |member| {
            let data = data.clone().into();
            persisting(member, 2, vec![Entry { kind, data, ..entry(3, 2) }])
        };
        assert_eq!(right_then(vec![proposed(1), proposed(2), written(A), written(B)]), "fine");
        let wrong = "entry 3 of term 2 was proposed for terms [1]";
        assert_eq!(right_then(vec![proposed(1), written(A), proposed(2)]), wrong);
    }
}

#[test]
fn a_change_behind_one_that_is_not_committed_is_found() {
    let change = |index, term| {
        let data = raftpb::ConfChange { node_id: index, ..Default::default() };
        let (kind, data) = (EntryKind::ConfChange, data.encode_to_vec().into());
        Entry { kind, data, ..entry(index, term) }
    };
    let wrong = "member 1 writes membership change 4 while change 3 is not committed";
    let one = persisting(A, 2, vec![change(3, 2)]);
    assert_eq!(right_then(vec![one.clone(), persisting(A, 3, vec![change(4, 2)])]), wrong);
    assert_eq!(right_then(vec![persisting(A, 2, vec![change(3, 2), change(4, 2)])]), wrong);
    let other = persisting(A, 3, vec![entry(3, 3), change(4, 3)]);
    assert_eq!(right_then(vec![one, leads(B, 3), other]), "fine", "it is replaced (seed 11643)");
}
