//! Chooses the data centre whose instances a name stands for.
//!
//! The registries are in the configured order, with the local one first. Live instances come
//! before preserved ones, and the local ones before all others. Among the others, a copy that is
//! current comes before one whose cluster is away, since its instances may be away too.

use std::ops::Deref;

use super::catalog::Slot;
use super::{Instance, ListedInstance, Name, Registry};

/// The position of the registry that answers for a name; 0 if none has an instance.
pub(crate) fn choose(all: &[impl Deref<Target = Registry>], name: &Name) -> usize {
    let rank = |(position, registry): (usize, &Registry)| {
        let is_remote = position > 0;
        let mut slots = answered(registry, name, is_remote);
        let is_preserved = slots.next()?.loss.is_some() && slots.all(|it| it.loss.is_some());
        Some((is_preserved, is_remote && !registry.is_current, position))
    };
    match all {
        [_] => 0,
        _ => all.iter().map(Deref::deref).enumerate().filter_map(rank).min().map_or(0, |it| it.2),
    }
}

/// The instances of a registry for a name. A database that only stands in for the local one must
/// not get the writes during a local failover, so its primary is left out.
fn answered<'a>(
    registry: &'a Registry,
    name: &Name,
    is_fallback: bool,
) -> impl Iterator<Item = &'a Slot> {
    registry.slots(name).filter(move |slot| !(is_fallback && slot.instance.is_primary))
}

impl Registry {
    /// The instances that are answered for a name. A fallback is a remote data centre that the
    /// question did not name.
    pub(crate) fn find(&self, name: &Name, is_fallback: bool) -> impl Iterator<Item = &Instance> {
        answered(self, name, is_fallback).map(|slot| &*slot.instance)
    }

    /// The name by which clients ask for an instance: its service, unless that is a whole zone.
    fn asked_name(&self, instance: &Instance) -> Name {
        let service = instance.name.parent();
        let is_zone = self.sources.iter().any(|source| source.zones.contains(&service));
        if is_zone { instance.name.clone() } else { service }
    }
}

/// The instances with an address that DNS answers for a name. For the root they are those of each
/// service's own name.
pub(crate) fn list_served(
    all: &[impl Deref<Target = Registry>],
    name: &Name,
) -> Vec<ListedInstance> {
    if *name == Name::default() {
        let served = list_all(all, name).into_iter().filter(|it| it.is_served == Some(true));
        return served.map(|it| ListedInstance { is_served: None, ..it }).collect();
    }
    let at = choose(all, name);
    answered(&all[at], name, at > 0).filter_map(|slot| listed(&all[at], slot)).collect()
}

/// All instances at and below a name: also those in maintenance, and in other data centres.
pub(crate) fn list_all(all: &[impl Deref<Target = Registry>], name: &Name) -> Vec<ListedInstance> {
    let mut instances = Vec::new();
    let mut chosen = None::<(Name, usize)>;
    for (position, registry) in all.iter().enumerate() {
        for slot in registry.catalog.within(name) {
            let Some(listed) = listed(registry, slot) else { continue };
            let service = registry.asked_name(&slot.instance);
            chosen.take_if(|(known, _)| *known != service);
            let (_, at) = chosen.get_or_insert_with(|| (service.clone(), choose(all, &service)));
            let is_served = Some(*at == position && !slot.is_in_maintenance);
            instances.push(ListedInstance { is_served, ..listed });
        }
    }
    instances
}

fn listed(registry: &Registry, slot: &Slot) -> Option<ListedInstance> {
    let address = slot.instance.address.clone().filter(|_| !slot.instance.name.is_reverse())?;
    Some(ListedInstance {
        instance: slot.instance.clone(),
        is_preserved: slot.loss.is_some(),
        is_served: None,
        maintenance: registry.maintenance().find(&address).map(|(_, reason)| reason.clone()),
        datacenter: registry.datacenter.clone(),
        address,
    })
}
