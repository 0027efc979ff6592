//! Finds out whether a key vanished because its lease expired, by asking for the lease's TTL.
//!
//! Only an expiry suggests that an instance is cut off from the cluster but still runs. So only
//! such a key, a *loss*, may be [preserved](super::preservation). The other causes are:
//!
//! | The key was | How that is recognised |
//! |---|---|
//! | deleted, as `register` does it | its lease outlives it |
//! | revoked, as go-zero does it | the lease ended before the time that it was last said to have |
//! | missing in a list | it is not: the lease may have ended long after the key |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;

use super::preservation::{Loss, WINDOW};
use super::{Change, Entry, Registry, Update};

/// Most leases that one update asks about. It applies to deleted keys and to new keys separately.
const ASKED_MAX: usize = 64;
/// Most leases of existing keys that one periodic check asks about.
const CHECKED_MAX: usize = 16;
/// Most keys that one periodic check looks at.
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

/// How soon the reader learned of deletions. The sooner, the more a lease tells about their cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detection {
    /// As they happened.
    Prompt,
    /// After the reader was cut off. The instances may have been cut off too, and may soon return.
    Late,
    /// After a restart of the reader, or a restore of the cluster. Such keys are never preserved.
    AfterRestart,
}

impl Registry {
    /// The keys that an update deletes and that could be preserved.
    fn losses<'a>(&'a self, update: &'a Update) -> impl Iterator<Item = &'a Entry> {
        let loss = |change: &Change| match change {
            Change::Delete(key) if update.detection != Detection::AfterRestart => {
                self.keys.get(key)
            }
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

    /// The median state of the deleted keys' leases. It is assumed for those not asked about.
    pub(super) fn median_lease(&self, update: &Update, leases: &BTreeMap<i64, Lease>) -> Lease {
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
        detection: Detection,
    ) -> Option<Loss> {
        let duration = self.preservation.policy.duration;
        let duration = match (lease, detection) {
            _ if !entry.is_preservable() || now < entry.alive_until => return None,
            (Lease::Alive(_), _) | (_, Detection::AfterRestart) => return None,
            (_, Detection::Late) => duration.min(WINDOW),
            (_, Detection::Prompt) => duration,
        };
        let is_certain = (lease, detection) == (Lease::Ended, Detection::Prompt);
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
