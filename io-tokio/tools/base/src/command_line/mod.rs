//! Code shared by the command-line tools: flags, output formats, help and exit codes.
//!
//! ```text
//!   words ──flags──> clap ──> a command runs ──> format ──> stdout
//!                     └─ usage error ──help──> stderr, in the layout of Go's tools
//! ```
//!
//! Invariants
//! - Nothing here depends on a particular tool.
//! - Output has the format of Go's tools, because scripts parse it.
//!
//! See spf13/cobra v1.10.2, spf13/pflag v1.0.10, olekukonko/tablewriter v1.1.4, and the
//! formats of Go's `strconv` and `encoding/json`

pub mod child;
pub mod connection_args;
pub(crate) mod domain;
pub mod environment;
pub mod file_set;
pub mod flags;
pub mod format;
pub mod help;
pub mod mistakes;
pub(crate) mod page;
pub mod part_file;
pub mod processes;
pub mod progress;
pub mod quote;
pub mod signals;

use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;

use quorate_core::backup;
use quorate_core::error::StorageFault;
use quorate_io_tokio::backup::restore;
use quorate_io_tokio::client::{CallError, OpenError};
use quorate_io_tokio::logging;
use quorate_io_tokio::logging::LogLevel;

/// Most keystrokes, input lines and watch requests that wait for a tool. Their senders wait, too.
pub const INPUTS_MAX: usize = 4;

/// Runs a service with a log until a signal ends the process, or until it fails.
pub(crate) fn serve(level: LogLevel, run: impl Future<Output = Result<(), Failure>>) -> ExitCode {
    let logged = logging::start_service(level)
        .map_err(|error| Failure::new(format!("cannot start: {error}")));
    let ended = logged.and_then(|()| runtime()?.block_on(run));
    logging::flush();
    ended.map_or_else(|failure| failure.end(), |()| ExitCode::SUCCESS)
}

/// Starts the runtime of a command.
pub fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::new(format!("cannot start: {error}")))
}

/// Why a command failed.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    /// The exit code.
    pub code: u8,
    /// The error text; empty if it was printed already.
    pub text: String,
}

impl Failure {
    /// A general error, or a refusal by the server.
    pub fn new(text: impl Into<String>) -> Self {
        Self { code: 1, text: text.into() }
    }

    /// No connection to a server.
    pub fn connection(text: impl Into<String>) -> Self {
        Self { code: 2, text: text.into() }
    }

    /// Invalid input on standard input.
    pub fn input(text: impl Into<String>) -> Self {
        Self { code: 3, text: text.into() }
    }

    /// An unsupported value of a flag.
    pub fn feature(text: impl Into<String>) -> Self {
        Self { code: 4, text: text.into() }
    }

    /// An interrupted command.
    pub fn interrupted(text: impl Into<String>) -> Self {
        Self { code: 5, text: text.into() }
    }

    /// An error that was printed already.
    pub fn already_reported() -> Self {
        Self::new("")
    }

    /// Too many, too few or contradicting arguments.
    pub fn usage(text: impl Into<String>) -> Self {
        Self { code: 128, text: text.into() }
    }

    /// Prints the error and returns the exit code.
    pub fn end(&self) -> ExitCode {
        self.print();
        ExitCode::from(self.code)
    }

    /// Prints the error.
    pub fn print(&self) {
        if !self.text.is_empty() {
            let text = match std::io::stderr().is_terminal() {
                // The text may come from a server.
                true => String::from_utf8_lossy(&quote::for_terminal(self.text.as_bytes())).into(),
                false => self.text.clone(),
            };
            // A closed output must not change the exit code.
            let _ = writeln!(std::io::stderr(), "Error: {text}");
        }
    }
}

impl From<CallError> for Failure {
    fn from(call_error: CallError) -> Self {
        Self::new(call_error.to_string())
    }
}

impl From<restore::Failure> for Failure {
    fn from(failure: restore::Failure) -> Self {
        Self::new(failure.text)
    }
}

impl From<backup::Fault> for Failure {
    fn from(fault: backup::Fault) -> Self {
        Self::new(fault.to_string())
    }
}

impl From<StorageFault> for Failure {
    fn from(fault: StorageFault) -> Self {
        Self::new(fault.what)
    }
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        let text = error.to_string();
        match error {
            OpenError::Token => Self::usage(text),
            OpenError::NoEndpoints | OpenError::Authentication(_) => Self::connection(text),
        }
    }
}

/// Writes to standard output and flushes it. Control characters are escaped for a terminal only.
pub fn print(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    let written = match out.is_terminal() {
        true => out.write_all(&quote::for_terminal(bytes)),
        false => out.write_all(bytes),
    };
    let written = written.and_then(|()| out.flush());
    written.map_err(|error| Failure::new(format!("cannot print: {error}")))
}
