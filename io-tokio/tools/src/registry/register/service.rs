//! The command that is the instance, if there is one.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Signal, kill_process, kill_process_group};
use tokio::process::Child;
use tokio::signal::unix::{self, SignalKind};

use crate::command_line::Failure;
use crate::command_line::child::{self, pid};

/// The running command, and the signal that asks it to reload.
pub(super) struct Service(Option<(Child, unix::Signal)>);

impl Service {
    pub(super) fn start(words: &[OsString]) -> Result<Self, Failure> {
        let start = || {
            let hangup = unix::signal(SignalKind::hangup())?;
            let mut command = child::command(words)?;
            // In a group of its own, Ctrl-C does not reach it before the withdrawal. It would be
            // stopped there for reading the terminal.
            if io::stdin().is_terminal() {
                command.stdin(Stdio::null());
            }
            io::Result::Ok((command.process_group(0).spawn()?, hangup))
        };
        let started = (!words.is_empty()).then(start).transpose();
        started
            .map(Self)
            .map_err(|error| Failure::new(format!("cannot start the command: {error}")))
    }

    /// Waits for the end of the command, and passes SIGHUP on to it.
    pub(super) async fn wait(&mut self) {
        let Some((child, hangup)) = &mut self.0 else { return std::future::pending().await };
        loop {
            tokio::select! {
                biased;
                _ = child.wait() => return,
                // It may just have ended.
                _ = hangup.recv() => drop(pid(child).map(|pid| kill_process(pid, Signal::HUP))),
            }
        }
    }

    /// Stops the command with its children, and returns its exit code.
    pub(super) async fn stop(self, within: Duration) -> Result<u8, Failure> {
        let Some((mut child, _)) = self.0 else { return Ok(0) };
        for (signal, within) in [(Signal::TERM, within), (Signal::KILL, Duration::ZERO)] {
            if let Some(group) = pid(&child) {
                let _ = kill_process_group(group, signal);
                let _ = tokio::time::timeout(within, child.wait()).await;
            }
        }
        let status = child.wait().await.map_err(|error| Failure::new(error.to_string()))?;
        Ok(child::exit_code(status))
    }
}
