//! Finds and signals the processes below this one.
//!
//! Linux has no call that lists them, so they are read from `/proc`. That may belong to an outer
//! PID namespace, as after `unshare --pid`, where the same processes have other IDs.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, getpgid, kill_process, kill_process_group, wait};
use tokio::time::{sleep, timeout};

/// Time after which a process that survives SIGKILL is left behind. It may be another user's.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which SIGKILL is repeated, for processes that were forked meanwhile.
const KILL_INTERVAL: Duration = Duration::from_millis(10);

/// The status of a process.
struct Status {
    /// Its IDs, from the namespace of `/proc` to its own.
    ids: Vec<i32>,
    /// The ID of its parent in the namespace of `/proc`.
    parent: i32,
    /// The signals that it catches, or blocks in order to read them.
    handled: u128,
    ignored: u128,
}

impl Status {
    fn read(folder: &Path) -> Option<Self> {
        // The name of a program may be any bytes.
        let bytes = fs::read(folder.join("status")).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let field = |name| text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let mask = |name| field(name).and_then(|it| u128::from_str_radix(it, 16).ok()).unwrap_or(0);
        let ids = field("NSpid:").or(field("Pid:"))?.split('\t').map(|id| id.parse().ok());
        Some(Self {
            ids: ids.collect::<Option<_>>()?,
            parent: field("PPid:")?.parse().ok()?,
            handled: mask("SigCgt:") | mask("SigBlk:"),
            ignored: mask("SigIgn:"),
        })
    }

    fn own() -> Option<Self> {
        Self::read(Path::new("/proc/self"))
    }
}

fn contains(mask: u128, signal: Signal) -> bool {
    (mask >> (signal.as_raw() - 1)) & 1 == 1
}

/// Whether this process ignores the signal, as `nohup` arranges for SIGHUP.
pub(super) fn is_ignored(signal: Signal) -> bool {
    Status::own().is_some_and(|own| contains(own.ignored, signal))
}

/// Lists the descendants that match. It does not look below a match if `is_first_only`.
fn descendants(is_first_only: bool, matches: impl Fn(&Status) -> bool) -> Vec<Pid> {
    let Some(own) = Status::own() else { return Vec::new() };
    let folders = fs::read_dir("/proc").into_iter().flatten().flatten();
    let folders = folders.filter(|it| it.file_name().as_encoded_bytes()[0].is_ascii_digit());
    let mut others: Vec<_> = folders.filter_map(|it| Status::read(&it.path())).collect();
    let (mut parents, mut found) = (vec![own.ids[0]], Vec::new());
    while let Some(parent) = parents.pop() {
        for child in others.extract_if(.., |it| it.parent == parent) {
            let is_match = matches(&child);
            let id = child.ids.get(own.ids.len() - 1).filter(|_| is_match);
            found.extend(id.copied().and_then(Pid::from_raw));
            parents.extend((!is_match || !is_first_only).then_some(child.ids[0]));
        }
    }
    found
}

/// Sends a signal to each descendant, once. Most of them are in `group`.
pub(super) fn signal_all(group: Pid, signal: Signal) {
    let all = descendants(false, |_| true).into_iter();
    let (inside, outside): (Vec<_>, Vec<_>) = all.partition(|it| getpgid(Some(*it)) == Ok(group));
    // A signal to the group also reaches a process that was forked just now. The ID of an empty
    // group may have been reused.
    if !inside.is_empty() {
        let _ = kill_process_group(group, signal);
    }
    send(&outside, signal);
}

/// Sends a signal to the command if it has a handler, or else to the topmost descendants that have
/// one. A start script would die of it, and a server tells its workers by itself.
pub(super) fn signal_server(command: Option<Pid>, signal: Signal) {
    let handlers = descendants(true, |it| contains(it.handled, signal));
    match command.filter(|it| handlers.is_empty() || handlers.contains(it)) {
        Some(command) => send(&[command], signal),
        None => send(&handlers, signal),
    }
}

fn send(processes: &[Pid], signal: Signal) {
    for process in processes {
        // It may just have ended.
        let _ = kill_process(*process, signal);
    }
}

/// Kills all descendants of this subreaper, and reaps them.
pub(super) async fn kill_all() {
    let kill = async {
        while let Ok(ended) = wait(WaitOptions::NOHANG) {
            if ended.is_none() {
                send(&descendants(false, |_| true), Signal::KILL);
                sleep(KILL_INTERVAL).await;
            }
        }
    };
    let _ = timeout(KILL_TIMEOUT, kill).await;
}
