//! Snapshots from Quorate to etcd and back: all contents arrive, and damaged snapshots are refused.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;

use crate::support::api::{Api, channel};
use crate::support::files::SmallDisk;
use crate::support::offline::{BlockingClient, Contents, Tool, ctl, ctl_all, text};
use crate::support::secured::flag;
use crate::support::{self, Cluster, Options, reference_etcd, wait_for_async};

/// A Quorate member with contents, and its snapshot.
fn saved() -> (Cluster, Contents, PathBuf) {
    let cluster = Cluster::start_steady(1, &[]);
    let client = BlockingClient::new(cluster.members[0].client);
    client.fill();
    let file = cluster.dir().join("ours.db");
    client.save(&file);
    let contents = client.contents();
    (cluster, contents, file)
}

/// A server, and its tool for restores.
struct Product {
    server: PathBuf,
    tool: Tool,
}

impl Product {
    fn ours() -> Self {
        Self { server: support::program(), tool: Tool::ours() }
    }

    fn etcd() -> Self {
        Self { server: reference_etcd::find(), tool: Tool::etcdutl() }
    }

    /// Restores a new single member from `file`, and starts it.
    fn restore(&self, file: &Path, more: &[&str]) -> Cluster {
        let mut cluster = Cluster::prepare(1, &Options::default());
        self.tool.restore(file, &cluster.members[0], more);
        cluster.members[0].program.clone_from(&self.server);
        cluster.start_prepared();
        cluster
    }

    /// Like `restore`, and reads the member's contents.
    fn restored(&self, file: &Path, more: &[&str]) -> (Cluster, Contents) {
        let cluster = self.restore(file, more);
        let client = BlockingClient::new(cluster.members[0].client);
        let peer_urls: Vec<_> = client.members().1.into_iter().map(|(_, urls)| urls).collect();
        assert_eq!(peer_urls, [[cluster.members[0].peer_url()]]);
        (cluster, client.contents())
    }
}

#[test]
fn snapshot_round_trips_through_etcd() {
    let reference = Product::etcd();
    let (_ours, before, file) = saved();
    let (etcd, there) = reference.restored(&file, &[]);
    assert_eq!(there, before);

    let client = BlockingClient::new(etcd.members[0].client);
    client.put("written by etcd");
    let back = etcd.dir().join("etcds.db");
    client.save(&back);
    let there = client.contents();
    assert_eq!(Product::ours().restored(&back, &[]).1, there);
}

/// Two of these records fill a leaf, and 123 leaves a branch.
#[test]
fn etcd_compacts_snapshots_whose_last_branch_is_nearly_empty_or_full() {
    let reference = Product::etcd();
    let ours = Cluster::start_steady(1, &[]);
    let api = ours.members[0].api();
    let file = ours.dir().join("ours.db");
    let put = |key: String| api.put(&key, vec![b'v'; 1_900]).expect("a put");
    let mut written = 0;
    for leaves in [123, 124, 125, 245, 246, 247] {
        for row in 2 * written..2 * (leaves - 1) {
            put(format!("key {row}"));
        }
        written = leaves;
        // The compaction leaves half of the last leaf, which bbolt merges with a sibling.
        put(format!("last {leaves}"));
        let revision = put(format!("last {leaves}"));
        BlockingClient::new(ours.members[0].client).save(&file);
        let etcd = reference.restore(&file, &[]);
        let compacted = etcd.members[0].api().compact_physically(revision);
        compacted.unwrap_or_else(|status| panic!("{leaves} leaves: {status}"));
        let keys = |api: &Api| api.range_all(false).expect("all keys").kvs;
        assert!(keys(&etcd.members[0].api()) == keys(&api), "{leaves} leaves");
    }
}

#[test]
fn stopped_member_is_exported_to_etcd_with_all_log_entries() {
    let reference = Product::etcd();
    let mut etcd = Cluster::start_program(&reference.server, 1, &[]);
    let member = &mut etcd.members[0];
    let client = BlockingClient::new(member.client);
    client.fill();
    member.stop();
    // From now on, entries are only in the log, also after adoption.
    member.replace_flag("backend-batch-interval", "1h");
    member.start();
    (0..20).for_each(|number| client.put(&format!("late/{number}")));
    let before = client.contents();
    member.kill();
    let (_, remarks) = Tool::ours().run(&["adopt", text(&member.data_dir)]);
    assert!(!remarks.contains(" 0 more in the log"), "{remarks}");

    let file = etcd.dir().join("stopped.db");
    let data_dir = flag("data-dir", &etcd.members[0].data_dir);
    let save = ["snapshot", "save", text(&file), &data_dir];
    let (said, _) = Tool::ours().run(&save);
    assert_eq!(said, format!("Snapshot saved at {}\n", file.display()));
    let (_, there) = reference.restored(&file, &[]);
    assert_eq!(there, before);

    // The member itself goes on, and is not saved while it runs.
    etcd.members[0].program = support::program();
    etcd.members[0].start();
    assert_eq!(client.contents(), before);
    client.put("written by Quorate");
    let before = client.contents();
    let (_, error_output) = Tool::ours().fail(&[&save[..], &["--timeout=100ms"]].concat());
    assert!(error_output.contains("stop the server that runs here first"), "{error_output}");
    etcd.members[0].kill();
    Tool::ours().run(&save);
    let (_, there) = reference.restored(&file, &[]);
    assert_eq!(there, before);
}

/// Everything about users and roles, and the refusal that a client without a login gets.
fn users(cluster: &Cluster) -> (Vec<String>, String) {
    let ask = |words| ctl(&cluster.endpoints(), &format!("{words} --user=root:rpw")).expect(words);
    let answers = ["auth status", "user list", "role get app", "user get alice"].map(ask);
    let refused = cluster.members[0].api().put("a", Vec::new()).expect_err("nobody may");
    (answers.into(), refused.message().to_owned())
}

#[test]
fn users_round_trip_through_etcd() {
    let products = [Product::etcd(), Product::ours()];
    let mut cluster = Cluster::start_steady(1, &["--bcrypt-cost=4"]);
    let set_up = "user add root:rpw;user add alice:apw;role add app;\
                  role grant-permission app readwrite a b;user grant-role root root;\
                  user grant-role alice app;auth enable";
    ctl_all(&cluster.endpoints(), &set_up.split(';').collect::<Vec<_>>());
    let before = users(&cluster);
    for product in products {
        let file = cluster.dir().join("saved.db");
        ctl_all(&cluster.endpoints(), &[&format!("snapshot save {} --user=root:rpw", text(&file))]);
        cluster = product.restore(&file, &[]);
        assert_eq!(users(&cluster), before);
    }
}

#[test]
fn revisions_are_bumped_as_by_etcdutl() {
    let reference = Product::etcd();
    let (_cluster, before, file) = saved();
    let lift = ["--bump-revision=1000", "--mark-compacted"];
    let (_etcd, there) = reference.restored(&file, &lift);
    let (_ours, here) = Product::ours().restored(&file, &lift);
    assert_eq!(here, there);
    assert_eq!(here.revision, before.revision + 1_000);
    assert_eq!(here.kvs, before.kvs);
}

#[test]
fn utl_output_equals_etcdutl() {
    let etcdutl = Tool::etcdutl();
    let (cluster, before, file) = saved();
    // etcdutl's hashkv writes to the file, which invalidates its checksum.
    let copy = cluster.dir().join("copy.db");
    fs::copy(&file, &copy).expect("a copy");
    for format in ["simple", "fields", "json", "table"] {
        let status = ["snapshot", "status", text(&file), "-w", format];
        assert_eq!(Tool::ours().run(&status).0, etcdutl.run(&status).0);
        for revision in [0, before.revision - 20] {
            let rev = format!("--rev={revision}");
            let hash = |file| ["hashkv", text(file), "-w", format, &rev].map(str::to_owned);
            let printed = |tool: &Tool, file| {
                let words = hash(file);
                tool.run(&words.each_ref().map(String::as_str)).0
            };
            assert_eq!(printed(&Tool::ours(), &file), printed(&etcdutl, &copy));
        }
    }
    for words in [
        &["snapshot", "status", text(&file), "-w", "protobuf"][..],
        &["snapshot", "status", text(&file), "-w", "nonsense"],
        &["snapshot", "restore", text(&file), "--bump-revision=5"],
        &["snapshot", "status", "no such file"],
        &["hashkv", text(&file), "--rev=9999"],
        &["defrag"],
        &["nonsense"],
    ] {
        assert_eq!(Tool::ours().fail(words).0, etcdutl.fail(words).0, "{words:?}");
    }
    assert_eq!(Tool::ours().run(&["version"]), etcdutl.run(&["version"]));
}

#[test]
fn snapshot_saved_during_a_downgrade_is_restored_as_by_etcd() {
    use pb::downgrade_request::DowngradeAction::{Cancel, Enable};
    let (cluster, before, file) = saved();
    let has_version = |api: &Api, version: &str| {
        support::wait_for(version, || api.status().expect("a status").storage_version == version);
    };
    let api = cluster.members[0].api();
    api.downgrade(Enable, "3.6").expect("a downgrade");
    has_version(&api, "3.6.0");
    ctl_all(&cluster.endpoints(), &[&format!("snapshot save {}", text(&file))]);
    for product in [Product::ours(), Product::etcd()] {
        let (restored, contents) = product.restored(&file, &[]);
        assert_eq!(contents, before);
        let api = restored.members[0].api();
        let downgrade = api.status().expect("a status").downgrade_info;
        assert!(downgrade.is_some_and(|it| it.enabled), "{:?}", product.server);
        api.downgrade(Cancel, "").expect("the downgrade's end");
        has_version(&api, "3.7.0");
    }
}

#[test]
fn restore_on_a_full_disk_leaves_nothing_behind() {
    let (cluster, _, file) = saved();
    let target = cluster.dir().join("small");
    let _disk = SmallDisk::mount(&target, 8 << 20);
    let restore = ["snapshot", "restore", text(&file), "--data-dir", text(&target)];
    let (_, error) = Tool::ours().fail(&restore);
    assert!(error.contains("No space left on device"), "{error}");
    assert_eq!(fs::read_dir(&target).expect("a folder").count(), 0);
}

#[test]
fn three_members_restore_one_snapshot() {
    let (_before, before, file) = saved();
    let mut cluster = Cluster::prepare(3, &Options::default());
    for member in &cluster.members {
        Tool::ours().restore(&file, member, &[]);
        let again = ["snapshot", "restore", text(&file), "--data-dir", text(&member.data_dir)];
        let (code, error_output) = Tool::ours().fail(&again);
        assert_eq!(code, 1);
        assert!(error_output.contains("not empty or could not be read"), "{error_output}");
    }
    cluster.start_prepared();
    for member in &cluster.members {
        let client = BlockingClient::new(member.client);
        assert_eq!(client.contents(), before);
        assert_eq!(client.members().1.len(), 3);
    }
    BlockingClient::new(cluster.members[1].client).put("and it goes on");
}

#[test]
fn damaged_snapshots_are_refused_and_leave_nothing_behind() {
    let (cluster, _, file) = saved();
    let good = fs::read(&file).expect("the snapshot");
    let bad = cluster.dir().join("bad.db");
    let target = cluster.dir().join("target");
    let refuse = |content: &[u8], flags: &[&str]| {
        fs::write(&bad, content).expect("a file");
        let restore = ["snapshot", "restore", text(&bad), "--data-dir", text(&target)];
        let (code, error_output) = Tool::ours().fail(&[&restore, flags].concat());
        assert_eq!(code, 1, "{error_output}");
        assert!(error_output.starts_with("Error: ") && !target.exists(), "{error_output}");
        error_output
    };
    let places = if support::is_quick() { 3 } else { 15 };
    for at in (0..good.len()).step_by(good.len() / places) {
        let mut changed = good.clone();
        changed[at] ^= 0x10;
        refuse(&changed, &[]);
        refuse(&good[..at], &[]);
    }
    let mut changed = good.clone();
    *changed.last_mut().expect("a byte") ^= 1;
    assert!(refuse(&changed, &[]).contains("expected sha256"));
    let database = &good[..good.len() - 32];
    assert!(refuse(database, &[]).contains("snapshot missing hash but --skip-hash-check=false"));
    refuse(&database[..database.len() - 4_096], &["--skip-hash-check"]);

    fs::write(&bad, database).expect("a file");
    Product::ours().restored(&bad, &["--skip-hash-check"]);
}

#[test]
fn data_of_stopped_member_is_checked() {
    let (mut cluster, before, _) = saved();
    let member = &mut cluster.members[0];
    let data_dir = text(&member.data_dir).to_owned();
    let check = ["check", &data_dir, "--timeout=100ms"];
    assert!(Tool::ours().fail(&check).1.contains("is held by another process"));
    member.stop();

    let (verdict, remarks) = Tool::ours().run(&check);
    assert!(verdict.ends_with(" is sound\n"), "{verdict}");
    let (revision, hash, compacted) = before.hashes[before.hashes.len() - 1];
    let words = format!("revision {revision}, compacted {compacted}, hash of keys {hash}");
    assert!(remarks.contains(&words), "{remarks}");
    Tool::ours().run(&["defrag", "--data-dir", &data_dir]);
    let hash = format!("{hash}, {revision}, {compacted}\n");
    assert_eq!(Tool::ours().run(&["hashkv", &data_dir]).0, hash);
    Tool::ours().run(&["migrate", "--data-dir", &data_dir, "--target-version=3.7"]);
    let migrate = ["migrate", "--data-dir", &data_dir, "--target-version=3.6"];
    assert!(Tool::ours().fail(&migrate).1.contains("save a snapshot"));

    let segment = support::wal::segments(&member.data_dir).remove(0);
    let mut content = fs::read(&segment).expect("a segment");
    content[2_000] ^= 1;
    fs::write(&segment, content).expect("a segment");
    let (_, error_output) = Tool::ours().fail(&check);
    assert!(error_output.contains("is damaged at offset"), "{error_output}");
}

/// A slow client gets the state at the time of its request.
#[test]
fn snapshot_is_stable_during_download() {
    let (cluster, before, file) = saved();
    let writer = cluster.members[0].api();
    let content = cluster.members[0].api().call(support::DEADLINE, async |channel| {
        let answer = MaintenanceClient::new(channel).snapshot(pb::SnapshotRequest {}).await?;
        let mut messages = answer.into_inner();
        let mut content = messages.message().await?.expect("one at least").blob.to_vec();
        let write = move || (0..50).all(|n| writer.put(&format!("late/{n}"), Vec::new()).is_ok());
        assert!(std::thread::spawn(write).join().expect("puts"));
        while let Some(message) = messages.message().await? {
            content.extend_from_slice(&message.blob);
        }
        Ok(tonic::Response::new(content))
    });
    fs::write(&file, content.expect("a snapshot")).expect("a file");
    let (printed, _) = Tool::ours().run(&["snapshot", "status", text(&file), "-w", "json"]);
    assert!(printed.contains(&format!("\"revision\":{},", before.revision)), "{printed}");
}

/// With the maximum number of slow downloads, the next one is refused until one of them ends.
#[test]
async fn concurrent_downloads_are_limited() {
    let cluster = Cluster::start_steady(1, &[]);
    let addr = cluster.members[0].client;
    // A connection buffers less than this.
    let put = move |n: u8| Api::new(addr).put(&format!("large/{n}"), vec![n; 1 << 20]).is_ok();
    assert!(std::thread::spawn(move || (0..8).all(put)).join().expect("puts"));
    let mut client = MaintenanceClient::new(channel(addr));
    let mut idle = Vec::new();
    let refused = loop {
        match client.snapshot(pb::SnapshotRequest {}).await {
            Ok(answer) => idle.push(answer),
            Err(status) => break status,
        }
    };
    assert_eq!(refused.message(), "etcdserver: too many requests");
    assert_eq!(idle.len(), 64);
    drop(idle.pop());
    let is_served = async || client.snapshot(pb::SnapshotRequest {}).await.is_ok();
    wait_for_async("another download", is_served).await;
}
