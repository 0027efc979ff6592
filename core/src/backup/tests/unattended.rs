//! Which timeline a restore takes that nobody attends.

use super::choice::{after_ten_writes, at, restored};
use super::cluster::timeline;
use crate::backup::unattended::{Obstacle, Request, SILENCE_MS, choose, replaced_ends};
use crate::backup::{Inventory, Owner, Wanted};

const NEWEST: Request = Request { wanted: Wanted::Newest, timeline: None, given_up: None };

/// The ID of the chosen timeline, or that of a later one and whether the source has it.
fn outcome(request: Request, source: &Inventory, own: &Inventory) -> Result<u64, (u64, bool)> {
    match choose(request, source, own, &Owner::default()) {
        Ok(chosen) => Ok(chosen.id),
        Err(Obstacle::Superseded { later, is_in_source, .. }) => Err((later.id, is_in_source)),
        Err(other) => panic!("{other:?}"),
    }
}

#[test]
fn settings_give_up_only_the_later_timeline_that_they_name() {
    let (bucket, _) = after_ten_writes();
    let ask = |request| outcome(request, &bucket.inventory(), &bucket.inventory());
    let timed = Request { wanted: at(5_000), ..NEWEST };
    let named = |id, given_up| Request { timeline: Some(timeline(id)), given_up, ..NEWEST };
    assert_eq!([NEWEST, timed, named(1, None)].map(ask), [Ok(1); 3]);
    bucket.run(&mut [&mut restored(&bucket, 1, 2)], 10, true);
    assert_eq!([NEWEST, named(1, Some(2))].map(ask), [Ok(2), Ok(1)]);
    assert_eq!([timed, named(1, None)].map(ask), [Err((2, true)); 2]);
    bucket.run(&mut [&mut restored(&bucket, 1, 3)], 10, true);
    assert_eq!([named(1, Some(2)), named(2, None)].map(ask), [Err((3, true)); 2]);
    assert_eq!([named(1, Some(3)), named(3, None)].map(ask), [Ok(1), Ok(3)]);
}

#[test]
fn older_location_is_not_restored_over_the_destination() {
    let (bucket, mut leader) = after_ten_writes();
    let old = bucket.inventory();
    assert_eq!(outcome(NEWEST, &old, &Inventory::default()), Ok(1));
    bucket.run(&mut [&mut leader], 5, true);
    assert_eq!(outcome(NEWEST, &old, &bucket.inventory()), Err((1, false)));
    bucket.run(&mut [&mut restored(&bucket, 1, 2)], 10, true);
    assert_eq!(outcome(NEWEST, &old, &bucket.inventory()), Err((2, false)));
}

#[test]
fn idle_cluster_is_never_taken_for_silent() {
    let (bucket, mut leader) = after_ten_writes();
    let ends = || replaced_ends(NEWEST, timeline(1), &bucket.inventory());
    for _ in 0..100 {
        let before = ends();
        bucket.run(&mut [&mut leader], SILENCE_MS / 1_000, false);
        assert_ne!(ends(), before);
    }
}
