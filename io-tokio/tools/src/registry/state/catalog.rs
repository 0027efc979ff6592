//! The instances that are in answers, in the order of their names.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::{Address, Host, Instance, Name};

/// Instances by name and key. Several keys may have one name.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    instances: BTreeMap<(Name, Bytes), Arc<Instance>>,
    /// Whether each IP address gets a reverse name, which points to its instance.
    pub(super) has_pointers: bool,
}

impl Catalog {
    pub(super) fn insert(&mut self, key: &Bytes, instances: &[Arc<Instance>]) {
        for instance in instances {
            self.instances.insert((instance.name.clone(), key.clone()), instance.clone());
            if let Some(name) = self.reverse(instance) {
                let address = Address { host: Host::Name(instance.name.clone()), port: 0 };
                let pointer = Instance::new(name.clone(), Some(address));
                self.instances.insert((name, key.clone()), Arc::new(pointer));
            }
        }
    }

    pub(super) fn remove(&mut self, key: &Bytes, instances: &[Arc<Instance>]) {
        for instance in instances {
            for name in self.reverse(instance).into_iter().chain([instance.name.clone()]) {
                self.instances.remove(&(name, key.clone()));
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

    /// The instances at a name and below it, with their keys.
    pub(crate) fn within<'a>(
        &'a self,
        name: &'a Name,
    ) -> impl Iterator<Item = (&'a Bytes, &'a Arc<Instance>)> + Clone {
        self.from(name.clone(), name)
    }

    fn from<'a>(
        &'a self,
        first: Name,
        name: &'a Name,
    ) -> impl Iterator<Item = (&'a Bytes, &'a Arc<Instance>)> + Clone {
        let from = self.instances.range((first, Bytes::new())..);
        from.take_while(|((at, _), _)| at.is_within(name)).map(|((_, key), it)| (key, it))
    }

    /// The instances that a name stands for. As in CoreDNS, those below it hide its own.
    pub(crate) fn find<'a>(
        &'a self,
        name: &'a Name,
    ) -> impl Iterator<Item = (&'a Bytes, &'a Arc<Instance>)> + Clone {
        let below = self.from(name.first_child(), name);
        if below.clone().next().is_some() { below } else { self.from(name.clone(), name) }
    }
}
