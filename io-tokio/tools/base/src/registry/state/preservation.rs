//! Self-preservation: a service whose leases have mostly expired is more likely cut off from the
//! cluster than dead. Its lost instances then stay in the catalog for a bounded time.
//!
//! ```text
//!   live --its lease expires--> missing <--most are missing--> preserved
//!                                  | WINDOW, or a withdrawal       | the time is up, or replaced
//!                                  '--------> forgotten <----------'
//! ```
//!
//! Leases expire one after the other, so the first instances are missing before most are. They
//! return to the catalog with the one that tips the balance.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::catalog::{Catalog, Slot};
use super::{Address, Entry, Name, Notice};

/// Time in which keys must vanish to count as vanishing together.
pub(crate) const WINDOW: Duration = Duration::from_secs(15);
/// Instances that arrive within this time were started together: none replaces another.
const START_SPREAD: Duration = Duration::from_secs(1);
/// Names that arrive at one address within this time are those of one server.
const NAMES_SPREAD: Duration = Duration::from_secs(5);
/// Longest time by which the expiry of a lease is expected to follow the end of its holder.
const EXPIRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// Interval at which all services are reviewed, whether or not they have changed.
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);
/// Most instances that a name's share of lost ones is taken from.
const COUNTED_MAX: usize = 1 << 14;

/// When instances are preserved, and for how long.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Policy {
    /// A service must have lost more than this share of its instances.
    pub(crate) percent: u8,
    /// At least so many keys must be missing, in all services together.
    pub(crate) count_min: usize,
    /// Zero turns it off.
    pub(crate) duration: Duration,
}

/// How a key has vanished.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loss {
    pub(super) since: Duration,
    /// The time after which it is not preserved.
    pub(super) until: Duration,
    /// Whether its lease was seen to expire. If not, the instance is preserved only while its
    /// service has no live one.
    pub(super) is_certain: bool,
}

/// The rule, applied to the instances below one name.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Verdict {
    /// The last arrival of an instance that is in service, if there is one.
    newest: Option<Duration>,
    /// A new instance replaces those that are lost within this time.
    new_for: Duration,
    has_lost_most: bool,
}

impl Verdict {
    /// Takes the instances in the catalog, and the arrival and loss of each missing one.
    fn new<'a>(
        policy: Policy,
        slots: impl Iterator<Item = &'a Slot>,
        missing: impl Iterator<Item = (Duration, Loss)>,
    ) -> Self {
        let live = slots.take(COUNTED_MAX).filter(|it| it.loss.is_none() && !it.is_in_maintenance);
        let (live, newest) = live.fold((0, None), |(n, at), it| (n + 1, at.max(Some(it.arrived))));
        let supposed = Self { newest, new_for: policy.duration, has_lost_most: true };
        // Only instances that would be preserved count as lost. Otherwise those that a deployment
        // has replaced would make a healthy service look cut off.
        let missing = missing.take(COUNTED_MAX);
        let lost = missing.filter(|&(arrived, loss)| supposed.keeps(arrived, loss)).count();
        Self { has_lost_most: lost * 100 > usize::from(policy.percent) * (lost + live), ..supposed }
    }

    /// Whether a missing instance is preserved. It always is if no instance is in service.
    pub(super) fn keeps(&self, arrived: Duration, loss: Loss) -> bool {
        self.newest.is_none()
            || (self.has_lost_most && loss.is_certain && !self.is_replaced(arrived, loss))
    }

    fn is_replaced(&self, arrived: Duration, loss: Loss) -> bool {
        let was_new = |at: Duration| at.saturating_add(self.new_for) >= loss.since;
        self.newest
            .is_some_and(|at| at > loss.since || (at >= arrived + START_SPREAD && was_new(at)))
    }
}

/// A key that has vanished.
#[derive(Debug)]
struct MissingKey {
    entry: Entry,
    loss: Loss,
    is_in_catalog: bool,
}

/// The missing keys of one service.
#[derive(Debug, Default)]
struct Service {
    missing: BTreeMap<Bytes, MissingKey>,
    /// Whether the last review preserved any.
    is_preserved: bool,
}

/// The keys that have vanished recently, and whether they are preserved.
#[derive(Debug, Default)]
pub(super) struct Preservation {
    pub(super) policy: Policy,
    services: BTreeMap<Name, Service>,
    /// An index of the missing keys by address, with their services.
    addresses: BTreeSet<(Option<Address>, Name, Bytes)>,
    /// The service of each of these keys.
    keys: BTreeMap<Bytes, Name>,
    /// The arrival of the latest new instance at each address.
    newcomers: BTreeMap<Address, Duration>,
    /// Services that have changed since their last review.
    changed: BTreeSet<Name>,
    reviewed: Duration,
}

impl Preservation {
    pub(super) fn new(policy: Policy) -> Self {
        Self { policy, ..Self::default() }
    }

    /// The missing keys.
    pub(super) fn missing(&self) -> impl Iterator<Item = (&Bytes, &Entry, Loss)> {
        let all = self.services.values().flat_map(|service| &service.missing);
        all.map(|(key, missing)| (key, &missing.entry, missing.loss))
    }

    pub(super) fn preserved_count(&self) -> usize {
        let all = self.services.values().flat_map(|service| service.missing.values());
        all.filter(|it| it.is_in_catalog).map(|it| it.entry.instances.len()).sum()
    }

    /// The verdict for a name that has preserved services below it. `web` does not answer the lost
    /// instances of `v1.web` while those of `v2.web` live.
    pub(super) fn verdict_above(&self, name: &Name, catalog: &Catalog) -> Option<Verdict> {
        if self.services.is_empty() {
            return None;
        }
        let below = self
            .services
            .range(name.first_child()..)
            .take_while(|(child, _)| child.is_within(name));
        below.take(COUNTED_MAX).find(|(_, service)| service.is_preserved)?;
        let slots = catalog.within(name).take(COUNTED_MAX).filter(|it| !it.is_in_maintenance);
        let lost = slots.clone().filter_map(|slot| Some((slot.arrived, slot.loss?)));
        Some(Verdict::new(self.policy, slots, lost))
    }

    /// Takes a key that has left the catalog. `loss` is `None` unless its lease may have expired.
    pub(super) fn handle_departure(
        &mut self,
        key: Bytes,
        entry: Entry,
        loss: Option<Loss>,
        catalog: &mut Catalog,
    ) {
        let Some((address, service)) = entry.place() else { return };
        let newcomer = address.as_ref().and_then(|address| self.newcomers.get(address));
        let is_taken = newcomer.is_some_and(|at| *at >= entry.arrived + NAMES_SPREAD);
        if let Some(loss) = loss.filter(|_| !is_taken) {
            self.addresses.insert((address, service.clone(), key.clone()));
            self.keys.insert(key.clone(), service.clone());
            let missing = MissingKey { entry, loss, is_in_catalog: false };
            self.services.entry(service.clone()).or_default().missing.insert(key, missing);
        } else {
            self.settle(&service, catalog);
        }
        self.changed.insert(service);
    }

    /// Takes a change of the addresses that are in maintenance.
    pub(super) fn handle_maintenance(&mut self, catalog: &mut Catalog) {
        for service in self.services.keys().cloned().collect::<Vec<_>>() {
            self.settle(&service, catalog);
            self.changed.insert(service);
        }
    }

    /// Forgets the missing keys of a service that is not preserved. An orderly end of its other
    /// instances must not tip the balance, and bring them back.
    fn settle(&mut self, service: &Name, catalog: &mut Catalog) {
        let known = self.services.get(service).filter(|it| !it.is_preserved);
        for key in known.into_iter().flat_map(|it| it.missing.keys()).cloned().collect::<Vec<_>>() {
            self.forget(service, &key, catalog);
        }
    }

    /// Takes a new key before it enters the catalog. If it is a missing instance that returns,
    /// perhaps under another key, the result is the time of its first arrival.
    pub(super) fn handle_arrival(
        &mut self,
        key: &Bytes,
        entry: &Entry,
        catalog: &mut Catalog,
    ) -> Option<Duration> {
        // The key may be back with another meaning, as a replica that is only starting.
        let returned = self.keys.get(key).cloned().and_then(|it| self.forget(&it, key, catalog));
        let (address, service) = entry.place()?;
        let first = (address.clone(), Name::default(), Bytes::new());
        let same = self.addresses.range(first..).take_while(|(other, ..)| *other == address);
        let (own, others): (Vec<_>, Vec<_>) = same
            .filter(|(address, ..)| address.is_some())
            .cloned()
            .partition(|(_, name, _)| *name == service);
        let own = own.iter().filter_map(|(.., key)| self.forget(&service, key, catalog));
        let arrived = own.chain(returned).min();
        // One server may have several names, which return one after the other.
        if let (None, Some(address)) = (arrived, address) {
            for (_, service, key) in others {
                self.forget(&service, &key, catalog);
            }
            self.newcomers.insert(address, entry.arrived);
        }
        self.changed.insert(service);
        arrived
    }

    /// Returns the arrival of the key, if it was missing.
    fn forget(&mut self, service: &Name, key: &Bytes, catalog: &mut Catalog) -> Option<Duration> {
        let MissingKey { entry, .. } = self.services.get_mut(service)?.missing.remove(key)?;
        self.addresses.remove(&(entry.place()?.0, service.clone(), key.clone()));
        self.keys.remove(key);
        self.changed.insert(service.clone());
        catalog.remove(key, &entry);
        Some(entry.arrived)
    }

    /// Decides anew for the services that have changed, and now and then for all. Returns whether
    /// the catalog has changed.
    pub(super) fn review(
        &mut self,
        now: Duration,
        catalog: &mut Catalog,
        notices: &mut Vec<Notice>,
    ) -> bool {
        if now.abs_diff(self.reviewed) >= REVIEW_INTERVAL {
            self.reviewed = now;
            self.changed.extend(self.services.keys().cloned());
            self.newcomers.retain(|_, at| now < *at + EXPIRY_DELAY_MAX);
        }
        let mut has_changed = false;
        for name in std::mem::take(&mut self.changed) {
            has_changed |= self.review_service(now, &name, catalog, notices);
        }
        self.changed.clear();
        has_changed
    }

    fn review_service(
        &mut self,
        now: Duration,
        name: &Name,
        catalog: &mut Catalog,
        notices: &mut Vec<Notice>,
    ) -> bool {
        let Some(service) = self.services.get_mut(name) else { return false };
        let counts = |it: &MissingKey, catalog: &Catalog| {
            now < it.loss.until && !catalog.maintenance().has(&it.entry.instances[0])
        };
        let counted = service.missing.values().filter(|it| counts(it, catalog));
        let counted = counted.map(|it| (it.entry.arrived, it.loss));
        let verdict = Verdict::new(self.policy, catalog.within(name), counted);
        let is_enough = self.keys.len() >= self.policy.count_min;
        let mut kept = 0;
        let mut dropped = 0;
        let mut has_changed = false;
        let mut over = Vec::new();
        for (key, it) in &mut service.missing {
            let is_kept =
                is_enough && counts(it, catalog) && verdict.keeps(it.entry.arrived, it.loss);
            match (it.is_in_catalog, is_kept) {
                (false, true) => catalog.insert(key, &it.entry, Some(it.loss)),
                (true, false) => {
                    catalog.remove(key, &it.entry);
                    dropped += 1;
                }
                _ => {}
            }
            has_changed |= std::mem::replace(&mut it.is_in_catalog, is_kept) != is_kept;
            kept += usize::from(is_kept);
            if !is_kept && now >= it.loss.until.min(it.loss.since + WINDOW) {
                over.push(key.clone());
            }
        }
        if std::mem::replace(&mut service.is_preserved, kept > 0) != (kept > 0) {
            let service = name.clone();
            notices.push(match kept {
                0 => Notice::PreservationEnded { service, dropped },
                missing => Notice::PreservationBegan { service, missing },
            });
        }
        for key in over {
            self.forget(name, &key, catalog);
        }
        if self.services[name].missing.is_empty() {
            self.services.remove(name);
        }
        has_changed
    }
}
