//! Finds the names by which this machine is known, for the certificate of its client port.
//!
//! ```text
//! host name d, and --join a.example.test      d, d.example.test
//! /etc/hosts                                  the names beside its host name or addresses
//! the resolver                                `hostname -f`, and the names of its addresses
//! ```
//!
//! A surplus name does no harm, because only this cluster's clients trust the certificate.

use std::net::IpAddr;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, iter, thread};

use dns_lookup::AddrInfoHints;

/// Longest time for which a start waits for answers of the resolver that it can do without.
pub(super) const RESOLVER_WAIT_MAX: Duration = Duration::from_secs(2);
/// Most names that are taken from `/etc/hosts`.
const ALIASES_MAX: usize = 32;
/// The flag of `getaddrinfo` that asks for the full name.
const AI_CANONNAME: i32 = 2;

/// The names of the machine with this host name and these addresses. `listed` has the host names
/// of `--join`.
pub(super) fn find(hostname: &str, addresses: &[IpAddr], listed: &[String]) -> Vec<String> {
    let short = hostname.split('.').next().unwrap_or(hostname);
    let mut names = vec![short.to_owned()];
    // These names are not looked up, because a new machine's DNS record is often created only after
    // the machine has started.
    let domains = listed.iter().filter_map(|name| name.split_once('.'));
    names.extend(domains.map(|(_, domain)| format!("{short}.{domain}")));
    let hosts = fs::read("/etc/hosts").unwrap_or_default();
    names.extend(aliases(&String::from_utf8_lossy(&hosts), hostname, addresses));
    if !addresses.iter().all(IpAddr::is_loopback) {
        names.extend(ask_resolver(hostname, addresses));
    }
    names.retain(|name| is_valid(name));
    names
}

/// The names in those lines of a hosts file that have this host name or one of these addresses.
fn aliases(hosts: &str, hostname: &str, addresses: &[IpAddr]) -> Vec<String> {
    let mut found = Vec::new();
    for line in hosts.lines() {
        let mut words = line.split('#').next().unwrap_or(line).split_whitespace();
        let Some(Ok(address)) = words.next().map(str::parse::<IpAddr>) else { continue };
        let is_own = !address.is_unspecified() && addresses.contains(&address);
        if is_own || words.clone().any(|name| name == hostname) {
            found.extend(words.take(ALIASES_MAX - found.len()).map(str::to_owned));
        }
    }
    found
}

fn ask_resolver(hostname: &str, addresses: &[IpAddr]) -> Vec<String> {
    let hostname = hostname.to_owned();
    let mut addresses = addresses.to_vec();
    addresses.retain(|address| !address.is_unspecified());
    let (sender, answers) = mpsc::sync_channel(addresses.len() + 1);
    let ask = move || {
        let reverse = addresses.iter().filter_map(|address| dns_lookup::lookup_addr(address).ok());
        full_name(&hostname).into_iter().chain(reverse).try_for_each(|name| sender.send(name))
    };
    // The system's resolver has no time limit that a caller could set.
    if thread::Builder::new().name("own-names".to_owned()).spawn(ask).is_err() {
        return Vec::new();
    }
    let start = Instant::now();
    let next = || answers.recv_timeout(RESOLVER_WAIT_MAX.saturating_sub(start.elapsed())).ok();
    iter::from_fn(next).collect()
}

fn full_name(hostname: &str) -> Option<String> {
    let hints = AddrInfoHints { flags: AI_CANONNAME, ..AddrInfoHints::default() };
    let mut answers = dns_lookup::getaddrinfo(Some(hostname), None, Some(hints)).ok()?;
    answers.find_map(|answer| answer.ok()?.canonname)
}

/// Whether a certificate may have this name. Some clients refuse one with any malformed name.
fn is_valid(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_allowed);
    name.trim_end_matches('.').split('.').all(is_label)
}
