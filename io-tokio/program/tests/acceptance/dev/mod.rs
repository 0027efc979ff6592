//! `quorate dev`: its command, its output, and that it leaves nothing behind.

mod chaos;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Command, Output, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::linked;
use crate::support::following::Following;
use crate::support::wire::Exchange;
use crate::support::{is_quick, number_from, wait_for};

/// The temporary folder of a test. Its processes are known by having it in their environment.
struct Sandbox(TempDir);

impl Sandbox {
    fn new() -> Self {
        Self(TempDir::with_prefix("dev ").unwrap())
    }

    fn command(&self, program: &str, words: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.args(words).env("TMPDIR", self.0.path()).stdin(Stdio::null());
        command
    }

    fn dev(&self, words: &[&str]) -> Command {
        self.command(linked().program, &[&["dev"], words].concat())
    }

    /// Runs `quorate dev`, which must have cleaned up when it ends.
    fn run(&self, words: &[&str]) -> Output {
        let output = self.dev(words).output().unwrap();
        assert_eq!(self.remaining(), (0, 0));
        output
    }

    /// The numbers of files and of processes.
    fn remaining(&self) -> (usize, usize) {
        let variable = [b"TMPDIR=", self.0.path().as_os_str().as_bytes()].concat();
        let is_ours = |process: &fs::DirEntry| {
            let environment = fs::read(process.path().join("environ")).unwrap_or_default();
            environment.split(|byte| *byte == 0).any(|it| it == variable)
        };
        let processes = fs::read_dir("/proc").unwrap().flatten().filter(is_ours);
        (fs::read_dir(self.0.path()).unwrap().count(), processes.count())
    }

    fn wait_until_empty(&self) {
        wait_for("no file and no process is left", || self.remaining() == (0, 0));
    }
}

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap()
}

#[test]
fn clusters_at_once_have_their_own_ports_and_leave_nothing() {
    let count = number_from("QUORATE_DEV_CLUSTERS", if is_quick() { 2 } else { 8 });
    let sandbox = Sandbox::new();
    // Each waits for a line, so that all run at the same time.
    let script =
        "quorate ctl member list --command-timeout=3m && echo $ETCDCTL_ENDPOINTS && read _";
    let start = |_| Following::start(sandbox.dev(&["--members=3", "--", "sh", "-c", script]));
    let mut all: Vec<Following> = (0..count).map(start).collect();
    let mut urls = BTreeSet::new();
    for dev in &all {
        let lines = dev.next_lines(4);
        for member in &lines[..3] {
            let fields: Vec<&str> = member.split(", ").collect();
            assert_eq!(fields[1], "started");
            assert!(lines[3].split(',').any(|endpoint| endpoint == fields[4]), "{lines:?}");
            urls.extend([fields[3].to_owned(), fields[4].to_owned()]);
        }
    }
    assert_eq!(urls.len() as u64, 6 * count);
    all.iter_mut().for_each(|dev| dev.enter(""));
    all.iter_mut().for_each(Following::assert_success);
    assert_eq!(sandbox.remaining(), (0, 0));
}

#[test]
fn exit_status_and_output_are_those_of_the_command() {
    let sandbox = Sandbox::new();
    let output = sandbox.run(&["--", "sh", "-c", "echo \"$1\"; exit 7", "sh", "--json a"]);
    assert_eq!((output.status.code(), text(&output.stdout)), (Some(7), "--json a\n"));
    assert!(text(&output.stderr).starts_with("ETCDCTL_ENDPOINTS=http://127.0.0.1:"));
    assert_eq!(sandbox.run(&["--", "sh", "-c", "kill $$"]).status.code(), Some(143));
    let missing = sandbox.run(&["--", "no-such-program"]);
    assert_eq!(missing.status.code(), Some(127));
    assert!(text(&missing.stderr).contains("cannot run no-such-program"));
}

#[test]
fn wrong_arguments_and_missing_folder_are_explained() {
    let sandbox = Sandbox::new();
    let wrong = sandbox.run(&["--members=0"]);
    assert!(!wrong.status.success() && text(&wrong.stderr).contains("1..=9"));
    let output = sandbox.dev(&[]).env("TMPDIR", sandbox.0.path().join("none")).output().unwrap();
    assert!(!output.status.success() && text(&output.stderr).contains("set TMPDIR"));
}

#[test]
fn without_a_command_it_serves_until_a_signal() {
    let sandbox = Sandbox::new();
    let mut dev = Following::start(sandbox.dev(&["--json"]));
    let announced: serde_json::Value = serde_json::from_str(&dev.next_lines(1)[0]).unwrap();
    let endpoint = announced["endpoints"][0].as_str().unwrap();
    let put = sandbox
        .command(linked().program, &["ctl", "--endpoints", endpoint, "put", "a", "1"])
        .output();
    assert_eq!(text(&put.unwrap().stdout), "OK\n");
    let console = announced["console"].as_str().unwrap().strip_prefix("http://").unwrap();
    let (host, path) = console.split_once('/').unwrap();
    let head = format!("GET /{path} HTTP/1.1\r\nhost: {host}\r\n\r\n");
    let mut page = Exchange::raw(host.parse().unwrap(), &head, b"");
    assert!(page.status() == 200 && page.body().contains("<title>"));
    dev.signal(Signal::INT);
    dev.assert_success();
    assert_eq!(sandbox.remaining(), (0, 0));
}

#[test]
fn nothing_is_left_when_it_or_its_parent_is_killed() {
    // The command kills the tool, the tool's group, the tool's parent, or asks the tool to end.
    for kill in ["kill -9 $PPID", "kill -9 0", "kill -9 $0", "kill $PPID"] {
        let sandbox = Sandbox::new();
        let script = format!("\"$0\" dev -- sh -c 'echo runs; {kill}; exec sleep 999' $$; true");
        let parent = Following::start(sandbox.command("sh", &["-c", &script, linked().program]));
        assert_eq!(parent.next_lines(1), ["runs"]);
        sandbox.wait_until_empty();
    }
}
