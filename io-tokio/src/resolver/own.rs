//! Finds the addresses of a host without the C library, in `/etc/hosts` and then in DNS.
//!
//! The static program needs this. musl believes the fastest name server, searches no domains for a
//! name with a dot, and fails if only the question for IPv6 does. Names that work for etcd must
//! work here, so this follows Go's rules: servers in their order, and every search domain.

use std::net::IpAddr;
use std::{fs, io, thread};

use domain::base::Name;
use domain::base::iana::{Rcode, Rtype};
use domain::rdata::{A, Aaaa};
use domain::resolv::StubResolver;
use domain::resolv::stub::conf::{ResolvConf, ResolvOptions};

/// glibc's words, by which callers tell a name that does not exist from a lookup that has failed.
const NO_SUCH_NAME: &str = "Name or service not known";
const NO_ANSWER: &str = "Temporary failure in name resolution";

/// Blocks until the addresses are known.
pub(super) fn look_up(host: &str) -> io::Result<Vec<IpAddr>> {
    let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
    let listed = find_in_hosts(&read("/etc/hosts"), host);
    if !listed.is_empty() {
        return Ok(listed);
    }
    let ask = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(ask_servers(&parse_settings(&read("/etc/resolv.conf")), host))
    };
    // The caller's thread may have a runtime already.
    let asked =
        thread::scope(|scope| thread::Builder::new().spawn_scoped(scope, ask).map(|it| it.join()));
    asked?.unwrap_or_else(|_| Err(failure(NO_ANSWER)))
}

fn failure(why: &str) -> io::Error {
    io::Error::other(format!("failed to lookup address information: {why}"))
}

fn find_in_hosts(hosts: &str, host: &str) -> Vec<IpAddr> {
    let is_host =
        |name: &str| name.trim_end_matches('.').eq_ignore_ascii_case(host.trim_end_matches('.'));
    let address_in = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        words.next()?.parse().ok().filter(|_| words.any(is_host))
    };
    hosts.lines().filter_map(address_in).collect()
}

fn parse_settings(text: &str) -> ResolvConf {
    let mut settings = ResolvConf::new();
    for line in text.lines() {
        // As other resolvers do, this ignores comments and what it does not understand.
        let line = line.split(['#', ';']).next().unwrap_or_default();
        let _ = settings.parse(&mut line.as_bytes());
    }
    settings.finalize();
    settings
}

/// Returns the names to ask for, in this order, until one has records.
///
/// See Go's `net/dnsclient_unix.go` (nameList)
pub(crate) fn full_names(name: &str, options: &ResolvOptions) -> Vec<String> {
    if name.ends_with('.') {
        return vec![name.to_owned()];
    }
    // The resolver adds the root to every search list.
    let suffixes = options.search.as_slice().iter().filter(|suffix| !suffix.is_root());
    let mut names: Vec<_> = suffixes.map(|suffix| format!("{name}.{suffix}")).collect();
    let is_first = name.matches('.').count() >= options.ndots;
    names.insert(if is_first { 0 } else { names.len() }, name.to_owned());
    names
}

async fn ask_servers(settings: &ResolvConf, host: &str) -> io::Result<Vec<IpAddr>> {
    let mut why = NO_SUCH_NAME;
    for name in full_names(host, &settings.options).iter().filter_map(|it| it.parse().ok()) {
        match ask_in_turn(settings, &name).await {
            Some(found) if found.is_empty() => {}
            Some(found) => return Ok(found),
            None => why = NO_ANSWER,
        }
    }
    Err(failure(why))
}

/// Returns the addresses that the first working server knows, or `None` if no server works.
async fn ask_in_turn(settings: &ResolvConf, name: &Name<Vec<u8>>) -> Option<Vec<IpAddr>> {
    let attempts = (0..settings.options.attempts.max(1)).flat_map(|_| &settings.servers);
    for server in attempts {
        let alone = ResolvConf { servers: vec![server.clone()], options: settings.options.clone() };
        let resolver = StubResolver::from_conf(alone);
        let (v4, v6) =
            tokio::join!(ask(&resolver, name, Rtype::A), ask(&resolver, name, Rtype::AAAA));
        let is_complete = v4.is_some() && v6.is_some();
        let found: Vec<IpAddr> = v4.into_iter().chain(v6).flatten().collect();
        if is_complete || !found.is_empty() {
            return Some(found);
        }
    }
    None
}

async fn ask(resolver: &StubResolver, name: &Name<Vec<u8>>, kind: Rtype) -> Option<Vec<IpAddr>> {
    let answer = resolver.query((name, kind)).await.ok()?;
    if ![Rcode::NOERROR, Rcode::NXDOMAIN].contains(&answer.header().rcode()) {
        return None;
    }
    let records = answer.answer().ok()?;
    let v4 = records.limit_to_in::<A>().flatten().map(|it| IpAddr::from(it.data().addr()));
    let v6 = records.limit_to_in::<Aaaa>().flatten().map(|it| IpAddr::from(it.data().addr()));
    Some(v4.chain(v6).collect())
}

#[cfg(test)]
mod tests {
    use domain::base::{Message, MessageBuilder};
    use domain::resolv::stub::conf::{ServerConf, Transport};
    use tokio::net::UdpSocket;

    use super::*;

    /// Starts a name server that answers with this code, and for `NOERROR` and IPv4 with an address
    /// that ends in `number`. Names below `empty.test` have no records.
    async fn serve(number: u8, code_of: fn(&str, Rtype) -> Rcode) -> ServerConf {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let server = ServerConf::new(socket.local_addr().unwrap(), Transport::UdpTcp);
        tokio::spawn(async move {
            let mut bytes = [0; 1500];
            while let Ok((length, from)) = socket.recv_from(&mut bytes).await {
                let query = Message::from_octets(&bytes[..length]).unwrap();
                let question = query.sole_question().unwrap();
                let name = question.qname().to_string();
                let kind = question.qtype();
                let code = code_of(&name, kind);
                let mut answer = MessageBuilder::new_vec().start_answer(&query, code).unwrap();
                if (code, kind) == (Rcode::NOERROR, Rtype::A) && !name.ends_with("empty.test") {
                    answer.push((question.qname(), 5, A::from_octets(192, 0, 2, number))).unwrap();
                }
                socket.send_to(answer.as_slice(), from).await.unwrap();
            }
        });
        server
    }

    #[tokio::test]
    async fn names_resolve_as_for_go() {
        let first = serve(1, |name, kind| match (name, kind) {
            (
                "db.corp.test" | "a.prod.corp.test" | "v6-fails.test" | "v6-unknown.test",
                Rtype::A,
            )
            | ("db.empty.test", _) => Rcode::NOERROR,
            ("db.broken.test" | "v6-fails.test" | "second.test", _) => Rcode::SERVFAIL,
            _ => Rcode::NXDOMAIN,
        });
        let second = serve(2, |name, _| match name {
            "db.broken.test" => Rcode::REFUSED,
            _ => Rcode::NOERROR,
        });
        let servers = vec![first.await, second.await];
        for (file, host, expected) in [
            ("search corp.test", "a.prod", "192.0.2.1"),
            ("unknown line\nsearch empty.test broken.test corp.test # note", "db", "192.0.2.1"),
            ("", "v6-fails.test", "192.0.2.1"),
            ("", "v6-unknown.test", "192.0.2.1"),
            ("", "second.test", "192.0.2.2"),
            ("search corp.test", "db.", NO_SUCH_NAME),
            ("search broken.test", "db", NO_ANSWER),
        ] {
            let settings = ResolvConf { servers: servers.clone(), ..parse_settings(file) };
            let found = ask_servers(&settings, host).await;
            let found = found.map_or_else(|error| error.to_string(), |all| all[0].to_string());
            assert!(found.ends_with(expected), "{host}: {found}");
        }
    }

    #[test]
    fn hosts_file_gives_all_addresses_of_a_name() {
        let hosts = "10.0.0.1 a B.test\n10.0.0.2 c # b.test\nwrong b.test\n::1\tb.test.\n";
        let expected: [IpAddr; 2] = ["10.0.0.1", "::1"].map(|it| it.parse().unwrap());
        assert_eq!(find_in_hosts(hosts, "b.test."), expected);
    }
}
