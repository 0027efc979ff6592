//! Clusters of an older release are upgraded member by member, under a checked load.
//!
//! `QUORATE_MISTAKES_OLDER` names the program of that release. `.ci/release upgrade` builds it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_test_harness::ignore;

use crate::members::dismiss_while_down;
use crate::support::api::leader_of;
use crate::support::ctl::Ctl;
use crate::support::load::Load;
use crate::support::machines::Machines;
use crate::support::offline::ctl;
use crate::support::{Cluster, Member, Options, assert_eventually, program, wait_for};

fn older_release() -> PathBuf {
    let Some(path) = std::env::var_os("QUORATE_MISTAKES_OLDER") else {
        ignore("QUORATE_MISTAKES_OLDER is not set");
    };
    path.into()
}

fn restart_as(member: &mut Member, program: &Path) {
    member.stop();
    member.program = program.to_owned();
    member.start();
}

/// Checks the logs of all starts.
fn assert_members_understood_each_other(cluster: &Cluster) {
    for member in &cluster.members {
        let log = std::fs::read_to_string(&member.log_path).unwrap();
        for text in ["ignored a message", "failed to decode", "CORRUPT"] {
            assert_eq!(log.lines().find(|line| line.contains(text)), None, "{}", member.name);
        }
    }
}

#[test]
fn rolling_upgrade_with_killed_leaders_loses_nothing() {
    let mut cluster = Cluster::start_program(&older_release(), 3, &[]);
    let load = Load::start(&cluster.clients(), 16, Duration::from_millis(2));
    for number in 0..3 {
        load.wait_for_acks(300);
        cluster.members[number].program = program();
        cluster.members[number].restart();
        for _ in 0..3 {
            load.wait_for_acks(300);
            let leader = leader_of(&cluster);
            cluster.members[leader].kill();
            load.wait_for_acks(100);
            cluster.members[leader].start();
        }
    }
    load.stop_and_check(&cluster);
    assert_members_understood_each_other(&cluster);
}

/// Makes that machine the leader, which must know the last roster, and lets it write the next.
fn resize_at(machines: &Machines, leader: usize, before: u64, voters: u64) {
    let handover = format!("{} move-leader {}", machines.secret.flag(), machines.id(leader));
    wait_for("a transfer", || ctl(&machines.cluster.endpoints(), &handover).is_ok());
    let wanted = || machines.status(leader)["votersWanted"].as_u64();
    assert_eventually(&Some(before), wanted);
    machines.ctl(leader, &format!("cluster resize {voters}"));
    assert_eventually(&Some(voters), wanted);
}

#[test]
fn rolling_upgrade_with_join_keeps_members_roster_and_writes() {
    let older = older_release();
    let mut machines = Machines::new(3, 3, &[]);
    machines.cluster.members.iter_mut().for_each(|member| member.program.clone_from(&older));
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    let ids = [0, 1, 2].map(|at| machines.id(at));
    let load = machines.load(6);
    restart_as(&mut machines[0], &program());
    resize_at(&machines, 0, 3, 5);
    resize_at(&machines, 1, 5, 3);
    // The first member goes back once.
    for (at, release) in [(0, older), (0, program()), (1, program()), (2, program())] {
        load.wait_for_acks(100);
        restart_as(&mut machines[at], &release);
        machines.wait_for_voters(&[0, 1, 2]);
    }
    assert_eq!([0, 1, 2].map(|at| machines.id(at)), ids);
    machines.check(load, &[0, 1, 2]);
    assert_members_understood_each_other(&machines.cluster);
}

#[test]
fn member_learns_of_its_removal_from_the_other_release() {
    for (removed, others) in [(older_release(), program()), (program(), older_release())] {
        let options = Options::with_flags(&["--strict-reconfig-check=false"]);
        let mut cluster = Cluster::prepare(3, &options);
        cluster.members.iter_mut().for_each(|member| member.program.clone_from(&others));
        cluster.members[2].program = removed;
        cluster.start_prepared();
        dismiss_while_down(&Ctl::newest(&cluster), &mut cluster, 2);
    }
}

#[test]
fn limits_wait_for_the_upgrade_and_reach_a_member_that_has_missed_them() {
    let older = older_release();
    let mut cluster = Cluster::start(3);
    let url = cluster.members[0].url();
    let set = "limit set a --for-prefix /a/ --stored-bytes 1";
    restart_as(&mut cluster.members[2], &older);
    let error = ctl(&url, set).unwrap_err();
    assert!(error.contains("an earlier release of Quorate runs on m2"), "{error}");

    cluster.members[2].stop();
    wait_for("a limit while that member is down", || ctl(&url, set).is_ok());
    cluster.members[2].start();
    cluster.members[2].api().put_until_acked("/a/old", b"");
    assert_eq!(ctl(&url, "get /a/old --keys-only").unwrap().trim(), "/a/old");

    restart_as(&mut cluster.members[2], &program());
    let upgraded = cluster.members[2].url();
    wait_for("the limit", || ctl(&upgraded, "put /a/new 1").is_err_and(|it| it.contains("limit")));
    assert_members_understood_each_other(&cluster);
}
