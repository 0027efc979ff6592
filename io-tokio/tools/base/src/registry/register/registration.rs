//! Decides whether an instance is healthy, and which call keeps its key right.
//!
//! ```text
//!   healthy:    Grant --> Read --> Put if it differs --a third of the TTL--> Renew --> Read ...
//!   unhealthy:  Delete, once
//! ```
//!
//! Each round reads the key again, so it does not matter how the lease or the key was lost.
//! A lease is never revoked. If a key is gone while its lease lives, readers know that the instance
//! has withdrawn, and is not merely cut off from the cluster.
//!
//! Two processes may want one key. The lease that a process finds at its first read is its
//! predecessor's, and it takes the key from that one. It yields to any other lease while that is
//! renewed. Each reads before it writes, so no two take each other for the predecessor.

use std::time::Duration;

use crate::client::RENEWALS_PER_TTL;

/// Pause after a failed call.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Whether the owner of a lease still renews it: about half of its TTL or more is left. So a
/// process on standby takes the key back before the lease of its dead successor expires.
pub(crate) fn is_renewed(left: i64, granted: i64) -> bool {
    left >= 0 && (left + 1) * 2 > granted
}

/// Turns the results of checks into health. An instance starts unhealthy.
#[derive(Debug)]
pub(crate) struct Health {
    /// Consecutive successes that make an instance healthy.
    rise: u32,
    /// Consecutive failures that make it unhealthy.
    fall: u32,
    is_healthy: bool,
    /// Consecutive results that contradict `is_healthy`.
    contrary_results: u32,
}

impl Health {
    pub(crate) fn new(rise: u32, fall: u32) -> Self {
        Self { rise, fall, is_healthy: false, contrary_results: 0 }
    }

    /// Returns the new health, if this result changes it.
    pub(crate) fn handle(&mut self, has_passed: bool) -> Option<bool> {
        self.contrary_results =
            if has_passed == self.is_healthy { 0 } else { self.contrary_results + 1 };
        (self.contrary_results == if has_passed { self.rise } else { self.fall }).then(|| {
            self.is_healthy = has_passed;
            self.contrary_results = 0;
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
    /// Writes the key only if it still has the lease that was `found`.
    Put {
        lease: i64,
        found: i64,
    },
    /// Deletes the key only if it has this lease: a successor may have taken it over.
    Delete(i64),
}

/// The result of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Granted(i64),
    /// It succeeded. After a read, the key has this instance's value and lease.
    Done,
    /// The key is missing or differs. `found` is its lease, or 0, which is never renewed.
    KeyDiffers {
        found: i64,
        is_renewed: bool,
    },
    /// The key was not written, because it has changed since it was read.
    Conflict,
    LeaseGone,
    /// It may or may not take effect.
    Failed,
}

/// The state of one key.
#[derive(Debug)]
pub(crate) struct Registration {
    round_interval: Duration,
    is_wanted: bool,
    /// The next call while the key is wanted.
    next: Call,
    /// The lease with which the key may exist.
    written_lease: Option<i64>,
    /// The lease that the first read found, or 0.
    predecessor: Option<i64>,
    is_standby: bool,
    /// The time of the last result.
    handled_at: Duration,
    due: Duration,
}

impl Registration {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self {
            round_interval: ttl / RENEWALS_PER_TTL,
            is_wanted: false,
            next: Call::Grant,
            written_lease: None,
            predecessor: None,
            is_standby: false,
            handled_at: Duration::ZERO,
            due: Duration::ZERO,
        }
    }

    /// Whether the last read found the key in the hands of a successor.
    pub(crate) fn is_standby(&self) -> bool {
        self.is_standby
    }

    /// Begins the next round early. The pause bounds the calls if another program keeps writing.
    pub(crate) fn on_key_changed(&mut self) {
        self.due = self.due.min(self.handled_at + RETRY_INTERVAL);
    }

    pub(crate) fn set_wanted(&mut self, is_wanted: bool) {
        if is_wanted != self.is_wanted {
            self.is_wanted = is_wanted;
            self.due = Duration::ZERO;
        }
    }

    /// The next call and its time, unless nothing is left to do.
    pub(crate) fn poll(&self) -> Option<(Duration, Call)> {
        let call = if self.is_wanted { self.next } else { Call::Delete(self.written_lease?) };
        Some((self.due, call))
    }

    pub(crate) fn handle(&mut self, now: Duration, call: Call, outcome: Outcome) {
        // Even a put that failed may have taken effect, so a withdrawal must try to delete the key.
        if let Call::Put { lease, .. } = call {
            self.written_lease = Some(lease);
        }
        let (pause, next) = match (call, outcome) {
            (Call::Grant, Outcome::Granted(lease)) => (Duration::ZERO, Call::Read(lease)),
            (Call::Grant, _) => (RETRY_INTERVAL, Call::Grant),
            (_, Outcome::LeaseGone) => (Duration::ZERO, Call::Grant),
            (Call::Renew(lease), Outcome::Done) | (Call::Put { lease, .. }, Outcome::Conflict) => {
                (Duration::ZERO, Call::Read(lease))
            }
            (Call::Read(lease), Outcome::KeyDiffers { found, is_renewed }) => {
                let predecessor = *self.predecessor.get_or_insert(found);
                self.is_standby = is_renewed && found != lease && found != predecessor;
                match self.is_standby {
                    true => (self.round_interval, Call::Renew(lease)),
                    false => (Duration::ZERO, Call::Put { lease, found }),
                }
            }
            (Call::Read(lease) | Call::Put { lease, .. }, Outcome::Done) => {
                self.written_lease = Some(lease);
                self.is_standby = false;
                (self.round_interval, Call::Renew(lease))
            }
            (Call::Delete(lease), Outcome::Done) => {
                self.written_lease = None;
                (Duration::ZERO, Call::Renew(lease))
            }
            // After a failure, renew before anything else: the lease may be about to expire.
            (
                Call::Renew(lease)
                | Call::Read(lease)
                | Call::Put { lease, .. }
                | Call::Delete(lease),
                _,
            ) => (RETRY_INTERVAL, Call::Renew(lease)),
        };
        self.handled_at = now;
        self.due = now + pause;
        self.next = next;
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
