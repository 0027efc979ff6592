//! One member and its disk: a correct run, then each violation.

use quorate_core::ids::{LogIndex, Term};

use super::*;
use crate::oracle::tests::{change_entry, entry, leads, metadata, started_at, verdict};

const A: MemberId = MemberId(1);

fn state(term: u64, vote: u64) -> HardState {
    HardState { term: Term(term), vote, commit: LogIndex(0) }
}

fn started(hard_state: HardState, entries: Vec<Entry>, stored: u64) -> Observation {
    let log = LogContents { metadata: SnapshotMetadata::default(), hard_state, entries };
    Observation::Started { member: A, boot: 0, log, stored: metadata(stored, 0, &[]) }
}

fn persisting(number: u64, hard_state: HardState, entries: Vec<Entry>) -> Observation {
    let hard_state = Some(hard_state);
    Observation::Persisting { member: A, number, hard_state, entries, snapshot: None }
}

const fn persisted(number: u64) -> Observation {
    Observation::Persisted { member: A, number }
}

fn sent(kind: MessageType, term: u64, to: u64, index: u64) -> Observation {
    let to = MemberId(to);
    let term = Term(term);
    let index = LogIndex(index);
    Observation::Sent(Sent { from: A, to, kind, term, index, commit: LogIndex(0), reject: false })
}

fn said(all: Vec<Observation>) -> String {
    verdict(Durability::default(), all)
}

/// Two entries and a vote are durable, a third entry is being written.
fn right() -> Vec<Observation> {
    vec![
        started(state(1, 0), vec![], 0),
        persisting(1, state(2, 3), vec![entry(1, 2), entry(2, 2)]),
        persisted(1),
        sent(MessageType::MsgVoteResp, 2, 3, 0),
        sent(MessageType::MsgAppResp, 2, 3, 2),
        persisting(2, state(3, 1), vec![entry(3, 3)]),
    ]
}

fn right_then(more: Vec<Observation>) -> String {
    said(right().into_iter().chain(more).collect())
}

#[test]
fn unsynced_entries_may_or_may_not_survive() {
    let two = vec![entry(1, 2), entry(2, 2)];
    let three = vec![entry(1, 2), entry(2, 2), entry(3, 3)];
    assert_eq!(right_then(vec![started(state(2, 3), two, 0)]), "fine");
    assert_eq!(right_then(vec![started(state(3, 1), three, 0)]), "fine");
    // An overwrite in progress may have cut the log.
    let cut = persisting(3, state(4, 1), vec![entry(1, 4)]);
    assert_eq!(right_then(vec![cut, started(state(4, 1), vec![entry(1, 4)], 0)]), "fine");
}

/// A newer leader's log may hold older entries than those it replaces.
#[test]
fn older_entries_may_replace_newer_ones_if_they_were_on_their_way() {
    let first = || started(state(4, 0), vec![entry(1, 2), entry(2, 3), entry(3, 3)], 0);
    let append = || persisting(1, state(5, 0), vec![entry(2, 2), entry(3, 5)]);
    let found = |entries| started(state(4, 0), entries, 0);
    let whole = vec![entry(1, 2), entry(2, 2), entry(3, 5)];
    assert_eq!(said(vec![first(), append(), found(whole.clone())]), "fine");
    assert_eq!(said(vec![first(), append(), found(whole[..2].to_vec())]), "fine");
    let never = "member 1 found an older entry 2 than it had on disk";
    assert_eq!(said(vec![first(), found(whole)]), never);
    let short = "member 1 had entries up to 3 on disk, found 2";
    assert_eq!(said(vec![first(), append(), found(vec![entry(1, 2), entry(2, 3)])]), short);
}

#[test]
fn snapshot_on_its_way_may_shorten_only_a_conflicting_log() {
    let restart = |term, is_written: bool| {
        let stored = metadata(1, term, &[]);
        let entries = vec![];
        let snapshot = is_written.then(|| stored.clone());
        right_then(vec![
            Observation::Persisting { member: A, number: 3, hard_state: None, entries, snapshot },
            started_at(A, stored, state(3, 1)),
        ])
    };
    let short = "member 1 had entries up to 2 on disk, found 1";
    assert_eq!(restart(3, true), "fine");
    assert_eq!(restart(2, true), short);
    assert_eq!(restart(3, false), short);
}

#[test]
fn lost_entries_are_found() {
    assert_eq!(
        right_then(vec![started(state(2, 3), vec![entry(1, 2)], 0)]),
        "member 1 had entries up to 2 on disk, found 1"
    );
    assert_eq!(
        right_then(vec![started(state(2, 3), vec![entry(1, 1), entry(2, 2)], 0)]),
        "member 1 found an older entry 1 than it had on disk"
    );
}

#[test]
fn a_membership_change_before_its_durable_commit_is_found() {
    let entries = vec![change_entry(2, 2, <_>::default())];
    let applied = Observation::Committed { member: A, entries };
    let commit = persisting(3, HardState { commit: LogIndex(2), ..state(3, 1) }, vec![]);
    assert_eq!(right_then(vec![commit.clone(), persisted(3), applied.clone()]), "fine");
    let what = "member 1 applies the membership change 2, but its disk has only 0 as committed";
    assert_eq!(right_then(vec![commit, applied]), what);
}

#[test]
fn a_forgotten_vote_is_found() {
    let entries = vec![entry(1, 2), entry(2, 2)];
    assert_eq!(
        right_then(vec![started(state(2, 0), entries, 0)]),
        "member 1 had term 2 with a vote for 3 on disk, found term 2 with a vote for 0"
    );
}

#[test]
fn a_changed_vote_is_found() {
    assert_eq!(
        right_then(vec![persisting(3, state(3, 2), vec![])]),
        "member 1 goes from term 3 with a vote for 1 to term 3 with a vote for 2"
    );
    assert_eq!(
        right_then(vec![persisting(3, state(2, 3), vec![])]),
        "member 1 goes from term 3 with a vote for 1 to term 2 with a vote for 3"
    );
}

#[test]
fn promises_before_they_are_durable_are_found() {
    assert_eq!(
        right_then(vec![sent(MessageType::MsgVoteResp, 3, 1, 0)]),
        "member 1 votes for 1 in term 3, but its disk has term 2 with a vote for 3"
    );
    assert_eq!(
        right_then(vec![sent(MessageType::MsgVote, 3, 2, 0)]),
        "member 1 is a candidate in term 3, but its disk has term 2 with a vote for 3"
    );
    assert_eq!(
        right_then(vec![sent(MessageType::MsgAppResp, 3, 3, 3)]),
        "member 1 acknowledges entry 3, its disk ends at 2"
    );
}

/// A follower writes entries of two leaders together; those of the second cut those of the first.
#[test]
fn a_leader_hears_of_entries_that_were_cut_as_soon_as_they_were_durable() {
    let both = || {
        vec![
            persisting(3, state(3, 1), vec![entry(4, 3), entry(5, 3)]),
            persisting(4, state(4, 0), vec![entry(3, 4)]),
            persisted(4),
        ]
    };
    let then = |index| right_then([both(), vec![index]].concat());
    assert_eq!(then(sent(MessageType::MsgAppResp, 3, 1, 5)), "fine");
    assert_eq!(
        then(sent(MessageType::MsgAppResp, 4, 2, 5)),
        "member 1 acknowledges entry 5, its disk ends at 3",
    );
}

/// A follower takes entries of two leaders before it writes any. Only if it elected the second one
/// must the first not count it.
#[test]
fn a_leader_that_others_replaced_may_count_entries_that_were_never_written() {
    let then = |vote| {
        let next = persisting(4, state(4, vote), vec![entry(3, 4)]);
        right_then(vec![next, persisted(4), sent(MessageType::MsgAppResp, 3, 1, 6)])
    };
    assert_eq!(then(0), "fine");
    assert_eq!(then(2), "member 1 acknowledges entry 6, its disk ends at 3");
}

#[test]
fn late_acknowledgement_depends_on_the_election_that_cut_the_log() {
    let then = |voted_for, entries| {
        right_then(vec![
            persisting(3, state(4, voted_for), vec![]),
            persisted(3),
            sent(MessageType::MsgVoteResp, 4, voted_for, 0),
            leads(MemberId(2), 4),
            persisting(4, state(5, 3), vec![]),
            persisted(4),
            persisting(5, state(5, 3), entries),
            sent(MessageType::MsgAppResp, 3, 3, 4),
        ])
    };
    let early = "member 1 acknowledges entry 4, its disk ends at 3";
    assert_eq!(then(3, vec![entry(3, 4)]), "fine");
    assert_eq!(then(2, vec![entry(3, 4)]), early, "it has elected that leader");
    assert_eq!(then(3, vec![entry(4, 3)]), early, "the entry is still being written");
}

/// The lost disk had two committed entries, and a vote for 3 in term 2.
#[test]
fn a_member_on_another_disk_counts_when_it_has_again_what_it_had() {
    let then = |more: Vec<Observation>| {
        let two = vec![entry(1, 2), entry(2, 2)];
        let committed = Observation::Committed { member: MemberId(2), entries: two };
        let blank = started(HardState::default(), vec![], 0);
        let lost = vec![committed, Observation::DiskReplaced { member: A }, blank];
        right_then(lost.into_iter().chain(more).collect())
    };
    let write = |number, entries| [persisting(number, state(3, 0), entries), persisted(number)];
    let vote = || sent(MessageType::MsgVoteResp, 3, 2, 0);
    let lacking = |index| {
        format!("member 1 votes in term 3, and lacks entry {index}, which was on the disk it lost")
    };
    assert_eq!(then(vec![]), "fine");
    assert_eq!(then(vec![vote()]), lacking(1));
    let members = |voters: u64| Observation::Members {
        member: MemberId(2),
        index: LogIndex(2),
        list: (1..=3).map(|id| (MemberId(id), id > voters)).collect(),
    };
    let granted =
        |voters| vec![members(voters), persisting(1, state(3, 2), vec![]), persisted(1), vote()];
    assert_eq!(then(granted(3)), lacking(1));
    assert_eq!(then(granted(2)), "fine", "nothing was committed without the other one");
    let half = write(1, vec![entry(1, 2)]);
    assert_eq!(then([&half[..], &[vote()]].concat()), lacking(2));
    let whole = write(2, vec![entry(2, 2)]);
    let vote = [persisting(3, state(3, 2), vec![]), persisted(3), vote()];
    assert_eq!(then([&half[..], &whole, &vote].concat()), "fine");
    let early = [persisting(1, state(1, 0), vec![entry(1, 1)]), persisted(1)];
    let answer = sent(MessageType::MsgAppResp, 1, 2, 1);
    assert_eq!(
        then([&early[..], &[answer]].concat()),
        "member 1 acknowledges entries in term 1, and had some of term 2 on the disk it lost"
    );
}

#[test]
fn rows_that_are_lost_take_the_store_back() {
    let synced = Observation::Synced { member: A, index: LogIndex(2) };
    let committed = Observation::Committed { member: A, entries: vec![entry(1, 2), entry(2, 2)] };
    let found = started(state(2, 3), vec![entry(1, 2), entry(2, 2)], 0);
    let lost = Observation::RowsLost { member: A };
    assert_eq!(right_then(vec![committed, synced, lost, found]), "fine");
}

#[test]
fn a_store_that_goes_back_or_ahead_is_found() {
    let synced = Observation::Synced { member: A, index: LogIndex(2) };
    let committed = Observation::Committed { member: A, entries: vec![entry(1, 2), entry(2, 2)] };
    let entries = || vec![entry(1, 2), entry(2, 2)];
    assert_eq!(
        right_then(vec![committed, synced.clone(), started(state(2, 3), entries(), 1)]),
        "member 1 had synced its store at entry 2, found it at 1"
    );
    assert_eq!(
        right_then(vec![synced]),
        "member 1 has entry 2 in its store, but only 0 is committed"
    );
}
