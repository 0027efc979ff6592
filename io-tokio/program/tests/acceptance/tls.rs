//! TLS between real processes: which clients and members are admitted. `secured_cluster.rs` tests
//! the replacement of certificates in a running cluster.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;

use quorate_test_harness::missing;
use tempfile::TempDir;

use crate::members::change;
use crate::support::api::Api;
use crate::support::ctl::Ctl;
use crate::support::net::Net;
use crate::support::pki::{Authority, CertificateSpec, Issued, replace};
use crate::support::secured::{Pki, as_client, flag, health, shown};
use crate::support::{self, Cluster, Options, wait_for};

/// Makes etcdctl give up soon: it retries a connection that is refused.
const GET_BRIEFLY: [&str; 4] = ["get", "k", "--command-timeout=1s", "--dial-timeout=1s"];

#[test]
fn only_clients_with_trusted_certificates_are_admitted() {
    let pki = Pki::new();
    let cluster = Cluster::start_with(1, &pki.options());
    let ctl = pki.ctl(&cluster);
    assert_eq!(ctl.run(&["put", "a", "1"]), "OK\n");
    assert_eq!(ctl.run(&["get", "a", "--print-value-only"]), "1\n");
    let watch = ctl.follow(&["watch", "a", "--rev=2"]);
    assert_eq!(watch.next_lines(3), ["PUT", "a", "1"]);
    let status = ctl.json(&["endpoint", "status"]);
    assert!(status[0]["Endpoint"].as_str().unwrap().starts_with("https://"));
    ctl.run(&["endpoint", "health"]);
    assert!(ctl.run(&["member", "list"]).contains("https://"));
    let backup = pki.path("backup").display().to_string();
    assert!(ctl.run(&["snapshot", "save", &backup]).contains("Snapshot saved"));

    let nobody = Ctl::find(&cluster);
    let trusting = ("ETCDCTL_CACERT".to_owned(), pki.authority.cert().display().to_string());
    let untrusted = Authority::new(pki.dir.path(), "untrusted");
    let other = shown(&pki.authority.cert(), &untrusted.issue("other", &as_client(12, "root")));
    let plain = nobody.at(cluster.endpoints().replace("https", "http"));
    for (client, reason) in [
        (nobody.with(vec![trusting]), "client didn't provide a certificate; give it one"),
        (nobody.with(other), "x509: certificate signed by unknown authority; add"),
        (plain, "first record does not look like a TLS handshake; use an https URL"),
    ] {
        // Every call must fail. The reason in the log shows that one has reached the member.
        wait_for(reason, || {
            client.fail(&GET_BRIEFLY);
            cluster.members[0].log().contains(reason)
        });
    }
    nobody.with(shown(&untrusted.cert(), &pki.client)).fail(&GET_BRIEFLY);
    let log = cluster.members[0].log();
    assert!(log.contains("rejected connection on client endpoint"));
    assert!(log.contains("serving client traffic securely"));
}

#[test]
#[release_tier(covered_by = "tls::large_responses_and_snapshots_pass_through_tls")]
fn three_members_survive_the_death_of_each() {
    let pki = Pki::new();
    let mut cluster = Cluster::start_with(3, &pki.options());
    let ctl = pki.ctl(&cluster);
    for number in 0..3 {
        change(&ctl, &["put", "n", &number.to_string()]);
        cluster.members[number].kill();
        let others = [&cluster.members[(number + 1) % 3], &cluster.members[(number + 2) % 3]];
        let ctl = ctl.at(others.map(|member| member.url()).join(","));
        change(&ctl, &["put", "m", "x"]);
        assert_eq!(ctl.run(&["get", "n", "--print-value-only"]), format!("{number}\n"));
        cluster.members[number].start();
    }
    for member in &cluster.members {
        assert_eq!(ctl.at(member.url()).run(&["get", "n", "--print-value-only"]), "2\n");
        assert!(!member.log().contains("rejected connection"));
    }
}

/// Large answers, and a snapshot for a member that is far behind.
#[test]
fn large_responses_and_snapshots_pass_through_tls() {
    let pki = Pki::new();
    let short_log = ["--snapshot-count=10", "--snapshot-catchup-entries=5"];
    let mut cluster = Cluster::start_with(3, &Options::steady(&short_log).and(&pki.flags()));
    let ctl = pki.ctl(&cluster).at(cluster.members[0].url());
    let late = ctl.at(cluster.members[2].url());
    let api = Api::new(pki.port(cluster.members[0].client));
    cluster.members[2].kill();
    api.put_until_acked("before", b"");
    let missed = api.status().expect("it serves").raft_index;
    let value = |number: u8| char::from(b'A' + number).to_string().repeat(200_000);
    api.put_each((0..24).map(|number| (format!("k{number:02}"), value(number).into())));
    cluster.members[..2].iter().for_each(|member| member.wait_for_log_cut(missed + 5));
    cluster.members[2].start();
    let all: String = (0..24).map(|number| value(number) + "\n").collect();
    let get = ["get", "k", "--prefix", "--print-value-only"];
    let get_locally = [&get[..], &["--consistency=s"]].concat();
    wait_for("the whole state", || late.output(&get_locally).stdout == all.as_bytes());
    assert!(ctl.run(&get) == all);
    let has_sent = |member: &support::Member| member.log().contains("sent database snapshot");
    wait_for("a snapshot in a log", || cluster.members.iter().any(has_sent));
}

#[test]
fn revoked_client_keeps_open_connection_and_invalid_files_are_ignored() {
    let pki = Pki::new();
    let cluster = Cluster::start_with(1, &pki.options_with_list());
    let ctl = pki.ctl(&cluster);
    let revoked = pki.authority.issue("revoked", &as_client(41, "root"));
    let revoked_ctl = ctl.with(shown(&pki.authority.cert(), &revoked));
    let watch = revoked_ctl.watch("k");
    let assert_heard = |value: &str| {
        assert_eq!(ctl.run(&["put", "k", value]), "OK\n");
        assert_eq!(watch.next_lines(3), ["PUT", "k", value]);
    };
    assert_heard("1");
    replace(&pki.path("list"), &pki.authority.revoke(&[99, 41]));
    wait_for("the revoked client to be refused", || {
        let is_refused = !revoked_ctl.output(&GET_BRIEFLY).status.success();
        is_refused && cluster.members[0].log().contains("certificate revoked")
    });
    assert_heard("2");

    replace(&pki.member.cert, b"nothing");
    wait_for("a warning", || {
        ctl.run(&["get", "k"]);
        cluster.members[0].log().contains("TLS files have changed and cannot be used")
    });
    assert_heard("3");
}

const HEALTHY: &str = "\"health\":\"true\"";

#[test]
#[release_tier(covered_by = "io-tokio/src/tls/tests.rs")]
fn peers_are_checked_by_revocation_list_name_and_address() {
    let pki = Pki::new();
    let named = pki
        .authority
        .issue("named", &CertificateSpec { common_name: "m", ..CertificateSpec::default() });
    let elsewhere =
        CertificateSpec { serial: 7, hosts: &["192.0.2.1"], ..CertificateSpec::default() };
    let elsewhere = pki.authority.issue("elsewhere", &elsewhere);
    let pair = |issued: &Issued| {
        vec![flag("peer-client-cert-file", &issued.cert), flag("peer-client-key-file", &issued.key)]
    };
    let list = pki.path("list");
    replace(&list, &pki.authority.revoke(&[10]));
    for (flags, reason) in [
        (vec![flag("peer-crl-file", &list)], "certificate revoked: its serial number"),
        (vec!["--peer-cert-allowed-cn=n".to_owned()], "client certificate authentication failed"),
        (pair(&elsewhere), "tls: 127.0.0.1 does not match any of DNSNames"),
    ] {
        let mut cluster = Cluster::prepare(3, &pki.options().and(&flags));
        cluster.members.iter_mut().for_each(support::Member::spawn);
        cluster.members[0].wait_for_log(reason);
        assert!(!cluster.members[0].log().contains(support::READY));
    }
    let mut flags = pki.flags();
    flags.retain(|flag| !flag.starts_with("--peer-cert") && !flag.starts_with("--peer-key"));
    flags.extend([flag("peer-cert-file", &named.cert), flag("peer-key-file", &named.key)]);
    flags.push("--peer-cert-allowed-cn=m".to_owned());
    drop(Cluster::start_with(3, &Options { flags }));
    let skipping = pki.options().and(&["--peer-skip-client-san-verification"]);
    drop(Cluster::start_with(3, &skipping.and(&pair(&elsewhere))));
}

#[test]
fn members_generate_their_own_certificates() {
    let cluster = Cluster::start_steady(3, &["--auto-tls", "--peer-auto-tls"]);
    let ctl = Ctl::find(&cluster);
    let blind = ["--insecure-transport=false", "--insecure-skip-tls-verify"];
    assert_eq!(ctl.run(&[&["put", "a", "1"][..], &blind].concat()), "OK\n");
    // The certificate is its own authority.
    let made = cluster.members[0].data_dir.join("fixtures/client/cert.pem");
    let trusting = ("ETCDCTL_CACERT".to_owned(), made.display().to_string());
    let ctl = ctl.at(cluster.members[0].url()).with(vec![trusting]);
    assert_eq!(ctl.run(&["get", "a", "--print-value-only"]), "1\n");
}

#[test]
fn one_port_serves_tls_and_plain_and_metrics_need_certificates() {
    let pki = Pki::new();
    let mut cluster = Cluster::prepare(1, &pki.options());
    let member = &mut cluster.members[0];
    let client = member.client;
    let metrics = support::free_addr();
    member.replace_flag("listen-client-urls", &format!("http://{client},https://{client}"));
    member.replace_flag("listen-metrics-urls", &format!("https://{metrics}"));
    member.start();
    let ctl = pki.ctl(&cluster);
    assert_eq!(ctl.run(&["put", "a", "1"]), "OK\n");
    let plain = Ctl::find(&cluster).at(format!("http://{client}"));
    assert_eq!(plain.run(&["get", "a", "--print-value-only"]), "1\n");
    let connect = |address: SocketAddr| TcpStream::connect(address).unwrap();
    assert!(health(connect(client)).contains(HEALTHY));
    assert!(health(pki.secure(connect(client))).contains(HEALTHY));
    assert!(health(pki.secure(connect(metrics))).contains(HEALTHY));
    assert!(!health(connect(metrics)).contains("HTTP/1.1 200"));
}

#[test]
fn unix_sockets_serve_with_and_without_tls() {
    let pki = Pki::new();
    let dir = TempDir::with_prefix("unix").unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let schemes: &[&str] = if support::is_quick() { &["unix"] } else { &["unix", "unixs"] };
    for &scheme in schemes {
        let flags = if scheme == "unixs" { pki.flags() } else { Vec::new() };
        let mut cluster = Cluster::prepare(3, &Options::steady(&[]).and(&flags));
        let peers: Vec<_> =
            (0..3).map(|n| format!("{scheme}://{}", path(&format!("p{n}")))).collect();
        let all: Vec<_> = peers.iter().enumerate().map(|(n, url)| format!("m{n}={url}")).collect();
        for (number, member) in cluster.members.iter_mut().enumerate() {
            let client = format!("{scheme}://{}", path(&format!("c{number}")));
            member.replace_flag("listen-client-urls", &client);
            member.replace_flag("advertise-client-urls", &client);
            member.replace_flag("listen-peer-urls", &peers[number]);
            member.replace_flag("initial-advertise-peer-urls", &peers[number]);
            member.replace_flag("initial-cluster", &all.join(","));
        }
        cluster.start_prepared();
        let connect = || UnixStream::connect(path("c1")).unwrap();
        if scheme == "unixs" {
            assert!(health(pki.secure(connect())).contains(HEALTHY));
        } else {
            let ctl = Ctl::find(&cluster).at(format!("unix://{}", path("c1")));
            assert_eq!(ctl.run(&["put", "a", "1"]), "OK\n");
        }
        // Files of a killed member do not prevent the next start.
        cluster.members[1].kill();
        assert!(fs::exists(path("c1")).unwrap());
        cluster.members[1].start();
        cluster.members[1].stop();
        assert!(!fs::exists(path("c1")).unwrap(), "it goes with who listened there");
    }
}

/// In a network of its own, where all interfaces are the test's.
#[test]
fn tls_works_over_ipv6() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        missing("no IPv6 on loopback");
    }
    let pki = Pki::new();
    let mut cluster = Cluster::prepare(3, &Options::steady(&[]).and(&pki.flags()));
    let ports: Vec<_> = cluster.members.iter().map(|m| (m.client.port(), m.peer.port())).collect();
    let url = |port: u16| format!("https://[::1]:{port}");
    let all: Vec<_> = (0..3).map(|n| format!("m{n}={}", url(ports[n].1))).collect();
    for (member, (client, peer)) in cluster.members.iter_mut().zip(&ports) {
        // This address covers all local ones, of IPv4 and IPv6.
        member.replace_flag("listen-client-urls", &format!("https://0.0.0.0:{client}"));
        member.replace_flag("advertise-client-urls", &url(*client));
        member.replace_flag("listen-peer-urls", &url(*peer));
        member.replace_flag("initial-advertise-peer-urls", &url(*peer));
        member.replace_flag("initial-cluster", &all.join(","));
    }
    let ctl = pki.ctl(&cluster);
    Net::build(1).within(0, || {
        cluster.start_prepared();
        assert_eq!(ctl.at(url(ports[0].0)).run(&["put", "a", "1"]), "OK\n");
        let by_ipv4 = ctl.at(format!("https://127.0.0.1:{}", ports[1].0));
        assert_eq!(by_ipv4.run(&["get", "a", "--print-value-only"]), "1\n");
    });
}
