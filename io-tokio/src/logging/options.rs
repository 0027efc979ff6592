//! The choices that the flags offer for the log.

use std::path::PathBuf;

/// The level of a log message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// Everything.
    Debug,
    /// Events that operators want to know of.
    Info,
    /// Possible problems.
    Warn,
    /// Problems.
    Error,
    /// Errors that end the process.
    Fatal,
}

/// The format of log messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Fields separated by tabs.
    Console,
}

/// A destination of log messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogOutput {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// A file, appended to.
    File(PathBuf),
}

impl LogOutput {
    /// Reads a destination as the flags name it.
    pub(crate) fn parse(word: &str) -> Self {
        match word {
            // systemd writes the standard error of its services to the journal.
            "default" | "stderr" | "/dev/stderr" | "systemd/journal" => Self::Stderr,
            "stdout" | "/dev/stdout" => Self::Stdout,
            path => Self::File(PathBuf::from(path.strip_prefix("file://").unwrap_or(path))),
        }
    }

    /// Its name, for messages.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Stderr => "stderr".to_owned(),
            Self::Stdout => "stdout".to_owned(),
            Self::File(path) => path.display().to_string(),
        }
    }
}
