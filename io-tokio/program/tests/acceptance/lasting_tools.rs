//! Tools that run for long outlive the failure of a member, and leave no command behind.

use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::linked;
use crate::members::add_learner;
use crate::support::api::leader_of;
use crate::support::ctl::{Ctl, long_timeouts};
use crate::support::following::Following;
use crate::support::{Cluster, Member, Options, free_addr, wait_for};

fn start(program: &str, endpoints: &str, words: &[&str]) -> Following {
    let mut command = Command::new(program);
    command.args(words).env("ETCDCTL_ENDPOINTS", endpoints).envs(long_timeouts());
    Following::start(command)
}

/// Starts `quorate ctl`. No ping ends its connection to a frozen member.
pub(crate) fn ctl(endpoints: &str, words: &[&str]) -> Following {
    start(linked().program, endpoints, &[&["ctl", "--keepalive-time=1h"], words].concat())
}

fn start_proxy(endpoints: &str) -> (Following, String) {
    let address = free_addr().to_string();
    let words = ["grpc-proxy", "start", "--endpoints", endpoints, "--listen-addr", &address];
    (start(linked().program, "", &words), address)
}

#[test]
fn ctl_and_proxy_leave_a_frozen_member() {
    let mut cluster = Cluster::start_steady(3, &[]);
    let leader = leader_of(&cluster);
    cluster.members.swap(leader, 2);
    let all = cluster.endpoints();
    let api = cluster.members[2].api();
    let (_proxy, address) = start_proxy(&all);
    let watches = [&all, &address].map(|it| ctl(it, &["watch", "a", "--rev=1"]));
    let expect_event = |value| {
        assert_eq!(ctl(&all, &["put", "a", value]).next_lines(1), ["OK"]);
        watches.iter().for_each(|watch| assert_eq!(watch.next_lines(3), ["PUT", "a", value]));
    };
    let mut holder = ctl(&all, &["lock", "l", "--ttl=600"]);
    holder.next_lines(2);
    let waiter = ctl(&all, &["lock", "l", "--ttl=600"]);
    wait_for("the waiter's key", || api.range_all(false).unwrap().count == 2);
    expect_event("1");

    cluster.members[0].signal(Signal::STOP);
    expect_event("2");
    assert_eq!(ctl(&address, &["put", "b", "1"]).next_lines(1), ["OK"]);
    holder.signal(Signal::TERM);
    holder.assert_success();
    let key = waiter.next_lines(1).remove(0);

    // The member now sees that its waiter has gone, and deletes that waiter's key.
    cluster.members[0].signal(Signal::CONT);
    cluster.members[0].api().put_until_acked("b", b"2");
    expect_event("3");
    assert_eq!(api.get_at(&key, 0).unwrap().count, 1);
}

fn start_with_learner() -> (Cluster, Member) {
    let cluster = Cluster::start(1);
    let mut learner = cluster.prepare_joiner(1);
    add_learner(&Ctl::find(&cluster), &cluster, &mut learner);
    learner.start();
    (cluster, learner)
}

#[test]
fn ctl_and_proxy_repeat_a_write_that_a_learner_has_refused() {
    let (cluster, learner) = start_with_learner();
    let all = format!("{},{}", learner.url(), cluster.endpoints());
    let (_proxy, address) = start_proxy(&all);
    for endpoints in [address, all] {
        assert_eq!(ctl(&endpoints, &["put", "a", "1"]).next_lines(1), ["OK"]);
    }
    assert_eq!(cluster.members[0].api().get_at("a", 0).unwrap().kvs[0].version, 2);
}

#[test]
fn failed_login_at_one_endpoint_does_not_hide_another() {
    let (cluster, learner) = start_with_learner();
    let all = format!("{},{}", learner.url(), cluster.endpoints());
    for words in [&["endpoint", "status"][..], &["endpoint", "hashkv"], &["defrag"]] {
        let mut command = ctl(&all, &[&["--user=root:pw"], words].concat());
        assert!(command.next_lines(1)[0].contains(&cluster.endpoints()));
        assert_eq!(command.wait().code(), Some(2));
        command.wait_for_log(&format!("Failed to log in at endpoint {}", learner.url()));
    }
}

#[test]
fn ctl_outlives_a_restart_that_loses_its_token() {
    let mut cluster = Cluster::start_with(1, &Options::with_flags(&["--bcrypt-cost=4"]));
    let url = cluster.endpoints();
    let admin = Ctl::find(&cluster);
    admin.run(&["user", "add", "root:pw"]);
    admin.run(&["auth", "enable"]);
    let root = |words: &[&str]| ctl(&url, &[&["--user=root:pw"], words].concat());
    let watch = root(&["watch", "copy", "--rev=1"]);
    let flags = ["--prefix=a", "--dest-prefix=copy", "--dest-user=root:pw"];
    let _mirror = root(&[&["make-mirror", &url], &flags[..]].concat());
    let expect_copy = |value| {
        root(&["put", "a", value]).assert_success();
        assert_eq!(watch.next_lines(3), ["PUT", "copy", value]);
    };
    expect_copy("1");
    let observer = root(&["elect", "-l", "e"]);
    let first = root(&["elect", "e", "first"]);
    assert_eq!(observer.next_lines(2), first.next_lines(2));
    let second = root(&["elect", "e", "second"]);
    let candidates = || admin.run(&["--user=root:pw", "get", "--prefix", "e/"]);
    wait_for("the second candidate", || candidates().contains("second"));

    cluster.members[0].restart();
    expect_copy("2");
    first.signal(Signal::TERM);
    assert_eq!(observer.next_lines(2), second.next_lines(2));
}

#[test]
fn lock_leaves_no_process_of_its_command_behind() {
    let cluster = Cluster::start(1);
    let url = cluster.endpoints();
    for signal in [Signal::TERM, Signal::KILL] {
        let script = "echo $$; exec \"$0\" ctl lock $$ --ttl=600 -- sh -c 'sleep 999 & echo; wait'";
        let lock = start("sh", &url, &["-c", script, linked().program]);
        let id = Pid::from_raw(lock.next_lines(2)[0].parse().unwrap()).unwrap();
        kill_process(id, signal).unwrap();
        // The output ends with the last process.
        assert_eq!(lock.next_line(), None);
    }
    let script = "trap '' TERM; sleep 999 & echo ${ETCD_LOCK_KEY#l/}; wait";
    for (remove, prefix) in [(&["lease", "revoke"][..], ""), (&["del"], "l/")] {
        // The first renewal of this lease would come too late.
        let mut lock = ctl(&url, &["lock", "l", "--ttl=6000", "--", "sh", "-c", script]);
        let name = format!("{prefix}{}", lock.next_lines(1)[0]);
        ctl(&url, &[remove, &[&name]].concat()).wait();
        assert_eq!(lock.next_line(), None);
        assert_eq!(lock.wait().code(), Some(1));
        assert!(lock.error_output().ends_with("Error: session expired\n"));
    }
}

#[test]
fn tools_and_their_commands_ignore_sighup_under_nohup() {
    let words = [
        &[linked().program, "dev", "--"][..],
        &[linked().program, "ctl", "lock", "l", "--ttl=600", "--"],
        &[linked().program, "register", "web.example.test", "127.0.0.1:1", "--"],
        &["sh", "-c", "kill -HUP $$; echo alive; exec sleep 999"],
    ];
    let tools = start("nohup", "", &words.concat());
    assert_eq!(tools.next_lines(1), ["alive"]);
    tools.signal(Signal::HUP);
    tools.assert_silent(Duration::from_millis(500));
}
