//! Members are started on the wrong data or with the wrong flags. No write is lost, no second
//! history is served, and the log says what to do.

use std::fs;
use std::path::{Path, PathBuf};

use crate::members::{admit, change, id_of};
use crate::support::api::{agreed_state, leader_of};
use crate::support::ctl::Ctl;
use crate::support::files::copy_folder;
use crate::support::offline::{Tool, ctl_all, text};
use crate::support::{
    Cluster, Member, Options, is_quick, program, reference_etcd, require_quorate, wait_for,
    wait_for_some,
};

const OTHER_HISTORY: &str = "has another history under cluster ID";

fn keys(member: &Member) -> usize {
    let api = member.api();
    wait_for_some("a read", || api.range_all(false).ok()).kvs.len()
}

fn put(member: &Member, key: &str) {
    let api = member.api();
    wait_for("a write", || api.put(key, b"1".to_vec()).is_ok());
}

fn wipe(member: &mut Member) {
    member.kill();
    fs::remove_dir_all(&member.data_dir).unwrap();
}

/// Starts a member that must end by itself with these words, and never serve.
fn assert_refuses(member: &mut Member, words: &str) {
    let log = member.fail_to_start();
    assert!(log.contains(words), "{log}");
}

/// Three members of that program with one key. Each one's flags name only those before it.
fn grown_cluster(server: PathBuf) -> (Cluster, Ctl) {
    require_quorate();
    let mut cluster = Cluster::start_program(&server, 1, &["--strict-reconfig-check=false"]);
    let ctl = Ctl::find(&cluster);
    for number in 1..3 {
        let mut new = cluster.prepare_joiner(number);
        new.program.clone_from(&server);
        let new = admit(&ctl, &cluster, new);
        cluster.members.push(new);
    }
    put(&cluster.members[0], "old");
    let ctl = ctl.at(cluster.members[1].url());
    change(&ctl.at(cluster.endpoints()), &["move-leader", &id_of(&ctl, &cluster.members[1])]);
    agreed_state(&cluster, 1);
    (cluster, ctl)
}

#[test]
#[release_tier(covered_by = "core/src/cluster/start/tests.rs")]
fn wiped_members_of_a_grown_cluster_get_its_data() {
    let (mut cluster, ctl) = grown_cluster(program());
    for number in [0, 1] {
        wipe(&mut cluster.members[number]);
        cluster.members[number].start();
        assert_eq!(keys(&cluster.members[number]), 1);
    }
    // The flags of the first member, after it was added again under another ID.
    let id = id_of(&ctl, &cluster.members[0]);
    let first = &mut cluster.members[0];
    wipe(first);
    change(&ctl, &["member", "remove", &id]);
    change(&ctl, &["member", "add", "m0", &format!("--peer-urls={}", first.peer_url())]);
    first.start();
    assert_eq!(keys(first), 1);
}

#[test]
fn wiped_first_member_waits_beside_etcd() {
    let (mut cluster, _) = grown_cluster(reference_etcd::find());
    let first = &mut cluster.members[0];
    wipe(first);
    first.program = program();
    for _ in 0..2 {
        first.spawn();
        first.wait_for_log("runs etcd, which sends no snapshot");
        assert!(!first.log().contains("became leader"));
        first.kill();
    }
}

#[test]
fn first_member_that_founded_a_second_cluster_stops_permanently() {
    let (mut cluster, _) = grown_cluster(program());
    cluster.members.iter_mut().for_each(Member::kill);
    let [first, others @ ..] = &mut cluster.members[..] else { unreachable!() };
    fs::remove_dir_all(&first.data_dir).unwrap();
    first.start();
    put(first, "stray");
    others.iter_mut().for_each(Member::spawn);
    wait_for("the second history to end", || first.has_ended());
    assert!(first.log().contains(OTHER_HISTORY), "{}", first.log());
    others.iter_mut().for_each(Member::wait_until_ready);
    others.iter_mut().for_each(Member::kill);

    assert_refuses(first, "remove the file");
    fs::remove_file(first.data_dir.join("member/other-history")).unwrap();
    first.start();
    assert_eq!(first.api().get_at("stray", 0).unwrap().count, 1, "its data was kept");
}

#[test]
fn missing_state_existing_is_named_in_the_log() {
    let mut cluster = Cluster::start(2);
    require_quorate();
    let ctl = Ctl::find(&cluster);
    put(&cluster.members[0], "old");
    let mut new = cluster.prepare_joiner(2);
    change(&ctl, &["member", "add", "m2", &format!("--peer-urls={}", new.peer_url())]);
    new.join(&cluster.members);
    new.replace_flag("initial-cluster-state", "new");
    new.start();
    assert!(new.log().contains("set --initial-cluster-state existing"));
    assert_eq!(keys(&new), 1);

    cluster.members.push(new);
    agreed_state(&cluster, 0);
    wipe(&mut cluster.members[2]);
    assert_refuses(&mut cluster.members[2], "start with --initial-cluster-state existing");
    assert!(!cluster.members[2].data_dir.join("member/wal").exists(), "nothing is written");
}

fn save(member: &Member, file: &Path) {
    ctl_all(&member.url(), &[&format!("snapshot save {}", text(file))]);
}

/// Three members that were never started, and the snapshot of another cluster with one key.
fn cluster_to_restore() -> (Cluster, PathBuf) {
    let old = Cluster::start(1);
    let cluster = Cluster::prepare(3, &Options::default());
    let file = cluster.dir().join("saved.db");
    put(&old.members[0], "saved");
    save(&old.members[0], &file);
    (cluster, file)
}

#[test]
fn empty_members_get_the_data_of_a_restored_one() {
    require_quorate();
    let (mut cluster, file) = cluster_to_restore();
    Tool::ours().restore(&file, &cluster.members[0], &[]);
    cluster.members[0].spawn();
    cluster.members[0].wait_for_log("serving peer traffic");
    cluster.members[1..].iter_mut().for_each(Member::spawn);
    cluster.members.iter_mut().for_each(Member::wait_until_ready);
    assert_eq!(agreed_state(&cluster, 0).0.len(), 1);
}

#[test]
fn restored_member_keeps_its_data_beside_a_running_cluster() {
    require_quorate();
    let (mut cluster, file) = cluster_to_restore();
    cluster.members[1..].iter_mut().for_each(Member::spawn);
    cluster.members[1..].iter_mut().for_each(Member::wait_until_ready);
    // First the others began empty. Then the snapshot is of their own history.
    for _ in 0..2 {
        Tool::ours().restore(&file, &cluster.members[0], &[]);
        assert_refuses(&mut cluster.members[0], OTHER_HISTORY);
        let aside = cluster.dir().join("aside");
        fs::rename(&cluster.members[0].data_dir, &aside).unwrap();
        let kept = aside.join("kept.db");
        Tool::ours().run(&["snapshot", "save", text(&kept), "--data-dir", text(&aside)]);
        let (status, _) = Tool::ours().run(&["snapshot", "status", text(&kept)]);
        assert_eq!(status.split(", ").nth(1), Some("2"), "its revision: {status}");
        fs::remove_dir_all(aside).unwrap();

        cluster.members[0].start();
        if keys(&cluster.members[0]) == 0 {
            put(&cluster.members[0], "new");
        }
        agreed_state(&cluster, 0);
        save(&cluster.members[1], &file);
        wipe(&mut cluster.members[0]);
    }
}

#[test]
fn new_and_restored_clusters_begin_with_both_programs() {
    let etcd = reference_etcd::find();
    let etcdutl = Tool::etcdutl();
    let cases = [(2, true), (2, false), (1, false)];
    for (etcds, is_restored) in cases.into_iter().take(if is_quick() { 1 } else { cases.len() }) {
        let (mut cluster, file) = cluster_to_restore();
        for (number, member) in cluster.members.iter_mut().enumerate() {
            let (utl, server) = match number < etcds {
                true => (&etcdutl, etcd.clone()),
                false => (&Tool::ours(), program()),
            };
            if is_restored {
                utl.restore(&file, member, &[]);
            }
            member.program = server;
        }
        cluster.members.iter_mut().rev().for_each(Member::spawn);
        cluster.members.iter_mut().for_each(Member::wait_until_ready);
        put(&cluster.members[2], "new");
        assert_eq!(agreed_state(&cluster, 0).0.len(), 1 + usize::from(is_restored));
    }
}

#[test]
#[release_tier(covered_by = "sim-tests/regressions/old_copy_ends_with_a_replaced_entry.schedule")]
fn member_that_starts_from_an_old_copy_catches_up_under_the_same_leader() {
    require_quorate();
    let mut cluster = Cluster::start_steady(3, &[]);
    let leader = leader_of(&cluster);
    let copy = cluster.dir().join("copy");
    let follower = &mut cluster.members[(leader + 1) % 3];
    follower.kill();
    copy_folder(&follower.data_dir, &copy);
    follower.start();
    (0..5).for_each(|key| put(follower, &key.to_string()));
    wipe(follower);
    fs::rename(copy, &follower.data_dir).unwrap();
    follower.start();
    assert_eq!(agreed_state(&cluster, leader).0.len(), 5);
}
