//! The variables `http_proxy`, `https_proxy` and `no_proxy`, each also in upper case.

use std::io;
use std::net::IpAddr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderValue, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use tower::ServiceExt as _;

use super::{Variables, server_of};
use crate::address::{Address, Url};
use crate::transport::bind::BoxedIo;
use crate::transport::{Dialing, SocketSource, innermost};

/// The proxies for both schemes. A wrong value fails only the requests that would use it.
#[derive(Clone, Debug)]
pub(super) struct Proxies {
    pub(super) http: Option<Result<Proxy, String>>,
    https: Option<Result<Proxy, String>>,
    exceptions: String,
}

#[derive(Clone, Debug)]
pub(super) struct Proxy {
    pub(super) url: Url,
    pub(super) authorization: Option<HeaderValue>,
}

impl Proxies {
    pub(super) fn new(variable: Variables<'_>) -> Self {
        let either = |name: &str| variable(&name.to_lowercase()).or_else(|| variable(name));
        let proxy = |name| {
            let wrong = || format!("{name} must be http://[USER:PASSWORD@]HOST:PORT");
            either(name).map(|text| Proxy::parse(&text).ok_or_else(wrong))
        };
        let exceptions = either("NO_PROXY").unwrap_or_default().to_lowercase();
        Self { http: proxy("HTTP_PROXY"), https: proxy("HTTPS_PROXY"), exceptions }
    }

    /// The proxy through which this server is reached, if any.
    pub(super) fn find(&self, server: &Url) -> Result<Option<Proxy>, String> {
        let Address::Port { host, port } = &server.place else { return Ok(None) };
        let is_exception = self.exceptions.split([',', ' ']).any(|it| matches(it, host, *port));
        let proxy = if server.is_secure { &self.https } else { &self.http };
        proxy.clone().filter(|_| !is_exception).transpose()
    }
}

/// An entry of `no_proxy` is `*`, a network, or an address or domain with or without a port.
fn matches(entry: &str, host: &str, port: u16) -> bool {
    if let (Ok(network), Ok(address)) = (entry.parse::<IpNet>(), host.parse::<IpAddr>()) {
        return network.contains(&address);
    }
    let name = entry.strip_suffix(&format!(":{port}")).unwrap_or(entry);
    let name = name.trim_start_matches(['*', '.', '[']).trim_end_matches(']');
    let is_below = host.strip_suffix(name).is_some_and(|rest| rest.ends_with('.'));
    entry == "*" || host == entry || host == name || (is_below && !name.is_empty())
}

impl Proxy {
    fn parse(text: &str) -> Option<Self> {
        let scheme = if text.contains("://") { "" } else { "http://" };
        let parsed = url::Url::parse(&format!("{scheme}{text}")).ok()?;
        let url = server_of(&parsed.origin().ascii_serialization().parse().ok()?)?;
        let user = format!("{}:{}", parsed.username(), parsed.password().unwrap_or_default());
        let user = BASE64_STANDARD.encode(percent_decode_str(&user).collect::<Vec<_>>());
        let mut header = HeaderValue::try_from(format!("Basic {user}")).ok()?;
        header.set_sensitive(true);
        let authorization = (!parsed.username().is_empty()).then_some(header);
        (!url.is_secure).then_some(Self { url, authorization })
    }
}

/// Opens a tunnel with `CONNECT`.
impl SocketSource for Proxy {
    fn dial<'a>(&'a self, place: &'a Address) -> Dialing<'a> {
        let uri = |url: &Url| url.to_string().parse::<Uri>().map_err(io::Error::other);
        Box::pin(async move {
            let mut sockets = HttpConnector::new();
            sockets.set_nodelay(true);
            let mut tunnel = Tunnel::new(uri(&self.url)?, sockets);
            if let Some(header) = &self.authorization {
                tunnel = tunnel.with_auth(header.clone());
            }
            let opened = tunnel.oneshot(uri(&Url { is_secure: true, place: place.clone() })?).await;
            let stream = opened.map_err(|error| io::Error::other(innermost(&error)))?;
            Ok(Box::new(stream.into_inner()) as BoxedIo)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_has_domains_addresses_and_networks() {
        for (host, matching, others) in [
            ("s3.a.test", "* a.test .a.test *.a.test s3.a.test:9000", "3.a.test a.test:80 s3 ."),
            ("10.1.2.3", "10.1.2.3 10.0.0.0/8 10.1.2.3:9000", "10.2.0.0/16 0.1.2.3 ::/0"),
            ("fd00::1", "fd00::1 [fd00::1] [fd00::1]:9000 fd00::/8", "fd00::2 "),
        ] {
            matching.split(' ').for_each(|it| assert!(matches(it, host, 9000), "{it}"));
            others.split(' ').for_each(|it| assert!(!matches(it, host, 9000), "{it}"));
        }
    }
}
