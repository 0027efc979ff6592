//! DNS SRV records of servers.
//!
//! ```text
//!   _etcd-server-ssl._tcp.example.org   0 0 2380 a.example.org     peer URL, with TLS
//!   _etcd-server._tcp.example.org       0 0 2380 a.example.org     peer URL, without TLS
//!   _etcd-client-ssl._tcp.example.org   0 0 2379 a.example.org     client URL, with TLS
//! ```
//!
//! The name servers come from `/etc/resolv.conf`, or from the variable [`SERVER`] as
//! `address:port`, because service registries often run their own. Domains may be short: the search
//! list and `ndots` of `/etc/resolv.conf` apply as in Go's resolver.
//!
//! Deliberately absent: addresses. The system resolves host names when it connects.
//!
//! See etcd v3.7.1 `client/pkg/srv/srv.go`

use std::cmp::Reverse;
use std::io;
use std::net::SocketAddr;
use std::str::FromStr as _;

use domain::base::Name;
use domain::base::iana::{Rcode, Rtype};
use domain::rdata::Srv;
use domain::resolv::StubResolver;
use domain::resolv::stub::Answer;
use domain::resolv::stub::conf::{ResolvConf, ServerConf, Transport};
use futures_util::future::BoxFuture;
use rand::seq::SliceRandom as _;

use crate::address::{Address, Url};
use crate::resolver::full_names;

/// The environment variable that replaces the system's name servers.
pub const SERVER: &str = "QUORATE_NAME_SERVER";

/// A server from an SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Its URL.
    pub url: Url,
    /// Clients use the servers with the lowest number first.
    pub priority: u16,
    /// Its share of the requests among servers of the same priority.
    pub weight: u16,
}

impl Target {
    /// Makes a target without priority and weight.
    pub fn alone(url: Url) -> Self {
        Self { url, priority: 0, weight: 0 }
    }
}

/// Looks up the servers of a service, in order of priority and weight.
///
/// # Errors
/// The lookup failed, or there are no records.
pub async fn look_up(service: &str, is_secure: bool, domain: &str) -> Result<Vec<Target>, String> {
    let name = format!("_{service}._tcp.{domain}");
    let describe = |why| format!("lookup {name}: {why}");
    let resolver = resolver().map_err(|error| describe(error.to_string()))?;
    let mut last = "no such host".to_owned();
    for full_name in full_names(&name, resolver.options()) {
        match ask(&resolver, &full_name, is_secure).await {
            Ok(found) => return Ok(found),
            Err(why) => last = why,
        }
    }
    Err(describe(last))
}

/// Boxed, so that the tools do not compile the resolver again.
fn query(resolver: &StubResolver, name: Name<Vec<u8>>) -> BoxFuture<'_, std::io::Result<Answer>> {
    Box::pin(resolver.query((name, Rtype::SRV)))
}

async fn ask(resolver: &StubResolver, name: &str, is_secure: bool) -> Result<Vec<Target>, String> {
    let describe = |why: &dyn std::fmt::Display| why.to_string();
    let name = Name::<Vec<u8>>::from_str(name).map_err(|error| describe(&error))?;
    let answer = query(resolver, name).await.map_err(|error| describe(&error))?;
    match answer.header().rcode() {
        Rcode::NOERROR | Rcode::NXDOMAIN => {}
        other => return Err(format!("the name server answered {other}")),
    }
    let section = answer.answer().map_err(|error| describe(&error))?;
    let mut found = Vec::new();
    for record in section.limit_to_in::<Srv<_>>() {
        let record = record.map_err(|error| describe(&error))?;
        let data = record.data();
        // A target of "." says that the service does not exist.
        let host = data.target().to_string();
        if host != "." {
            let url = Url { is_secure, place: Address::Port { host, port: data.port() } };
            found.push(Target { url, priority: data.priority(), weight: data.weight() });
        }
    }
    if found.is_empty() {
        return Err("no such host".to_owned());
    }
    // Shuffling spreads the load over equal targets: the sort is stable.
    found.shuffle(&mut rand::rng());
    found.sort_by_key(|target| (target.priority, Reverse(target.weight)));
    Ok(found)
}

/// Returns the service name to look up. `name` tells the clusters of one domain apart.
pub fn service(service: &str, is_secure: bool, name: &str) -> String {
    let ssl = if is_secure { "-ssl" } else { "" };
    let dash = if name.is_empty() { "" } else { "-" };
    format!("{service}{ssl}{dash}{name}")
}

/// Looks up the client URLs of a domain's cluster, those with TLS first.
///
/// # Errors
/// Neither kind has records.
pub async fn clients(domain: &str, name: &str) -> Result<Vec<Target>, String> {
    let of = async |is_secure| {
        look_up(&service("etcd-client", is_secure, name), is_secure, domain).await
    };
    match (of(true).await, of(false).await) {
        (Err(secure), Err(plain)) => Err(format!("dns lookup errors: {secure} and {plain}")),
        (secure, plain) => Ok([secure.unwrap_or_default(), plain.unwrap_or_default()].concat()),
    }
}

fn resolver() -> io::Result<StubResolver> {
    let Some(named) = std::env::var_os(SERVER).filter(|named| !named.is_empty()) else {
        return Ok(StubResolver::new());
    };
    let address = named.to_str().and_then(|named| named.parse::<SocketAddr>().ok());
    let wrong = || io::Error::other(format!("{SERVER} must be address:port"));
    let servers = vec![ServerConf::new(address.ok_or_else(wrong)?, Transport::UdpTcp)];
    let mut conf = ResolvConf { servers, ..ResolvConf::default() };
    conf.finalize();
    Ok(StubResolver::from_conf(conf))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_have_names() {
        assert_eq!(service("etcd-client", true, ""), "etcd-client-ssl");
        assert_eq!(service("etcd-server", false, "blue"), "etcd-server-blue");
        assert_eq!(service("etcd-server", true, "blue"), "etcd-server-ssl-blue");
    }

    #[test]
    fn short_names_are_completed_as_by_go() {
        let names = |name, file: &str| {
            let mut conf = ResolvConf::new();
            conf.parse(&mut file.as_bytes()).unwrap();
            conf.finalize();
            full_names(name, &conf.options)
        };
        let search = "search ns.svc.local svc.local\n";
        assert_eq!(names("_a._tcp.b", ""), ["_a._tcp.b"]);
        assert_eq!(
            names("_a._tcp.b", search),
            ["_a._tcp.b", "_a._tcp.b.ns.svc.local", "_a._tcp.b.svc.local"]
        );
        assert_eq!(
            names("_a._tcp.b", &format!("{search}options ndots:5\n")),
            ["_a._tcp.b.ns.svc.local", "_a._tcp.b.svc.local", "_a._tcp.b"]
        );
        assert_eq!(names("_a._tcp.b.", search), ["_a._tcp.b."]);
    }
}
