//! Runs a user's command line for a check or a reload.

use std::io::{self, PipeWriter};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Signal, WaitOptions, kill_process_group, wait};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::RwLock;

use crate::command_line::child::pid;

/// Running shells share this lock. The reaper needs it alone, so it takes no shell's status.
static STATUSES: RwLock<()> = RwLock::const_new(());

/// A shell that is killed with its children if it is dropped before its end.
struct RunningShell(Child);

impl Drop for RunningShell {
    fn drop(&mut self) {
        if let Some(group) = pid(&self.0) {
            // It may just have ended.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// A process that kills a shell with its children when this process dies, even by SIGKILL. The
/// kernel's signal at a parent's death would reach only the shell.
struct Guard {
    /// It is dropped first, so a daemon that the shell has started lives on.
    _process: Child,
    _pipe: PipeWriter,
}

impl Guard {
    /// Has the shell tell its group before it runs anything. The pipe ends with this process.
    fn start(shell: &mut Command) -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        let tell = r#"echo $$ >&0; exec "$0" "$@" </dev/null"#;
        shell.args(["-c", tell, "/bin/sh"]).stdin(writer.try_clone()?);
        let mut guard = Command::new("/bin/sh");
        guard.args(["-c", r#"read group && ! read end && kill -s KILL -- "-$group""#]);
        guard.stdin(reader).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { _process: guard.process_group(0).kill_on_drop(true).spawn()?, _pipe: writer })
    }
}

/// Runs the line with `sh`; the files become `$1`, `$2` and so on. `sh` never parses their names.
pub(super) async fn run(line: &str, files: &[&Path], within: Duration) -> Result<(), String> {
    let mut command = Command::new("/bin/sh");
    let failed = |error| format!("/bin/sh: {error}");
    let _statuses = STATUSES.read().await;
    let _guard = if files.is_empty() {
        // A health check would print every second.
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        None
    } else {
        // A reload that lived on could overtake that of the next process.
        Some(Guard::start(&mut command).map_err(failed)?)
    };
    command.args(["-c", line, "sh"]).args(files).process_group(0);
    let mut running = RunningShell(command.spawn().map_err(failed)?);
    match tokio::time::timeout(within, running.0.wait()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(status.to_string()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no end within {within:?}")),
    }
}

/// Reaps every child that ends, for ever. A container's first process and a subreaper inherit
/// orphans, such as those of a shell that was killed.
pub(super) async fn reap_orphans() {
    let Ok(mut child_ended) = signal(SignalKind::child()) else { return };
    loop {
        let statuses = STATUSES.write().await;
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        drop(statuses);
        child_ended.recv().await;
    }
}
