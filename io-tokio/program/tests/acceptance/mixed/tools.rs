//! `quorate ctl` in the middle of a migration.

use super::refusals::{Setting, start};
use super::{LENIENT, grow_by_quorate, start_etcds_with};
use crate::members::{change, dismiss};
use crate::support::following::Following;
use crate::support::offline::ctl_command as command;
use crate::support::{Options, assert_eventually};

/// Runs `quorate ctl`, and returns its output and errors.
fn run(endpoints: &str, line: &str) -> String {
    let output = command(endpoints, line).output().expect("the program starts");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Runs `quorate ctl` until it prints these words.
pub(super) fn run_until(endpoints: &str, line: &str, words: &str) {
    assert_eventually(&words.to_owned(), || {
        let printed = run(endpoints, line);
        if printed.contains(words) { words.to_owned() } else { printed }
    });
}

#[test]
fn calls_streams_and_logins_move_on_from_a_learner() {
    let (cluster, ctl) = start(Setting::None, Setting::None);
    let learner = cluster.members[1].url();
    let both = format!("{learner},{}", cluster.members[0].url());
    run_until(&both, "migrate", "next: promote m1");
    assert_eq!(run(&both, "put key value"), "OK\n");
    let watch = Following::start(command(&both, "watch key --rev 1"));
    assert_eq!(watch.next_lines(3), ["PUT", "key", "value"]);
    let observer = Following::start(command(&both, "elect --listen office"));
    let _candidate = Following::start(command(&both, "elect office alice"));
    assert_eq!(observer.next_lines(2)[1], "alice");
    for only_learners in [learner.clone(), format!("{learner},{learner}")] {
        assert!(run(&only_learners, "put key other").contains("rpc not supported for learner"));
    }
    ctl.run(&["user", "add", "root:secret"]);
    ctl.run(&["user", "grant-role", "root", "root"]);
    ctl.run(&["auth", "enable"]);
    assert_eq!(run(&both, "--user root:secret get key"), "key\nvalue\n");
}

/// With three hosts only, a member is removed before its successor is added.
#[test]
#[release_tier(covered_by = "io-tokio/tools/src/ctl/migrate/step.rs")]
fn cluster_of_three_that_lacks_one_member_is_filled_up_again() {
    let (mut cluster, ctl) = start_etcds_with(3, &Options::with_flags(&[LENIENT]));
    for number in [3, 4] {
        dismiss(&ctl, &mut cluster, 0);
        let endpoints = cluster.endpoints();
        let ctl = ctl.at(cluster.endpoints());
        run_until(&endpoints, "migrate --do", "--size 3 if one was removed");
        run_until(&endpoints, "migrate --size 3", "next: add a member");
        let taken = "migrate --size 3 --name m2 --peer-urls http://127.0.0.1:1 --do";
        run_until(&endpoints, taken, "a member is named m2 already");
        grow_by_quorate(&ctl, &mut cluster, number);
        // Hashes can also be compared when all history is compacted.
        change(&ctl, &["put", "key", "value"]);
        let revision = ctl.json(&["get", "key"])["header"]["revision"].to_string();
        ctl.run(&["compact", "--physical", &revision]);
    }
    let endpoints = cluster.endpoints();
    let limit = "limit set a --for-prefix /a/ --watches 1";
    run_until(&cluster.members[2].url(), limit, "etcd or an earlier release of Quorate runs on m2");
    run_until(&endpoints, "migrate --size 2 --member m2 --do", "done: remove m2");
    let endpoints = endpoints.split_once(',').expect("three members").1;
    run_until(endpoints, "migrate --size 3", "next: add a member");
}
