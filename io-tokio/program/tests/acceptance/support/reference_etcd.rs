//! The real etcd that tests compare with: finds it, and starts both servers.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_test_harness::{look_for, missing};

use crate::support::{Cluster, Options};

/// The oldest etcd whose behaviour Quorate follows.
const OLDEST: (u32, u32) = (3, 7);

/// Path of the reference etcd.
pub(crate) fn find() -> PathBuf {
    let named = env::var_os("QUORATE_COMPAT_ETCD").map(PathBuf::from);
    let dirs = env::var_os("PATH").unwrap_or_default();
    let on_path = env::split_paths(&dirs).map(|dir| dir.join("etcd"));
    let built = super::round::workspace().join("target/reference-etcd/etcd");
    let search = || on_path.chain([built]).find(|path| path.is_file() && is_new_enough(path));
    let found = look_for(|| named.or_else(search));
    found.unwrap_or_else(|| missing("no etcd 3.7 or later: .ci/clients builds it"))
}

/// Whether this program is etcd 3.7 or later.
pub(crate) fn is_new_enough(program: &Path) -> bool {
    let Ok(output) = Command::new(program).arg("--version").output() else { return false };
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let version = text.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    let mut numbers = version.unwrap_or_default().split('.').map(|number| number.parse().ok());
    match (numbers.next().flatten(), numbers.next().flatten()) {
        (Some(major), Some(minor)) => (major, minor) >= OLDEST,
        _ => false,
    }
}

/// Starts etcd and Quorate, in this order, with the same flags, and waits until both serve. As in
/// all these tests, `QUORATE_ACCEPT_SERVER` replaces Quorate by another server.
pub(crate) fn start_both(etcd: &Path, flags: &[String]) -> [Cluster; 2] {
    let options = Options { flags: flags.to_vec() };
    let mut both = [Cluster::prepare(1, &options), Cluster::prepare(1, &options)];
    both[0].members[0].program = etcd.to_owned();
    both[0].members[0].spawn();
    both[1].start_prepared();
    both[0].wait_until_ready();
    both
}

/// Normalizes Go's protobuf text format, which has one or two spaces between fields, depending on
/// the build.
pub(crate) fn normalize_spaces(text: &str) -> String {
    text.replace("  ", " ")
}

/// Removes the patch number of a version: the reference etcd may be a later patch release.
pub(crate) fn without_patch(version: &str) -> &str {
    version.trim_end_matches(|it: char| it.is_ascii_digit())
}

/// Kills both servers as in a power failure, and starts them again.
pub(crate) fn restart_both(both: &mut [Cluster; 2]) {
    both.iter_mut().for_each(|cluster| cluster.members[0].kill());
    both.iter_mut().for_each(|cluster| cluster.members[0].spawn());
    both.iter_mut().for_each(|cluster| cluster.members[0].wait_until_ready());
}
