//! Starts members as others deploy etcd: with their flags, variables, probes and waits. Each
//! cluster starts, a member restarts, and one that was removed joins again.

use std::fs;
use std::os::unix::fs::symlink;

use crate::members::{change, promote, remove};
use crate::support::ctl::Ctl;
use crate::support::secured::Pki;
use crate::support::wire::get;
use crate::support::{Cluster, Member, Options, free_addr, program, wait_for_some};

/// Members of a program named `etcd`, not started, which gets these variables beside its flags.
fn prepare(options: &Options, variables: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::prepare(3, options);
    let etcd = cluster.dir().join("etcd");
    symlink(program(), &etcd).expect("room");
    for member in &mut cluster.members {
        member.program.clone_from(&etcd);
        member.has_variables = true;
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        member.env.extend(variables.iter().map(own));
    }
    cluster
}

/// Adds a member that has no data, and passes on the variables that etcdctl prints for it.
fn add(ctl: &Ctl, member: &mut Member, options: &[&str]) {
    let _ = fs::remove_dir_all(&member.data_dir);
    let urls = format!("--peer-urls={}", member.peer_url());
    let args = [&["member", "add", &member.name, &urls], options].concat();
    let output =
        wait_for_some("the addition", || Some(ctl.output(&args)).filter(|it| it.status.success()));
    let printed = String::from_utf8_lossy(&output.stdout);
    for name in ["initial-cluster", "initial-cluster-state"] {
        let variable = format!("ETCD_{}=", name.replace('-', "_").to_uppercase());
        let value = printed.lines().find_map(|line| line.strip_prefix(&variable));
        member.replace_flag(name, value.expect("etcdctl prints it").trim_matches('"'));
    }
}

/// The line by which Bitnami's container sees that the member's data still belongs to the cluster.
const ADMITTED: &str = "established TCP streaming connection with remote peer";
/// The lines by which it sees the opposite. It then deletes the data.
const REFUSED: [&str; 4] = [
    "the member has been permanently removed from the cluster",
    "ignored streaming request; ID mismatch",
    "\"error\":\"cluster ID mismatch\"",
    "\"level\":\"fatal\"",
];

/// Starts a member until its log tells whether it belongs to the cluster; returns the line.
fn look_for_membership(member: &mut Member) -> &'static str {
    member.spawn();
    let find = |log: &str| REFUSED.into_iter().chain([ADMITTED]).find(|line| log.contains(line));
    wait_for_some("a line about its membership", || find(&member.log()));
    member.stop();
    find(&member.log()).expect("the line stays")
}

#[test]
fn bitnamis_container_starts_restarts_and_joins_again() {
    // Variables of the container that are no flags of etcd.
    let variables = [
        ("ALLOW_NONE_AUTHENTICATION", "yes"),
        ("ETCD_ON_K8S", "yes"),
        ("ETCD_CONF_FILE", "/opt/bitnami/etcd/conf/etcd.yaml"),
        ("ETCD_START_FROM_SNAPSHOT", "no"),
        ("ETCD_DISASTER_RECOVERY", "no"),
        ("ETCD_ROOT_PASSWORD", ""),
    ];
    let mut cluster = prepare(&Options::default(), &variables);
    let ctl = Ctl::newest(&cluster);
    let former_volume = cluster.dir().join("former");
    cluster.members.iter_mut().for_each(|it| it.replace_flag("initial-cluster-token", "former"));
    cluster.start_all();
    cluster.kill_all();
    fs::rename(&cluster.members[2].data_dir, &former_volume).expect("a move");
    for member in &mut cluster.members {
        let _ = fs::remove_dir_all(&member.data_dir);
        member.replace_flag("initial-cluster-token", "present");
    }
    cluster.start_all();
    change(&ctl, &["endpoint", "health"]);
    let (others, member) = cluster.members.split_at_mut(2);
    let ctl = ctl.at(others[0].url());
    let member = &mut member[0];

    member.stop();
    assert_eq!(look_for_membership(member), ADMITTED);
    member.replace_flag("initial-cluster-state", "existing");
    member.start();

    member.stop();
    remove(&ctl, member);
    assert_eq!(look_for_membership(member), REFUSED[0]);
    add(&ctl, member, &[]);
    member.start();

    // The volume of another cluster, which had the same addresses.
    member.stop();
    fs::remove_dir_all(&member.data_dir).expect("its own directory");
    fs::rename(former_volume, &member.data_dir).expect("a move");
    assert_eq!(look_for_membership(member), REFUSED[2]);
    remove(&ctl, member);
    add(&ctl, member, &[]);
    member.start();
    change(&ctl, &["endpoint", "health", "--cluster"]);
}

/// The flags and probes of kubeadm 1.37, except for addresses and folders. It adds further members
/// as learners.
#[test]
fn kubeadms_pod_starts_restarts_and_joins_again() {
    let pki = Pki::new();
    let flags = [
        "--feature-gates=InitialCorruptCheck=true",
        "--snapshot-count=10000",
        "--watch-progress-notify-interval=5s",
    ];
    let mut cluster = Cluster::prepare(1, &pki.options().and(&flags));
    let ctl = pki.ctl(&cluster);
    let mut second = cluster.prepare_joiner(1);
    let start = |member: &mut Member| {
        let probed = free_addr();
        member.replace_flag("listen-metrics-urls", &format!("http://{probed}"));
        member.start();
        get(probed, "/livez").0
    };
    assert_eq!(start(&mut cluster.members[0]), 200);
    for _ in 0..2 {
        add(&ctl, &mut second, &["--learner"]);
        assert_eq!(start(&mut second), 200);
        promote(&ctl, &second);
        second.kill();
        assert_eq!(start(&mut second), 200);
        change(&ctl, &["endpoint", "health", "--cluster"]);
        // `kubeadm reset` removes the member and deletes its data.
        remove(&ctl, &second);
        second.kill();
    }
}

/// The variables of kubespray's `etcd.env`. It makes the file again with `existing` once the
/// cluster is healthy.
#[test]
#[release_tier(covered_by = "deployments::bitnamis_container_starts_restarts_and_joins_again")]
fn kubesprays_service_starts_restarts_and_joins_again() {
    let pki = Pki::new();
    let flags = [
        "--initial-cluster-token=k8s_etcd",
        "--metrics=basic",
        "--heartbeat-interval=250",
        "--election-timeout=2500",
        "--auto-compaction-retention=8",
        "--snapshot-count=10000",
    ];
    let mut cluster = prepare(&pki.options().and(&flags), &[("ETCD_PROXY", "off")]);
    let ctl = pki.ctl(&cluster);
    cluster.start_all();
    ctl.run(&["endpoint", "--cluster", "status"]);
    change(&ctl, &["endpoint", "--cluster", "health"]);
    for member in &mut cluster.members {
        member.replace_flag("initial-cluster-state", "existing");
        member.stop();
        member.start();
    }
    let (others, member) = cluster.members.split_at_mut(2);
    let ctl = ctl.at(others[0].url());
    let member = &mut member[0];
    member.stop();
    remove(&ctl, member);
    add(&ctl, member, &[]);
    member.start();
    change(&ctl, &["endpoint", "--cluster", "health"]);
}
