//! Plans checkpoints for leases that are overdue for renewal, so that elections do not keep them
//! alive.
//!
//! A new leader restarts each lease from its last checkpoint, or with its whole TTL if it has none.
//! With frequent elections, the lease of a dead client would therefore never expire. A lease is
//! *overdue* when more than half of its TTL has passed without a renewal. From then on, the leader
//! (the *primary* lessor) writes its remaining TTL to the log at short intervals.
//!
//! ```text
//!   seconds left   10  9  8  7  6  5  4  3  2  1  0
//!   healthy        |--------renewed                     no entry
//!   overdue        |------------------*--*--*--*--|     a new leader goes on from the last *
//! ```
//!
//! If elections follow each other quickly, no leader lasts long enough to see a lease become
//! overdue. So after two such short terms, the third leader checkpoints the lease without waiting
//! for that, unless it is renewed first.

use super::expiry::{seconds, seconds_left};
use super::lessor::{Lease, Lessor};
use crate::ids::LeaseId;
use crate::time::{Duration, Time};

/// An overdue lease gets a checkpoint each time that this fraction of its TTL has passed, but at
/// most one per second.
const CHECKPOINTS_PER_TTL: i64 = 30;

/// The last elections that a member has seen.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecentElections {
    election_timeout: Duration,
    /// When this member learned of each of the last three leaders, the newest first.
    leaders_seen_at: [Option<Time>; 3],
}

/// The seconds that a lease has left when it becomes overdue. Clients renew after a third or a half
/// of the TTL, so the lease of a healthy client stays above this, and costs no entries.
const fn seconds_left_when_overdue(lease: &Lease) -> i64 {
    (lease.ttl - 1) / 2
}

impl RecentElections {
    /// Whether both previous leaders led too briefly to see this lease become overdue.
    fn are_too_frequent_for(&self, lease: &Lease) -> bool {
        let [Some(current), Some(previous), Some(oldest)] = self.leaders_seen_at else {
            return false;
        };
        let until_overdue = seconds(lease.ttl - seconds_left_when_overdue(lease) + 1);
        // A new leader extends the lease, a checkpoint may wait for its entry, and the election
        // that ends a term takes time.
        let time_to_checkpoint = until_overdue + 3 * self.election_timeout;
        let longest_term = current.since(previous).max(previous.since(oldest));
        longest_term < time_to_checkpoint
    }

    /// The seconds between two checkpoints of an overdue lease.
    fn checkpoint_interval_secs(&self, lease: &Lease, now: Time) -> i64 {
        let [current, ..] = self.leaders_seen_at;
        let seconds_led = current.map_or(i64::MAX, |elected_at| seconds_left(now, elected_at));
        // The next election gives back the time since the last checkpoint. A new leader may not
        // last, so it begins with short intervals.
        (lease.ttl / CHECKPOINTS_PER_TTL).min(seconds_led / 2).max(1)
    }
}

impl Lessor {
    /// Turns on the checkpoints of overdue leases.
    pub(crate) fn enable_overdue_checkpoints(&mut self, election_timeout: Duration) {
        self.elections = Some(RecentElections { election_timeout, leaders_seen_at: [None; 3] });
    }

    /// Records an election. Followers do so too, because any of them may be the next leader.
    pub(crate) fn note_new_leader(&mut self, now: Time) {
        if let Some(RecentElections { leaders_seen_at, .. }) = &mut self.elections {
            let [current, previous, _] = *leaders_seen_at;
            *leaders_seen_at = [Some(now), current, previous];
        }
    }

    /// The time that a new primary adds to this lease, if it adds `usual` to others.
    pub(super) fn extension_of(&self, lease: &Lease, usual: Duration) -> Duration {
        match self.elections {
            // One election timeout covers renewals that the deposed leader may still acknowledge.
            // It cannot renew a lease that has a checkpoint: it would have to commit a clear first.
            Some(elections) if lease.has_checkpoint() => {
                usual.saturating_sub(elections.election_timeout)
            }
            _ => usual,
        }
    }

    /// Plans the first checkpoint of each lease, when this member has become primary.
    pub(super) fn plan_all_overdue_checkpoints(&mut self, now: Time) {
        let (Some(elections), Some(expiry)) = (&self.elections, &mut self.expiry) else { return };
        for (&id, lease) in &self.leases {
            let may_be_overdue = lease.has_checkpoint() || elections.are_too_frequent_for(lease);
            let left_max = checkpoint_threshold_secs(lease, may_be_overdue);
            let interval_secs = elections.checkpoint_interval_secs(lease, now);
            expiry.plan_overdue_checkpoint(id, now, left_max, interval_secs);
        }
    }

    /// Plans the next checkpoint of a lease, in case nobody renews it.
    pub(super) fn plan_overdue_checkpoint(&mut self, id: LeaseId, now: Time) {
        let (Some(elections), Some(expiry)) = (&self.elections, &mut self.expiry) else { return };
        let Some(lease) = self.leases.get(&id) else { return };
        let left_max = checkpoint_threshold_secs(lease, lease.has_checkpoint());
        let interval_secs = elections.checkpoint_interval_secs(lease, now);
        expiry.plan_overdue_checkpoint(id, now, left_max, interval_secs);
    }
}

/// Frequent checkpoints of a lease begin when it has this many seconds left.
const fn checkpoint_threshold_secs(lease: &Lease, may_be_overdue: bool) -> i64 {
    if may_be_overdue { lease.ttl } else { seconds_left_when_overdue(lease) }
}
