//! Checks the host name in requests, against DNS rebinding.
//!
//! A page of another site can make its own host name resolve to this server's address. A browser
//! then takes both for the same site, and lets the page read the server's responses. Such requests
//! still name the other site's host, so checking that name prevents the attack.
//!
//! See etcd v3.7.1 `server/embed/serve.go` (accessController), CVE-2018-5702

use std::collections::BTreeSet;
use std::net::IpAddr;

use http::Request;
use http::header::HOST;

/// Host names without ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hosts(BTreeSet<String>);

impl Hosts {
    /// Allows these names.
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        let names = names.into_iter().filter(|name| !name.is_empty());
        Self(names.map(|name| name.to_ascii_lowercase()).collect())
    }

    /// Whether the name is allowed, or cannot belong to another site: IP addresses and `localhost`
    /// cannot.
    pub fn has_or_is_local(&self, host: &str) -> bool {
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let host = host.to_ascii_lowercase();
        bare.parse::<IpAddr>().is_ok() || host == "localhost" || self.0.contains(&host)
    }
}

/// The host in a request, without its port; empty if there is none.
pub(crate) fn host_of<B>(request: &Request<B>) -> &str {
    without_port(authority_of(request))
}

/// The host and port in a request. HTTP/2 has them in the URI, HTTP/1 in a header.
pub(crate) fn authority_of<B>(request: &Request<B>) -> &str {
    let named = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    let authority = request.uri().authority().map(http::uri::Authority::as_str);
    authority.or(named).unwrap_or_default()
}

fn without_port(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ip_addresses_localhost_and_known_names_are_allowed() {
        let hosts = Hosts::new(["Db.Example".to_owned()]);
        let is_let_in = |host: &str| {
            let request = Request::builder().header(HOST, host).body(()).expect("a request");
            hosts.has_or_is_local(host_of(&request))
        };
        for host in ["127.0.0.1:2381", "[::1]:2381", "10.1.2.3", "LOCALHOST:1", "db.example:80"] {
            assert!(is_let_in(host), "{host}");
        }
        for host in ["evil.example:2381", "127.0.0.1.evil.example", "xdb.example", "", ":80"] {
            assert!(!is_let_in(host), "{host}");
        }
    }

    #[test]
    fn the_authority_counts_before_the_header() {
        let request = Request::builder().uri("http://evil.example/").header(HOST, "localhost");
        assert_eq!(host_of(&request.body(()).expect("a request")), "evil.example");
    }
}
