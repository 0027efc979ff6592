//! The files of `docs/resolvers.md`, with the real unbound, dnsmasq, BIND, systemd-resolved and
//! HAProxy.
//!
//! Each resolver runs in a network without a way out, and sees its own `/etc`. So the page's ports
//! and paths stay as they are. The rest of its configuration is strict, with DNSSEC and rebind
//! protection, and names only servers on loopback.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;

use quorate_test_harness::ignore;

use super::programs::ask;
use super::{Tools, WEB, key};
use crate::support::api::Api;
use crate::support::following::Following;
use crate::support::net::Net;
use crate::support::round::{target, workspace};
use crate::support::{Cluster, assert_eventually, find_at, find_client, find_optional_client};

/// Gives a program the test's files in place of the machine's.
const MOUNTS: &str = "mount --bind etc /etc && mount -t tmpfs none /run && \
    mount -t tmpfs none /var/cache && mkdir /run/systemd /var/cache/bind && exec \"$@\"";
/// The users that the resolvers change to.
const USERS: &str = "nobody:x:65534:65534:::\nsystemd-resolve:x:65534:65534:::\n";
/// The only root server is on loopback, where nothing listens.
const ROOT_HINTS: &str = ". 3600 NS root.\nroot. 3600 A 127.0.0.9\n";

const UNBOUND: &str = r#"
include-toplevel: "/etc/unbound/unbound.conf.d/*.conf"
server:
    username: ""
    use-syslog: no
    do-ip6: no
    root-hints: /etc/root.hints
    trust-anchor: ". DS 1 8 2 0000000000000000000000000000000000000000000000000000000000000000"
    private-address: 10.0.0.0/8
    domain-insecure: example.org
stub-zone:
    name: example.org
    stub-addr: 127.0.0.1@8700
"#;
const DNSMASQ: &str = "conf-dir=/etc/dnsmasq.d\nlisten-address=127.0.0.1\nbind-interfaces\n\
    no-resolv\nserver=127.0.0.1#8700\nbogus-priv\nstop-dns-rebind\n\
    rebind-domain-ok=/example.org/\n";
const BIND: &str = r#"
include "/etc/bind/named.conf.options";
include "/etc/bind/named.conf.local";
controls { };
zone "." { type hint; file "/etc/root.hints"; };
"#;
const RESOLVED: &str = "[Resolve]\nFallbackDNS=\nLLMNR=no\nMulticastDNS=no\nDNSSEC=yes\n";

fn page() -> String {
    fs::read_to_string(workspace().join("docs/resolvers.md")).unwrap()
}

/// The page's files: the path without its first slash, and the text.
fn files_of_page() -> Vec<(String, String)> {
    let file = |block: &str| {
        let (path, text) = block.strip_prefix("\n# /")?.split_once('\n')?;
        Some((path.to_owned(), text.to_owned()))
    };
    page().split("```").filter_map(file).collect()
}

/// Puts instances of a service at addresses on loopback, with IDs as long as those of the page.
fn put_instances(cluster: &Cluster, service: &str, numbers: std::ops::Range<usize>) {
    let instance = |number: usize| {
        let host = format!("127.0.{}.{}", 100 + number / 50, 10 + number % 50);
        let path = format!("{service}/{}-8080", host.replace('.', "-"));
        (key(&path), format!(r#"{{"host":"{host}","port":8080}}"#).into_bytes())
    };
    let api = Api::new(cluster.members[0].client);
    for numbers in numbers.collect::<Vec<_>>().chunks(100) {
        api.put_all(numbers.iter().copied().map(instance)).unwrap();
    }
}

/// How to run a resolver.
struct Resolver {
    program: PathBuf,
    arguments: &'static str,
    /// The folder of libraries that are not installed.
    libraries: Option<PathBuf>,
    /// The path and text of its main file, which includes those of the page.
    main_file: (&'static str, &'static str),
    address: &'static str,
    /// Flags of `discover` beside those of the page.
    discover_flags: &'static str,
    /// A line for BIND's options beside those of the page.
    bind_option: &'static str,
}

/// Asks a running resolver.
struct Client {
    dig: PathBuf,
    server: &'static str,
    cluster: Cluster,
    tools: Tools,
}

impl Resolver {
    fn new(
        program: PathBuf,
        arguments: &'static str,
        main_file: (&'static str, &'static str),
    ) -> Self {
        let address = "127.0.0.1";
        let discover_flags = "";
        let bind_option = "";
        Self {
            program,
            arguments,
            libraries: None,
            main_file,
            address,
            discover_flags,
            bind_option,
        }
    }

    fn bind() -> Self {
        Self::new(find_client("named"), "-g -4 -n 1", ("etc/bind/named.conf", BIND))
    }

    /// Runs it in front of `discover` during a test.
    fn run(&self, test: impl FnOnce(&Client) + Send) {
        let dig = find_client("dig");
        let net = Net::build(1);
        let mut mounting = Command::new("unshare");
        mounting.arg("--mount").arg(find_optional_client("mount"));
        if !mounting.args(["-t", "tmpfs", "none", "/run"]).status().unwrap().success() {
            ignore("no mount namespace");
        }
        net.within(0, || {
            let cluster = Cluster::start(1);
            let tools = Tools::new(&cluster);
            let flags = "--zone 0.10.in-addr.arpa --listen-dns 127.0.0.1:8600";
            let _discover = tools.discover(&format!("{flags} {}", self.discover_flags));
            let _process = self.start(&tools);
            test(&Client { dig, server: self.address, cluster, tools });
        });
    }

    fn start(&self, tools: &Tools) -> Following {
        let given = [("etc/passwd", USERS), ("etc/root.hints", ROOT_HINTS), self.main_file];
        let given = given.map(|(path, text)| (path.to_owned(), text.to_owned()));
        let options = format!("options {{ listen-on {{ 127.0.0.1; }}; {}", self.bind_option);
        for (path, text) in files_of_page().into_iter().chain(given) {
            fs::create_dir_all(tools.dir.path().join(&path).parent().unwrap()).unwrap();
            tools.write(&path, &text.replace("options {", &options));
        }
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", MOUNTS, "sh"]).arg(&self.program);
        command.args(self.arguments.split_whitespace()).current_dir(&tools.dir);
        command.envs(self.libraries.iter().map(|folder| ("LD_LIBRARY_PATH", folder)));
        let process = Following::start(command);
        let log = || TcpStream::connect((self.address, 53)).err().map(|_| process.error_output());
        assert_eventually(&None, log);
        process
    }
}

impl Client {
    /// The sorted data of the records in the answer.
    fn resolve(&self, question: &str) -> Vec<String> {
        let mut dig = Command::new(&self.dig);
        dig.args(["+short", &format!("@{}", self.server)]).args(question.split(' '));
        let text = String::from_utf8(dig.output().unwrap().stdout).unwrap();
        let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    }

    fn expect(&self, question: &str, records: &[&str]) {
        assert_eventually(&records.join(", "), || self.resolve(question).join(", "));
    }

    /// Checks what all resolvers must answer.
    fn check_services(&self) {
        self.check_addresses();
        self.check_host_names();
        put_instances(&self.cluster, "big", 0..150);
        self.expect_count_of_big_service(100);
    }

    fn check_addresses(&self) {
        // The resolver may keep this negative answer, but not for long.
        self.resolve(WEB);
        self.tools.put("web/a", r#"{"host":"10.0.0.1","port":80}"#);
        self.tools.put("web/b", r#"{"host":"10.0.0.2","port":81}"#);
        self.tools.put("www", r#"{"host":"web.example.test"}"#);
        self.expect(WEB, &["10.0.0.1", "10.0.0.2"]);
        let servers = ["10 100 80 a.web.example.test.", "10 100 81 b.web.example.test."];
        self.expect("web.example.test SRV", &servers);
        self.expect("_web._tcp.example.test SRV", &servers);
        self.expect("-x 10.0.0.2", &["b.web.example.test."]);
        self.expect("www.example.test", &["10.0.0.1", "10.0.0.2", "web.example.test."]);
        self.tools.run(&format!("ctl del {}", key("web/a")));
        self.expect(WEB, &["10.0.0.2"]);
    }

    /// A CNAME in the answer for A would stay in the cache, and hide the SRV records.
    fn check_host_names(&self) {
        for number in [1, 2] {
            let host = format!(r#"{{"host":"10.0.1.{number}"}}"#);
            self.tools.put(&format!("host{number}"), &host);
            let instance = format!(r#"{{"host":"host{number}.example.test","port":5432}}"#);
            self.tools.put(&format!("db/{number}"), &instance);
        }
        self.expect("db.example.test", &["10.0.1.1", "10.0.1.2"]);
        let servers = ["10 100 5432 host1.example.test.", "10 100 5432 host2.example.test."];
        assert_eq!(self.resolve("db.example.test SRV"), servers);
    }

    fn expect_count_of_big_service(&self, count: usize) {
        for question in ["big.example.test", "big.example.test SRV"] {
            assert_eventually(&count, || self.resolve(question).len());
        }
    }

    /// Checks the answer for an alias of a name that another server has.
    fn check_alias_out_of_the_zone(&self, records: &[&str]) {
        self.tools.run(r#"ctl put /skydns/org/example/db {"host":"192.0.2.9"}"#);
        self.tools.put("alias", r#"{"host":"db.example.org"}"#);
        let flags = "--zone example.org --listen-dns 127.0.0.1:8700 --state-file other";
        let _other = self.tools.discover(flags);
        self.expect("db.example.org", &["192.0.2.9"]);
        self.expect("alias.example.test", records);
    }
}

#[test]
fn unbound_resolves_services_and_follows_aliases() {
    let main_file = ("etc/unbound/unbound.conf", UNBOUND);
    Resolver::new(find_client("unbound"), "-d", main_file).run(|client| {
        client.check_alias_out_of_the_zone(&["192.0.2.9", "db.example.org."]);
        client.check_services();
    });
}

#[test]
fn dnsmasq_resolves_services_but_follows_no_alias_out_of_the_zone() {
    Resolver::new(find_client("dnsmasq"), "-d", ("etc/dnsmasq.conf", DNSMASQ)).run(|client| {
        client.check_alias_out_of_the_zone(&["db.example.org."]);
        client.check_services();
    });
}

#[test]
fn bind_resolves_services() {
    Resolver::bind().run(Client::check_services);
}

#[test]
#[release_tier(covered_by = "registry::resolvers::bind_resolves_services")]
fn bind_accepts_all_records_with_a_higher_limit() {
    let discover_flags = "--dns-records-max 0";
    let bind_option = "max-records-per-type 1000;";
    assert!(page().contains(bind_option));
    Resolver { discover_flags, bind_option, ..Resolver::bind() }.run(|client| {
        put_instances(&client.cluster, "big", 0..150);
        client.expect_count_of_big_service(150);
    });
}

#[test]
fn systemd_resolved_resolves_services() {
    let root = target().join("systemd-resolved");
    let reason = "no systemd-resolved: .ci/clients unpacks it";
    let program = find_at(root.join("bin/systemd-resolved"), reason);
    let resolver = Resolver::new(program, "", ("etc/systemd/resolved.conf", RESOLVED));
    Resolver { libraries: Some(root.join("bin")), address: "127.0.0.53", ..resolver }
        .run(Client::check_services);
}

#[test]
fn numbers_of_instances_that_fit_an_answer_are_those_of_the_page() {
    find_client("dig");
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let discover = tools.discover("--dns-records-max 0");
    put_instances(&cluster, "web", 0..1300);
    let page = page().replace(',', "");
    let is_row = |line: &&str| line.starts_with('|') && line.contains(" over ");
    let rows: Vec<_> = page.lines().filter(is_row).collect();
    assert_eq!(rows.len(), 4);
    for row in rows {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let transport = if row.contains("TCP") { "+tcp" } else { "+ignore" };
        let words = format!("+short {transport} +bufsize={} _web._tcp.example.test SRV", cells[3]);
        let count = || ask("dig", discover.dns, &words).lines().count().to_string();
        assert_eventually(&cells[4].to_owned(), count);
    }
}

#[test]
fn haproxy_finds_more_instances_over_tcp_than_fit_a_datagram() {
    let haproxy = find_client("haproxy");
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    put_instances(&cluster, "web", 0..400);
    let discover = tools.discover("--dns-records-max 0");
    let (_, config) = files_of_page().into_iter().find(|it| it.0.contains("haproxy")).unwrap();
    let socket = tools.dir.path().join("socket");
    let config = config.replace("192.0.2.53:8600", &discover.dns.to_string());
    assert!(config.contains("tcp@127.0.0.1:"));
    tools.write("cfg", &format!("global\n stats socket {}\n{config}", socket.display()));
    let mut command = Command::new(haproxy);
    command.args(["-db", "-f", "cfg"]).current_dir(&tools.dir);
    let _haproxy = Following::start(command);
    let count_servers = || {
        let mut stream = UnixStream::connect(&socket).ok()?;
        let mut servers = String::new();
        stream.write_all(b"show servers state\n").ok()?;
        stream.read_to_string(&mut servers).ok()?;
        Some(servers.matches(" 127.0.").count())
    };
    assert_eventually(&Some(400), count_servers);
}
