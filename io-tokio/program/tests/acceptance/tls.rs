//! TLS between real processes: which clients and members are admitted. `secured_cluster.rs` tests
//! the replacement of certificates in a running cluster.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use quorate_test_harness::missing;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::ctl::Ctl;
use crate::support::pki::{Authority, CertificateSpec, Issued, replace};
use crate::support::secured::{Pki, as_client, flag, health, secured, shown};
use crate::support::{self, Cluster, Options, assert_eventually, wait_for};

/// Time in which changed files must be noticed on a busy machine.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);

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
    let variable = |path: PathBuf| ("ETCDCTL_CACERT".to_owned(), path.display().to_string());
    let nameless = nobody.with(vec![variable(pki.authority.cert())]);
    nameless.fail(&["get", "a", "--command-timeout=2s"]);
    let untrusted = Authority::new(pki.dir.path(), "untrusted");
    let other = untrusted.issue("other", &as_client(12, "root"));
    nobody.with(shown(&pki.authority.cert(), &other)).fail(&["get", "a", "--command-timeout=2s"]);
    nobody.with(shown(&untrusted.cert(), &pki.client)).fail(&["get", "a", "--command-timeout=2s"]);
    let plain = nobody.at(cluster.endpoints().replace("https", "http"));
    plain.fail(&["get", "a", "--command-timeout=2s"]);
    let log = cluster.members[0].log();
    for reason in [
        "client didn't provide a certificate; give it one",
        "x509: certificate signed by unknown authority; add",
        "first record does not look like a TLS handshake; use an https URL",
    ] {
        assert!(log.contains(reason), "{reason}");
    }
    assert!(log.contains("rejected connection on client endpoint"));
    assert!(log.contains("serving client traffic securely"));
}

#[test]
fn three_members_survive_the_death_of_each() {
    let pki = Pki::new();
    let mut cluster = Cluster::start_with(3, &pki.options());
    let ctl = pki.ctl(&cluster);
    let put_through = |ctl: &Ctl, key: &str, value: &str| {
        assert_eventually(&"OK\n".to_owned(), || {
            String::from_utf8_lossy(&ctl.output(&["put", key, value]).stdout).into_owned()
        });
    };
    for number in 0..3 {
        put_through(&ctl, "n", &number.to_string());
        cluster.members[number].kill();
        let others = [&cluster.members[(number + 1) % 3], &cluster.members[(number + 2) % 3]];
        let ctl = ctl.at(others.map(|member| member.url()).join(","));
        put_through(&ctl, "m", "x");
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
    let few = ["--snapshot-count=10", "--snapshot-catchup-entries=5"].map(str::to_owned);
    let options = Options { flags: [&pki.flags()[..], &few].concat() };
    let mut cluster = Cluster::start_with(3, &options);
    let ctl = pki.ctl(&cluster);
    let ctl = ctl.at([cluster.members[0].url(), cluster.members[1].url()].join(","));
    let late = ctl.at(cluster.members[2].url());
    let asked = ["get", "k", "--prefix", "--print-value-only"];
    let sent = |member: &support::Member| member.log().contains("sent database snapshot");
    // A log is cut only after the store has synced. Until then entries bring the member up to date.
    let needed_snapshot = (0..10).any(|round| {
        cluster.members[2].kill();
        let value = |number: u8| char::from(b'A' + number + round).to_string().repeat(200_000);
        for number in 0..24 {
            let put = ctl.run_with_input(&["put", &format!("k{number:02}")], &value(number));
            assert_eq!(put, "OK\n");
        }
        std::thread::sleep(Duration::from_millis(200) * u32::from(round));
        cluster.members[2].start();
        let all: String = (0..24).map(|number| value(number) + "\n").collect();
        wait_for("the whole state", || {
            let read = late.output(&[&asked[..], &["--consistency=s"]].concat());
            read.stdout == all.as_bytes()
        });
        assert!(ctl.run(&asked) == all);
        cluster.members[..2].iter().any(sent)
    });
    assert!(needed_snapshot);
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
        !revoked_ctl.output(&["get", "k", "--command-timeout=2s"]).status.success()
    });
    assert_heard("2");

    replace(&pki.member.cert, b"nothing");
    let error_output = "TLS files have changed and cannot be used";
    wait_for("a error_output", || {
        ctl.run(&["get", "k"]);
        cluster.members[0].log().contains(error_output)
    });
    assert_heard("3");
}

const HEALTHY: &str = "\"health\":\"true\"";

#[test]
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
        let options = Options { flags: [pki.flags(), flags].concat() };
        let mut cluster = Cluster::prepare(3, &options);
        cluster.members.iter_mut().for_each(support::Member::spawn);
        wait_for(reason, || cluster.members[0].log().contains(reason));
        assert!(!cluster.members[0].log().contains(support::READY));
    }
    let mut flags = pki.flags();
    flags.retain(|flag| !flag.starts_with("--peer-cert") && !flag.starts_with("--peer-key"));
    flags.extend([flag("peer-cert-file", &named.cert), flag("peer-key-file", &named.key)]);
    flags.push("--peer-cert-allowed-cn=m".to_owned());
    drop(Cluster::start_with(3, &Options { flags }));
    let skipping = vec!["--peer-skip-client-san-verification".to_owned()];
    let flags = [pki.flags(), pair(&elsewhere), skipping].concat();
    drop(Cluster::start_with(3, &Options { flags }));
}

#[test]
fn members_generate_their_own_certificates() {
    let flags = vec!["--auto-tls".to_owned(), "--peer-auto-tls".to_owned()];
    let cluster = Cluster::start_with(3, &Options { flags });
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
    let (client, metrics) = (member.client, support::free_addr());
    member.replace_flag("listen-client-urls", &format!("http://{client},https://{client}"));
    member.replace_flag("listen-metrics-urls", &format!("https://{metrics}"));
    member.start();
    let ctl = pki.ctl(&cluster);
    assert_eq!(ctl.run(&["put", "a", "1"]), "OK\n");
    let plain = Ctl::find(&cluster).at(format!("http://{client}"));
    assert_eq!(plain.run(&["get", "a", "--print-value-only"]), "1\n");
    let connect = |address: SocketAddr| TcpStream::connect(address).unwrap();
    assert!(health(connect(client)).contains(HEALTHY));
    assert!(health(secured(connect(client), &pki.authority.cert(), &pki.client)).contains(HEALTHY));
    assert!(
        health(secured(connect(metrics), &pki.authority.cert(), &pki.client)).contains(HEALTHY)
    );
    assert!(!health(connect(metrics)).contains("HTTP/1.1 200"));
}

#[test]
fn unix_sockets_serve_with_and_without_tls() {
    let pki = Pki::new();
    let dir = TempDir::with_prefix("unix").unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    for scheme in ["unix", "unixs"] {
        let flags = if scheme == "unixs" { pki.flags() } else { Vec::new() };
        let mut cluster = Cluster::prepare(3, &Options { flags });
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
            member.spawn();
        }
        cluster.members.iter_mut().for_each(support::Member::wait_until_ready);
        let connect = || UnixStream::connect(path("c1")).unwrap();
        if scheme == "unixs" {
            assert!(
                health(secured(connect(), &pki.authority.cert(), &pki.client)).contains(HEALTHY)
            );
        } else {
            let ctl = Ctl::find(&cluster).at(format!("unix://{}", path("c1")));
            assert_eq!(ctl.run(&["put", "a", "1"]), "OK\n");
        }
        // Files of a killed member do not prevent the next start.
        cluster.members[1].kill();
        assert!(fs::exists(path("c1")).unwrap());
        cluster.members[1].start();
        cluster.members[1].signal(Signal::TERM);
        cluster.members[1].wait_for_exit();
        assert!(!fs::exists(path("c1")).unwrap(), "it goes with who listened there");
    }
}

#[test]
fn tls_works_over_ipv6() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        missing("no IPv6 on loopback");
    }
    let pki = Pki::new();
    let mut cluster = Cluster::prepare(3, &pki.options());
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
        member.spawn();
    }
    cluster.members.iter_mut().for_each(support::Member::wait_until_ready);
    let ctl = pki.ctl(&cluster);
    assert_eq!(ctl.at(url(ports[0].0)).run(&["put", "a", "1"]), "OK\n");
    let by_ipv4 = ctl.at(format!("https://127.0.0.1:{}", ports[1].0));
    assert_eq!(by_ipv4.run(&["get", "a", "--print-value-only"]), "1\n");
}
