//! Members record what enters their state (`--record`). A replay must give the same state, answers
//! and watch events, and must show where it does not.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use prost::Message as _;
use quorate_core::recording::{
    Action, Event, FORMAT, RECORD_HEAD_BYTES, Records, Unreadable, header, record_head,
};
use quorate_io_sim::world::recording::{Difference, End, Origin, Recording, SegmentReport};
use quorate_sim_tests::recorded::{Checker, Verdict};
use rustix::process::Signal;

use crate::support::api::{Api, agreed_state, leader_of};
use crate::support::load::Load;
use crate::support::{Cluster, Options, wait_for};

const SECRET: &[u8] = b"a value that nobody may read";
/// A member has written what it recorded after this time, even on a busy machine.
const WRITTEN_WITHIN: Duration = Duration::from_millis(1_500);

fn folder(cluster: &Cluster, member: usize) -> PathBuf {
    cluster.dir().join(format!("recording-{member}"))
}

/// Starts members that record, each to its own folder.
fn start(size: usize, flags: &[&str]) -> Cluster {
    let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    let mut cluster = Cluster::prepare(size, &Options { flags });
    for member in 0..size {
        let folder = folder(&cluster, member);
        cluster.members[member].replace_flag("record", &folder.display().to_string());
        cluster.members[member].spawn();
    }
    cluster.members.iter_mut().for_each(|member| member.wait_until_ready());
    cluster
}

/// Replays a recording under the oracles.
fn replay_folder(folder: &Path) -> (Vec<SegmentReport>, Verdict) {
    replay_recording(&Recording::open(folder).expect("a recording"))
}

fn replay_recording(recording: &Recording) -> (Vec<SegmentReport>, Verdict) {
    let (mut segments, mut checker) = (Vec::new(), Checker::new(usize::MAX, true));
    recording.replay(20, &mut checker, &mut |segment| segments.push(segment)).expect("a recording");
    (segments, checker.finish())
}

/// Replays a recording to which no oracle may object.
fn replayed(folder: &Path) -> Vec<SegmentReport> {
    let (segments, verdict) = replay_folder(folder);
    assert!(verdict.failure.is_none(), "{:?}", verdict.failure);
    segments
}

/// Whether all of a segment was replayed. The last record of a killed member may be torn.
fn is_whole(segment: &SegmentReport) -> bool {
    matches!(segment.end, End::Equal | End::Unreadable(Unreadable::Torn(_)))
}

#[test]
fn members_are_replayed_after_kills_snapshots_and_expired_leases() {
    replay_after_kills_snapshots_and_expired_leases(false);
}

#[test]
fn members_are_replayed_without_their_values() {
    replay_after_kills_snapshots_and_expired_leases(true);
}

/// Whether any file of a recording has these bytes.
fn contains(folder: &Path, bytes: &[u8]) -> bool {
    let files = fs::read_dir(folder).expect("a recording");
    let mut files = files.map(|file| fs::read(file.expect("a file").path()).expect("a file"));
    files.any(|file| file.windows(bytes.len()).any(|part| part == bytes))
}

#[test]
fn hashing_removes_earlier_parts_with_values_and_keeps_others() {
    let mut cluster = start(1, &[]);
    let folder = folder(&cluster, 0);
    let member = &mut cluster.members[0];
    Api::new(member.client).put("key", SECRET.to_vec()).expect("a put");
    wait_for("the recorded value", || contains(&folder, SECRET));
    fs::write(folder.join("notes"), "the operator's").expect("a file");
    member.replace_flag("record-hash-values", "true");
    for part in [2, 3] {
        member.kill();
        member.start();
        let copy = folder.join(format!("{part:016}.checkpoint"));
        wait_for("a copy of the store", || copy.exists());
        assert!(!contains(&folder, SECRET));
    }
    assert_eq!(replayed(&folder).len(), 2);
    assert!(contains(&folder, b"the operator's"));
}

fn replay_after_kills_snapshots_and_expired_leases(hashes_values: bool) {
    let hashes = format!("--record-hash-values={hashes_values}");
    let mut cluster = start(3, &["--snapshot-count=200", "--snapshot-catchup-entries=50", &hashes]);
    let addrs: Vec<_> = cluster.members.iter().map(|member| member.client).collect();
    let leader = leader_of(&cluster);
    let api = Api::new(addrs[leader]);
    let lease = api.grant(2).expect("a lease");
    let load = Load::start(&addrs, 16, Duration::from_millis(2));
    let sleeper = (leader + 1) % 3;
    cluster.members[sleeper].signal(Signal::STOP);
    wait_for("many writes", || api.status().is_ok_and(|status| status.raft_applied_index > 5_000));
    cluster.members[sleeper].signal(Signal::CONT);
    let pairs = (0..50).map(|n| (format!("txn/{n}"), SECRET.to_vec()));
    api.put_all(pairs).expect("a transaction");
    api.compact(1_000).expect("a compaction");
    api.changes_until(2_000).expect_err("the history begins later");
    // Nothing renews the lease until it has ended.
    std::thread::sleep(Duration::from_secs(5));
    assert_eq!(api.renew(lease).expect("an answer"), 0);
    let slept = Api::new(addrs[sleeper]);
    wait_for("the stopped member to follow", || {
        slept.status().is_ok_and(|status| status.raft_applied_index > 5_000)
    });
    cluster.members[leader].kill();
    std::thread::sleep(Duration::from_secs(3));
    cluster.members[leader].start();
    std::thread::sleep(Duration::from_secs(1));
    load.stop();
    agreed_state(&cluster, leader);
    // A member may have caught up by a snapshot: its last segment gets an entry, too.
    Api::new(addrs[leader]).put("last", Vec::new()).expect("a put");
    agreed_state(&cluster, leader);
    std::thread::sleep(WRITTEN_WITHIN);
    cluster.members.iter_mut().for_each(|member| member.kill());

    for member in 0..3 {
        let folder = folder(&cluster, member);
        assert_eq!(contains(&folder, SECRET), !hashes_values);
        let (segments, verdict) = replay_folder(&folder);
        assert!(verdict.failure.is_none(), "{:?}", verdict.failure);
        assert!(verdict.checked > 0, "member {member}: {segments:#?}");
        assert!(verdict.draw(String::new()).contains(r#""applied":[["#), "member {member}");
        for segment in &segments {
            assert_eq!(segment.origin, Origin::Start, "member {member}: {segment:#?}");
            assert!(is_whole(segment), "member {member}: {segment:#?}");
        }
        let last = segments.last().expect("a segment").applied;
        assert!(last.index > 5_000 && (last.digest == 0) == hashes_values, "{last:?}");
        let least = if member == leader || member == sleeper { 2 } else { 1 };
        assert!(segments.len() >= least, "a restart and a snapshot each begin another segment");
    }
    // Without its beginning, the rest is replayed from the snapshot that was installed.
    let folder = folder(&cluster, sleeper);
    for kind in ["inputs", "checkpoint"] {
        fs::remove_file(folder.join(format!("{:016}.{kind}", 1))).expect("a first segment");
    }
    let rest = replayed(&folder);
    assert!(rest.iter().all(|it| it.origin == Origin::Checkpoint && is_whole(it)), "{rest:#?}");
}

#[test]
fn long_recording_is_replayed_from_any_checkpoint() {
    let mut cluster = start(1, &["--record-max-bytes=268435456"]);
    let api = Api::new(cluster.members[0].client);
    let folder = folder(&cluster, 0);
    let has = |segment: u64| folder.join(format!("{segment:016}.checkpoint")).exists();
    for n in 0..500 {
        if has(2) && n % 10 == 0 {
            break;
        }
        api.put(&format!("k{}", n % 7), vec![n as u8; 1_000_000]).expect("a put");
    }
    for n in 0..100 {
        api.put(&format!("after/{n}"), b"v".to_vec()).expect("a put");
    }
    std::thread::sleep(WRITTEN_WITHIN);
    cluster.members[0].kill();
    let segments = replayed(&folder);
    assert!(segments.iter().all(|it| it.origin == Origin::Start && is_whole(it)), "{segments:#?}");
    assert!(segments.len() > 1);
    let split = |count| Recording::open(&folder).expect("a recording").split(count);
    let apart: Vec<_> =
        split(segments.len()).iter().flat_map(|it| replay_recording(it).0).collect();
    assert!(apart.iter().all(is_whole) && apart[1].origin == Origin::Checkpoint, "{apart:#?}");
    assert!(apart.iter().map(|it| it.applied).eq(segments.iter().map(|it| it.applied)));
    fs::remove_file(folder.join(format!("{:016}.inputs", 1))).expect("a first segment");
    let rest = replayed(&folder);
    assert_eq!((rest.len(), &rest[0].origin), (segments.len() - 1, &Origin::Checkpoint));
    assert!(rest.iter().all(is_whole), "{rest:#?}");
    let [all, rest] = [&segments, &rest].map(|segments| segments.last().map(|it| it.applied));
    assert_eq!(all, rest);
}

/// Returns the command `quorate ctl` for the first member.
fn ctl(cluster: &Cluster, words: &str) -> Command {
    let endpoint = format!("--endpoints={}", cluster.members[0].client);
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(["ctl", &endpoint]).args(words.split(' '));
    command
}

#[test]
fn oracles_accept_permission_errors() {
    let mut cluster = start(1, &["--bcrypt-cost=4"]);
    let run = |cluster: &Cluster, words: &str| {
        ctl(cluster, words).output().expect("the program runs").status.success()
    };
    let users = "user add root:r;user grant-role root root;user add u:p;role add app;\
                 role grant-permission app readwrite a c;user grant-role u app;auth enable";
    assert!(users.split(';').all(|words| run(&cluster, words)));
    // The second run begins with users in its store.
    for _ in 0..2 {
        for (words, is_served) in [
            ("--user=root:r user delete root", false),
            ("--user=root:r user revoke-role root root", false),
            ("--user=root:r role grant-permission app read z a", false),
            ("--user=u:p put z v", false),
            ("--user=u:p put b v --prev-kv", true),
        ] {
            assert_eq!(run(&cluster, words), is_served, "{words}");
        }
        std::thread::sleep(WRITTEN_WITHIN);
        cluster.members[0].kill();
        cluster.members[0].start();
    }
    cluster.members[0].kill();
    let (_, verdict) = replay_folder(&folder(&cluster, 0));
    assert!(verdict.failure.is_none() && verdict.checked > 16, "{:?}", verdict.failure);
}

/// Needs a build with the planted bugs, and this process for itself: `.ci/nightly` runs it.
#[cfg(planted)]
#[test]
fn a_planted_bug_of_the_server_is_reproduced() {
    use std::io::Write as _;
    use std::process::Stdio;

    use quorate_core::planted::choose;

    // The transaction compares the value of a key that does not exist.
    const BUG: &str = "missing-value-is-empty";
    let mut cluster = start(1, &[]);
    cluster.members[0].kill();
    cluster.members[0].env.push(("QUORATE_PLANTED".into(), BUG.into()));
    cluster.members[0].start();
    let load = Load::start(&[cluster.members[0].client], 4, Duration::from_millis(2));
    std::thread::sleep(Duration::from_secs(1));
    let mut client = ctl(&cluster, "txn").stdin(Stdio::piped()).spawn().expect("the program runs");
    let txn = b"value(\"lock\") != \"held\"\n\nput lock held\n\n\n";
    client.stdin.take().expect("a pipe").write_all(txn).expect("a transaction");
    assert!(client.wait().expect("our child").success());
    load.stop();
    std::thread::sleep(WRITTEN_WITHIN);
    cluster.members[0].kill();
    let folder = folder(&cluster, 0);

    choose(BUG);
    let (segments, verdict) = replay_folder(&folder);
    assert!(segments.iter().all(is_whole), "the same code repeats the bug: {segments:#?}");
    let summary = verdict.summary().expect("an oracle objects").to_string();
    println!("{summary}");
    assert!(summary.contains("put lock=held") && summary.contains("succeeded"), "{summary}");

    choose("");
    let end = replayed(&folder).pop().expect("a segment").end;
    assert!(matches!(end, End::Different(_)), "the correct code differs there: {end:?}");
}

/// Changes the first put of `secret` among the committed entries, as a bug in the state would.
fn falsify(file: &Bytes) -> Vec<u8> {
    let mut falsified = header().to_vec();
    for (number, record) in Records::open(file.clone()).expect("a recording").enumerate() {
        let mut record = record.expect("a whole record");
        let mut content = Vec::new();
        while number > 0 && record.has_remaining() {
            let event = Event::decode_length_delimited(&mut record).expect("an event");
            let mut bytes = event.encode_length_delimited_to_vec();
            if matches!(event.action, Some(Action::Committed(_)))
                && let Some(at) = bytes.windows(6).position(|part| part == b"secret")
            {
                bytes[at] = b'S';
            }
            content.extend(bytes);
        }
        content.extend_from_slice(&record);
        falsified.extend(record_head(&content));
        falsified.extend(content);
    }
    falsified
}

#[test]
fn differences_and_damage_are_located() {
    let mut cluster = start(1, &[]);
    let api = Api::new(cluster.members[0].client);
    for n in 0..20 {
        api.put(&format!("k{n}"), b"v".to_vec()).expect("a put");
    }
    let applied = || api.status().expect("a status").raft_applied_index;
    let before = applied();
    api.put("k", b"secret".to_vec()).expect("a put");
    let around = before + 1..=applied();
    std::thread::sleep(WRITTEN_WITHIN);
    cluster.members[0].kill();
    let folder = folder(&cluster, 0);
    let path = folder.join(format!("{:016}.inputs", 1));
    let file = Bytes::from(fs::read(&path).expect("a recording"));
    let end = |file: &[u8]| {
        fs::write(&path, file).expect("a file of ours");
        replay_folder(&folder).0.remove(0).end
    };
    assert_eq!(end(&file), End::Equal);

    let End::Different(Difference::State { recorded: Some(recorded), replayed: Some(replayed) }) =
        end(&falsify(&file))
    else {
        panic!("another value gives another state")
    };
    assert!(recorded.index == replayed.index && around.contains(&recorded.index));
    assert_ne!(recorded.digest, replayed.digest);

    let mut records = Records::open(file.clone()).expect("a recording");
    let offsets: Vec<_> =
        std::iter::from_fn(|| Some((records.offset(), records.next()?)).map(|it| it.0)).collect();
    let place = offsets[offsets.len() / 2];
    let mut damaged = file.to_vec();
    damaged[place + RECORD_HEAD_BYTES] ^= 1;
    assert_eq!(end(&damaged), End::Unreadable(Unreadable::Damaged(place)));
    assert_eq!(end(&file[..place + 1]), End::Unreadable(Unreadable::Torn(place)));

    let mut newer = file.to_vec();
    newer[12] += 1;
    fs::write(&path, newer).expect("a file of ours");
    let recording = Recording::open(&folder).expect("a recording");
    let refused = recording.replay(0, &mut Checker::default(), &mut |_| {});
    let refused = refused.expect_err("another format");
    assert!(refused.to_string().contains(&format!("has format {}", FORMAT + 1)), "{refused}");
}
