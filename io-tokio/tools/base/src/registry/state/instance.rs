//! An instance of a service, whatever the format of its key.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::{Address, Name};

/// Values of SRV records that name none. The priority is CoreDNS's.
const PRIORITY: u16 = 10;
const WEIGHT: u16 = 100;

/// What one key says about one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Instance {
    /// Its own name, directly below that of its service.
    pub(crate) name: Name,
    /// `None` for a key that only has a text.
    pub(crate) address: Option<Address>,
    pub(crate) priority: u16,
    pub(crate) weight: u16,
    pub(crate) labels: BTreeMap<String, String>,
    /// The text of its TXT record, or nothing.
    pub(crate) text: String,
    /// The TTL of its records in seconds, if it has its own.
    pub(crate) ttl: Option<u32>,
    /// Labels that are cut from the front of its name in SRV and MX records.
    pub(crate) target_strip: u8,
    pub(crate) has_srv: bool,
    pub(crate) has_mx: bool,
    /// Whether it must not be in answers for a moment longer than its key exists.
    pub(crate) is_primary: bool,
    /// Whether its clients ask for addresses only, although it has a port.
    pub(crate) prefers_alias: bool,
}

impl Instance {
    pub(crate) fn new(name: Name, address: Option<Address>) -> Self {
        Self {
            name,
            address,
            priority: PRIORITY,
            weight: WEIGHT,
            labels: BTreeMap::new(),
            text: String::new(),
            ttl: None,
            target_strip: 0,
            has_srv: true,
            has_mx: false,
            is_primary: false,
            prefers_alias: false,
        }
    }

    pub(crate) fn id(&self) -> &str {
        self.name.labels().next().unwrap_or_default()
    }
}

/// An instance with an address, as lists and templates show it.
#[derive(Clone, Debug)]
pub(crate) struct ListedInstance {
    pub(crate) instance: Arc<Instance>,
    pub(crate) address: Address,
    /// Whether its key is gone, and self-preservation keeps it.
    pub(crate) is_preserved: bool,
    /// Whether DNS answers it for its service. Only a list that also has others says so.
    pub(crate) is_served: Option<bool>,
    /// The reason, if it is in maintenance.
    pub(crate) maintenance: Option<String>,
    pub(crate) datacenter: Option<Arc<str>>,
}

impl ListedInstance {
    pub(crate) fn service(&self) -> String {
        self.instance.name.parent().to_string()
    }

    pub(crate) fn json(&self) -> Value {
        let mut fields = json!({
            "service": self.service(),
            "id": self.instance.id(),
            "address": self.address.to_string(),
            "host": self.address.host.to_string(),
            "port": self.address.port,
            "priority": self.instance.priority,
            "weight": self.instance.weight,
            "labels": self.instance.labels,
            "preserved": self.is_preserved,
        });
        self.is_served.inspect(|it| fields["served"] = (*it).into());
        self.maintenance.as_deref().inspect(|it| fields["maintenance"] = (*it).into());
        self.datacenter.as_deref().inspect(|it| fields["datacenter"] = (*it).into());
        fields
    }
}

impl serde::Serialize for ListedInstance {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json().serialize(serializer)
    }
}

/// Groups instances by the names of their services.
pub(crate) fn by_service(instances: Vec<ListedInstance>) -> BTreeMap<String, Vec<ListedInstance>> {
    let mut services = BTreeMap::<_, Vec<_>>::new();
    for instance in instances {
        services.entry(instance.service()).or_default().push(instance);
    }
    services
}
