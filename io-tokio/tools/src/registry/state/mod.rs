//! A copy of keys, and the services that they describe. It does no I/O and reads no clock.
//!
//! ```text
//!   changes of keys --formats--> instances --> catalog --> DNS, lists, templates
//!                                    '--vanished--> preservation --^
//! ```
//!
//! Invariants
//! - A value that cannot be parsed affects only its own key.
//! - The catalog has the instances of all keys, and besides them only preserved ones.
//! - A database's primary, a key without a lease, and a key whose lease outlives it are never
//!   preserved.

mod catalog;
mod formats;
mod instance;
mod name;
mod preservation;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;

pub(crate) use catalog::Catalog;
pub(crate) use formats::Source;
pub(crate) use instance::{Instance, Listed, by_service};
pub(crate) use name::{Address, Host, Name, shortened};
pub(crate) use preservation::Policy;
use preservation::Preservation;
#[cfg(test)]
pub(crate) use preservation::WINDOW;

/// Most leases of deleted keys that are asked about at once, and most other leases.
const ASKED_MAX: usize = 32;

/// A change of a key.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Put(KeyValue),
    Delete(Bytes),
}

/// What the cluster says about a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lease {
    Renewed,
    /// Its holder has missed a renewal.
    Overdue,
    /// It has ended, or the cluster did not say.
    Gone,
}

impl Lease {
    /// Clients renew after a third of the TTL, so less than half is left only if that failed.
    pub(crate) fn new(seconds_left: i64, seconds_granted: i64) -> Self {
        match seconds_left {
            ..0 => Self::Gone,
            left if left.saturating_mul(2) < seconds_granted => Self::Overdue,
            _ => Self::Renewed,
        }
    }
}

/// Something that the log should say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    BadValue { key: Bytes, why: String },
    PreservationBegan { missing: usize, of: usize },
    PreservationEnded { dropped: usize },
}

/// The value of a key, and its meaning.
#[derive(Clone, Debug, Default)]
struct Entry {
    value: Bytes,
    lease: i64,
    instances: Vec<Arc<Instance>>,
    is_bad: bool,
}

impl Entry {
    fn is_preservable(&self) -> bool {
        self.lease != 0 && self.instances.first().is_some_and(|instance| !instance.is_primary)
    }

    fn key_value(&self, key: &Bytes) -> KeyValue {
        let (key, value) = (key.clone(), self.value.clone());
        KeyValue { key, value, lease: self.lease, ..KeyValue::default() }
    }
}

/// Sums over all keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) instances: usize,
    pub(crate) bad_values: usize,
    /// Keys that could be preserved.
    leased: usize,
}

/// What a registry needs to go on in another process.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Saved {
    #[prost(int64, tag = "1")]
    revision: i64,
    #[prost(message, repeated, tag = "2")]
    keys: Vec<KeyValue>,
    #[prost(message, repeated, tag = "3")]
    preserved: Vec<KeyValue>,
    /// The end of self-preservation in seconds, or 0.
    #[prost(uint64, tag = "4")]
    preserved_until: u64,
}

/// The copy. Its times count from 1970, so that they hold after a restart.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    sources: Vec<Source>,
    keys: BTreeMap<Bytes, Entry>,
    preservation: Preservation,
    notices: Vec<Notice>,
    pub(crate) catalog: Catalog,
    pub(crate) counts: Counts,
    /// The revision of the copy; 0 before the first.
    pub(crate) revision: i64,
    /// Rises with every change of keys or catalog.
    pub(crate) version: u64,
}

impl Registry {
    pub(crate) fn new(sources: Vec<Source>, policy: Policy) -> Self {
        Self { sources, preservation: Preservation::new(policy), ..Self::default() }
    }

    /// Gives IP addresses reverse names.
    pub(crate) fn with_pointers(mut self) -> Self {
        self.catalog.has_pointers = true;
        self
    }

    pub(crate) fn sources(&self) -> &[Source] {
        &self.sources
    }

    fn source(&self, key: &[u8]) -> Option<&Source> {
        let around = self.sources.iter().filter(|it| key.starts_with(it.prefix.as_bytes()));
        around.max_by_key(|source| source.prefix.len())
    }

    /// The keys with a prefix, and their values.
    pub(crate) fn values<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a Bytes, &'a Bytes)> {
        let from = self.keys.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        from.take_while(|(key, _)| key.starts_with(prefix)).map(|(key, entry)| (key, &entry.value))
    }

    pub(crate) fn value(&self, key: &[u8]) -> Option<&Bytes> {
        self.keys.get(key).map(|entry| &entry.value)
    }

    /// The instances with an address that a name stands for; all of them for the root.
    pub(crate) fn list(&self, name: &Name) -> Vec<Listed> {
        let listed = |(key, instance): (&Bytes, &Arc<Instance>)| {
            let address = instance.address.clone().filter(|_| !instance.name.is_reverse())?;
            let is_preserved = self.preservation.has(key);
            Some(Listed { instance: instance.clone(), address, is_preserved })
        };
        self.catalog.find(name).filter_map(listed).collect()
    }

    pub(crate) fn is_preserving(&self) -> bool {
        self.preservation.until().is_some()
    }

    pub(crate) fn preserved_count(&self) -> usize {
        self.preservation.preserved().map(|(_, entry)| entry.instances.len()).sum()
    }

    /// The changes that turn the keys that were read into these. Deletions come first, so that new
    /// keys replace them.
    pub(crate) fn differences(
        &self,
        was_read: impl Fn(&[u8]) -> bool,
        keys: BTreeMap<Bytes, KeyValue>,
    ) -> Vec<Change> {
        let gone = self.keys.keys().filter(|key| was_read(key) && !keys.contains_key(*key));
        let gone: Vec<_> = gone.cloned().map(Change::Delete).collect();
        let is_known = |kv: &KeyValue| {
            self.keys.get(&kv.key).is_some_and(|it| it.value == kv.value && it.lease == kv.lease)
        };
        gone.into_iter()
            .chain(keys.into_values().filter(|it| !is_known(it)).map(Change::Put))
            .collect()
    }

    /// The deleted keys that could be preserved.
    fn losses<'a>(&'a self, changes: &'a [Change]) -> BTreeMap<&'a Bytes, &'a Entry> {
        let is_possible = self.preservation.is_possible(self.counts.leased);
        let loss = |change: &'a Change| match change {
            Change::Delete(key) if is_possible => self.keys.get_key_value(key),
            _ => None,
        };
        changes.iter().filter_map(loss).filter(|(_, entry)| entry.is_preservable()).collect()
    }

    /// The services that these losses leave without an instance.
    fn emptied(&self, losses: &BTreeMap<&Bytes, &Entry>) -> BTreeSet<Name> {
        let services = losses.values().map(|entry| entry.instances[0].name.parent());
        let mut services: BTreeSet<Name> = services.collect();
        services.retain(|name| self.catalog.within(name).all(|(key, _)| losses.contains_key(key)));
        services
    }

    /// The leases whose state `apply` wants to know: those of deleted keys, which tell an expiry
    /// from a deletion, and a sample of the others if a service would be empty.
    pub(crate) fn leases_to_ask(&self, changes: &[Change]) -> BTreeSet<i64> {
        let losses = self.losses(changes);
        let mut leases: BTreeSet<_> = losses.values().take(ASKED_MAX).map(|it| it.lease).collect();
        if !self.is_preserving() && !self.emptied(&losses).is_empty() {
            let leased = self.keys.values().filter(|entry| entry.is_preservable());
            leases
                .extend(leased.step_by(self.counts.leased.div_ceil(ASKED_MAX)).map(|it| it.lease));
        }
        leases
    }

    /// Applies the changes up to a revision, with the answers about `leases_to_ask`.
    pub(crate) fn apply(
        &mut self,
        now: Duration,
        revision: i64,
        changes: Vec<Change>,
        leases: &BTreeMap<i64, Lease>,
    ) {
        let losses = self.losses(&changes);
        // The leases that were asked about stand for the rest.
        let has_ended = losses.values().any(|it| leases.get(&it.lease) == Some(&Lease::Gone));
        let is_gone = |lease| leases.get(&lease).map_or(has_ended, |it| *it == Lease::Gone);
        // One of the leases that were not renewed is that of the lost key.
        let are_others_late = leases.values().filter(|it| **it != Lease::Renewed).count() > 1;
        let needed = if are_others_late { self.emptied(&losses) } else { BTreeSet::new() };
        self.version += u64::from(!changes.is_empty() || self.revision == 0);
        self.revision = revision;
        for change in changes {
            let key = match change {
                Change::Put(kv) => self.put(kv),
                Change::Delete(key) => {
                    let is_lost = |entry: &Entry| entry.is_preservable() && is_gone(entry.lease);
                    if let Some(entry) = self.take(&key).filter(is_lost) {
                        let is_needed = needed.contains(&entry.instances[0].name.parent());
                        let catalog = &mut self.catalog;
                        self.preservation.handle_loss(now, key.clone(), entry, is_needed, catalog);
                    }
                    key
                }
            };
            self.parse_dependents(&key);
        }
        self.handle_time(now);
    }

    /// Ends what has lasted long enough. Call it about once a second.
    pub(crate) fn handle_time(&mut self, now: Duration) {
        let Self { preservation, counts, catalog, notices, .. } = self;
        self.version += u64::from(preservation.review(now, counts.leased, catalog, notices));
    }

    pub(crate) fn poll_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    /// Forgets the keys that are no longer read.
    pub(crate) fn retain(&mut self, is_read: impl Fn(&[u8]) -> bool) {
        for key in self.keys.keys().filter(|key| !is_read(key)).cloned().collect::<Vec<_>>() {
            self.take(&key);
        }
    }

    fn put(&mut self, KeyValue { key, value, lease, .. }: KeyValue) -> Bytes {
        let old = self.take(&key);
        let leader = |key: &str| self.value(key.as_bytes()).map(|value| &value[..]);
        let parsed = self.source(&key).map_or(Ok(Vec::new()), |it| it.parse(&key, &value, leader));
        let is_bad = parsed.is_err();
        let instances = parsed.unwrap_or_else(|why| {
            if old.as_ref().is_none_or(|old| old.value != value) {
                self.notices.push(Notice::BadValue { key: key.clone(), why });
            }
            Vec::new()
        });
        let instances = instances.into_iter().map(Arc::new).collect();
        let entry = Entry { value, lease, instances, is_bad };
        if old.is_none() {
            self.preservation.handle_arrival(&key, &entry, &mut self.catalog);
        }
        self.catalog.insert(&key, &entry.instances);
        self.count(&entry, usize::strict_add);
        self.keys.insert(key.clone(), entry);
        key
    }

    fn take(&mut self, key: &Bytes) -> Option<Entry> {
        let entry = self.keys.remove(key)?;
        self.catalog.remove(key, &entry.instances);
        self.count(&entry, usize::strict_sub);
        Some(entry)
    }

    fn count(&mut self, entry: &Entry, with: fn(usize, usize) -> usize) {
        let Counts { instances, bad_values, leased } = &mut self.counts;
        *instances = with(*instances, entry.instances.len());
        *bad_values = with(*bad_values, entry.is_bad.into());
        *leased = with(*leased, entry.is_preservable().into());
    }

    fn parse_dependents(&mut self, key: &[u8]) {
        let Some(prefix) = self.source(key).and_then(|it| it.dependents(key)) else { return };
        let dependents = self.values(&prefix).map(|(key, _)| self.keys[key].key_value(key));
        for kv in dependents.collect::<Vec<_>>() {
            self.put(kv);
        }
    }

    /// The keys of services. Others are left out: they may be secrets.
    pub(crate) fn save(&self) -> Saved {
        let keys = self.keys.iter().filter(|(key, _)| self.source(key).is_some());
        let key_value = |(key, entry): (&Bytes, &Entry)| entry.key_value(key);
        Saved {
            revision: self.revision,
            keys: keys.map(key_value).collect(),
            preserved: self.preservation.preserved().map(key_value).collect(),
            preserved_until: self.preservation.until().map_or(0, |until| until.as_secs()),
        }
    }

    /// Fills an empty registry with what an earlier one saved.
    pub(crate) fn load(&mut self, now: Duration, saved: Saved) {
        let Saved { revision, keys, preserved, preserved_until } = saved;
        let leases = preserved.iter().map(|kv| (kv.lease, Lease::Gone)).collect();
        let gone = preserved.iter().map(|kv| Change::Delete(kv.key.clone())).collect();
        let keys = keys.into_iter().chain(preserved).map(Change::Put).collect();
        self.apply(now, revision, keys, &BTreeMap::new());
        if preserved_until > 0 {
            self.preservation.resume(now, Duration::from_secs(preserved_until));
        }
        self.apply(now, revision, gone, &leases);
    }
}

#[cfg(test)]
mod tests;
