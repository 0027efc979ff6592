//! Tests that cannot run are reported as ignored, with the reason. This program runs itself for
//! that, with a `PATH` on which nothing is found, and also as a job in the background.

use std::process::Command;

use crate::support::round::workspace;

const NEEDS_ETCDCTL: &str = "etcdctl::one::keys_are_deleted";

/// Returns the exit code, and the output without the padding of its columns.
fn run_tests(arguments: &[&str], require_clients: &str) -> (Option<i32>, String) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.env("QUORATE_HIDE_PROGRAMS", "1").env_remove("QUORATE_NOTE_PROGRAM_USERS");
    command.args(arguments).arg("--color=never");
    command.env("PATH", "/nonexistent").env("QUORATE_REQUIRE_CLIENTS", require_clients);
    let output = command.output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    let text = String::from_utf8(output.stdout).unwrap();
    (output.status.code(), text.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[test]
fn test_with_missing_program_is_ignored() {
    let (code, text) = run_tests(&["--exact", NEEDS_ETCDCTL], "0");
    assert!(text.contains(&format!("{NEEDS_ETCDCTL} ... ignored (etcdctl not found)")), "{text}");
    assert!(text.contains("test result: ok. 0 passed; 0 failed; 1 ignored;"), "{text}");
    assert_eq!(code, Some(0));
}

#[test]
fn test_with_missing_program_fails_if_clients_are_required() {
    let (code, text) = run_tests(&["--exact", NEEDS_ETCDCTL], "1");
    let (_, failures) = text.split_once("failures:").expect(&text);
    assert!(failures.contains(&format!("thread '{NEEDS_ETCDCTL}' panicked at ")), "{text}");
    assert!(failures.contains("etcdctl not found, and QUORATE_REQUIRE_CLIENTS=1"), "{text}");
    assert!(failures.contains("test result: FAILED. 0 passed; 1 failed; 0 ignored;"), "{text}");
    assert_eq!(code, Some(101));
}

#[test]
fn tests_with_several_threads_are_ignored_without_etcd() {
    let (code, text) = run_tests(&["etcd_log_replay::"], "0");
    assert!(text.contains("test result: ok. 0 passed; 0 failed; 2 ignored;"), "{text}");
    assert_eq!(code, Some(0));
}

#[test]
fn long_suites_start_only_on_request() {
    let (_, text) = run_tests(&["apiserver::", "e2e::"], "0");
    assert_eq!(text.matches("ignored (takes minutes to build").count(), 4, "{text}");
    let (_, text) = run_tests(&["--ignored", "apiserver::", "e2e::", "--skip", "common"], "0");
    assert_eq!(text.matches("ignored (go not found)").count(), 3, "{text}");
}

#[test]
fn programs_of_tests_end_by_signals() {
    for signal in ["HUP", "INT", "QUIT"] {
        let script = format!("ulimit -c 0; kill -{signal} $$");
        let status = Command::new("sh").args(["-c", &script]).status().unwrap();
        assert_eq!(status.code(), None, "SIG{signal} is ignored");
    }
}

#[test]
fn signals_also_work_in_a_background_job_under_nohup() {
    let job = r#"nohup "$0" --exact harness::programs_of_tests_end_by_signals & wait"#;
    let program = std::env::current_exe().unwrap();
    let output = Command::new("sh").args(["-c", job]).arg(program).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed;"), "{output:?}");
}

/// The compiler drops such a test without a warning.
#[test]
fn no_test_has_the_attribute_of_tokio() {
    let mut grep = Command::new("grep");
    grep.args(["-rnE", "--include=*.rs", r"^\s*#\[tokio::test"]);
    grep.args(["acceptance", "disk"]);
    let output = grep.current_dir(workspace().join("io-tokio/program/tests")).output().unwrap();
    let found = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "write #[test] instead:\n{found}");
}
