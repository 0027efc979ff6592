//! Revisions and commands that messages recommend do what the messages say.

use std::process::Command;

use quorate_test_harness::ignore;

use crate::support::machines::Machines;
use crate::support::offline::{ctl, ctl_all, outcome, text};
use crate::support::{Cluster, program, require_quorate, wait_for};

#[test]
fn undo_takes_the_revision_that_history_shows_after_a_compaction() {
    require_quorate();
    let cluster = Cluster::start(1);
    let run = |words| ctl(&cluster.endpoints(), words);
    ctl_all(&cluster.endpoints(), &["put k good", "put other 1", "compaction 3", "put k bad"]);
    assert!(run("history k").unwrap().starts_with("revision 2  put \"k\" \"good\"\n"));
    for words in ["undo k --prefix --to-rev 2", "undo other --to-rev 2"] {
        let refusal = run(words).unwrap_err();
        assert!(refusal.contains("oldest revision is 3"), "{refusal}");
    }
    // A future revision would let the plan overwrite changes that nobody has seen.
    let plan = run("undo k --prefix --to-rev 3 --until-rev 99").unwrap();
    assert!(plan.ends_with("add: --until-rev 4 --do\n"), "{plan}");
    run("undo k --to-rev 2 --until-rev 99 --until-rev 4 --do").unwrap();
    assert_eq!(run("get k").unwrap(), "k\ngood\n");
}

#[test]
fn migrate_advises_no_step_that_the_cluster_would_undo() {
    let mut machines = Machines::new(1, 2, &[]);
    machines.start(&[0, 1]);
    wait_for("a healthy spare", || {
        machines.status(0).to_string().matches("\"healthy\"").count() == 2
    });
    for words in ["migrate", "migrate --to etcd"] {
        let refusal = machines.secret.ctl(&machines[0], words).unwrap_err();
        assert!(refusal.contains("m1 is a spare"), "{refusal}");
    }
}

/// The messages and the manual tell root to run these commands, and then to start the service.
#[test]
fn offline_commands_of_root_leave_the_files_to_their_owner() {
    require_quorate();
    let mut cluster = Cluster::start(1);
    ctl_all(&cluster.endpoints(), &["put k 1"]);
    cluster.members[0].kill();
    let dir = text(&cluster.members[0].data_dir);
    if outcome(Command::new("chown").args(["-R", "4242", dir])).is_err() {
        ignore("no right to give files to another user");
    }
    for words in [&["check"][..], &["recover"], &["defrag", "--data-dir"]] {
        outcome(Command::new(program()).arg("utl").args(words).arg(dir)).unwrap();
        assert_eq!(
            outcome(Command::new("find").args([dir, "-uid", "0"])).unwrap(),
            "",
            "{words:?}"
        );
    }
}
