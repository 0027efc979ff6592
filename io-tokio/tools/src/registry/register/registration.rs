//! Decides whether an instance is healthy, and which call keeps its key right.
//!
//! ```text
//!   healthy:    Grant --> Put --a third of the TTL--> Renew --> Read --> Put if it differs --> ...
//!   unhealthy:  Delete, once
//! ```
//!
//! Each round reads the key again, so it does not matter how the lease or the key was lost.
//! A lease is never revoked: by the one that is left, readers tell a withdrawal from an outage.

use std::time::Duration;

/// Rounds in one TTL.
pub(crate) const ROUNDS_PER_TTL: u32 = 3;
/// Pause after a failed call.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Turns the results of checks into health. An instance starts unhealthy.
#[derive(Debug)]
pub(crate) struct Health {
    rise: u32,
    fall: u32,
    is_healthy: bool,
    /// Results in a row that say otherwise.
    against: u32,
}

impl Health {
    pub(crate) fn new(rise: u32, fall: u32) -> Self {
        Self { rise, fall, is_healthy: false, against: 0 }
    }

    /// Returns the new health, if this result changes it.
    pub(crate) fn handle(&mut self, has_passed: bool) -> Option<bool> {
        self.against = if has_passed == self.is_healthy { 0 } else { self.against + 1 };
        (self.against == if has_passed { self.rise } else { self.fall }).then(|| {
            (self.is_healthy, self.against) = (has_passed, 0);
            has_passed
        })
    }
}

/// A call to the cluster, with the lease that it concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    Grant,
    Renew(i64),
    Read(i64),
    Put(i64),
    /// Deletes the key only if it has this lease: a successor may have taken it over.
    Delete(i64),
}

/// The result of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Granted(i64),
    /// It succeeded. After a read, the key has this instance's value and lease.
    Done,
    /// The key is missing, or is another's.
    KeyDiffers,
    LeaseGone,
    /// It may or may not take effect.
    Failed,
}

/// The state of one key.
#[derive(Debug)]
pub(crate) struct Registration {
    round: Duration,
    is_wanted: bool,
    /// The next call while the key is wanted.
    next: Call,
    /// The lease with which the key may exist.
    written: Option<i64>,
    due: Duration,
}

impl Registration {
    pub(crate) fn new(ttl: Duration) -> Self {
        let round = ttl / ROUNDS_PER_TTL;
        Self { round, is_wanted: false, next: Call::Grant, written: None, due: Duration::ZERO }
    }

    pub(crate) fn set_wanted(&mut self, is_wanted: bool) {
        if is_wanted != self.is_wanted {
            (self.is_wanted, self.due) = (is_wanted, Duration::ZERO);
        }
    }

    /// The next call and its time, unless nothing is left to do.
    pub(crate) fn poll(&self) -> Option<(Duration, Call)> {
        let call = if self.is_wanted { self.next } else { Call::Delete(self.written?) };
        Some((self.due, call))
    }

    pub(crate) fn handle(&mut self, now: Duration, call: Call, outcome: Outcome) {
        if let Call::Put(lease) = call {
            self.written = Some(lease);
        }
        let (pause, next) = match (call, outcome) {
            (Call::Grant, Outcome::Granted(lease)) => (Duration::ZERO, Call::Put(lease)),
            (Call::Grant, _) => (RETRY_INTERVAL, Call::Grant),
            (_, Outcome::LeaseGone) => (Duration::ZERO, Call::Grant),
            (Call::Renew(lease), Outcome::Done) => (Duration::ZERO, Call::Read(lease)),
            (Call::Read(lease), Outcome::KeyDiffers) => (Duration::ZERO, Call::Put(lease)),
            (Call::Read(lease) | Call::Put(lease), Outcome::Done) => {
                self.written = Some(lease);
                (self.round, Call::Renew(lease))
            }
            (Call::Delete(lease), Outcome::Done) => {
                self.written = None;
                (Duration::ZERO, Call::Renew(lease))
            }
            // The lease comes first: it may be about to expire.
            (
                Call::Renew(lease) | Call::Read(lease) | Call::Put(lease) | Call::Delete(lease),
                _,
            ) => (RETRY_INTERVAL, Call::Renew(lease)),
        };
        (self.due, self.next) = (now + pause, next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_changes_only_after_enough_results_in_a_row() {
        let mut health = Health::new(2, 3);
        let mut run = |results: &str| -> String {
            let changes = results.chars().map(|it| health.handle(it == '+'));
            changes.map(|it| it.map_or('.', |is_up| if is_up { 'U' } else { 'D' })).collect()
        };
        assert_eq!(run("+-+++--+---+-++"), "...U......D...U");
    }
}
