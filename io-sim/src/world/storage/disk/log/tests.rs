use std::collections::BTreeSet;

use quorate_core::ids::Term;

use super::*;
use crate::world::rng::Purpose;

fn entry(index: u64, term: u64) -> Entry {
    Entry { index: LogIndex(index), term: Term(term), ..Entry::default() }
}

fn batch(number: u64, entries: &[(u64, u64)]) -> Persist {
    let entries: Vec<_> = entries.iter().map(|&(index, term)| entry(index, term)).collect();
    let term = entries.last().map_or(Term(0), |last| last.term);
    let hard_state = Some(HardState { term, ..HardState::default() });
    Persist { number, hard_state, entries, snapshot: None }
}

fn snapshot_metadata(index: u64, term: u64) -> SnapshotMetadata {
    SnapshotMetadata { index: LogIndex(index), term: Term(term), ..SnapshotMetadata::default() }
}

fn found(log: &mut Log) -> (u64, Vec<(u64, u64)>) {
    let contents = log.load(&snapshot_metadata(0, 0)).unwrap();
    let entries = contents.entries.iter().map(|e| (e.index.0, e.term.0)).collect();
    (contents.hard_state.term.0, entries)
}

#[test]
fn crash_keeps_synced_records_and_a_prefix_of_the_rest() {
    let mut seen = BTreeSet::new();
    for seed in 0..200 {
        let mut log = Log::default();
        log.write(batch(1, &[(1, 1)]), None);
        assert!(log.begin());
        log.write(batch(2, &[(2, 2), (3, 2)]), None);
        assert!(!log.begin());
        assert_eq!(log.complete().unwrap().number, 1);
        log.crash(&mut Rng::new(seed, Purpose::Disk, 0));
        seen.insert(found(&mut log));
    }
    let all = [
        (1, vec![(1, 1)]),
        (1, vec![(1, 1), (2, 2)]),
        (1, vec![(1, 1), (2, 2), (3, 2)]),
        (2, vec![(1, 1), (2, 2), (3, 2)]),
    ];
    assert_eq!(seen, BTreeSet::from(all));
}

#[test]
fn an_entry_replaces_its_index_and_all_after() {
    let mut log = Log::default();
    log.write(batch(1, &[(1, 1), (2, 1), (3, 1)]), None);
    log.write(batch(2, &[(2, 2)]), None);
    log.begin();
    assert_eq!(log.complete().unwrap().number, 2);
    assert_eq!(found(&mut log), (2, vec![(1, 1), (2, 2)]));
}

#[test]
fn a_cut_log_begins_at_its_metadata_and_refuses_an_older_store() {
    let mut log = Log::default();
    log.write(batch(1, &[(1, 1), (2, 1), (3, 1)]), None);
    log.cut(snapshot_metadata(2, 1));
    log.begin();
    log.complete();
    let contents = log.load(&snapshot_metadata(3, 1)).unwrap();
    assert_eq!((contents.metadata, contents.entries), (snapshot_metadata(2, 1), vec![entry(3, 1)]));
    assert!(log.load(&snapshot_metadata(1, 1)).is_err());
}

#[test]
fn a_log_that_ends_before_the_store_or_contradicts_it_starts_over_there() {
    for stored in [snapshot_metadata(4, 1), snapshot_metadata(2, 2)] {
        let mut log = Log::default();
        log.write(batch(1, &[(1, 1), (2, 1), (3, 1)]), None);
        log.begin();
        log.complete();
        let contents = log.load(&stored).unwrap();
        assert_eq!((contents.metadata, contents.entries), (stored.clone(), Vec::new()));
        let next = stored.index.0 + 1;
        log.write(batch(2, &[(next, 3)]), None);
        log.begin();
        log.complete();
        let contents = log.load(&stored).unwrap();
        let entries: Vec<_> = contents.entries.iter().map(|entry| entry.index.0).collect();
        assert_eq!((contents.metadata, entries), (stored, vec![next]));
    }
}

#[test]
fn a_snapshot_is_in_place_before_the_log_says_so() {
    let mut seen = BTreeSet::new();
    for seed in 0..100 {
        let mut log = Log::default();
        log.write(batch(1, &[(1, 1)]), None);
        log.begin();
        log.complete();
        log.write(
            Persist { snapshot: Some(snapshot_metadata(9, 2)), ..batch(2, &[]) },
            Some(Content::default()),
        );
        let installed = log.crash(&mut Rng::new(seed, Purpose::Disk, 0)).is_some();
        let restarted = log.durable.begin() == LogIndex(9);
        seen.insert((installed, restarted));
    }
    assert_eq!(seen, BTreeSet::from([(false, false), (true, false), (true, true)]));
}
