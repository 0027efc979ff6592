//! TLS from a secret file.

use std::fs;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use crate::support::background::repeat_during;
use crate::support::ctl::Ctl;
use crate::support::kube::Kube;
use crate::support::machines::{Machines, Secret};
use crate::support::offline::{ctl, outcome, text};
use crate::support::pki::replace;
use crate::support::secured::{Pki, health, secured, served_certificate};
use crate::support::wire::get;
use crate::support::{Cluster, find_client, free_addr, let_pass, wait_for};

/// Each call is a new process, and so has a handshake of its own.
#[test]
fn short_certificates_and_a_change_of_the_secret_fail_no_call() {
    let flags = ["--certificate-lifetime=20s", "--election-timeout=10000"];
    let mut machines = Machines::new(3, 3, &flags);
    let etcdctl = Ctl::newest(&machines.cluster);
    let copies = [0, 1, 2].map(|at| machines.dir().join(format!("{at}.secret")));
    for (at, copy) in copies.iter().enumerate() {
        fs::copy(&machines.secret.file, copy).unwrap();
        machines[at].replace_flag("secret-file", text(copy));
    }
    machines.start(&[0, 1, 2]);
    let secret = &machines.secret;
    let members = &machines.cluster.members;
    let old = Secret::new();
    fs::copy(&secret.file, &old.file).unwrap();
    old.issue(&["--user=root"]);
    let distribute = |step: &str| {
        let said = secret.run(&[step]).unwrap();
        let fingerprints = said.lines().next().unwrap().rsplit(": ").next().unwrap();
        for (member, copy) in members.iter().zip(&copies) {
            replace(copy, &fs::read(&secret.file).unwrap());
            wait_for(step, || member.log().matches(&format!("\"{fingerprints}\"")).count() == 2);
            let_pass(Duration::from_millis(500));
        }
    };
    let call_during = |work: &dyn Fn()| {
        let etcdctl = etcdctl.with(secret.variables());
        let mut each = members.iter().cycle();
        let call = || etcdctl.at(each.next().unwrap().url()).output(&["get", "key"]);
        for output in repeat_during(Duration::from_millis(100), call, work) {
            // It also prints the attempts that it repeats.
            let has_retried = String::from_utf8_lossy(&output.stderr).contains("retrying");
            assert!(output.status.success() && !has_retried, "{output:?}");
        }
    };
    let served = || served_certificate(members[0].client, &secret.authority, &secret.client);
    let load = machines.load(1);
    let first = served();
    call_during(&|| let_pass(Duration::from_secs(21)));
    assert_ne!(served(), first);
    call_during(&|| distribute("add"));
    secret.issue(&["--user=root"]);
    call_during(&|| ["switch", "retire"].into_iter().for_each(distribute));
    machines.wait_for_voters(&[0, 1, 2]);
    for member in members {
        assert!(!member.log().contains("the other side has"), "{}", member.log());
    }
    machines.check(load, &[0, 1, 2]);
    let stream = TcpStream::connect(members[0].client).unwrap();
    assert_eq!(health(secured(stream, &secret.authority, &old.client)), "");
}

#[test]
fn machine_with_another_secret_is_refused_with_the_cause_on_both_sides() {
    let mut machines = Machines::new(1, 2, &[]);
    let other = Secret::new();
    machines.start(&[0]);
    machines[1].replace_flag("secret-file", text(&other.file));
    machines[1].spawn();
    for at in [0, 1] {
        machines[at].wait_for_log("the other side has another secret");
    }
    assert_eq!(machines.status(0)["members"].as_array().unwrap().len(), 1);
    assert!(other.run(&["new"]).unwrap_err().contains("exists already"));
    replace(&other.file, &fs::read(&machines.secret.file).unwrap());
    machines[1].wait_until_ready();
}

#[test]
fn issued_certificate_is_its_user_and_no_member_and_its_expiry_is_a_metric() {
    let secret = Secret::new();
    let metrics = free_addr();
    let curl = find_client("curl");
    let listen = format!("--listen-metrics-urls=http://{metrics}");
    let cluster = Cluster::start_steady(1, &[&secret.flag(), &listen, "--bcrypt-cost=4"]);
    let member = &cluster.members[0];
    for words in ["user add root:word", "auth enable", "user add app --no-password", "put a 1"] {
        secret.ctl(member, words).expect(words);
    }
    secret.issue(&["--user=app", "--lifetime=1h"]);
    let refusal = Ctl::find(&cluster).with(secret.variables()).fail(&["get", "a"]);
    assert!(refusal.contains("permission denied"), "{refusal}");
    let files = ["--cert", text(&secret.client.cert), "--key", text(&secret.client.key)];
    let fetch = |url: String, flags: &[&str]| {
        outcome(
            Command::new(&curl).args(["-sf", "--noproxy", "*", &(url + "/version")]).args(flags),
        )
    };
    fetch(member.url(), &[&files[..], &["--cacert", text(&secret.authority)]].concat()).unwrap();
    assert!(fetch(member.url(), &["--insecure"]).is_err());
    assert!(fetch(member.peer_url(), &[&files[..], &["--insecure"]].concat()).is_err());
    for (kind, connections, hours) in
        [("client", "client", 1), ("own", "client", 2160), ("own", "peer", 2160)]
    {
        let series =
            format!("_expiry_seconds{{certificate={kind:?},connections={connections:?}}} ");
        wait_for(&series, || {
            let page = get(metrics, "/metrics").1;
            let left = page.lines().find_map(|it| it.split_once(&series)?.1.parse::<u64>().ok());
            left.is_some_and(|seconds| seconds.div_ceil(3_600) == hours)
        });
    }
    secret.issue(&["--no-user"]);
    let login = [
        "--request-target",
        "/v3/auth/authenticate",
        "-kd",
        r#"{"name":"root","password":"word"}"#,
    ];
    assert!(fetch(member.url(), &[files, login].concat()).unwrap().contains("token"));
    replace(&secret.file, b"damaged");
    wait_for("the metric", || get(metrics, "/metrics").1.contains("tls_files_unusable 1\n"));
}

#[test]
fn rolling_restarts_give_the_peers_of_a_plain_cluster_tls() {
    let secret = Secret::new();
    let mut cluster = Cluster::start(3);
    for scheme in ["http", "https"] {
        let urls: Vec<_> =
            cluster.members.iter().map(|it| format!("{scheme}://{}", it.peer)).collect();
        for (member, url) in cluster.members.iter_mut().zip(&urls) {
            member.stop();
            member.replace_flag("secret-file", text(&secret.file));
            member.replace_flag("join", &urls.join(","));
            member.replace_flag("listen-peer-urls", url);
            member.replace_flag("initial-advertise-peer-urls", url);
            member.start();
            wait_for(url, || ctl(&member.url(), "member list").is_ok_and(|it| it.contains(url)));
        }
        let status = || ctl(&cluster.members[0].url(), "cluster status").unwrap_or_default();
        wait_for("healthy voters", || status().contains("nothing to do"));
    }
}

#[test]
fn machines_join_with_certificates_of_their_own() {
    crate::support::require_quorate();
    let pki = Pki::new();
    let mut cluster = Cluster::prepare(2, &pki.options());
    let list = format!("localhost:{}", cluster.members[0].peer.port());
    cluster.members[0].advertise_as("localhost");
    for member in &mut cluster.members {
        member.replace_flag("join", &list);
    }
    cluster.start_all();
    let members = pki.ctl(&cluster).at(cluster.members[0].url()).run(&["member", "list"]);
    assert_eq!(members.matches(", started, ").count(), 2, "{members}");
}

#[test]
#[ignore = "needs kube-apiserver: .ci/release installs it"]
fn kubernetes_api_server_works_with_issued_files_while_a_voter_is_replaced() {
    let mut machines = Machines::new(3, 4, &["--certificate-lifetime=20s", "--replace-after=5s"]);
    machines.start(&[0, 1, 2]);
    let (_server, kube) = Kube::start(&machines, &[]);
    kube.create_namespace("before");
    machines[0].kill();
    machines[3].spawn();
    machines.wait_for_voters(&[1, 2, 3]);
    kube.create_namespace("after");
    kube.call("api/v1/namespaces/before", &[]).unwrap();
    let keys = machines.ctl(3, "get --prefix --keys-only /registry/namespaces/");
    assert!(keys.contains("/before") && keys.contains("/after"), "{keys}");
}
