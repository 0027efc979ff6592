//! Starts, stops, kills and restarts real processes on loopback for acceptance tests.
//!
//! ```text
//! QUORATE_ACCEPT_SERVER=path   run this server instead of Quorate (a real etcd must pass as well)
//! QUORATE_REQUIRE_CLIENTS=1    a test whose client program is missing fails, and is not ignored
//! QUORATE_RELEASE_TIER=1       all variants of tests, at their full length
//! QUORATE_ACCEPT_QUICK=1       short runs, also in the release tier
//! ```
//!
//! Only child processes of these tests receive signals, and none outlives its test.

pub(crate) mod api;
pub(crate) mod background;
pub(crate) mod bad_blocks;
pub(crate) mod browser;
pub(crate) mod builds;
mod cluster;
pub(crate) mod ctl;
pub(crate) mod dns;
pub(crate) mod files;
pub(crate) mod following;
pub(crate) mod go;
pub(crate) mod held;
pub(crate) mod history;
pub(crate) mod http2;
pub(crate) mod kube;
pub(crate) mod lines;
pub(crate) mod load;
pub(crate) mod locks;
pub(crate) mod machines;
mod member;
pub(crate) mod net;
pub(crate) mod offline;
mod ports;
pub(crate) mod python;
pub(crate) mod reference_etcd;
pub(crate) mod round;
pub(crate) mod s3;
pub(crate) mod secured;
pub(crate) mod terminal;
mod wait;
pub(crate) mod wal;
pub(crate) mod watchers;
pub(crate) mod wire;

use std::env;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

pub(crate) use quorate_test_harness::DEADLINE;
use quorate_test_harness::{ignore, is_release_tier, look_for, missing};

use crate::linked;
pub(crate) use quorate_test_support::{pairs, pki};

pub(crate) use self::cluster::{Cluster, Options};
pub(crate) use self::member::Member;
pub(crate) use self::ports::free_addr;
pub(crate) use self::wait::*;

/// The log message of a server that is ready.
pub(crate) const READY: &str = "ready to serve client requests";
/// The default of `--election-timeout`.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The server under test.
pub(crate) fn program() -> PathBuf {
    let named = env::var_os("QUORATE_ACCEPT_SERVER").map(PathBuf::from);
    named.unwrap_or_else(|| PathBuf::from(linked().program))
}

/// Whether the server under test is Quorate, by its version: a release may have any file name.
/// Other servers lack some of what is tested.
pub(crate) fn is_quorate() -> bool {
    static FOUND: OnceLock<bool> = OnceLock::new();
    *FOUND.get_or_init(|| {
        let output = Command::new(program()).arg("--version").output().expect("a server");
        String::from_utf8_lossy(&output.stdout).contains("\nQuorate Version: ")
    })
}

/// Whether runs should be short: outside the release tier, or on request.
pub(crate) fn is_quick() -> bool {
    !is_release_tier() || env::var_os("QUORATE_ACCEPT_QUICK").is_some_and(|value| value == "1")
}

/// Ignores the test if the server under test is not Quorate.
pub(crate) fn require_quorate() {
    if !is_quorate() {
        ignore("the server under test is not Quorate");
    }
}

/// Path of a client program. Without it the test is ignored, or fails if clients are required.
pub(crate) fn find_client(name: &str) -> PathBuf {
    find_program(name).unwrap_or_else(|| missing(format!("{name} not found")))
}

/// Like `find_client`, for a program that may be missing even if clients are required.
pub(crate) fn find_optional_client(name: &str) -> PathBuf {
    find_program(name).unwrap_or_else(|| ignore(format!("{name} not found")))
}

fn find_program(name: &str) -> Option<PathBuf> {
    look_for(|| search_path(name))
}

fn search_path(name: &str) -> Option<PathBuf> {
    let dirs = env::var_os("PATH").unwrap_or_default();
    // Debian has servers there, but only on root's path.
    let dirs = env::split_paths(&dirs).chain(["/usr/sbin".into()]);
    dirs.map(|dir| dir.join(name)).find(|path| path.is_file())
}

/// Like `find_client`, for a program at this path.
pub(crate) fn find_at(program: PathBuf, reason: &str) -> PathBuf {
    look_for(|| program.is_file().then_some(program)).unwrap_or_else(|| missing(reason))
}

/// The number in an environment variable, if it is set.
pub(crate) fn number_from(name: &str, otherwise: u64) -> u64 {
    env::var(name).map_or(otherwise, |value| value.parse().expect("a number"))
}
