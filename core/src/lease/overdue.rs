//! Plans checkpoints for leases that are overdue for renewal, so that elections do not keep them
//! alive.
//!
//! ```text
//!   seconds left   10  9  8  7  6  5  4  3  2  1  0
//!   healthy        |--------renewed                     no entry
//!   overdue        |------------------*--*--*--*--|     a new leader goes on from the last *
//! ```
//!
//! Each election restarts a lease without a checkpoint. If elections follow each other quickly, no
//! leader therefore sees it become overdue. The third such leader gives it a checkpoint at once,
//! unless it is renewed first.

use super::expiry::{seconds, seconds_left};
use super::lessor::{Lease, Lessor};
use crate::ids::LeaseId;
use crate::time::{Duration, Time};

/// Divisor of a lease's TTL: the time between two of its checkpoints, if that is a second or more.
const STEP_PART: i64 = 30;

/// The last elections that a member has seen.
#[derive(Clone, Copy, Debug)]
pub(super) struct Elections {
    timeout: Duration,
    /// When it learned of the last three leaders, the newest first.
    last: [Option<Time>; 3],
}

/// The seconds that a lease has left when it becomes overdue. Clients renew after a third or a half
/// of the TTL.
const fn overdue_at(lease: &Lease) -> i64 {
    (lease.ttl - 1) / 2
}

impl Elections {
    /// Whether the last two leaders have led too briefly to see that this lease is overdue.
    fn hide(&self, lease: &Lease) -> bool {
        let [Some(third), Some(second), Some(first)] = self.last else { return false };
        // Besides the extension, a checkpoint may wait for its entry, and an election takes time.
        let needed = seconds(lease.ttl - overdue_at(lease) + 1) + 3 * self.timeout;
        third.since(second).max(second.since(first)) < needed
    }

    /// The seconds between two checkpoints. A new leader begins with few, since it may not last.
    fn step(&self, lease: &Lease, now: Time) -> i64 {
        let led = self.last[0].map_or(i64::MAX, |since| seconds_left(now, since));
        (lease.ttl / STEP_PART).min(led / 2).max(1)
    }
}

impl Lessor {
    /// Turns on the checkpoints of overdue leases.
    pub(crate) fn keep_time(&mut self, election_timeout: Duration) {
        self.elections = Some(Elections { timeout: election_timeout, last: [None; 3] });
    }

    pub(crate) fn note_new_leader(&mut self, now: Time) {
        if let Some(Elections { last, .. }) = &mut self.elections {
            *last = [Some(now), last[0], last[1]];
        }
    }

    /// The part of a new primary's extension that this lease gets. One election timeout of it is
    /// for renewals by the deposed leader, which cannot renew a lease that has a checkpoint.
    pub(super) fn extension_of(&self, lease: &Lease, whole: Duration) -> Duration {
        let elections = self.elections.filter(|_| lease.remaining > 0);
        elections.map_or(whole, |it| whole.saturating_sub(it.timeout))
    }

    /// Plans the first checkpoints of a new primary.
    pub(super) fn plan_all_overdue(&mut self, now: Time) {
        let (Some(elections), Some(expiry)) = (&self.elections, &mut self.expiry) else { return };
        for (&id, lease) in &self.leases {
            let is_suspect = lease.remaining > 0 || elections.hide(lease);
            expiry.plan_overdue(id, now, first_at(lease, is_suspect), elections.step(lease, now));
        }
    }

    /// Plans the next checkpoint of a lease, for the case that nobody renews it.
    pub(super) fn plan_overdue(&mut self, id: LeaseId, now: Time) {
        let (Some(elections), Some(expiry)) = (&self.elections, &mut self.expiry) else { return };
        let Some(lease) = self.leases.get(&id) else { return };
        let left_max = first_at(lease, lease.remaining > 0);
        expiry.plan_overdue(id, now, left_max, elections.step(lease, now));
    }
}

/// The most seconds that a lease has left at a checkpoint.
const fn first_at(lease: &Lease, is_suspect: bool) -> i64 {
    if is_suspect { lease.ttl } else { overdue_at(lease) }
}
