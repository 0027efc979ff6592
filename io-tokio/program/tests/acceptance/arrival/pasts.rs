//! Clusters of real older releases, with a past, move to Quorate and back under a checked writer.

use std::fs;
use std::process::Command;
use std::time::Duration;

use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{AlarmRequest, AlarmType};
use serde_json::Value;

use super::site::Site;
use super::styles::{Style, release};
use crate::migration::newest_snapshot;
use crate::support::load::Load;
use crate::support::offline::{Tool, outcome, text};
use crate::support::{Member, free_addr, history, wait_for, wait_for_some};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Past {
    UpgradedFrom34,
    Restored,
    MembersChanged,
    Alarm,
    SeparateLog,
}

fn found(style: Style, past: Past) -> Site {
    let mut site =
        Site::prepare(style, if past == Past::UpgradedFrom34 { 4 } else { style.minor() });
    if past == Past::SeparateLog {
        for member in &mut site.cluster.members {
            member.replace_flag("wal-dir", text(&member.log_path.with_extension("wal.d")));
        }
    }
    site.cluster.start_all();
    site.ctl("put greeting hello");
    if style == Style::Bitnami {
        site.ctl("user add root:word");
        site.ctl("auth enable");
    }
    match past {
        Past::UpgradedFrom34 => upgrade(&mut site),
        Past::Restored => restore(&mut site),
        Past::MembersChanged => change_members(&mut site),
        Past::Alarm => raise_alarm(&site),
        Past::SeparateLog => {}
    }
    site
}

/// Enough entries for a snapshot, so that the next release replays no change of the members.
fn fill(site: &Site) {
    let api = &site.apis()[0];
    (0..40).for_each(|number| api.put_until_acked(&format!("old/{number}"), b"value"));
}

fn upgrade(site: &mut Site) {
    fill(site);
    site.minor = 5;
    for member in &mut site.cluster.members {
        member.stop();
        member.program = release(5);
        member.flags.extend(site.style.newer_flags());
        member.start();
    }
}

/// Restores a member with the tool of that release of etcd.
fn restore_member(minor: u32, file: &std::path::Path, member: &mut Member, token: &str) {
    let aside = tempfile::tempdir_in(member.log_path.parent().unwrap()).unwrap();
    fs::rename(&member.data_dir, aside.path().join("data")).unwrap();
    member.replace_flag("initial-cluster-token", token);
    let tool = if minor < 6 {
        release(minor).with_file_name("etcdctl")
    } else {
        release(7).with_file_name("etcdutl")
    };
    let flags = ["name", "initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls"];
    let mut command = Command::new(tool);
    command.args(["snapshot", "restore", text(file), "--data-dir", text(&member.data_dir)]);
    command.args(flags.map(|name| format!("--{name}={}", member.flag(name).unwrap())));
    outcome(&mut command).unwrap();
}

/// With another token, the members get new IDs. etcd 3.4 keeps the rows of the old ones.
fn restore(site: &mut Site) {
    let file = site.cluster.dir().join("snapshot.db");
    let others = site.cluster.members.split_off(1);
    site.ctl(&format!("snapshot save {}", text(&file)));
    site.cluster.members.extend(others);
    site.stop_all();
    for member in &mut site.cluster.members {
        restore_member(site.minor, &file, member, "restored");
    }
    site.cluster.start_all();
}

fn members(site: &Site) -> Value {
    let list: Value = serde_json::from_str(&site.ctl("member list -w json")).unwrap();
    list["members"].clone()
}

fn id_of(site: &Site, member: &Member) -> String {
    let is_it = |listed: &&Value| listed["peerURLs"][0] == member.peer_url();
    let find = || members(site).as_array()?.iter().find(is_it)?["ID"].as_u64();
    format!("{:x}", wait_for_some("the member's ID", find))
}

/// A promoted learner replaces the first member, and then gets another peer URL.
fn change_members(site: &mut Site) {
    // etcd may never answer such a change at a follower, so the first endpoint always leads.
    let first_id = id_of(site, &site.cluster.members[0]);
    site.ctl(&format!("move-leader {first_id}"));
    let mut new = site.cluster.prepare_joiner(9);
    site.equip(&mut new);
    site.ctl(&format!("member add m9 --learner --peer-urls {}", new.peer_url()));
    new.join(&site.cluster.members);
    // A new etcd ends if it asks a member that does not know it yet.
    wait_for("the learner's start", || {
        if !new.is_running() {
            new.spawn();
        }
        new.log().contains(crate::support::READY)
    });
    let id = id_of(site, &new);
    site.ctl(&format!("member promote {id}"));
    site.ctl(&format!("move-leader {id}"));
    let mut first = std::mem::replace(&mut site.cluster.members[0], new);
    wait_for("the removal", || {
        let removed = outcome(&mut site.command(&format!("member remove {first_id}")));
        removed.err().is_none_or(|error| error.contains("member not found"))
    });
    first.kill();
    site.cluster.members[0].move_peer_port(free_addr());
    site.ctl(&format!("member update {id} --peer-urls {}", site.cluster.members[0].peer_url()));
    site.cluster.members[0].stop();
    site.cluster.members[0].start();
}

/// The first check names the alarm, and the operator disarms it.
fn raise_alarm(site: &Site) {
    let api = &site.apis()[0];
    let member_id = api.status().unwrap().header.unwrap().member_id;
    let action = AlarmAction::Activate.into();
    let alarm = AlarmType::Nospace.into();
    api.answer(api.maintenance().alarm(AlarmRequest { action, member_id, alarm })).unwrap();
    site.refusal("migrate --all-at-once", "an alarm is raised");
    site.ctl("alarm disarm");
}

fn go_back(site: &mut Site) {
    site.stop_all();
    let file = newest_snapshot(&site.cluster);
    let everyone: Vec<String> = site.cluster.members.iter().map(Member::initial).collect();
    for member in &mut site.cluster.members {
        member.replace_flag("initial-cluster", &everyone.join(","));
        restore_member(7, &file, member, "back");
        member.program = release(7);
    }
    site.cluster.start_all();
}

fn migrate_and_go_back(style: Style, past: Past) {
    eprintln!("{style:?} with the past {past:?}");
    let mut site = found(style, past);
    let load = Load::start(&site.ports(), 3, Duration::from_millis(20));
    load.wait_for_acks(40);
    let listed = members(&site);
    let checked = site.migrate();
    let parts = "has etcd's cluster ID, revision, hash, authentication, listeners as of";
    assert_eq!(checked.iter().filter(|it| it.contains(parts)).count(), style.size(), "{checked:?}");
    assert_eq!(members(&site), listed);
    site.apis().iter().for_each(|api| api.put_until_acked("each member", b"serves"));
    if style == Style::Bitnami {
        assert_eq!(site.ctl("get greeting --user root:word"), "greeting\nhello\n");
    }
    load.wait_for_acks(40);
    site.stop_all();
    for member in &site.cluster.members {
        Tool::ours().run(&["check", text(&member.data_dir)]);
    }
    site.cluster.start_all();
    go_back(&mut site);
    load.wait_for_acks(40);
    let operations = load.stop();
    assert_eq!(site.ctl("get greeting"), "greeting\nhello\n");
    for api in site.apis() {
        let changes = wait_for_some("the history", || {
            api.changes_until(api.range_all(false).ok()?.header?.revision).ok()
        });
        assert_eq!(history::find_faults(&operations, &changes), [""; 0]);
    }
}

fn with_each_past(style: Style) {
    use Past::{Alarm, MembersChanged, Restored, SeparateLog, UpgradedFrom34};
    for past in [UpgradedFrom34, Restored, MembersChanged, Alarm, SeparateLog] {
        migrate_and_go_back(style, past);
    }
}

#[test]
fn restored_etcd_of_debian_moves_without_its_former_members() {
    migrate_and_go_back(Style::Debian, Past::Restored);
}

macro_rules! styles {
    ($($name:ident $style:ident,)*) => {$(
        #[test]
        #[release_tier(covered_by = "io-tokio/tools/src/utl/adopt/membership.rs")]
        fn $name() {
            with_each_past(Style::$style);
        }
    )*};
}

styles! {
    bare_etcd_moves_with_each_past Bare,
    chart_of_bitnami_moves_with_each_past Bitnami,
    package_of_debian_moves_with_each_past Debian,
    kubeadm_moves_with_each_past Kubeadm,
    kubespray_moves_with_each_past Kubespray,
    patroni_moves_with_each_past Patroni,
}
