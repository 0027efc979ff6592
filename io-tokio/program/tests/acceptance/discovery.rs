//! Members find each other through a discovery service, which runs on another server, or through
//! DNS records, without `--initial-cluster`.

use std::process::{Command, Output};
use std::time::Duration;

use crate::linked;
use crate::support::api::agreed_state;
use crate::support::dns::NameServer;
use crate::support::pki::CertificateSpec;
use crate::support::secured::{Pki, flag, shown};
use crate::support::{Cluster, DEADLINE, Member, Options, let_pass, wait_for};

const SIZE: usize = 3;
const GET_BRIEFLY: [&str; 4] = ["get", "k", "--command-timeout=2s", "--dial-timeout=2s"];

/// Members, not started, that will use the same discovery token.
fn prepare(service: &Cluster, token: &str, size: usize) -> Cluster {
    let endpoints = format!("--discovery-endpoints={}", service.endpoints());
    prepare_with(vec![format!("--discovery-token={token}"), endpoints], size)
}

/// Members, not started, with these flags and without `--initial-cluster`.
fn prepare_with(flags: Vec<String>, size: usize) -> Cluster {
    let mut cluster = Cluster::prepare(0, &Options::calm(&[]).and(&flags));
    cluster.members = (0..size).map(|number| cluster.prepare_joiner(number)).collect();
    cluster
}

fn set_size(service: &Cluster, token: &str, size: &str) {
    let key = format!("/_etcd/registry/{token}/_config/size");
    service.members[0].api().put(&key, size.into()).expect("the service runs");
}

/// Starts a member, which must fail with this message.
fn assert_refused(member: &mut Member, why: &str) {
    let log = member.fail_to_start();
    assert!(log.contains(why), "{log}");
}

#[test]
fn members_discover_each_other_and_extra_ones_are_refused() {
    let service = Cluster::start(1);
    set_size(&service, "t", &SIZE.to_string());
    let mut cluster = prepare(&service, "t", SIZE + 1);
    let mut late = cluster.members.pop().expect("one more");
    cluster.start_all();
    cluster.members[0].api().put_until_acked("k", b"v");
    let (kvs, _) = agreed_state(&cluster, 0);
    assert_eq!(kvs.len(), 1);
    assert_refused(&mut late, "cluster is full");

    // A member that has joined before does not need the service.
    drop(service);
    cluster.members[0].restart();
    assert_eq!(agreed_state(&cluster, 0).0, kvs);
}

#[test]
fn member_that_waits_for_others_can_be_stopped() {
    let service = Cluster::start(1);
    set_size(&service, "t", "2");
    let mut cluster = prepare(&service, "t", 1);
    let waiting = &mut cluster.members[0];
    waiting.spawn();
    waiting.wait_for_log("waiting for peers");
    waiting.stop();
}

#[test]
fn token_without_size_is_refused() {
    let service = Cluster::start(1);
    let mut cluster = prepare(&service, "t", 1);
    assert_refused(&mut cluster.members[0], "size key not found");
    set_size(&service, "t", "many");
    assert_refused(&mut cluster.members[0], "size key is bad");
    set_size(&service, "t", "1");
    cluster.members[0].start();
}

#[test]
#[release_tier(covered_by = "discovery::members_discover_each_other_and_extra_ones_are_refused")]
fn discovery_works_with_tls_and_password() {
    let pki = Pki::new();
    let service = Cluster::start_with(1, &pki.options().and(&["--bcrypt-cost=4"]));
    let ctl = pki.ctl(&service);
    ctl.run(&["put", "/_etcd/registry/t/_config/size", "2"]);
    ctl.run(&["user", "add", "root:secret"]);
    ctl.run(&["user", "grant-role", "root", "root"]);
    ctl.run(&["auth", "enable"]);
    // The certificate is for another host.
    let host =
        pki.authority.issue("host", &CertificateSpec { serial: 12, ..CertificateSpec::default() });
    let prepare = |password: &str, files: &[String], size| {
        let endpoint = service.members[0].client;
        let user = format!("--discovery-user=root:{password}");
        let known = vec![
            "--discovery-token=t".to_owned(),
            // Certificate files imply TLS.
            format!("--discovery-endpoints={endpoint}"),
            user,
        ];
        prepare_with([known, files.to_vec()].concat(), size)
    };
    let files = [
        flag("discovery-cacert", &pki.authority.cert()),
        flag("discovery-cert", &host.cert),
        flag("discovery-key", &host.key),
    ];
    let mut wrong = prepare("wrong", &files, 1);
    assert_refused(&mut wrong.members[0], "authentication failed, invalid user ID or password");
    let mut half = prepare("secret", &files[..2], 1);
    assert_refused(&mut half.members[0], "KeyFile and CertFile must both be present");
    let mut unknown = prepare("secret", &files[..1], 1);
    unknown.members[0].spawn();
    unknown.members[0].wait_for_log("error reading server preface");

    let mut cluster = prepare("secret", &files, 2);
    cluster.start_all();
    cluster.members[1].api().put_until_acked("k", b"v");
    assert_eq!(agreed_state(&cluster, 0).0.len(), 1);
}

/// Members, not started, that search for each other through DNS records of a domain.
fn prepare_by_records(server: &NameServer, flags: Vec<String>) -> Cluster {
    let named = ["--discovery-srv=example.test".to_owned()];
    let mut cluster = prepare_with([&named[..], &flags].concat(), SIZE);
    for member in &mut cluster.members {
        member.env.push(server.variable());
    }
    cluster
}

fn ports(members: &[Member], port: impl Fn(&Member) -> u16) -> Vec<u16> {
    members.iter().map(port).collect()
}

/// Runs the client tool with a domain.
fn ctl(server: &NameServer, env: &[(String, String)], words: &[&str]) -> Output {
    let mut command = Command::new(linked().program);
    let timeouts = ["dial", "command"].map(|it| format!("--{it}-timeout={}s", DEADLINE.as_secs()));
    command.args(["ctl", "-d", "example.test"]).args(timeouts).args(words);
    command.envs([server.variable()]).envs(env.iter().cloned()).output().expect("the tool runs")
}

#[test]
fn members_and_clients_use_srv_records() {
    let server = NameServer::start();
    let mut cluster = prepare_by_records(&server, Vec::new());
    let peers = ports(&cluster.members, |member| member.peer.port());
    assert_refused(&mut cluster.members[0], "lookup _etcd-server._tcp.example.test: no such host");
    server.put("_etcd-server._tcp.example.test", &peers[1..]);
    assert_refused(
        &mut cluster.members[0],
        "cannot find local etcd member \\\"m0\\\" in SRV records",
    );
    // The server at this port does not use TLS.
    server.put("_etcd-server-ssl._tcp.example.test", &peers[..1]);
    assert_refused(&mut cluster.members[0], "ignored an SRV record");
    server.put("_etcd-server-ssl._tcp.example.test", &[]);
    server.put("_etcd-server._tcp.example.test", &peers);
    cluster.start_all();
    // If the founders' data differed, an alarm would refuse the put below after this time.
    let_pass(Duration::from_secs(14));

    let clients = ports(&cluster.members, |member| member.client.port());
    let nobody = ctl(&server, &[], &["get", "k"]);
    assert_eq!(nobody.status.code(), Some(1));
    let told = String::from_utf8_lossy(&nobody.stderr).into_owned();
    assert!(
        told.contains("dns lookup errors: lookup _etcd-client-ssl._tcp.example.test"),
        "{told}"
    );
    server.put("_etcd-client._tcp.example.test", &clients);
    let put = ctl(&server, &[], &["put", "k", "v"]);
    assert_eq!(String::from_utf8_lossy(&put.stdout), "OK\n");
    let status = ctl(&server, &[], &["endpoint", "status"]);
    assert_eq!(String::from_utf8_lossy(&status.stdout).lines().count(), SIZE);
    let secure = ["--insecure-discovery=false", "--endpoints=127.0.0.1:1"];
    let left = ctl(&server, &[], &[&secure[..], &GET_BRIEFLY].concat());
    let told = String::from_utf8_lossy(&left.stderr).into_owned();
    assert_eq!(told.matches("ignoring discovered insecure endpoint").count(), SIZE, "{told}");

    // A member that has joined before does not need the records.
    server.put("_etcd-server._tcp.example.test", &[]);
    cluster.members[0].restart();
    assert_eq!(agreed_state(&cluster, 0).0.len(), 1);
}

#[test]
fn named_cluster_of_a_domain_is_discovered_with_tls() {
    let server = NameServer::start();
    let pki = Pki::new();
    let hosts = &["localhost", "127.0.0.1", "example.test"];
    pki.authority
        .issue("member", &CertificateSpec { serial: 20, hosts, ..CertificateSpec::default() });
    let named = vec!["--discovery-srv-name=blue".to_owned()];
    let mut cluster = prepare_by_records(&server, [pki.flags(), named].concat());
    let peers = ports(&cluster.members, |member| member.peer.port());
    server.put("_etcd-server-ssl-blue._tcp.example.test", &peers);
    cluster.start_all();
    let clients = ports(&cluster.members, |member| member.client.port());
    server.put("_etcd-client-ssl-blue._tcp.example.test", &clients);
    let files = shown(&pki.authority.cert(), &pki.client);
    let wary = ["--discovery-srv-name=blue", "--insecure-discovery=false"];
    let put = ctl(&server, &files, &[&wary[..], &["put", "k", "v"]].concat());
    assert_eq!(String::from_utf8_lossy(&put.stdout), "OK\n");
    // Server certificates must name the domain, because DNS is not trusted.
    pki.authority.issue("member", &CertificateSpec { serial: 21, ..CertificateSpec::default() });
    wait_for("a certificate that names another", || {
        let got = ctl(&server, &files, &[&wary[..], &GET_BRIEFLY].concat());
        String::from_utf8_lossy(&got.stderr).contains("not example.test")
    });
}
