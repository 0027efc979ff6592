use super::*;
use crate::ids::LogIndex;

const CLUSTER: ClusterId = ClusterId(0xc1);

/// A member whose log ends at the first term and index, and has committed the second.
fn member(id: u64, end: (u64, u64), committed: (u64, u64)) -> Evidence<'static> {
    let position = |(term, index)| LogPosition { term, index };
    let end = Some(position(end));
    let committed = position(committed);
    let log = LogState { end, committed, ..LogState::default() };
    Evidence { cluster: CLUSTER, member: MemberId(id), has_begun: true, log, ..<_>::default() }
}

#[test]
fn logs_are_ordered_by_committed_entries_and_then_by_their_ends() {
    use Relation::{Behind, Covers, Forked, Shorter};
    let own = member(1, (3, 10), (3, 8));
    for (end, committed, expected) in [
        ((3, 10), (3, 10), (Covers, Covers)),
        ((3, 11), (3, 8), (Shorter, Covers)),
        ((3, 11), (3, 11), (Behind, Covers)),
        ((4, 9), (3, 8), (Shorter, Covers)),
        ((4, 9), (4, 9), (Behind, Covers)),
        ((4, 7), (2, 5), (Covers, Behind)),
        ((4, 8), (4, 8), (Forked, Forked)),
        ((2, 20), (2, 20), (Forked, Forked)),
    ] {
        let other = member(2, end, committed);
        assert_eq!((compare(&own, &other), compare(&other, &own)), expected, "{other:?}");
    }
}

#[test]
fn no_two_logs_are_each_newer_than_the_other_unless_they_have_forked() {
    let positions = || (2..5).flat_map(|term| (1..5).map(move |index| (term, index)));
    let logs = || {
        let pairs = positions().flat_map(|end| positions().map(move |commit| (end, commit)));
        pairs.filter(|(end, commit)| end == commit || commit.0 <= end.0 && commit.1 < end.1)
    };
    let is_older =
        |own: &_, other: &_| matches!(compare(own, other), Relation::Behind | Relation::Shorter);
    for (one, other) in logs().flat_map(|one| logs().map(move |other| (one, other))) {
        let one = member(1, one.0, one.1);
        let other = member(2, other.0, other.1);
        assert!(!(is_older(&one, &other) && is_older(&other, &one)), "{one:?} and {other:?}");
    }
}

#[test]
fn earlier_release_is_compared_by_its_index_alone() {
    let own = member(1, (3, 10), (3, 8));
    for (applied, expected) in [(10, Relation::Covers), (11, Relation::Behind)] {
        let other = Evidence { log: legacy::log(LogIndex(applied), None), ..own };
        assert_eq!(compare(&own, &other), expected);
    }
}

#[test]
fn other_names_of_founders_count_only_before_the_first_leader() {
    let named = |name, has_begun| {
        let mut founder = Evidence { has_begun, ..member(1, (1, 3), (0, 0)) };
        founder.log.note_founder(1, name);
        founder
    };
    assert_eq!(compare(&named("a", false), &named("b", true)), Relation::Foreign);
    assert_eq!(compare(&named("a", false), &named("a", true)), Relation::Covers);
    assert_eq!(compare(&named("a", true), &named("b", true)), Relation::Covers);
}
