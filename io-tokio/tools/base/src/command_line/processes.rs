//! Finds and signals the processes below this one.
//!
//! Linux has no call that lists them, so they are read from `/proc`. That may belong to an outer
//! PID namespace, as after `unshare --pid`, where the same processes have other IDs.

use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitOptions, getpgid, kill_process, kill_process_group, test_kill_process, wait,
};
use tokio::time::{sleep, timeout};

/// Time after which a process that survives SIGKILL is left behind. It may be another user's.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which SIGKILL is repeated, for processes that were forked meanwhile.
const KILL_INTERVAL: Duration = Duration::from_millis(10);
/// Interval at which processes that were asked to end are looked for.
const END_INTERVAL: Duration = Duration::from_millis(50);
const SHELLS: [&str; 7] = ["sh", "ash", "bash", "busybox", "dash", "ksh", "zsh"];
/// Programs that kill their command two seconds after they get a signal.
const USER_SWITCHES: [&str; 2] = ["su", "runuser"];
/// Time in which a start script may end by itself, after the server that got a stop signal.
const SCRIPT_GRACE: Duration = Duration::from_secs(1);
/// Time in which the reader of a pipe may end by itself, after the last writer.
const READER_GRACE: Duration = Duration::from_secs(5);

/// The status of a process.
struct Status {
    /// Its IDs, from the namespace of `/proc` to its own.
    ids: Vec<i32>,
    /// The ID of its parent in the namespace of `/proc`.
    parent: i32,
    /// The signals that it catches, or blocks in order to read them.
    handled: u128,
    ignored: u128,
    is_zombie: bool,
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
            is_zombie: field("State:")?.starts_with('Z'),
        })
    }

    fn own() -> Option<Self> {
        Self::read(Path::new("/proc/self"))
    }

    fn path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.ids[0]).into()
    }

    fn is_shell(&self) -> bool {
        self.is_one_of(&SHELLS)
    }

    fn is_one_of(&self, names: &[&str]) -> bool {
        let program = fs::read_link(self.path("exe"));
        program.is_ok_and(|program| names.iter().any(|name| program.ends_with(name)))
    }

    /// Whether it is a shell that may catch a signal without a trap for it. Each catches SIGINT,
    /// and bash with a trap on EXIT catches every fatal signal only to die of it.
    fn catches_anyway(&self, signal: Signal) -> bool {
        (signal == Signal::INT || contains(self.handled, Signal::SEGV)) && self.is_shell()
    }

    /// The identity of the pipe behind a file descriptor.
    fn pipe(&self, descriptor: &str) -> Option<(u64, u64)> {
        let file = fs::metadata(self.path(descriptor)).ok()?;
        file.file_type().is_fifo().then(|| (file.dev(), file.ino()))
    }

    /// Whether its input is the output of one of these.
    fn is_reader(&self, all: &[Self]) -> bool {
        let outputs = all.iter().flat_map(|it| [it.pipe("fd/1"), it.pipe("fd/2")]);
        self.pipe("fd/0").is_some_and(|input| outputs.flatten().any(|it| it == input))
    }

    /// Whether it can be left to stop its children. A shell puts off its traps while a child runs
    /// in the foreground, so it must show that none does: dash by the call in which it waits, and
    /// bash only by the signals that it makes a background job ignore.
    fn is_in_charge(&self, all: &[Self]) -> bool {
        let is_job =
            |it: &Self| contains(it.ignored, Signal::INT) || contains(it.ignored, Signal::QUIT);
        let mut children = all.iter().filter(|it| it.parent == self.ids[0]);
        contains(self.handled, Signal::TERM)
            && (!self.is_shell()
                || fs::read_to_string(self.path("wchan")).is_ok_and(|it| it.contains("sigsuspend"))
                || children.all(|it| is_job(it) || it.is_reader(all)))
    }
}

fn contains(mask: u128, signal: Signal) -> bool {
    (mask >> (signal.as_raw() - 1)) & 1 == 1
}

/// The descendants of this process at one moment, each after its parent. A program that only
/// switches the user is left out, and ends with its command.
#[derive(Default)]
struct Tree {
    all: Vec<Status>,
    /// Which of the IDs of a process holds in this namespace.
    level: usize,
}

impl Tree {
    fn read() -> Self {
        let Some(own) = Status::own() else { return Self::default() };
        let folders = fs::read_dir("/proc").into_iter().flatten().flatten();
        let folders = folders.filter(|it| it.file_name().as_encoded_bytes()[0].is_ascii_digit());
        let mut others: Vec<_> = folders.filter_map(|it| Status::read(&it.path())).collect();
        let mut parents = vec![own.ids[0]];
        let mut all = Vec::new();
        while let Some(parent) = parents.pop() {
            let children: Vec<_> = others.extract_if(.., |it| it.parent == parent).collect();
            for child in children {
                let mut below = others.iter_mut().filter(|it| it.parent == child.ids[0]).peekable();
                if below.peek().is_some() && child.is_one_of(&USER_SWITCHES) {
                    below.for_each(|it| it.parent = parent);
                    parents.push(parent);
                } else {
                    parents.push(child.ids[0]);
                    all.push(child);
                }
            }
        }
        Self { all, level: own.ids.len() - 1 }
    }

    /// Lists those that match. It does not look below a process that `is_last`.
    fn find(
        &self,
        matches: impl Fn(&Status) -> bool,
        is_last: impl Fn(&Status) -> bool,
    ) -> Vec<Pid> {
        let mut hidden = Vec::new();
        let mut found = Vec::new();
        for process in &self.all {
            let is_hidden = hidden.contains(&process.parent);
            hidden.extend((is_hidden || is_last(process)).then_some(process.ids[0]));
            let id = process.ids.get(self.level).filter(|_| !is_hidden && matches(process));
            found.extend(id.copied().and_then(Pid::from_raw));
        }
        found
    }
}

pub(crate) fn descendants() -> Vec<Pid> {
    Tree::read().find(|_| true, |_| false)
}

/// Sends SIGTERM to the descendants whose turn it is, and waits for their end. A server stops its
/// workers by itself, and needs the reader of its log to the last, so those wait for a later call.
pub async fn terminate_next() {
    let tree = Tree::read();
    let is_reader = |it: &Status| it.is_reader(&tree.all);
    let mut signalled =
        tree.find(|it| !is_reader(it), |it| is_reader(it) || it.is_in_charge(&tree.all));
    if signalled.is_empty() {
        // A reader may have inherited its own pipe as an output.
        signalled = tree.find(|_| true, |_| false);
    }
    let readers = tree.find(is_reader, |_| false);
    send(&signalled, Signal::TERM);
    while signalled.iter().any(|it| test_kill_process(*it).is_ok()) {
        sleep(END_INTERVAL).await;
    }
    sleep(END_INTERVAL).await;
    let _ = timeout(READER_GRACE, wait_for_last_lines(&readers)).await;
}

/// Waits for the end of those readers whose writers are gone. A busy disk may hold them up.
async fn wait_for_last_lines(readers: &[Pid]) {
    let is_any_left = || {
        let tree = Tree::read();
        let alone = tree.find(|it| !it.is_zombie && !it.is_reader(&tree.all), |_| false);
        alone.iter().any(|it| readers.contains(it))
    };
    while !readers.is_empty() && is_any_left() {
        sleep(END_INTERVAL).await;
    }
}

/// Sends a signal to each descendant, once. Most of them are in `group`.
pub fn signal_all(group: Pid, signal: Signal) {
    let all = descendants().into_iter();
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
pub(crate) fn signal_server(command: Option<Pid>, signal: Signal) -> Vec<Pid> {
    let tree = Tree::read();
    let is_handler = |it: &Status| contains(it.handled, signal);
    let is_server = |it: &Status| is_handler(it) && !it.catches_anyway(signal);
    let mut handlers = tree.find(is_server, is_server);
    if handlers.is_empty() {
        // Such a script may have a trap on this signal as well.
        handlers = tree.find(is_handler, is_handler);
    }
    let command = command.filter(|it| handlers.is_empty() || handlers.contains(it));
    let signalled = command.map_or(handlers, |command| vec![command]);
    send(&signalled, signal);
    signalled
}

/// Takes one step towards the end of all descendants: the server's own stop signal, or SIGTERM.
pub(crate) async fn stop_next(command: Option<Pid>, signal: Signal) {
    if signal == Signal::TERM {
        return terminate_next().await;
    }
    let signalled = signal_server(command, signal);
    // A server that was started beside the command is not reaped by it.
    while Tree::read().find(|it| !it.is_zombie, |_| false).iter().any(|it| signalled.contains(it)) {
        sleep(END_INTERVAL).await;
    }
    sleep(SCRIPT_GRACE).await;
}

fn send(processes: &[Pid], signal: Signal) {
    for process in processes {
        // It may just have ended.
        let _ = kill_process(*process, signal);
    }
}

/// Kills all descendants of this subreaper, and reaps them. Returns the raw status of `command`,
/// which may be dying of an earlier signal.
pub async fn kill_all(command: Option<Pid>) -> Option<i32> {
    let mut found = None;
    let kill = async {
        while let Ok(ended) = wait(WaitOptions::NOHANG) {
            match ended {
                Some((id, status)) if Some(id) == command => found = Some(status.as_raw()),
                Some(_) => {}
                None => {
                    send(&descendants(), Signal::KILL);
                    sleep(KILL_INTERVAL).await;
                }
            }
        }
    };
    let _ = timeout(KILL_TIMEOUT, kill).await;
    found
}
