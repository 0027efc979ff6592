//! Everything that the release `0701b81` offered still works: commands, flags, variables, keys of
//! the configuration file, metrics, pages, gRPC methods, and its data.
//!
//! | List in `released/` | Names | Used by |
//! |---|---|---|
//! | `commands.txt` | commands of all programs, with their flags | `session.txt`, `quorate-*.txt` |
//! | `flags.txt` | flags of the server, and its variables | `servers.txt` |
//! | `keys.txt` | nested keys of the configuration file, and their flags | `servers.txt` |
//! | `metrics.txt` | metrics with types and labels | `pages.rs` |
//! | `methods.txt` | gRPC methods, and the answer to an empty message | `pages.rs` |
//! | `pages.txt` | HTTP requests, and the status of the answer | `pages.rs` |
//!
//! `0701b81.tar.gz` is its data, `398ebc1.tar.gz` is data with layout 2, `307bf42e.tar.gz` is data
//! with layout 3 and its backup, and `28a546f6.tar.gz` is a cluster with `--join` and its backup.
//! `etcd.tar.gz` is data of etcd 3.7 for `quorate utl adopt`.
//!
//! ```text
//! QUORATE_ACCEPT_SERVER=path   test this server. Simulators are expected beside it: quorate-sim
//!                              beside quorate, old-quorate-sim beside old-quorate
//! QUORATE_WRITE_RELEASED=1     renew the lists from that server, which is a new release
//! QUORATE_START_KILLS=200      kill a first start at so many moments
//! QUORATE_MOVE_KILLS=50        kill the move to segments at so many, not only between its steps
//! ```
//!
//! A server cannot list its nested keys and its pages: add new ones by hand. After they are
//! renewed, a test fails until a line here uses each new flag and command. The release must pass
//! these tests itself.

mod lists;
mod pages;
mod running;
mod servers;
mod session;

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::support::held::has_test_points;
use crate::support::machines::Machines;
use crate::support::offline::{self, ctl_command, outcome};
use crate::support::{
    Cluster, Member, Options, is_quick, let_pass, number_from, program, require_quorate, wait_for,
};

/// Unpacks an archive of `released/`.
fn unpack(archive: &str, to: &Path) {
    let mut unpack = Command::new("tar");
    unpack.arg("-xzf").arg(lists::path(archive)).arg("-C").arg(to);
    assert!(unpack.status().expect("tar").success());
}

/// The output of the member's own client.
fn ctl(member: &Member, user: &str, words: &str) -> String {
    let output =
        ctl_command(&member.url(), words).args(["--user", user]).output().expect("a client");
    let printed = [output.stdout, output.stderr].concat();
    String::from_utf8(printed).expect("text").trim().replace(&member.url(), "")
}

/// A member with the data of the release, which was killed while some entries were only in its log.
///
/// The archive contains `data/`, the directory of a single member. Segments and journals are
/// truncated where their zeros begin.
fn prepare_released() -> Cluster {
    prepare_from("0701b81.tar.gz")
}

fn prepare_from(archive: &str) -> Cluster {
    let cluster = Cluster::prepare(1, &Options::steady(&[]));
    unpack(archive, cluster.dir());
    std::fs::rename(cluster.dir().join("data"), &cluster.members[0].data_dir).expect("a name");
    cluster
}

fn assert_whole(member: &Member) {
    let keys = ctl(member, "root:pw", "get a --from-key --keys-only");
    assert_eq!(keys.lines().filter(|line| !line.is_empty()).count(), 31);
    assert_eq!(ctl(member, "root:pw", "endpoint hashkv"), ", 2218772713, 75");
    let hash = ctl(member, "root:pw", "endpoint hashkv -w json");
    assert!(hash.contains("\"compact_revision\":30"), "{hash}");
    let lease = ctl(member, "root:pw", "lease timetolive 74d7a29c85864841 --keys");
    assert!(lease.ends_with("attached keys([leased])"), "{lease}");
    assert_eq!(ctl(member, "alice:pa", "get k1"), "k1\nv41");
    assert!(ctl(member, "alice:pa", "get after1").contains("permission denied"));
}

fn assert_whole_with_layout_2(member: &Member) {
    assert_eq!(ctl(member, "root:pw", "endpoint hashkv"), ", 4087357957, 104");
    assert!(ctl(member, "root:pw", "get big/005 --rev 25").contains("round 1 of key 5;"));
    assert!(ctl(member, "root:pw", "lease timetolive 1234 --keys").ends_with("([leased])"));
    assert_eq!(ctl(member, "alice:pa", "get k1"), "k1\nv41");
}

/// The first start is killed between the steps of the move, or some milliseconds into it.
#[test]
fn data_of_both_layouts_moves_to_segments_and_stays_whole_although_killed() {
    require_quorate();
    let releases: [(_, fn(&Member)); 2] =
        [("0701b81.tar.gz", assert_whole), ("398ebc1.tar.gz", assert_whole_with_layout_2)];
    for (archive, assert_whole) in releases {
        let steps = ["defragment", "records-copied", "defragment-step"].map(|point| (point, None));
        let moments = 0..number_from("QUORATE_MOVE_KILLS", 0);
        let moments = moments.map(|it| ("defragment", Some(Duration::from_millis(it))));
        let steps = steps.into_iter().filter(|it| !is_quick() || it.0 == "records-copied");
        for (point, moment) in steps.chain(moments) {
            let mut cluster = prepare_from(archive);
            let member = &mut cluster.members[0];
            let mut held = has_test_points().then(|| member.hold(point));
            member.start();
            assert_whole(member);
            let store = member.data_dir.join("member/store");
            let note = store.join("older-releases-cannot-read-this-store.incoming");
            wait_for("the new format", || note.exists());
            held.iter().for_each(|held| held.wait_until_reached());
            if let Some(moment) = moment {
                held = None;
                let_pass(moment);
            }
            member.kill();
            drop(held);
            member.start();
            assert_whole(member);
            let records = store.join("0000000000000001/records");
            wait_for("segments", || records.read_dir().is_ok_and(|it| it.count() > 0));
            member.restart();
            assert_whole(member);
        }
    }
}

#[test]
fn released_backup_is_restored_and_goes_on_without_a_gap() {
    require_quorate();
    let mut cluster = prepare_from("307bf42e.tar.gz");
    let [url, key] =
        ["backup", "backup.key"].map(|it| cluster.dir().join(it).display().to_string());
    let url = format!("file://{url}");
    let backup = |words: &[&str]| {
        let mut command = Command::new(program());
        let output = command.arg("backup").args(words).args([&url, "--backup-key-file", &key]);
        let output = output.output().expect("a tool");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).expect("text")
    };
    let assert_whole = |member: &Member| {
        assert_eq!(ctl(member, "root:pw", "endpoint hashkv"), ", 70970046, 52");
        assert!(ctl(member, "root:pw", "get big/005 --rev 44").contains("round 1 of key 5;"));
        assert!(ctl(member, "root:pw", "lease timetolive 1234 --keys").ends_with("([leased])"));
        assert_eq!(ctl(member, "alice:pa", "get k1"), "k1\nv41");
    };
    let mut restored = Cluster::prepare(1, &Options::default());
    let data_dir = format!("--data-dir={}", restored.members[0].data_dir.display());
    let said = backup(&["restore", &data_dir, "--keep-revisions"]);
    assert!(said.contains("restored revision 52 "), "{said}");
    restored.members[0].start();
    assert_whole(&restored.members[0]);

    let member = &mut cluster.members[0];
    member.replace_flag("backup-url", &url);
    member.replace_flag("backup-key-file", &key);
    member.start();
    assert_whole(member);
    assert_eq!(ctl(member, "root:pw", "put upgraded 1"), "OK");
    wait_for("the change", || backup(&["status"]).contains("revision 53"));
    let status = backup(&["verify"]);
    let count = |word| status.matches(word).count();
    assert_eq!(
        [count("timeline "), count("span  revision 1 "), count("gap")],
        [1, 1, 0],
        "{status}"
    );
}

/// The archive has three killed members `m1` to `m3`, their secret, and their backup.
#[test]
fn released_cluster_with_join_opens_whole() {
    let mut machines = Machines::new(3, 3, &["--initial-cluster-token=etcd-cluster"]);
    let dir = machines.dir().to_owned();
    unpack("28a546f6.tar.gz", &dir);
    std::fs::copy(dir.join("quorate.secret"), &machines.secret.file).expect("the secret");
    let peers = [37002, 37004, 37006].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    for (at, member) in machines.cluster.members.iter_mut().enumerate() {
        let name = format!("m{}", at + 1);
        member.replace_flag("name", &name);
        member.replace_flag("data-dir", offline::text(&dir.join(name)));
        member.replace_flag("join", &peers.map(|peer| peer.to_string()).join(","));
        member.move_peer_port(peers[at]);
    }
    // Outgoing connections get ports of this range.
    wait_for("the stored ports", || peers.iter().all(|peer| TcpListener::bind(peer).is_ok()));
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    for at in 0..3 {
        assert_eq!(machines.ctl(at, "get k1").trim(), "k1\nlater");
        let hash = machines.ctl(at, "endpoint hashkv");
        assert!(hash.trim().ends_with(", 4106068192, 45"), "{hash}");
    }
    let keys = machines.ctl(0, "get ! --from-key --keys-only");
    assert_eq!(keys.split_whitespace().count(), 41);
    assert!(machines.ctl(0, "lease timetolive 1c25a2ccc704a92e --keys").contains("([leased])"));
}

#[test]
fn released_backup_with_heartbeats_is_restored_to_a_time() {
    require_quorate();
    let mut cluster = Cluster::prepare(1, &Options::default());
    unpack("28a546f6.tar.gz", cluster.dir());
    let mut restore = Command::new(program());
    restore.args(["backup", "restore", "--at=2026-12-31T15:45:37Z"]);
    restore.arg(format!("file://{}/backup", cluster.dir().display()));
    outcome(restore.arg("--data-dir").arg(&cluster.members[0].data_dir)).unwrap();
    cluster.members[0].start();
    assert_eq!(offline::ctl(&cluster.endpoints(), "get k1").unwrap().trim(), "k1\nv1");
}

/// The first start of a newer release may be interrupted at any moment.
#[test]
fn data_opens_whole_after_a_start_that_was_killed() {
    /// A start takes less, so the last ones are killed while they serve.
    const LATEST: Duration = Duration::from_millis(500);
    require_quorate();
    let moments = number_from("QUORATE_START_KILLS", if is_quick() { 2 } else { 8 }) as u32;
    for moment in 0..moments {
        let mut cluster = prepare_released();
        let member = &mut cluster.members[0];
        member.spawn();
        let_pass(LATEST * moment / moments);
        member.restart();
        assert_whole(member);
    }
}
