//! The instances that may be in answers, in the order of their names.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::preservation::Loss;
use super::{Address, Entry, Host, Instance, Name};

/// An instance, and what decides whether it is answered.
#[derive(Clone, Debug)]
pub(super) struct Slot {
    pub(super) instance: Arc<Instance>,
    /// The time since which the instance has been known.
    pub(super) arrived: Duration,
    /// Its key is gone, and self-preservation keeps it.
    pub(super) loss: Option<Loss>,
    pub(super) is_in_maintenance: bool,
    /// Whether it is a reverse name that no key has asked for.
    is_implied: bool,
}

/// Instances by name and key. Several keys may have one name.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    slots: BTreeMap<(Name, Bytes), Slot>,
    maintenance: Maintenance,
    /// Whether each IP address gets a reverse name, which points to its instance.
    pub(super) has_pointers: bool,
}

/// The addresses that are out of service, with the reasons. One without a port is a whole host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Maintenance(pub(crate) BTreeMap<Address, String>);

impl Maintenance {
    /// The prefix of its keys. The rest of a key is an address, and the value is the reason.
    pub(crate) const PREFIX: &str = "/quorate/maintenance/";

    /// The address in a key, if the key is one of these.
    pub(super) fn address(key: &[u8]) -> Option<Result<Address, String>> {
        Some(String::from_utf8_lossy(key.strip_prefix(Self::PREFIX.as_bytes())?).parse())
    }

    /// The entry that takes this address out of service.
    pub(crate) fn find(&self, address: &Address) -> Option<(&Address, &String)> {
        let host = || self.0.get_key_value(&Address { host: address.host.clone(), port: 0 });
        self.0.get_key_value(address).or_else(host)
    }

    pub(super) fn has(&self, instance: &Instance) -> bool {
        instance.address.as_ref().is_some_and(|address| self.find(address).is_some())
    }
}

impl Catalog {
    pub(super) fn insert(&mut self, key: &Bytes, entry: &Entry, loss: Option<Loss>) {
        for instance in &entry.instances {
            let slot = Slot {
                instance: instance.clone(),
                arrived: entry.arrived,
                loss,
                is_in_maintenance: self.maintenance.has(instance),
                is_implied: false,
            };
            if let Some(name) = self.reverse(instance) {
                let host = Host::Name(instance.name.without_labels(instance.target_strip));
                let pointer = Instance::new(name.clone(), Some(Address { host, port: 0 }));
                // A host keeps its name during maintenance.
                let instance = Arc::new(pointer);
                let is_in_maintenance = false;
                let pointer = Slot { instance, is_in_maintenance, is_implied: true, ..slot };
                self.slots.insert((name, key.clone()), pointer);
            }
            self.slots.insert((instance.name.clone(), key.clone()), slot);
        }
    }

    pub(super) fn remove(&mut self, key: &Bytes, entry: &Entry) {
        for instance in &entry.instances {
            for name in self.reverse(instance).into_iter().chain([instance.name.clone()]) {
                self.slots.remove(&(name, key.clone()));
            }
        }
    }

    fn reverse(&self, instance: &Instance) -> Option<Name> {
        match instance.address {
            Some(Address { host: Host::Ip(ip), .. }) if self.has_pointers => {
                Some(Name::reverse(ip))
            }
            _ => None,
        }
    }

    pub(super) fn maintenance(&self) -> &Maintenance {
        &self.maintenance
    }

    pub(super) fn set_maintenance(&mut self, maintenance: Maintenance) {
        for slot in self.slots.values_mut().filter(|slot| !slot.is_implied) {
            slot.is_in_maintenance = maintenance.has(&slot.instance);
        }
        self.maintenance = maintenance;
    }

    /// The instances at a name and below it.
    pub(super) fn within(&self, name: &Name) -> impl Iterator<Item = &Slot> + Clone {
        self.from(name.clone(), name)
    }

    fn from(&self, first: Name, name: &Name) -> impl Iterator<Item = &Slot> + Clone {
        let from = self.slots.range((first, Bytes::new())..);
        from.take_while(|((at, _), _)| at.is_within(name)).map(|(_, slot)| slot)
    }

    /// The instances that a name stands for. As in CoreDNS, those below it hide its own. A reverse
    /// name with a key of its own has no other pointers.
    pub(super) fn find(&self, name: &Name) -> impl Iterator<Item = &Slot> + Clone {
        let below = self.from(name.first_child(), name);
        let all =
            if below.clone().next().is_some() { below } else { self.from(name.clone(), name) };
        let mut own = all.clone().take_while(|slot| slot.instance.name == *name);
        let has_key = name.is_reverse() && own.any(|slot| !slot.is_implied);
        all.filter(move |slot| !(has_key && slot.is_implied))
    }
}
