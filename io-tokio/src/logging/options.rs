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
