//! Members whose states differ.

use super::*;

fn is_fenced(notes: &[Note]) -> bool {
    notes.iter().any(|note| matches!(note, Note::Fenced { .. }))
}

const CORRUPT: i32 = pb::AlarmType::Corrupt as i32;

#[test]
fn equal_members_are_not_fenced() {
    let mut group = Group::new(3);
    for _ in 0..10 {
        group.put("k", "v");
        group.wait(1);
    }
    group.wait(30);
    assert!(group.members.values().all(|member| !is_fenced(&member.notes)));
    assert_eq!(group.alarms(), []);
}

#[test]
fn diverged_member_fences_itself_and_is_repaired() {
    let mut group = Group::new(3);
    group.put("k", "v");
    group.forge(MemberId(3));
    group.put("k", "w");
    group.wait(3);
    assert!(is_fenced(&group.members[&MemberId(3)].notes));
    assert!(!is_fenced(&group.members[&MemberId(2)].notes));
    assert_eq!(group.alarms(), [(3, CORRUPT)]);
    group.asks_in_vain(MemberId(3));
    // It stays fenced after a restart.
    let rows = group.members[&MemberId(3)].rows.clone();
    group.restart(&config(3), rows);
    group.asks_in_vain(MemberId(3));

    group.install(MemberId(3));
    assert!(group.members[&MemberId(3)].notes.contains(&Note::Repaired));
    group.wait(3);
    assert_eq!(group.alarms(), []);
    group.put("k", "x");
    group.wait(20);
    let digests = group.digests();
    assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
    assert_eq!(group.alarms(), []);
}

#[test]
fn a_leader_that_differs_from_the_others_fences_itself() {
    let mut group = Group::new(3);
    group.put("k", "v");
    group.forge(MemberId(1));
    group.lead(MemberId(1));
    group.put("k", "w");
    group.wait(12);
    assert!(is_fenced(&group.members[&MemberId(1)].notes));
    group.asks_in_vain(MemberId(1));
    group.term = Term(3);
    group.lead(MemberId(2));
    group.install(MemberId(1));
    group.wait(5);
    assert_eq!(group.alarms(), []);
    let digests = group.digests();
    assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
}

#[test]
fn two_diverged_members_have_no_majority_to_decide() {
    let mut group = Group::new(2);
    group.put("k", "v");
    group.forge(MemberId(2));
    group.put("k", "w");
    group.wait(3);
    assert_eq!(group.alarms(), [(0, CORRUPT)]);
    assert!(group.members.values().all(|member| !is_fenced(&member.notes)));
}

#[test]
fn unreadable_store_is_replaced_a_limited_number_of_times() {
    let mut group = Group::new(3);
    group.put("k", "v");
    let damage = || StorageFault::damage("a block that is not what it was");
    for _ in 0..3 {
        group.feed(MemberId(2), StateInput::Damaged { fault: damage() });
        group.asks_in_vain(MemberId(2));
        group.put("k", "w");
        group.install(MemberId(2));
        group.wait(3);
        assert_eq!(group.alarms(), [], "it concerns nobody else");
    }
    let digests = group.digests();
    assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
    group.feed(MemberId(2), StateInput::Damaged { fault: damage() });
    assert_eq!(group.members[&MemberId(2)].halted, Some(damage()));
}

#[test]
fn sole_member_with_an_unreadable_store_halts() {
    let mut group = Group::new(1);
    let damage = StorageFault::damage("a block that is not what it was");
    group.feed(MemberId(1), StateInput::Damaged { fault: damage.clone() });
    let halted = group.members[&MemberId(1)].halted.as_ref().unwrap();
    assert!(halted.is_damage && halted.what.starts_with(&damage.what), "{halted}");
    assert!(halted.what.ends_with("restore a snapshot"), "{halted}");
}

#[test]
fn error_of_the_system_halts_a_member_and_replaces_nothing() {
    let mut group = Group::new(3);
    let fault = StorageFault::of_system("too many open files");
    group.feed(MemberId(2), StateInput::Damaged { fault: fault.clone() });
    let member = &group.members[&MemberId(2)];
    assert_eq!((&member.halted, is_fenced(&member.notes)), (&Some(fault), false));
}

#[test]
fn only_the_leaders_corrections_are_accepted() {
    let mut group = Group::new(3);
    group.put("k", "v");
    let correction = quorate_proto::peer::Correction { index: group.last, digest: 1 };
    let from = MemberId(3);
    group.feed(MemberId(2), StateInput::Correction { from, correction });
    assert!(!is_fenced(&group.members[&MemberId(2)].notes));
}
