use alloc::string::ToString as _;
use alloc::vec::Vec;

use super::*;

const MIB: u64 = 1 << 20;
const NOW: Time = Time(0);

fn data_disk(free_mib: u64) -> Disk {
    Disk { id: 1, free: free_mib * MIB, total: 10_000 * MIB }
}

fn budget() -> DiskBudget {
    let mut budget = DiskBudget::default();
    budget.observe(data_disk(5_000));
    budget
}

fn at(seconds: u64) -> Time {
    NOW + Duration::from_secs(seconds)
}

/// Writes until the budget refuses, and returns the free MiB that are left.
fn left_by(budget: &mut DiskBudget, work: Work, mut disk: Disk) -> u64 {
    if let Ok(claim) = budget.begin(NOW, work, disk, 0) {
        while budget.extend(NOW, claim, disk, MIB).is_ok() {
            disk.free -= MIB;
        }
        budget.end(claim);
    }
    disk.free / MIB
}

#[test]
fn each_kind_of_work_stops_at_its_limit() {
    for (work, from_healthy, from_low) in [
        (Work::Diagnostics, 320, 150),
        (Work::KeepingDiagnostics, 240, 150),
        (Work::AutomaticDefragmentation, 200, 40),
        (Work::IncomingSnapshot, 80, 150),
        (Work::LogLines, 80, 80),
        (Work::RequestedDefragmentation, 40, 40),
        (Work::StoreMerge, 20, 20),
    ] {
        let left = [1_000, 150].map(|free| left_by(&mut budget(), work, data_disk(free)));
        assert_eq!(left, [from_healthy, from_low], "{work:?}");
        let other = Disk { id: 2, ..data_disk(1_000) };
        assert_eq!(left_by(&mut budget(), work, other), 0, "{work:?} on another disk");
    }
}

#[test]
fn small_defragmentation_fits_on_any_disk() {
    let left = |free| left_by(&mut budget(), Work::AutomaticDefragmentation, data_disk(free));
    assert_eq!([left(170), left(10)], [165, 5]);
}

#[test]
fn low_disk_needs_a_margin_to_have_room_again() {
    let mut budget = budget();
    let is_low = [160, 159, 199, 200, 160].map(|free| budget.observe(data_disk(free)));
    assert_eq!(is_low, [false, true, true, false, false]);
    let small = |free| Disk { id: 2, free: free * MIB, total: 400 * MIB };
    assert_eq!([100, 99].map(|free| budget.observe(small(free))), [false, true]);
}

#[test]
fn expected_space_is_promised_once() {
    let mut budget = budget();
    let disk = data_disk(1_000);
    let first = budget.begin(NOW, Work::AutomaticDefragmentation, disk, 600 * MIB).unwrap();
    let refusal = budget.begin(NOW, Work::IncomingSnapshot, disk, 400 * MIB).unwrap_err();
    assert_eq!(
        refusal.to_string(),
        "not enough disk space: 400 MiB are needed, 1000 MiB are free, and 680 MiB must stay \
         free; free space on this disk or enlarge it"
    );
    assert_eq!(left_by(&mut budget, Work::Diagnostics, disk), 920);
    assert_eq!(left_by(&mut budget, Work::StoreMerge, disk), 20);
    assert_eq!(left_by(&mut budget, Work::Diagnostics, Disk { id: 2, ..disk }), 0);
    budget.end(first);
    budget.begin(NOW, Work::IncomingSnapshot, disk, 400 * MIB).unwrap();
}

#[test]
fn work_is_refused_when_its_space_vanishes() {
    let mut budget = budget();
    let work = Work::AutomaticDefragmentation;
    let claim = budget.begin(NOW, work, data_disk(1_000), 600 * MIB).unwrap();
    budget.extend(NOW, claim, data_disk(1_000), MIB).unwrap();
    let refusal = NoSpace { needed: MIB, free: 150 * MIB, kept: 200 * MIB };
    assert_eq!(budget.extend(NOW, claim, data_disk(150), MIB), Err(refusal));
}

#[test]
fn snapshot_that_did_not_fit_waits_for_space_or_time() {
    let mut budget = budget();
    left_by(&mut budget, Work::IncomingSnapshot, data_disk(500));
    let mut begins = |seconds, free| {
        let claim = budget.begin(at(seconds), Work::IncomingSnapshot, data_disk(free), 0);
        claim.map(|claim| budget.end(claim)).is_ok()
    };
    assert_eq!([begins(29, 500), begins(29, 600), begins(30, 500)], [false, true, true]);
}

/// Half of the space is unused.
fn wasteful(removed: u64) -> StoreSize {
    StoreSize { allocated: 20 * MIB, in_use: 10 * MIB, removed: removed * MIB, is_outdated: false }
}

#[test]
fn idle_store_is_not_rewritten_again_and_again() {
    let mut schedule = DefragmentationSchedule::default();
    let mut look = |seconds, removed| {
        let scope = schedule.consider(at(seconds), wasteful(removed));
        assert_eq!(schedule.consider(at(seconds), wasteful(removed)), None, "one at a time");
        schedule.on_end(at(seconds), true);
        scope
    };
    assert_eq!(look(0, 0), Some(Scope::Full), "what was left by an earlier run");
    assert_eq!(look(1, 0), None, "too little is new");
    assert_eq!(look(2, 3), Some(Scope::Incremental));
    assert_eq!(look(4, 3), None, "counted from the last one on");
    assert_eq!(look(5, 0), None, "another store, of which nothing has gone yet");
    assert_eq!(look(6, 2), Some(Scope::Incremental));
    assert_eq!([look(65, 2), look(66, 2)], [None, Some(Scope::Full)]);
    assert_eq!([look(185, 2), look(186, 2)], [None, Some(Scope::Full)]);
}

#[test]
fn older_format_is_converted_although_nothing_is_wasted() {
    let mut schedule = DefragmentationSchedule::default();
    let size = StoreSize { allocated: 10 * MIB, ..wasteful(0) };
    assert_eq!(schedule.consider(at(0), size), None);
    let outdated = StoreSize { is_outdated: true, ..size };
    assert_eq!(schedule.consider(at(0), outdated), Some(Scope::Incremental));
}

#[test]
fn conversion_that_does_not_fit_pauses_but_delays_no_other_run() {
    let mut schedule = DefragmentationSchedule::default();
    let mut is_run = |seconds: u64, size: StoreSize| {
        let scope = schedule.consider(at(seconds), StoreSize { is_outdated: true, ..size });
        schedule.on_end(at(seconds), true);
        scope.is_some()
    };
    let tidy = StoreSize { allocated: 10 * MIB, ..wasteful(0) };
    let tried: Vec<u64> = (0..700).filter(|seconds| is_run(*seconds, tidy)).collect();
    assert_eq!(tried, [0, 5, 15, 35, 75, 155, 315, 635]);
    assert!(is_run(700, wasteful(10)));
}

#[test]
fn refused_defragmentation_is_tried_again_after_growing_pauses() {
    let mut schedule = DefragmentationSchedule::default();
    let is_tried = |seconds: &u64| {
        let scope = schedule.consider(at(*seconds), wasteful(10));
        schedule.on_end(at(*seconds), false);
        scope == Some(Scope::Incremental)
    };
    let tried: Vec<u64> = (0..1_000).filter(is_tried).collect();
    assert_eq!(tried, [0, 5, 15, 35, 75, 155, 315, 635, 955]);
}
