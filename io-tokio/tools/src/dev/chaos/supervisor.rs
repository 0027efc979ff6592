//! The process between `quorate dev --chaos` and the command of one run.
//!
//! It adopts the command's orphans and starts nothing else, so its descendants are exactly the
//! command's processes. It pauses them when its input says so. It kills them when the command
//! has ended, and at the end of its input, which also comes if the tool is killed.

use std::ffi::OsString;
use std::io::{self, PipeReader, PipeWriter, Write as _};
use std::os::fd::AsFd as _;
use std::process::Stdio;
use std::sync::Arc;

use quorate_io_tokio::platform;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;

use crate::command_line::child::{self, code_of_signal, exit_code};
use crate::command_line::processes::{kill_all, signal_all};

/// What the supervisor is to do with the command's processes.
#[derive(Clone, Copy)]
pub(super) enum ProcessAction {
    Pause,
    Continue,
    Kill,
}

/// The tool's end of the supervisor's input.
#[derive(Clone)]
pub(super) struct SupervisorPipe(Arc<PipeWriter>);

impl SupervisorPipe {
    /// Also returns the supervisor's end.
    pub(super) fn new() -> io::Result<(Self, PipeReader)> {
        let (reader, writer) = io::pipe()?;
        Ok((Self(Arc::new(writer)), reader))
    }

    pub(super) fn send(&self, action: ProcessAction) {
        // The command may just have ended.
        let _ = (&*self.0).write_all(&[action as u8]);
    }
}

/// Is the supervisor. Returns the command's exit code, as a shell would report it.
pub(in crate::dev) async fn run(words: &[OsString]) -> io::Result<u8> {
    // Where that fails, only the command's process group is found.
    let _ = platform::adopt_orphans();
    let mut input = pipe::Receiver::from_owned_fd(io::stdin().as_fd().try_clone_to_owned()?)?;
    let mut command = child::command(words)?.stdin(Stdio::null()).process_group(0).spawn()?;
    let group = child::pid(&command).expect("it has not been waited for");
    let code = loop {
        tokio::select! {
            biased;
            status = command.wait() => break exit_code(status?),
            action = input.read_u8() => match action {
                Ok(action) if action == ProcessAction::Pause as u8 => signal(group, Signal::STOP),
                Ok(action) if action == ProcessAction::Continue as u8 => {
                    signal(group, Signal::CONT)
                }
                _ => break code_of_signal(Signal::KILL.as_raw()),
            },
        }
    };
    signal(group, Signal::KILL);
    kill_all(None).await;
    Ok(code)
}

fn signal(group: Pid, signal: Signal) {
    // The group may be empty.
    let _ = kill_process_group(group, signal);
    signal_all(group, signal);
}
