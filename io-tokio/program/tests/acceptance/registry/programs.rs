//! Users of a registry: DNS tools, HAProxy, Prometheus, nginx, etcd's Go client and CoreDNS.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use domain::base::iana::Rtype;
use rustix::process::Signal;
use serde_json::Value;

use super::{Listener, Tools, WEB, repeating, resolve};
use crate::support::api::Api;
use crate::support::following::Following;
use crate::support::go::run;
use crate::support::round::{assert_steps, go_client, target, workspace};
use crate::support::wire::get;
use crate::support::{Cluster, assert_eventually, find_at, find_client, free_addr, wait_for};

/// The output of `dig` or `kdig`, with single spaces.
pub(super) fn ask(program: &str, server: SocketAddr, words: &str) -> String {
    let mut command = Command::new(find_client(program));
    command.args([&format!("@{}", server.ip()), "-p", &server.port().to_string()]);
    let text = String::from_utf8(run(command.args(words.split(' ')))).unwrap();
    text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ") + "\n").collect()
}

/// Starts a server in the tools' folder, and waits until it listens.
fn serve(
    tools: &Tools,
    program: impl AsRef<std::ffi::OsStr>,
    words: &str,
    address: SocketAddr,
) -> Following {
    let mut command = Command::new(program);
    command.args(words.split(' ')).current_dir(&tools.dir);
    let server = Following::start(command);
    let error = || TcpStream::connect(address).err().map(|_| server.error_output());
    assert_eventually(&None, error);
    server
}

/// Waits until a proxy passes requests to exactly these servers.
fn expect_servers(proxy: SocketAddr, names: &[&str]) {
    let names: BTreeSet<_> = names.iter().map(|name| name.to_string()).collect();
    assert_eventually(&names, || (0..50).map(|_| get(proxy, "/").1).collect());
}

#[test]
fn dig_and_kdig_understand_the_answers() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    tools.put("web/a", r#"{"host":"192.0.2.1","port":80,"text":"a \"b\""}"#);
    tools.put("web/b", r#"{"host":"2001:db8::2","port":81}"#);
    tools.put("www", r#"{"host":"web.example.test"}"#);
    let big = |n| (super::key(&format!("big/{n}")), format!(r#"{{"host":"10.0.0.{n}"}}"#).into());
    Api::new(cluster.members[0].client).put_all((0..120).map(big)).unwrap();
    let discover = tools.discover("--zone 2.0.192.in-addr.arpa,ip6.arpa");
    for program in ["dig", "kdig"] {
        for (words, expected) in [
            ("WeB.example.test", ". 5 IN A 192.0.2.1"),
            ("+tcp web.example.test AAAA", "5 IN AAAA 2001:db8::2"),
            ("_web._tcp.example.test SRV", "5 IN SRV 10 100 81 b.web.example.test."),
            ("web.example.test TXT", r#"IN TXT "a \"b\"""#),
            ("www.example.test", "IN CNAME web.example.test.\nweb.example.test. 5 IN A"),
            ("-x 192.0.2.1", "IN PTR a.web.example.test."),
            ("-x 2001:db8::2", "IN PTR b.web.example.test."),
            ("example.test NS", "IN NS ns.dns.example.test."),
            ("example.test SOA", "IN SOA ns.dns.example.test. hostmaster.example.test. 5 "),
            ("a.web.example.test AAAA", "status: NOERROR"),
            ("c.web.example.test", "status: NXDOMAIN"),
            ("example.org", "status: REFUSED"),
            ("+edns=1 web.example.test", "BADVERS"),
            ("+noedns +ignore big.example.test", "qr aa tc rd;"),
            ("+noedns big.example.test", "ANSWER: 100"),
            ("+bufsize=4096 +ignore big.example.test", "ANSWER: 100"),
        ] {
            let said = ask(program, discover.dns, words);
            assert!(said.contains(expected) && !said.contains("malformed"), "{words}: {said}");
        }
    }
}

#[test]
#[release_tier(covered_by = "guides::discovery")]
fn haproxy_loses_no_request_while_instances_come_and_go() {
    let haproxy = find_client("haproxy");
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let proxy = free_addr();
    let discover = tools.discover("");
    let page = std::fs::read_to_string(workspace().join("docs/discovery.md")).unwrap();
    let config = page.split("```").find(|block| block.contains("server-template")).unwrap();
    let config = config.replace("127.0.0.1:8600", &discover.dns.to_string());
    tools.write("cfg", &config.replace("127.0.0.1:8000", &proxy.to_string()));
    let start = |name| {
        let web = Listener::web(name);
        let register = tools.start(&format!("register {WEB} {} --check /", web.address), &[]);
        (web, register)
    };
    let a = start("a");
    let _haproxy = serve(&tools, haproxy, "-db -f cfg", proxy);
    expect_servers(proxy, &["a"]);
    let mut last = None;
    let load = || [(); 4].map(|()| get(proxy, "/").0);
    let codes = repeating(load, || {
        let b = start("b");
        let c = start("c");
        expect_servers(proxy, &["a", "b", "c"]);
        a.1.signal(Signal::TERM);
        b.1.signal(Signal::TERM);
        expect_servers(proxy, &["c"]);
        drop((a, b));
        let d = start("d");
        expect_servers(proxy, &["c", "d"]);
        c.1.signal(Signal::TERM);
        expect_servers(proxy, &["d"]);
        last = Some(d);
    });
    assert!(codes.iter().flatten().all(|code| *code == 200));
}

#[test]
fn prometheus_finds_and_scrapes_targets() {
    let prometheus = find_client("prometheus");
    let promtool = find_client("promtool");
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let address = free_addr();
    let discover = tools.discover("");
    let config = format!(
        "scrape_configs:\n- job_name: a\n  scrape_interval: 1s\n  http_sd_configs:\n  \
         - {{url: 'http://{}/prometheus/{WEB}', refresh_interval: 1s}}\n  relabel_configs:\n  \
         - {{action: labelmap, regex: '__meta_quorate_label_(.+)'}}\n",
        discover.http
    );
    tools.write("cfg", &config);
    let register = tools.start(&format!("register {WEB} {} --label zone=a", discover.http), &[]);
    let _server = serve(
        &tools,
        prometheus,
        &format!("--config.file=cfg --storage.tsdb.path=data --web.listen-address={address}"),
        address,
    );
    let api = |path: &str| {
        serde_json::from_str::<Value>(&get(address, &format!("/api/v1/{path}")).1)
            .unwrap_or_default()
    };
    wait_for("a sample", || {
        let sample = &api("query?query=quorate_discover_instances")["data"]["result"][0];
        sample["metric"]["zone"] == "a" && sample["value"][1] == "1"
    });
    register.signal(Signal::TERM);
    wait_for("no target", || api("targets")["data"]["activeTargets"] == Value::Array(vec![]));

    tools.write("metrics", &get(discover.http, "/metrics").1);
    let alerts = workspace().join("io-tokio/packaging/monitoring/alerts.yaml");
    let script = "\"$0\" check metrics <metrics && \"$0\" check rules \"$1\"";
    run(Command::new("sh").args(["-c", script]).args([promtool, alerts]).current_dir(&tools.dir));
}

#[test]
#[release_tier(covered_by = "registry::render::file_follows_keys_and_is_written_only_on_a_change")]
fn nginx_is_checked_and_reloaded_by_render() {
    let nginx = find_client("nginx");
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let proxy = free_addr();
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let folders = folders.map(|kind| format!("{kind}_temp_path {kind};")).concat();
    let servers = "{% for it in service('web.example.test') %}server {{ it.address }};{% endfor %}";
    let http = format!(
        "access_log off; {folders} upstream web {{ zone web 64k; {servers} }}\n\
         server {{ listen {proxy}; location / {{ proxy_pass http://web; }} }}"
    );
    tools.write(
        "t",
        &format!("daemon off; pid pid; error_log stderr; events {{}} http {{ {http} }}"),
    );
    let [a, b] = ["a", "b"].map(Listener::web);
    let register = |web: &Listener| tools.start(&format!("register {WEB} {}", web.address), &[]);
    let first = register(&a);
    tools.expect_addresses(&[&a.address.to_string()]);
    tools.run("render t cfg --once");
    let words = format!("-e stderr -p {}", tools.dir.path().display());
    let _nginx = serve(&tools, &nginx, &format!("{words} -c cfg"), proxy);
    let [check, reload] =
        ["-t", "-s reload"].map(|it| format!("{} {words} -c \"$1\" {it}", nginx.display()));
    let render = tools.start("render t cfg", &["--check", &check, "--reload", &reload]);
    let second = register(&b);
    expect_servers(proxy, &["a", "b"]);
    first.signal(Signal::TERM);
    expect_servers(proxy, &["b"]);
    // nginx refuses an upstream without servers.
    second.signal(Signal::TERM);
    render.wait_for_log("--check failed");
    assert!(tools.read("cfg").contains(&b.address.to_string()));
}

#[test]
fn endpoints_of_etcds_go_client_appear() {
    let client = go_client();
    let mut cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let discover = tools.discover("--source grpc:services");
    assert_steps(Command::new(client), &mut cluster, &["named_endpoints"]);
    let records = ["10 100 81 2001-db8--2--81", "10 7 80 a"].map(|it| format!("{it}.{WEB}"));
    discover.expect(WEB, Rtype::SRV, &[&records[0], &records[1]]);
    discover.expect(WEB, Rtype::A, &["192.0.2.1"]);
}

/// `coredns.txt` has keys, and questions with both answers where they differ.
#[test]
#[release_tier(covered_by = "registry::programs::dig_and_kdig_understand_the_answers")]
fn same_keys_give_the_records_of_coredns() {
    let coredns =
        find_at(target().join("coredns/coredns"), "no CoreDNS: .ci/clients --release builds it");
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let address = free_addr();
    let lines =
        include_str!("coredns.txt").lines().filter(|it| !it.is_empty() && !it.starts_with('#'));
    let (keys, questions): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with('/'));
    let pairs = keys.iter().map(|line| line.split_once(' ').unwrap());
    let pairs = pairs.map(|(key, value)| (format!("/skydns{key}"), value.into()));
    Api::new(cluster.members[0].client).put_all(pairs).unwrap();
    let zones = ["example.test", "in-addr.arpa"].map(|zone| format!("{zone}:{}", address.port()));
    let endpoint = cluster.endpoints();
    tools.write(
        "cfg",
        &format!("{} {{\nbind 127.0.0.1\netcd {{\nendpoint {endpoint}\n}}\n}}\n", zones.join(" ")),
    );
    let _coredns = serve(&tools, coredns, "-conf cfg", address);
    let discover = tools.discover("--zone in-addr.arpa");
    let mut wrong = Vec::new();
    for line in questions {
        let (question, expected) = line.split_once(" -> ").unwrap();
        let (theirs, ours) = expected.split_once(" | ").unwrap_or((expected, expected));
        let (name, kind) = question.split_once(' ').unwrap();
        let name = name.replace('@', "example.test");
        let answer = |server| {
            resolve(server, &name, kind.parse().unwrap()).join(", ").replace("example.test", "@")
        };
        let answers = [address, discover.dns]
            .map(answer)
            .map(|it| if it.is_empty() { "none".into() } else { it });
        if answers != [theirs, ours] {
            wrong.push(format!("{question} -> {}", answers.join(" | ")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
