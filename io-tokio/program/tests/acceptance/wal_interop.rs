//! etcd's own code reads Quorate's logs: a made-up one, and that of a used member. Needs `go`.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_core::ids::{ClusterId, LogIndex, MemberId, Term};
use quorate_core::output::Persist;
use quorate_core::storage::{Entry, EntryKind, HardState, LogRead as _, SnapshotMetadata};
use quorate_io_tokio::disk::wal::{self, Settings};
use quorate_io_tokio::disk::{LogWrite as _, MemberIdentity};
use quorate_proto::raftpb::ConfState;

use crate::support::Cluster;
use crate::support::builds::wal_reader;
use crate::support::load::Load;
use crate::support::offline::outcome;
use crate::support::wal::write_until_cut;

/// The log as etcd's code reads it, from the marker with this index and term, or from the newest.
fn read_with_etcd(folder: &Path, marker: &[u64]) -> Vec<String> {
    let mut reader = Command::new(wal_reader());
    reader.arg(folder).args(marker.iter().map(u64::to_string));
    outcome(&mut reader).expect("etcd reads the log").lines().map(str::to_owned).collect()
}

fn snapshot_metadata(index: u64, term: u64) -> SnapshotMetadata {
    let conf_state = ConfState { voters: vec![1, 2], ..Default::default() };
    SnapshotMetadata { index: LogIndex(index), term: Term(term), conf_state }
}

fn line(entry: &Entry) -> String {
    let data: String = entry.data.iter().map(|byte| format!("{byte:02x}")).collect();
    let kind = u8::from(entry.kind == EntryKind::ConfChange);
    format!("entry {} {} {kind} {data}", entry.index, entry.term)
}

/// The log as Quorate reads it, from the same marker on.
fn read_ourselves(folder: &Path, first: &str) -> Vec<String> {
    let mut words = first.split_whitespace().skip(1).map(|word| word.parse().unwrap_or(0));
    let index = words.next().unwrap_or(0);
    let term = words.next().unwrap_or(0);
    assert!(index > 0, "a log that was cut has a marker: {first}");
    let snapshot_metadata = snapshot_metadata(index, term);
    let (identity, log, _) = wal::read(folder, &snapshot_metadata).expect("a log of ours");
    let contents = log.load(&snapshot_metadata).expect("its content");
    assert!(contents.entries.len() > 10, "the load left entries behind");
    let member = identity.member.get();
    let after = contents.entries.iter().filter(|entry| entry.index > snapshot_metadata.index);
    let metadata = quorate_proto::etcdserverpb::Metadata {
        node_id: member,
        cluster_id: identity.cluster.get(),
    };
    let metadata = prost::Message::encode_to_vec(&metadata);
    let hex: String = metadata.iter().map(|byte| format!("{byte:02x}")).collect();
    let state = contents.hard_state;
    let head = [
        format!("mark {index} {term} [{member}]"),
        format!("metadata {hex}"),
        format!("state {} {} {}", state.term, state.vote, state.commit),
    ];
    head.into_iter().chain(after.map(line)).collect()
}

#[test]
#[release_tier(covered_by = "wal_interop::etcd_reads_quorates_log")]
fn etcd_reads_log_after_load_compaction_and_restart() {
    let flags = ["--snapshot-count=150", "--snapshot-catchup-entries=20"];
    let mut cluster = Cluster::start_steady(1, &flags);
    let member = &mut cluster.members[0];
    let folder = member.data_dir.join("member/wal");
    let check = |how: &str| {
        let found = read_with_etcd(&folder, &[]);
        assert!(found == read_ourselves(&folder, &found[0]), "{how}: {:?}", &found[..3]);
    };
    let load = Load::start(&[member.client], 4, Duration::ZERO);
    write_until_cut(member, 500);
    member.restart();
    write_until_cut(member, member.api().status().expect("a status").raft_applied_index);
    load.stop();
    member.stop();
    check("after a stop");
    member.start();
    write_until_cut(member, member.api().status().expect("a status").raft_applied_index);
    member.kill();
    check("after a kill");
}

fn entry(index: u64, term: u64, data: Vec<u8>) -> Entry {
    let kind = if index == 1 { EntryKind::ConfChange } else { EntryKind::Normal };
    Entry { term: Term(term), index: LogIndex(index), kind, data: data.into() }
}

#[test]
fn etcd_reads_quorates_log() {
    let root = tempfile::tempdir().expect("a folder");
    let folder = root.path().join("wal");
    let identity = MemberIdentity { member: MemberId(0xabc), cluster: ClusterId(0xdef) };
    let settings = || Settings { segment_bytes: 16_384, ..Settings::default() };
    wal::create(&folder, identity, &settings()).expect("a new log");
    let (_, _, mut log) =
        wal::open(&folder, &Default::default(), settings()).expect("an empty log");
    let mut entries = vec![entry(1, 1, vec![1, 2, 3]), entry(2, 1, Vec::new())];
    entries.extend((3..=40).map(|i| entry(i, 1, vec![i as u8; 1000 + i as usize])));
    let hard_state = |commit| HardState { term: Term(2), vote: 5, commit: LogIndex(commit) };
    for some in entries.chunks(7) {
        let last = some.last().map_or(0, |entry| entry.index.get());
        let batch = Persist {
            entries: some.to_vec(),
            hard_state: Some(hard_state(last - 3)),
            ..Default::default()
        };
        log.append(&[batch]).expect("appended");
    }
    entries[38] = entry(39, 2, b"another leader's".to_vec());
    entries.truncate(39);
    let replacing = Persist { entries: vec![entries[38].clone()], ..Default::default() };
    log.append(&[replacing]).expect("appended");

    let head = || vec!["metadata 08bc1510ef1b".to_owned(), "state 2 5 37".to_owned()];
    let expect = |from: usize| [head(), entries[from..].iter().map(line).collect()].concat();
    assert_eq!(read_with_etcd(&folder, &[0, 0]), expect(0));

    log.cut(&snapshot_metadata(30, 1)).expect("cut");
    assert_eq!(read_with_etcd(&folder, &[30, 1]), expect(30));
    drop(log);

    let (_, _, mut log) =
        wal::open(&folder, &snapshot_metadata(30, 1), settings()).expect("etcd left it well");
    let install = Persist {
        snapshot: Some(snapshot_metadata(35, 3)),
        entries: vec![entry(36, 3, b"after the snapshot".to_vec())],
        ..Default::default()
    };
    log.append(&[install]).expect("installed");
    let found = read_with_etcd(&folder, &[35, 3]);
    assert_eq!(found[2..], [line(&entry(36, 3, b"after the snapshot".to_vec()))]);
}
