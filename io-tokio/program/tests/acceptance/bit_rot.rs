//! Files change while a member is stopped. Whatever the change, the member must then have all its
//! data, get them from its peers, or refuse to start and name the file.
//!
//! ```text
//! QUORATE_ROT_TRIALS=1000   number of runs; half of them with one member of three
//! QUORATE_ROT_SEED=7        seed of the first run; each has its own
//! ```
//!
//! A run changes one byte, or replaces a block of 4 KiB by zeros or its earlier contents, in one
//! file below `member/`.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use quorate_core::rng::sample;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::support::api::{Api, leader_of};
use crate::support::files::{copy_folder, files};
use crate::support::{
    Cluster, DEADLINE, Member, READY, is_quick, number_from, require_quorate, wait_for_some, wal,
};

const BLOCK_BYTES: u64 = 4_096;
/// Several segments of the log, and of the store.
const FILLING_BYTES: usize = 36_000_000;
const FILLER_BYTES: usize = 12_000;
/// Number of runs with the same cluster, for one member of three.
const RUNS_PER_CLUSTER: u64 = 40;

/// Random numbers of one run.
struct Numbers {
    seed: u64,
    drawn: u64,
}

impl Numbers {
    fn below(&mut self, bound: u64) -> u64 {
        self.drawn += 1;
        sample(self.seed, 71, 0, self.drawn) % bound.max(1)
    }

    fn pick<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.below(all.len() as u64) as usize]
    }
}

/// A member's answers about all its data.
#[derive(Debug, PartialEq)]
struct Answers {
    keys: Vec<quorate_proto::mvccpb::KeyValue>,
    keys_before: Vec<quorate_proto::mvccpb::KeyValue>,
    history: u32,
    leases: Vec<pb::LeaseStatus>,
    users: Vec<String>,
    roles: Vec<String>,
    members: Vec<pb::Member>,
}

impl Answers {
    fn summary(&self) -> String {
        let Self { keys, keys_before, history, leases, users, roles, members } = self;
        let counts = [keys.len(), keys_before.len(), leases.len()];
        format!(
            "{counts:?} keys, earlier keys and leases; {history:x} {users:?} {roles:?} {members:?}"
        )
    }
}

/// Reads a member's own data, at a revision and at one some changes earlier.
fn ask(member: &Member, revision: i64) -> Result<Answers, Status> {
    let everything = |revision| pb::RangeRequest {
        key: b"\0"[..].into(),
        range_end: b"\0"[..].into(),
        serializable: true,
        revision,
        ..Default::default()
    };
    member.api().call(DEADLINE, async |channel: Channel| {
        let mut kv = KvClient::new(channel.clone()).max_decoding_message_size(1 << 30);
        let mut leases = LeaseClient::new(channel.clone());
        let mut auth = AuthClient::new(channel.clone());
        let hash = pb::HashKvRequest { revision };
        let mut maintenance = MaintenanceClient::new(channel.clone());
        let members = pb::MemberListRequest { linearizable: false };
        let mut cluster = ClusterClient::new(channel);
        let mut answers = Answers {
            keys: kv.range(everything(revision)).await?.into_inner().kvs,
            keys_before: kv.range(everything(revision - 20)).await?.into_inner().kvs,
            history: maintenance.hash_kv(hash).await?.into_inner().hash,
            leases: leases.lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner().leases,
            users: auth.user_list(pb::AuthUserListRequest {}).await?.into_inner().users,
            roles: auth.role_list(pb::AuthRoleListRequest {}).await?.into_inner().roles,
            members: cluster.member_list(members).await?.into_inner().members,
        };
        answers.leases.sort_by_key(|lease| lease.id);
        Ok(Response::new(answers))
    })
}

/// Writes to every table, and several segments of data.
fn fill(member: &Member) {
    let api = member.api();
    let write = async |channel: Channel| {
        let mut auth = AuthClient::new(channel.clone());
        let mut leases = LeaseClient::new(channel.clone());
        let mut kv = KvClient::new(channel);
        for name in ["alice", "bob"].map(String::from) {
            let options = Some(quorate_proto::authpb::UserAddOptions { no_password: true });
            let user = pb::AuthUserAddRequest { name, options, ..Default::default() };
            auth.user_add(user).await?;
        }
        auth.role_add(pb::AuthRoleAddRequest { name: "reader".into() }).await?;
        for id in 1..=30 {
            leases.lease_grant(pb::LeaseGrantRequest { ttl: 900_000, id }).await?;
            let key = format!("leased {id}").into();
            kv.put(pb::PutRequest { key, lease: id, ..Default::default() }).await?;
        }
        Ok(Response::new(()))
    };
    api.call(DEADLINE, write).expect("writes");
    let per_batch = 1_200_000 / FILLER_BYTES;
    for batch in 0..FILLING_BYTES / FILLER_BYTES / per_batch {
        let value = |n: usize| filler((batch * per_batch + n) as u64);
        let pairs = (0..per_batch).map(|n| (format!("filler {n}"), value(n)));
        api.put_all(pairs).expect("a transaction");
    }
    write_some(&api, 0);
    let revision = revision_of(&api);
    api.compact(revision - 60).expect("a compaction");
    write_some(&api, 1);
}

/// Small changes to the same keys each time.
fn write_some(api: &Api, round: u64) {
    for n in 0..50 {
        api.put(&format!("key {n}"), format!("{round}").into_bytes()).expect("a put");
    }
}

/// Bytes that compress in every other transaction.
fn filler(seed: u64) -> Vec<u8> {
    let period = if (seed / 100).is_multiple_of(2) { 500 } else { u64::MAX };
    let word = |n: u64| sample(seed, 9, 0, n % period).to_le_bytes();
    (0..FILLER_BYTES as u64 / 8).flat_map(word).collect()
}

fn revision_of(api: &Api) -> i64 {
    api.get_at("none", 0).expect("a range").header.expect("a header").revision
}

/// The kind of a file: all kinds are changed equally often.
fn kind(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let folder = path.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
    let extension = path.extension().map(|it| it.to_string_lossy().into_owned());
    match extension {
        Some(extension) => extension,
        None if folder == "tables" => "table".into(),
        None if name.starts_with('v') => "version".into(),
        None => name,
    }
}

/// Changes something below `member/`, and describes the change. `before` has the earlier contents.
fn damage(member: &Path, before: &Path, numbers: &mut Numbers) -> Option<String> {
    let mut all = files(member);
    // Files that the store has set aside are never read.
    let counts = |path: &PathBuf| !path.starts_with(member.join("store/damaged"));
    all.retain(|path| counts(path) && fs::metadata(path).is_ok_and(|it| it.len() > 0));
    let mut kinds: Vec<_> = all.iter().map(|path| kind(path)).collect();
    kinds.sort();
    kinds.dedup();
    let chosen = numbers.pick(&kinds).clone();
    all.retain(|path| kind(path) == chosen);
    let path = numbers.pick(&all);
    let bytes = fs::read(path).expect("a file");
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(1, |last| last as u64 + 1);
    // Files are preallocated, so most changes are limited to the used part.
    let reach = if numbers.below(8) == 0 { bytes.len() as u64 } else { used };
    let at = numbers.below(reach);
    let (at, new) = match numbers.below(4) {
        0 | 1 => (at, vec![bytes[at as usize] ^ (1 << numbers.below(8))]),
        way => {
            let at = at / BLOCK_BYTES * BLOCK_BYTES;
            let length = BLOCK_BYTES.min(bytes.len() as u64 - at) as usize;
            let older = path.strip_prefix(member).ok().map(|path| before.join(path));
            let older = older.filter(|_| way == 2).and_then(|path| fs::read(path).ok());
            let older =
                older.and_then(|it| it.get(at as usize..at as usize + length).map(<[_]>::to_vec));
            (at, older.unwrap_or_else(|| vec![0; length]))
        }
    };
    if bytes[at as usize..at as usize + new.len()] == new[..] {
        return None;
    }
    let file = File::options().write(true).open(path).expect("a file");
    file.write_all_at(&new, at).expect("a write");
    Some(format!("{} bytes at {at} of {}", new.len(), path.display()))
}

/// The result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    AllData,
    Repaired,
    Refused,
}

/// Starts a member with changed data. It must finally give the expected answers, or report the
/// damage. Until then it may refuse to answer, but never answer incorrectly.
fn start_and_check(member: &mut Member, expected: &Answers, revision: i64, run: &str) -> End {
    member.spawn();
    let answers =
        wait_for_some(&format!("{run}: answers or an end"), || match member.has_ended() {
            true => Some(None),
            false => member.log().contains(READY).then(|| ask(member, revision).ok())?.map(Some),
        });
    let log = member.log();
    let end = if let Some(answers) = answers {
        assert!(answers == *expected, "{run}: {} for {}", answers.summary(), expected.summary());
        let is_repaired = ["set aside", "has replaced"].iter().any(|words| log.contains(words));
        if is_repaired { End::Repaired } else { End::AllData }
    } else {
        let last =
            log.lines().rfind(|line| line.contains("\"level\":\"fatal\"")).unwrap_or_default();
        let names_place = last.contains(&*member.data_dir.to_string_lossy());
        assert!(names_place, "{run}: it ended without naming the place: {last}");
        End::Refused
    };
    eprintln!("{run}: {end:?}");
    end
}

fn seeds(share: u64) -> impl Iterator<Item = Numbers> {
    let first = number_from("QUORATE_ROT_SEED", 1);
    let count = number_from("QUORATE_ROT_TRIALS", if is_quick() { 6 } else { 12 }).div_ceil(2);
    (first..first + count).map(move |seed| Numbers { seed: seed * 2 + share, drawn: 0 })
}

fn start(size: usize, is_log_cut: bool) -> Cluster {
    require_quorate();
    let flags = ["--snapshot-count=50", "--snapshot-catchup-entries=10"];
    Cluster::start_steady(size, if is_log_cut { &flags } else { &[] })
}

/// A single member, whose log begins with the first entry or was compacted.
#[test]
fn single_member_has_all_data_or_reports_the_damage() {
    let mut ends = Vec::new();
    let runs: Vec<_> = seeds(0).collect();
    let logs: &[bool] = if is_quick() { &[true] } else { &[true, false] };
    let share = runs.len().div_ceil(logs.len());
    let mut runs = runs.into_iter();
    for &is_log_cut in logs {
        let mut cluster = start(1, is_log_cut);
        let member = &mut cluster.members[0];
        fill(member);
        if is_log_cut {
            wal::write_until_cut(member, 100);
        }
        let revision = revision_of(&member.api());
        let expected = ask(member, revision).expect("answers");
        let data = member.data_dir.join("member");
        let root = member.data_dir.with_extension("kept");
        member.kill();
        fs::create_dir(&root).expect("a folder");
        copy_folder(&data, &root.join("killed"));
        member.start();
        member.stop();
        copy_folder(&data, &root.join("stopped"));
        for mut numbers in runs.by_ref().take(share) {
            let (now, before) = match numbers.below(2) {
                0 => (root.join("killed"), root.join("stopped")),
                _ => (root.join("stopped"), root.join("killed")),
            };
            copy_folder(&now, &data);
            let Some(what) = damage(&data, &before, &mut numbers) else { continue };
            let run = format!("seed {}, {what}", numbers.seed / 2);
            ends.push(start_and_check(member, &expected, revision, &run));
            member.kill();
        }
    }
    print_counts(&ends);
}

/// One member of three: only a damaged log can keep it from serving all data.
#[test]
#[release_tier(covered_by = "corruption::store_damaged_while_down_is_repaired_by_leader")]
fn member_with_peers_recovers_all_data() {
    let mut ends = Vec::new();
    let runs: Vec<_> = seeds(1).collect();
    for runs in runs.chunks(RUNS_PER_CLUSTER as usize) {
        let mut cluster = start(3, true);
        let victim = (leader_of(&cluster) + 1) % 3;
        let other = (victim + 1) % 3;
        fill(&cluster.members[victim]);
        let kept = cluster.members[victim].data_dir.with_extension("kept");
        fs::create_dir(&kept).expect("a folder");
        for (number, run) in runs.iter().enumerate() {
            let mut numbers = Numbers { seed: run.seed, drawn: 0 };
            let data = cluster.members[victim].data_dir.join("member");
            if numbers.below(2) == 1 {
                cluster.members[victim].stop();
            }
            cluster.members[victim].kill();
            copy_folder(&data, &kept.join("now"));
            let api = cluster.members[other].api();
            write_some(&api, number as u64);
            let revision = revision_of(&api);
            let expected = ask(&cluster.members[other], revision).expect("answers");
            let damaged = damage(&data, &kept.join("before"), &mut numbers);
            let what = damaged.unwrap_or_else(|| "nothing".into());
            let member = &mut cluster.members[victim];
            let run = format!("seed {}, {what}", numbers.seed / 2);
            let outcome = start_and_check(member, &expected, revision, &run);
            ends.push(outcome);
            if outcome == End::Refused {
                // It never ran, so it may continue with its previous data.
                copy_folder(&kept.join("now"), &data);
                member.start();
            }
            let _ = fs::remove_dir_all(kept.join("before"));
            fs::rename(kept.join("now"), kept.join("before")).expect("a name");
        }
    }
    print_counts(&ends);
}

fn print_counts(ends: &[End]) {
    let count = |end| ends.iter().filter(|it| **it == end).count();
    eprintln!(
        "{} runs: {} with all data, {} repaired, {} refused",
        ends.len(),
        count(End::AllData),
        count(End::Repaired),
        count(End::Refused)
    );
}
