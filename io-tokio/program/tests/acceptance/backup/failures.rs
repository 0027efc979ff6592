//! Leaders are killed, the bucket stops, and all disks are lost, under load.
//!
//! ```text
//! QUORATE_BACKUP_SAMPLES=200   states that are restored and compared; a multiple of 9 is taken
//! QUORATE_BACKUP_OUTAGE=60     seconds for which the bucket is away, at least
//! ```

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::time::Duration;

use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::{authpb, etcdserverpb as pb};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::Backup;
use crate::support::api::{Api, leader_of};
use crate::support::history::Call;
use crate::support::load::Load;
use crate::support::s3::S3;
use crate::support::{Cluster, DEADLINE, Member, is_quick, number_from, wait_for, wait_for_some};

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
        Self(cluster.members.iter().map(Member::api).collect())
    }

    fn call<T: Default>(&self, call: impl AsyncFn(Channel) -> Result<Response<T>, Status>) -> T {
        let mut apis = self.0.iter().cycle();
        wait_for_some("an answer", || match apis.next()?.call(DEADLINE, &call) {
            Ok(answer) => Some(answer),
            Err(status) => DONE_ALREADY.contains(&status.code()).then(T::default),
        })
    }

    fn put(&self, key: String, lease: i64) -> i64 {
        let put = pb::PutRequest { key: key.into(), lease, ..Default::default() };
        self.call(async |it| KvClient::new(it).put(put.clone()).await).header.unwrap().revision
    }

    /// Changes leases, users and the compaction, which nobody else does. Puts first, so that these
    /// changes get a later revision than the last sample.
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

/// Kills a leader before, during and after an outage of the bucket. Returns samples from the time
/// before each kill, from the time without that member, and from the time after its return.
fn disturb(cluster: &mut Cluster, load: &Load, set_away: &dyn Fn(bool)) -> Vec<Sample> {
    let caller = Caller::of(cluster);
    let mut samples = Vec::new();
    let mut take_samples = || {
        for _ in 0..number_from("QUORATE_BACKUP_SAMPLES", 18).div_ceil(9) {
            caller.change(samples.len() as i64 + 1);
            load.wait_for_acks(rand::random_range(0..100));
            samples.push(caller.sample());
        }
    };
    for is_away in [false, true, false] {
        set_away(is_away);
        take_samples();
        let leader = leader_of(cluster);
        cluster.members[leader].kill();
        take_samples();
        cluster.members[leader].start();
        take_samples();
        let outage = number_from("QUORATE_BACKUP_OUTAGE", 3) as f64;
        let shows_outage = |it: &Member| it.metric("quorate_backup_lag_seconds") > outage;
        if is_away {
            wait_for("the outage in the metric", || cluster.members.iter().any(shows_outage));
        }
    }
    samples
}

fn restores_equal_the_cluster(backup: &Backup, set_away: &dyn Fn(bool)) {
    let mut cluster = backup.start(3, &[]);
    let load = Load::start(&cluster.clients(), 8, Duration::from_millis(20));
    let samples = disturb(&mut cluster, &load, set_away);
    load.stop();
    let last = Caller::of(&cluster).put("round".into(), 0);
    backup.wait_until_it_has(last);
    let is_whole = || matches!(backup.spans()[..], [(1, end)] if end >= last);
    wait_for("all backlogs to be uploaded", is_whole);
    backup.run("verify", &["--live", "--endpoints", &cluster.endpoints()]).unwrap();
    drop(cluster);
    let check = |sample: &Sample| {
        let revision = format!("--rev={}", sample.revision);
        let restored = backup.restore(1, &[&revision, "--keep-revisions"]).unwrap();
        assert_eq!(Caller::of(&restored).sample(), *sample);
    };
    // A quick run restores one state each from before, during and after the absence of a leader.
    let step = if is_quick() { samples.len().div_ceil(9) } else { 1 };
    let samples: Vec<Sample> = samples.into_iter().rev().step_by(step).collect();
    // A start mostly waits for its election.
    std::thread::scope(|scope| {
        for share in samples.chunks(samples.len().div_ceil(4)) {
            scope.spawn(|| share.iter().for_each(check));
        }
    });
}

/// All members die while they write and upload. The core's tests of the backup check how soon a
/// leader uploads, which limits the loss.
fn loss_of_all_disks_costs_only_the_last_writes(backup: &Backup) {
    let mut cluster = backup.start(3, &[]);
    let load = Load::start(&cluster.clients(), 16, Duration::from_millis(1));
    load.wait_for_acks(200);
    let uploaded = Caller::of(&cluster).put("uploaded".into(), 0);
    backup.wait_until_it_has(uploaded);
    load.wait_for_acks(rand::random_range(0..1_000));
    cluster.members.iter_mut().for_each(Member::kill);
    let operations = load.stop();
    let restored = backup.restore(3, &["--keep-revisions"]).unwrap();
    let revision = Caller::of(&restored).sample().revision;
    assert!(revision >= uploaded);
    let changes = restored.members[0].api().changes_until(revision).unwrap();
    for call in operations.iter().map(|it| &it.call) {
        if let (Call::Put(put, _), Some(at)) = (call, call.revision().filter(|at| *at <= revision))
        {
            assert_eq!(changes[&at][0].kv.as_ref().unwrap().value, put.value, "revision {at}");
        }
    }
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
#[release_tier(covered_by = "backup::failures::folder_has_every_revision_despite_failures")]
fn s3_has_every_revision_despite_failures() {
    let s3 = S3::start();
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, [7; 32]).unwrap();
    let flags = vec![format!("--backup-key-file={}", key.path().display())];
    let backup = Backup { url: s3.url("backups/a/b"), flags };
    restores_equal_the_cluster(&backup, &|is_away| s3.set_away(is_away));
    loss_of_all_disks_costs_only_the_last_writes(&Backup::at(s3.url("backups/lost")));

    let elsewhere = |path| Backup::at(s3.url(path)).run("status", &[]);
    assert!(elsewhere("backups/c").unwrap_err().contains("has no backup"));
    assert!(elsewhere("none/a/b").unwrap_err().contains("the bucket does not exist"));
    let wrong = [("AWS_ACCESS_KEY_ID", "tester"), ("AWS_SECRET_ACCESS_KEY", "wrong")];
    let refusal = super::quorate_with(&wrong, &["backup", "status", &backup.url]).unwrap_err();
    assert!(refusal.contains("refuses AWS_SECRET_ACCESS_KEY"), "{refusal}");
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/backup/mod.rs")]
fn folder_is_restored_after_the_loss_of_all_disks() {
    loss_of_all_disks_costs_only_the_last_writes(&Backup::temporary().1);
}
