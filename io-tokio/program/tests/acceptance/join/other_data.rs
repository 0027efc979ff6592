//! Machines whose data is not that of the cluster which they meet.

use crate::support::files::copy_folder;
use crate::support::machines::Machines;
use crate::support::offline::{Tool, text};
use crate::support::wire::get;
use crate::support::{free_addr, wait_for};

fn three_voters(count: usize) -> Machines {
    let mut machines = Machines::new(3, count, &[]);
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    machines
}

#[test]
fn forgotten_spare_of_an_earlier_cluster_is_reported_and_stops_no_voter() {
    let mut machines = three_voters(4);
    let metrics = free_addr();
    machines.start(&[3]);
    machines[3].stop();
    (0..3).for_each(|at| machines.wipe(at));
    machines[0].replace_flag("listen-metrics-urls", &format!("http://{metrics}"));
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    machines[3].spawn();
    (0..3).for_each(|at| machines[at].wait_for_log("cluster ID mismatch"));
    machines.wait_for_next(0, &format!("{} has the data of another", machines[3].peer_url()));
    wait_for("the metric", || get(metrics, "/metrics").1.contains("quorate_other_cluster 1\n"));
    machines.check(machines.load(3), &[0, 1, 2]);
}

#[test]
fn old_copy_of_the_only_voter_stops_and_the_grown_cluster_keeps_its_writes() {
    let mut machines = Machines::new(1, 3, &[]);
    machines.start(&[0, 1, 2]);
    machines[0].stop();
    let copy = machines.dir().join("copy");
    copy_folder(&machines[0].data_dir, &copy);
    machines.start(&[0]);
    machines.ctl(0, "cluster resize 3");
    machines.wait_for_voters(&[0, 1, 2]);
    machines.wipe(0);
    machines.ctl(1, "put key acknowledged");
    std::fs::rename(&copy, &machines[0].data_dir).unwrap();
    machines[0].spawn();
    machines[0].wait_for_log("this data directory is an old copy");
    assert!(!machines[0].wait_for_exit().success());
    assert_eq!(machines.ctl(2, "get key --print-value-only"), "acknowledged\n");
    machines.ctl(2, "put key later");
}

/// Copies these machines, writes `old` ten times, and starts only the copies.
fn roll_back(machines: &mut Machines, copied: &[usize], away: usize) {
    let folder = machines.dir().to_owned();
    let copy = |at: usize| folder.join(format!("copy-{at}"));
    machines.cluster.kill_all();
    copied.iter().for_each(|at| copy_folder(&machines[*at].data_dir, &copy(*at)));
    machines.start(&[copied, &[away]].concat());
    (0..10).for_each(|_| _ = machines.ctl(0, "put key old"));
    machines.ctl(0, "put last old");
    wait_for("the writes", || machines.ctl(away, "get last --consistency=s").contains("old"));
    machines.cluster.kill_all();
    for &at in copied {
        machines.wipe(at);
        std::fs::rename(copy(at), &machines[at].data_dir).unwrap();
    }
    machines.start(copied);
}

fn assert_gives_way(machines: &mut Machines, at: usize) {
    machines[at].wait_for_log("each side may have writes that the other lacks");
    assert!(!machines[at].wait_for_exit().success());
    assert!(machines[at].log().contains("remove the file"));
    assert!(machines[at].fail_to_start().contains("remove the file"));
    assert_eq!(machines.ctl(0, "get key --print-value-only"), "new\n");
    assert_eq!(machines.ctl(0, "alarm list"), "");

    // The operator follows the advice for keeping its data.
    (0..at).for_each(|other| machines.wipe(other));
    Tool::of_server().run(&["recover", text(&machines[at].data_dir)]);
    machines.start(&[at]);
    assert_eq!(machines.ctl(at, "get key --print-value-only"), "old\n");
}

#[test]
fn voter_that_was_away_while_the_others_were_rolled_back_stops() {
    let mut machines = three_voters(3);
    roll_back(&mut machines, &[0, 1], 2);
    machines.ctl(0, "put key new");
    machines[2].spawn();
    assert_gives_way(&mut machines, 2);
}

#[test]
fn spare_of_a_rolled_back_voter_is_reported_and_never_mixes_both_histories() {
    let mut machines = Machines::new(1, 2, &[]);
    machines.start(&[0, 1]);
    roll_back(&mut machines, &[0], 1);
    machines[1].spawn();
    machines[0].wait_for_log("The learner gets no entries");
    machines.wait_for_next(0, "sends no entries to");
    (0..30).for_each(|_| _ = machines.ctl(0, "put key new"));
    machines[0].restart();
    assert_gives_way(&mut machines, 1);
}

#[test]
fn machines_that_have_run_alone_report_each_other() {
    let mut machines = Machines::new(2, 2, &["--initial-voters=1"]);
    let lists = [0, 1].map(|at| machines[at].peer_url());
    (0..2).for_each(|at| machines[at].replace_flag("join", &lists[at]));
    machines.start(&[0, 1]);
    machines[0].replace_flag("join", &lists.join(","));
    machines[0].restart();
    (0..2).for_each(|at| machines.wait_for_next(at, "has the data of another cluster"));
}

#[test]
fn copy_with_its_own_list_is_not_followed_and_a_recovery_takes_no_data_away() {
    let mut machines = three_voters(4);
    machines[2].stop();
    copy_folder(&machines[2].data_dir, &machines[3].data_dir);
    machines.ctl(0, "put key acknowledged");
    let own = machines[3].peer_url();
    machines[3].replace_flag("join", &own);
    assert!(machines[3].fail_to_start().contains("--join does not lead to its cluster"));

    Tool::of_server().run(&["recover", text(&machines[2].data_dir)]);
    machines.start(&[2]);
    let notes = [0, 1].map(|at| machines[at].data_dir.join("member/other-history"));
    for at in [0, 1] {
        machines[at].wait_for_log("that member may have been recovered");
        assert!(!machines[at].wait_for_exit().success());
        // A follower asks nobody, so it learns of the recovery when it is started again.
        wait_for("a lasting refusal", || machines[at].fail_to_start().contains("remove the file"));
    }
    machines.wipe(2);
    assert!(machines[0].fail_to_start().contains("that member may have been recovered"));
    notes.iter().for_each(|note| std::fs::remove_file(note).unwrap());
    machines.start(&[0, 1, 2]);
    assert_eq!(machines.ctl(2, "get key --print-value-only"), "acknowledged\n");
}

#[test]
fn member_restored_outside_the_list_is_joined_and_a_second_restore_exits() {
    let mut machines = Machines::new(1, 3, &[]);
    machines.start(&[0]);
    machines.ctl(0, "put key restored");
    let file = machines.dir().join("snapshot");
    let folder = machines[1].data_dir.clone();
    machines.ctl(0, &format!("snapshot save {}", file.display()));
    machines.wipe(0);
    // The member asks at its former URL, so this stands for the default.
    let url = format!("http://{}", free_addr());
    let flags =
        ["--initial-advertise-peer-urls", &url, "--initial-cluster", &format!("default={url}")];
    let restore = ["snapshot", "restore", text(&file), "--data-dir", text(&folder)];
    Tool::of_server().run(&[&restore[..], &flags].concat());
    copy_folder(&folder, &machines[2].data_dir);
    machines.start(&[1]);
    machines.wait_for_voters(&[1]);
    let first = machines[1].peer_url();
    machines[2].replace_flag("join", &first);
    assert!(machines[2].fail_to_start().contains("with an empty data directory"));
    // Founders listen for an election timeout, and a busy machine may delay the restored member.
    machines[0].replace_flag("election-timeout", "20000");
    machines.start(&[0]);
    assert_eq!(machines.ctl(0, "get key --consistency=s --print-value-only"), "restored\n");
    machines.cluster.kill_all();
    assert!(machines[2].fail_to_start().contains("remove the file"));
}
