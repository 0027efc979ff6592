//! The command that is the instance, if there is one, and the signals that are meant for it.

use std::ffi::OsString;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use quorate_io_tokio::platform;
use rustix::process::{Signal, getpgrp, getpid, kill_process};
use rustix::termios::tcgetpgrp;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::signals::Signals;
use super::supervisor;
use crate::command_line::child::code_of_signal;
use crate::command_line::processes;
use crate::command_line::signals::is_hangup_ignored;

/// The command, as its supervisor reports it.
pub(super) struct Service {
    signals: Signals,
    supervisor: Option<Child>,
    /// The connection to the supervisor, while the command has processes.
    stream: Option<UnixStream>,
    is_supervisor_killed: bool,
    /// Whether SIGHUP ends `register`, as it would without a handler.
    is_hangup_final: bool,
    /// The value of `--stop-signal`.
    usual_stop_signal: Signal,
    /// The signal with which the command is to be stopped.
    stop_signal: Signal,
    /// The exit code, once the command itself has ended.
    code: Option<u8>,
}

/// What `register` must react to.
#[derive(PartialEq, Eq)]
pub(super) enum Event {
    StopRequested,
    /// The command itself has ended, or the last of its processes has.
    Ended,
}

impl Service {
    pub(super) async fn start(words: &[OsString], stop_signal: Signal) -> io::Result<Self> {
        let is_hangup_final = words.is_empty() && !is_hangup_ignored();
        let mut signals = Signals::catch();
        platform::adopt_orphans()?;
        let started = if words.is_empty() { None } else { Some(supervise(words).await?) };
        let (supervisor, stream) = started.unzip();
        if is_hangup_ignored() {
            // A server may still have a handler that reloads it.
            signals.add(Signal::HUP);
        }
        Ok(Self {
            signals,
            supervisor,
            stream,
            is_supervisor_killed: false,
            is_hangup_final,
            usual_stop_signal: stop_signal,
            stop_signal,
            code: None,
        })
    }

    /// Passes signals on until the next event. It may be cancelled.
    pub(super) async fn next(&mut self) -> Event {
        loop {
            let report = async { Some(self.stream.as_mut()?.read_u8().await.ok()) };
            let signal = tokio::select! {
                biased;
                Some(report) = report => {
                    match (report, self.code) {
                        (Some(code), None) => self.code = Some(code),
                        _ => (self.stream, self.is_supervisor_killed) = (None, report.is_none()),
                    }
                    return Event::Ended;
                }
                signal = self.signals.next() => signal,
            };
            self.stop_signal = match signal {
                _ if signal == self.usual_stop_signal => signal,
                Signal::TERM | Signal::INT => self.usual_stop_signal,
                Signal::HUP if self.is_hangup_final => Signal::TERM,
                Signal::QUIT => Signal::QUIT,
                // The first process cannot be suspended, and would keep a frozen server registered.
                Signal::TSTP if getpid().is_init() => continue,
                _ => {
                    self.send(signal, 0);
                    if signal == Signal::TSTP {
                        // The shell shows its prompt only when this process has stopped.
                        let _ = kill_process(getpid(), Signal::STOP);
                    }
                    continue;
                }
            };
            return Event::StopRequested;
        }
    }

    fn send(&self, signal: Signal, flags: u8) {
        if let (Some(stream), Ok(number)) = (&self.stream, u8::try_from(signal.as_raw())) {
            // The supervisor may just have ended. Signals are dropped while its buffer is full.
            let _ = stream.try_write(&[number | flags]);
        }
    }

    /// Waits for a request to stop.
    pub(super) async fn stop_requested(&mut self) {
        while self.next().await != Event::StopRequested {}
    }

    /// Waits for a request to stop, or until no process of the command is left to serve clients.
    pub(super) async fn drain(&mut self) {
        while self.supervisor.is_none() || self.stream.is_some() {
            if self.next().await == Event::StopRequested {
                return;
            }
        }
    }

    /// Ends all processes of the command, and returns its exit code.
    pub(super) async fn stop(mut self, within: Duration) -> u8 {
        let started = Instant::now();
        if timeout(within, self.ask_to_stop()).await.is_err() {
            warn!("the command still runs after --stop-timeout; killing all its processes");
        }
        if let Some(stream) = &mut self.stream {
            let _ = stream.shutdown().await;
        }
        while self.stream.is_some() {
            self.next().await;
        }
        let Some(mut supervisor) = self.supervisor else { return 0 };
        // It may have been reaped with the orphans.
        let _ = supervisor.wait().await;
        if self.is_supervisor_killed {
            warn!("the command's supervisor was killed; killing all processes of the command");
            processes::kill_all(None).await;
        }
        // The kernel kills what outlives the first process, such as a helper of an entry script.
        let stop_helpers = async {
            while getpid().is_init() && !processes::descendants().is_empty() {
                processes::terminate_next().await;
            }
        };
        let _ = timeout(within.saturating_sub(started.elapsed()), stop_helpers).await;
        self.code.unwrap_or(code_of_signal(Signal::KILL.as_raw()))
    }

    async fn ask_to_stop(&mut self) {
        if self.stream.is_some() {
            info!("stopping the command's processes");
        }
        let mut event = Event::StopRequested;
        while self.stream.is_some() {
            if event == Event::StopRequested {
                let signal = if self.code.is_some() { Signal::TERM } else { self.stop_signal };
                self.send(signal, supervisor::STOP);
                // A stopped process would not handle it.
                self.send(Signal::CONT, 0);
            }
            event = self.next().await;
        }
    }
}

/// Starts the supervisor, which starts the command once it is connected.
async fn supervise(words: &[OsString]) -> io::Result<(Child, UnixStream)> {
    // The standard streams belong to the command, and safe code cannot own another inherited file.
    let socket = format!("quorate-{:x}", rand::random::<u64>());
    let listener = UnixListener::bind(format!("\0{socket}"))?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args([supervisor::NAME, &socket]).args(words);
    // The command of a background job must not take the shell's input.
    if tcgetpgrp(io::stdin()).is_ok_and(|foreground| foreground != getpgrp()) {
        command.stdin(Stdio::null());
    }
    let mut process = command.spawn()?;
    let id = process.id();
    loop {
        let (mut stream, _) = tokio::select! {
            biased;
            accepted = listener.accept() => accepted?,
            status = process.wait() => {
                return Err(io::Error::other(format!("its supervisor ended with {}", status?)));
            }
        };
        // Any process on this host may connect.
        if stream.peer_cred()?.pid().map(i32::cast_unsigned) == id {
            stream.write_u8(0).await?;
            return Ok((process, stream));
        }
    }
}
