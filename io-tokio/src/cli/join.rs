//! Reads `--join`, and derives from it the name and the URLs that the flags leave open.
//!
//! `--join` lists the addresses of a cluster's machines. With it, the *autopilot* founds the
//! cluster and manages its membership.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use quorate_core::autopilot::{self, VOTERS_MAX};

use super::Called;
use super::machine_names::RESOLVER_WAIT_MAX;
use super::parse::CliError;
use super::security::list;
use super::table::Flags;
use crate::address::{Address, Url, parse_urls};
use crate::resolver;

const PEER_PORT: u16 = 2380;
/// Most addresses in `--join`.
const ADDRESSES_MAX: usize = 32;
/// Voters of a cluster whose only address is a name that several machines may share. A machine
/// that finds only itself there must not found a cluster of one.
const SHARED_NAME_VOTERS: usize = 3;

/// A host and a port.
type HostPort = (String, u16);

/// What a machine knows about itself and about names.
struct LocalHost<'a> {
    hostname: String,
    resolve: &'a dyn Fn(&str) -> Vec<IpAddr>,
    /// Returns the local address from which a given address is reached.
    source: &'a dyn Fn(IpAddr) -> Option<IpAddr>,
}

/// Returns the flags with the defaults that `--join` and `--secret-file` imply, and the settings of
/// the autopilot.
pub(super) fn complete(
    flags: &Flags,
    called: Called,
) -> Result<(Flags, autopilot::Settings), CliError> {
    // A member that is given its peer URL needs DNS only for additional names in its certificate,
    // so it does not wait long for the resolver.
    let knows_url = flags.is_given("initial-advertise-peer-urls");
    let wait_max = if knows_url { RESOLVER_WAIT_MAX } else { Duration::MAX };
    let listed = addresses(flags).unwrap_or_default();
    let hosts = listed.iter().filter_map(place_of).map(|(host, _)| host);
    let known = resolver::ask_for_all(hosts, wait_max, resolver::addresses_of);
    let resolve =
        |host: &str| known.get(host).cloned().unwrap_or_else(|| resolver::addresses_of(host));
    let hostname = dns_lookup::get_hostname().unwrap_or_default();
    let machine = LocalHost { hostname, resolve: &resolve, source: &source };
    let (mut flags, settings) =
        machine.complete(flags.clone(), called).map_err(CliError::settings)?;
    if !flags.secret_file.is_empty() && flags.cert_file.is_empty() {
        let names = machine.own_names(&flags, &settings.addresses);
        flags.certificate_hosts += &format!(",{}", names.join(","));
    }
    Ok((flags, settings))
}

/// Gives the listeners that are not set the defaults that they have without `--join`. Returns a
/// warning for each.
pub(super) fn keep_listeners(flags: &mut Flags) -> Vec<String> {
    let mut before = Flags { join: String::new(), ..flags.clone() };
    if !before.secret_file.is_empty() {
        set_urls(&mut before, true, &("localhost".to_owned(), PEER_PORT));
    }
    let mut warnings = Vec::new();
    for (flag, value, kept) in [
        ("listen-client-urls", &mut flags.listen_client_urls, before.listen_client_urls),
        ("listen-peer-urls", &mut flags.listen_peer_urls, before.listen_peer_urls),
    ] {
        if flags.given.insert(flag) {
            warnings.push(format!(
                "this member has run without --join, so it still listens on {kept}; set --{flag} \
                 if other machines shall reach that port"
            ));
            *value = kept;
        }
    }
    warnings
}

/// Returns the local address that the routing table chooses for `to`. No packet is sent.
fn source(to: IpAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((to, PEER_PORT)).and_then(|()| socket.local_addr()).ok().map(|it| it.ip())
}

impl LocalHost<'_> {
    fn complete(
        &self,
        mut flags: Flags,
        called: Called,
    ) -> Result<(Flags, autopilot::Settings), String> {
        let mut settings = autopilot::Settings::default();
        settings.election_timeout = Duration::from_millis(flags.election_timeout);
        check(&flags)?;
        let addresses = addresses(&flags)?;
        let Some(first) = addresses.first() else {
            if !flags.secret_file.is_empty() {
                set_urls(&mut flags, true, &("localhost".to_owned(), PEER_PORT));
                flags.certificate_hosts += &format!(",{}", self.hostname);
            }
            return Ok((flags, settings));
        };
        let listed: Vec<HostPort> = addresses.iter().filter_map(place_of).collect();
        let own = self.find_own(&flags, &listed)?;
        set_urls(&mut flags, first.is_secure, &own);
        // The name may change with the address, and the data must still be found.
        if flags.data_dir.is_empty() {
            flags.data_dir = called.data_dir(&flags.name);
        }
        if !flags.is_given("name") {
            flags.name = self.name_at(&own);
        }
        let ips = listed.iter().flat_map(|(host, _)| (self.resolve)(host)).filter_map(self.source);
        let hosts = listed.iter().map(|(host, _)| host.clone()).chain([self.hostname.clone()]);
        for host in hosts.chain(ips.map(|ip| ip.to_string())) {
            flags.certificate_hosts += &format!(",{host}");
        }
        settings.initial_voters = match (flags.initial_voters, &listed[..]) {
            (0, [only]) if is_name(&only.0) && *only != own => SHARED_NAME_VOTERS,
            (0, _) => listed.len().min(VOTERS_MAX),
            (given, _) => given as usize,
        };
        let url = Url::parse(&flags.initial_advertise_peer_urls).map_err(|it| it.to_string())?;
        settings.name = flags.name.clone();
        settings.url = url.to_string();
        settings.addresses = addresses.iter().map(Url::to_string).collect();
        settings.token.clone_from(&flags.initial_cluster_token);
        settings.replace_after = flags.replace_after;
        settings.has_initial_cluster = flags.is_given("initial-cluster");
        Ok((flags, settings))
    }

    /// The names by which clients may know this machine, according to the completed flags.
    fn own_names(&self, flags: &Flags, listed: &[String]) -> Vec<String> {
        let hosts_of = |urls: &str| -> Vec<String> {
            let urls = parse_urls(urls).unwrap_or_default();
            urls.iter().filter_map(place_of).map(|(host, _)| host).collect()
        };
        let mut own = hosts_of(&flags.initial_advertise_peer_urls);
        own.extend(hosts_of(&flags.advertise_client_urls));
        own.extend(hosts_of(&flags.listen_client_urls));
        let mut ips: Vec<IpAddr> = own.iter().filter_map(|host| host.parse().ok()).collect();
        let certified = list(&flags.certificate_hosts);
        let certified = certified.iter().filter_map(|host| host.parse::<IpAddr>().ok());
        ips.extend(certified.filter(|ip| (self.source)(*ip) == Some(*ip)));
        ips.sort_unstable();
        ips.dedup();
        let mut listed = hosts_of(&listed.join(","));
        listed.retain(|host| is_name(host));
        // A certificate cannot name an IPv6 address with a zone.
        own.retain(|host| !host.contains('%'));
        own.extend(super::machine_names::find(&self.hostname, &ips, &listed));
        own
    }

    /// Finds the host and port at which other members reach this one.
    fn find_own(&self, flags: &Flags, listed: &[HostPort]) -> Result<HostPort, String> {
        const FLAG: &str = "initial-advertise-peer-urls";
        if flags.is_given(FLAG) {
            let url = Url::parse(&flags.initial_advertise_peer_urls).ok();
            let place = url.as_ref().and_then(place_of).filter(|it| !is_any(&it.0) && it.1 != 0);
            return place.ok_or(format!(
                "with --join, --{FLAG} takes the one URL at which others reach this machine, such \
                 as https://10.0.0.1:2380"
            ));
        }
        let bound = given_place(flags, "listen-peer-urls", &flags.listen_peer_urls);
        let port = bound.as_ref().map(|it| it.1);
        let bound = bound.filter(|it| !is_any(&it.0));
        let is_own = |place: &&HostPort| {
            let host = &place.0;
            let ips = (self.resolve)(&place.0);
            let is_local = |ip: &IpAddr| match &bound {
                Some((bound, _)) => (self.resolve)(bound).contains(ip),
                None => ip.is_loopback() || (self.source)(*ip) == Some(*ip),
            };
            let is_hostname =
                *host == self.hostname || host.split('.').next() == Some(&self.hostname);
            let may_be_shared = listed.len() == 1 && is_name(host) && !is_hostname;
            port.is_none_or(|port| port == place.1)
                && !may_be_shared
                && if ips.is_empty() { is_hostname } else { ips.iter().all(is_local) }
        };
        match (&listed.iter().filter(is_own).collect::<Vec<_>>()[..], &bound) {
            ([own], _) => Ok((*own).clone()),
            ([], Some(bound)) => Ok(bound.clone()),
            ([], None) => {
                let mut ips = listed.iter().flat_map(|(host, _)| (self.resolve)(host));
                let ip = ips.find_map(self.source).ok_or(format!(
                    "cannot tell this machine's address, because no name of --join resolves to one \
                     that it has a route to; correct the names, or set --{FLAG}"
                ))?;
                Ok((ip.to_string(), port.unwrap_or(listed[0].1)))
            }
            _ => Err(format!(
                "several addresses of --join lead to this machine; say which one this member has \
                 with --{FLAG}, and give each member its own --data-dir"
            )),
        }
    }

    fn name_at(&self, own: &HostPort) -> String {
        let place = url_at(false, &own.0, own.1).place;
        match () {
            () if place.is_local() || own.1 != PEER_PORT => place.to_string(),
            () if is_name(&own.0) || !is_name(&self.hostname) => own.0.clone(),
            () => self.hostname.clone(),
        }
    }
}

fn check(flags: &Flags) -> Result<(), String> {
    for (needed, value, dependents) in [
        ("join", &flags.join, ["replace-after", "initial-voters"]),
        ("secret-file", &flags.secret_file, ["certificate-lifetime", "certificate-hosts"]),
    ] {
        let is_missing = list(value).is_empty();
        // A script's unset variable must not lead to a cluster of one, or to one without TLS.
        if is_missing && flags.is_given(needed) {
            return Err(format!("--{needed} is empty; give it a value, or leave it out"));
        }
        if let Some(flag) = dependents.into_iter().find(|it| is_missing && flags.is_given(it)) {
            return Err(format!("--{flag} needs --{needed}; set that too"));
        }
    }
    if flags.join.is_empty() {
        return Ok(());
    }
    // If it stayed among the flags, each restart would force a new cluster, and all other members
    // would move their data away.
    if flags.force_new_cluster {
        return Err("--join excludes --force-new-cluster; run `quorate utl recover` once".into());
    }
    if flags.replace_after < Duration::from_millis(flags.election_timeout) {
        return Err("--replace-after is shorter than --election-timeout; set a longer time".into());
    }
    if flags.initial_voters as usize > VOTERS_MAX {
        return Err(format!("--initial-voters is too high; set at most {VOTERS_MAX}"));
    }
    Ok(())
}

/// The peer URLs in `--join`.
fn addresses(flags: &Flags) -> Result<Vec<Url>, String> {
    let has_tls = !flags.secret_file.is_empty() || !flags.peer_cert_file.is_empty();
    let mut urls = Vec::new();
    for word in list(&flags.join) {
        let (scheme, rest) = match word.split_once("://") {
            Some(parts) => parts,
            None if has_tls || flags.peer_auto_tls => ("https", word.as_str()),
            None => {
                return Err(format!(
                    "--join needs --secret-file, which `quorate secret new` makes. To run without \
                     TLS, so that anyone who reaches the cluster can join it, write http://{word}"
                ));
            }
        };
        let place = match rest.trim_matches(['[', ']']).parse() {
            Ok(ip) => SocketAddr::new(ip, PEER_PORT).to_string(),
            Err(_) if rest.contains(':') => rest.to_owned(),
            Err(_) => format!("{rest}:{PEER_PORT}"),
        };
        let url = Url::parse(&format!("{scheme}://{place}")).ok();
        let is_usable = |(host, port): HostPort| {
            // In `--join $UNSET --console`, the next flag is the value.
            let is_flag = host.starts_with('-') || host.contains('=');
            !is_any(&host) && !is_flag && port != 0
        };
        match url.filter(|url| place_of(url).is_some_and(is_usable)) {
            Some(url) if urls.contains(&url) => return Err(format!("--join has {word} twice")),
            Some(url) => urls.push(url),
            None => {
                let word = crate::secrets::hide_in_url(&word);
                return Err(format!("invalid --join: {word}; write HOST, HOST:PORT or a peer URL"));
            }
        }
    }
    if urls.len() > ADDRESSES_MAX {
        return Err(format!("--join has too many addresses; list at most {ADDRESSES_MAX}"));
    }
    Ok(urls)
}

/// Sets the URLs that are not given. The default client port is the peer port minus one.
fn set_urls(flags: &mut Flags, is_secure: bool, (host, port): &HostPort) {
    let has_tls = !flags.secret_file.is_empty() || !flags.cert_file.is_empty() || flags.auto_tls;
    let given = |flag, text: &str| given_url(flags, flag, text);
    let peer = given("initial-advertise-peer-urls", &flags.initial_advertise_peer_urls)
        .or_else(|| given("listen-peer-urls", &flags.listen_peer_urls));
    let peer = url_at(peer.map_or(is_secure, |it| it.is_secure), host, *port);
    let client = given("advertise-client-urls", &flags.advertise_client_urls)
        .or_else(|| given("listen-client-urls", &flags.listen_client_urls));
    let client = match client.as_ref().and_then(|it| Some((it.is_secure, place_of(it)?))) {
        Some((is_secure, (any, port))) if is_any(&any) => url_at(is_secure, host, port),
        _ => client.unwrap_or_else(|| url_at(has_tls, host, port.saturating_sub(1))),
    };
    let has_join = !flags.join.is_empty();
    let listening = |url: &Url| match place_of(url).filter(|_| !url.place.is_local()) {
        Some((_, port)) if has_join => url_at(url.is_secure, "0.0.0.0", port),
        Some((_, port)) => url_at(url.is_secure, "localhost", port),
        None => url.clone(),
    };
    for (flag, value, url) in [
        ("listen-peer-urls", &mut flags.listen_peer_urls, listening(&peer)),
        ("listen-client-urls", &mut flags.listen_client_urls, listening(&client)),
        ("initial-advertise-peer-urls", &mut flags.initial_advertise_peer_urls, peer),
        ("advertise-client-urls", &mut flags.advertise_client_urls, client),
    ] {
        if flags.given.insert(flag) || value.is_empty() {
            *value = url.to_string();
        }
    }
}

/// Returns one URL of a flag that was set, preferably one that other machines can reach.
fn given_url(flags: &Flags, flag: &str, text: &str) -> Option<Url> {
    let urls = parse_urls(text).ok().filter(|_| flags.is_given(flag))?;
    urls.into_iter().min_by_key(|url| url.place.is_local())
}

fn given_place(flags: &Flags, flag: &str, text: &str) -> Option<HostPort> {
    place_of(&given_url(flags, flag, text)?)
}

fn url_at(is_secure: bool, host: &str, port: u16) -> Url {
    Url { is_secure, ..Url::http(host, port) }
}

pub(super) fn place_of(url: &Url) -> Option<HostPort> {
    match &url.place {
        Address::Port { host, port } => Some((host.clone(), *port)),
        Address::File(_) => None,
    }
}

/// Whether a host stands for all addresses of a machine.
pub(super) fn is_any(host: &str) -> bool {
    host.is_empty() || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
}

fn is_name(host: &str) -> bool {
    !["", "localhost"].contains(&host) && host.parse::<IpAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Outcome, parse};

    /// Completes the flags of the machine `b` at 10.0.0.2.
    fn completed(line: &str) -> Result<String, String> {
        let words: Vec<String> = line.split(' ').map(String::from).collect();
        let Ok(Outcome::Run { flags, .. }) = parse(&words, []) else { panic!("{line}") };
        let resolve = |host: &str| {
            let ips = match host {
                "a.test" => "10.0.0.1",
                "b.test" => "127.0.1.1",
                "alias.test" | "first.test" => "10.0.0.2",
                "all.test" => "10.0.0.1 10.0.0.2",
                ip => ip,
            };
            ips.split(' ').filter_map(|ip| ip.parse().ok()).collect()
        };
        let source = |_| "10.0.0.2".parse().ok();
        let machine = LocalHost { hostname: "b".to_owned(), resolve: &resolve, source: &source };
        let (flags, it) = machine.complete(Flags::clone(&flags), Called::Quorate)?;
        assert_eq!(flags.data_dir, "default.quorate");
        Ok(format!("{} {} {} {}", it.initial_voters, it.name, it.url, flags.listen_client_urls))
    }

    #[test]
    fn name_urls_and_size_follow_from_the_list() {
        for (join, expected) in [
            ("a.test,b.test,c.test", "3 b.test https://b.test:2380 https://0.0.0.0:2379"),
            ("a.test,alias.test", "2 alias.test https://alias.test:2380 https://0.0.0.0:2379"),
            ("a.test,c.test,fd00::1", "3 b https://10.0.0.2:2380 https://0.0.0.0:2379"),
            ("all.test", "3 b https://10.0.0.2:2380 https://0.0.0.0:2379"),
            ("first.test", "3 b https://10.0.0.2:2380 https://0.0.0.0:2379"),
            ("all.test --initial-voters=5", "5 b https://10.0.0.2:2380 https://0.0.0.0:2379"),
            ("b.test", "1 b.test https://b.test:2380 https://0.0.0.0:2379"),
            ("10.0.0.2:80", "1 10.0.0.2:80 https://10.0.0.2:80 https://0.0.0.0:79"),
            (
                "127.0.0.1,127.0.0.2 --listen-peer-urls=https://127.0.0.2:2380",
                "2 127.0.0.2:2380 https://127.0.0.2:2380 https://127.0.0.2:2379",
            ),
        ] {
            assert_eq!(completed(&format!("--secret-file=s --join={join}")).unwrap(), expected);
        }
    }

    #[test]
    fn unclear_flags_are_refused() {
        for (line, expected) in [
            ("--join=a.test", "--join needs --secret-file"),
            ("--secret-file=", "--secret-file is empty"),
            ("--replace-after=1m", "--replace-after needs --join"),
            ("--join=http://a.test --replace-after=0s", "--replace-after is shorter"),
            ("--join=http://a.test,http://a.test:2380", "--join has http://a.test:2380 twice"),
            ("--join=a=http://a.test:2380", "invalid --join"),
            ("--join=http://a.test --force-new-cluster", "--join excludes"),
            ("--join=http://0.0.0.0", "invalid --join"),
            ("--join=http://c.test", "cannot tell this machine's address"),
            ("--join=http://127.0.0.1,http://127.0.0.2", "several addresses of --join"),
        ] {
            let error = completed(line).unwrap_err();
            assert!(error.starts_with(expected), "{line}: {error}");
        }
    }
}
