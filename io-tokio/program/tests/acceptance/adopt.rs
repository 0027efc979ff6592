//! Converts data directories of etcd members for Quorate, without any loss.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;

use crate::support::files::{files, tree};
use crate::support::offline::{BlockingClient, Contents, Tool, ctl, ctl_all, text};
use crate::support::{self, Cluster, reference_etcd};

/// A real etcd cluster of this size, with some contents.
fn etcd(size: usize) -> Cluster {
    etcd_with(size, &[])
}

/// Like `etcd`, with more flags.
fn etcd_with(size: usize, flags: &[&str]) -> Cluster {
    let flags = [&["--bcrypt-cost=4"], flags].concat();
    let cluster = Cluster::start_program(&reference_etcd::find(), size, &flags);
    BlockingClient::new(cluster.members[0].client).fill();
    cluster
}

/// Restarts all members as Quorate, each with its own data.
fn start_as_ours(cluster: &mut Cluster) {
    cluster.members.iter_mut().for_each(|member| member.program = support::program());
    cluster.start_prepared();
}

/// Compares the current contents with the earlier ones, up to the revision at that time.
fn check_kept(client: &BlockingClient, before: &Contents, more: usize) {
    let now = client.contents();
    assert_eq!(now.revision, before.revision + more as i64);
    assert_eq!(now.kvs.len(), before.kvs.len() + more);
    assert_eq!(now.hashes[..before.hashes.len()], before.hashes);
    assert_eq!(now.leases, before.leases);
}

/// The owner and the mode of everything below a folder.
type Access = BTreeSet<(bool, u32, u32, u32)>;

fn access(folder: &Path) -> Access {
    let found = tree(folder).into_iter().map(|it| fs::symlink_metadata(it).expect("our own file"));
    found.map(|it| (it.is_dir(), it.uid(), it.gid(), it.mode())).collect()
}

/// The names and bytes of all files below a folder.
fn read_all(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let name = |path: &Path| path.strip_prefix(folder).expect("a path below it").to_owned();
    files(folder).iter().map(|path| (name(path), fs::read(path).expect("a file"))).collect()
}

/// Gives everything below a folder to this user, if the test may, and to a group of readers.
fn give(folder: &Path, owner: u32) {
    for path in tree(folder) {
        let mode = if path.is_dir() { 0o750 } else { 0o640 };
        fs::set_permissions(&path, Permissions::from_mode(mode)).expect("our own file");
        // Only root can do this.
        let _ = chown(path, Some(owner), Some(owner));
    }
}

#[test]
fn stopped_member_is_adopted_in_place() {
    let mut cluster = etcd(1);
    let client = BlockingClient::new(cluster.members[0].client);
    let before = client.contents();
    let members = client.members();
    let data_dir = text(&cluster.members[0].data_dir).to_owned();
    let (_, error_output) = Tool::ours().fail(&["adopt", &data_dir, "--timeout=100ms"]);
    assert!(error_output.contains("in use by another process"), "{error_output}");
    cluster.members[0].stop();

    let source = cluster.members[0].data_dir.join("member");
    let original = read_all(&source);
    cluster.members[0].program = support::program();
    assert!(cluster.members[0].fail_to_start().contains("`quorate utl adopt` makes it Quorate's"));
    give(&cluster.members[0].data_dir, 12_345);
    let expected = access(&source);
    Tool::ours().run(&["adopt", &data_dir]);
    assert_eq!(access(&source), expected);
    let kept = cluster.members[0].data_dir.join("member.etcd");
    assert!(read_all(&kept) == original, "the original was changed");
    Tool::ours().run(&["check", &data_dir]);
    start_as_ours(&mut cluster);
    check_kept(&client, &before, 0);
    assert_eq!(client.members(), members);
    client.put("and it goes on");
    check_kept(&client, &before, 1);

    cluster.members[0].restart();
    check_kept(&client, &before, 1);
    let (_, error_output) = Tool::ours().fail(&["adopt", &data_dir]);
    assert!(error_output.contains("in Quorate's format already"), "{error_output}");
}

#[test]
fn entries_that_only_the_log_has_are_adopted() {
    // etcd would otherwise commit its database every 100 ms, perhaps just before the kill.
    let mut cluster = etcd_with(1, &["--backend-batch-interval=1h"]);
    let client = BlockingClient::new(cluster.members[0].client);
    let before = client.contents();
    let members = client.members();
    (0..20).for_each(|number| client.put(&format!("late/{number}")));
    cluster.members[0].kill();

    let from = cluster.members[0].data_dir.clone();
    let to = cluster.dir().join("adopted");
    let wal = cluster.dir().join("log");
    fs::rename(from.join("member/wal"), &wal).expect("a free name");
    let original = read_all(&from);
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
    assert!(read_all(&from) == original, "the original was changed");
    let (_, error_output) = Tool::ours().fail(&adopt);
    assert!(error_output.contains("holds a member already"), "{error_output}");
    fs::rename(&from, cluster.dir().join("etcds")).expect("a free name");
    fs::rename(&to, &from).expect("a free name");
    start_as_ours(&mut cluster);
    check_kept(&client, &before, 20);
    assert_eq!(client.members(), members);
}

#[test]
#[release_tier(covered_by = "adopt::entries_that_only_the_log_has_are_adopted")]
fn three_member_cluster_is_adopted() {
    // No call is repeated, so a slow disk must not cause an election.
    let mut cluster = etcd_with(3, &["--election-timeout=3000"]);
    let clients: Vec<BlockingClient> =
        cluster.members.iter().map(|m| BlockingClient::new(m.client)).collect();
    let before = clients[0].contents();
    let members = clients[0].members();
    (0..20).for_each(|number| clients[1].put(&format!("late/{number}")));
    cluster.members[0].stop();
    cluster.members[1].kill();
    cluster.members[2].kill();
    for member in &cluster.members {
        Tool::ours().run(&["adopt", text(&member.data_dir)]);
    }
    start_as_ours(&mut cluster);
    for one in &clients {
        check_kept(one, &before, 20);
        assert_eq!(one.members(), members);
    }
}

#[test]
fn users_and_permissions_are_adopted() {
    for has_snapshot in [false, true] {
        adopt_with_users(has_snapshot);
    }
}

fn adopt_with_users(has_snapshot: bool) {
    let mut cluster = etcd(1);
    let url = cluster.endpoints();
    ctl_all(&url, &["user add root:secret", "user grant-role root root", "auth enable"]);
    let member = &mut cluster.members[0];
    member.kill();
    // Some entries are only in the log, others are in the database, too.
    if has_snapshot {
        member.start();
        member.stop();
    }
    Tool::ours().run(&["adopt", text(&member.data_dir)]);
    start_as_ours(&mut cluster);
    let refused = cluster.members[0].api().put("k", Vec::new()).expect_err("nobody may");
    assert_eq!(refused.message(), "etcdserver: user name is empty");
    ctl_all(&url, &["put k v --user=root:secret"]);
    let status = ctl(&url, "auth status --user=root:secret").expect("an answer");
    assert!(status.ends_with("AuthRevision: 3\n"), "{status}");
}

#[test]
fn data_that_would_be_served_differently_is_refused() {
    let mut cluster = etcd(1);
    let member = &mut cluster.members[0];
    member.api().downgrade(DowngradeAction::Enable, "3.6").expect("a downgrade");
    member.stop();
    let (code, error_output) = Tool::ours().fail(&["adopt", text(&member.data_dir)]);
    assert_eq!(code, 1);
    assert!(error_output.contains("a downgrade is in progress"), "{error_output}");
    assert!(!member.data_dir.join("member.etcd").exists());
}
