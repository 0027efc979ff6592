//! Copies and successors of a cluster share its bucket, and are told apart by their owners.

use alloc::string::String;

use super::choice::restored;
use super::cluster::{Leader, Memory, settings, timeline};
use crate::backup::unattended::{
    Objection, Obstacle, Request, check_recovery, choose, replaced_ends,
};
use crate::backup::{Cause, Notice, Origin, Owner, Wanted};

const NEWEST: Request = Request { wanted: Wanted::Newest, timeline: None, given_up: None };

fn owner(secret: &str, url: &str) -> Owner {
    Owner::new(&[secret], &[String::from(url)], &[], None)
}

fn production() -> Owner {
    owner("secret", "https://a:2380")
}

/// They differ in only one of both things.
fn other_owners() -> [Owner; 2] {
    [owner("other", "https://a:2380"), owner("secret", "https://staging:2380")]
}

fn owned(mut leader: Leader, owner: Owner) -> Leader {
    leader.machine.set_owner(owner);
    leader
}

fn after_ten_writes() -> (Memory, Leader) {
    let bucket = Memory::default();
    let mut leader = owned(Leader::first(settings(3_600)), production());
    bucket.run(&mut [&mut leader], 10, true);
    bucket.run(&mut [&mut leader], 5, false);
    (bucket, leader)
}

#[test]
fn other_owner_is_ignored_if_the_cluster_has_gone_on_and_is_asked_about_otherwise() {
    for other_owner in other_owners() {
        let (bucket, mut leader) = after_ten_writes();
        bucket.run(&mut [&mut owned(restored(&bucket, 1, 2), other_owner)], 10, true);
        let ask = || choose(NEWEST, &bucket.inventory(), &bucket.inventory(), &production());
        let recover = || check_recovery(&bucket.inventory(), 1, 10, &production());
        assert_eq!(ask(), Err(Obstacle::OtherOwner { chosen: timeline(1), later: timeline(2) }));
        assert!(matches!(recover(), Err(Objection::Unclear(_))), "{:?}", recover());
        let giving_up = Request { given_up: Some(2), ..NEWEST };
        assert_eq!(replaced_ends(giving_up, timeline(1), &bucket.inventory()).len(), 1);
        bucket.run(&mut [&mut leader], 5, false);
        assert_eq!((ask(), recover()), (Ok(timeline(1)), Ok(())));
    }
}

#[test]
fn successor_on_the_same_machines_is_restored_and_outranks_a_survivor() {
    let (bucket, _) = after_ten_writes();
    // It has turned TLS off.
    let successor = owner("secret", "http://a:2380");
    bucket.run(&mut [&mut owned(restored(&bucket, 1, 2), successor)], 10, true);
    let inventory = bucket.inventory();
    assert_eq!(choose(NEWEST, &inventory, &inventory, &production()), Ok(timeline(2)));
    assert!(matches!(check_recovery(&inventory, 1, 10, &production()), Err(Objection::Newer(_))));
}

#[test]
fn successor_stays_one_when_it_changes_its_secret() {
    let (bucket, _) = after_ten_writes();
    let mut successor = owned(restored(&bucket, 1, 2), production());
    bucket.run(&mut [&mut successor], 5, true);
    bucket.run(&mut [&mut owned(successor, owner("next", "https://a:2380"))], 5, true);
    assert_eq!(bucket.inventory().choose(Wanted::Newest), Ok(timeline(2)));
}

#[test]
fn data_that_returns_is_told_of_its_newest_descendant() {
    let (bucket, leader) = after_ten_writes();
    let [_, elsewhere] = other_owners();
    for (id, owner) in [(2, elsewhere), (3, production()), (4, production())] {
        bucket.run(&mut [&mut owned(restored(&bucket, id - 1, id), owner)], 10, true);
    }
    let mut returned = owned(leader.next(settings(3_600)), production());
    returned.machine.set_restoring(None);
    bucket.run(&mut [&mut returned], 5, true);
    let is_newest = |it: &Notice| matches!(it, Notice::Superseded(it) if it.timeline.id == 4);
    assert!(returned.notices.iter().any(is_newest), "{:?}", returned.notices);
}

#[test]
fn copy_writes_nothing_to_the_timeline_of_its_original() {
    for other_owner in other_owners() {
        let (bucket, leader) = after_ten_writes();
        let before = bucket.names();
        let mut copy = owned(leader.next(settings(3_600)), other_owner);
        bucket.run(&mut [&mut copy], 5, true);
        assert_eq!(bucket.names(), before);
        assert!(copy.notices.iter().any(|notice| matches!(notice, Notice::Branch(_))));
    }
}

#[test]
fn copy_is_restored_only_by_name_also_if_its_original_is_gone() {
    let bucket = Memory::default();
    let [other_owner, _] = other_owners();
    let origin = Origin::branch(Cause::Copy, 1, 10, bucket.now_ms(), 2);
    bucket.run(&mut [&mut owned(Leader::branch(2, origin), other_owner.clone())], 10, true);
    let inventory = bucket.inventory();
    let ask = |request, owner| choose(request, &inventory, &inventory, &owner).ok();
    assert_eq!(ask(NEWEST, production()), None);
    assert_eq!(
        ask(Request { timeline: Some(timeline(2)), ..NEWEST }, production()),
        Some(timeline(2))
    );
    assert_eq!(ask(NEWEST, other_owner), Some(timeline(2)));
}

#[test]
fn leader_warns_only_while_another_cluster_writes() {
    let (bucket, mut leader) = after_ten_writes();
    let [other_owner, _] = other_owners();
    let mut copy = owned(restored(&bucket, 1, 2), other_owner);
    let mut count_warnings = |others: Option<&mut Leader>| {
        leader.notices.clear();
        let mut all = alloc::vec::Vec::from_iter(others.into_iter().chain([&mut leader]));
        bucket.run(&mut all, 40, true);
        leader.notices.iter().filter(|it| matches!(it, Notice::OtherWriter { .. })).count()
    };
    assert_eq!(count_warnings(None), 0);
    assert!(count_warnings(Some(&mut copy)) > 0);
    count_warnings(None);
    assert_eq!(count_warnings(None), 0);
}

#[test]
fn data_that_returns_gives_way_only_to_a_restore_that_nobody_has_given_up() {
    let [other_owner, _] = other_owners();
    for (restorer, given_up, gives_way) in [
        (production(), Some(None), true),
        (production(), Some(Some(2)), false),
        (production(), None, false),
        (other_owner, Some(None), false),
    ] {
        let (bucket, leader) = after_ten_writes();
        bucket.run(&mut [&mut owned(restored(&bucket, 1, 2), restorer)], 10, true);
        let mut returned = owned(leader.next(settings(3_600)), production());
        given_up.into_iter().for_each(|given_up| returned.machine.set_restoring(given_up));
        bucket.run(&mut [&mut returned], 5, true);
        let is_superseded = returned.notices.iter().any(|it| matches!(it, Notice::Superseded(_)));
        assert_eq!(is_superseded, gives_way, "{given_up:?}");
    }
}

#[test]
fn data_that_returns_gives_way_to_a_recovery_unless_it_has_gone_on_beside_that() {
    for has_gone_on in [false, true] {
        let (bucket, mut leader) = after_ten_writes();
        let origin = Origin::branch(Cause::Recovery, 1, 10, bucket.now_ms(), 2);
        let mut recovered = owned(Leader::branch(2, origin), production());
        bucket.run(&mut [&mut leader], if has_gone_on { 5 } else { 0 }, true);
        bucket.run(&mut [&mut recovered], 10, true);
        let mut returned = owned(leader.next(settings(3_600)), production());
        bucket.run(&mut [&mut returned], 5, true);
        let is_superseded = returned.notices.iter().any(|it| matches!(it, Notice::Superseded(_)));
        assert_eq!(is_superseded, !has_gone_on);
    }
}
