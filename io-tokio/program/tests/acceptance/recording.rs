//! Members record what enters their state (`--record`). A replay must give the same state, answers
//! and watch events, and must show where it does not.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use prost::Message as _;
use quorate_core::recording::events::{Action, Event};
use quorate_core::recording::{
    FORMAT, RECORD_HEAD_BYTES, Records, Unreadable, header, record_head,
};
use quorate_io_sim::world::recording::{Difference, End, Origin, Recording, SegmentReport};
use rustix::process::Signal;

use crate::support::api::{agreed_state, leader_of};
use crate::support::files::files;
use crate::support::held::{Held, require_test_points};
use crate::support::load::Load;
use crate::support::offline::{ctl, ctl_all};
use crate::support::{Cluster, Member, Options, assert_eventually, wait_for, wal};
use crate::{CheckedRecording, linked};

const SECRET: &[u8] = b"a value that nobody may read";

fn folder(member: &Member) -> PathBuf {
    member.data_dir.with_extension("recording")
}

/// The file of a segment: its `inputs` or its `checkpoint`.
fn file(folder: &Path, segment: usize, kind: &str) -> PathBuf {
    folder.join(format!("{segment:016}.{kind}"))
}

/// Starts members that record, each to its own folder.
fn start(size: usize, options: &Options) -> Cluster {
    let mut cluster = Cluster::prepare(size, options);
    for member in &mut cluster.members {
        member.replace_flag("record", &folder(member).display().to_string());
    }
    require_test_points();
    cluster.start_prepared();
    cluster.members.iter().for_each(wait_for_checkpoint);
    cluster
}

/// Lets the recorder write all that it has got so far, and holds it there.
fn flush(member: &Member) -> Held {
    let taking = member.hold("recorder-take");
    taking.wait_until_reached();
    let written = member.hold("recorder-written");
    drop(taking);
    written.wait_until_reached();
    written
}

/// The copy of the store for the newest segment, once it is complete.
fn newest_checkpoint(member: &Member) -> Option<PathBuf> {
    let is_inputs = |path: &PathBuf| path.extension().is_some_and(|it| it == "inputs");
    let inputs = files(&folder(member)).into_iter().rfind(is_inputs)?;
    Some(inputs.with_extension("checkpoint")).filter(|path| path.exists())
}

fn wait_for_checkpoint(member: &Member) {
    drop(flush(member));
    wait_for("a copy of the store", || newest_checkpoint(member).is_some());
}

/// Kills all members once their files have everything that happened so far.
fn kill_when_recorded(cluster: &mut Cluster) {
    let hold = |member: &Member| {
        // A member records the end of a call only after its answer, so another call follows.
        member.api().put("end", Vec::new()).ok();
        wait_for_checkpoint(member);
        flush(member)
    };
    let _recorders: Vec<Held> = cluster.members.iter().map(hold).collect();
    cluster.members.iter_mut().for_each(Member::kill);
}

/// Replays a recording under the oracles.
fn replay_folder(folder: &Path) -> CheckedRecording {
    replay_recording(&Recording::open(folder).expect("a recording"))
}

fn replay_recording(recording: &Recording) -> CheckedRecording {
    (linked().check_recording)(recording).expect("a recording")
}

/// Replays a recording to which no oracle may object.
fn replayed(folder: &Path) -> Vec<SegmentReport> {
    let CheckedRecording { segments, failure, .. } = replay_folder(folder);
    assert_eq!(failure, None);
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
#[release_tier(
    covered_by = "recording::hashing_removes_earlier_parts_with_values_and_keeps_others"
)]
fn members_are_replayed_without_their_values() {
    replay_after_kills_snapshots_and_expired_leases(true);
}

/// Whether any file of a recording has these bytes.
fn contains(folder: &Path, bytes: &[u8]) -> bool {
    let mut files = files(folder).into_iter().filter_map(|path| fs::read(path).ok());
    files.any(|file| file.windows(bytes.len()).any(|part| part == bytes))
}

#[test]
fn hashing_removes_earlier_parts_with_values_and_keeps_others() {
    let mut cluster = start(1, &Options::steady(&[]));
    let folder = folder(&cluster.members[0]);
    let member = &mut cluster.members[0];
    member.api().put("key", SECRET.to_vec()).expect("a put");
    wait_for("the recorded value", || contains(&folder, SECRET));
    fs::write(folder.join("notes"), "the operator's").expect("a file");
    member.replace_flag("record-hash-values", "true");
    for _ in 0..2 {
        member.restart();
        wait_for_checkpoint(member);
        assert!(!contains(&folder, SECRET));
    }
    assert_eq!(replayed(&folder).len(), 2);
    assert!(contains(&folder, b"the operator's"));
}

/// Under load, lets a lease expire, freezes a follower until it needs a snapshot, and restarts the
/// leader. Returns the numbers of that leader and that follower.
fn disturb(cluster: &mut Cluster) -> (usize, usize) {
    let leader = leader_of(cluster);
    let sleeper = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    let api = cluster.members[leader].api();
    let url = cluster.members[leader].url();
    wait_for("a lease", || api.grant(2).is_ok());
    cluster.members[sleeper].signal(Signal::STOP);
    let load = Load::start(&cluster.clients(), 16, Duration::from_millis(2));
    load.wait_for_acks(5_000);
    [leader, third]
        .iter()
        .for_each(|number| wal::write_until_cut(&cluster.members[*number], 5_000));
    cluster.members[sleeper].signal(Signal::CONT);
    let pairs = (0..50).map(|n| (format!("txn/{n}"), SECRET.to_vec()));
    wait_for("a transaction", || api.put_all(pairs.clone()).is_ok());
    wait_for("a compaction", || api.compact(1_000).is_ok() || api.get_at("last", 2).is_err());
    api.changes_until(2_000).expect_err("the history begins later");
    assert_eventually(&Ok("found 0 leases\n".into()), || ctl(&url, "lease list"));
    cluster.members[sleeper].wait_for_log("applied snapshot");
    cluster.members.iter().for_each(wait_for_checkpoint);
    cluster.members[leader].kill();
    load.wait_for_acks(500);
    // A snapshot would end the restart's segment, which cannot be replayed without its checkpoint.
    [sleeper, third].iter().for_each(|number| cluster.members[*number].signal(Signal::STOP));
    let last = newest_checkpoint(&cluster.members[leader]);
    cluster.members[leader].spawn();
    wait_for("its checkpoint", || newest_checkpoint(&cluster.members[leader]) > last);
    [sleeper, third].iter().for_each(|number| cluster.members[*number].signal(Signal::CONT));
    cluster.members[leader].wait_until_ready();
    load.wait_for_acks(200);
    load.stop();
    (leader, sleeper)
}

fn replay_after_kills_snapshots_and_expired_leases(hashes_values: bool) {
    let hashes = format!("--record-hash-values={hashes_values}");
    let flags = ["--snapshot-count=200", "--snapshot-catchup-entries=50", &hashes];
    let mut cluster = start(3, &Options::calm(&flags));
    let (leader, sleeper) = disturb(&mut cluster);
    agreed_state(&cluster, leader);
    // A member may have caught up by a snapshot: its last segment gets an entry, too.
    wait_for("a put", || cluster.members[leader].api().put("last", Vec::new()).is_ok());
    agreed_state(&cluster, leader);
    kill_when_recorded(&mut cluster);

    for (member, process) in cluster.members.iter().enumerate() {
        let folder = folder(process);
        assert_eq!(contains(&folder, SECRET), !hashes_values);
        let CheckedRecording { segments, entries, failure, draw } = replay_folder(&folder);
        assert_eq!(failure, None);
        assert!(entries > 0, "member {member}: {segments:#?}");
        assert!(draw().contains(r#""applied":[["#), "member {member}");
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
    let folder = folder(&cluster.members[sleeper]);
    for kind in ["inputs", "checkpoint"] {
        fs::remove_file(file(&folder, 1, kind)).expect("a first segment");
    }
    let rest = replayed(&folder);
    assert!(rest.iter().all(|it| it.origin == Origin::Checkpoint && is_whole(it)), "{rest:#?}");
}

#[test]
#[release_tier(
    covered_by = "recording::members_are_replayed_after_kills_snapshots_and_expired_leases"
)]
fn long_recording_is_replayed_from_any_checkpoint() {
    let mut cluster = start(1, &Options::steady(&["--record-max-bytes=268435456"]));
    let api = cluster.members[0].api();
    let folder = folder(&cluster.members[0]);
    for n in (0..).take_while(|_| !file(&folder, 2, "inputs").exists()) {
        assert!(n < 500, "the first segment never ends");
        api.put(&format!("k{}", n % 7), vec![n as u8; 1_000_000]).expect("a put");
        // A recorder that falls far behind leaves a gap.
        drop(flush(&cluster.members[0]));
    }
    for n in 0..100 {
        api.put(&format!("after/{n}"), b"v".to_vec()).expect("a put");
    }
    kill_when_recorded(&mut cluster);
    let segments = replayed(&folder);
    assert!(segments.iter().all(|it| it.origin == Origin::Start && is_whole(it)), "{segments:#?}");
    assert!(segments.len() > 1);
    let split = |count| Recording::open(&folder).expect("a recording").split(count);
    let apart: Vec<_> =
        split(segments.len()).iter().flat_map(|it| replay_recording(it).segments).collect();
    assert!(apart.iter().all(is_whole) && apart[1].origin == Origin::Checkpoint, "{apart:#?}");
    assert!(apart.iter().map(|it| it.applied).eq(segments.iter().map(|it| it.applied)));
    fs::remove_file(file(&folder, 1, "inputs")).expect("a first segment");
    let rest = replayed(&folder);
    assert_eq!((rest.len(), &rest[0].origin), (segments.len() - 1, &Origin::Checkpoint));
    assert!(rest.iter().all(is_whole), "{rest:#?}");
    let [all, rest] = [&segments, &rest].map(|segments| segments.last().map(|it| it.applied));
    assert_eq!(all, rest);
}

#[test]
fn oracles_accept_permission_errors() {
    let mut cluster = start(1, &Options::steady(&["--bcrypt-cost=4"]));
    let url = cluster.endpoints();
    let users = "user add root:r;user grant-role root root;user add u:p;role add app;\
                 role grant-permission app readwrite a c;user grant-role u app;auth enable";
    ctl_all(&url, &users.split(';').collect::<Vec<_>>());
    // The second run begins with users in its store.
    for _ in 0..2 {
        for (words, is_served) in [
            ("--user=root:r user delete root", false),
            ("--user=root:r user revoke-role root root", false),
            ("--user=root:r role grant-permission app read z a", false),
            ("--user=u:p put z v", false),
            ("--user=u:p put b v --prev-kv", true),
        ] {
            assert_eq!(ctl(&url, words).is_ok(), is_served, "{words}");
        }
        kill_when_recorded(&mut cluster);
        cluster.members[0].start();
    }
    kill_when_recorded(&mut cluster);
    let checked = replay_folder(&folder(&cluster.members[0]));
    assert!(checked.failure.is_none() && checked.entries > 16, "{:?}", checked.failure);
}

/// Needs a build with the planted bugs, and this process for itself: `.ci/release` runs it.
#[cfg(planted)]
#[test]
fn a_planted_bug_of_the_server_is_reproduced() {
    use std::io::Write as _;
    use std::process::Stdio;

    use quorate_core::planted::choose;

    // The transaction compares the value of a key that does not exist.
    const BUG: &str = "missing-value-is-empty";
    let mut cluster = start(1, &Options::steady(&[]));
    cluster.members[0].env.push(("QUORATE_PLANTED".into(), BUG.into()));
    cluster.members[0].restart();
    let load = Load::start(&[cluster.members[0].client], 4, Duration::from_millis(2));
    load.wait_for_acks(500);
    let mut client = crate::support::offline::ctl_command(&cluster.endpoints(), "txn");
    let mut client = client.stdin(Stdio::piped()).spawn().expect("the program runs");
    let txn = b"value(\"lock\") != \"held\"\n\nput lock held\n\n\n";
    client.stdin.take().expect("a pipe").write_all(txn).expect("a transaction");
    assert!(client.wait().expect("our child").success());
    load.stop();
    kill_when_recorded(&mut cluster);
    let folder = folder(&cluster.members[0]);

    choose(BUG);
    let CheckedRecording { segments, failure, .. } = replay_folder(&folder);
    assert!(segments.iter().all(is_whole), "the same code repeats the bug: {segments:#?}");
    let summary = failure.expect("an oracle objects");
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
    let mut cluster = start(1, &Options::steady(&[]));
    let api = cluster.members[0].api();
    for n in 0..20 {
        api.put(&format!("k{n}"), b"v".to_vec()).expect("a put");
    }
    let applied = || api.status().expect("a status").raft_applied_index;
    let before = applied();
    api.put("k", b"secret".to_vec()).expect("a put");
    let around = before + 1..=applied();
    kill_when_recorded(&mut cluster);
    let folder = folder(&cluster.members[0]);
    let path = file(&folder, 1, "inputs");
    let file = Bytes::from(fs::read(&path).expect("a recording"));
    let end = |file: &[u8]| {
        fs::write(&path, file).expect("a file of ours");
        replay_folder(&folder).segments.remove(0).end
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
    let refused = (linked().check_recording)(&recording).err().expect("another format");
    assert!(refused.to_string().contains(&format!("has format {}", FORMAT + 1)), "{refused}");
}
