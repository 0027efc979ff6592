//! The process between `register` and the command, which outlives a SIGKILL of `register`.
//!
//! ```text
//!   register -> supervisor   first byte      the command is to be started
//!                            later bytes     the number of a signal for the command, plus STOP
//!                            end of stream   all processes are to be killed
//!   supervisor -> register   first byte      the command has ended with this exit code
//!                            second byte     all processes have ended
//! ```
//!
//! Invariants
//! - It is a subreaper and starts nothing else, so its descendants are exactly the processes of the
//!   command, also after `setsid` or a double fork.
//! - It has a session of its own. The terminal's Ctrl-C therefore reaches only `register`, and the
//!   command can read the terminal without being the foreground job.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::{ExitCode, ExitStatus};

use quorate_io_tokio::platform;
use rustix::process::{Pid, Signal, WaitOptions, setsid, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};

use super::signals::Signals;
use crate::command_line::processes::{kill_all, signal_all, signal_server, stop_next};
use crate::command_line::{Failure, child, runtime};

/// The first word of its command line. The name of an abstract socket and the command follow.
pub(super) const NAME: &str = "supervise-for-register";

/// Added to the number of a signal that is to stop the command. SIGTERM then follows for the rest.
pub(super) const STOP: u8 = 0x80;

/// Runs the supervisor, if the first word names it.
pub(in crate::registry) fn main(words: &[OsString]) -> Option<ExitCode> {
    let [name, socket, command @ ..] = words else { return None };
    (name == NAME).then(|| {
        let failed = |error| Failure::new(format!("cannot supervise the command: {error}"));
        let socket = format!("\0{}", socket.display());
        let ended = runtime().and_then(|it| it.block_on(run(&socket, command)).map_err(failed));
        ended.map_or_else(|failure| failure.end(), |()| ExitCode::SUCCESS)
    })
}

/// The signal in a byte from `register`, and whether it is to stop the command.
fn parse(byte: u8) -> (Option<Signal>, bool) {
    let number = i32::from(byte & !STOP);
    (platform::signals().find(|signal| signal.as_raw() == number), byte & STOP != 0)
}

async fn run(socket: &str, words: &[OsString]) -> io::Result<()> {
    // `pkill` and service managers signal this process too, but only `register` decides.
    let _caught = Signals::catch();
    let mut child_ended = signal(SignalKind::child())?;
    setsid()?;
    platform::adopt_orphans()?;
    let mut register = UnixStream::connect(socket).await?;
    // Without this wait, a short command could end before `register` has accepted the connection.
    register.read_u8().await?;
    let group = Pid::from_child(&child::command(words)?.process_group(0).as_std_mut().spawn()?);
    let mut command = Some(group);
    // The signal of the present step, once the command is to stop.
    let mut stop = None;
    let mut step = pin!(stop_next(command, Signal::TERM));
    while let Ok(ended) = wait(WaitOptions::NOHANG) {
        match ended {
            Some((process, status)) if Some(process) == command => {
                command = None;
                let code = child::exit_code(ExitStatus::from_raw(status.as_raw()));
                // The next read notices if `register` is gone.
                let _ = register.write_u8(code).await;
                // Many servers take a second SIGTERM as the order to drop their requests.
                if stop.is_some_and(|signal| signal != Signal::TERM) {
                    stop = Some(Signal::TERM);
                    step.set(stop_next(command, Signal::TERM));
                }
            }
            Some(_) => {}
            None => tokio::select! {
                biased;
                // It comes first, so that its signal is sent before the SIGCONT that follows it.
                () = &mut step, if stop.is_some() => {
                    stop = Some(Signal::TERM);
                    step.set(stop_next(command, Signal::TERM));
                }
                byte = register.read_u8() => match byte.map(parse) {
                    Ok((Some(signal), true)) => {
                        stop = Some(signal);
                        step.set(stop_next(command, signal));
                    }
                    Ok((Some(it @ (Signal::TSTP | Signal::CONT)), _)) => signal_all(group, it),
                    Ok((Some(it), _)) => drop(signal_server(command, it)),
                    _ => break,
                },
                _ = child_ended.recv() => {}
            },
        }
    }
    let status = kill_all(command).await.unwrap_or(Signal::KILL.as_raw());
    let killed = command.map(|_| child::exit_code(ExitStatus::from_raw(status)));
    let _ = register.write_all(&[killed.as_slice(), &[0]].concat()).await;
    Ok(())
}
