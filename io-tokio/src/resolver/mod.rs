//! Asks the system's resolver for the addresses of a host.

mod own;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{io, thread};

pub(crate) use own::full_names;

/// Blocks until the resolver answers.
pub(crate) fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let ask = || ask(host, port);
    if !host.eq_ignore_ascii_case("localhost") {
        return ask();
    }
    // The default URLs name `localhost`. In an empty root, the resolver would ask DNS for it.
    let listed = Path::new("/etc/hosts").exists().then(ask).and_then(Result::ok);
    Ok(listed.unwrap_or_else(|| vec![(Ipv4Addr::LOCALHOST, port).into()]))
}

fn ask(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    // Only the C library reads the zone of an IPv6 address.
    let is_address = host.contains(':') || host.parse::<IpAddr>().is_ok();
    if is_address || !cfg!(target_env = "musl") {
        return (host, port).to_socket_addrs().map(Iterator::collect);
    }
    Ok(own::look_up(host)?.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

/// Waits for the resolver on another thread, which goes on if this future is dropped.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let host = host.to_owned();
    tokio::task::spawn_blocking(move || look_up(&host, port)).await?
}

/// The addresses of a host. An unknown host has none.
pub(crate) fn addresses_of(host: &str) -> Vec<IpAddr> {
    look_up(host, 0).into_iter().flatten().map(|address| address.ip()).collect()
}

/// Asks for all hosts at once. A host whose answer takes longer than `wait_max` gets no addresses.
pub(crate) fn ask_for_all(
    hosts: impl Iterator<Item = String>,
    wait_max: Duration,
    ask: fn(&str) -> Vec<IpAddr>,
) -> BTreeMap<String, Vec<IpAddr>> {
    let mut found: BTreeMap<_, _> = hosts.map(|host| (host, Vec::new())).collect();
    let (sender, answers) = mpsc::sync_channel(found.len());
    for host in found.keys() {
        let host = host.clone();
        let sender = sender.clone();
        let answer = move || _ = sender.send((host.clone(), ask(&host)));
        // The system's resolver has no time limit that a caller could set.
        if thread::Builder::new().name("resolver".to_owned()).spawn(answer.clone()).is_err() {
            answer();
        }
    }
    drop(sender);
    let start = Instant::now();
    while let Ok((host, ips)) = answers.recv_timeout(wait_max.saturating_sub(start.elapsed())) {
        found.insert(host, ips);
    }
    found
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    const IP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

    #[test]
    fn hosts_are_asked_for_at_once() {
        static ALL_ASKED: Barrier = Barrier::new(3);
        let hosts = ["a", "b", "c", "a"].map(String::from).into_iter();
        let found = ask_for_all(hosts, Duration::from_secs(180), |_| {
            ALL_ASKED.wait();
            vec![IP]
        });
        assert_eq!(found, ["a", "b", "c"].map(|host| (host.to_owned(), vec![IP])).into());
    }

    #[test]
    fn host_without_an_answer_in_time_has_no_address() {
        static RELEASE: Barrier = Barrier::new(2);
        let found = ask_for_all(["a".to_owned()].into_iter(), Duration::from_millis(1), |_| {
            RELEASE.wait();
            vec![IP]
        });
        RELEASE.wait();
        assert_eq!(found["a"], Vec::<IpAddr>::new());
    }
}
