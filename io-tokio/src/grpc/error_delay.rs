//! Limits how often the same error is returned without delay.
//!
//! ```text
//! errors     1 2 3 ... 100 | 101  102   103            PER_SECOND at once, and as many a second;
//! returned   1 2 3 ... 100 |   101   102   103         the others wait, for WAIT_MAX at most
//! ```
//!
//! A request that is too large costs its sender a few bytes, and this server all the work before it
//! is refused. If the error came at once, such a client would repeat the request at once, at the
//! cost of others. Clients that rarely make the error get it without delay.

use std::time::Duration;

use tokio::time::Instant;

/// Errors returned without delay, and errors returned per second.
const PER_SECOND: u32 = 100;
/// The longest delay of an error.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// When the last error was due at an even rate; up to a second in the past.
#[derive(Debug, Default)]
pub(super) struct ErrorDelay(Option<Instant>);

impl ErrorDelay {
    /// Returns when an error made now is due; if that is not later than `now`, at once.
    pub(super) fn next(&mut self, now: Instant) -> Instant {
        let earliest = now.checked_sub(Duration::from_secs(1)).unwrap_or(now);
        let last = self.0.map_or(earliest, |last| last.max(earliest));
        let due = (last + Duration::from_secs(1) / PER_SECOND).min(now + WAIT_MAX);
        self.0 = Some(due);
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn occasional_errors_are_not_delayed() {
        let mut pace = ErrorDelay::default();
        let begun = Instant::now() + Duration::from_secs(60);
        for number in 0..1_000 {
            let now = begun + number * Duration::from_millis(20);
            assert!(pace.next(now) <= now);
        }
    }

    #[test]
    fn flood_of_errors_is_delayed_by_at_most_a_second() {
        let mut pace = ErrorDelay::default();
        let now = Instant::now() + Duration::from_secs(60);
        let dues: Vec<_> = (0..1_000).map(|_| pace.next(now)).collect();
        assert!(dues[..100].iter().all(|due| *due <= now));
        assert_eq!(dues[149], now + Duration::from_millis(500));
        assert!(dues[200..].iter().all(|due| *due == now + WAIT_MAX));
        let later = now + Duration::from_secs(10);
        assert!(pace.next(later) <= later);
    }
}
