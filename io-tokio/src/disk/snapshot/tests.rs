//! Tests: snapshots are sent, received, installed, and cut off at every point.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::ids::{LogIndex, Term};
use quorate_core::output::Batch;
use quorate_core::storage::{SnapshotMetadata, StateRead, Table, Write};
use quorate_proto::peer::snapshot_chunk::Chunk;
use quorate_proto::peer::{SnapshotChunk, SnapshotHeader};
use quorate_proto::raftpb;

use super::*;
use crate::disk::store::Store;
use crate::disk::{StateWrite, memory_dir};

fn snapshot_metadata(index: u64, term: u64) -> SnapshotMetadata {
    SnapshotMetadata { index: LogIndex(index), term: Term(term), ..Default::default() }
}

fn header(snapshot_metadata: &SnapshotMetadata) -> SnapshotHeader {
    let metadata = raftpb::SnapshotMetadata {
        index: snapshot_metadata.index.get(),
        term: snapshot_metadata.term.get(),
        conf_state: None,
    };
    let snapshot = raftpb::Snapshot { metadata: Some(metadata), ..Default::default() };
    let announce = raftpb::Message { snapshot: Some(snapshot), ..Default::default() };
    SnapshotHeader {
        announce: Some(announce),
        cluster_id: 1,
        from: 2,
        to: 3,
        ..SnapshotHeader::default()
    }
}

fn put(table: Table, key: &[u8], value: Vec<u8>) -> Write {
    Write { table, key: Bytes::copy_from_slice(key), value: Some(value.into()) }
}

/// Writes 30 records of 100 KB each and a row in `meta`.
fn full_store(root: &std::path::Path) -> Store {
    let mut store = Store::open(root).unwrap();
    let mut writes: Vec<_> =
        (0..30_u8).map(|i| put(Table::Key, &[i, i], vec![i; 100_000])).collect();
    writes.push(put(Table::Meta, b"applied", vec![1]));
    store.write(Batch { index: LogIndex(9), writes, ..Batch::default() }).unwrap();
    store
}

fn chunks(store: &Store, snapshot_metadata: &SnapshotMetadata) -> Vec<SnapshotChunk> {
    SnapshotChunks::new(header(snapshot_metadata), store.snapshot()).map(Result::unwrap).collect()
}

fn content(snapshot: &dyn StateRead) -> Vec<(Table, Vec<u8>, Bytes)> {
    let mut rows = Vec::new();
    for table in Table::ALL {
        let visit = &mut |key: &[u8], value: &Bytes| {
            rows.push((table, key.to_vec(), value.clone()));
            std::ops::ControlFlow::Continue(())
        };
        snapshot.scan(table, b"", b"", visit).unwrap();
    }
    rows
}

fn incoming_folders(store: &std::path::Path) -> usize {
    let paths = std::fs::read_dir(store).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_dir() && path.extension().is_some()).count()
}

#[test]
fn chunks_are_bounded_and_a_row_is_never_split() {
    let root = memory_dir();
    let store = full_store(root.path());
    let chunks = chunks(&store, &snapshot_metadata(9, 2));
    let rows = |chunk: &SnapshotChunk| match &chunk.chunk {
        Some(Chunk::Rows(rows)) => (rows.table, rows.rows.len()),
        Some(Chunk::Header(_)) => (100, 0),
        Some(Chunk::End(end)) => (200, end.rows as usize),
        None => unreachable!(),
    };
    let seen: Vec<_> = chunks.iter().map(rows).collect();
    assert_eq!(seen, [(100, 0), (5, 10), (5, 10), (5, 10), (9, 1), (200, 31)]);
}

#[test]
fn an_installed_snapshot_replaces_everything_and_old_snapshots_stay_readable() {
    let sender_root = memory_dir();
    let root = memory_dir();
    let sender = full_store(sender_root.path());
    let mut store = Store::open(root.path()).unwrap();
    let old = vec![put(Table::Lease, b"old", vec![7])];
    store.write(Batch { writes: old, ..Batch::default() }).unwrap();
    let old_snapshot = store.snapshot();

    let announce =
        store.incoming().receive(chunks(&sender, &snapshot_metadata(9, 2)).into_iter()).unwrap();
    assert_eq!(announce.snapshot.unwrap().metadata.unwrap().index, 9);
    assert_eq!(content(&*store.snapshot()).len(), 1, "nothing changes before it is installed");
    let snapshot = store.install(&snapshot_metadata(9, 2)).unwrap();
    assert_eq!(content(&*snapshot), content(&*sender.snapshot()));
    assert_eq!(store.size().in_use, sender.size().in_use);
    assert_eq!(old_snapshot.get(Table::Lease, b"old").unwrap().unwrap(), vec![7]);

    let late = vec![put(Table::Lease, b"late", vec![7])];
    assert!(!store.write(Batch { writes: late.clone(), ..Batch::default() }).unwrap());
    assert!(store.write(Batch { epoch: 1, writes: late, ..Batch::default() }).unwrap());
    assert!(root.path().join("0000000000000001").exists());
    drop(old_snapshot);
    assert!(!root.path().join("0000000000000001").exists(), "nobody reads it any more");
    store.sync().unwrap();
    drop((store, snapshot));
    let store = Store::open(root.path()).unwrap();
    assert_eq!(content(&*store.snapshot()).len(), 32);
    assert_eq!(store.size().in_use, sender.size().in_use + 29);
}

#[test]
fn a_snapshot_cut_off_or_changed_anywhere_is_not_taken() {
    let sender_root = memory_dir();
    let root = memory_dir();
    let whole = chunks(&full_store(sender_root.path()), &snapshot_metadata(9, 2));
    let mut store = Store::open(root.path()).unwrap();
    let incoming = store.incoming();
    for cut in 1..whole.len() {
        let outcome = incoming.receive(whole[..cut].iter().cloned());
        assert_eq!(outcome.unwrap_err(), SnapshotError::CutOff);
    }
    let mut changes: Vec<Vec<SnapshotChunk>> = vec![whole[1..].to_vec()];
    changes.push([&whole[..1], &whole[2..]].concat());
    changes.push([&whole[..2], &whole[1..]].concat());
    let mut swapped = whole.clone();
    swapped.swap(1, 4);
    changes.push(swapped);
    let mut rotten = whole.clone();
    if let Some(Chunk::Rows(rows)) = &mut rotten[2].chunk {
        rows.rows[3].value = vec![0; 100_000].into();
    }
    changes.push(rotten);
    let mut unknown = whole.clone();
    if let Some(Chunk::Rows(rows)) = &mut unknown[4].chunk {
        rows.table = Table::ALL.len() as u32;
    }
    changes.push(unknown);
    for change in changes {
        let outcome = incoming.receive(change.into_iter());
        assert!(matches!(outcome, Err(SnapshotError::Malformed(_))), "{outcome:?}");
    }
    assert_eq!(incoming_folders(root.path()), 0, "nothing is left behind");
    let fault = store.install(&snapshot_metadata(9, 2)).err().unwrap();
    assert!(fault.what.contains("is missing"), "{fault}");
}

#[test]
fn one_snapshot_is_received_at_a_time_and_the_newest_are_kept() {
    let sender_root = memory_dir();
    let root = memory_dir();
    let sender = full_store(sender_root.path());
    let mut store = Store::open(root.path()).unwrap();
    let incoming = store.incoming();
    let nested = Arc::clone(&incoming);
    let inner = chunks(&sender, &snapshot_metadata(5, 1));
    let whole = chunks(&sender, &snapshot_metadata(6, 1)).into_iter().inspect(|_| {
        assert_eq!(nested.receive(inner.clone().into_iter()).unwrap_err(), SnapshotError::Busy);
    });
    incoming.receive(whole).unwrap();
    incoming.receive(chunks(&sender, &snapshot_metadata(7, 1)).into_iter()).unwrap();
    incoming.receive(chunks(&sender, &snapshot_metadata(8, 1)).into_iter()).unwrap();
    incoming.receive(chunks(&sender, &snapshot_metadata(8, 1)).into_iter()).unwrap();
    let incoming_folders = || incoming_folders(root.path());
    assert_eq!(incoming_folders(), 2, "6 made room");
    store.install(&snapshot_metadata(7, 1)).unwrap();
    store.install(&snapshot_metadata(8, 1)).unwrap();
    assert_eq!(incoming_folders(), 0);
}
