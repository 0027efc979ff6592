//! `quorate gateway`: one address for a whole cluster.

use std::net::SocketAddr;
use std::process::Command;

use crate::support::dns::NameServer;
use crate::support::following::Following;
use crate::support::pki::CertificateSpec;
use crate::support::secured::{Pki, flag};
use crate::support::{Cluster, free_addr, wait_for, wait_for_some};

/// A running gateway, stopped when dropped.
struct Relay {
    addr: SocketAddr,
    process: Following,
}

impl Relay {
    /// Starts a gateway with these flags, and waits until it is ready.
    fn start(flags: &[String], server: Option<&NameServer>) -> Self {
        let (addr, mut command) = (free_addr(), Command::new(env!("CARGO_BIN_EXE_quorate")));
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
fn connections_are_forwarded_to_reachable_members() {
    let pki = Pki::new();
    let mut cluster = Cluster::start_with(3, &pki.options());
    let ctl = pki.ctl(&cluster);
    let delay = "--retry-delay=300ms".to_owned();
    let relay = Relay::start(&[format!("--endpoints={}", cluster.endpoints()), delay], None);
    let by_relay = ctl.at(format!("https://{}", relay.addr));
    for number in 0..6 {
        assert_eq!(by_relay.run(&["put", "a", &number.to_string()]), "OK\n");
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
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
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
