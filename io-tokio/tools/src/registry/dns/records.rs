//! The records that instances have. Names mean what they mean to CoreDNS's etcd plugin.

use std::collections::BTreeSet;
use std::net::IpAddr;

use domain::base::iana::{OptRcode, Rtype};
use domain::base::{Serial, Ttl};
use domain::rdata::{A, Aaaa, Cname, Mx, Ns, Ptr, Soa, Srv, Txt, ZoneRecordData};

use crate::registry::state::{Address, Host, Instance, Name, Registry};

/// Size of the smallest record.
const RECORD_BYTES_MIN: usize = 16;
/// Instances that are looked at, for each record that would fit. Several may share an address.
const INSTANCES_PER_RECORD: usize = 4;
/// Longest chain of aliases that is followed.
const ALIASES_MAX: usize = 8;
/// Most addresses that come along with the name of a server.
const ADDITIONAL_MAX: usize = 4;

type WireName = domain::base::Name<Vec<u8>>;
type Data = ZoneRecordData<Vec<u8>, WireName>;

/// Records of one name and type.
#[derive(Debug)]
pub(super) struct RecordSet {
    /// `None` for the name in the question, whose letter case clients want back.
    pub(super) owner: Option<WireName>,
    pub(super) ttl: u32,
    pub(super) records: BTreeSet<Data>,
}

/// The content of an answer.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) code: OptRcode,
    pub(super) answers: Vec<RecordSet>,
    pub(super) authority: Option<RecordSet>,
    pub(super) additional: Vec<RecordSet>,
    /// Whether there may be more records.
    pub(super) is_cut: bool,
}

impl Default for Found {
    fn default() -> Self {
        Self::error(OptRcode::NOERROR)
    }
}

impl Found {
    pub(super) fn error(code: OptRcode) -> Self {
        Self { code, answers: Vec::new(), authority: None, additional: Vec::new(), is_cut: false }
    }

    pub(super) fn refused() -> Self {
        Self::error(OptRcode::REFUSED)
    }
}

/// The zones of a server.
#[derive(Debug)]
pub(crate) struct Zones {
    zones: Vec<Zone>,
    /// In seconds, for records without their own and for negative answers.
    ttl: u32,
}

#[derive(Debug)]
struct Zone {
    name: Name,
    /// `ns.dns.ZONE`. Instances below it are the zone's name servers.
    server: Name,
    /// This server, which stands for them if there are none.
    own: Vec<Instance>,
    hostmaster: Name,
}

/// The records of one name and type, with the names that they point to.
struct Lookup {
    set: RecordSet,
    targets: BTreeSet<Name>,
    /// The host to follow, if the name has only hosts with names.
    alias: Option<Name>,
    exists: bool,
    is_cut: bool,
}

impl Zones {
    /// Takes the addresses at which this server is reached.
    pub(crate) fn new(names: &[Name], ttl: u32, addresses: &[IpAddr]) -> Result<Self, String> {
        let zone = |name: &Name| {
            let server = name.child("dns")?.child("ns")?;
            let at = |ip: &IpAddr| Some(Address { host: Host::Ip(*ip), port: 53 });
            let own = addresses.iter().map(|ip| Instance::new(server.clone(), at(ip))).collect();
            Ok(Zone { name: name.clone(), hostmaster: name.child("hostmaster")?, server, own })
        };
        Ok(Self { zones: names.iter().map(zone).collect::<Result<_, String>>()?, ttl })
    }

    fn zone(&self, name: &Name) -> Option<&Zone> {
        let around = self.zones.iter().filter(|zone| name.is_within(&zone.name));
        around.max_by_key(|zone| zone.name.path().len())
    }

    /// Answers a question. `turn` chooses among several aliases.
    pub(super) fn find(
        &self,
        registry: &Registry,
        asked: &Name,
        kind: Rtype,
        bytes_max: usize,
        turn: u16,
    ) -> Found {
        let Some(mut zone) = self.zone(asked) else { return Found::refused() };
        if registry.revision == 0 {
            // "No such name" would be believed, and kept in caches.
            return Found::error(OptRcode::SERVFAIL);
        }
        let search =
            Search { zones: self, registry, count_max: bytes_max / RECORD_BYTES_MIN, turn };
        let (mut found, mut aliases) = (Found::default(), Vec::new());
        loop {
            let name = aliases.last().unwrap_or(asked);
            let mut lookup = search.lookup_any(zone, name, kind);
            lookup.set.owner = aliases.last().map(wire);
            found.is_cut = lookup.is_cut;
            if lookup.set.records.is_empty() {
                found.code = if lookup.exists { OptRcode::NOERROR } else { OptRcode::NXDOMAIN };
                let records = [search.soa(zone)].into();
                found.authority =
                    Some(RecordSet { owner: Some(wire(&zone.name)), records, ..lookup.set });
                return found;
            }
            found.answers.push(lookup.set);
            found.additional = lookup.targets.iter().flat_map(|it| search.addresses(it)).collect();
            let is_new = |it: &Name| it != asked && !aliases.contains(it);
            let next = lookup.alias.filter(|it| is_new(it) && aliases.len() < ALIASES_MAX);
            let Some((within, next)) = next.and_then(|it| Some((self.zone(&it)?, it))) else {
                return found;
            };
            zone = within;
            aliases.push(next);
        }
    }
}

/// The work on one question.
#[derive(Clone, Copy)]
struct Search<'a> {
    zones: &'a Zones,
    registry: &'a Registry,
    /// Most records that can fit.
    count_max: usize,
    turn: u16,
}

impl Search<'_> {
    /// Like `lookup`. For ANY it takes the first type that has records, as RFC 8482 allows.
    fn lookup_any(&self, zone: &Zone, name: &Name, kind: Rtype) -> Lookup {
        let kinds = [Rtype::SOA, Rtype::A, Rtype::AAAA, Rtype::PTR, Rtype::SRV];
        let kinds = kinds.into_iter().filter(|_| kind == Rtype::ANY);
        let found =
            kinds.map(|it| self.lookup(zone, name, it)).find(|it| !it.set.records.is_empty());
        found.unwrap_or_else(|| {
            self.lookup(zone, name, if kind == Rtype::ANY { Rtype::TXT } else { kind })
        })
    }

    fn lookup(&self, zone: &Zone, name: &Name, kind: Rtype) -> Lookup {
        let is_top = *name == zone.name;
        let mut lookup = match kind {
            Rtype::NS if is_top => self.collect(zone, &zone.server, kind),
            Rtype::NS => self.collect(zone, name, Rtype::NULL),
            _ => self.collect(zone, name, kind),
        };
        match kind {
            Rtype::SOA if is_top => {
                (lookup.set.records, lookup.is_cut) = ([self.soa(zone)].into(), false);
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
    fn lookup_service(&self, zone: &Zone, name: &Name, kind: Rtype) -> Option<Lookup> {
        let is_protocol = |label: &str| matches!(label, "_tcp" | "_udp");
        let mut labels = name.labels();
        let first = labels.next()?;
        if is_protocol(first) {
            // Resolvers that ask label by label would stop at "no such name".
            return Some(self.collect(zone, &name.parent(), Rtype::NULL));
        }
        let service = first.strip_prefix('_').filter(|_| labels.next().is_some_and(is_protocol))?;
        let service = name.parent().parent().child(service).ok()?;
        Some(self.collect(zone, &service, if kind == Rtype::SRV { kind } else { Rtype::NULL }))
    }

    /// Gathers the records of the instances that a name stands for.
    fn collect(&self, zone: &Zone, name: &Name, kind: Rtype) -> Lookup {
        let mut stored = self.registry.catalog.find(name).map(|(_, it)| &**it).peekable();
        let is_stored = stored.peek().is_some();
        let own = zone.own.iter().filter(|it| !is_stored && it.name == *name);
        let mut instances = stored.chain(own);
        let (mut records, mut targets, mut ttl) = (BTreeSet::new(), BTreeSet::new(), None::<u32>);
        let (mut hosts, mut has_address) = (Vec::new(), false);
        let mut has_room = true;
        let may_have = kind != Rtype::NULL;
        for instance in instances.by_ref().take(self.count_max * INSTANCES_PER_RECORD) {
            match instance.address.as_ref().map(|it| &it.host) {
                Some(Host::Name(host)) if !host.is_within(name) => hosts.push((host, instance)),
                Some(Host::Ip(_)) => has_address = true,
                _ => {}
            }
            if let Some((data, target)) = record(instance, name, kind) {
                records.insert(data);
                targets.extend(target);
                ttl = ttl.into_iter().chain([self.ttl(instance)]).min();
            }
            has_room = records.len() <= self.count_max;
            if !has_room || !may_have {
                break;
            }
        }
        let mut alias = None;
        let may_be_alias = [Rtype::A, Rtype::AAAA, Rtype::CNAME, Rtype::TXT].contains(&kind)
            && records.is_empty()
            && !(has_address || hosts.is_empty() || name.is_reverse() || *name == zone.name);
        if may_be_alias {
            let (host, instance) = hosts[usize::from(self.turn) % hosts.len()];
            records.insert(Cname::new(wire(host)).into());
            ttl = Some(self.ttl(instance));
            alias = Some(host.clone()).filter(|_| kind != Rtype::CNAME);
        }
        Lookup {
            set: RecordSet { owner: None, ttl: ttl.unwrap_or(self.zones.ttl), records },
            targets,
            alias,
            exists: is_stored || zone.server.is_within(name),
            is_cut: may_have && (!has_room || instances.next().is_some()),
        }
    }

    /// The addresses of a server that an answer names, if they are few.
    fn addresses(&self, target: &Name) -> Vec<RecordSet> {
        let Some(zone) = self.zones.zone(target) else { return Vec::new() };
        let search = Self { count_max: ADDITIONAL_MAX, ..*self };
        let lookups = [Rtype::A, Rtype::AAAA].map(|kind| search.collect(zone, target, kind));
        let is_whole = |it: &Lookup| !it.is_cut && it.alias.is_none() && !it.set.records.is_empty();
        let owned = |it: Lookup| RecordSet { owner: Some(wire(target)), ..it.set };
        lookups.into_iter().filter(is_whole).map(owned).collect()
    }

    fn ttl(&self, instance: &Instance) -> u32 {
        // Resolvers take a TTL with its highest bit set for zero.
        instance.ttl.unwrap_or(self.zones.ttl).min(i32::MAX.unsigned_abs())
    }

    fn soa(&self, zone: &Zone) -> Data {
        // Serial numbers wrap around.
        let serial = Serial(self.registry.revision as u32);
        let [refresh, retry, expire, ttl] = [7200, 1800, 86400, self.zones.ttl].map(Ttl::from_secs);
        let (server, hostmaster) = (wire(&zone.server), wire(&zone.hostmaster));
        Soa::new(server, hostmaster, serial, refresh, retry, expire, ttl).into()
    }
}

/// The record of this type that an instance has for a name, and the server that it names.
fn record(instance: &Instance, name: &Name, kind: Rtype) -> Option<(Data, Option<Name>)> {
    if kind == Rtype::TXT {
        let text = Some(instance.text.as_bytes()).filter(|text| !text.is_empty())?;
        return Some((Txt::build_from_slice(text).ok()?.into(), None));
    }
    let Address { host, port } = instance.address.as_ref()?;
    let with_target = |data: &dyn Fn(WireName) -> Data| {
        let whole = if let Host::Name(host) = host { host } else { &instance.name };
        let strip = usize::from(instance.target_strip);
        let strip = if strip < whole.labels().count() { strip } else { 0 };
        let target = (0..strip).fold(whole.clone(), |name, _| name.parent());
        (data(wire(&target)), Some(target))
    };
    let Instance { priority, weight, .. } = *instance;
    Some(match (kind, host) {
        (Rtype::A, Host::Ip(IpAddr::V4(ip))) => (A::new(*ip).into(), None),
        (Rtype::AAAA, Host::Ip(IpAddr::V6(ip))) => (Aaaa::new(*ip).into(), None),
        (Rtype::PTR, Host::Name(host)) if instance.name == *name => {
            (Ptr::new(wire(host)).into(), None)
        }
        (Rtype::SRV, _) if instance.has_srv && !name.is_reverse() => {
            with_target(&|target| Srv::new(priority, weight, *port, target).into())
        }
        (Rtype::MX, _) if instance.has_mx => with_target(&|it| Mx::new(priority, it).into()),
        (Rtype::NS, _) => with_target(&|target| Ns::new(target).into()),
        _ => return None,
    })
}

fn wire(name: &Name) -> WireName {
    let mut octets = Vec::with_capacity(name.path().len() + 1);
    for label in name.labels() {
        octets.push(u8::try_from(label.len()).expect("a label is short"));
        octets.extend(label.as_bytes());
    }
    octets.push(0);
    WireName::from_octets(octets).expect("names keep to the limits of DNS")
}
