//! The records that instances have, and the content of an answer.

use std::collections::BTreeSet;
use std::net::IpAddr;

use domain::base::iana::{OptRcode, Rtype};
use domain::rdata::{A, Aaaa, Mx, Ns, Ptr, Srv, Txt, ZoneRecordData};

use crate::registry::state::{Address, Host, Instance, Name};

pub(super) type WireName = domain::base::Name<Vec<u8>>;
pub(super) type Data = ZoneRecordData<Vec<u8>, WireName>;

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
pub(super) struct LookupResult {
    pub(super) code: OptRcode,
    pub(super) answers: Vec<RecordSet>,
    pub(super) authority: Option<RecordSet>,
    pub(super) additional: Vec<RecordSet>,
    /// Whether there may be more records.
    pub(super) is_cut: bool,
    /// A service that has no address, because its hosts are outside the zones.
    pub(super) without_address: Option<Name>,
}

impl Default for LookupResult {
    fn default() -> Self {
        Self::error(OptRcode::NOERROR)
    }
}

impl LookupResult {
    pub(super) fn error(code: OptRcode) -> Self {
        Self {
            code,
            answers: Vec::new(),
            authority: None,
            additional: Vec::new(),
            is_cut: false,
            without_address: None,
        }
    }

    pub(super) fn refused() -> Self {
        Self::error(OptRcode::REFUSED)
    }
}

/// The record of this type that an instance has for a name, and the server that it names.
/// `locate` turns the name of a server into the one that clients must ask for.
pub(super) fn record(
    instance: &Instance,
    name: &Name,
    kind: Rtype,
    locate: impl Fn(Name) -> Name,
) -> Option<(Data, Option<Name>)> {
    if kind == Rtype::TXT {
        let text = Some(instance.text.as_bytes()).filter(|text| !text.is_empty())?;
        return Some((Txt::build_from_slice(text).ok()?.into(), None));
    }
    let Address { host, port } = instance.address.as_ref()?;
    let with_target = |data: &dyn Fn(WireName) -> Data| {
        let whole = if let Host::Name(host) = host { host } else { &instance.name };
        let target = locate(whole.without_labels(instance.target_strip));
        (data(wire(&target)), Some(target))
    };
    let Instance { priority, weight, .. } = *instance;
    Some(match (kind, host) {
        (Rtype::A, Host::Ip(IpAddr::V4(ip))) => (A::new(*ip).into(), None),
        (Rtype::AAAA, Host::Ip(IpAddr::V6(ip))) => (Aaaa::new(*ip).into(), None),
        (Rtype::PTR, Host::Name(host)) if instance.name == *name => {
            (Ptr::new(wire(&locate(host.clone()))).into(), None)
        }
        (Rtype::SRV, _) if instance.has_srv && !name.is_reverse() => {
            with_target(&|target| Srv::new(priority, weight, *port, target).into())
        }
        (Rtype::MX, _) if instance.has_mx => with_target(&|it| Mx::new(priority, it).into()),
        (Rtype::NS, _) => with_target(&|target| Ns::new(target).into()),
        _ => return None,
    })
}

pub(super) fn wire(name: &Name) -> WireName {
    let mut octets = Vec::with_capacity(name.path().len() + 1);
    for label in name.labels() {
        octets.push(u8::try_from(label.len()).expect("a label is short"));
        octets.extend(label.as_bytes());
    }
    octets.push(0);
    WireName::from_octets(octets).expect("names keep to the limits of DNS")
}
