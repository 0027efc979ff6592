//! A secured cluster: mutual TLS for clients and members, revocation lists and users. Checks who is
//! admitted and refused, and that certificates can be replaced at runtime.
//!
//! The client `aetcd` is missing here, because it has no options for TLS.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use crate::members::change;
use crate::support::api::Api;
use crate::support::ctl::Ctl;
use crate::support::pki::{Authority, CertificateSpec, Issued, replace};
use crate::support::round::{
    assert_steps, assert_steps_with, go_client, node_client, python_client, rust_client,
};
use crate::support::secured::{Pki, as_client, health, secured, served_certificate, shown};
use crate::support::{Cluster, Options, wait_for, wait_for_some};

/// Three members with users: only root may log in, by certificate or password.
fn start(pki: &Pki) -> Cluster {
    // A busy machine needs cheap password hashes.
    let options = Options::calm(&["--bcrypt-cost=4"]).and(&pki.options_with_list().flags);
    let cluster = Cluster::start_with(3, &options);
    let ctl = pki.ctl(&cluster);
    ctl.run(&["user", "add", "root:secret"]);
    ctl.run(&["user", "grant-role", "root", "root"]);
    ctl.run(&["auth", "enable"]);
    cluster
}

/// A client certificate without a name: like etcd's, the JSON gateway accepts no others.
fn nobody(pki: &Pki) -> Issued {
    pki.authority.issue("nobody", &as_client(12, ""))
}

#[test]
#[release_tier(covered_by = "secured_cluster::go_client_is_served")]
fn old_and_new_etcdctl_are_served() {
    let pki = Pki::new();
    let cluster = start(&pki);
    let files = shown(&pki.authority.cert(), &nobody(&pki));
    let who = [("ETCDCTL_USER".to_owned(), "root:secret".to_owned())];
    for ctl in [Ctl::find(&cluster), Ctl::newest(&cluster)] {
        let nameless = ctl.with(files.clone());
        let ctl = ctl.with([&files[..], &who].concat());
        assert_eq!(ctl.run(&["put", "a", "1"]), "OK\n");
        assert_eq!(ctl.run(&["get", "a", "--print-value-only"]), "1\n");
        let refused = nameless.fail(&["get", "a"]);
        assert!(refused.contains("etcdserver: permission denied"), "{refused}");
        let granted = ctl.run(&["lease", "grant", "3600"]);
        let lease = granted.split(' ').nth(1).unwrap();
        assert!(ctl.run(&["lease", "keep-alive", "--once", lease]).contains("keepalived"));
        assert_eq!(ctl.run_with_input(&["txn"], "\nput a 2\n\n\n"), "SUCCESS\n\nOK\n");
        let watch = ctl.watch("w");
        ctl.run(&["put", "w", "1"]);
        assert_eq!(watch.next_lines(3), ["PUT", "w", "1"]);
        assert_eq!(ctl.run(&["member", "list"]).matches("https://").count(), 6);
        assert_eq!(ctl.json(&["endpoint", "status"]).as_array().unwrap().len(), 3);
        ctl.run(&["endpoint", "health"]);
        let backup = pki.path("backup").display().to_string();
        let one = ctl.at(cluster.members[1].url());
        assert!(one.run(&["snapshot", "save", &backup]).contains("aved"));
        assert_eq!(ctl.run(&["lock", "l", "true"]), "");
        ctl.run(&["del", "w"]);
    }
}

/// Clients authenticate twice: with a certificate for TLS, and with a password for the cluster.
fn assert_round(program: Command, steps: &[&str]) {
    let pki = Pki::new();
    let mut cluster = start(&pki);
    let mut program = pki.told_to(program, &nobody(&pki));
    program.env("USER_NAME", "root").env("USER_PASSWORD", "secret");
    assert_steps(program, &mut cluster, steps);
}

#[test]
fn go_client_is_served() {
    let steps = ["keys", "transactions", "watches", "leases", "mutexes", "elections"];
    assert_round(Command::new(go_client()), &steps);
}

/// Uses a certificate: with a password, this client requests a token whenever it resumes a watch,
/// and gives up if there is no leader yet.
#[test]
#[release_tier(covered_by = "go_client::watch_survives_death_of_its_member")]
fn go_client_watch_survives_death_of_its_member() {
    let client = go_client();
    let pki = Pki::new();
    let mut cluster = start(&pki);
    let program = pki.told_to(Command::new(client), &pki.client);
    assert_steps(program, &mut cluster, &["a_watch_outlives_its_member"]);
}

#[test]
#[release_tier(covered_by = "secured_cluster::go_client_is_served")]
fn rust_client_is_served() {
    let steps = ["puts_and_gets", "transactions", "watches", "leases", "locks", "elections"];
    assert_round(Command::new(rust_client()), &steps);
}

#[test]
#[release_tier(covered_by = "secured_cluster::go_client_is_served")]
fn node_client_is_served() {
    let steps = ["keys", "transactions", "watches", "leases", "locks", "elections"];
    assert_round(node_client(), &steps);
}

#[test]
#[release_tier(covered_by = "secured_cluster::go_client_is_served")]
fn etcd3_for_python_is_served() {
    let steps = ["put_and_get", "prefixes", "deletes", "transactions", "watches", "leases"];
    assert_round(python_client("etcd3"), &steps);
}

#[test]
#[release_tier(covered_by = "python::etcd3gw_basic_calls_work")]
fn etcd3gw_for_python_is_served() {
    let steps = ["keys", "transactions", "watches", "leases", "locks", "elections"];
    assert_round(python_client("etcd3gw"), &steps);
}

/// Replaces certificates, the authority and the revocation list, while a client writes and reads on
/// one connection and on new ones.
#[test]
fn certificate_rotation_under_load_fails_no_request() {
    let client = go_client();
    let pki = Pki::new();
    let mut cluster = start(&pki);
    let program = pki.told_to(Command::new(client), &pki.client);
    let second = Authority::new(pki.dir.path(), "second");
    assert_steps_with(program, &mut cluster, &["a_steady_load"], |wanted, cluster| {
        assert_eq!(wanted, "rotate 0");
        rotate(&pki, &second, cluster);
    });
    // New connections between members use the new files.
    let ctl = pki.ctl(&cluster);
    for member in &mut cluster.members {
        member.restart();
        change(&ctl.at(member.url()), &["put", "a", "1"]);
    }
    for member in &cluster.members {
        assert_eq!(member.log().lines().find(|line| line.contains("on peer endpoint")), None);
    }
}

/// Waits until the load has made new connections, so that none is left that began with older files.
fn wait_for_new_connections(pki: &Pki, cluster: &Cluster) {
    let api = Api::new(pki.port(cluster.members[0].client));
    // The load writes this key once on each new connection.
    let rounds = || Some(api.get_at("load/1", 0).ok()?.kvs.first()?.version);
    let before = wait_for_some("the load", rounds);
    wait_for("new connections of the load", || rounds() > Some(before + 2));
}

fn rotate(pki: &Pki, second: &Authority, cluster: &Cluster) {
    let trusted = pki.authority.cert();
    let former = pki.authority.issue("former", &as_client(13, "root"));
    let newcomer = second.issue("newcomer", &as_client(31, "root"));
    let revoked = second.issue("revoked", &as_client(41, "root"));
    let addresses = cluster.clients();
    let are_in = |shown: &Issued| addresses.iter().all(|addr| is_let_in(*addr, &trusted, shown));
    let are_out = |shown: &Issued| !addresses.iter().any(|addr| is_let_in(*addr, &trusted, shown));
    let served = || -> Vec<Vec<u8>> {
        addresses.iter().map(|addr| served_certificate(*addr, &trusted, &pki.client)).collect()
    };
    // Replaces certificates, and waits until all members have noticed.
    let renew = |authority: &Authority, serial: u64| {
        wait_for_new_connections(pki, cluster);
        let before = served();
        authority.issue("client", &as_client(serial, "root"));
        authority
            .issue("member", &CertificateSpec { serial: serial + 1, ..CertificateSpec::default() });
        wait_for("new certificates", || {
            served().iter().zip(&before).all(|(now, before)| now != before)
        });
    };
    renew(&pki.authority, 20);
    replace(&trusted, [pki.authority.pem(), second.pem()].concat().as_bytes());
    wait_for("the new authority beside the old", || are_in(&newcomer));
    assert!(are_in(&former));
    renew(second, 22);
    wait_for_new_connections(pki, cluster);
    replace(&trusted, second.pem().as_bytes());
    wait_for("the old authority to be forgotten", || are_out(&former));
    assert!(are_in(&revoked));
    replace(&pki.path("list"), &second.revoke(&[99, 41]));
    wait_for("a revoked client to be refused", || are_out(&revoked));
    assert!(are_in(&newcomer));
    wait_for_new_connections(pki, cluster);
}

fn is_let_in(addr: SocketAddr, authority: &Path, shown: &Issued) -> bool {
    let stream = TcpStream::connect(addr).unwrap();
    health(secured(stream, authority, shown)).starts_with("HTTP/1.1 ")
}

#[test]
fn invalid_certificates_are_refused_and_logged() {
    let pki = Pki::new();
    let cluster = start(&pki);
    let untrusted = Authority::new(pki.dir.path(), "untrusted");
    let of_client = |name: &str, wanted: &CertificateSpec<'_>| pki.authority.issue(name, wanted);
    let revoked = of_client("revoked", &as_client(41, "root"));
    replace(&pki.path("list"), &pki.authority.revoke(&[41]));
    let expired = CertificateSpec { lasts: (-9, -2), ..as_client(40, "root") };
    let early = CertificateSpec { lasts: (2, 9), ..as_client(42, "root") };
    let elsewhere = CertificateSpec { hosts: &["192.0.2.1"], ..as_client(43, "root") };
    let everywhere = &["client", "peer"][..];
    let member = &cluster.members[0];
    // A member that checked the files just before the change checks them again only after a while.
    wait_for("a revoked client to be refused", || {
        [member.client, member.peer]
            .iter()
            .all(|addr| !is_let_in(*addr, &pki.authority.cert(), &revoked))
    });
    for (shown, endpoints, reason) in [
        (of_client("expired", &expired), everywhere, "x509: certificate has expired"),
        (of_client("early", &early), everywhere, "x509: certificate is not valid yet"),
        (
            untrusted.issue("other", &as_client(11, "root")),
            everywhere,
            "x509: certificate signed by unknown authority",
        ),
        (revoked, everywhere, "certificate revoked"),
        (
            of_client("elsewhere", &elsewhere),
            &["peer"],
            "tls: 127.0.0.1 does not match any of DNSNames [] nor of IP addresses",
        ),
    ] {
        for endpoint in endpoints {
            let addr = if *endpoint == "peer" { member.peer } else { member.client };
            assert!(!is_let_in(addr, &pki.authority.cert(), &shown), "{reason} {endpoint}");
            let refused = format!("rejected connection on {endpoint} endpoint");
            wait_for(reason, || {
                member.log().lines().any(|line| line.contains(&refused) && line.contains(reason))
            });
        }
    }
    assert!(is_let_in(member.client, &pki.authority.cert(), &pki.client));
    assert!(is_let_in(member.peer, &pki.authority.cert(), &pki.client));
}
