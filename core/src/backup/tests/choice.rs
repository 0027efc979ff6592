//! Which timeline and which state a command gets.

use alloc::vec::Vec;

use super::cluster::{Leader, Memory, START_MS, settings, timeline};
use crate::backup::{Cause, Input, NotFound, Notice, Origin, Settings, Unclear, Wanted};
use crate::machine::Machine as _;
use crate::time::Time;

const HOUR: Settings = settings(3_600);

/// A leader that has written revisions 1 to 10, in seconds 0 to 9, and was then idle until 20.
pub(super) fn after_ten_writes() -> (Memory, Leader) {
    let bucket = Memory::default();
    let mut leader = Leader::first(HOUR);
    bucket.run(&mut [&mut leader], 10, true);
    bucket.run(&mut [&mut leader], 10, false);
    (bucket, leader)
}

/// A cluster that is restored now from the newest state of a timeline.
pub(super) fn restored(bucket: &Memory, parent: u64, id: u64) -> Leader {
    let inventory = bucket.inventory();
    let now_ms = bucket.now_ms();
    let point = inventory.timelines[&timeline(parent)].last();
    let raised = inventory.raised_revision(now_ms, false);
    Leader::branch(id, inventory.origin_of_restore(timeline(parent), point, raised, now_ms))
}

pub(super) fn at(ms: u64) -> Wanted {
    Wanted::Time(START_MS + ms)
}

#[test]
fn line_of_succession_is_chosen_from_by_time_and_revision() {
    let (bucket, _) = after_ten_writes();
    let mut second = restored(&bucket, 1, 2);
    bucket.run(&mut [&mut second], 10, true);
    let mut third = restored(&bucket, 2, 3);
    assert!(third.revision > second.revision);
    bucket.run(&mut [&mut third], 10, true);
    let inventory = bucket.inventory();
    for (wanted, id) in [
        (Wanted::Newest, 3),
        (at(5_000), 1),
        (at(25_000), 2),
        (Wanted::Revision(4), 1),
        (Wanted::Revision(second.revision), 2),
    ] {
        assert_eq!(inventory.choose(wanted), Ok(timeline(id)), "{wanted:?}");
        assert_eq!(inventory.choose_for(3, wanted), Ok(timeline(id)), "{wanted:?}");
    }
}

#[test]
fn later_restore_begins_higher_whatever_began_the_highest_timeline() {
    for cause in [Cause::Restore, Cause::Recovery, Cause::Copy] {
        let (bucket, _) = after_ten_writes();
        let unseen = restored(&bucket, 1, 2);
        let origin = Origin::branch(cause, 2, unseen.revision, bucket.now_ms(), 3);
        let mut heir = Leader::branch(3, origin);
        bucket.run(&mut [&mut heir], 10, true);
        let first = restored(&bucket, 3, 4).revision;
        bucket.run(&mut [&mut heir], 1, false);
        assert_eq!(restored(&bucket, 3, 5).revision, first + 1_000_000, "{cause:?}");
    }
}

#[test]
fn copy_beside_its_original_is_chosen_only_by_asking_it() {
    let (bucket, mut original) = after_ten_writes();
    let mut staging = restored(&bucket, 1, 2);
    bucket.run(&mut [&mut original, &mut staging], 5, true);
    bucket.run(&mut [&mut staging], 5, true);
    let inventory = bucket.inventory();
    let several = Unclear::Several([1, 2].map(timeline).into());
    assert_eq!(inventory.choose(Wanted::Newest), Err(several));
    assert_eq!(inventory.choose_for(1, Wanted::Newest), Ok(timeline(1)));
    assert_eq!(inventory.choose_for(2, Wanted::Newest), Ok(timeline(2)));
    assert_eq!(inventory.choose_for(3, Wanted::Newest), Err(Unclear::Absent(3)));
}

#[test]
fn revision_that_a_recovery_uses_again_has_two_timelines() {
    let (bucket, _) = after_ten_writes();
    let mut survivor = Leader::branch(2, Origin::branch(Cause::Recovery, 1, 6, bucket.now_ms(), 2));
    bucket.run(&mut [&mut survivor], 10, true);
    let choose = |revision| bucket.inventory().choose(Wanted::Revision(revision));
    let several = Err(Unclear::Several([1, 2].map(timeline).into()));
    assert_eq!([6, 7, 11].map(choose), [Ok(timeline(1)), several, Ok(timeline(2))]);
}

#[test]
fn copy_of_an_old_directory_asks_for_a_timeline_and_uploads_nothing() {
    // It lacks entries, or has as many entries but fewer revisions.
    for (index, revision) in [(7, 10), (10, 7)] {
        let (bucket, mut original) = after_ten_writes();
        original.index = index;
        original.revision = revision;
        let mut copy = original.next(HOUR);
        let before = bucket.names();
        bucket.run(&mut [&mut copy], 1, true);
        let [Notice::Branch(origin)] = copy.notices[..] else { panic!("{:?}", copy.notices) };
        assert_eq!((origin.cause(), origin.parent, origin.term), (Cause::Copy, 1, 3));
        assert_eq!(bucket.names(), before);
        copy.leads.timeline = origin.id;
        copy.leads.origin = origin;
        copy.apply(&bucket, Some(copy.leads));
        bucket.run(&mut [&mut copy], 1, false);
        assert_eq!(bucket.bases().len(), 2);
        assert!(matches!(bucket.inventory().choose(Wanted::Newest), Err(Unclear::Several(_))));
    }
}

#[test]
fn leader_reports_only_a_predecessor_that_has_not_written_its_timeline() {
    let missing = |other| Vec::from([Notice::PredecessorMissing { other }]);
    for (is_same_bucket, key, expected) in
        [(true, 0, Vec::new()), (false, 0, missing(None)), (true, 7, missing(Some(timeline(1))))]
    {
        let (bucket, first) = after_ten_writes();
        let bucket = if is_same_bucket { bucket } else { Memory::default() };
        let mut next = first.next(Settings { key, ..HOUR });
        bucket.run(&mut [&mut next], 20, true);
        assert_eq!(next.notices, expected);
    }
}

#[test]
fn time_after_the_last_heartbeat_has_a_warning_and_is_then_refused() {
    let (bucket, _) = after_ten_writes();
    let last = bucket.inventory().timelines[&timeline(1)].last();
    assert_eq!(last.time_ms, START_MS + 18_750);
    assert_eq!(bucket.restore(at(3_999)), Ok((4, None)));
    assert_eq!(bucket.restore(at(4_000)), Ok((5, None)));
    assert_eq!(bucket.restore(at(18_750)), Ok((10, None)));
    assert_eq!(bucket.restore(at(23_750)), Ok((10, Some(last.time_ms))));
    assert_eq!(bucket.restore(at(23_751)), Err(NotFound::Unknown(last, None)));
}

#[test]
fn time_that_a_clock_repeats_is_ambiguous_and_one_that_it_skips_is_refused() {
    let (bucket, mut leader) = after_ten_writes();
    for skew_ms in [-15_000, 100_000] {
        leader.skew_ms = skew_ms;
        bucket.run(&mut [&mut leader], 10, true);
    }
    let Err(NotFound::Ambiguous(points)) = bucket.restore(at(7_500)) else { panic!() };
    assert_eq!(points.iter().map(|point| point.revision).collect::<Vec<_>>(), [8, 13]);
    assert_eq!(bucket.restore(at(2_500)), Ok((3, None)));
    assert!(matches!(bucket.restore(at(60_000)), Err(NotFound::Unknown(_, Some(_)))));
    assert_eq!(bucket.restore(at(132_500)), Ok((23, None)));
}

#[test]
fn times_are_the_leaders_although_its_successor_uploads_the_same_changes() {
    // Each change fills a segment of the follower, whose clock is two seconds ahead.
    let bucket = Memory::default();
    let mut leader = Leader::first(HOUR);
    let mut follower = leader.next(Settings { segment_bytes: 200, ..HOUR });
    follower.skew_ms = 2_000;
    bucket.run(&mut [&mut leader], 1, true);
    follower.apply(&bucket, None);
    for _ in 0..3 {
        leader.apply(&bucket, Some(leader.leads));
        (0..2).for_each(|_| follower.apply(&bucket, None));
        bucket.run(&mut [&mut leader], 1, true);
    }
    bucket.run(&mut [&mut leader], 3, false);
    follower.leads.since = follower.index + 1;
    bucket.run(&mut [&mut follower], 2, true);
    assert_eq!([1_500, 2_500].map(|ms| bucket.restore(at(ms))), [Ok((3, None)), Ok((5, None))]);
    bucket.objects.borrow_mut().retain(|name, _| name.index() != 5);
    assert_eq!(bucket.restore(Wanted::Revision(5)), Ok((5, None)));
    assert_eq!(bucket.restore(at(2_500)), Err(NotFound::Uncovered));
}

#[test]
fn leader_keeps_its_times_wherever_its_successor_joins_and_whatever_is_merged() {
    let merging = Settings { segment_bytes: 16_384, ..settings(1_000) };
    for (writes, joins_after) in (1..=6).flat_map(|n| (8..=10 + n).map(move |at| (n, at))) {
        let (bucket, first) = after_ten_writes();
        // The second one takes over entries 9 and 10.
        let mut second = first.next(merging);
        let mut third = second.next(merging);
        second.index = 8;
        second.revision = 8;
        (0..2).for_each(|_| second.apply(&bucket, None));
        bucket.run(&mut [&mut second], writes, true);
        third.index = joins_after;
        third.revision = joins_after.cast_signed();
        third.leads.since = second.index + 1;
        (joins_after..second.index).for_each(|_| third.apply(&bucket, None));
        for (seconds, is_busy) in [(1, true), (600, false)] {
            bucket.run(&mut [&mut third], seconds, is_busy);
            for write in 0..writes {
                let found = bucket.restore(at(20_000 + write * 1_000)).map(|restored| restored.0);
                assert_eq!(found, Ok(11 + write.cast_signed()), "{:#?}", bucket.names());
            }
        }
    }
}

#[test]
fn time_of_a_leader_that_has_written_no_heartbeat_is_refused() {
    let (bucket, first) = after_ten_writes();
    let mut second = first.next(HOUR);
    bucket.quota.set(Some(0));
    bucket.run(&mut [&mut second], 2, true);
    let mut third = second.next(HOUR);
    second.apply(&bucket, None);
    bucket.quota.set(None);
    bucket.run(&mut [&mut second], 1, false);
    bucket.run(&mut [&mut third], 1, true);
    let Err(NotFound::Unknown(before, Some(after))) = bucket.restore(at(20_500)) else { panic!() };
    assert_eq!((before.revision, before.time_ms), (10, START_MS + 18_750));
    assert!(after.revision > 12);
}

#[test]
fn orderly_stop_uploads_the_last_change_and_vouches_for_its_time() {
    let (bucket, mut leader) = after_ten_writes();
    leader.apply(&bucket, Some(leader.leads));
    leader.machine.handle(Time::ZERO, Input::Stop);
    assert!(!leader.machine.has_stopped());
    bucket.run(&mut [&mut leader], 1, false);
    assert!(leader.machine.has_stopped());
    assert_eq!(bucket.restore(at(20_750)), Ok((11, None)));
}
