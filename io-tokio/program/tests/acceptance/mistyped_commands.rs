//! A mistake on the command line is an error, except under the names of etcd's programs.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use crate::support::offline::outcome;
use crate::support::{program, require_quorate};

fn command(name: &str, words: &str) -> Command {
    require_quorate();
    let mut command = Command::new(program());
    command.arg0(name).args(words.split_whitespace());
    command
}

fn assert_refused(words: &str, part: &str) {
    let error = outcome(&mut command("quorate", words)).expect_err(words);
    assert!(error.contains(part), "{words}: {error}");
}

/// The commands that the help of this one lists.
fn subcommands(path: &str) -> Vec<String> {
    let help = outcome(&mut command("quorate", &format!("{path} --help"))).expect(path);
    let is_list = |title: &str| title.ends_with("Commands:") || title.ends_with(" commands");
    let lists = help.split("\n\n").filter(|part| part.lines().next().is_some_and(is_list));
    let lines = lists.flat_map(str::lines).filter_map(|line| line.strip_prefix("  "));
    let names = lines.filter_map(|line| line.split(' ').next());
    names.filter(|name| !["", "help"].contains(name)).map(String::from).collect()
}

#[test]
fn every_mistyped_command_fails_and_names_the_nearest() {
    let mut paths = vec![String::new()];
    let mut tried = Vec::new();
    while let Some(path) = paths.pop() {
        for name in subcommands(&path) {
            let below = format!("{path} {name}");
            assert_refused(&format!("{below}x"), &format!("\t{name}\n"));
            tried.push(below.clone());
            paths.push(below);
        }
    }
    for path in [" ctl limit remove", " utl snapshot save", " gateway start", " bench put"] {
        assert!(tried.iter().any(|it| it == path), "{path} is not in {tried:?}");
    }
    assert_refused("put a b", "\tctl put\n");
}

#[test]
fn every_tool_refuses_a_leading_zero() {
    // `--help` keeps a tool that takes the number from doing anything.
    for words in [
        "--leader-priority 010 --help",
        "ctl limit set a --calls-per-second 050 --help",
        "bench put --total 010 --help",
        "utl hashkv missing.db --rev 010",
        "backup restore no-url --rev 010",
        "grpc-proxy start --listen-addr no-address --endpoints :: --max-send-bytes 010",
    ] {
        assert_refused(words, "leading zero");
    }
}

#[test]
fn variables_refuse_a_leading_zero() {
    // The missing operand ends a tool that takes the number.
    let error = |name, words| {
        outcome(command(name, words).env("ETCDCTL_MAX_RECV_BYTES", "010")).expect_err(name)
    };
    assert!(error("quorate", "ctl lease grant").contains("leading zero"));
    assert!(!error("etcdctl", "lease grant").contains("leading zero"));
}

#[test]
fn mistakes_pass_under_the_name_etcdctl() {
    for words in ["lease nope", "help nope", "version extra", "version --max-recv-bytes 010"] {
        outcome(&mut command("etcdctl", words)).expect(words);
        outcome(&mut command("quorate", &format!("ctl {words}"))).expect_err(words);
    }
}
