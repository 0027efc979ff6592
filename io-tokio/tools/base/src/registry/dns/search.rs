//! Finds the records for a question. Names mean what they mean to CoreDNS's etcd plugin.
//!
//! ```text
//!   name --data centre--> instances --> an alias, for every type
//!                                   '-> records of the type, at most `records_max`
//! ```

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Deref;

use domain::base::iana::{OptRcode, Rtype};
use domain::rdata::{Cname, Ns};

use super::records::{LookupResult, RecordSet, record, wire};
use super::zones::{Zone, Zones};
use crate::registry::state::{Host, Instance, Name, Registry, choose};

/// Size of the smallest record.
const RECORD_BYTES_MIN: usize = 16;
/// Instances that are looked at, for each record that would fit. Several may share an address.
const INSTANCES_PER_RECORD: usize = 4;
/// Most instances of a name that are looked at, and most that decide whether it is an alias.
const INSTANCES_MAX: usize = 1 << 14;
const DECIDING_MAX: usize = 128;
/// Longest chain of aliases that is followed.
const ALIASES_MAX: usize = 8;
/// Most addresses that come along with the name of a server.
const ADDITIONAL_MAX: usize = 4;

/// Answers a question. `turn` chooses among several aliases, and among too many records.
pub(super) fn find<R: Deref<Target = Registry>>(
    zones: &Zones,
    registries: &[R],
    queried: &Name,
    kind: Rtype,
    bytes_max: usize,
    turn: u16,
) -> LookupResult {
    let Some(mut zone) = zones.around(queried) else { return LookupResult::refused() };
    let count_max = bytes_max / RECORD_BYTES_MIN;
    let search = Search { zones, registries, count_max, turn: turn.into() };
    let mut found = LookupResult::default();
    let mut aliases = Vec::new();
    loop {
        let name = aliases.last().unwrap_or(queried);
        let mut lookup = search.lookup(zone, name, kind);
        if !lookup.is_known {
            // "No such name" would be believed, and kept in caches.
            return LookupResult::error(OptRcode::SERVFAIL);
        }
        lookup.set.owner = aliases.last().map(wire);
        found.is_cut = lookup.is_cut;
        if lookup.set.records.is_empty() {
            found.code = if lookup.exists { OptRcode::NOERROR } else { OptRcode::NXDOMAIN };
            found.without_address = lookup.has_only_outside_hosts.then(|| name.clone());
            let records = [zones.soa(zone, registries[0].revision)].into();
            found.authority =
                Some(RecordSet { owner: Some(wire(&zone.name)), records, ..lookup.set });
            return found;
        }
        found.answers.push(lookup.set);
        found.additional = lookup.targets.iter().flat_map(|it| search.addresses(it)).collect();
        let is_followed =
            ![Rtype::CNAME, Rtype::ANY].contains(&kind) && aliases.len() < ALIASES_MAX;
        let next = lookup.alias.filter(|it| is_followed && it != queried && !aliases.contains(it));
        let Some((within, next)) = next.and_then(|it| Some((zones.around(&it)?, it))) else {
            return found;
        };
        zone = within;
        aliases.push(next);
    }
}

/// The work on one question.
struct Search<'a, R> {
    zones: &'a Zones,
    registries: &'a [R],
    /// Most records that can fit.
    count_max: usize,
    turn: usize,
}

/// The instances that a name stands for.
struct Group<'a> {
    /// The name without a data centre.
    name: Name,
    /// The position of their data centre, if their own names need it.
    datacenter: Option<usize>,
    instances: Vec<&'a Instance>,
    has_more: bool,
    exists: bool,
    /// Whether their cluster has ever been read.
    is_known: bool,
}

/// The records of one name and type, with the names that they point to.
struct Lookup {
    set: RecordSet,
    targets: BTreeSet<Name>,
    /// The host to follow, if the name is an alias.
    alias: Option<Name>,
    exists: bool,
    is_known: bool,
    is_cut: bool,
    /// Whether an address was asked for, which only another server could tell.
    has_only_outside_hosts: bool,
}

/// The host of an instance, if it is a name.
fn host_name(instance: &Instance) -> Option<&Name> {
    match &instance.address.as_ref()?.host {
        Host::Name(name) => Some(name),
        Host::Ip(_) => None,
    }
}

impl<'a, R: Deref<Target = Registry>> Search<'a, R> {
    fn lookup(&self, zone: &'a Zone, name: &Name, kind: Rtype) -> Lookup {
        let group = self.group(zone, name);
        if let Some(instance) = self.alias(zone, &group) {
            let host = host_name(instance).expect("only a host with a name is an alias");
            let host = self.locate(&group, host.clone());
            let mut lookup = self.collect(&group, Rtype::NULL);
            lookup.set.records.insert(Cname::new(wire(&host)).into());
            lookup.set.ttl = self.ttl(instance);
            lookup.alias = Some(host);
            return lookup;
        }
        // ANY gets the first type that has records, as RFC 8482 allows.
        let kinds = [Rtype::SOA, Rtype::A, Rtype::AAAA, Rtype::PTR, Rtype::SRV];
        let any = kinds.into_iter().filter(|_| kind == Rtype::ANY);
        let records = |kind| self.records(zone, name, &group, kind);
        let found = any.map(records).find(|it| !it.set.records.is_empty());
        found.unwrap_or_else(|| records(if kind == Rtype::ANY { Rtype::TXT } else { kind }))
    }

    fn records(&self, zone: &'a Zone, name: &Name, group: &Group, kind: Rtype) -> Lookup {
        let is_top = *name == zone.name;
        let mut lookup = match kind {
            Rtype::NS if is_top => self.collect(&self.group(zone, &zone.server), kind),
            Rtype::NS | Rtype::SOA => self.collect(group, Rtype::NULL),
            _ => self.collect(group, kind),
        };
        match kind {
            Rtype::SOA if is_top => {
                lookup.set.records.insert(self.zones.soa(zone, self.registries[0].revision));
            }
            Rtype::NS if is_top && lookup.set.records.is_empty() => {
                lookup.set.records.insert(Ns::new(wire(&zone.server)).into());
            }
            _ if !lookup.exists => return self.lookup_service(zone, name, kind).unwrap_or(lookup),
            _ => {}
        }
        lookup
    }

    /// `_web._tcp.example.test` has the SRV records of `web.example.test`, for clients of RFC 2782.
    fn lookup_service(&self, zone: &'a Zone, name: &Name, kind: Rtype) -> Option<Lookup> {
        let is_protocol = |label: &str| matches!(label, "_tcp" | "_udp");
        let mut labels = name.labels();
        let first = labels.next()?;
        if is_protocol(first) {
            // Resolvers that ask label by label would stop at "no such name".
            return Some(self.collect(&self.group(zone, &name.parent()), Rtype::NULL));
        }
        let service = first.strip_prefix('_').filter(|_| labels.next().is_some_and(is_protocol))?;
        let service = self.group(zone, &name.parent().parent().child(service).ok()?);
        Some(self.collect(&service, if kind == Rtype::SRV { kind } else { Rtype::NULL }))
    }

    fn group(&self, zone: &'a Zone, queried: &Name) -> Group<'a> {
        let named = zone.datacenters.iter().position(|it| queried.is_within(it));
        let plain = named.and_then(|it| queried.moved(&zone.datacenters[it], &zone.name));
        let name = plain.unwrap_or_else(|| queried.clone());
        let is_fixed = zone.has_fixed(queried);
        let position = match named {
            Some(position) => position,
            None if is_fixed => 0,
            None => choose(self.registries, &name),
        };
        // A selection needs all instances. An answer that is cut anyway does not.
        let count = match self.zones.rules.records_max <= self.count_max {
            true => INSTANCES_MAX,
            false => (self.count_max * INSTANCES_PER_RECORD).max(DECIDING_MAX),
        };
        let registry: &'a Registry = &self.registries[position];
        let mut stored = registry.find(&name, named.is_none() && position > 0);
        let mut instances: Vec<_> = stored.by_ref().take(count).collect();
        let has_more = stored.next().is_some();
        drop(stored);
        if instances.is_empty() {
            instances.extend(zone.own.iter().filter(|it| it.name == name));
        }
        // The zone exists as soon as any data centre is known.
        let is_known = registry.revision > 0
            || (is_fixed && named.is_none() && self.registries.iter().any(|it| it.revision > 0));
        let datacenter = named.or((position > 0).then_some(position));
        let exists = is_fixed || !instances.is_empty();
        Group { name, datacenter, instances, has_more, exists, is_known }
    }

    /// The name by which clients reach a server that an instance names. Data centres may use the
    /// same names, so it has that of the instance's, if the server is registered there.
    fn locate(&self, group: &Group, server: Name) -> Name {
        let located = group.datacenter.and_then(|position| {
            let zone = self.zones.around(&server)?;
            self.registries[position].find(&server, false).next()?;
            server.moved(&zone.name, zone.datacenters.get(position)?)
        });
        located.unwrap_or(server)
    }

    /// The instance whose host the name is an alias of. A CNAME excludes all other records, so a
    /// name is one only if it has no others, or if its clients need an address that is not here.
    fn alias<'b>(&self, zone: &Zone, group: &Group<'b>) -> Option<&'b Instance> {
        let name = &group.name;
        let first = &group.instances[..group.instances.len().min(DECIDING_MAX)];
        let is_plain =
            |it: &&Instance| !it.has_mx && (it.address.is_none() || host_name(it).is_some());
        if !first.iter().all(is_plain)
            || name.is_reverse()
            || *name == zone.name
            || name.labels().next()?.starts_with('_')
        {
            return None;
        }
        let is_other = |it: &&Instance| host_name(it).is_some_and(|host| !host.is_within(name));
        let hosts: Vec<_> = first.iter().copied().filter(is_other).collect();
        let chosen = *hosts.get(self.turn.checked_rem(hosts.len())?)?;
        let has_port =
            |it: &&Instance| it.address.as_ref().is_some_and(|it| it.port != 0) && it.has_srv;
        let is_single = first
            .iter()
            .all(|it| host_name(it) == host_name(chosen) && !has_port(it) && it.text.is_empty());
        // A key without a folder is one host, not a service that may get more.
        let needs_address = |it: &&Instance| {
            !has_port(it)
                || it.prefers_alias
                || it.name == *name
                || self.zones.rules.aliases_outside_hosts
        };
        (is_single || hosts.iter().all(|it| self.is_outside(it) && needs_address(it)))
            .then_some(chosen)
    }

    fn is_outside(&self, instance: &Instance) -> bool {
        host_name(instance).is_some_and(|host| self.zones.around(host).is_none())
    }

    /// The instances in the order in which they get a place in the answer.
    fn selection<'b>(&self, group: &'b Group, kind: Rtype) -> Cow<'b, [&'b Instance]> {
        let mut instances = Cow::Borrowed(&group.instances[..]);
        if instances.len() > self.zones.rules.records_max {
            instances.to_mut().rotate_left(self.turn % group.instances.len());
            if [Rtype::SRV, Rtype::MX].contains(&kind) {
                instances.to_mut().sort_by_key(|it| it.priority);
            }
        }
        instances
    }

    /// Gathers the records of a group.
    fn collect(&self, group: &Group, kind: Rtype) -> Lookup {
        let mut records = BTreeSet::new();
        let mut targets = BTreeSet::new();
        let mut ttl = None::<u32>;
        let count_max = self.zones.rules.records_max.min(self.count_max + 1);
        let is_address = [Rtype::A, Rtype::AAAA].contains(&kind) && !group.name.is_reverse();
        let mut budget = INSTANCES_MAX;
        for instance in self.selection(group, kind).iter().filter(|_| kind != Rtype::NULL) {
            let host = host_name(instance).filter(|_| is_address);
            let behind =
                host.map(|host| self.behind(self.locate(group, host.clone()), &mut budget));
            for source in [*instance].into_iter().chain(behind.into_iter().flatten()) {
                let found = record(source, &group.name, kind, |it| self.locate(group, it));
                if let Some((data, target)) = found.filter(|_| records.len() < count_max) {
                    records.insert(data);
                    targets.extend(target);
                    ttl = ttl.into_iter().chain([self.ttl(instance), self.ttl(source)]).min();
                }
            }
            if records.len() == count_max {
                break;
            }
        }
        let is_short = group.has_more && kind != Rtype::NULL && records.len() < count_max;
        let mut addresses = group.instances.iter().filter(|it| it.address.is_some()).peekable();
        Lookup {
            is_cut: records.len() > self.count_max || is_short,
            set: RecordSet { owner: None, ttl: ttl.unwrap_or(self.zones.rules.ttl), records },
            targets,
            alias: None,
            exists: group.exists,
            is_known: group.is_known,
            has_only_outside_hosts: is_address
                && addresses.peek().is_some()
                && addresses.all(|it| self.is_outside(it)),
        }
    }

    /// The instances that a host in the zones stands for, also through other such hosts.
    fn behind(&self, host: Name, budget: &mut usize) -> Vec<&'a Instance> {
        let mut hosts = vec![host];
        let mut instances = Vec::new();
        let mut next = 0;
        while let Some(host) = hosts.get(next).filter(|_| *budget > 0) {
            next += 1;
            let Some(zone) = self.zones.around(host) else { continue };
            let group = self.group(zone, host);
            *budget = budget.saturating_sub(1 + group.instances.len());
            for host in group.instances.iter().filter_map(|it| host_name(it)).take(ALIASES_MAX) {
                let host = self.locate(&group, host.clone());
                if hosts.len() < ALIASES_MAX && !hosts.contains(&host) {
                    hosts.push(host);
                }
            }
            instances.extend(group.instances);
        }
        instances
    }

    /// The addresses of a server that an answer names, if they are few and its own.
    fn addresses(&self, target: &Name) -> Vec<RecordSet> {
        let Some(zone) = self.zones.around(target) else { return Vec::new() };
        let search = Self { count_max: ADDITIONAL_MAX, ..*self };
        let group = search.group(zone, target);
        if group.instances.iter().any(|it| host_name(it).is_some()) {
            return Vec::new();
        }
        let lookups = [Rtype::A, Rtype::AAAA].map(|kind| search.collect(&group, kind));
        let is_whole = |it: &Lookup| !it.is_cut && !it.set.records.is_empty();
        let owned = |it: Lookup| RecordSet { owner: Some(wire(target)), ..it.set };
        lookups.into_iter().filter(is_whole).map(owned).collect()
    }

    fn ttl(&self, instance: &Instance) -> u32 {
        // Resolvers take a TTL with its highest bit set for zero.
        instance.ttl.unwrap_or(self.zones.rules.ttl).min(i32::MAX.unsigned_abs())
    }
}
