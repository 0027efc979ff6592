//! Runs a user's command line for a check or a reload.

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
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(group) = pid(&self.0) {
            // It may just have ended.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Runs the line with `sh`; the files become `$1`, `$2` and so on. The line is the only text that
/// `sh` parses.
pub(super) async fn run(line: &str, files: &[&Path], within: Duration) -> Result<(), String> {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line, "sh"]).args(files).stdin(Stdio::null()).process_group(0);
    if files.is_empty() {
        // A health check would print every second.
        command.stdout(Stdio::null()).stderr(Stdio::null());
    }
    let _statuses = STATUSES.read().await;
    let mut running = Running(command.spawn().map_err(|error| format!("/bin/sh: {error}"))?);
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
