//! Logs that real etcd members wrote: applied here, they give the same state as there.
//!
//! ```text
//! 1.txt   # hash 2740649012 compacted 23 revision 59    HashKV of all members of etcd
//!         1 1 1 0800...                                 type, term, index and data of an entry
//! ```
//!
//! `io-tokio/program/tests/acceptance/etcd_log_replay.rs` compares all rows, after new random load.
#![allow(missing_docs, clippy::unwrap_used)]

mod follower;

use follower::{Follower, listing};
use quorate_core::check_known;
use quorate_core::ids::{LogIndex, Term};
use quorate_core::storage::{Entry, EntryKind};

fn entry(line: &str) -> Entry {
    let words: Vec<&str> = line.split(' ').collect();
    let [kind, term, index] = [0, 1, 2].map(|at| words[at].parse::<u64>().unwrap());
    let hex = words[3].as_bytes().chunks(2).map(|pair| std::str::from_utf8(pair).unwrap());
    let data: Vec<u8> = hex.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect();
    let kind = if kind == 0 { EntryKind::Normal } else { EntryKind::ConfChange };
    Entry { term: Term(term), index: LogIndex(index), kind, data: data.into() }
}

fn replay(entries: &str) -> Follower {
    let mut follower = Follower::new();
    for entry in entries.lines().map(entry) {
        assert_eq!(check_known(&entry), Ok(()), "{}", entry.index);
        follower.apply(entry).unwrap();
    }
    follower.wait();
    follower
}

#[test]
fn entries_of_etcd_give_the_same_history() {
    for text in [include_str!("1.txt"), include_str!("2.txt"), include_str!("11.txt")] {
        let (expected, entries) = text.split_once('\n').unwrap();
        let follower = replay(entries);
        let hash = follower.view().kv.hash(0).unwrap();
        let (compacted, revision) = (hash.compact_revision, hash.hash_revision);
        let found = format!("# hash {} compacted {compacted} revision {revision}", hash.hash);
        assert_eq!(found, expected);
    }
}

/// etcd 3.5 announces members and the version by its old API, and 3.6 by entries as now.
#[test]
fn members_of_older_releases_are_known_by_their_announcements() {
    let told = |text: &str| {
        let follower = replay(text);
        let told = listing(&follower.rows);
        let is_old = |line: &&str| line.starts_with("cluster ") || line.contains("clientURLs");
        told.lines().filter(is_old).map(str::to_owned).collect::<Vec<_>>()
    };
    let mut newer = told(include_str!("etcd-3.6.txt"));
    assert_eq!(newer[0], "cluster clusterVersion 3.6.0");
    assert_eq!(newer.len(), 4);
    newer[0] = "cluster clusterVersion 3.5.0".into();
    assert_eq!(told(include_str!("etcd-3.5.txt")), newer);
}

#[test]
fn an_entry_that_only_etcd_understands_halts_the_member_before_it() {
    let mut follower = Follower::new();
    let first = Entry { index: LogIndex(1), term: Term(1), ..Entry::default() };
    follower.apply(first).unwrap();
    let before = follower.rows.clone();
    // A request of a kind that no release knows yet: field 1999.
    let data = vec![0xfa, 0x7c, 0x00];
    let entry = Entry { index: LogIndex(2), term: Term(1), data: data.into(), ..Entry::default() };
    let why = follower.apply(entry).unwrap_err();
    assert!(why.starts_with("entry 2 is a request of a kind that is not served here"), "{why}");
    assert_eq!(follower.rows.0, before.0);
}
