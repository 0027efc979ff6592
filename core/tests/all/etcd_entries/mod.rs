//! Logs that real etcd members wrote: applied here, they give the same state as there.
//!
//! ```text
//! 1.txt   # hash 2740649012 compacted 23 revision 59    HashKV of all members of etcd
//!         1 1 1 0800...                                 type, term, index and data of an entry
//! ```
//!
//! `io-tokio/program/tests/acceptance/etcd_log_replay/mod.rs` compares all rows, after new random
//! load.

use std::time::Duration;

use quorate_core::check_known;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::in_memory::Cluster;
use quorate_core::storage::{Entry, EntryKind, HardState, Table};

/// It is none of the recorded members, so it only applies their entries.
const FOLLOWER: MemberId = MemberId(2);

fn entry(line: &str) -> Entry {
    let words: Vec<&str> = line.split(' ').collect();
    let [kind, term, index] = [0, 1, 2].map(|at| words[at].parse::<u64>().unwrap());
    let hex = words[3].as_bytes().chunks(2).map(|pair| std::str::from_utf8(pair).unwrap());
    let data: Vec<u8> = hex.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect();
    let kind = if kind == 0 { EntryKind::Normal } else { EntryKind::ConfChange };
    Entry { term: Term(term), index: LogIndex(index), kind, data: data.into() }
}

/// Appends committed entries to the follower's log. It applies them, and finishes compactions.
fn append(cluster: &mut Cluster, entries: impl IntoIterator<Item = Entry>) {
    let log = &mut cluster.crash(FOLLOWER).log;
    log.entries.extend(entries);
    let last = log.entries.last().unwrap();
    log.hard_state = HardState { term: last.term, vote: 0, commit: last.index };
    cluster.restart(FOLLOWER).unwrap();
    cluster.advance(Duration::from_secs(2));
}

fn replay(text: &str) -> Cluster {
    let mut cluster = Cluster::new(0, |_| ());
    cluster.start(FOLLOWER, |config| {
        config.etcd_members = vec![MemberId(1)];
        config.log_is_from_etcd = true;
    });
    for entry in text.lines().map(entry) {
        assert_eq!(check_known(&entry), Ok(()), "{}", entry.index);
    }
    append(&mut cluster, text.lines().map(entry));
    assert_eq!(cluster.member(FOLLOWER).outbox.fault, None);
    cluster
}

#[test]
fn entries_of_etcd_give_the_same_history() {
    for text in [include_str!("1.txt"), include_str!("2.txt"), include_str!("11.txt")] {
        let (expected, entries) = text.split_once('\n').unwrap();
        let hash = replay(entries).member(FOLLOWER).view().kv().hash(0).unwrap();
        let compacted = hash.compact_revision;
        let revision = hash.hash_revision;
        let found = format!("# hash {} compacted {compacted} revision {revision}", hash.hash);
        assert_eq!(found, expected);
    }
}

/// etcd 3.5 announces members and the version by its old API, and 3.6 by entries as now.
#[test]
fn members_of_older_releases_are_known_by_their_announcements() {
    let told = |text: &str| {
        let rows = replay(text).crash(FOLLOWER).store.0.clone().into_iter();
        let lines =
            rows.filter(|((table, _), _)| *table != Table::Meta).map(|((table, key), it)| {
                format!("{} {} {}", table.name(), key.escape_ascii(), it.escape_ascii())
            });
        let is_old = |line: &String| line.starts_with("cluster ") || line.contains("clientURLs");
        lines.filter(is_old).collect::<Vec<_>>()
    };
    let mut newer = told(include_str!("etcd-3.6.txt"));
    assert_eq!(newer[0], "cluster clusterVersion 3.6.0");
    assert_eq!(newer.len(), 4);
    newer[0] = "cluster clusterVersion 3.5.0".into();
    assert_eq!(told(include_str!("etcd-3.5.txt")), newer);
}

#[test]
fn an_entry_that_only_etcd_understands_halts_the_member_before_it() {
    let mut cluster = replay(include_str!("etcd-3.6.txt"));
    let last = cluster.member(FOLLOWER).disk.log.entries.last().unwrap().clone();
    let before = cluster.member(FOLLOWER).disk.store.clone();
    // A request of a kind that no release knows yet: field 1999.
    let data = vec![0xfa, 0x7c, 0x00];
    let index = last.index.next();
    let kind = EntryKind::Normal;
    append(&mut cluster, [Entry { index, kind, data: data.into(), ..last }]);
    let follower = cluster.member(FOLLOWER);
    let why = &follower.outbox.fault.as_ref().unwrap().what;
    let expected = format!("entry {index} is a request of a kind that is not served here");
    assert!(why.starts_with(&expected), "{why}");
    assert_eq!(follower.disk.store.0, before.0);
}
