//! The formats in which programs register, and the prefixes at which they do.
//!
//! ```text
//! skydns   /skydns/test/example/web/a   {"host":"192.0.2.7","port":80}      a.web.example.test
//! grpc     PREFIX/web/a                 {"Addr":"192.0.2.7:80"}             a.web
//! go-zero  PREFIX/user.rpc/7587         192.0.2.7:80                        7587.user.rpc
//! kratos   /microservices/web/a         {"endpoints":["grpc://a.test:90"]}  a.grpc.web
//! patroni  /service/db/members/a        {"conn_url":...,"role":"replica"}   a.replica.db
//! ```
//!
//! Fields match in any letter case, as they do for Go's programs. Unknown ones are ignored.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde_json::Value;

use super::name::TOO_LONG;
use super::{Address, Instance, Name};

/// Longest text of a TXT record.
const TEXT_BYTES_MAX: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    SkyDns,
    Grpc,
    GoZero,
    Kratos,
    Patroni,
}

/// Each format's name, and its usual prefix if it has one.
const FORMATS: [(&str, Format, Option<&str>); 5] = [
    ("skydns", Format::SkyDns, Some("/skydns/")),
    ("grpc", Format::Grpc, None),
    ("go-zero", Format::GoZero, None),
    ("kratos", Format::Kratos, Some("/microservices/")),
    ("patroni", Format::Patroni, Some("/service/")),
];

/// A prefix, and the format of the keys below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    format: Format,
    /// It ends in a slash.
    pub(crate) prefix: String,
    /// The name below which its services appear.
    domain: Name,
    pub(super) zones: Vec<Name>,
}

impl FromStr for Source {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, prefix) = text.split_once(':').unwrap_or((text, ""));
        let found = FORMATS.into_iter().find(|(known, ..)| known.eq_ignore_ascii_case(name));
        let (_, format, usual) = found.ok_or_else(|| {
            format!(
                "write FORMAT:PREFIX, with one of {}",
                FORMATS.map(|(name, ..)| name).join(", ")
            )
        })?;
        let prefix = Some(prefix).filter(|it| !it.is_empty()).or(usual);
        let prefix = prefix.ok_or_else(|| format!("name a prefix, as in {name}:services/"))?;
        let prefix = format!("{}/", prefix.strip_suffix('/').unwrap_or(prefix));
        Ok(Self { format, prefix, domain: Name::default(), zones: Vec::new() })
    }
}

impl Source {
    /// Prepares it for these zones. Formats without domains appear in the first. SkyDNS's keys
    /// appear in a zone if the prefix is that of the zone, as `/skydns/test/example/` is.
    pub(crate) fn in_zones(self, zones: &[Name]) -> Self {
        let domain = match self.format {
            Format::SkyDns => {
                let is_prefix = |zone: &&Name| self.prefix.ends_with(&format!("/{}", zone.path()));
                zones.iter().filter(is_prefix).max_by_key(|zone| zone.path().len())
            }
            _ => zones.iter().find(|zone| !zone.is_reverse()),
        };
        Self { domain: domain.cloned().unwrap_or_default(), zones: zones.to_vec(), ..self }
    }

    /// The prefix of each zone's keys, if they are only a part of this source.
    pub(crate) fn zone_prefixes(&self) -> impl Iterator<Item = (&Name, String)> {
        let has_parts = self.format == Format::SkyDns && self.domain == Name::default();
        let is_top = |zone| !self.zones.iter().any(|it| it != zone && Name::is_within(zone, it));
        let zones = self.zones.iter().filter(move |zone| has_parts && is_top(zone));
        zones.map(|zone| (zone, [&self.prefix, zone.path()].concat()))
    }

    /// Whether its programs usually end a registration by revoking the lease.
    pub(super) fn has_revoked_leases(&self) -> bool {
        self.format != Format::SkyDns
    }

    /// The instances of a key. `leader` returns the value of another key, which Patroni's need.
    pub(super) fn parse<'a>(
        &self,
        key: &[u8],
        value: &[u8],
        leader: impl FnOnce(&str) -> Option<&'a [u8]>,
    ) -> Result<Vec<Instance>, String> {
        let key = str::from_utf8(key).map_err(|_| "the key is not UTF-8")?;
        let value = value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value);
        let (folder, id) = key.rsplit_once('/').unwrap_or_default();
        match self.format {
            Format::SkyDns => skydns(self.name(&key[self.prefix.len()..])?, &Fields::parse(value)?),
            Format::Grpc => grpc(self.service(folder)?.child(id)?, &Fields::parse(value)?),
            Format::GoZero => {
                let address = String::from_utf8_lossy(value).parse()?;
                Ok(vec![Instance::new(self.service(folder)?.child(id)?, Some(address))])
            }
            Format::Kratos => kratos(&self.service(folder)?, id, &Fields::parse(value)?),
            Format::Patroni => {
                let Some(scope) = folder.strip_suffix("/members") else { return Ok(Vec::new()) };
                let is_leader = leader(&format!("{scope}/leader")) == Some(id.as_bytes());
                patroni(&self.service(scope)?, id, is_leader, &Fields::parse(value)?)
            }
        }
    }

    /// The prefix of the keys whose meaning depends on this one.
    pub(super) fn dependents(&self, key: &[u8]) -> Option<Vec<u8>> {
        let scope = key.strip_suffix(b"/leader").filter(|_| self.format == Format::Patroni)?;
        Some([scope, b"/members/"].concat())
    }

    /// The name for a path in SkyDNS's format. A path that has the domain does not get it again.
    fn name(&self, path: &str) -> Result<Name, String> {
        let mut parts = path.split('/').filter(|part| !part.is_empty());
        let name = parts.try_fold(Name::default(), |name, part| match part {
            "*" => Err("wildcards are not supported".into()),
            _ => name.child(part),
        })?;
        match name.is_within(&self.domain) {
            true => Ok(name),
            false => name.moved(&Name::default(), &self.domain).ok_or(TOO_LONG.into()),
        }
    }

    /// The service of the keys in a folder: its path below the prefix, or else its last part.
    fn service(&self, folder: &str) -> Result<Name, String> {
        let last = || folder.rsplit('/').next().unwrap_or_default();
        let parts = folder.strip_prefix(&self.prefix).unwrap_or_else(last).split('/');
        let mut labels = parts.flat_map(|part| part.rsplit('.')).filter(|it| !it.is_empty());
        labels.try_fold(self.domain.clone(), |name, label| name.child(label))
    }
}

fn skydns(name: Name, fields: &Fields) -> Result<Vec<Instance>, String> {
    let host = fields.text("host")?;
    let text = fields.text("text")?;
    let mut address: Option<Address> = (!host.is_empty()).then(|| host.parse()).transpose()?;
    if address.is_none() && text.is_empty() {
        return Err("it has neither a host nor a text".into());
    }
    if text.len() > TEXT_BYTES_MAX {
        return Err(format!("its text is longer than {TEXT_BYTES_MAX} bytes"));
    }
    let has_srv = fields.number::<i64>("port")? != Some(-1);
    if let (Some(address), true) = (&mut address, has_srv) {
        match (address.port, fields.number("port")?) {
            (0, Some(port)) => address.port = port,
            (own, Some(port)) if own != port => return Err("it names two ports".into()),
            _ => {}
        }
    }
    let usual = Instance::new(name, address);
    Ok(vec![Instance {
        priority: fields.number("priority")?.unwrap_or(usual.priority),
        weight: fields.number("weight")?.unwrap_or(usual.weight),
        labels: fields.labels("labels"),
        text: text.to_owned(),
        ttl: fields.number("ttl")?,
        target_strip: fields.number("targetstrip")?.unwrap_or(0),
        has_srv,
        has_mx: is_true(fields.get("mail")),
        ..usual
    }])
}

fn grpc(name: Name, fields: &Fields) -> Result<Vec<Instance>, String> {
    // The operation 1 is a deletion.
    if fields.number::<u8>("op")?.is_some() {
        return Ok(Vec::new());
    }
    let address = fields.text("addr")?;
    let address =
        if address.contains("://") { Address::of_url(address)?.1 } else { address.parse()? };
    Ok(vec![with_metadata(Instance::new(name, Some(address)), fields)])
}

fn kratos(service: &Name, id: &str, fields: &Fields) -> Result<Vec<Instance>, String> {
    let urls = fields.get("endpoints").and_then(Value::as_array).filter(|urls| !urls.is_empty());
    let instance = |url: &Value| {
        let (scheme, address) = Address::of_url(url.as_str().unwrap_or_default())?;
        let name = service.child(scheme)?.child(id)?;
        let mut instance = with_metadata(Instance::new(name, Some(address)), fields);
        instance.labels.insert("version".into(), fields.text("version")?.into());
        Ok(instance)
    };
    urls.ok_or("it has no list of endpoints")?.iter().map(instance).collect()
}

fn with_metadata(instance: Instance, fields: &Fields) -> Instance {
    let labels = fields.labels("metadata");
    let weight = labels.get("weight").and_then(|weight| weight.parse().ok());
    Instance { weight: weight.unwrap_or(instance.weight), labels, ..instance }
}

/// A member has a role only while the leader's key agrees with its own.
fn patroni(
    scope: &Name,
    id: &str,
    is_leader: bool,
    fields: &Fields,
) -> Result<Vec<Instance>, String> {
    let (_, mut address) = Address::of_url(fields.text("conn_url")?)?;
    if address.port == 0 {
        address.port = 5432;
    }
    let takes_load = !is_true(fields.get("tags").and_then(|tags| tags.get("noloadbalance")));
    let role = match (fields.text("state")?, fields.text("role")?, is_leader) {
        ("running", "master" | "primary", true) => "primary",
        ("running", "standby_leader", true) => "standby-leader",
        ("running" | "streaming", "replica", false) if takes_load => "replica",
        _ => return Ok(Vec::new()),
    };
    let usual = Instance::new(scope.child(role)?.child(id)?, Some(address));
    let labels = fields.labels("tags");
    Ok(vec![Instance { labels, is_primary: is_leader, prefers_alias: true, ..usual }])
}

fn is_true(value: Option<&Value>) -> bool {
    value.is_some_and(|value| *value == true || *value == "true")
}

/// The fields of a value in JSON.
struct Fields(serde_json::Map<String, Value>);

impl Fields {
    fn parse(value: &[u8]) -> Result<Self, String> {
        match serde_json::from_slice(value) {
            Ok(Value::Object(fields)) => Ok(Self(fields)),
            Ok(_) => Err("it is not a JSON object".into()),
            Err(error) => Err(format!("it is not JSON: {error}")),
        }
    }

    fn get(&self, name: &str) -> Option<&Value> {
        let found = self.0.iter().find(|(field, _)| field.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value).filter(|value| !value.is_null())
    }

    /// A text; empty if the field is missing.
    fn text(&self, name: &str) -> Result<&str, String> {
        self.get(name).map_or(Some(""), Value::as_str).ok_or_else(|| wrong(name, "a text"))
    }

    /// A whole number, also as a text. As in Go's programs, 0 is the same as none.
    fn number<T: TryFrom<i64>>(&self, name: &str) -> Result<Option<T>, String> {
        let text = self.get(name).map(plain).unwrap_or_default();
        let number = match text.trim().trim_end_matches(".0") {
            "" | "0" => return Ok(None),
            digits => digits.parse::<i64>().ok().and_then(|number| number.try_into().ok()),
        };
        number.map(Some).ok_or_else(|| wrong(name, "a whole number in its range"))
    }

    fn labels(&self, name: &str) -> BTreeMap<String, String> {
        let labels = self.get(name).and_then(Value::as_object).into_iter().flatten();
        labels.map(|(name, value)| (name.clone(), plain(value))).collect()
    }
}

/// A text without its quotes; anything else as JSON.
pub(crate) fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn wrong(name: &str, wanted: impl fmt::Display) -> String {
    format!("its {name} is not {wanted}")
}
