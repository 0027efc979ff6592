//! Limits how often the log repeats a problem that lasts.

use std::env;
use std::time::{Duration, Instant};

/// The environment variable with which tests shorten the interval, in seconds.
const INTERVAL_ENV: &str = "QUORATE_LOG_REPEAT_SECONDS";
/// Time between two lines about the same problem.
const INTERVAL: Duration = Duration::from_secs(60);

/// Returns the time between two lines about the same problem.
pub fn repeat_interval() -> Duration {
    let seconds = env::var(INTERVAL_ENV).ok().and_then(|text| text.parse().ok());
    seconds.map_or(INTERVAL, Duration::from_secs)
}

/// Most problems that are remembered; others are not logged until one is forgotten.
const PROBLEMS_MAX: usize = 64;

/// The problems that were logged lately, and when.
#[derive(Debug)]
pub struct LastLogged<T>(Vec<(T, Instant)>);

impl<T> Default for LastLogged<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: PartialEq> LastLogged<T> {
    /// Returns whether to log a problem now, and if so, records it as logged. Returns false if it
    /// was logged a short time ago.
    pub fn is_due(&mut self, problem: T) -> bool {
        self.0.retain(|(_, at)| at.elapsed() < INTERVAL);
        let is_known = self.0.iter().any(|(logged, _)| *logged == problem);
        if is_known || self.0.len() == PROBLEMS_MAX {
            return false;
        }
        self.0.push((problem, Instant::now()));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_that_alternate_are_logged_once_each() {
        let mut logged = LastLogged::default();
        let due: Vec<bool> = ["a", "a", "b", "b", "a"].map(|it| logged.is_due(it)).into();
        assert_eq!(due, [true, false, true, false, false]);
    }
}
