//! Converts data directories of etcd members for Quorate, without any loss.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::time::Duration;

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use rustix::process::Signal;

use crate::support::offline::{BlockingClient, Contents, Tool, files, text};
use crate::support::{self, Cluster, Member, Options, reference_etcd};

const END_MAX: Duration = Duration::from_secs(20);

/// A real etcd cluster of this size, with some contents.
fn etcd(etcd_program: &Path, size: usize) -> Cluster {
    let mut cluster = Cluster::prepare(size, &Options::default());
    cluster.members.iter_mut().for_each(|member| member.program = etcd_program.to_owned());
    cluster.members.iter_mut().for_each(Member::spawn);
    cluster.members.iter_mut().for_each(Member::wait_until_ready);
    BlockingClient::new(cluster.members[0].client).fill();
    cluster
}

fn stop(member: &mut Member) {
    member.signal(Signal::TERM);
    member.wait_for_exit();
}

/// Restarts all members as Quorate, each with its own data.
fn start_as_ours(cluster: &mut Cluster) {
    cluster.members.iter_mut().for_each(|member| member.program = support::program());
    cluster.members.iter_mut().for_each(Member::spawn);
    cluster.members.iter_mut().for_each(Member::wait_until_ready);
}

/// Compares the current contents with the earlier ones, up to the revision at that time.
fn check_kept(asked: &BlockingClient, before: &Contents, more: usize) {
    let now = asked.contents();
    assert_eq!(now.revision, before.revision + more as i64);
    assert_eq!(now.kvs.len(), before.kvs.len() + more);
    assert_eq!(now.hashes[..before.hashes.len()], before.hashes);
    assert_eq!(now.leases, before.leases);
}

/// The owner and the mode of everything below a folder.
type Access = BTreeSet<(bool, u32, u32, u32)>;

fn access(path: &Path) -> Access {
    let found = fs::symlink_metadata(path).expect("our own file");
    let mut all = Access::from([(found.is_dir(), found.uid(), found.gid(), found.mode())]);
    if found.is_dir() {
        let entries = fs::read_dir(path).expect("a folder");
        all.extend(entries.flat_map(|entry| access(&entry.expect("an entry").path())));
    }
    all
}

/// Gives everything below a folder to this user, if the test may, and to a group of readers.
fn give(path: &Path, owner: u32) {
    let is_folder = path.is_dir();
    let mode = if is_folder { 0o750 } else { 0o640 };
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("our own file");
    // Only root can do this.
    let _ = chown(path, Some(owner), Some(owner));
    if is_folder {
        let entries = fs::read_dir(path).expect("a folder");
        entries.for_each(|entry| give(&entry.expect("an entry").path(), owner));
    }
}

#[test]
fn stopped_member_is_adopted_in_place() {
    let etcd_program = reference_etcd::find();
    let mut cluster = etcd(&etcd_program, 1);
    let asked = BlockingClient::new(cluster.members[0].client);
    let (before, members) = (asked.contents(), asked.members());
    let data_dir = text(&cluster.members[0].data_dir).to_owned();
    let (_, error_output) = Tool::ours().fail(&["adopt", &data_dir, "--timeout=100ms"]);
    assert!(error_output.contains("in use by another process"), "{error_output}");
    stop(&mut cluster.members[0]);

    let source = cluster.members[0].data_dir.join("member");
    let bytes = |folder: &Path| files(folder).into_iter().map(|(_, it)| it).collect::<Vec<_>>();
    let original = bytes(&source);
    cluster.members[0].program = support::program();
    cluster.members[0].spawn();
    assert!(!cluster.members[0].wait_for_exit().success());
    assert!(cluster.members[0].log().contains("`quorate utl adopt` makes it Quorate's"));
    give(&cluster.members[0].data_dir, 12_345);
    let expected = access(&source);
    Tool::ours().run(&["adopt", &data_dir]);
    assert_eq!(access(&source), expected);
    let kept = cluster.members[0].data_dir.join("member.etcd");
    assert!(bytes(&kept) == original, "the original was changed");
    Tool::ours().run(&["check", &data_dir]);
    start_as_ours(&mut cluster);
    check_kept(&asked, &before, 0);
    assert_eq!(asked.members(), members);
    asked.put("and it goes on");
    check_kept(&asked, &before, 1);

    cluster.members[0].kill();
    cluster.members[0].start();
    check_kept(&asked, &before, 1);
    let (_, error_output) = Tool::ours().fail(&["adopt", &data_dir]);
    assert!(error_output.contains("in Quorate's format already"), "{error_output}");
}

#[test]
fn entries_that_only_the_log_has_are_adopted() {
    let etcd_program = reference_etcd::find();
    let mut cluster = etcd(&etcd_program, 1);
    let asked = BlockingClient::new(cluster.members[0].client);
    let (before, members) = (asked.contents(), asked.members());
    (0..20).for_each(|number| asked.put(&format!("late/{number}")));
    cluster.members[0].kill();

    let (from, to) = (cluster.members[0].data_dir.clone(), cluster.dir().join("adopted"));
    let wal = cluster.dir().join("log");
    std::fs::rename(from.join("member/wal"), &wal).expect("a free name");
    let original = files(&from);
    let adopt = ["adopt", text(&from), "--wal-dir", text(&wal), "--data-dir", text(&to)];
    give(&from, 12_345);
    let expected = access(&from);
    let (_, remarks) = Tool::ours().run(&adopt);
    assert!(!remarks.contains(" 0 more in the log"), "{remarks}");
    assert_eq!(access(&to), expected);
    // An existing folder keeps its owner.
    let prepared = cluster.dir().join("prepared");
    fs::create_dir(&prepared).expect("a free name");
    give(&prepared, 23_456);
    let owner = fs::metadata(&prepared).expect("our own folder").uid();
    Tool::ours().run(&[&adopt[..5], &[text(&prepared)]].concat());
    assert!(access(&prepared).iter().all(|(_, uid, ..)| *uid == owner));
    assert!(files(&from) == original, "the original was changed");
    let (_, error_output) = Tool::ours().fail(&adopt);
    assert!(error_output.contains("holds a member already"), "{error_output}");
    std::fs::rename(&from, cluster.dir().join("etcds")).expect("a free name");
    std::fs::rename(&to, &from).expect("a free name");
    start_as_ours(&mut cluster);
    check_kept(&asked, &before, 20);
    assert_eq!(asked.members(), members);
}

#[test]
fn three_member_cluster_is_adopted() {
    let etcd_program = reference_etcd::find();
    let mut cluster = etcd(&etcd_program, 3);
    let asked: Vec<BlockingClient> =
        cluster.members.iter().map(|m| BlockingClient::new(m.client)).collect();
    let (before, members) = (asked[0].contents(), asked[0].members());
    (0..20).for_each(|number| asked[1].put(&format!("late/{number}")));
    stop(&mut cluster.members[0]);
    cluster.members[1].kill();
    cluster.members[2].kill();
    for member in &cluster.members {
        Tool::ours().run(&["adopt", text(&member.data_dir)]);
    }
    start_as_ours(&mut cluster);
    for one in &asked {
        check_kept(one, &before, 20);
        assert_eq!(one.members(), members);
    }
}

#[test]
fn users_and_permissions_are_adopted() {
    let etcd_program = reference_etcd::find();
    for has_snapshot in [false, true] {
        adopt_with_users(&etcd_program, has_snapshot);
    }
}

fn adopt_with_users(etcd_program: &Path, has_snapshot: bool) {
    let mut cluster = etcd(etcd_program, 1);
    let member = &mut cluster.members[0];
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    runtime.block_on(async {
        let mut auth = AuthClient::new(support::api::channel(member.client));
        let (name, password) = ("root".to_owned(), "secret".to_owned());
        let user = pb::AuthUserAddRequest { name, password, ..Default::default() };
        auth.user_add(user).await.expect("a user");
        let (user, role) = ("root".to_owned(), "root".to_owned());
        let grant = pb::AuthUserGrantRoleRequest { user, role };
        auth.user_grant_role(grant).await.expect("a role");
        auth.auth_enable(pb::AuthEnableRequest {}).await.expect("authentication");
    });
    member.kill();
    // Some entries are only in the log, others are in the database, too.
    if has_snapshot {
        member.start();
        stop(member);
    }
    Tool::ours().run(&["adopt", text(&member.data_dir)]);
    start_as_ours(&mut cluster);
    let client = cluster.members[0].client;
    runtime.block_on(async {
        let channel = support::api::channel(client);
        let mut kv = KvClient::new(channel.clone());
        let put = pb::PutRequest { key: "k".into(), ..Default::default() };
        let refused = kv.put(put.clone()).await.expect_err("nobody may");
        assert_eq!(refused.message(), "etcdserver: user name is empty");
        let mut auth = AuthClient::new(channel);
        let (name, password) = ("root".to_owned(), "secret".to_owned());
        let ask = pb::AuthenticateRequest { name, password };
        let token = auth.authenticate(ask).await.expect("a token").into_inner().token;
        let mut call = tonic::Request::new(put);
        call.metadata_mut().insert("token", token.parse().expect("letters"));
        kv.put(call).await.expect("root may");
        let status = auth.auth_status(pb::AuthStatusRequest {}).await.expect("an answer");
        assert_eq!(status.into_inner().auth_revision, 3);
    });
}

#[test]
fn data_that_would_be_served_differently_is_refused() {
    let etcd_program = reference_etcd::find();
    let mut cluster = etcd(&etcd_program, 1);
    let member = &mut cluster.members[0];
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let mut maintenance = MaintenanceClient::new(support::api::channel(member.client));
        let action = pb::downgrade_request::DowngradeAction::Enable as i32;
        let downgrade = pb::DowngradeRequest { action, version: "3.6".to_owned() };
        maintenance.downgrade(downgrade).await.expect("a downgrade");
    });
    stop(member);
    let (code, error_output) = Tool::ours().fail(&["adopt", text(&member.data_dir)]);
    assert_eq!(code, 1);
    assert!(error_output.contains("a downgrade is in progress"), "{error_output}");
    assert!(!member.data_dir.join("member.etcd").exists());
}
