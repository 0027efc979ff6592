//! Tests of the store with a real fjall database.

mod lists;
mod segments;

use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::ids::LogIndex;
use quorate_core::rng::sample;
use quorate_core::schema::RevisionKey;
use quorate_core::storage::{Table, Write};

use super::*;
use crate::disk::{CompactionPriority, memory_dir};

/// The key of a record.
pub(super) fn key(revision: u64) -> Bytes {
    Bytes::copy_from_slice(&RevisionKey { main: revision.cast_signed(), sub: 0 }.to_array())
}

/// Opens a store that older releases can read: its records stay in fjall.
pub(super) fn older_store(folder: &Path) -> Store {
    drop(Store::open(folder).unwrap());
    std::fs::remove_file(folder.join(format::NAME)).unwrap();
    Store::open(folder).unwrap()
}

fn put(table: Table, key: &[u8], value: &[u8]) -> Write {
    let key = Bytes::copy_from_slice(key);
    let value = Some(Bytes::copy_from_slice(value));
    Write { table, key, value }
}

fn remove(table: Table, key: &[u8]) -> Write {
    Write { table, key: Bytes::copy_from_slice(key), value: None }
}

fn batch(index: u64, writes: Vec<Write>) -> Batch {
    Batch { index: LogIndex(index), writes, ..Batch::default() }
}

fn rows(
    snapshot: &dyn StateRead,
    table: Table,
    from: &[u8],
    until: &[u8],
) -> Vec<(Vec<u8>, Bytes)> {
    let mut rows = Vec::new();
    let visit = &mut |key: &[u8], value: &Bytes| {
        rows.push((key.to_vec(), value.clone()));
        ControlFlow::Continue(())
    };
    snapshot.scan(table, from, until, visit).unwrap();
    rows
}

#[test]
fn batches_are_visible_in_later_snapshots_only_and_survive() {
    let root = memory_dir();
    let mut store = Store::open(root.path()).unwrap();
    assert!(store.is_empty().unwrap());
    let before = store.snapshot();
    let writes = vec![
        put(Table::Key, b"a", b"1"),
        put(Table::Key, b"b", b"2"),
        put(Table::Lease, b"a", b"other table"),
        put(Table::Key, b"a", b"the later of two"),
    ];
    assert!(store.write(batch(1, writes)).unwrap());
    let after = store.snapshot();
    assert!(store.write(batch(2, vec![remove(Table::Key, b"b")])).unwrap());
    assert_eq!(before.get(Table::Key, b"a").unwrap(), None);
    assert_eq!(after.get(Table::Key, b"a").unwrap().unwrap(), "the later of two");
    assert_eq!(after.get(Table::Key, b"b").unwrap().unwrap(), "2");
    assert_eq!(store.snapshot().get(Table::Key, b"b").unwrap(), None);
    store.sync().unwrap();
    drop((before, after, store));
    let store = Store::open(root.path()).unwrap();
    assert!(!store.is_empty().unwrap());
    let snapshot = store.snapshot();
    assert_eq!(
        rows(&*snapshot, Table::Key, b"", b""),
        [(b"a".to_vec(), "the later of two".into())]
    );
    assert_eq!(snapshot.get(Table::Lease, b"a").unwrap().unwrap(), "other table");
}

#[test]
fn scans_keep_to_their_range_and_stop_when_told() {
    let root = memory_dir();
    let mut store = Store::open(root.path()).unwrap();
    let writes = [b"a", b"b", b"c", b"d"].map(|key| put(Table::Key, key, key)).to_vec();
    store.write(batch(1, writes)).unwrap();
    let snapshot = store.snapshot();
    let keys = |from: &[u8], until: &[u8]| {
        rows(&*snapshot, Table::Key, from, until)
            .into_iter()
            .flat_map(|row| row.0)
            .collect::<Vec<_>>()
    };
    assert_eq!(keys(b"b", b"d"), b"bc");
    assert_eq!(keys(b"b", b""), b"bcd");
    assert_eq!(keys(b"d", b"b"), b"");
    let long = |first: u8| [&[first][..], &[0; 70_000]].concat();
    assert_eq!(keys(&long(b'b'), &long(b'd')), b"cd");
    assert_eq!(keys(b"d", &long(b'd')), b"d");
    assert_eq!(snapshot.get(Table::Key, &long(b'b')).unwrap(), None);
    assert_eq!(snapshot.get(Table::Key, b"").unwrap(), None);
    let mut seen = 0;
    let mut visit = |_: &[u8], _: &Bytes| {
        seen += 1;
        ControlFlow::Break(())
    };
    snapshot.scan(Table::Key, b"", b"", &mut visit).unwrap();
    assert_eq!(seen, 1);
}

#[test]
fn keys_fjall_cannot_hold_are_a_fault_and_not_a_panic() {
    for key in [vec![], vec![1; 65_536]] {
        let root = memory_dir();
        let mut store = Store::open(root.path()).unwrap();
        let fault = store.write(batch(1, vec![put(Table::AuthUsers, &key, b"")])).unwrap_err();
        assert!(fault.what.contains(&format!("whose key has {} bytes", key.len())));
        assert_eq!(store.write(batch(2, vec![])).unwrap_err(), fault, "it stays so");
    }
}

#[test]
fn sizes_follow_what_is_live() {
    let root = memory_dir();
    let mut store = Store::open(root.path()).unwrap();
    let empty = store.size();
    assert_eq!(empty.in_use, 0);
    assert!(empty.allocated < 1_000, "{empty:?}");
    let writes = (0..100_u8).map(|i| put(Table::Key, &[i], &[0; 75])).collect();
    store.write(batch(1, writes)).unwrap();
    assert_eq!(store.size().in_use, 10_000);
    let writes = vec![
        put(Table::Lease, b"12345678", &[0; 8]),
        put(Table::Lease, b"12345678", &[0; 68]),
        put(Table::Meta, b"applied", &[0; 8]),
        put(Table::KeyMetadata, b"first", &[0; 300]),
    ];
    store.write(batch(2, writes)).unwrap();
    assert_eq!(store.size().in_use, 10_100);
    assert!(store.size().allocated >= 10_100);
    let writes = (0..99_u8).map(|i| remove(Table::Key, &[i])).collect();
    store.write(batch(3, writes)).unwrap();
    store.write(batch(4, vec![put(Table::Lease, b"12345678", &[0; 18])])).unwrap();
    assert_eq!(store.size().in_use, 150);
    store.sync().unwrap();
    drop(store);
    let mut store = Store::open(root.path()).unwrap();
    assert_eq!(store.size().in_use, 150);
    store.write(batch(5, vec![remove(Table::Lease, b"12345678")])).unwrap();
    assert_eq!(store.size().in_use, 100);
}

fn noise(i: u64) -> Vec<u8> {
    let word = |n: u64| sample(1, 1, i, n).to_le_bytes();
    (0..128).flat_map(word).collect()
}

#[test]
fn defragmenting_gives_the_space_of_removed_rows_back() {
    for priority in [CompactionPriority::AtOnce, CompactionPriority::GivesWay] {
        let root = memory_dir();
        let mut store = Store::open(root.path()).unwrap();
        let writes = (0..1_000_u64).map(|i| put(Table::Key, &key(i), &noise(i))).collect();
        store.write(batch(1, writes)).unwrap();
        store.defragment()(priority).unwrap();
        let full = store.size().allocated;
        assert!(full > 1_000_000, "{full}");
        let writes = (0..990_u64).map(|i| remove(Table::Key, &key(i))).collect();
        store.write(batch(2, writes)).unwrap();
        store.defragment()(priority).unwrap();
        let small = store.size().allocated;
        assert!(small < 100_000, "{priority:?}: {small}");
        assert_eq!(rows(&*store.snapshot(), Table::Key, b"", b"").len(), 10);
    }
}

#[test]
fn journal_is_removed_although_its_last_write_to_a_table_was_merged_away() {
    let root = memory_dir();
    let mut store = Store::open(root.path()).unwrap();
    // One table becomes empty, and another keeps an older row.
    let rows_before = vec![put(Table::AuthUsers, &[0], b"kept"), put(Table::Lease, b"1", b"")];
    store.write(batch(1, rows_before)).unwrap();
    store.sync().unwrap();
    store
        .write(batch(2, vec![remove(Table::AuthUsers, b"a"), remove(Table::Lease, b"1")]))
        .unwrap();
    store.sync().unwrap();
    let generation = Arc::clone(&store.generation);
    let value: Vec<u8> = (0..1_024).flat_map(noise).collect();
    for _ in 0..64 {
        generation.table(Table::Alarm).insert("large", &value).unwrap();
    }
    // The first flush begins the next journal.
    for _ in 0..2 {
        let generation = Arc::clone(&generation);
        let work = Work::RequestedDefragmentation;
        Defragmentation { generation, work, uses_segments: true, in_use: 0, sealed_until: None }
            .run(CompactionPriority::AtOnce)
            .unwrap();
    }
    assert_eq!(generation.database.journal_count(), 2);
    let due = std::time::Instant::now() + Duration::from_secs(30);
    while generation.database.journal_count() > 1 {
        assert!(std::time::Instant::now() < due, "the journal stays");
        store.sync().unwrap();
        std::thread::sleep(Duration::from_millis(10));
    }
    drop((store, generation));
    let snapshot = Store::open(root.path()).unwrap().snapshot();
    assert_eq!(snapshot.get(Table::AuthUsers, &[0]).unwrap().unwrap(), "kept");
    assert_eq!(rows(&*snapshot, Table::Lease, b"", b"").len(), 0);
}

#[test]
fn incremental_defragmentation_merges_the_small_files_of_idle_tables() {
    let root = memory_dir();
    let mut store = Store::open(root.path()).unwrap();
    let generation = Arc::clone(&store.generation);
    let files_on_disk = |table| {
        let folder = generation.table(table).path().join("tables");
        std::fs::read_dir(folder).unwrap().count()
    };
    // fjall leaves three kinds of files alone: those with disjoint keys, a few with the same key,
    // and one that has only removals.
    let tables = [Table::MembersRemoved, Table::Members, Table::Alarm];
    for index in 1..=3 {
        let writes = vec![
            put(Table::MembersRemoved, &[index], b"removed"),
            put(Table::Members, b"same", &[index]),
            remove(Table::Alarm, b"absent"),
        ];
        store.write(batch(index.into(), writes)).unwrap();
        store.sync().unwrap();
        for table in tables {
            generation.table(table).rotate_memtable_and_wait().unwrap();
        }
    }
    assert_eq!(tables.map(files_on_disk), [3, 3, 3]);

    store.defragment_automatically()(CompactionPriority::Incremental).unwrap();
    store.release().unwrap();

    assert_eq!(tables.map(files_on_disk), [1, 1, 0]);
    let snapshot = store.snapshot();
    assert_eq!(tables.map(|table| rows(&*snapshot, table, b"", b"").len()), [3, 1, 0]);
    assert_eq!(snapshot.get(Table::Members, b"same").unwrap().unwrap(), [3].as_slice());
}

/// Keys of the records that a reopened store has.
fn records_found(root: &Path) -> Vec<u8> {
    let store = Store::open(root).unwrap();
    rows(&*store.snapshot(), Table::Key, b"", b"").into_iter().flat_map(|row| row.0).collect()
}

#[test]
fn records_of_an_older_interrupted_checkpoint_go_and_can_come_again() {
    let root = memory_dir();
    let mut store = older_store(root.path());
    store.write(batch(1, vec![put(Table::Key, b"a", b"1")])).unwrap();
    store.sync().unwrap();
    store.generation.notes.insert(checkpoint::LAST_RECORD, b"\0\0\0\0\0\0\0\0a").unwrap();
    let mut tables = store.generation.table(Table::Key).start_ingestion().unwrap();
    tables.write(&b"b"[..], &b"2"[..]).unwrap();
    tables.finish().unwrap();
    drop(store);
    assert_eq!(records_found(root.path()), b"a");
    let mut store = Store::open(root.path()).unwrap();
    store.write(batch(2, vec![put(Table::Key, b"b", b"2")])).unwrap();
    store.sync().unwrap();
    drop(store);
    assert_eq!(records_found(root.path()), b"ab");
}

#[test]
fn old_generations_and_snapshots_are_removed() {
    let root = memory_dir();
    let mut store = Store::open(root.path()).unwrap();
    store.write(batch(1, vec![put(Table::Key, b"a", b"1")])).unwrap();
    store.sync().unwrap();
    drop(store);
    let folder = |name: &str| root.path().join(name);
    std::fs::rename(folder("0000000000000001"), folder("000000000000000a")).unwrap();
    for remains in ["0000000000000009", "0000000000000007-0000000000000002.incoming"] {
        std::fs::create_dir(folder(remains)).unwrap();
    }
    std::fs::create_dir(folder("not ours")).unwrap();
    let store = Store::open(root.path()).unwrap();
    assert_eq!(store.snapshot().get(Table::Key, b"a").unwrap().unwrap(), "1");
    let mut left: Vec<_> =
        std::fs::read_dir(root.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
    left.sort();
    assert_eq!(left, ["000000000000000a", "not ours", format::NAME]);
}

#[test]
fn store_workers_run_at_low_priority() {
    let root = memory_dir();
    let _store = Store::open(root.path()).unwrap();
    let read = |task: &std::path::Path, file| std::fs::read_to_string(task.join(file)).ok();
    let niceness = |task: &std::path::Path| {
        let stat = read(task, "stat")?;
        let (_, fields) = stat.rsplit_once(')')?;
        fields.split_whitespace().nth(16)?.parse::<i32>().ok()
    };
    let is_worker = |task: &std::path::PathBuf| {
        read(task, "comm").is_some_and(|name| name.starts_with("fjall"))
    };
    let workers = || -> Vec<i32> {
        let tasks = std::fs::read_dir("/proc/self/task").unwrap();
        let tasks = tasks.map(|task| task.unwrap().path());
        tasks.filter(is_worker).filter_map(|task| niceness(&task)).collect()
    };
    // Threads set their names only after they have started.
    let due = std::time::Instant::now() + std::time::Duration::from_secs(10);
    while workers().len() < 2 && std::time::Instant::now() < due {
        std::thread::yield_now();
    }
    let workers = workers();
    let own = niceness(std::path::Path::new("/proc/thread-self")).unwrap();
    assert!(workers.len() >= 2, "{workers:?}");
    assert!(workers.iter().all(|&worker| worker == (own + 5).min(19)), "{workers:?}, {own}");
}
