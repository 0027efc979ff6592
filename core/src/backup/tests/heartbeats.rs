//! The names of heartbeats, and the losses that they prove.

use super::cluster::{Leader, Memory, START_MS, settings, timeline};
use crate::backup::{Catalog, Contents, Input, Kind, Settings, Wanted};
use crate::machine::Machine as _;
use crate::time::Time;

const DAY: Settings = settings(86_400);

/// A leader that has written revisions 1 to 12, one in each second. Its heartbeat has revision 9.
fn after_twelve_writes(bucket: &Memory) -> Leader {
    let mut leader = Leader::first(DAY);
    bucket.run(&mut [&mut leader], 12, true);
    leader
}

fn load(bucket: &Memory) -> (Contents, Catalog) {
    let contents = bucket.inventory().timelines.remove(&timeline(1)).unwrap();
    let catalog = Catalog::load_without(bucket, contents.objects.clone(), &[]).unwrap();
    (contents, catalog)
}

fn lose(bucket: &Memory, index: u64) {
    bucket.objects.borrow_mut().retain(|name, _| name.index() != index);
}

/// The losses in the only gap, on which commands and the leader must agree.
fn count_losses(bucket: &Memory, leader: &mut Leader) -> usize {
    bucket.run(&mut [&mut *leader], 20, true);
    let (contents, catalog) = load(bucket);
    assert_eq!(catalog.spans.len(), 2);
    let losses = contents.before_losses(&catalog).len();
    assert_eq!(leader.machine.health(Time::ZERO).faults, losses);
    losses
}

#[test]
fn renamed_heartbeat_covers_its_whole_period_and_old_names_are_deleted() {
    for (limit, seconds, most) in [(None, 9_000, 901), (Some(2), 100, 2), (Some(1), 100, 1)] {
        let bucket = Memory::default();
        bucket.versions_max.set(limit);
        let mut leader = after_twelve_writes(&bucket);
        bucket.run(&mut [&mut leader], seconds, false);
        assert_eq!(bucket.versions.borrow().values().max(), Some(&most));
        assert_eq!(bucket.heartbeats.borrow().len(), 2);
        assert_eq!(load(&bucket).0.heartbeats.len(), 1);
        for second in (0..100).chain([seconds]) {
            let found = bucket.restore(Wanted::Time(START_MS + second * 1_000));
            assert_eq!(found, Ok(((second.cast_signed() + 1).min(12), None)));
        }
    }
}

#[test]
fn bucket_that_neither_replaces_nor_deletes_does_not_fill_with_heartbeats() {
    let bucket = Memory::default();
    bucket.versions_max.set(Some(1));
    bucket.keeps_heartbeats.set(true);
    bucket.run(&mut [&mut after_twelve_writes(&bucket)], 2_000, false);
    assert_eq!(bucket.heartbeats.borrow().len(), 258);
}

#[test]
fn lost_segment_is_still_a_loss_under_the_next_leader() {
    for (index, idle_seconds, is_released) in
        [(5, 0, false), (11, 0, false), (12, 5, false), (5, 0, true)]
    {
        let bucket = Memory::default();
        let mut first = after_twelve_writes(&bucket);
        bucket.run(&mut [&mut first], idle_seconds, false);
        if is_released {
            let mut heartbeat = load(&bucket).0.heartbeats.remove(0);
            heartbeat.uploaded.clear();
            heartbeat.write(&bucket).unwrap();
        }
        lose(&bucket, index);
        assert_eq!(count_losses(&bucket, &mut first.next(DAY)), 1, "entry {index}");
    }
}

#[test]
fn change_that_a_crashed_leader_never_uploaded_is_no_loss() {
    let bucket = Memory::default();
    let mut first = after_twelve_writes(&bucket);
    first.apply(&bucket, Some(first.leads));
    assert_eq!(count_losses(&bucket, &mut first.next(DAY)), 0);
}

#[test]
fn unmarked_base_of_the_same_entry_hides_no_gap() {
    let bucket = Memory::default();
    after_twelve_writes(&bucket);
    let mut span = load(&bucket).1.spans.remove(0);
    let mut unmarked = span.bases[0].clone();
    unmarked.parts[0].name.kind =
        Kind::Part { attempt: 0, follows_gap: false, number: 0, is_last: true };
    span.bases.insert(0, unmarked);
    assert!(span.follows_gap());
}

#[test]
fn dropped_backlog_is_no_loss_and_hides_none() {
    for is_lost in [false, true] {
        let bucket = Memory::default();
        let mut leader = after_twelve_writes(&bucket);
        if is_lost {
            lose(&bucket, 5);
        }
        bucket.quota.set(Some(0));
        bucket.run(&mut [&mut leader], 3, true);
        leader.machine.handle(Time::ZERO, Input::NoSpace);
        bucket.quota.set(None);
        assert_eq!(count_losses(&bucket, &mut leader), usize::from(is_lost));
    }
}

#[test]
fn time_in_a_copy_by_a_leader_without_a_heartbeat_is_uncertain() {
    let bucket = Memory::default();
    let mut first = after_twelve_writes(&bucket);
    let unmerged = bucket.objects.borrow().clone();
    bucket.run(&mut [&mut first], 5, false);
    // The second leader takes over entries 11 and 12, with other times.
    let mut second = first.next(DAY);
    second.index = 10;
    second.revision = 10;
    (0..2).for_each(|_| second.apply(&bucket, None));
    bucket.run(&mut [&mut second], 1, true);
    bucket.run(&mut [&mut second.next(DAY)], 1, true);
    bucket.heartbeats.borrow_mut().retain(|name, _| name.term != second.leads.term);
    let uncertain_at = |ms: u64| {
        let (contents, catalog) = load(&bucket);
        let found = contents.find(&bucket, &catalog, Wanted::Time(START_MS + ms)).unwrap();
        found.uncertain_between.map(|(first, last)| (first.revision, last.revision))
    };
    assert_eq!([5_500, 10_500].map(uncertain_at), [None, None]);
    // Only the second leader's copy of these entries is left, and no merged segment has them.
    bucket.objects.borrow_mut().extend(unmerged);
    (11..=12).for_each(|index| lose(&bucket, index));
    assert_eq!([5_500, 10_500].map(uncertain_at), [None, Some((10, 12))]);
}
