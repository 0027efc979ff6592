//! Domain names and hosts, in one spelling.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

/// Limits of DNS, in characters.
const LABEL_MAX: usize = 63;
const NAME_MAX: usize = 254;

pub(super) const TOO_LONG: &str = "the name is too long for DNS";

/// A domain name. It is kept as a path in lower case, so that the names below it follow it in
/// order: `web.example.test` is `test/example/web/`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name(String);

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}

impl Name {
    /// The name that a query asks for; the top label comes first. Bytes that no name here has
    /// become `?`.
    pub(crate) fn of_labels<'a>(labels: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut path = String::with_capacity(64);
        for label in labels.filter(|label| !label.is_empty()) {
            let plain = |byte: &u8| if is_plain(*byte) { byte.to_ascii_lowercase() } else { b'?' };
            path.extend(label.iter().map(plain).map(char::from));
            path.push('/');
        }
        Self(path)
    }

    /// The name below this one for a part of a key. Characters that DNS lacks become dashes, and a
    /// part that is too long ends in its checksum.
    pub(crate) fn child(&self, part: &str) -> Result<Self, String> {
        let plain = |byte| if is_plain(byte) { char::from(byte).to_ascii_lowercase() } else { '-' };
        // Resolvers refuse a host whose name begins with a dash.
        let mut label: String = part.trim_start_matches(['[', ':']).bytes().map(plain).collect();
        if label.len() > LABEL_MAX {
            label = format!("{}-{:08x}", &label[..LABEL_MAX - 9], crc32c::crc32c(part.as_bytes()));
        }
        if label.is_empty() {
            return Err("a part of the name is empty".into());
        }
        if self.0.len() + label.len() >= NAME_MAX {
            return Err(TOO_LONG.into());
        }
        Ok(Self(format!("{}{label}/", self.0)))
    }

    /// A bound that follows this name, and precedes all below it.
    pub(crate) fn first_child(&self) -> Self {
        Self([&self.0, "-"].concat())
    }

    /// The name for reverse lookups of an address.
    pub(crate) fn reverse(address: IpAddr) -> Self {
        Self(match address {
            IpAddr::V4(address) => format!("arpa/in-addr/{address}/").replace('.', "/"),
            IpAddr::V6(address) => {
                let digits = address.octets().map(|it| format!("{:x}/{:x}/", it >> 4, it & 15));
                format!("arpa/ip6/{}", digits.concat())
            }
        })
    }

    pub(crate) fn is_reverse(&self) -> bool {
        self.0.starts_with("arpa/in-addr/") || self.0.starts_with("arpa/ip6/")
    }

    /// Whether this is the other name, or lies below it.
    pub(crate) fn is_within(&self, other: &Self) -> bool {
        self.0.starts_with(&other.0)
    }

    /// Its labels, in the order in which people write them.
    pub(crate) fn labels(&self) -> impl Iterator<Item = &str> {
        self.0.rsplit_terminator('/')
    }

    /// The name without its first label. The root is its own parent.
    pub(crate) fn parent(&self) -> Self {
        let first = self.labels().next().map_or(0, |label| label.len() + 1);
        Self(self.0[..self.0.len() - first].to_owned())
    }

    /// The name without so many labels at its front; the whole name if it has no more.
    pub(crate) fn without_labels(&self, count: u8) -> Self {
        let count = if usize::from(count) < self.labels().count() { count } else { 0 };
        (0..count).fold(self.clone(), |name, _| name.parent())
    }

    /// The name without `DATACENTER.dc`, if it has these labels.
    pub(crate) fn without_datacenter(&self, datacenter: &str) -> Option<Self> {
        let (zone, rest) = self.0.split_once(&format!("/dc/{datacenter}/"))?;
        Some(Self(format!("{zone}/{rest}")))
    }

    /// The name that is below `to` as this one is below `from`, unless it would be too long.
    pub(crate) fn moved(&self, from: &Self, to: &Self) -> Option<Self> {
        let path = [&to.0, self.0.strip_prefix(&from.0)?].concat();
        (path.len() <= NAME_MAX).then_some(Self(path))
    }

    /// Its labels from the top, each followed by a slash.
    pub(crate) fn path(&self) -> &str {
        &self.0
    }
}

impl FromStr for Name {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut labels = text.strip_suffix('.').unwrap_or(text).rsplit('.');
        labels.try_fold(Self::default(), |name, label| {
            match label.len() <= LABEL_MAX && label.bytes().all(is_plain) {
                true => name.child(label),
                false => Err("a name has up to 63 letters, digits, - or _ between dots".into()),
            }
        })
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.labels().collect::<Vec<_>>().join("."))
    }
}

/// Where an instance runs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    Ip(IpAddr),
    Name(Name),
}

impl Host {
    fn parse(text: &str) -> Result<Self, String> {
        if let Ok(address) = text.strip_suffix('.').unwrap_or(text).parse::<IpAddr>() {
            return Ok(Self::Ip(address.to_canonical()));
        }
        let name: Name = text.parse()?;
        match name.path().split('/').next().is_some_and(|top| top.parse::<u64>().is_ok()) {
            true => Err("it is no IP address".into()),
            false => Ok(Self::Name(name)),
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => address.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

/// A host and a port, which is 0 if there is none.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    pub(crate) host: Host,
    pub(crate) port: u16,
}

impl Address {
    /// The scheme and address of a URL.
    pub(crate) fn of_url(url: &str) -> Result<(&str, Self), String> {
        let (scheme, rest) = url.trim().split_once("://").ok_or("a URL has no scheme")?;
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        // A password must not reach the log.
        Ok((scheme, authority.rsplit('@').next().unwrap_or_default().parse()?))
    }
}

impl FromStr for Address {
    type Err = String;

    /// Takes `host` or `host:port`. An IPv6 address needs brackets only before a port.
    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let wrong = |why: String| format!("{:?} is no address: {why}", shortened(text));
        let has_port = text.parse::<Ipv6Addr>().is_err() && !text.ends_with(']');
        let (host, port) = text.rsplit_once(':').filter(|_| has_port).unwrap_or((text, "0"));
        let port = port.parse().map_err(|_| wrong("a port is a number up to 65535".into()))?;
        let host = host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(host);
        Ok(Self { host: Host::parse(host).map_err(wrong)?, port })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.host, self.port) {
            (host, 0) => host.fmt(f),
            (host @ Host::Ip(IpAddr::V6(_)), port) => write!(f, "[{host}]:{port}"),
            (host, port) => write!(f, "{host}:{port}"),
        }
    }
}

/// The beginning of a user's text, for a message.
pub(crate) fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(NAME_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_one_spelling() {
        for (text, spelled) in [
            (" 192.0.2.7:8080\n", "192.0.2.7:8080"),
            ("192.0.2.7.", "192.0.2.7"),
            ("2001:DB8::7", "2001:db8::7"),
            ("[2001:db8:0::7]", "2001:db8::7"),
            ("[2001:db8::7]:80", "[2001:db8::7]:80"),
            ("2001:db8::7:50051", "[2001:db8::7]:50051"),
            ("::ffff:192.0.2.7", "192.0.2.7"),
            ("Web.Example.TEST.:80", "web.example.test:80"),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), spelled);
        }
        let long = "a.".repeat(128);
        for text in ["", ":80", "a:x", "a:65536", "192.0.2.256", "010.0.0.1", "a..b", "a;b", &long]
        {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
    }

    #[test]
    fn any_part_of_a_key_becomes_one_label() {
        let web: Name = "web.test".parse().unwrap();
        assert_eq!(web.child("10.0.0.1:80").unwrap().to_string(), "10-0-0-1-80.web.test");
        let [a, b] = ["a", "b"].map(|end| web.child(&("x".repeat(70) + end)).unwrap());
        assert!(a != b && a.labels().next().unwrap().len() == LABEL_MAX && a.parent() == web);
        assert!(a.is_within(&web) && !"web2.test".parse::<Name>().unwrap().is_within(&web));
    }
}
