//! Appends to the log on a real disk, with a sync for each group of entries; and the lower bound:
//! equally many bytes written into a preallocated file and synced.

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use quorate_benches::DiskFloor;
use quorate_core::ids::{ClusterId, LogIndex, MemberId, Term};
use quorate_core::output::Persist;
use quorate_core::storage::{Entry, SnapshotMetadata};
use quorate_io_tokio::disk::{LogWrite, MemberIdentity, wal};

/// Size of an entry of 300 B in the log.
const ENTRY_BYTES: usize = 328;
/// Number of appends between two compactions, which keep the disk from filling up.
const APPENDS_PER_CUT: u64 = 1_000;

fn group_after(last: u64, count: u64) -> Persist {
    let entry = |index| Entry {
        term: Term(1),
        index: LogIndex(index),
        data: vec![7; 300].into(),
        ..Entry::default()
    };
    let entries = (last + 1..=last + count).map(entry).collect();
    Persist { number: 1, entries, ..Persist::default() }
}

fn append(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("append 300 B entries and sync");
    for count in [1, 10, 100] {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
        let folder = dir.path().join("wal");
        let identity = MemberIdentity { member: MemberId(1), cluster: ClusterId(1) };
        wal::create(&folder, identity, &wal::Settings::default()).expect("a new log");
        let opened = wal::open(&folder, &SnapshotMetadata::default(), wal::Settings::default());
        let (_, _, mut log) = opened.expect("the log just made");
        let mut last = 0;
        let mut appends = 0;
        group.throughput(Throughput::Elements(count));
        group.bench_function(format!("{count} a sync"), |bencher| {
            bencher.iter(|| {
                let cost = log.append(&[group_after(last, count)]).expect("appended");
                assert!(!cost.sync_time.is_zero(), "it was synced");
                last += count;
                appends += 1;
                if appends % APPENDS_PER_CUT == 0 {
                    let index = LogIndex(last);
                    let metadata =
                        SnapshotMetadata { index, term: Term(1), ..SnapshotMetadata::default() };
                    log.cut(&metadata).expect("cut");
                }
            });
        });
    }
    group.finish();
}

fn floor(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("write as many bytes and sync: the floor");
    for count in [1, 10, 100] {
        let file = tempfile::tempfile_in(env!("CARGO_TARGET_TMPDIR")).expect("a file");
        let mut disk = DiskFloor::new(file).expect("zeros");
        let bytes = vec![7; ENTRY_BYTES * count as usize];
        group.throughput(Throughput::Elements(count));
        group.bench_function(format!("{count} a sync"), |bencher| {
            bencher.iter(|| disk.write(&bytes).expect("synced"));
        });
    }
    group.finish();
}

criterion_group!(benches, append, floor);
criterion_main!(benches);
