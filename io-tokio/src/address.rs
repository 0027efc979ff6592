//! The URLs that members listen on and advertise.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use crate::secrets::hide_in_url;

/// `http://host:port` or `unix://path`; `https` and `unixs` with TLS.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Url {
    /// Whether connections use TLS.
    pub is_secure: bool,
    /// The address.
    pub place: Address,
}

/// An address to listen on or connect to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// A host and a TCP port.
    Port {
        /// A host name, or an IP address without brackets.
        host: String,
        /// The port; 0 lets the system choose one to listen on.
        port: u16,
    },
    /// A Unix socket; a relative path counts from the working directory.
    File(String),
}

/// Why a text is not a valid URL, in one sentence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UrlError(pub String);

impl Url {
    /// An `http` URL.
    pub fn http(host: impl Into<String>, port: u16) -> Self {
        Self { is_secure: false, place: Address::Port { host: host.into(), port } }
    }

    /// Parses one URL.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let (is_secure, is_file) = match scheme.to_ascii_lowercase().as_str() {
            "http" => (false, false),
            "https" => (true, false),
            "unix" => (false, true),
            "unixs" => (true, true),
            _ => return Err(wrong(text, "URL scheme must be http, https, unix or unixs")),
        };
        let place = match is_file {
            true if rest.is_empty() => return Err(wrong(text, "URL has no socket path")),
            true => Address::File(rest.to_owned()),
            false => parse_port(text, rest)?,
        };
        Ok(Self { is_secure, place })
    }

    /// Whether a socket can be bound to it without a DNS lookup.
    pub fn is_bindable(&self) -> bool {
        match &self.place {
            Address::Port { host, .. } => {
                host.is_empty() || host == "localhost" || host.parse::<IpAddr>().is_ok()
            }
            Address::File(_) => true,
        }
    }

    /// The host that requests to it name.
    pub fn authority(&self) -> String {
        match &self.place {
            Address::Port { .. } => self.place.to_string(),
            Address::File(_) => "localhost".to_owned(),
        }
    }
}

fn wrong(text: &str, why: &str) -> UrlError {
    let text = hide_in_url(text);
    UrlError(format!("{why} ({text}); write http://host:port, https://host:port or unix://path"))
}

fn parse_port(text: &str, rest: &str) -> Result<Address, UrlError> {
    let wrong = |why| Err(wrong(text, why));
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    if !path.is_empty() {
        return wrong("URL must not contain a path");
    }
    let Some((host, port)) = authority.rsplit_once(':') else {
        return wrong("URL has no port");
    };
    let Some(port) = port.parse().ok().filter(|_| !port.starts_with('+')) else {
        return wrong("URL port must be a number from 0 to 65535");
    };
    if host.contains(|c: char| c.is_whitespace() || "@?#%".contains(c)) {
        return wrong("URL must have only a host and a port");
    }
    let host = match host.strip_prefix('[').map(|inner| inner.strip_suffix(']')) {
        Some(Some(inner)) => inner,
        Some(None) => return wrong("URL address lacks a closing bracket"),
        None if host.contains(':') => {
            return wrong("URL needs brackets around its IPv6 address");
        }
        None => host,
    };
    Ok(Address::Port { host: host.to_owned(), port })
}

impl Address {
    /// Whether it can be reached from this machine only.
    pub fn is_local(&self) -> bool {
        match self {
            Self::Port { host, .. } => {
                host == "localhost"
                    || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
            }
            Self::File(_) => true,
        }
    }
}

impl fmt::Display for Address {
    /// Writes `host:port`, as the resolver takes it, or the socket's path.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Port { host, port } => match host.parse::<IpAddr>() {
                Ok(IpAddr::V6(address)) => write!(f, "[{address}]:{port}"),
                _ => write!(f, "{host}:{port}"),
            },
            Self::File(path) => f.write_str(path),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match (&self.place, self.is_secure) {
            (Address::Port { .. }, false) => "http",
            (Address::Port { .. }, true) => "https",
            (Address::File(_), false) => "unix",
            (Address::File(_), true) => "unixs",
        };
        write!(f, "{scheme}://{}", self.place)
    }
}

/// Parses one or more URLs, separated by commas. Sorts them as etcd does, and drops repeated ones.
pub fn parse_urls(text: &str) -> Result<Vec<Url>, UrlError> {
    let mut urls = text.split(',').map(Url::parse).collect::<Result<Vec<_>, _>>()?;
    urls.sort_by_key(Url::to_string);
    urls.dedup();
    Ok(urls)
}

/// Parses one or more members, as `name=URL` separated by commas, and sorts them by name. A member
/// may have several URLs.
pub fn parse_members(text: &str) -> Result<Vec<(String, Vec<Url>)>, UrlError> {
    let mut members = BTreeMap::<String, Vec<Url>>::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, url) = part
            .split_once('=')
            .filter(|(name, url)| !name.is_empty() && !url.is_empty())
            .ok_or_else(|| UrlError(format!("{:?} is not name=URL", hide_in_url(part))))?;
        members.entry(name.to_owned()).or_default().push(Url::parse(url)?);
    }
    if members.is_empty() {
        return Err(UrlError("no member is given".to_owned()));
    }
    for urls in members.values_mut() {
        urls.sort_by_key(Url::to_string);
    }
    Ok(members.into_iter().collect())
}
