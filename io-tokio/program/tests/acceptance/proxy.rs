//! `quorate grpc-proxy`: forwards every call, and renames keys of a namespace as etcd's proxy does.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Output};

use tempfile::TempDir;

use crate::linked;
use crate::support::ctl::Ctl;
use crate::support::following::Following;
use crate::support::round::{BURSTS, go_client};
use crate::support::secured::{Pki, as_client, flag, shown};
use crate::support::wire::get;
use crate::support::{
    Cluster, Options, free_addr, offline, reference_etcd, require_quorate, wait_for,
};

/// A running proxy, stopped when dropped.
struct Proxy {
    addr: SocketAddr,
    process: Following,
    _dir: TempDir,
}

impl Proxy {
    /// Starts a proxy of this program, or of Quorate, and waits until it is ready.
    fn start(program: Option<&Path>, flags: &[String]) -> Self {
        let addr = free_addr();
        let dir = TempDir::new().expect("a temporary directory");
        let mut command = Command::new(program.unwrap_or(linked().program.as_ref()));
        command.args(["grpc-proxy", "start"]).arg(format!("--listen-addr={addr}")).args(flags);
        command.arg(format!("--advertise-client-url={addr}")).current_dir(&dir);
        let process = Following::start(command);
        process.wait_for_log("started gRPC proxy");
        Self { addr, process, _dir: dir }
    }
}

fn with_scheme(addr: SocketAddr) -> String {
    format!("http://{addr}")
}

#[test]
fn every_kind_of_call_is_forwarded_to_secured_cluster() {
    let pki = Pki::new();
    let flags = [pki.flags(), Options::steady(&["--bcrypt-cost=4"]).flags].concat();
    let cluster = Cluster::start_with(3, &Options { flags });
    let direct = pki.ctl(&cluster);
    let nobody = pki.authority.issue("nobody", &as_client(12, ""));
    let flags = [
        format!("--endpoints={}", cluster.endpoints()),
        flag("cacert", &pki.authority.cert()),
        flag("cert", &nobody.cert),
        flag("key", &nobody.key),
    ];
    let proxy = Proxy::start(None, &flags);
    let newest = Ctl::newest(&cluster);
    for ctl in [Ctl::find(&cluster), newest] {
        let ctl = ctl.at(with_scheme(proxy.addr));
        assert_eq!(ctl.run(&["put", "a", "1"]), "OK\n");
        assert_eq!(ctl.run(&["get", "a"]), "a\n1\n");
        assert_eq!(
            ctl.run_with_input(&["txn"], "\nput b 2\nget a\n\n\n"),
            "SUCCESS\n\nOK\n\na\n1\n"
        );
        let watch = ctl.watch("w");
        direct.run(&["put", "w", "1"]);
        assert_eq!(watch.next_lines(3), ["PUT", "w", "1"]);
        let granted = ctl.run(&["lease", "grant", "60"]);
        let lease = granted.split(' ').nth(1).expect("an id");
        assert!(ctl.run(&["lease", "keep-alive", "--once", lease]).contains("keepalived"));
        assert_eq!(ctl.run(&["lock", "l", "true"]), "");
        assert_eq!(ctl.run(&["member", "list"]), direct.run(&["member", "list"]));
        assert!(ctl.run(&["endpoint", "status"]).contains(&proxy.addr.to_string()));
        let backup = pki.path("backup").display().to_string();
        assert!(ctl.run(&["snapshot", "save", &backup]).contains("aved"));
        let large = "x".repeat(1_600_000);
        let refused = ctl.fail_with_input(&["put", "large"], &large);
        assert!(refused.contains("larger than max") && refused.contains("1572864"), "{refused}");
        ctl.run(&["del", "w"]);
    }
    assert!(get(proxy.addr, "/health").1.contains("{\"health\":\"true\""));
    assert!(get(proxy.addr, "/metrics").1.contains("\netcd_server_has_leader 1"));
    let (_, own) = get(proxy.addr, "/proxy/metrics");
    assert!(!own.contains("quorate_proxy_calls_forwarded_total 0\n"));
    assert_eq!(get(proxy.addr, "/other").0, 404);

    direct.run(&["user", "add", "root:secret"]);
    direct.run(&["user", "grant-role", "root", "root"]);
    direct.run(&["auth", "enable"]);
    let by_proxy = Ctl::find(&cluster).at(with_scheme(proxy.addr));
    let refused = by_proxy.fail(&["get", "a"]);
    assert!(refused.contains("etcdserver: permission denied"), "{refused}");
    assert_eq!(by_proxy.run(&["get", "a", "--user=root:secret"]), "a\n1\n");
}

/// All clients of a proxy share its connection to a member.
#[test]
fn bursts_of_one_client_end_no_stream_of_another() {
    let client = go_client();
    let cluster = Cluster::start(1);
    let proxy = Proxy::start(None, &[format!("--endpoints={}", cluster.endpoints())]);
    let output = Command::new(client).arg(with_scheme(proxy.addr)).args(BURSTS).output();
    let output = output.expect("the client runs");
    let held = String::from_utf8_lossy(&output.stdout);
    let error_output = String::from_utf8_lossy(&output.stderr);
    assert_eq!(held.lines().collect::<Vec<_>>(), BURSTS, "{error_output}");
}

#[test]
#[release_tier(covered_by = "lasting_tools::ctl_and_proxy_leave_a_frozen_member")]
fn next_member_is_used_when_one_is_down() {
    let mut cluster = Cluster::start(3);
    let ctl = Ctl::find(&cluster);
    let proxy = Proxy::start(None, &[format!("--endpoints={}", cluster.endpoints())]);
    let ctl = ctl.at(with_scheme(proxy.addr));
    assert_eq!(ctl.run(&["put", "w", "first"]), "OK\n");
    let watch = ctl.follow(&["watch", "w", "--rev=2"]);
    assert_eq!(watch.next_lines(3), ["PUT", "w", "first"]);
    for (number, member) in cluster.members.iter_mut().enumerate() {
        member.kill();
        let value = number.to_string();
        wait_for("another member", || ctl.output(&["put", "w", &value]).status.success());
        // The put may have been repeated.
        while watch.next_lines(3)[2] != value {}
        member.start();
    }
}

#[test]
fn unlisted_members_are_discovered() {
    let mut cluster = Cluster::start(3);
    let ctl = Ctl::find(&cluster);
    let named = format!("--endpoints={}", cluster.members[0].url());
    let proxy = Proxy::start(None, &[named, "--endpoints-auto-sync-interval=1s".to_owned()]);
    proxy.process.wait_for_log("members changed");
    cluster.members[0].kill();
    let ctl = ctl.at(with_scheme(proxy.addr));
    wait_for("another member", || ctl.output(&["put", "a", "1"]).status.success());
}

#[test]
fn proxy_authenticates_its_clients() {
    let pki = Pki::new();
    let cluster = Cluster::start(1);
    let ctl = Ctl::find(&cluster);
    let member = &pki.member;
    let mut flags = vec![
        format!("--endpoints={}", cluster.endpoints()),
        flag("cert-file", &member.cert),
        flag("key-file", &member.key),
        flag("trusted-ca-file", &pki.authority.cert()),
    ];
    let proxy = Proxy::start(None, &flags);
    let ctl = ctl.at(format!("https://{}", proxy.addr));
    let known = ctl.with(shown(&pki.authority.cert(), &pki.client));
    assert_eq!(known.run(&["put", "a", "1"]), "OK\n");
    let trusting = ("ETCDCTL_CACERT".to_owned(), pki.authority.cert().display().to_string());
    ctl.with(vec![trusting]).fail(&["get", "a", "--command-timeout=2s"]);

    // Every client of the proxy would be root.
    flags.extend([flag("cert", &pki.client.cert), flag("key", &pki.client.key)]);
    let named = Command::new(linked().program)
        .args(["grpc-proxy", "start", "--listen-addr=127.0.0.1:0"])
        .args(&flags)
        .output()
        .expect("it runs");
    let errors = String::from_utf8_lossy(&named.stderr).into_owned();
    assert_eq!(named.status.code(), Some(1));
    assert!(errors.contains("cert has non empty Common Name (root)"), "{errors}");
}

/// Arguments and input of a command.
type Line = (&'static [&'static str], &'static str);

const LINES: &[Line] = &[
    (&["put", "a", "1"], ""),
    (&["put", "b", "2", "--prev-kv"], ""),
    (&["put", "b", "3", "--prev-kv"], ""),
    (&["put", "", "3"], ""),
    (&["get", "a"], ""),
    (&["get", "a", "c"], ""),
    (&["get", "", "--prefix"], ""),
    (&["get", "b", "--from-key"], ""),
    (&["get", "", "--from-key", "--keys-only"], ""),
    (&["get", "", "--prefix", "--count-only", "-w", "fields"], ""),
    (&["get", "a", "--prefix", "--order=DESCEND"], ""),
    (&["get", ""], ""),
    (&["txn"], "val(\"a\") = \"1\"\n\nput c 4 --prev-kv\nget \"\" --prefix\ndel b --prev-kv\n\n\n"),
    (&["txn"], "create(\"nothing\") > \"0\"\n\n\nget a\n\n"),
    (&["watch", "a", "--rev=2"], ""),
    (&["del", "a", "--prev-kv"], ""),
    (&["del", "c", "z", "--prev-kv"], ""),
    (&["del", "", "--prefix"], ""),
    (&["get", "", "--prefix"], ""),
    (&["compaction", "3"], ""),
    (&["get", "a", "--rev=2"], ""),
    (&["role", "add", "r"], ""),
    (&["role", "list"], ""),
    (&["user", "add", "u:p"], ""),
    (&["user", "get", "u"], ""),
    (&["auth", "status"], ""),
    (&["member", "remove", "123"], ""),
    (&["alarm", "list"], ""),
];

/// The outputs of commands through a proxy of this program, and the member's contents afterwards.
fn outputs_through(program: Option<&Path>) -> Vec<String> {
    let cluster = Cluster::start(1);
    let direct = Ctl::newest(&cluster);
    direct.run(&["put", "n", "before"]);
    direct.run(&["put", "ns0", "behind"]);
    let flags =
        [format!("--endpoints={}", cluster.members[0].client), "--namespace=ns/".to_owned()];
    let proxy = Proxy::start(program, &flags);
    let ctl = direct.at(proxy.addr.to_string());
    let mut outputs = Vec::new();
    for (words, typed) in LINES {
        if words[0] == "watch" {
            // The output up to the first put.
            outputs.push(ctl.follow(words).next_lines(3).join(" "));
            continue;
        }
        let Output { stdout, stderr, status } = ctl.output_with_input(words, typed);
        let error_output = String::from_utf8_lossy(&stderr).into_owned();
        let error_output = error_output.lines().rfind(|line| line.starts_with("Error: "));
        let out = String::from_utf8_lossy(&stdout).into_owned();
        let out: Vec<_> = out
            .lines()
            .filter(|line| {
                !["\"ClusterID\"", "\"MemberID\"", "\"RaftTerm\""]
                    .iter()
                    .any(|id| line.starts_with(id))
            })
            .collect();
        outputs.push(format!("{words:?}: {out:?} {error_output:?} {:?}", status.code()));
        outputs.push(direct.run(&["get", "", "--prefix"]));
    }
    // A lease shows only the keys of the namespace.
    let granted = ctl.run(&["lease", "grant", "600"]);
    let lease = granted.split(' ').nth(1).expect("an id").to_owned();
    ctl.run(&["put", "held", "v", &format!("--lease={lease}")]);
    direct.run(&["put", "foreign", "v", &format!("--lease={lease}")]);
    let held = ctl.json(&["lease", "timetolive", &lease, "--keys"]);
    outputs.push(held["keys"].to_string());
    outputs
}

#[test]
fn usage_is_forwarded_only_without_a_namespace() {
    require_quorate();
    let cluster = Cluster::start(1);
    let flags = [format!("--endpoints={}", cluster.endpoints()), "--namespace=ns/".to_owned()];
    let whole = Proxy::start(None, &flags[..1]);
    let part = Proxy::start(None, &flags);
    for words in ["usage", "clients", "limit", "log-level"] {
        offline::ctl(&whole.addr.to_string(), words).expect(words);
        let error = offline::ctl(&part.addr.to_string(), words).expect_err(words);
        assert!(error.contains("a proxy with --namespace refuses this call"), "{error}");
    }
}

#[test]
#[release_tier(covered_by = "io-tokio/tools/base/src/proxy/namespace/tests.rs")]
fn namespace_behaves_as_in_etcds_proxy() {
    let etcd = reference_etcd::find();
    let ours = outputs_through(None);
    let theirs = outputs_through(Some(&etcd));
    for (ours, theirs) in ours.iter().zip(&theirs) {
        assert_eq!(ours, theirs);
    }
    assert!(ours.contains(&"n\nbefore\nns/a\n1\nns0\nbehind\n".to_owned()), "{ours:?}");
}
