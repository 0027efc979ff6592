//! The differences between a command and a server that read a backup.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_core::backup::{Bodies, Fault};
use tracing::{info, warn};

/// The time between two lines of progress in the log.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The reader of a backup.
#[derive(Clone, Debug)]
pub enum Caller {
    /// `quorate backup`, with the function that shows the progress of reading so many objects.
    Command(fn(Bodies, usize) -> Bodies),
    /// A server with `--restore-from`, with the switch that cancels its reads.
    Server(Arc<AtomicBool>),
}

impl Caller {
    pub(super) const fn timeline_flag(&self) -> &'static str {
        match self {
            Self::Command(_) => "--timeline",
            Self::Server(_) => "--restore-timeline",
        }
    }

    pub(super) const fn time_flag(&self) -> &'static str {
        match self {
            Self::Command(_) => "--at",
            Self::Server(_) => "--restore-at",
        }
    }

    /// Names a command of `quorate backup`.
    pub(super) fn command(&self, name: &str) -> String {
        match self {
            Self::Command(_) => format!("`{name}`"),
            Self::Server(_) => format!("`quorate backup {name}`"),
        }
    }

    pub(super) fn warn(&self, text: &str) {
        match self {
            Self::Command(_) => eprintln!("warning: {text}"),
            Self::Server(_) => warn!("{text}"),
        }
    }

    pub(super) fn check_not_cancelled(&self) -> Result<(), Fault> {
        match self {
            Self::Server(is_cancelled) if is_cancelled.load(Ordering::Relaxed) => {
                Err(Fault::Unavailable("the restore was cancelled".into()))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn with_progress(&self, bodies: Bodies, total: usize) -> Bodies {
        if let Self::Command(show) = self {
            return show(bodies, total);
        }
        let caller = self.clone();
        let mut logged_at = Instant::now();
        Box::new(bodies.enumerate().map(move |(read, body)| {
            if logged_at.elapsed() >= LOG_INTERVAL {
                info!(read, total, "the restore reads the objects of the backup");
                logged_at = Instant::now();
            }
            caller.check_not_cancelled().and(body)
        }))
    }
}
