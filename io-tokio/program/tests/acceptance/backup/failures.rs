//! Leaders are killed, the bucket stops, and all disks are lost, under load.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::{authpb, etcdserverpb as pb};
use rand::seq::SliceRandom as _;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::{Backup, WITHIN, metric};
use crate::support::api::{Api, leader_of};
use crate::support::history::Call;
use crate::support::load::Load;
use crate::support::s3::S3;
use crate::support::{Cluster, Member, is_quick, require_long_run, wait_for};

const CALL_MAX: Duration = Duration::from_secs(3);
/// The answers after an attempt that took effect unseen.
const DONE_ALREADY: [Code; 3] = [Code::FailedPrecondition, Code::NotFound, Code::OutOfRange];

/// A state of a cluster.
#[derive(Debug, PartialEq)]
struct Sample {
    revision: i64,
    compacted: i64,
    hash: u32,
    leases: BTreeSet<i64>,
    users: Vec<String>,
}

/// Calls the members in turn until one has done it.
struct Caller(Vec<Api>);

impl Caller {
    fn of(cluster: &Cluster) -> Self {
        Self(cluster.members.iter().map(|member| Api::new(member.client)).collect())
    }

    fn call<T: Default>(&self, call: impl AsyncFn(Channel) -> Result<Response<T>, Status>) -> T {
        let since = Instant::now();
        for api in self.0.iter().cycle() {
            match api.call(CALL_MAX, &call) {
                Ok(answer) => return answer,
                Err(status) if DONE_ALREADY.contains(&status.code()) => break,
                Err(status) => assert!(since.elapsed() < WITHIN, "{status}"),
            }
            sleep(Duration::from_millis(20));
        }
        T::default()
    }

    fn put(&self, key: String, lease: i64) -> i64 {
        let put = pb::PutRequest { key: key.into(), lease, ..Default::default() };
        self.call(async |it| KvClient::new(it).put(put.clone()).await).header.unwrap().revision
    }

    /// Changes leases, users and the compaction, which nobody else does. The first put parts that
    /// from the revision of the last sample.
    fn change(&self, round: i64) {
        let revision = self.put("round".into(), 0);
        let grant = pb::LeaseGrantRequest { id: round, ttl: 3_600 };
        self.call(async |it| LeaseClient::new(it).lease_grant(grant).await);
        if round % 3 != 0 {
            let revoke = pb::LeaseRevokeRequest { id: round - 5 };
            self.call(async |it| LeaseClient::new(it).lease_revoke(revoke).await);
        }
        let options = Some(authpb::UserAddOptions { no_password: true });
        let user =
            pb::AuthUserAddRequest { name: format!("u{round}"), options, ..Default::default() };
        self.call(async |it| AuthClient::new(it).user_add(user.clone()).await);
        if round % 10 == 0 {
            let compact = pb::CompactionRequest { revision: revision - 1, physical: false };
            self.call(async |it| KvClient::new(it).compact(compact).await);
        }
        self.put(format!("leased/{round}"), round);
    }

    fn sample(&self) -> Sample {
        let hash = self.call(async |it| {
            // The read brings this member up to date.
            let range = pb::RangeRequest { key: "round".into(), ..Default::default() };
            KvClient::new(it.clone()).range(range).await?;
            MaintenanceClient::new(it).hash_kv(pb::HashKvRequest::default()).await
        });
        let leases = self
            .call(async |it| LeaseClient::new(it).lease_leases(pb::LeaseLeasesRequest {}).await);
        let users =
            self.call(async |it| AuthClient::new(it).user_list(pb::AuthUserListRequest {}).await);
        Sample {
            revision: hash.hash_revision,
            compacted: hash.compact_revision,
            hash: hash.hash,
            leases: leases.leases.iter().map(|lease| lease.id).collect(),
            users: users.users,
        }
    }
}

fn kill_leader(cluster: &mut Cluster, calm: Duration) {
    sleep(calm);
    let leader = leader_of(cluster);
    cluster.members[leader].kill();
    sleep(Duration::from_secs(2));
    cluster.members[leader].start();
    sleep(calm);
}

/// Kills a leader before, during and after an outage of the bucket.
fn disturb(cluster: &mut Cluster, set_away: &dyn Fn(bool)) {
    let (calm, outage) = if is_quick() { (1, 6) } else { (5, 60) };
    let (calm, outage) = (Duration::from_secs(calm), Duration::from_secs(outage));
    kill_leader(cluster, calm);
    set_away(true);
    let since = Instant::now();
    sleep(outage / 3);
    kill_leader(cluster, calm);
    sleep(outage.saturating_sub(since.elapsed()));
    let lag = cluster.members.iter().map(|it| metric(it, "quorate_backup_lag_seconds"));
    assert!(lag.fold(0.0, f64::max) > 1.0, "the metric shows the outage");
    set_away(false);
    kill_leader(cluster, calm);
}

fn restores_equal_the_cluster(backup: &Backup, set_away: &dyn Fn(bool)) {
    let mut cluster = backup.start(3, &[]);
    let addrs: Vec<_> = cluster.members.iter().map(|member| member.client).collect();
    let load = Load::start(&addrs, 8, Duration::from_millis(if is_quick() { 20 } else { 2 }));
    let (caller, is_over) = (Caller::of(&cluster), AtomicBool::new(false));
    let mut samples: Vec<Sample> = std::thread::scope(|scope| {
        let sample = |round| {
            caller.change(round);
            sleep(Duration::from_millis(rand::random_range(0..200)));
            caller.sample()
        };
        let rounds = (1..).take_while(|_| !is_over.load(Ordering::Relaxed));
        let sampler = scope.spawn(move || rounds.map(sample).collect());
        let outcome = catch_unwind(AssertUnwindSafe(|| disturb(&mut cluster, set_away)));
        is_over.store(true, Ordering::Relaxed);
        outcome.unwrap();
        sampler.join().unwrap()
    });
    let writes = load.stop().len();
    let last = caller.put("round".into(), 0);
    wait_for("all backlogs to be uploaded", || backup.spans() == [(1, last)]);
    backup.run("verify", &["--live", "--endpoints", &cluster.endpoints()]).unwrap();
    drop(cluster);
    let count = if is_quick() { samples.len().min(8) } else { 200 };
    println!("{writes} calls, {last} revisions; {count} of {} samples are restored", samples.len());
    let check = |sample: &Sample| {
        let revision = format!("--rev={}", sample.revision);
        let restored = backup.restore(1, &[&revision, "--keep-revisions"]).unwrap();
        assert_eq!(Caller::of(&restored).sample(), *sample);
    };
    samples.shuffle(&mut rand::rng());
    // A start mostly waits for its election.
    std::thread::scope(|scope| {
        for share in samples[..count].chunks(count.div_ceil(4)) {
            scope.spawn(|| share.iter().for_each(check));
        }
    });
}

#[test]
fn folder_has_every_revision_despite_failures() {
    let dir = tempfile::tempdir().unwrap();
    let [real, link, next] = ["real", "link", "next"].map(|name| dir.path().join(name));
    std::fs::create_dir(&real).unwrap();
    let set_away = |is_away| {
        symlink(if is_away { "/dev/null".as_ref() } else { real.as_path() }, &next).unwrap();
        std::fs::rename(&next, &link).unwrap();
    };
    set_away(false);
    restores_equal_the_cluster(&Backup::in_folder(&link), &set_away);
}

#[test]
fn s3_has_every_revision_despite_failures() {
    let (s3, key) = (S3::start(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&key, [7; 32]).unwrap();
    let flags = vec![format!("--backup-key-file={}", key.path().display())];
    let backup = Backup { url: s3.url("backups/a/b"), flags };
    restores_equal_the_cluster(&backup, &|is_away| s3.set_away(is_away));

    let elsewhere = |path| Backup { url: s3.url(path), flags: Vec::new() }.run("status", &[]);
    assert!(elsewhere("backups/c").unwrap_err().contains("has no backup"));
    assert!(elsewhere("none/a/b").unwrap_err().contains("the bucket does not exist"));
    let wrong = [("AWS_ACCESS_KEY_ID", "tester"), ("AWS_SECRET_ACCESS_KEY", "wrong")];
    let refusal = super::quorate_with(&wrong, &["backup", "status", &backup.url]).unwrap_err();
    assert!(refusal.contains("refuses AWS_SECRET_ACCESS_KEY"), "{refusal}");
}

#[test]
fn loss_of_all_disks_costs_at_most_two_seconds() {
    require_long_run();
    let (s3, folder) = (S3::start(), tempfile::tempdir().unwrap());
    for round in 0..10 {
        let backup = match round % 2 {
            0 => Backup::in_folder(&folder.path().join(round.to_string())),
            _ => Backup { url: s3.url(&format!("backups/{round}")), flags: Vec::new() },
        };
        let mut cluster = backup.start(3, &[]);
        let addrs: Vec<_> = cluster.members.iter().map(|member| member.client).collect();
        let load = Load::start(&addrs, 16, Duration::from_millis(1));
        sleep(Duration::from_millis(rand::random_range(3_000..5_000)));
        cluster.members.iter_mut().for_each(Member::kill);
        let (killed_at, operations) = (load.recorder.now(), load.stop());
        drop(cluster);
        let restored = backup.restore(3, &["--keep-revisions"]).unwrap();
        let revision = Caller::of(&restored).sample().revision;
        let is_lost =
            |call: &Call| matches!(call, Call::Put(..)) && call.revision() > Some(revision);
        let first = operations.iter().filter(|it| is_lost(&it.call)).map(|it| it.returned).min();
        let lost = Duration::from_nanos(killed_at.saturating_sub(first.unwrap_or(killed_at)));
        println!("{}: the writes of the last {lost:?} are lost", backup.url);
        assert!(revision > 100 && lost <= Duration::from_secs(2));
    }
}
