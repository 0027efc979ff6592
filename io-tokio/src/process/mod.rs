//! The server as a process: arguments, the log, signals, limits and the exit code. The member
//! itself runs as in any program that [embeds](crate::embed) one.
//!
//! See etcd v3.7.1 `server/etcdmain/etcd.go`

#[cfg(feature = "internal")]
pub mod first_process;
#[cfg(not(feature = "internal"))]
mod first_process;
mod other_signals;

use std::cell::Cell;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::pin::pin;
use std::process::ExitCode;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{error, info, warn};

use crate::cli::settings::Settings;
use crate::cli::{self, Called, CliError, Outcome};
use crate::disk::budget;
use crate::embed::{Builder, Error};
use crate::member::{Ended, Member, StopMode};
use crate::server::{End, MemberServer, Ports, descriptors};
use crate::{logging, version};

/// Runs the server with the arguments and the environment of this process.
pub fn main() -> ExitCode {
    #[cfg(planted)]
    quorate_core::planted::choose(&std::env::var("QUORATE_PLANTED").unwrap_or_default());
    let text = |word: OsString| word.to_string_lossy().into_owned();
    let mut words = std::env::args_os().map(text);
    let called = Called::by(&words.next().unwrap_or_default());
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    let outcome = cli::parse(&words.collect::<Vec<_>>(), variables);
    let run = |flags: &mut cli::Flags, mut warnings: Vec<String>| {
        warnings.extend(cli::found_data::complete(flags, called)?);
        let settings = Settings::of(flags, called)?;
        start_log(&settings).map_err(|error| CliError {
            code: 1,
            text: format!("cannot open --log-outputs: {error}; name files that can be written"),
        })?;
        let code = run(Builder::for_process(settings), warnings);
        logging::flush();
        Ok(code)
    };
    let result = match outcome {
        Ok(Outcome::Run { mut flags, warnings }) => run(&mut flags, warnings),
        Ok(Outcome::Help) => {
            eprintln!("Usage: {} [flags]", if called == Called::Etcd { "etcd" } else { "quorate" });
            Ok(print(&cli::help(called)))
        }
        Ok(Outcome::Version) => Ok(print(&version::banner())),
        Err(error) => Err(error),
    };
    result.unwrap_or_else(|error| {
        eprintln!("{}", error.text);
        ExitCode::from(error.code)
    })
}

/// Starts the process's log with the configured outputs.
pub(crate) fn start_log(settings: &Settings) -> io::Result<()> {
    // Starting the log compresses old log files, which may be on the member's disks. So the disk
    // budget must know those directories first.
    budget::observe(&settings.data_dir);
    budget::observe(&settings.wal_dir);
    let Settings { log_level, log_format, log_outputs, log_rotation, .. } = settings;
    logging::start_with(*log_level, *log_format, log_outputs, *log_rotation)
}

fn print(text: &str) -> ExitCode {
    match io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

fn run(builder: Builder, warnings: Vec<String>) -> ExitCode {
    for warning in warnings {
        warn!("{warning}");
    }
    raise_descriptors();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the main runtime: {error}"));
    match runtime.and_then(|runtime| runtime.block_on(serve(builder))) {
        Ok(End::Signal(number)) => exit_by_signal(number),
        Ok(End::Member(Ended::Removed)) => {
            let error = "the member has been permanently removed from the cluster";
            warn!(error, "server error");
            warn!("data-dir used by this member must be removed");
            ExitCode::SUCCESS
        }
        Ok(End::Member(Ended::Fatal(reason))) => {
            error!(target: logging::FATAL, error = reason, "the server stopped after an error");
            ExitCode::FAILURE
        }
        Err(reason) => {
            error!(target: logging::FATAL, error = reason, "discovery failed");
            ExitCode::FAILURE
        }
    }
}

/// Runs a member until it stops, or until a signal asks for that.
async fn serve(builder: Builder) -> Result<End, String> {
    let signals = other_signals::install().and_then(|()| Signals::new());
    let mut signals = signals.map_err(|error| format!("cannot handle signals: {error}"))?;
    // Dropping this future shuts the member down.
    let serving = pin!(async {
        let server = builder.start().await?;
        notify_ready();
        Ok(server.stopped().await)
    });
    tokio::select! {
        biased;
        number = signals.next() => {
            let is_interrupt = number == SignalKind::interrupt().as_raw_value();
            let name = if is_interrupt { "interrupt" } else { "terminated" };
            info!(signal = name, "received signal; shutting down");
            Ok(End::Signal(number))
        }
        stopped = serving => match stopped {
            Ok(stopped) | Err(Error::Stopped(stopped)) => Ok(End::Member(stopped.into())),
            Err(error) => Err(error.to_string()),
        },
    }
}

impl MemberServer<'_> {
    /// Serves until `signal` resolves or the member ends, then stops the member.
    pub async fn run(
        &self,
        member: Member,
        ports: Ports,
        signal: impl Future<Output = i32>,
    ) -> End {
        raise_descriptors();
        let number = Cell::new(0);
        let stop = async {
            number.set(signal.await);
            StopMode::Orderly
        };
        match self.run_until(member, ports, notify_ready, stop).await {
            Ok(None) => End::Signal(number.get()),
            Ok(Some(ended)) => End::Member(ended),
            Err(reason) => End::Member(Ended::Fatal(reason.to_owned())),
        }
    }
}

/// Ends the process with the signal itself, so that its parent sees the cause. The first process of
/// a container cannot do that, and exits with success. So does an instrumented build
/// (`cfg(counting)`), which writes its execution profile only at a normal exit.
fn exit_by_signal(number: i32) -> ExitCode {
    if std::process::id() != 1 && !cfg!(counting) {
        logging::flush();
        // Returns only if the signal could not be sent.
        let _ = signal_hook::low_level::emulate_default_handler(number);
    }
    ExitCode::SUCCESS
}

/// The two signals that ask a server to end.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Replaces the default action of both signals. Must be called within a runtime.
    pub fn new() -> io::Result<Self> {
        let catch = |kind: SignalKind| {
            signal(kind).inspect(|_| first_process::note_caught(kind.as_raw_value()))
        };
        Ok(Self {
            terminate: catch(SignalKind::terminate())?,
            interrupt: catch(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal and returns its number.
    pub async fn next(&mut self) -> i32 {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => SignalKind::terminate().as_raw_value(),
            _ = self.interrupt.recv() => SignalKind::interrupt().as_raw_value(),
        }
    }
}

/// Raises the limit of file descriptors to the hard limit, as Go does. Returns the new limit.
pub fn raise_descriptors() -> usize {
    let limit = getrlimit(Resource::Nofile);
    // After an error the old limit stays.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    descriptors()
}

/// Notifies systemd, if it started this process and wants to know.
fn notify_ready() {
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        warn!(%error, "failed to notify systemd for readiness");
    }
}
