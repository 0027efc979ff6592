//! Merges, retention, and the repair of damage.

use alloc::vec::Vec;

use super::cluster::{Leader, Memory, START_MS, settings};
use crate::backup::{NotFound, Notice, Settings, Wanted};

const DAY: u64 = 86_400;

/// A leader that has written for 15 seconds, with bases after entries 1, 6 and 11.
fn with_three_bases(retention: u64) -> (Memory, Leader) {
    let bucket = Memory::default();
    let mut leader = Leader::first(settings(retention));
    for _ in 0..3 {
        leader.machine.ask_for_base();
        bucket.run(&mut [&mut leader], 5, true);
    }
    assert_eq!(bucket.bases(), [1, 6, 11]);
    (bucket, leader)
}

fn damage_base(bucket: &Memory, index: u64) {
    let names = bucket.names();
    bucket
        .damage(names.iter().find(|name| name.after().is_none() && name.index() == index).unwrap());
}

#[test]
fn merged_segments_replace_their_parts_and_keep_each_revision_and_time() {
    let bucket = Memory::default();
    let small = Settings { segment_bytes: 16_384, ..settings(100) };
    let mut leader = Leader::first(small);
    bucket.run(&mut [&mut leader], 11, true);
    bucket.run(&mut [&mut leader], 60, false);
    let segments =
        bucket.names().into_iter().filter_map(|name| Some((name.after()?.index, name.index())));
    assert_eq!(segments.collect::<Vec<_>>(), [(0, 1), (1, 2), (2, 6), (6, 10), (10, 11)]);
    for revision in 1..=11_i64 {
        let time_ms = START_MS + revision.unsigned_abs() * 1_000 - 1;
        assert_eq!(bucket.restore(Wanted::Revision(revision)), Ok((revision, None)));
        assert_eq!(bucket.restore(Wanted::Time(time_ms)), Ok((revision, None)));
    }
}

#[test]
fn older_bases_expire_once_the_newest_is_old() {
    let (bucket, mut leader) = with_three_bases(40);
    bucket.run(&mut [&mut leader], 120, false);
    assert_eq!(bucket.bases(), [15]);
    assert_eq!(bucket.restore(Wanted::Revision(14)), Err(NotFound::Uncovered));
    assert_eq!(bucket.restore(Wanted::Newest), Ok((15, None)));
}

#[test]
fn damaged_base_is_reported_and_replaced_before_the_last_sound_one_expires() {
    let (bucket, mut leader) = with_three_bases(40);
    // Nothing can be written, so the sound base before it must stay.
    bucket.quota.set(Some(0));
    // The next survey finds that it is old enough to replace that one.
    bucket.run(&mut [&mut leader], 40, false);
    damage_base(&bucket, 11);
    bucket.run(&mut [&mut leader], 120, false);
    assert_eq!(bucket.bases(), [6, 11]);
    let [Notice::Damaged(fault)] = &leader.notices[..] else { panic!("{:?}", leader.notices) };
    assert_eq!(fault.object().unwrap().index(), 11);
    bucket.quota.set(None);
    bucket.run(&mut [&mut leader], 20, false);
    assert_eq!(bucket.bases(), [6, 11, 15]);
    assert_eq!(bucket.restore(Wanted::Newest), Ok((15, None)));
}

#[test]
fn full_bucket_is_freed_and_then_gets_the_changes_that_have_waited() {
    let (bucket, mut leader) = with_three_bases(40);
    bucket.quota.set(Some(bucket.names().len()));
    bucket.run(&mut [&mut leader], 3, true);
    assert_eq!(bucket.restore(Wanted::Newest), Ok((15, None)));
    bucket.run(&mut [&mut leader], 60, false);
    assert_eq!(bucket.bases()[0], 11);
    assert_eq!(bucket.restore(Wanted::Newest), Ok((18, None)));
}

/// Writes one segment in each second, with a retention of 30 days.
fn write_for(seconds: u64) {
    let bucket = Memory::default();
    let mut leader = Leader::first(settings(30 * DAY));
    for second in 0..seconds {
        bucket.run(&mut [&mut leader], 1, true);
        let objects = bucket.objects.borrow().len();
        assert!(objects <= 10_000, "{objects} objects after {second} s");
    }
    let oldest = seconds.saturating_sub(30 * DAY) + 1;
    for revision in (oldest..seconds).step_by(seconds as usize / 16).chain([seconds - 5]) {
        let expected = Ok((revision.cast_signed(), None));
        assert_eq!(bucket.restore(Wanted::Revision(revision.cast_signed())), expected);
        assert_eq!(bucket.restore(Wanted::Time(START_MS + revision * 1_000 - 1)), expected);
    }
    assert_eq!(bucket.bases()[0] > 1, seconds > 30 * DAY, "the first base expires in time");
    assert_eq!(leader.notices, []);
}

#[test]
fn four_hours_of_writes_take_at_most_ten_thousand_objects() {
    write_for(4 * 3_600);
}

#[test]
#[ignore = "simulates 31 days; .ci/release runs it"]
fn month_of_writes_takes_at_most_ten_thousand_objects() {
    write_for(31 * DAY);
}

#[test]
fn emptied_bucket_gets_a_base_long_before_the_next_survey() {
    for is_busy in [false, true] {
        let bucket = Memory::default();
        let mut leader = Leader::first(settings(48 * 3_600));
        bucket.run(&mut [&mut leader], 40, true);
        bucket.objects.borrow_mut().clear();
        bucket.run(&mut [&mut leader], 20, is_busy);
        assert_eq!(bucket.bases().len(), 1, "{is_busy}");
    }
}
