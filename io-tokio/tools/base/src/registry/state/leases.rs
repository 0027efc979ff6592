//! Tells an expiry from the other ways in which a key vanishes, by questions about its lease.
//!
//! | The key was | Sign |
//! |---|---|
//! | deleted, as `register` does it | its lease outlives it |
//! | revoked, as go-zero does it | the lease ended before the time that it was last said to have |
//! | missing in a list | none: the lease may have ended long after the key |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;

use super::preservation::{Loss, WINDOW};
use super::{Change, Entry, Registry, Update};

/// Most leases of deleted keys that are asked about at once, and most of new keys.
const ASKED_MAX: usize = 64;
/// Most leases of other keys that are asked about in one check, and most keys that it looks at.
const CHECKED_MAX: usize = 16;
const SCANNED_MAX: usize = 1000;
/// A lease is asked about again when so little of its known time is left.
const CHECK_AHEAD: Duration = Duration::from_secs(2);

/// The state of a lease, as the cluster reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lease {
    /// It does not expire before this time.
    Alive(Duration),
    /// The cluster did not say in time.
    Unknown,
    Ended,
}

impl Lease {
    /// Takes the time of the question, and the seconds that were left.
    pub(crate) fn new(asked_at: Duration, seconds_left: i64) -> Self {
        // A server may round the seconds up.
        let until =
            |left: u64| asked_at.saturating_add(Duration::from_secs(left.saturating_sub(1)));
        u64::try_from(seconds_left).map_or(Self::Ended, |left| Self::Alive(until(left)))
    }
}

/// How the reader learned of deletions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sight {
    /// As they happened.
    Seen,
    /// After it had been cut off. The instances may have been cut off with it, and be returning.
    Late,
    /// After a restart of the reader, or a restore of the cluster.
    Unseen,
}

impl Registry {
    /// The keys that an update deletes and that could be preserved.
    fn losses<'a>(&'a self, update: &'a Update) -> impl Iterator<Item = &'a Entry> {
        let loss = |change: &Change| match change {
            Change::Delete(key) if update.sight != Sight::Unseen => self.keys.get(key),
            _ => None,
        };
        update.changes.iter().filter_map(loss).filter(|entry| entry.is_preservable())
    }

    /// The leases whose state `apply` wants to know: those of deleted keys, and of new ones.
    pub(crate) fn leases_to_ask(&self, update: &Update) -> BTreeSet<i64> {
        if self.preservation.policy.duration.is_zero() {
            return BTreeSet::new();
        }
        let new = update.changes.iter().filter_map(|change| match change {
            Change::Put(kv) if kv.lease != 0 && self.source(&kv.key).is_some() => {
                self.keys.get(&kv.key).is_none_or(|it| it.lease != kv.lease).then_some(kv.lease)
            }
            _ => None,
        });
        let lost = self.losses(update).map(|entry| entry.lease);
        lost.take(ASKED_MAX).chain(new.take(ASKED_MAX)).collect()
    }

    /// The state that most of the deleted keys' leases have. It stands for those not asked about.
    pub(super) fn usual_lease(&self, update: &Update, leases: &BTreeMap<i64, Lease>) -> Lease {
        let mut all: Vec<_> = self.losses(update).filter_map(|it| leases.get(&it.lease)).collect();
        all.sort();
        all.get(all.len() / 2).map_or(Lease::Unknown, |lease| **lease)
    }

    /// The loss of a deleted key, unless it is known not to be an expiry.
    pub(super) fn loss(
        &self,
        now: Duration,
        entry: &Entry,
        lease: Lease,
        sight: Sight,
    ) -> Option<Loss> {
        let duration = self.preservation.policy.duration;
        let duration = match (lease, sight) {
            _ if !entry.is_preservable() || now < entry.alive_until => return None,
            (Lease::Alive(_), _) | (_, Sight::Unseen) => return None,
            (_, Sight::Late) => duration.min(WINDOW),
            (_, Sight::Seen) => duration,
        };
        let is_certain = (lease, sight) == (Lease::Ended, Sight::Seen);
        let loss = Loss { since: now, until: now.saturating_add(duration), is_certain };
        (!duration.is_zero()).then_some(loss)
    }

    /// Some keys whose leases should be asked about, for `handle_check`. Call it once a second.
    pub(crate) fn leases_to_check(&mut self, now: Duration) -> Vec<(Bytes, i64)> {
        if self.preservation.policy.duration.is_zero() {
            return Vec::new();
        }
        let after = self.checked.take();
        let mut due = Vec::new();
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        for (count, (key, entry)) in (1..).zip(self.keys.range((from, Bound::Unbounded))) {
            let is_due = entry.alive_until.is_zero()
                || (entry.alive_until < now + CHECK_AHEAD
                    && self.source(key).is_some_and(|source| source.has_revoked_leases()));
            if entry.is_preservable() && is_due {
                due.push((key.clone(), entry.lease));
            }
            if count == SCANNED_MAX || due.len() == CHECKED_MAX {
                self.checked = Some(key.clone());
                break;
            }
        }
        due
    }

    /// Notes how long the lease of a key is sure to live.
    pub(crate) fn handle_check(&mut self, now: Duration, key: &Bytes, lease: Lease) {
        if let Some(entry) = self.keys.get_mut(key) {
            let until = if let Lease::Alive(until) = lease { until } else { now };
            entry.alive_until = entry.alive_until.max(until);
        }
    }
}
