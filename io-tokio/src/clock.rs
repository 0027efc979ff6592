//! The production server's clock: the system's monotonic clock, with the core's time types.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_core::time::{Time, Wake};

/// Measures time since it was started. Copies share the same start.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Instant,
}

impl Clock {
    /// Starts a clock at zero.
    pub fn start() -> Self {
        Self { origin: Instant::now() }
    }

    /// Returns the present time.
    pub fn now(&self) -> Time {
        Time::ZERO + self.origin.elapsed()
    }

    /// Returns how long to wait for `wake`; `None` means indefinitely.
    pub fn until(&self, wake: Option<Wake>) -> Option<Duration> {
        wake.map(|wake| wake.at.since(self.now()))
    }
}

/// The time of day, since 1970.
pub(crate) fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// The time of day, in milliseconds since 1970.
pub fn now_ms() -> u64 {
    u64::try_from(since_epoch().as_millis()).unwrap_or(u64::MAX)
}
