//! A line of progress each minute, so that a CI system sees that long work is alive.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use super::say_error;

/// The minutes that were reported.
pub(super) struct EachMinute {
    began: Instant,
    minutes_said: AtomicU64,
}

impl EachMinute {
    pub(super) fn start() -> Self {
        Self { began: Instant::now(), minutes_said: AtomicU64::new(0) }
    }

    /// Prints the progress if another minute has passed.
    pub(super) fn say(&self, progress: impl FnOnce() -> String) {
        let minutes = self.began.elapsed().as_secs() / 60;
        if self.minutes_said.fetch_max(minutes, Ordering::Relaxed) < minutes {
            say_error(&format!("{minutes} min, {}", progress()));
        }
    }
}
