//! The level of the process's log, which can change while the process runs.
//!
//! Each logging call site caches whether its level is on, so a level that is off takes no lock.

use std::sync::Arc;

use super::LogLevel;
use crate::mutex::Mutex;

/// The level that the process's log reads. The outer lock lets one change finish before the next.
static INSTALLED: Mutex<Option<Arc<Mutex<LogLevel>>>> = Mutex::new(None);

impl LogLevel {
    /// The levels, as an error lists them.
    pub(crate) const CHOICES: &str = "debug, info, warn, error, panic or fatal";

    /// Parses one of etcd's names.
    pub(crate) fn parse(word: &str) -> Option<Self> {
        match word.to_ascii_lowercase().as_str() {
            "debug" => Some(Self::Debug),
            "info" | "" => Some(Self::Info),
            "warn" | "warning" => Some(Self::Warn),
            "error" => Some(Self::Error),
            "dpanic" | "panic" | "fatal" => Some(Self::Fatal),
            _ => None,
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
            Self::Fatal => "fatal",
        }
    }
}

pub(super) fn note_installed(level: Arc<Mutex<LogLevel>>) {
    *INSTALLED.lock() = Some(level);
}

/// Returns the lowest level that is logged; `None` if the log is that of an embedding program.
pub(crate) fn level() -> Option<&'static str> {
    INSTALLED.lock().as_ref().map(|level| level.lock().name())
}

/// Changes the lowest level that is logged.
pub(crate) fn set_level(word: &str) -> Result<(), String> {
    let wanted = LogLevel::parse(word)
        .ok_or_else(|| format!("unknown log level; set {}", LogLevel::CHOICES))?;
    let installed = INSTALLED.lock();
    let level = installed.as_ref().ok_or(
        "this member is embedded in a program that has its own log; set the level in that program",
    )?;
    *level.lock() = wanted;
    tracing::callsite::rebuild_interest_cache();
    Ok(())
}
