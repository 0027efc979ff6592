//! A copy of keys, and the services that they describe. It does no I/O and reads no clock.
//!
//! ```text
//!   changes of keys --formats--> instances --> catalog --> data centres --> DNS, lists, templates
//!                                    '--expired--> preservation --^
//! ```
//!
//! Invariants
//! - A value that cannot be parsed affects only its own key.
//! - The catalog has the instances of all keys, and besides them only preserved ones.
//! - A database's primary, a key without a lease, and a key whose lease outlives it are never
//!   preserved.

mod catalog;
mod datacenters;
mod formats;
mod instance;
mod leases;
mod name;
mod preservation;
mod saved;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;

pub(crate) use catalog::Maintenance;
use catalog::{Catalog, Slot};
pub(crate) use datacenters::{choose, list_all, list_served};
pub(crate) use formats::{Source, plain};
pub(crate) use instance::{Instance, ListedInstance, by_service};
pub(crate) use leases::{Detection, Lease};
pub(crate) use name::{Address, Host, Name, shortened};
pub(crate) use preservation::Policy;
use preservation::Preservation;
#[cfg(test)]
pub(crate) use preservation::WINDOW;
pub(crate) use saved::SavedRegistry;

/// A change of a key.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Put(KeyValue),
    Delete(Bytes),
}

/// The changes up to a revision.
#[derive(Debug)]
pub(crate) struct Update {
    pub(crate) revision: i64,
    pub(crate) changes: Vec<Change>,
    pub(crate) detection: Detection,
}

/// Something that the log should say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    BadValue { key: Bytes, why: String },
    PreservationBegan { service: Name, missing: usize },
    PreservationEnded { service: Name, dropped: usize },
}

/// The value of a key, and its meaning.
#[derive(Clone, Debug, Default)]
struct Entry {
    value: Bytes,
    lease: i64,
    instances: Vec<Arc<Instance>>,
    is_bad: bool,
    /// The time since which its instance has been known at its address.
    arrived: Duration,
    /// The time before which its lease cannot expire; zero if nobody has asked.
    alive_until: Duration,
}

impl Entry {
    fn is_preservable(&self) -> bool {
        self.lease != 0 && self.instances.first().is_some_and(|instance| !instance.is_primary)
    }

    /// The address and service of its first instance.
    fn place(&self) -> Option<(Option<Address>, Name)> {
        self.instances.first().map(|first| (first.address.clone(), first.name.parent()))
    }

    fn key_value(&self, key: &Bytes) -> KeyValue {
        let key = key.clone();
        let value = self.value.clone();
        KeyValue { key, value, lease: self.lease, ..KeyValue::default() }
    }
}

/// Sums over all keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) instances: usize,
    pub(crate) bad_values: usize,
}

/// The copy. Its times count from 1970, so that they hold after a restart.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    sources: Vec<Source>,
    keys: BTreeMap<Bytes, Entry>,
    preservation: Preservation,
    notices: Vec<Notice>,
    catalog: Catalog,
    /// The key at which the last check of leases stopped.
    checked: Option<Bytes>,
    /// The name of its data centre, if it has one.
    pub(crate) datacenter: Option<Arc<str>>,
    /// Whether changes of the cluster arrive.
    pub(crate) is_current: bool,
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
        if key.starts_with(Maintenance::PREFIX.as_bytes()) {
            return None;
        }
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

    /// The instances in service that a name stands for.
    fn slots(&self, name: &Name) -> impl Iterator<Item = &Slot> {
        let verdict = self.preservation.verdict_above(name, &self.catalog);
        self.catalog.find(name).filter(move |slot| {
            let is_kept =
                verdict.zip(slot.loss).is_none_or(|(it, loss)| it.keeps(slot.arrived, loss));
            is_kept && !slot.is_in_maintenance
        })
    }

    pub(crate) fn maintenance(&self) -> &Maintenance {
        self.catalog.maintenance()
    }

    pub(crate) fn maintenance_count(&self) -> usize {
        match self.maintenance().0.is_empty() {
            true => 0,
            false => {
                self.catalog.within(&Name::default()).filter(|it| it.is_in_maintenance).count()
            }
        }
    }

    pub(crate) fn preserved_count(&self) -> usize {
        self.preservation.preserved_count()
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

    /// Applies an update, with the answers about `leases_to_ask`.
    pub(crate) fn apply(&mut self, now: Duration, update: Update, leases: &BTreeMap<i64, Lease>) {
        let usual = self.median_lease(&update, leases);
        self.version += u64::from(!update.changes.is_empty() || self.revision == 0);
        self.revision = update.revision;
        let mut has_maintenance = false;
        for change in update.changes {
            let key = match change {
                Change::Put(kv) => {
                    self.put(now, &kv);
                    if let Some(lease) = leases.get(&kv.lease) {
                        self.handle_check(now, &kv.key, *lease);
                    }
                    kv.key
                }
                Change::Delete(key) => {
                    if let Some(entry) = self.take(&key) {
                        let lease = leases.get(&entry.lease).copied().unwrap_or(usual);
                        let loss = self.loss(now, &entry, lease, update.detection);
                        self.preservation.handle_departure(
                            key.clone(),
                            entry,
                            loss,
                            &mut self.catalog,
                        );
                    }
                    key
                }
            };
            has_maintenance |= key.starts_with(Maintenance::PREFIX.as_bytes());
            self.parse_dependents(now, &key);
        }
        if has_maintenance {
            self.read_maintenance();
        }
        self.handle_time(now);
    }

    /// Ends what has lasted long enough. Call it about once a second.
    pub(crate) fn handle_time(&mut self, now: Duration) {
        let Self { preservation, catalog, notices, .. } = self;
        self.version += u64::from(preservation.review(now, catalog, notices));
    }

    pub(crate) fn poll_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    /// Forgets the keys that are no longer read.
    pub(crate) fn retain(&mut self, is_read: impl Fn(&[u8]) -> bool) {
        for key in self.keys.keys().filter(|key| !is_read(key)).cloned().collect::<Vec<_>>() {
            self.take(&key);
        }
        self.read_maintenance();
    }

    /// The meaning of a key, and why it has none if its value is bad.
    fn parse(&self, KeyValue { key, value, lease, .. }: &KeyValue) -> (Entry, Option<String>) {
        let leader = |key: &str| self.value(key.as_bytes()).map(|value| &value[..]);
        let parsed = match (self.source(key), Maintenance::address(key)) {
            (Some(source), _) => source.parse(key, value, leader),
            (None, Some(Err(why))) => Err(why),
            (None, _) => Ok(Vec::new()),
        };
        let why = parsed.as_ref().err().cloned();
        let instances = parsed.into_iter().flatten().map(Arc::new).collect();
        let value = value.clone();
        let lease = *lease;
        let is_bad = why.is_some();
        (Entry { value, lease, instances, is_bad, ..Entry::default() }, why)
    }

    fn put(&mut self, now: Duration, kv: &KeyValue) {
        let key = &kv.key;
        let old = self.take(&kv.key);
        let (mut entry, why) = self.parse(kv);
        if let Some(why) = why.filter(|_| old.as_ref().is_none_or(|old| old.value != kv.value)) {
            self.notices.push(Notice::BadValue { key: key.clone(), why });
        }
        if let Some(old) = old.as_ref().filter(|old| old.lease == entry.lease) {
            entry.alive_until = old.alive_until;
        }
        entry.arrived = now;
        let arrived = match old.filter(|old| old.place() == entry.place()) {
            Some(old) => Some(old.arrived),
            None => self.preservation.handle_arrival(key, &entry, &mut self.catalog),
        };
        entry.arrived = arrived.unwrap_or(now);
        self.catalog.insert(key, &entry, None);
        self.count(&entry, usize::strict_add);
        self.keys.insert(key.clone(), entry);
    }

    fn take(&mut self, key: &Bytes) -> Option<Entry> {
        let entry = self.keys.remove(key)?;
        self.catalog.remove(key, &entry);
        self.count(&entry, usize::strict_sub);
        Some(entry)
    }

    fn count(&mut self, entry: &Entry, with: fn(usize, usize) -> usize) {
        let Counts { instances, bad_values } = &mut self.counts;
        *instances = with(*instances, entry.instances.len());
        *bad_values = with(*bad_values, entry.is_bad.into());
    }

    fn parse_dependents(&mut self, now: Duration, key: &[u8]) {
        let Some(prefix) = self.source(key).and_then(|it| it.dependents(key)) else { return };
        let dependents = self.values(&prefix).map(|(key, _)| self.keys[key].key_value(key));
        for kv in dependents.collect::<Vec<_>>() {
            self.put(now, &kv);
        }
    }

    fn read_maintenance(&mut self) {
        let parse = |(key, value): (&Bytes, &Bytes)| {
            let reason = shortened(&String::from_utf8_lossy(value)).to_owned();
            Some((Maintenance::address(key)?.ok()?, reason))
        };
        let all: BTreeMap<_, _> =
            self.values(Maintenance::PREFIX.as_bytes()).filter_map(parse).collect();
        if self.maintenance().0 != all {
            self.catalog.set_maintenance(Maintenance(all));
            self.preservation.handle_maintenance(&mut self.catalog);
        }
    }
}

#[cfg(test)]
mod tests;
