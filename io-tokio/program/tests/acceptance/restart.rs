//! One real process that dies and restarts; a log damaged in between; a leader that hands over on
//! request.

use std::fs;
use std::time::Duration;

use rustix::process::Signal;

use crate::support::api::leader_of;
use crate::support::load::Load;
use crate::support::{
    Cluster, ELECTION_TIMEOUT, Member, Options, READY, Stopwatch, history, is_quick, is_quorate,
    let_pass, require_quorate, wait_for, wait_for_some, wal,
};

/// Numbers of acknowledged writes between kills; deliberately irregular.
const WRITES: [usize; 8] = [213, 871, 97, 409, 1, 640, 37, 311];

#[test]
fn acknowledged_writes_survive_kills() {
    let mut cluster = Cluster::start_steady(1, &[]);
    let load = Load::start(&cluster.clients(), 16, Duration::from_millis(2));
    for writes in WRITES.into_iter().take(if is_quick() { 3 } else { WRITES.len() }) {
        load.wait_for_acks(writes);
        cluster.members[0].restart();
    }
    load.wait_for_acks(1);
    let operations = load.stop();
    let api = cluster.members[0].api();
    let state = api.range_all(false).expect("the member serves");
    let revision = state.header.expect("a header").revision;
    let changes = api.changes_until(revision).expect("the history can be watched");
    assert_eq!(history::find_faults(&operations, &changes), Vec::<String>::new());
    history::check_order(&operations, &changes);
}

/// A member with some keys, killed.
fn dead_member_with_keys(keys: usize) -> Cluster {
    let mut cluster = Cluster::start_steady(1, &[]);
    let api = cluster.members[0].api();
    for number in 0..keys {
        api.put(&format!("key/{number}"), vec![b'v'; 700]).expect("a put");
    }
    cluster.members[0].kill();
    cluster
}

fn key_count(cluster: &Cluster) -> i64 {
    cluster.members[0].api().range_all(false).expect("the member serves").count
}

#[test]
fn torn_last_record_is_truncated() {
    let mut cluster = dead_member_with_keys(40);
    let segment = wal::segments(&cluster.members[0].data_dir).pop().expect("a segment");
    let mut bytes = fs::read(&segment).expect("a segment");
    let end = wal::frames(&bytes).last().expect("frames").end;
    // A record of 3,000 bytes, of which only the first sectors reached the disk.
    let size = 3_000_usize;
    let arrived = 1_000_usize;
    // Type and checksum, then the length of the missing data.
    let head = [0x08, 0x02, 0x10, 0x81, 0x82, 0x83, 0x84, 0x05, 0x1a];
    let rest = size - head.len() - 2;
    bytes.resize(bytes.len().max(end + 8 + size), 0);
    bytes[end..end + 8].copy_from_slice(&(size as u64).to_le_bytes());
    bytes[end + 8..end + 8 + arrived].fill(0x5a);
    bytes[end + 8..end + 8 + head.len()].copy_from_slice(&head);
    let length = [(rest & 0x7f) as u8 | 0x80, (rest >> 7) as u8];
    bytes[end + 8 + head.len()..][..2].copy_from_slice(&length);
    fs::write(&segment, bytes).expect("a segment");
    cluster.members[0].start();
    assert_eq!(key_count(&cluster), 40);
    cluster.members[0].api().put("after", b"v".to_vec()).expect("the log goes on");
    cluster.members[0].restart();
    assert_eq!(key_count(&cluster), 41);
}

#[test]
fn flipped_byte_inside_the_log_is_refused() {
    let mut cluster = dead_member_with_keys(40);
    let segment = wal::segments(&cluster.members[0].data_dir).pop().expect("a segment");
    let mut bytes = fs::read(&segment).expect("a segment");
    let frames = wal::frames(&bytes);
    let middle = frames.len() / 2;
    let victim = frames[middle..].iter().find(|frame| frame.len() > 600).expect("a put").clone();
    bytes[victim.start + 300] ^= 0x10;
    fs::write(&segment, bytes).expect("a segment");

    let log = cluster.members[0].fail_to_start();
    if is_quorate() {
        let name = segment.file_name().expect("a name").to_string_lossy().into_owned();
        let names_the_place = |line: &str| {
            let numbers = line.split(|c: char| !c.is_ascii_digit());
            let mut offsets = numbers.filter_map(|number| number.parse::<usize>().ok());
            line.contains(&name) && offsets.any(|offset| victim.contains(&offset))
        };
        assert!(log.lines().any(names_the_place), "{name} at {victim:?} is not named:\n{log}");
    }
}

#[test]
fn member_that_waits_for_its_directory_exits_on_signal() {
    let first = Cluster::start(1);
    for signal in [Signal::TERM, Signal::INT] {
        let mut second = Cluster::prepare(1, &Options::default());
        let member = &mut second.members[0];
        member.replace_flag("data-dir", &first.members[0].data_dir.display().to_string());
        member.spawn();
        wait_for("handlers of signals", || member.catches(signal));
        // The handlers may be there a moment before the wait begins.
        wait_for("the end of a waiting member", || {
            member.has_ended() || {
                member.signal(signal);
                false
            }
        });
        assert!(!member.log().contains(READY));
    }
}

#[test]
#[release_tier(
    covered_by = "join::leaderless::restarted_member_explains_itself_and_lets_calls_wait"
)]
fn clients_are_not_served_before_a_leader_is_known() {
    let mut cluster = Cluster::start(3);
    cluster.members.iter_mut().for_each(Member::kill);
    cluster.members[0].spawn();
    let_pass(2 * ELECTION_TIMEOUT);
    assert!(!cluster.members[0].log().contains(READY), "it serves alone");
    cluster.members[1].spawn();
    cluster.members[0].wait_until_ready();
    assert_ne!(cluster.members[0].api().status().expect("a status").leader, 0);
}

#[test]
fn leader_transfers_leadership_before_it_stops() {
    /// Members accept no longer one. An election before it has passed follows from a transfer.
    const LONGEST_ELECTION_TIMEOUT: Duration = Duration::from_secs(50);
    let timeout = format!("--election-timeout={}", LONGEST_ELECTION_TIMEOUT.as_millis());
    let mut cluster = Cluster::start_with(3, &Options::with_flags(&[&timeout]));
    let leader = leader_of(&cluster);
    let other = cluster.members[(leader + 1) % 3].api();
    let since_last_write = Stopwatch::start();
    other.put("k", b"v".to_vec()).expect("a put");
    let before = other.status().expect("a status");
    cluster.members[leader].stop();
    let after = wait_for_some("another leader", || {
        other.status().ok().filter(|now| ![0, before.leader].contains(&now.leader))
    });
    assert_eq!(after.raft_term, before.raft_term + 1);
    assert!(!since_last_write.has_reached(LONGEST_ELECTION_TIMEOUT), "no transfer took place");
}

/// The first write has an entry for each member, and then the hard state.
#[test]
fn cluster_forms_after_its_first_write_was_torn() {
    require_quorate();
    let cases = [(2, 1), (2, 2), (1, 1)];
    for (size, kept) in cases.into_iter().take(if is_quick() { 1 } else { cases.len() }) {
        let mut cluster = Cluster::start(size);
        cluster.members.iter_mut().for_each(Member::kill);
        for member in &mut cluster.members {
            let path = &wal::segments(&member.data_dir)[0];
            let log = fs::read(path).unwrap();
            let mut entries = wal::frames(&log);
            entries.retain(|frame| log[frame.clone()].windows(8).any(|it| it == b"peerURLs"));
            fs::write(path, &log[..entries[kept - 1].end]).unwrap();
            fs::remove_dir_all(member.data_dir.join("member/store")).unwrap();
            for note in ["synced", "in-use"] {
                fs::remove_file(path.with_file_name(note)).unwrap();
            }
            member.spawn();
        }
        cluster.members.iter_mut().for_each(Member::wait_until_ready);
    }
}
