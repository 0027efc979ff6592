//! The executable's output and exit codes.

use std::process::{Command, Output};

use crate::linked;

fn run(words: &[&str], variables: &[(&str, &str)]) -> Output {
    Command::new(linked().program)
        .args(words)
        .env_clear()
        .envs(variables.iter().copied())
        .output()
        .unwrap()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

#[test]
fn version_prints_only_the_version() {
    let output = run(&["--version"], &[]);
    assert_eq!(output.status.code(), Some(0));
    assert!(text(&output.stdout).starts_with("etcd Version: 3.7.4\nGit SHA: "));
    assert!(output.stderr.is_empty());
}

#[test]
fn help_goes_to_stdout_and_stderr() {
    let output = run(&["--help"], &[]);
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(text(&output.stderr), "Usage: quorate [flags]\n");
    assert!(text(&output.stdout).contains("\n  --listen-client-urls 'http://localhost:2379'\n"));
}

#[test]
fn invalid_arguments_exit_with_etcds_codes() {
    for (words, variables, code, text_start) in [
        (&["--nope"][..], &[][..], 2, "flag provided but not defined: -nope\n"),
        (&["x"], &[], 1, "unknown command \"x\"; --help lists all commands and flags\n"),
        (&["--election-timeout=1"], &[], 1, "--election-timeout is 1 ms; set at least"),
        (&["--name=a"], &[("ETCD_NAME", "b")], 1, "ETCD_NAME is shadowed by its command-line flag"),
    ] {
        let output = run(words, variables);
        assert_eq!(output.status.code(), Some(code), "{words:?}");
        assert!(text(&output.stderr).starts_with(text_start), "{}", text(&output.stderr));
        assert!(output.stdout.is_empty());
    }
}

#[test]
fn failed_start_is_logged() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("--listen-peer-urls=http://{}", taken.local_addr().unwrap());
    let output = run(&[&url, "--log-level=debug"], &[("ETCD_ODD", "1")]);
    assert_eq!(output.status.code(), Some(1));
    let lines: Vec<serde_json::Value> =
        text(&output.stderr).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines[0]["msg"], "unrecognized environment variable ETCD_ODD");
    assert_eq!(lines[0]["level"], "warn");
    let last = lines.last().unwrap();
    assert_eq!(last["level"], "fatal");
    assert!(last["error"].as_str().unwrap().starts_with("listen http://127.0.0.1:"));
}
