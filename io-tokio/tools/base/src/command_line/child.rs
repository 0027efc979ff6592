//! A user's command that ends with this process, even if that is killed.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _, parent_id};
use std::process::ExitStatus;

use quorate_io_tokio::platform;
use rustix::process::Pid;
use tokio::process::{Child, Command};

use super::Failure;

/// Prepares the command. It starts as this program, which then calls [`become_command`].
pub fn command(words: &[OsString]) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["dev", &format!("--child-of={}", std::process::id()), "--"]).args(words);
    Ok(command)
}

/// Replaces this process by the command. The kernel is told to kill it with its parent before it
/// runs, so there is no moment at which it could be left behind.
pub fn become_command(parent: u32, program: &OsString, words: &[OsString]) -> Failure {
    let error = match platform::die_with_parent() {
        Ok(()) if parent_id() != parent => return Failure::already_reported(),
        Ok(()) => std::process::Command::new(program).args(words).exec(),
        Err(error) => error,
    };
    Failure {
        // As a shell does.
        code: if error.kind() == ErrorKind::NotFound { 127 } else { 126 },
        text: format!("cannot run {}: {error}", program.display()),
    }
}

/// The ID of a process that has not been waited for.
pub fn pid(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}

/// The exit code that a shell would report.
pub fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    code.or(status.signal().map(code_of_signal)).unwrap_or(1)
}

pub fn code_of_signal(number: i32) -> u8 {
    u8::try_from(128 + number).unwrap_or(1)
}
