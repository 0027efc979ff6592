//! Three members: a correct run, then each violation.

use bytes::Bytes;
use quorate_core::storage::HardState;

use super::*;
use crate::oracle::tests::{self, change_entry, leads, metadata, persisting, started_at, verdict};

const A: MemberId = MemberId(1);
const B: MemberId = MemberId(2);
const C: MemberId = MemberId(3);

fn entry(index: u64, term: u64) -> Entry {
    Entry { data: Bytes::from(format!("{index}/{term}")), ..tests::entry(index, term) }
}

/// An entry that adds the member whose ID is its index.
fn addition(index: u64, term: u64) -> Entry {
    change_entry(index, term, raftpb::ConfChange { node_id: index, ..Default::default() })
}

const fn persisted(member: MemberId, number: u64) -> Observation {
    Observation::Persisted { member, number }
}

const fn committed(member: MemberId, entries: Vec<Entry>) -> Observation {
    Observation::Committed { member, entries }
}

/// The oracle's verdict on these events after the start of all three.
fn said(then: Vec<Observation>) -> String {
    let started = |member| started_at(member, metadata(1, 1, &[1, 2, 3]), HardState::default());
    verdict(Raft::default(), [A, B, C].map(started).into_iter().chain(then))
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
fn entries_follow_the_snapshot_of_their_batch() {
    let entries = vec![entry(4, 4)];
    let snapshot = Some(metadata(3, 3, &[1, 2, 3]));
    let replaced = vec![
        persisting(A, 2, vec![entry(3, 3), entry(4, 4)]),
        persisting(B, 2, vec![entry(3, 2)]),
        Observation::Persisting { member: B, number: 3, hard_state: None, entries, snapshot },
    ];
    assert_eq!(right_then(replaced), "fine");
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
    let r#type = Kind::ConfChangeRemoveNode.into();
    let change = raftpb::ConfChange { r#type, node_id: 3, ..Default::default() };
    let [remove, again] = [3, 4].map(|index| change_entry(index, 2, change.clone()));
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
    let first = || vec![addition(1, 1), addition(2, 1)];
    let begin = |member| {
        let empty = started_at(member, metadata(0, 0, &[]), HardState::default());
        [empty, persisting(member, 1, first()), persisted(member, 1)]
    };
    let mut seen = begin(A).to_vec();
    seen.extend(first().into_iter().map(|entry| committed(A, vec![entry])));
    seen.extend(begin(B));
    assert_eq!(verdict(Raft::default(), seen.clone()), "fine");
    let third = || vec![entry(3, 2)];
    seen.extend([persisting(A, 2, third()), persisted(A, 2), committed(A, third())]);
    let expected = "member 1 has entry 3 of term 2 committed, durable on [1] of voters {1, 2}";
    assert_eq!(verdict(Raft::default(), seen), expected);
}

/// A crash lost the term and its entries, and no other member knew of them.
#[test]
fn a_sole_voter_may_begin_a_term_again_that_it_lost() {
    let again = |voters: &[u64], kept| {
        let lead = |term, entry| {
            let hard_state = HardState { term: Term(term), ..Default::default() };
            let started = started_at(A, metadata(1, 1, voters), hard_state);
            [started, leads(A, 2), persisting(A, 1, vec![entry])]
        };
        let other = Entry { data: Bytes::from_static(b"other"), ..entry(2, 2) };
        verdict(Raft::default(), [lead(1, entry(2, 2)), lead(kept, other)].concat()) == "fine"
    };
    assert!(again(&[1], 1));
    assert!(!again(&[1], 2), "it kept the term");
    assert!(!again(&[1, 2], 1), "other members voted for it");
}

#[test]
fn a_proposal_in_a_term_it_was_not_put_up_for_is_found() {
    let id = RequestId(2 << 48 | 7);
    let proposed = |term| {
        let member = B;
        let data = Bytes::new();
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
    let wrong = "member 1 writes membership change 4 while change 3 is not committed";
    let one = persisting(A, 2, vec![addition(3, 2)]);
    assert_eq!(right_then(vec![one.clone(), persisting(A, 3, vec![addition(4, 2)])]), wrong);
    assert_eq!(right_then(vec![persisting(A, 2, vec![addition(3, 2), addition(4, 2)])]), wrong);
    let other = persisting(A, 3, vec![entry(3, 3), addition(4, 3)]);
    assert_eq!(right_then(vec![one, leads(B, 3), other]), "fine", "it is replaced (seed 11643)");
}
