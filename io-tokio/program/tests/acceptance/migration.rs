//! Three members move from etcd to Quorate and back while clients write, by the steps of
//! `docs/migration.md`. No acknowledged write is lost.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Signal;

use crate::operator_mistakes::{Founding, Hosts, Program};
use crate::support::api::agreed_changes;
use crate::support::history;
use crate::support::load::Load;
use crate::support::offline::{Tool, text};
use crate::support::{self, Cluster, Member, let_pass, reference_etcd, wait_for};

/// Stops all members, runs `convert`, starts them with `program`, and waits until clients write.
fn replace(cluster: &mut Cluster, program: &Path, load: &Load, convert: impl FnOnce(&Cluster)) {
    cluster.members.iter().for_each(|member| member.signal(Signal::TERM));
    for member in &mut cluster.members {
        member.wait_for_exit();
        member.program = program.to_owned();
    }
    convert(cluster);
    cluster.start_all();
    load.wait_for_acks(500);
}

/// Saves a snapshot of every stopped member, and returns the newest.
pub(crate) fn newest_snapshot(cluster: &Cluster) -> PathBuf {
    let save = |member: &Member| {
        let file = cluster.dir().join(format!("{}.db", member.name));
        let data_dir = format!("--data-dir={}", member.data_dir.display());
        let (_, remarks) = Tool::ours().run(&["snapshot", "save", text(&file), &data_dir]);
        let number = |word: &str| -> u64 {
            let (_, rest) = remarks.split_once(word).expect("the member's position");
            let digits = rest.split(|it: char| !it.is_ascii_digit()).next();
            digits.and_then(|digits| digits.parse().ok()).expect("a number")
        };
        (number("at term "), number("entry "), file)
    };
    cluster.members.iter().map(save).max().expect("a cluster has members").2
}

/// The members have joined as under kubeadm, and use mutual TLS and host names.
#[test]
#[release_tier(covered_by = "io-tokio/tools/src/ctl/migrate/step.rs")]
fn migrate_guides_replacement_in_place_with_the_leader_last() {
    let etcd = reference_etcd::find();
    let founding = Founding { programs: [Program::Etcd; 3], is_grown: true, has_short_log: false };
    let mut hosts = Hosts::found(&founding, &etcd);
    let mut replaced = Vec::new();
    let mut printed = String::new();
    while !printed.contains("next: nothing: all members run Quorate") {
        wait_for("a step", || {
            let output = hosts.ctl(0..3).args(["migrate", "--in-place", "--do"]).output().unwrap();
            printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into();
            eprintln!("{printed}");
            output.status.success()
        });
        let Some((table, rest)) = printed.split_once("on the host of m") else { continue };
        let host: usize = rest[..1].parse().unwrap();
        let row = table.lines().find(|row| row.contains(&format!(" m{host} "))).unwrap();
        assert!(row.contains(" etcd ") && row.ends_with("follower"), "{printed}");
        let adopt = format!("quorate utl adopt {}\n", text(&hosts.member(host).data_dir));
        assert!(rest.contains(&adopt), "{printed}");
        hosts.replace_in_place(host);
        hosts.wait_until_all_serve();
        replaced.push(host);
    }
    replaced.sort_unstable();
    assert_eq!(replaced, [0, 1, 2]);
    assert_no_alarm_follows(hosts);
}

#[test]
fn adopted_member_agrees_with_members_that_founded_the_cluster() {
    let etcd = reference_etcd::find();
    let programs = [Program::Quorate, Program::Quorate, Program::Etcd];
    let founding = Founding { programs, is_grown: true, has_short_log: false };
    let mut hosts = Hosts::found(&founding, &etcd);
    hosts.replace_in_place(2);
    hosts.wait_until_all_serve();
    assert_no_alarm_follows(hosts);
}

/// Lets members of Quorate compare their digests, which they do each second from an election on.
fn assert_no_alarm_follows(mut hosts: Hosts) {
    for leader in [0, 1] {
        hosts.move_leader(leader);
        hosts.wait_for_acks(25);
        let_pass(Duration::from_millis(1_500));
    }
    for host in 0..3 {
        let log = hosts.member(host).log();
        assert_eq!(log.lines().find(|line| line.contains("alarm raised")), None);
    }
    hosts.check();
}

#[test]
fn three_members_move_to_quorate_and_back_while_clients_write() {
    let etcd = reference_etcd::find();
    let etcdutl = Tool::etcdutl();
    let mut cluster = Cluster::start_program(&etcd, 3, &[]);
    let load = Load::start(&cluster.clients(), 16, Duration::from_millis(5));
    load.wait_for_acks(500);
    replace(&mut cluster, &support::program(), &load, |cluster| {
        for member in &cluster.members {
            Tool::ours().run(&["adopt", text(&member.data_dir)]);
        }
    });
    replace(&mut cluster, &etcd, &load, |cluster| {
        let file = newest_snapshot(cluster);
        for member in &cluster.members {
            let aside = cluster.dir().join(format!("{}.quorate", member.name));
            fs::rename(&member.data_dir, aside).expect("a free name");
            etcdutl.restore(&file, member, &[]);
        }
    });
    assert_eq!(history::find_faults(&load.stop(), &agreed_changes(&cluster)), Vec::<String>::new());
}
