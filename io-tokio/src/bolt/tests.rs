use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::schema::OWN_META;
use quorate_core::storage::{self, StateRead, Table, Write};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use sha2::{Digest as _, Sha256};

use super::*;

type Rows = Vec<(Table, Bytes, Bytes)>;

fn snapshot(rows: &Rows) -> Arc<dyn StateRead> {
    let write =
        |(table, key, value): (Table, Bytes, Bytes)| Write { table, key, value: Some(value) };
    let mut snapshot = storage::Rows::default();
    snapshot.write(&rows.iter().cloned().map(write).collect::<Vec<_>>());
    Arc::new(snapshot)
}

fn rows_of(snapshot: &dyn StateRead) -> Rows {
    let mut rows = Vec::new();
    for table in Table::OF_ETCD {
        let scanned = snapshot.scan(table, &[], &[], &mut |key, value| {
            rows.push((table, Bytes::copy_from_slice(key), value.clone()));
            ControlFlow::Continue(())
        });
        scanned.unwrap();
    }
    rows
}

/// A database with its checksum, as in a snapshot.
fn written(rows: &Rows) -> Vec<u8> {
    let writing = BoltSnapshot::measure(&snapshot(rows)).unwrap();
    let bytes = writing.bytes();
    let mut file = Vec::new();
    for piece in writing {
        let piece = piece.unwrap();
        assert!(piece.len() <= PIECE_BYTES);
        file.extend_from_slice(&piece);
    }
    assert_eq!(file.len() as u64, bytes);
    let hash = Sha256::digest(&file);
    file.extend_from_slice(&hash);
    file
}

fn open(path: &Path) -> Result<BoltFile, StorageFault> {
    BoltFile::open(path, Duration::from_millis(1))
}

/// Rows of all sizes, a few longer than a page.
fn some_rows(seed: u64, records: usize) -> Rows {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut rows = Rows::new();
    for main in 0..records {
        let key = [&(main as u64).to_be_bytes()[..], b"_", &[0; 8]].concat();
        let bytes = if rng.random_ratio(1, 50) { 20_000 } else { 300 };
        let value: Vec<u8> = (0..rng.random_range(0..bytes)).map(|_| rng.random()).collect();
        rows.push((Table::Key, key.into(), value.into()));
    }
    for user in 0..rng.random_range(0..40) {
        let name = format!("{user:03}").repeat(rng.random_range(1..2_000));
        rows.push((Table::AuthUsers, name.into(), Bytes::from_static(b"user")));
    }
    for short in [&b"a"[..], b"b", b"c"] {
        rows.push((Table::Lease, Bytes::from_static(short), Bytes::new()));
    }
    rows.push((Table::Meta, Bytes::from_static(b"storageVersion"), Bytes::from_static(b"3.6.0")));
    rows.sort();
    rows
}

#[test]
fn bolt_file_round_trips() {
    let folder = crate::disk::memory_dir();
    for (seed, records) in [0, 1, 2, 30, 400, 3_000, 20_000].into_iter().enumerate() {
        let path = folder.path().join("db");
        let rows = some_rows(seed as u64, records);
        let snapshot = snapshot(&rows);
        std::fs::write(&path, written(&rows)).unwrap();
        let file = open(&path).unwrap();
        assert!(file.has_hash());
        file.verify_hash().unwrap();
        assert_eq!(rows_of(&file), rows);
        let names: Vec<&Bytes> = file.bucket_names().collect();
        assert_eq!(names, Table::OF_ETCD.map(Table::name));
        for (table, key, value) in rows.iter().step_by(7) {
            assert_eq!(file.get(*table, key).unwrap().as_ref(), Some(value));
            let before = &key[..key.len() - 1];
            assert_eq!(file.get(*table, before).unwrap(), snapshot.get(*table, before).unwrap());
        }
        for (from, until) in [(3, 9), (0, 1), (records / 2, records / 2 + 40)] {
            let key = |main: usize| (main as u64).to_be_bytes();
            let count = |snapshot: &dyn StateRead| {
                let mut count = 0;
                let scanned = snapshot.scan(Table::Key, &key(from), &key(until), &mut |_, _| {
                    count += 1;
                    ControlFlow::Continue(())
                });
                scanned.unwrap();
                count
            };
            assert_eq!(count(&file), count(&*snapshot));
        }
    }
}

/// Checks the invariants of `tree.rs` below a page; returns its first key, its height and its rows.
fn check_shape(file: &[u8], id: u64) -> (Vec<u8>, usize, usize) {
    let rest = &file[id as usize * format::PAGE_BYTES..];
    let pages = 1 + format::PageHeader::parse(rest).unwrap().overflow as usize;
    let bytes = Bytes::copy_from_slice(&rest[..pages * format::PAGE_BYTES]);
    let page = format::Page::parse(id, bytes).unwrap();
    if page.kind == format::PageKind::Leaf {
        return (page.key(0).to_vec(), 1, page.len());
    }
    assert!(page.len() >= 2, "branch {id} has one child");
    let children: Vec<_> = (0..page.len()).map(|at| check_shape(file, page.child(at))).collect();
    for (at, (key, height, _)) in children.iter().enumerate() {
        assert_eq!((&key[..], *height), (page.key(at), children[0].1));
    }
    (page.key(0).to_vec(), children[0].1 + 1, children.iter().map(|child| child.2).sum())
}

#[test]
fn trees_of_every_size_have_the_shape_that_bbolt_needs() {
    // Branches for 123, 4, 2 and not even one of these keys; each row fills a leaf.
    for (key_bytes, rows_max) in [(17, 250), (1_000, 90), (2_000, 40), (5_000, 40)] {
        for rows in 1..=rows_max {
            let mut pages = tree::Pages { next: 0, out: bytes::BytesMut::new() };
            let mut tree = tree::Tree::default();
            for row in 0..rows {
                tree.push(0, format!("{row:0key_bytes$}").as_bytes(), &[0; 2_100], &mut pages);
            }
            let root = tree.finish_pages(&mut pages);
            assert_eq!(check_shape(&pages.out, root).2, rows, "keys of {key_bytes} bytes");
        }
    }
}

#[test]
fn export_omits_quorate_rows_and_has_a_storage_version() {
    let folder = crate::disk::memory_dir();
    let path = folder.path().join("db");
    let own = OWN_META
        .map(|name| (Table::Meta, Bytes::from_static(name.as_bytes()), Bytes::from_static(b"x")));
    std::fs::write(&path, written(&own.to_vec())).unwrap();
    let version = (Table::Meta, "storageVersion".into(), Bytes::from_static(b"3.7.0"));
    assert_eq!(rows_of(&open(&path).unwrap()), [version]);
}

#[test]
fn storage_version_follows_a_decided_cluster_version() {
    for (stored, cluster, expected) in [
        (Some("3.7.0"), "3.6.0", "3.6.0"),
        (Some("3.6.0"), "3.7.0", "3.7.0"),
        (Some("3.6.0"), "3.0.0", "3.6.0"),
        (None, "3.0.0", "3.7.0"),
    ] {
        let mut rows: Rows = vec![(Table::Cluster, "clusterVersion".into(), cluster.into())];
        rows.extend(stored.map(|it| (Table::Meta, "storageVersion".into(), it.into())));
        assert_eq!(BoltSnapshot::measure(&snapshot(&rows)).unwrap().version().unwrap(), expected);
    }
}

#[test]
fn a_snapshot_that_was_changed_or_cut_anywhere_is_refused() {
    let folder = crate::disk::memory_dir();
    let path = folder.path().join("db");
    let file = written(&some_rows(1, 60));
    let refused = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        let checked = open(&path).and_then(|file| match file.has_hash() {
            true => file.verify_hash(),
            false => Err(StorageFault::new("no checksum")),
        });
        checked.unwrap_err().what
    };
    let mut rng = StdRng::seed_from_u64(2);
    for _ in 0..400 {
        let mut changed = file.clone();
        // Most damage is done to the structure, at the beginning of pages.
        let page = rng.random_range(0..file.len() / 4_096) * 4_096;
        let reach = if rng.random() { 64 } else { 4_096 };
        let at = page + rng.random_range(0..reach);
        changed[at.min(file.len() - 1)] ^= 1 << rng.random_range(0..8);
        refused(&changed);
        refused(&file[..rng.random_range(0..file.len())]);
    }
    for at in (0..file.len()).rev().take(HASH_BYTES) {
        let mut changed = file.clone();
        changed[at] ^= 1;
        assert!(refused(&changed).starts_with("expected sha256"));
        refused(&file[..at]);
    }
    refused(&[]);
}

/// Without a checksum, damage may go unnoticed, but it never causes a panic or an endless loop.
#[test]
fn a_damaged_database_never_panics() {
    let folder = crate::disk::memory_dir();
    let path = folder.path().join("db");
    let file = written(&some_rows(3, 200));
    let database = &file[..file.len() - HASH_BYTES];
    let mut rng = StdRng::seed_from_u64(4);
    let mut opened = 0;
    for _ in 0..2_000 {
        let mut changed = database.to_vec();
        for _ in 0..rng.random_range(1..4) {
            let page = rng.random_range(0..database.len() / 4_096) * 4_096;
            let at = page + rng.random_range(0..96);
            changed[at] = if rng.random() { rng.random() } else { 0xff };
        }
        std::fs::write(&path, &changed).unwrap();
        if let Ok(file) = open(&path) {
            rows_of(&file);
            opened += 1;
        }
    }
    assert!(opened > 0, "changes of values and of unused bytes should go through");
}

#[test]
fn cyclic_tree_is_refused() {
    let folder = crate::disk::memory_dir();
    let path = folder.path().join("db");
    let mut file = written(&some_rows(5, 3_000));
    let branch = (2..file.len() / 4_096).find(|page| file[page * 4_096 + 8] == 1).unwrap();
    let first_child = branch * 4_096 + 24;
    file[first_child..first_child + 8].copy_from_slice(&(branch as u64).to_le_bytes());
    std::fs::write(&path, &file).unwrap();
    let refusal = open(&path).err().unwrap().what;
    assert!(refusal.contains("the page is referenced twice"), "{refusal}");
}

/// Rows that are generated, not stored.
struct Endless(u64);

impl StateRead for Endless {
    fn get(&self, _: Table, _: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        Ok(None)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        _: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        let first = from.first_chunk().map_or(0, |from| u64::from_be_bytes(*from));
        let value = Bytes::from_static(&[7; 1_000]);
        let mut rows = if table == Table::Key { first..self.0 } else { 0..0 };
        let _ = rows.try_for_each(|main| visit(&main.to_be_bytes(), &value));
        Ok(())
    }
}

#[test]
fn memory_does_not_grow_with_what_is_written() {
    let rows: Arc<dyn StateRead> = Arc::new(Endless(100_000));
    let mut writing = BoltSnapshot::measure(&rows).unwrap();
    let bytes = writing.bytes();
    let mut written = 0;
    let mut held = 0;
    while let Some(piece) = writing.next() {
        written += piece.unwrap().len() as u64;
        held = held.max(writing.bytes_held());
    }
    assert_eq!(written, bytes);
    assert!(bytes > 100_000_000 && held < 1 << 20, "{held} of {bytes}");
}

#[test]
fn a_row_etcd_could_not_hold_is_a_fault() {
    for key_bytes in [0, 32_769] {
        let rows = vec![(Table::AuthUsers, Bytes::from(vec![b'x'; key_bytes]), Bytes::new())];
        let fault = BoltSnapshot::measure(&snapshot(&rows)).err().unwrap().what;
        assert!(fault.contains("does not fit into etcd's format"), "{fault}");
    }
}

#[test]
fn a_file_that_is_written_to_is_not_opened() {
    let folder = crate::disk::memory_dir();
    let path = folder.path().join("db");
    std::fs::write(&path, written(&some_rows(6, 1))).unwrap();
    let writer = std::fs::File::open(&path).unwrap();
    writer.lock().unwrap();
    assert!(open(&path).err().unwrap().what.contains("in use by another process"));
    writer.unlock().unwrap();
    open(&path).unwrap();
}
