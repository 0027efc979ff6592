//! etcd's own code reads the log of a used member: after load, compactions, a kill and a restart.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_core::ids::{LogIndex, Term};
use quorate_core::storage::{Entry, EntryKind, LogRead as _, SnapshotMetadata};
use quorate_io_tokio::disk::wal;
use quorate_test_harness::{look_for, missing};
use rustix::process::Signal;

use crate::support::load::Load;
use crate::support::{Cluster, Options};

/// The log as etcd's code reads it, from its newest snapshot marker on.
fn read_with_etcd(folder: &Path) -> Vec<String> {
    let source = crate::support::round::workspace().join("io-tokio/program/tests/wal_interop");
    let mut programs = ["go", "/usr/local/go/bin/go"].into_iter();
    let Some(go) =
        look_for(|| programs.find(|go| Command::new(go).arg("version").output().is_ok()))
    else {
        missing("go not found");
    };
    let read = Command::new(go).current_dir(source).args(["run", "."]).arg(folder).output();
    let read = read.expect("go was there a moment ago");
    let text = String::from_utf8_lossy(&read.stdout).into_owned();
    assert!(read.status.success(), "{text}{}", String::from_utf8_lossy(&read.stderr));
    text.lines().map(str::to_owned).collect()
}

fn line(entry: &Entry) -> String {
    let data: String = entry.data.iter().map(|byte| format!("{byte:02x}")).collect();
    let kind = u8::from(entry.kind == EntryKind::ConfChange);
    format!("entry {} {} {kind} {data}", entry.index, entry.term)
}

/// The log as Quorate reads it, from the same marker on.
fn read_ourselves(folder: &Path, first: &str) -> Vec<String> {
    let mut words = first.split_whitespace().skip(1).map(|word| word.parse().unwrap_or(0));
    let (index, term) = (words.next().unwrap_or(0), words.next().unwrap_or(0));
    assert!(index > 0, "a log that was cut has a marker: {first}");
    let snapshot_metadata = SnapshotMetadata {
        index: LogIndex(index),
        term: Term(term),
        ..SnapshotMetadata::default()
    };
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
fn etcd_reads_log_after_load_compaction_and_restart() {
    let flags = vec!["--snapshot-count=150".into(), "--snapshot-catchup-entries=20".into()];
    let mut cluster = Cluster::start_with(1, &Options { flags });
    let addrs = [cluster.members[0].client];
    let run = |millis| {
        let load = Load::start(&addrs, 4, Duration::ZERO);
        std::thread::sleep(Duration::from_millis(millis));
        load
    };
    let load = run(2_500);
    cluster.members[0].kill();
    cluster.members[0].start();
    load.stop();
    run(1_500).stop();
    let member = &mut cluster.members[0];
    let folder = member.data_dir.join("member/wal");
    let check = |how: &str| {
        let found = read_with_etcd(&folder);
        assert!(found == read_ourselves(&folder, &found[0]), "{how}: {:?}", &found[..3]);
    };
    member.signal(Signal::TERM);
    member.wait_for_exit();
    check("after a stop");
    member.start();
    run(800).stop();
    cluster.members[0].kill();
    check("after a kill");
}
