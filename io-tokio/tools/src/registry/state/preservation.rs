//! Self-preservation: when many leased instances vanish at once, the network has probably failed
//! and they have not. They then stay in the catalog for a bounded time.
//!
//! ```text
//!            enough keys vanished within WINDOW
//!   normal -------------------------------------> preserving: all that vanish stay in the catalog
//!      ^                                              |
//!      '---- the time is up, or too few have been missing for WINDOW
//! ```
//!
//! Leases expire one after the other, so the first ones vanish before there are enough. The last
//! instance of a service therefore stays for WINDOW if other leases are overdue.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::{Address, Catalog, Entry, Name, Notice};

/// Time in which keys must vanish to count as vanishing at once.
pub(crate) const WINDOW: Duration = Duration::from_secs(15);

/// When instances are preserved, and for how long.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Policy {
    /// More than this share of all leased keys must be missing.
    pub(crate) percent: u8,
    /// At least so many must be.
    pub(crate) count_min: usize,
    /// Zero turns it off.
    pub(crate) duration: Duration,
}

/// A key that has vanished.
#[derive(Debug)]
struct Missing {
    entry: Entry,
    since: Duration,
    is_in_catalog: bool,
}

/// The time during which all missing keys are preserved.
#[derive(Clone, Copy, Debug)]
struct Episode {
    until: Duration,
    /// The last time at which enough keys were missing.
    confirmed: Duration,
}

/// The keys that have vanished lately, and whether they are preserved.
#[derive(Debug, Default)]
pub(super) struct Preservation {
    policy: Policy,
    missing: BTreeMap<Bytes, Missing>,
    /// The same keys by service and address.
    places: BTreeSet<(Name, Option<Address>, Bytes)>,
    episode: Option<Episode>,
}

fn place(key: Bytes, entry: &Entry) -> (Name, Option<Address>, Bytes) {
    let first = entry.instances.first().expect("only keys with instances are preserved");
    (first.name.parent(), first.address.clone(), key)
}

impl Preservation {
    pub(super) fn new(policy: Policy) -> Self {
        Self { policy, ..Self::default() }
    }

    /// Whether it could begin, with so many leased keys present.
    pub(super) fn is_possible(&self, leased: usize) -> bool {
        !self.policy.duration.is_zero() && leased + self.missing.len() >= self.policy.count_min
    }

    /// The time at which it ends at the latest, while it lasts.
    pub(super) fn until(&self) -> Option<Duration> {
        self.episode.map(|episode| episode.until)
    }

    /// Continues what an earlier process began.
    pub(super) fn resume(&mut self, now: Duration, until: Duration) {
        let until = until.min(now.saturating_add(self.policy.duration));
        self.episode = Some(Episode { until, confirmed: now });
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.missing.contains_key(key)
    }

    /// The keys that are gone, but in the catalog.
    pub(super) fn preserved(&self) -> impl Iterator<Item = (&Bytes, &Entry)> {
        let kept = self.missing.iter().filter(|(_, missing)| missing.is_in_catalog);
        kept.map(|(key, missing)| (key, &missing.entry))
    }

    /// Takes a key that has vanished and has left the catalog.
    pub(super) fn handle_loss(
        &mut self,
        now: Duration,
        key: Bytes,
        entry: Entry,
        is_needed: bool,
        catalog: &mut Catalog,
    ) {
        let is_in_catalog = is_needed || self.episode.is_some();
        if is_in_catalog {
            catalog.insert(&key, &entry.instances);
        }
        self.places.insert(place(key.clone(), &entry));
        self.missing.insert(key, Missing { entry, since: now, is_in_catalog });
    }

    /// Takes a new key before it enters the catalog. It replaces itself, or else a missing key of
    /// its service: many programs register under a new key each time, and deployments move them.
    pub(super) fn handle_arrival(&mut self, key: &Bytes, entry: &Entry, catalog: &mut Catalog) {
        if self.missing.is_empty() || self.forget(key, catalog) || !entry.is_preservable() {
            return;
        }
        let (service, address, _) = place(Bytes::new(), entry);
        let from = |address| self.places.range((service.clone(), address, Bytes::new())..).next();
        let same = from(address.clone()).filter(|it| it.0 == service && it.1 == address);
        if let Some((.., key)) = same.or_else(|| from(None).filter(|it| it.0 == service)) {
            self.forget(&key.clone(), catalog);
        }
    }

    /// Returns whether the key was missing.
    fn forget(&mut self, key: &Bytes, catalog: &mut Catalog) -> bool {
        let Some(missing) = self.missing.remove(key) else { return false };
        self.places.remove(&place(key.clone(), &missing.entry));
        catalog.remove(key, &missing.entry.instances);
        true
    }

    /// Begins or ends it, with so many leased keys present. Returns whether anything changed.
    pub(super) fn review(
        &mut self,
        now: Duration,
        leased: usize,
        catalog: &mut Catalog,
        notices: &mut Vec<Notice>,
    ) -> bool {
        let before = self.missing.len();
        if self.episode.is_none() {
            self.forget_if(catalog, |missing| now >= missing.since + WINDOW);
        }
        let (count, Policy { percent, count_min, duration }) = (self.missing.len(), self.policy);
        let is_many =
            count >= count_min.max(1) && count * 100 > usize::from(percent) * (leased + count);
        match &mut self.episode {
            None if is_many => {
                self.episode =
                    Some(Episode { until: now.saturating_add(duration), confirmed: now });
                for (key, missing) in &mut self.missing {
                    catalog.insert(key, &missing.entry.instances);
                    missing.is_in_catalog = true;
                }
                notices.push(Notice::PreservationBegan { missing: count, of: leased + count });
                return true;
            }
            Some(episode) if is_many && now < episode.until => episode.confirmed = now,
            Some(episode) if count == 0 || now >= episode.until.min(episode.confirmed + WINDOW) => {
                self.episode = None;
                self.forget_if(catalog, |_| true);
                notices.push(Notice::PreservationEnded { dropped: count });
                return true;
            }
            _ => {}
        }
        count != before
    }

    fn forget_if(&mut self, catalog: &mut Catalog, is_due: impl Fn(&Missing) -> bool) {
        let due = self.missing.iter().filter(|(_, missing)| is_due(missing));
        for key in due.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.forget(&key, catalog);
        }
    }
}
