//! Starts with the data that crashes, operators and faulty disks leave.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::error::StorageFault;
use quorate_core::ids::{ClusterId, LogIndex, MemberId, Term};
use quorate_core::output::{Batch, Persist};
use quorate_core::rng::sample;
use quorate_core::storage::{Entry, HardState, LogRead, SnapshotMetadata, StateRead, Table, Write};
use quorate_io_tokio::disk::recovery::{self, Recovered};
use quorate_io_tokio::disk::snapshot::SnapshotChunks;
use quorate_io_tokio::disk::wal::{self, Settings};
use quorate_io_tokio::disk::{DataDir, LogWrite, MemberIdentity, StateWrite, faults};
use quorate_proto::peer::SnapshotHeader;
use quorate_proto::raftpb;
use quorate_test_harness::ignore;

use crate::faulty_fs::{Faults, FaultyFs, Loss, Rng, Synced};
use crate::wait::{Stopwatch, let_pass, wait_for_some};

const ME: MemberIdentity = MemberIdentity { member: MemberId(1), cluster: ClusterId(2) };

/// The stored snapshot metadata: in these tests, index and term in one row of `meta`.
fn metadata_of(snapshot: &dyn StateRead) -> Result<SnapshotMetadata, StorageFault> {
    let row = snapshot.get(Table::Meta, b"mark")?;
    Ok(row.map_or_else(SnapshotMetadata::default, |row| {
        snapshot_metadata(row[0].into(), row[1].into())
    }))
}

fn snapshot_metadata(index: u64, term: u64) -> SnapshotMetadata {
    SnapshotMetadata { index: LogIndex(index), term: Term(term), ..Default::default() }
}

fn open(root: &Path) -> Result<(DataDir, Recovered), StorageFault> {
    let dir = DataDir::open(root)?;
    if !dir.is_initialised() {
        recovery::create(&dir, ME)?;
    }
    let recovered = recovery::open(&dir, Some(ME), &metadata_of, Settings::default())?;
    Ok((dir, recovered))
}

fn entries(from: u64, to: u64, term: u64) -> Persist {
    let entry = |index| Entry {
        index: LogIndex(index),
        term: Term(term),
        data: vec![index as u8; 100].into(),
        ..Entry::default()
    };
    let hard_state = HardState { term: Term(term), vote: 1, commit: LogIndex(to) };
    Persist {
        entries: (from..=to).map(entry).collect(),
        hard_state: Some(hard_state),
        ..Default::default()
    }
}

fn applied(index: u8, term: u8) -> Batch {
    let row = |table, key: &'static [u8], value: Vec<u8>| Write {
        table,
        key: key.into(),
        value: Some(value.into()),
    };
    let writes = vec![
        row(Table::Meta, b"mark", vec![index, term]),
        row(Table::Key, b"key", vec![index; 10]),
    ];
    Batch { index: LogIndex(index.into()), writes, ..Batch::default() }
}

/// The files after a kill: copied while the process still has them open.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn indices(recovered: &Recovered) -> Vec<u64> {
    let contents = recovered.log.load(&recovered.stored).unwrap();
    contents.entries.iter().map(|entry| entry.index.get()).collect()
}

#[test]
fn killed_member_recovers_synced_data() {
    let root = tempfile::tempdir().unwrap();
    let (_dir, mut live) = open(&root.path().join("live")).unwrap();
    live.log_writer.append(&[entries(1, 9, 1)]).unwrap();
    live.store.write(applied(5, 1)).unwrap();
    live.store.sync().unwrap();
    live.store.write(applied(6, 1)).unwrap();
    copy(&root.path().join("live"), &root.path().join("killed"));
    let (_dir, found) = open(&root.path().join("killed")).unwrap();
    assert_eq!((found.identity, &found.stored), (ME, &snapshot_metadata(5, 1)));
    assert_eq!(indices(&found), (1..=9).collect::<Vec<_>>());
}

#[test]
fn snapshot_installation_recovers_from_crash_at_any_step() {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name);
    let (_sender_dir, mut sender) = open(&path("sender")).unwrap();
    sender.store.write(applied(50, 3)).unwrap();
    let (dir, mut member) = open(&path("member")).unwrap();
    member.log_writer.append(&[entries(1, 9, 1)]).unwrap();
    member.store.write(applied(5, 1)).unwrap();
    member.store.sync().unwrap();

    let metadata = raftpb::SnapshotMetadata { index: 50, term: 3, conf_state: None };
    let snapshot = raftpb::Snapshot { metadata: Some(metadata), ..Default::default() };
    let announce = raftpb::Message { snapshot: Some(snapshot), ..Default::default() };
    let header = SnapshotHeader { announce: Some(announce), ..Default::default() };
    let chunks = SnapshotChunks::new(header, sender.store.snapshot()).map(Result::unwrap);
    member.store.incoming().receive(chunks).unwrap();
    copy(&path("member"), &path("received"));
    member.store.install(&snapshot_metadata(50, 3)).unwrap();
    copy(&path("member"), &path("swapped"));
    let install = Persist { snapshot: Some(snapshot_metadata(50, 3)), ..entries(51, 51, 4) };
    member.log_writer.append(&[install]).unwrap();
    copy(&path("member"), &path("logged"));
    drop((dir, member));

    let folders = |name: &str| {
        let list = std::fs::read_dir(path(name).join("member/store")).unwrap();
        let folders = list.map(Result::unwrap).filter(|entry| entry.path().is_dir());
        folders.map(|entry| entry.file_name().into_string().unwrap()).collect::<Vec<_>>()
    };
    let (_dir, received) = open(&path("received")).unwrap();
    assert_eq!(
        (&received.stored, indices(&received)),
        (&snapshot_metadata(5, 1), (1..=9).collect())
    );
    assert_eq!(folders("received"), ["0000000000000001"]);
    for (name, expected) in [("swapped", vec![]), ("logged", vec![51])] {
        let (_dir, mut found) = open(&path(name)).unwrap();
        assert_eq!(
            (&found.stored, indices(&found)),
            (&snapshot_metadata(50, 3), expected),
            "{name}"
        );
        assert_eq!(found.log.snapshot_metadata(), &snapshot_metadata(50, 3), "{name}");
        assert_eq!(folders(name), ["0000000000000002"]);
        assert_eq!(found.snapshot.get(Table::Key, b"key").unwrap().unwrap(), vec![50; 10]);
        found.log_writer.append(&[entries(51, 52, 5)]).unwrap();
        drop((_dir, found));
        let (_dir, found) = open(&path(name)).unwrap();
        assert_eq!(indices(&found), [51, 52], "{name}: the log goes on behind the snapshot");
    }
}

#[test]
fn store_behind_the_start_of_the_log_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let (dir, mut member) = open(root.path()).unwrap();
    member.log_writer.append(&[entries(1, 9, 1)]).unwrap();
    let install = Persist { snapshot: Some(snapshot_metadata(20, 1)), ..entries(21, 25, 1) };
    member.log_writer.append(&[install]).unwrap();
    drop((dir, member));
    let fault = open(root.path()).err().unwrap();
    let expected = "the store holds everything up to entry 0, but the log begins after entry 20";
    assert!(fault.what.contains(expected), "{fault}");
    assert!(fault.what.contains("remove this member from the cluster"), "{fault}");
    assert!(fault.is_damage, "another store may take its place");
}

/// After a failed sync, the system's cache still shows data that are not on the disk. A start must
/// write such data again, because the next power failure would lose them.
#[test]
fn log_read_after_failed_sync_is_made_durable() {
    let root = tempfile::tempdir().unwrap();
    let disk = FaultyFs::mount(root.path()).unwrap_or_else(|why| ignore(why));
    let path = root.path().join("member");
    let (dir, mut member) = open(&path).unwrap();
    member.log_writer.append(&[entries(1, 3, 1)]).unwrap();
    disk.set_faults(Faults { fails_syncs: true, ..Faults::default() });
    let fault = member.log_writer.append(&[entries(4, 5, 1)]).unwrap_err();
    assert!(fault.what.contains("cannot sync"), "{fault}");
    drop((dir, member));
    disk.set_faults(Faults::default());
    let (dir, found) = open(&path).unwrap();
    assert_eq!(indices(&found), [1, 2, 3, 4, 5]);
    drop((dir, found));
    disk.cut(Loss::All, &mut Rng::new(1));
    let (_dir, found) = open(&path).unwrap();
    assert_eq!(indices(&found), [1, 2, 3, 4, 5]);
}

/// Also true for the store, whose journal is synced from time to time.
#[test]
fn store_read_after_failed_sync_is_made_durable() {
    let root = tempfile::tempdir().unwrap();
    let disk = FaultyFs::mount(root.path()).unwrap_or_else(|why| ignore(why));
    let path = root.path().join("member");
    let (dir, mut member) = open(&path).unwrap();
    member.log_writer.append(&[entries(1, 9, 1)]).unwrap();
    member.store.write(applied(5, 1)).unwrap();
    member.store.sync().unwrap();
    member.store.write(applied(6, 1)).unwrap();
    disk.set_faults(Faults { fails_syncs: true, ..Faults::default() });
    let fault = member.store.sync().unwrap_err();
    assert!(fault.what.contains("cannot sync"), "{fault}");
    drop((dir, member));
    disk.set_faults(Faults::default());
    let (dir, found) = open(&path).unwrap();
    let stored = found.stored.clone();
    assert!(stored.index >= LogIndex(5));
    drop((dir, found));
    disk.cut(Loss::All, &mut Rng::new(1));
    let (_dir, found) = open(&path).unwrap();
    assert_eq!(found.stored, stored, "the log may be cut for what was found");
}

/// Creates a store with some batches, and returns the folder of its files.
fn stored_batches(root: &Path) -> PathBuf {
    let (_dir, mut member) = open(root).unwrap();
    member.log_writer.append(&[entries(1, 9, 1)]).unwrap();
    for index in 1..=9 {
        member.store.write(applied(index, 1)).unwrap();
        member.store.sync().unwrap();
    }
    root.join("member/store/0000000000000001")
}

fn change(path: &Path, at: usize, byte: u8) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[at] = byte;
    std::fs::write(path, bytes).unwrap();
}

#[test]
fn incomplete_older_journal_is_refused_with_its_position() {
    let root = tempfile::tempdir().unwrap();
    let store = stored_batches(root.path());
    std::fs::write(store.join("1.jnl"), b"").unwrap();
    let journal = store.join("0.jnl");
    let whole = std::fs::read(&journal).unwrap();
    let end = whole.iter().rposition(|byte| *byte != 0).unwrap();
    for at in [40, end / 2, end] {
        change(&journal, at, whole[at] ^ 0x40);
        let fault = open(root.path()).err().unwrap();
        let place = format!("{} is damaged at offset", journal.display());
        assert!(fault.is_damage && fault.what.contains(&place), "{at}: {fault}");
        std::fs::write(&journal, &whole).unwrap();
    }
    let (_dir, found) = open(root.path()).unwrap();
    assert_eq!(found.stored, snapshot_metadata(9, 1));
}

#[test]
fn batch_with_exhausted_sequence_number_is_discarded() {
    let root = tempfile::tempdir().unwrap();
    let journal = stored_batches(root.path()).join("0.jnl");
    let whole = std::fs::read(&journal).unwrap();
    let ends = whole.windows(4).enumerate().filter(|(_, bytes)| bytes == b"FJL\x03");
    let ends: Vec<usize> = ends.map(|(at, _)| at + 4).collect();
    // A batch begins with a tag, and its number is in the bytes 5 to 12.
    let last = ends[ends.len() - 2];
    change(&journal, last + 12, 0x80);
    let (_dir, mut found) = open(root.path()).unwrap();
    found.store.write(applied(10, 1)).unwrap();
}

#[test]
fn journal_with_unknown_records_is_not_truncated() {
    let root = tempfile::tempdir().unwrap();
    let journal = stored_batches(root.path()).join("0.jnl");
    change(&journal, 0, 9);
    let before = std::fs::read(&journal).unwrap();
    let fault = open(root.path()).err().unwrap();
    assert!(fault.is_damage && fault.what.contains("the record kind 9"), "{fault}");
    assert_eq!(std::fs::read(&journal).unwrap(), before);
}

#[test]
fn outdated_file_list_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let store = stored_batches(root.path());
    let current = store.join("keyspaces/3/current");
    let whole = std::fs::read(&current).unwrap();
    for (at, byte) in whole.iter().enumerate().take(whole.len() - 1) {
        change(&current, at, byte ^ 1);
        let fault = open(root.path()).err().unwrap();
        assert!(fault.is_damage && fault.what.contains("keyspaces/3/"), "{at}: {fault}");
    }
    std::fs::write(&current, &whole).unwrap();
    open(root.path()).unwrap();
}

/// fjall merges in the background, and only reports that it accepts no more writes.
#[test]
fn damage_found_by_merge_is_reported_with_its_file() {
    // As the programs do: fjall gives the cause only to the logger.
    quorate_io_tokio::logging::capture_store_errors();
    let root = tempfile::tempdir().unwrap();
    let (_dir, mut member) = open(root.path()).unwrap();
    // Releases write out the store's size, so its files get merged. Its keyspace is the last one
    // that the store creates.
    let trees = root.path().join("member/store/0000000000000001/keyspaces");
    let trees = std::fs::read_dir(trees).unwrap().map(|tree| tree.unwrap().path());
    let number = |tree: &PathBuf| tree.file_name()?.to_str()?.parse::<u64>().ok();
    let tables = trees.max_by_key(number).unwrap().join("tables");
    let release = |member: &mut Recovered, index| {
        let written = member.store.write(applied(index, 1));
        written.and_then(|_| member.store.release())
    };
    release(&mut member, 1).unwrap();
    let table =
        wait_for_some("a file", || Some(std::fs::read_dir(&tables).ok()?.next()?.ok()?.path()));
    // The file has its name before its content.
    wait_for_some("its content", || table.metadata().ok().filter(|it| it.len() > 60));
    let whole = std::fs::read(&table).unwrap();
    // Written in place, because fjall has the file open.
    let file = std::fs::File::options().write(true).open(&table).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &[whole[60] ^ 0x40], 60).unwrap();
    let fault = wait_for_some("a merge", || release(&mut member, 2).err());
    let named = format!("{} is damaged", table.display());
    assert!(fault.is_damage && fault.what.contains(&named), "{fault}");
    assert!(fault.what.contains("Checksum") || fault.what.contains("Header"), "{fault}");
    assert_eq!(member.store.damage(), Some(fault));
}

/// The oldest segment may begin with metadata of a position long before its entries.
#[test]
fn segment_that_begins_with_old_metadata_opens() {
    let root = tempfile::tempdir().unwrap();
    let (dir, live) = open(root.path()).unwrap();
    drop(live);
    let settings = Settings { segment_bytes: 4096, ..Settings::default() };
    std::fs::remove_dir_all(dir.wal()).unwrap();
    wal::create(dir.wal(), ME, &settings).unwrap();
    let reopen = || recovery::open(&dir, Some(ME), &metadata_of, settings.clone()).unwrap();
    let mut member = reopen();
    member.log_writer.append(&[entries(1, 9, 1)]).unwrap();
    member.store.write(applied(5, 1)).unwrap();
    member.store.sync().unwrap();
    let is_segment = |path: &Path| path.extension().is_some_and(|extension| extension == "wal");
    let segments = || {
        let list = std::fs::read_dir(dir.wal()).unwrap();
        list.filter(|entry| is_segment(&entry.as_ref().unwrap().path())).count()
    };
    for _ in 0..1_000 {
        member.log_writer.cut(&snapshot_metadata(5, 1)).unwrap();
        if segments() > 1 {
            break;
        }
    }
    member.log_writer.append(&[entries(10, 14, 1)]).unwrap();
    member.store.write(applied(12, 1)).unwrap();
    member.store.sync().unwrap();
    member.log_writer.cut(&snapshot_metadata(12, 1)).unwrap();
    assert_eq!(segments(), 1);
    drop(member);
    assert_eq!(indices(&reopen()), [13, 14]);
}

/// If a process dies between renaming a file and syncing the name, the next start must sync it.
#[test]
fn start_syncs_unsynced_renames() {
    let root = tempfile::tempdir().unwrap();
    let disk = FaultyFs::mount(root.path()).unwrap_or_else(|why| ignore(why));
    let path = root.path().join("member");
    disk.set_faults(Faults { lies_about: Some(Synced::Folder), ..Faults::default() });
    let dir = DataDir::open(&path).unwrap();
    recovery::create(&dir, ME).unwrap();
    drop(dir);
    disk.set_faults(Faults::default());
    // From here on, new files are created only for an end and a start of the log.
    let (dir, found) = open(&path).unwrap();
    drop((dir, found));
    disk.set_faults(Faults { lies_about: Some(Synced::Folder), ..Faults::default() });
    let (dir, mut member) = open(&path).unwrap();
    member.log_writer.append(&[entries(1, 3, 1)]).unwrap();
    let snapshot = Persist { snapshot: Some(snapshot_metadata(0, 0)), ..entries(1, 3, 2) };
    member.log_writer.append(&[snapshot]).unwrap();
    drop((dir, member));
    disk.set_faults(Faults::default());
    let (dir, mut member) = open(&path).unwrap();
    member.log_writer.append(&[entries(4, 5, 2)]).unwrap();
    drop((dir, member));
    disk.cut(Loss::All, &mut Rng::new(1));
    let (_dir, found) = open(&path).unwrap();
    assert_eq!(indices(&found), [1, 2, 3, 4, 5]);
}

/// A crash can keep the end of a long batch and lose its middle, because unsynced data are written
/// in any order.
#[test]
fn batch_with_missing_middle_is_discarded() {
    let root = tempfile::tempdir().unwrap();
    let live = root.path().join("live");
    let (_dir, mut member) = open(&live).unwrap();
    member.log_writer.append(&[entries(1, 9, 1)]).unwrap();
    member.store.write(applied(5, 1)).unwrap();
    member.store.sync().unwrap();
    let mut long = applied(6, 1);
    // Incompressible data.
    let value: Vec<u8> = (0..20_000).map(|n| sample(0, 0, 0, n) as u8).collect();
    let row = Some(value.clone().into());
    // Records are not in the journal.
    long.writes.push(Write { table: Table::Lease, key: "long".into(), value: row });
    member.store.write(long).unwrap();
    member.store.write(applied(7, 1)).unwrap();
    // Read through the system's cache, and not yet synced.
    member.store.sync().unwrap();
    let journal = "member/store/0000000000000001/0.jnl";
    let whole = std::fs::read(live.join(journal)).unwrap();
    let start = whole.windows(64).position(|bytes| *bytes == value[..64]).unwrap();
    let damages: [(&str, usize); 2] = [("middle", start + 4096), ("head", start - 20)];
    for (name, at) in damages {
        let path = root.path().join(name);
        copy(&live, &path);
        let mut torn = whole.clone();
        torn[at..at + 512].fill(0);
        std::fs::write(path.join(journal), torn).unwrap();
        let (_dir, found) = open(&path).unwrap();
        assert_eq!(
            (&found.stored, indices(&found)),
            (&snapshot_metadata(5, 1), (1..=9).collect()),
            "{name}"
        );
        assert_eq!(found.snapshot.get(Table::Key, b"key").unwrap().unwrap(), vec![5; 10]);
    }
}

#[test]
fn lost_log_and_wrong_directory_are_refused() {
    let root = tempfile::tempdir().unwrap();
    let (dir, mut member) = open(root.path()).unwrap();
    member.store.write(applied(5, 1)).unwrap();
    member.store.sync().unwrap();
    drop(member);
    let other = MemberIdentity { member: MemberId(0xff), cluster: ClusterId(2) };
    let opened = recovery::open(&dir, Some(other), &metadata_of, Settings::default());
    let fault = opened.err().unwrap();
    assert!(
        fault.what.contains("belongs to member 1 of cluster 2, not to member ff of cluster 2"),
        "{fault}"
    );
    std::fs::remove_dir_all(dir.wal()).unwrap();
    let fault = recovery::create(&dir, ME).err().unwrap();
    assert!(fault.what.contains("holds a store, but there is no log"), "{fault}");
}

#[test]
fn initialisation_can_be_repeated_after_crash() {
    let root = tempfile::tempdir().unwrap();
    let member = root.path().join("member");
    std::fs::create_dir_all(member.join("wal.tmp")).unwrap();
    std::fs::write(member.join("wal.tmp/half"), b"x").unwrap();
    std::fs::create_dir_all(member.join("store/first.incoming")).unwrap();
    let (dir, found) = open(root.path()).unwrap();
    assert!(dir.is_initialised());
    assert_eq!(recovery::read_identity(&dir).unwrap(), ME);
    assert_eq!((found.stored.clone(), indices(&found)), (snapshot_metadata(0, 0), Vec::new()));
    assert!(!member.join("wal.tmp").exists());
}

#[test]
fn faults_are_injected_as_the_environment_says() {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("faults");
    let hang = faults::parse(Some(&format!("hang-file:{}", file.display()))).unwrap();
    hang.before_sync().unwrap();
    std::fs::write(&file, b"").unwrap();
    let hanging = {
        let hang = Arc::clone(&hang);
        std::thread::spawn(move || hang.before_sync())
    };
    let_pass(Duration::from_millis(100));
    assert!(!hanging.is_finished());
    let fail = faults::parse(Some(&format!("fail-file:{}", file.display()))).unwrap();
    assert_eq!(fail.before_sync().unwrap_err().raw_os_error(), Some(5));
    std::fs::remove_file(&file).unwrap();
    hanging.join().unwrap().unwrap();
    fail.before_sync().unwrap();
    let slow = faults::parse(Some("slow:30")).unwrap();
    let start = Stopwatch::start();
    slow.before_sync().unwrap();
    start.assert_at_least(Duration::from_millis(30), "a slow sync");
    faults::parse(None).unwrap().before_sync().unwrap();
    for wrong in ["slow:fast", "hang", "burn:x"] {
        assert!(faults::parse(Some(wrong)).unwrap_err().contains(wrong));
    }
}
