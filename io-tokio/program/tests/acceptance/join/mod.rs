//! Clusters that manage their own members, with mutual TLS from a secret and a checked load. With
//! `--nocapture`, the tests print how long starts, replacements and pauses took.

mod certificates;
mod chart;
mod leaderless;
mod other_data;
mod restore_from;
mod retire;
mod secret;
mod sick_disks;
mod worst_days;

use std::time::Duration;

use crate::support::load::Load;
use crate::support::machines::{Machines, Secret};
use crate::support::offline::{Tool, ctl, text};
use crate::support::{
    Cluster, Options, READY, Stopwatch, free_addr, let_pass, reference_etcd, require_quorate,
    wait_for,
};

#[test]
fn listed_machines_found_a_cluster_only_together() {
    let mut machines = Machines::new(3, 3, &[]);
    [2, 0].into_iter().for_each(|at| machines[at].spawn());
    machines[0].wait_for_log(&format!("--join answer. {}", machines[1].peer_url()));
    let_pass(Duration::from_secs(4));
    assert!(machines.cluster.members.iter().all(|it| !it.data_dir.join("member/wal").exists()));
    let since = Stopwatch::start();
    machines[1].spawn();
    machines.cluster.wait_until_ready();
    eprintln!("all serve {since} after the last start");
    machines.wait_for_voters(&[0, 1, 2]);
    machines.check(machines.load(3), &[0, 1, 2]);
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/size.rs")]
fn cluster_grows_and_shrinks_and_keeps_the_data_of_removed_members() {
    let mut machines = Machines::new(1, 5, &[]);
    machines.start(&[0]);
    let load = machines.load(1);
    machines.ctl(0, "cluster resize 3");
    machines.wait_for_next(0, "start another machine");
    machines.start(&[1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    machines.start(&[3, 4]);
    machines.ctl(1, "cluster resize 5");
    machines.wait_for_voters(&[0, 1, 2, 3, 4]);
    let others =
        Load::go_on(load.recorder.clone(), &machines.ports(), 1..5, Duration::from_millis(20));
    // The leader is among those that must go.
    let all = machines.cluster.endpoints();
    let last = machines.id(4);
    let handover = format!("{} move-leader {last}", machines.secret.flag());
    wait_for("a transfer", || ctl(&all, &handover).is_ok());
    assert!(machines.ctl(0, "cluster resize 3").contains("Voters: 3 of 3."));
    machines.wait_for_voters(&[0, 1, 2]);
    wait_for("a spare", || machines.id(4) != last);
    Tool::of_server().run(&["check", text(&machines[4].data_dir.join("removed-1"))]);
    others.stop();
    machines.check(load, &[0, 1, 2]);
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/steps.rs")]
fn dead_voter_is_replaced_only_when_another_machine_is_ready() {
    let mut machines = Machines::new(3, 4, &["--replace-after=5s"]);
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    let load = machines.load(3);
    machines[0].kill();
    machines.wait_for_next(1, "), once there is a spare");
    assert_eq!(machines.status(1)["voters"], 3);
    let since = Stopwatch::start();
    machines[3].spawn();
    machines.wait_for_voters(&[1, 2, 3]);
    eprintln!("three healthy voters {since} after the start of the empty machine");
    machines.check(load, &[1, 2, 3]);
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/mod.rs")]
fn empty_machines_never_outvote_the_last_one_with_data() {
    let mut machines = Machines::new(3, 3, &[]);
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    let load = machines.load(1);
    let recorder = load.recorder.clone();
    load.stop();
    machines.ctl(2, "get all-writes-have-arrived");
    machines[2].kill();
    for at in [0, 1] {
        machines.wipe(at);
    }
    [0, 1].into_iter().for_each(|at| machines[at].spawn());
    machines[0].wait_for_log("founds one only if all addresses of --join answer");
    let_pass(Duration::from_secs(3));
    machines[2].spawn();
    machines[0].wait_for_log("run `quorate ctl cluster recover`");
    let_pass(Duration::from_secs(3));
    assert!(machines.cluster.members.iter().all(|it| !it.log().contains(READY)));
    machines[2].kill();
    // The check reads the whole history, which a recovery otherwise marks as compacted.
    Tool::of_server().run(&["recover", "--keep-revisions", text(&machines[2].data_dir)]);
    machines[2].spawn();
    machines.wait_for_voters(&[2, 0, 1]);
    let load = Load::go_on(recorder, &machines.ports(), 1..2, Duration::from_millis(20));
    machines.check(load, &[0, 1, 2]);
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/size.rs")]
fn members_that_all_move_at_once_find_each_other() {
    let mut machines = Machines::new(3, 3, &[]);
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    let load = machines.load(1);
    let ids = [0, 1, 2].map(|at| machines.id(at));
    machines.cluster.kill_all();
    let places = [machines[1].peer, machines[0].peer, free_addr()];
    for (member, place) in machines.cluster.members.iter_mut().zip(places) {
        member.move_peer_port(place);
        member.replace_flag("join", &places.map(|it| it.to_string()).join(","));
    }
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    assert_eq!([0, 1, 2].map(|at| machines.id(at)), ids);
    machines.check(load, &[0, 1, 2]);
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/steps.rs")]
fn rolling_restart_turns_it_on_and_a_member_added_by_hand_stays() {
    let secret = Secret::new();
    let cluster = Cluster::start_with(3, &Options::with_flags(&[&secret.flag()]));
    let mut machines = Machines { cluster, secret };
    let load = machines.load(1);
    let list = machines[0].peer_url();
    let refusal = machines.secret.ctl(&machines[0], "cluster resize 5").unwrap_err();
    assert!(!refusal.contains("Voters"), "{refusal}");
    for at in 0..3 {
        assert_eq!(machines.status(at)["votersWanted"], 0);
        machines[at].stop();
        machines[at].replace_flag("join", &list);
        machines[at].start();
    }
    machines.wait_for_voters(&[0, 1, 2]);
    for number in [3, 4] {
        let mut member = machines.cluster.prepare_joiner(number);
        member.replace_flag("join", &list);
        machines.cluster.members.push(member);
    }
    // A spare does not count for --max-learners.
    machines.start(&[4]);
    let url = machines[3].peer_url();
    wait_for("an addition", || {
        let _ = machines
            .secret
            .ctl(&machines[0], &format!("member add m3 --learner --peer-urls={url}"));
        machines.ctl(0, "member list").contains(&url)
    });
    machines.start(&[3]);
    machines.ctl(0, "cluster resize 5");
    machines.wait_for_next(0, "adds a voter, once there is a spare");
    assert!(machines.ctl(0, "cluster status").contains("learner, by hand"));
    machines.check(load, &[0, 4]);
}

#[test]
fn status_names_an_alarm() {
    let mut machines = Machines::new(1, 1, &["--quota-backend-bytes=10000"]);
    machines.start(&[0]);
    let put = || machines.secret.ctl(&machines[0], &format!("put key {}", "v".repeat(20_000)));
    wait_for("a full store", || put().is_err_and(|why| why.contains("space exceeded")));
    machines.wait_for_next(0, "has the alarm NOSPACE");
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/steps.rs")]
fn nothing_changes_beside_etcd() {
    require_quorate();
    let mut cluster = Cluster::prepare(3, &Options::calm(&[]));
    cluster.members[2].program = reference_etcd::find();
    cluster.start_prepared();
    let list = cluster.members[0].peer_url();
    let all = cluster.endpoints();
    let mut newcomer = cluster.prepare_joiner(3);
    cluster.members[0].stop();
    for member in [&mut cluster.members[0], &mut newcomer] {
        member.replace_flag("join", &list);
        member.spawn();
    }
    cluster.members[0].wait_until_ready();
    let id = cluster.members[0].api().status().unwrap().header.unwrap().member_id;
    wait_for("the reason", || {
        let _ = ctl(&all, &format!("move-leader {id:x}"));
        newcomer.log().contains(") runs etcd or an older release")
    });
    assert!(ctl(&cluster.members[0].url(), "cluster resize 1").is_err());
    assert_eq!(ctl(&all, "member list --consistency=s").unwrap().lines().count(), 3);
}
