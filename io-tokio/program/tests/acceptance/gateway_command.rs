//! `quorate gateway`: one address for a whole cluster.

use std::io::{ErrorKind, Read as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use crate::hung_disk::start_with_hang_files;
use crate::lasting_tools;
use crate::linked;
use crate::members::{change, dismiss, grow};
use crate::support::api::leader_of;
use crate::support::ctl::Ctl;
use crate::support::dns::NameServer;
use crate::support::following::Following;
use crate::support::pki::CertificateSpec;
use crate::support::secured::{Pki, flag};
use crate::support::wire::{Exchange, Next, SILENCE, ask};
use crate::support::{
    Cluster, DEADLINE, Options, free_addr, require_quorate, wait_for, wait_for_some,
};

/// A running gateway, stopped when dropped.
struct Relay {
    addr: SocketAddr,
    process: Following,
}

impl Relay {
    /// Starts a gateway with these flags, and waits until it is ready.
    fn start(flags: &[String], server: Option<&NameServer>) -> Self {
        let addr = free_addr();
        let mut command = Command::new(linked().program);
        command.args(["gateway", "start"]).arg(format!("--listen-addr={addr}")).args(flags);
        command.envs(server.map(NameServer::variable));
        let process = Following::start(command);
        process.wait_for_log("ready to proxy client requests");
        Self { addr, process }
    }

    fn has_logged(&self, text: &str) -> bool {
        self.process.error_output().contains(text)
    }
}

#[test]
#[release_tier(covered_by = "gateway_command::member_list_is_followed_and_outlives_a_restart")]
fn connections_are_forwarded_to_reachable_members() {
    let pki = Pki::new();
    let mut cluster = Cluster::start_with(3, &pki.options());
    let ctl = pki.ctl(&cluster);
    let delay = "--retry-delay=300ms".to_owned();
    let relay = Relay::start(&[format!("--endpoints={}", cluster.endpoints()), delay], None);
    let by_relay = ctl.at(format!("https://{}", relay.addr));
    for number in 0..6 {
        // The gateway resets its connections to a member that a busy machine holds up.
        change(&by_relay, &["put", "a", &number.to_string()]);
    }
    let watch = by_relay.watch("w");
    assert_eq!(ctl.run(&["put", "w", "1"]), "OK\n");
    assert_eq!(watch.next_lines(3), ["PUT", "w", "1"]);

    cluster.members[0].kill();
    wait_for("a member to be left out", || {
        by_relay.output(&["get", "a"]);
        relay.has_logged("deactivated endpoint")
    });
    for _ in 0..4 {
        assert_eq!(by_relay.run(&["get", "a", "--print-value-only"]), "5\n");
    }
    cluster.members[0].start();
    wait_for("a member to be back", || relay.has_logged("\"msg\":\"activated\""));
    cluster.members[1].kill();
    cluster.members[2].kill();
    wait_for("an answer of the one that is back", || {
        let got = by_relay.output(&["get", "a", "--consistency=s", "--print-value-only"]);
        got.stdout == b"5\n"
    });
    cluster.members[0].kill();
    by_relay.fail(&["get", "a", "--command-timeout=1s"]);
}

#[test]
fn frozen_member_loses_its_connections_without_credentials() {
    let pki = Pki::new();
    let cluster = Cluster::start_with(2, &Options::steady(&[]).and(&pki.flags()));
    let [first, second] = [0, 1].map(|number| cluster.members[number].client);
    let relay = Relay::start(&[format!("--endpoints={first},{second}")], None);
    relay.process.wait_for_log("only sees whether it runs");
    let mut connection = pki.secure(TcpStream::connect(relay.addr).unwrap());
    // On a busy machine, the reset may come already now.
    let _ = connection.conn.complete_io(&mut connection.sock);
    connection.sock.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
    // The connection is with one of them.
    let mut members = cluster.members.iter().cycle();
    wait_for("a reset", || {
        let member = members.next().unwrap();
        member.signal(Signal::STOP);
        let read = connection.read(&mut [0]);
        member.signal(Signal::CONT);
        read.is_err_and(|error| error.kind() != ErrorKind::WouldBlock)
    });
}

#[test]
fn frozen_member_keeps_the_connections_that_would_lose_a_watch() {
    require_quorate();
    let cluster = Cluster::start(3);
    let leader = leader_of(&cluster);
    let member = &cluster.members[(leader + 1) % 3];
    let relay = Relay::start(&[format!("--endpoints={}", cluster.endpoints())], None);
    let id = member.api().status().unwrap().header.unwrap().member_id.to_string();
    let mut watch = wait_for_some("a watch at that member", || {
        let create = br#"{"create_request":{"key":"dw=="}}"#;
        let mut watch = Exchange::start(relay.addr, "POST /v3/watch", "", create);
        assert_eq!(watch.status(), 200);
        watch.chunk().contains(&id).then_some(watch)
    });
    // A member that a busy machine holds up loses its turns, so only an answer proves the place.
    let mut plain = wait_for_some("a connection without streams at that member", || {
        let mut plain = Exchange::start(relay.addr, "POST /v3/kv/range", "", br#"{"key":"dw=="}"#);
        plain.status();
        plain.body().contains(&id).then_some(plain)
    });
    // Meanwhile, the member tells the gateway of the watch.
    assert_eq!(watch.next(2 * SILENCE), Next::Silence);
    member.signal(Signal::STOP);
    plain.wait_for_reset();
    member.signal(Signal::CONT);
    cluster.members[leader].api().put_until_acked("w", b"");
    assert!(watch.chunk().contains("events"));
}

#[test]
fn stale_member_gives_up_its_connections_and_gets_none_without_a_quorum() {
    require_quorate();
    let (mut cluster, hang_files) = start_with_hang_files();
    let leader = leader_of(&cluster);
    let [stale, other] = [1, 2].map(|step| (leader + step) % 3);
    let lease = format!(r#"{{"ID":{}}}"#, cluster.members[leader].api().grant(600).unwrap());
    let relay = Relay::start(&[format!("--endpoints={}", cluster.endpoints())], None);
    let id = cluster.members[stale].api().status().unwrap().header.unwrap().member_id;
    let renewal = "POST /v3/lease/keepalive";
    let mut relayed = wait_for_some("a connection to that member", || {
        let mut exchange = Exchange::start(relay.addr, renewal, "", lease.as_bytes());
        exchange.status();
        exchange.chunk().contains(&id.to_string()).then_some(exchange)
    });
    std::fs::write(&hang_files[stale], b"").unwrap();
    cluster.members[leader].api().put_until_acked("key", b"news");
    let length = lease.len();
    let again = format!("{renewal} HTTP/1.1\r\nhost: x\r\ncontent-length: {length}\r\n\r\n{lease}");
    wait_for("the gateway's word", || {
        assert_eq!(relayed.next(DEADLINE), Next::End);
        relayed.head.clear();
        relayed.send(again.as_bytes());
        relayed.status();
        relayed.chunk();
        relayed.head.contains("connection: close")
    });
    let mut direct = Exchange::start(cluster.members[stale].client, renewal, "", lease.as_bytes());
    direct.status();
    assert!(!direct.head.contains("connection: close"), "it may have no other member");

    wait_for("the news", || cluster.members[other].api().range_all(true).unwrap().count == 1);
    cluster.members[leader].kill();
    let deactivated = format!("{}\",\"error\":\"it cannot serve", cluster.members[other].client);
    relay.process.wait_for_log(&deactivated);
    let read = br#"{"key":"a2V5","serializable":true}"#;
    let is_new = |_| ask(relay.addr, "POST /v3/kv/range", "", read).1.contains(r#""count":"1""#);
    // On a busy machine, the gateway rightly takes the stale member while the other one is slow to
    // answer. Without a preference, connections would alternate between the two.
    wait_for("four new answers in a row", || (0..4).all(is_new));
}

#[test]
fn member_list_is_followed_and_outlives_a_restart() {
    let mut cluster = Cluster::start(1);
    let ctl = Ctl::find(&cluster);
    let state = flag("state-file", &cluster.dir().join("gateway"));
    let flags = [format!("--endpoints={}", cluster.endpoints()), state];
    let relay = Relay::start(&flags, None);
    let watch = lasting_tools::ctl(&relay.addr.to_string(), &["watch", "a", "--rev=1"]);
    let new = cluster.prepare_joiner(1);
    grow(&ctl, &mut cluster, new);
    relay.process.wait_for_log(&cluster.members[1].url());
    dismiss(&ctl, &mut cluster, 0);
    cluster.members[0].api().put_until_acked("a", b"1");
    assert_eq!(watch.next_lines(3), ["PUT", "a", "1"]);
    drop(relay);
    let relay = Relay::start(&flags, None);
    assert_eq!(ctl.at(relay.addr.to_string()).run(&["get", "a"]), "a\n1\n");
}

#[test]
fn members_from_srv_records_need_certificate_of_the_domain() {
    let server = NameServer::start();
    let pki = Pki::new();
    let cluster = Cluster::start_with(1, &pki.options());
    let ctl = pki.ctl(&cluster);
    let client = cluster.members[0].client.port();
    server.put("_etcd-client-ssl._tcp.example.test", &[client]);
    server.put("_etcd-client._tcp.example.test", &[1]);
    let flags = [
        "--discovery-srv=example.test".to_owned(),
        "--endpoints=127.0.0.1:1".to_owned(),
        flag("trusted-ca-file", &pki.authority.cert()),
    ];
    let get = ["get", "a", "--command-timeout=2s"];
    // A gateway logs another reason if the member is slow to show its certificate.
    let start = || Relay::start(&flags, Some(&server));
    let relay =
        wait_for_some("a check", || Some(start()).filter(|it| it.has_logged("not example.test")));
    assert!(relay.has_logged("is insecure"));
    ctl.at(format!("https://{}", relay.addr)).fail(&get);

    let hosts = &["localhost", "127.0.0.1", "example.test"];
    pki.authority
        .issue("member", &CertificateSpec { serial: 20, hosts, ..CertificateSpec::default() });
    wait_for("the new certificate", || {
        let relay = start();
        let by_relay = ctl.at(format!("https://{}", relay.addr));
        by_relay.output(&get).status.success()
    });
}

/// The exit code and message for invalid arguments.
fn refusal(words: &[&str], server: &NameServer) -> (Option<i32>, String) {
    let mut command = Command::new(linked().program);
    command.arg("gateway").args(words).envs([server.variable()]);
    let output = command.output().expect("it runs");
    let printed = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&printed).into_owned())
}

#[test]
fn invalid_arguments_are_refused() {
    let server = NameServer::start();
    let (code, printed) = refusal(&[], &server);
    assert_eq!(code, Some(0));
    assert!(printed.contains("start"), "{printed}");
    // So long a name exists nowhere, and no name server is asked for it.
    let unknown = "x".repeat(64);
    let [listen, endpoint] = ["listen-addr", "endpoints"].map(|it| format!("--{it}={unknown}:1"));
    let itself = ["start", "--listen-addr=127.0.0.1:12", "--endpoints=http://localhost:12"];
    for (words, why) in [
        (&["start", "--endpoints=nowhere"][..], "error parsing endpoint \"nowhere\""),
        (&["start", &listen], "failed to resolve listen address"),
        (&["start", &endpoint], "failed to resolve endpoint host"),
        (&itself, "should not resolve to the gateway listen addr"),
        (&["start", "--nope"], "--nope"),
        (&["start", "--discovery-srv=example.test", "--trusted-ca-file=/no"], "example.test"),
    ] {
        let (code, printed) = refusal(words, &server);
        assert_eq!(code, Some(1), "{printed}");
        assert!(printed.contains(why), "{printed}");
    }
}
