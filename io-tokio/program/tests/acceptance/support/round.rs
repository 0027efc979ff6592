//! Runs client programs that execute named steps on a cluster, and that can request the death of
//! members.
//!
//! ```text
//! output         reaction of the test
//! keys           the step succeeded
//! ? kill 0       kill member 0 as in a power failure, and answer `done` on its stdin
//! ? start 0      start member 0, wait until it serves, and answer `done`
//! ? rotate 0     replace every certificate, and answer `done`; used by one test only
//! ```
//!
//! - The arguments are the client URLs of all members, separated by commas, and the steps.
//! - The program fails with a message at the first step that does not succeed.

use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_test_harness::missing;

pub(crate) use super::builds::{go_client, rust_client};
use super::following::Following;
use super::{Cluster, find_optional_client, python};

/// Steps of the Go client: bursts of calls, which must not end any stream.
pub(crate) const BURSTS: [&str; 6] = [
    "a_burst_of_keep_alives",
    "bursts_on_many_streams",
    "a_burst_of_watches",
    "calls_cancelled_at_once",
    "much_metadata",
    "readers_that_stop",
];

/// Runs a client program, and asserts that exactly these steps succeeded, in order.
pub(crate) fn assert_steps(program: Command, cluster: &mut Cluster, steps: &[&str]) {
    assert_steps_with(program, cluster, steps, fulfil);
}

/// Like `assert_steps`, with a handler for other requests than killing and starting members.
pub(crate) fn assert_steps_with(
    mut program: Command,
    cluster: &mut Cluster,
    steps: &[&str],
    mut fulfil: impl FnMut(&str, &mut Cluster),
) {
    program.arg(cluster.endpoints()).args(steps);
    let mut client = Following::start(program);
    let mut succeeded = Vec::new();
    while let Some(line) = client.next_line() {
        if let Some(wanted) = line.strip_prefix("? ") {
            fulfil(wanted, cluster);
            client.enter("done");
        } else {
            succeeded.push(line);
        }
    }
    let status = client.wait();
    let error_output = client.error_output();
    assert_eq!(succeeded, steps, "{error_output}");
    assert!(status.success(), "{status}: {error_output}");
}

fn fulfil(wanted: &str, cluster: &mut Cluster) {
    let (verb, number) = wanted.split_once(' ').expect("a verb and a member");
    let member = &mut cluster.members[number.parse::<usize>().expect("the number of a member")];
    match verb {
        "kill" => member.kill(),
        "start" => member.start(),
        _ => panic!("nobody knows how to {verb}"),
    }
}

/// The workspace's root folder.
pub(crate) fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(4).expect("a workspace")
}

/// A file of the acceptance tests.
pub(crate) fn script(name: &str) -> PathBuf {
    workspace().join("io-tokio/program/tests/acceptance").join(name)
}

/// Folder for builds and installations of clients.
pub(crate) fn target() -> PathBuf {
    workspace().join("target")
}

/// The Node.js test program.
pub(crate) fn node_client() -> Command {
    let node = find_optional_client("node");
    let modules = target().join("accept-node/node_modules");
    if !modules.join("etcd3").is_dir() {
        missing("etcd3 for node is not installed below target/accept-node");
    }
    let mut program = Command::new(node);
    program.arg(script("node/round.js")).env("NODE_PATH", modules);
    program
}

/// The test program of a Python client.
pub(crate) fn python_client(client: &str) -> Command {
    let mut program = Command::new(python::find(client));
    program.arg(script("python").join(format!("{client}_round.py")));
    program
}
