//! The zones of a server, and the names in them that no key makes.

use std::net::IpAddr;

use domain::base::{Serial, Ttl};
use domain::rdata::Soa;

use super::records::{Data, wire};
use crate::registry::state::{Address, Host, Instance, Name};

/// The settings that shape answers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// In seconds, for records without their own and for negative answers.
    pub(crate) ttl: u32,
    /// Most records of one name and type.
    pub(crate) records_max: usize,
    /// Whether a service with ports is an alias too, if its hosts are outside the zones.
    pub(crate) aliases_outside_hosts: bool,
}

/// The zones of a server.
#[derive(Debug)]
pub(crate) struct Zones {
    zones: Vec<Zone>,
    pub(super) rules: Rules,
}

#[derive(Debug)]
pub(super) struct Zone {
    pub(super) name: Name,
    /// `ns.dns.ZONE`. Instances below it are the zone's name servers.
    pub(super) server: Name,
    /// This server, which stands for them if there are none.
    pub(super) own: Vec<Instance>,
    /// `NAME.dc.ZONE` for each data centre: the zone as that one alone has it.
    pub(super) datacenters: Vec<Name>,
    hostmaster: Name,
}

impl Zones {
    /// Takes the names of the data centres, and the addresses at which this server is reached.
    pub(crate) fn new(
        names: &[Name],
        datacenters: &[&str],
        addresses: &[IpAddr],
        rules: Rules,
    ) -> Result<Self, String> {
        let zone = |name: &Name| {
            let server = name.child("dns")?.child("ns")?;
            let at = |ip: &IpAddr| Some(Address { host: Host::Ip(*ip), port: 53 });
            let own = addresses.iter().map(|ip| Instance::new(server.clone(), at(ip))).collect();
            let named = datacenters.iter().filter(|_| !name.is_reverse());
            let datacenters =
                named.map(|it| name.child("dc")?.child(it)).collect::<Result<_, _>>()?;
            let hostmaster = name.child("hostmaster")?;
            Ok(Zone { name: name.clone(), server, own, datacenters, hostmaster })
        };
        Ok(Self { zones: names.iter().map(zone).collect::<Result<_, String>>()?, rules })
    }

    /// The zone that has a name.
    pub(super) fn around(&self, name: &Name) -> Option<&Zone> {
        let around = self.zones.iter().filter(|zone| name.is_within(&zone.name));
        around.max_by_key(|zone| zone.name.path().len())
    }

    pub(super) fn soa(&self, zone: &Zone, revision: i64) -> Data {
        // Serial numbers wrap around.
        let serial = Serial(revision as u32);
        let [refresh, retry, expire, ttl] = [7200, 1800, 86400, self.rules.ttl].map(Ttl::from_secs);
        let server = wire(&zone.server);
        let hostmaster = wire(&zone.hostmaster);
        Soa::new(server, hostmaster, serial, refresh, retry, expire, ttl).into()
    }
}

impl Zone {
    /// Whether a name exists even without keys.
    pub(super) fn has_fixed(&self, name: &Name) -> bool {
        self.datacenters.iter().chain([&self.server]).any(|fixed| fixed.is_within(name))
    }
}
