//! Runs the command of `lock` below a second process, which outlives a SIGKILL of `lock`.
//!
//! ```text
//!   lock -> supervisor's input   a byte        the command's processes get SIGTERM
//!                                end of input  they are killed
//! ```
//!
//! Unlike a server under `register`, the command keeps its process group and its terminal, and a
//! daemon that it has started lives on if it exits by itself. Both are so with etcdctl.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, PipeWriter, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::pin::pin;
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use quorate_io_tokio::platform;
use rustix::process::{Pid, Signal, WaitOptions, wait};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::process::Child;
use tokio::signal::unix::{SignalKind, signal};

use super::exec;
use crate::command_line::processes::{kill_all, terminate_next};
use crate::command_line::{Failure, runtime, signals};

/// The first argument of the supervisor, and that of its child before it becomes the command.
const SUPERVISE: &str = "supervise-for-lock";
const EXECUTE: &str = "execute-for-lock";

/// A running command, as `lock` sees it.
pub(super) struct SupervisedCommand {
    supervisor: Child,
    orders: PipeWriter,
}

impl SupervisedCommand {
    pub(super) fn start(words: &[OsString], env: [(&str, String); 2]) -> Result<Self, Failure> {
        let (input, orders) = io::pipe().map_err(failed)?;
        platform::adopt_orphans().map_err(failed)?;
        let mut command = tokio::process::Command::from(this_program(SUPERVISE, words));
        Ok(Self { supervisor: command.envs(env).stdin(input).spawn().map_err(failed)?, orders })
    }

    /// Asks the command to end.
    pub(super) fn terminate(&mut self) {
        // It may just have ended.
        let _ = self.orders.write_all(&[0]);
    }

    /// Waits for the end of the command. The supervisor has printed its failure.
    pub(super) async fn wait(&mut self) -> Result<(), Failure> {
        let status = self.supervisor.wait().await.map_err(failed)?;
        if status.signal().is_some() {
            kill_all(None).await;
            return outcome(status);
        }
        outcome(status).map_err(|failure| Failure { text: String::new(), ..failure })
    }

    /// Ends the command, by force after this time.
    pub(super) async fn stop(mut self, grace: Duration) {
        self.terminate();
        let _ = tokio::time::timeout(grace, self.wait()).await;
        drop(self.orders);
        let _ = self.supervisor.wait().await;
    }
}

fn this_program(role: &str, words: &[OsString]) -> Command {
    // An upgrade may have replaced the program's file while `lock` waited.
    let mut command = Command::new("/proc/self/exe");
    command.arg0("quorate").arg(role).args(words);
    command
}

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::new(format!("cannot supervise the command: {error}"))
}

fn outcome(status: ExitStatus) -> Result<(), Failure> {
    let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX);
    if code == 0 { Ok(()) } else { Err(Failure { code, text: exec::ended(status) }) }
}

/// Runs the supervisor or its child, if the first word names one.
pub(crate) fn main(words: &[OsString]) -> Option<ExitCode> {
    let [role, program, arguments @ ..] = words else { return None };
    let ended = match role.to_str()? {
        SUPERVISE => runtime().and_then(|it| it.block_on(supervise(&words[1..]))),
        EXECUTE => execute(program, arguments).map_err(failed),
        _ => return None,
    };
    Some(ended.map_or_else(|failure| failure.end(), |()| ExitCode::SUCCESS))
}

/// Becomes the command, which dies with the supervisor. Standard input is the pipe for an error.
fn execute(program: &OsString, arguments: &[OsString]) -> io::Result<()> {
    let mut errors = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    platform::die_with_parent()?;
    // This fails if the supervisor has died already.
    errors.write_all(b" ")?;
    // As in Go, a child process has no standard input by default.
    let error = Command::new(program).args(arguments).stdin(Stdio::null()).exec();
    errors.write_all(exec::not_started(program, &error).as_bytes())
}

async fn supervise(words: &[OsString]) -> Result<(), Failure> {
    // A signal to the whole process group must not end the supervisor before the command.
    let _caught = signals::ended()?.or_hung_up()?.and(SignalKind::quit())?;
    platform::adopt_orphans().map_err(failed)?;
    let (errors, writer) = io::pipe().map_err(failed)?;
    let command = this_program(EXECUTE, words).stdin(writer).spawn().map_err(failed)?;
    match io::read_to_string(errors).map_err(failed)?.trim() {
        "" => outcome(follow_orders(Pid::from_child(&command)).await.map_err(failed)?),
        error => Err(Failure::new(error)),
    }
}

/// Waits for the command, and for all its processes if it does not exit by itself.
async fn follow_orders(command: Pid) -> io::Result<ExitStatus> {
    let mut orders = pipe::Receiver::from_owned_fd(io::stdin().as_fd().try_clone_to_owned()?)?;
    let mut child_ended = signal(SignalKind::child())?;
    let mut status = ExitStatus::from_raw(Signal::KILL.as_raw());
    let mut is_stopping = false;
    let mut step = pin!(terminate_next());
    while let Ok(ended) = wait(WaitOptions::NOHANG) {
        match ended {
            Some((process, ended)) if process == command => {
                status = ExitStatus::from_raw(ended.as_raw());
                is_stopping |= status.signal().is_some();
                if !is_stopping {
                    return Ok(status);
                }
            }
            Some(_) => {}
            None => tokio::select! {
                biased;
                order = orders.read_u8() => match order {
                    Ok(_) => is_stopping = true,
                    Err(_) => break,
                },
                _ = child_ended.recv() => {}
                () = &mut step, if is_stopping => step.set(terminate_next()),
            },
        }
    }
    kill_all(None).await;
    Ok(status)
}
