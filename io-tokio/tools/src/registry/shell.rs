//! Runs a user's command line for a check or a reload.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Signal, kill_process_group};
use tokio::process::{Child, Command};

use crate::command_line::child::pid;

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

/// Runs the line with `sh`; a file becomes its `$1`. The line is the only text that `sh` parses.
pub(super) async fn run(line: &str, file: Option<&Path>, within: Duration) -> Result<(), String> {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line, "sh"]).args(file).stdin(Stdio::null()).process_group(0);
    if file.is_none() {
        // A health check would print every second.
        command.stdout(Stdio::null()).stderr(Stdio::null());
    }
    let mut running = Running(command.spawn().map_err(|error| format!("/bin/sh: {error}"))?);
    match tokio::time::timeout(within, running.0.wait()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(status.to_string()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no end within {within:?}")),
    }
}

/// Runs the line with `sh` and its output visible; the files become `$1`, `$2` and so on.
pub(super) async fn run_on(line: &str, files: &[&Path], within: Duration) -> Result<(), String> {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line, "sh"]).args(files).stdin(Stdio::null()).process_group(0);
    let mut running = Running(command.spawn().map_err(|error| format!("/bin/sh: {error}"))?);
    let ended = tokio::time::timeout(within, running.0.wait()).await;
    let status = ended.map_err(|_| format!("no end within {within:?}"))?;
    let status = status.map_err(|error| error.to_string())?;
    if status.success() { Ok(()) } else { Err(status.to_string()) }
}
