//! Machines without a leader explain themselves, and are recovered while they run.

use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use crate::support::api::Api;
use crate::support::ctl::Ctl;
use crate::support::machines::{Machines, Secret};
use crate::support::offline::{ctl, outcome, text};
use crate::support::wire::{Exchange, ask, get};
use crate::support::{Cluster, Member, Options, find_client, free_addr, require_quorate, wait_for};

const RECOVERED: &str = "forcing a new cluster";

/// Checks the pages of a machine that waits for this reason.
fn check_pages(port: SocketAddr, reason: &str) {
    wait_for("the port", || TcpStream::connect(port).is_ok());
    assert_eq!(get(port, "/livez"), (200, "ok\n".to_owned()));
    for path in ["/readyz", "/health"] {
        wait_for(reason, || matches!(get(port, path), (503, page) if page.contains(reason)));
    }
    assert!(get(port, "/metrics").1.contains("\netcd_server_has_leader 0\n"));
}

fn fingerprint(secret: &Secret) -> String {
    fs::read_to_string(&secret.file).unwrap().trim().rsplit('-').next().unwrap().to_owned()
}

#[test]
#[release_tier(
    covered_by = "join::leaderless::restarted_member_explains_itself_and_lets_calls_wait"
)]
fn machine_explains_itself_before_a_first_start_without_warnings() {
    let mut machines = Machines::new(3, 3, &[]);
    let curl = find_client("curl");
    let metrics = free_addr();
    let absent = machines[2].peer_url();
    machines[0].replace_flag("listen-metrics-urls", &format!("http://{metrics}"));
    [0, 1].into_iter().for_each(|at| machines[at].spawn());
    check_pages(metrics, &absent);
    assert!(!get(metrics, "/metrics").1.contains("quorate_disk_free_bytes"));
    let status = machines.ctl(0, "cluster status");
    let own = fingerprint(&machines.secret);
    assert!(status.contains(&format!("the view of m0.\nSecret: current {own}.\n")), "{status}");
    assert!(status.contains(&absent), "{status}");
    // curl offers HTTP/2, too.
    let Secret { authority, client, .. } = &machines.secret;
    let mut curl = Command::new(curl);
    curl.args(["-sf", "--noproxy", "*", "--cacert", text(authority)]);
    curl.args(["--cert", text(&client.cert), "--key", text(&client.key)]);
    assert_eq!(outcome(curl.arg(machines[0].url() + "/livez")).unwrap(), "ok\n");

    let api = Api::new(machines.secret.port(&machines[0]));
    let waiting = thread::spawn(move || api.status().map(drop));
    machines.start(&[2]);
    waiting.join().unwrap().unwrap();
    machines.wait_for_voters(&[0, 1, 2]);
    // A busy machine causes true warnings about its speed, so only those of a start count.
    for log in machines.cluster.members.iter().map(Member::log) {
        let start = log.lines().take_while(|line| !line.contains("elected leader"));
        let warnings = start.filter(|line| !line.contains(r#""level":"info""#));
        let is_about_speed = |line: &str| ["slow", "sync", "took"].iter().any(|w| line.contains(w));
        assert_eq!(warnings.filter(|line| !is_about_speed(line)).collect::<Vec<_>>(), [""; 0]);
    }
    let other = Secret::new();
    let refusal = other.ctl(&machines[0], "cluster status").unwrap_err();
    assert!(refusal.contains(&own) && refusal.contains(&fingerprint(&other)), "{refusal}");
}

#[test]
fn clients_pass_over_a_machine_that_waits() {
    let mut machines = Machines::new(1, 2, &[]);
    let etcdctl = Ctl::find(&machines.cluster).with(machines.secret.variables());
    machines[1].replace_flag("join", &free_addr().to_string());
    machines[1].spawn();
    machines.start(&[0]);
    assert_eq!(machines.status(1)["hasLeader"], false);
    let both = format!("{},{}", machines[1].url(), machines[0].url());
    for _ in 0..5 {
        let output = etcdctl.at(both.clone()).output(&["put", "key", "value"]);
        let has_retried = String::from_utf8_lossy(&output.stderr).contains("retrying");
        assert!(output.status.success() && !has_retried, "{output:?}");
    }
    let status = ctl(&both, &format!("{} cluster status -w json", machines.secret.flag())).unwrap();
    assert!(status.contains(r#""hasLeader":true"#), "{status}");
}

#[test]
fn root_recovers_a_running_member_only_after_the_data_is_lost() {
    let mut machines = Machines::new(3, 3, &["--bcrypt-cost=4"]);
    let audit = machines.dir().join("audit.log");
    machines[2].replace_flag("audit-log", text(&audit));
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    for words in ["user add root:word", "user add app --no-password", "auth enable", "put a kept"] {
        machines.ctl(2, words);
    }
    let all = machines.cluster.endpoints();
    let flag = machines.secret.flag();
    let recover = |more: &str| ctl(&all, &format!("{flag} cluster recover{more}"));
    recover("").unwrap();
    [0, 1].into_iter().for_each(|at| machines.wipe(at));
    machines.wait_for_next(2, "which needs most voters");
    let refusal = recover(" --wait=0s").unwrap_err();
    assert!(refusal.contains("cannot recover: m2: "), "{refusal}");

    machines.secret.issue(&["--user=app"]);
    let Secret { authority, client, .. } = &machines.secret;
    let [ca, cert, key] = [authority, &client.cert, &client.key].map(|path| text(path));
    let as_app = format!("--cacert={ca} --cert={cert} --key={key} cluster recover --force");
    let refusal = ctl(&all, &as_app).unwrap_err();
    assert!(refusal.contains("permission denied"), "{refusal}");
    assert!(!machines[2].log().contains(RECOVERED));

    [0, 1].into_iter().for_each(|at| machines[at].spawn());
    recover("").unwrap();
    machines.wait_for_voters(&[2, 0, 1]);
    assert_eq!(machines.ctl(0, "get a"), "a\nkept\n");
    assert_eq!(machines[2].log().matches(RECOVERED).count(), 1);
    let audit = fs::read_to_string(audit).unwrap();
    let done = r#""call":"Recover","detail":"the majority is lost","result":"ok""#;
    assert_eq!(audit.matches(done).count(), 1, "{audit}");
}

#[test]
fn restarted_member_explains_itself_and_lets_calls_wait() {
    require_quorate();
    let mut cluster = Cluster::start(2);
    cluster.kill_all();
    let member = &mut cluster.members[0];
    let metrics = free_addr();
    member.replace_flag("listen-metrics-urls", &format!("http://{metrics}"));
    member.spawn();
    let port = member.client;
    let url = member.url();
    check_pages(port, "which needs most voters");
    check_pages(metrics, "which needs most voters");
    assert_eq!(get(metrics, "/health?serializable=true").0, 200);
    let status = ctl(&url, "cluster status").unwrap();
    assert!(status.contains("the view of m0.") && !status.contains("recover"), "{status}");

    let command = "quorate-command: recover-by-force\r\n";
    let of_page = format!("{command}origin: http://x\r\n");
    for (port, method, headers) in [
        (port, "POST", of_page.as_str()),
        (port, "GET", command),
        (port, "POST", ""),
        (metrics, "POST", command),
        (member.peer, "POST", command),
    ] {
        assert_eq!(ask(port, &format!("{method} /quorate/cluster"), headers, b"").0, 403);
    }

    let mut abandoned = Exchange::start(port, "POST /v3/kv/put", "", br#"{"key":"YQ=="}"#);
    abandoned.finish();
    assert_eq!(abandoned.status(), 503);
    let mut waiting = Exchange::start(port, "GET /version", "", b"");
    let api = member.api();
    let calling = thread::spawn(move || api.status().map(drop));
    assert_eq!(waiting.code(Duration::from_millis(200)), None);
    cluster.members[1].start();
    assert_eq!(waiting.status(), 200);
    calling.join().unwrap().unwrap();
    assert_eq!(ctl(&url, "get a").unwrap(), "");
}

#[test]
fn recovery_with_only_a_password_points_to_the_offline_command() {
    require_quorate();
    let mut cluster = Cluster::start_with(2, &Options::steady(&["--bcrypt-cost=4"]));
    let all = cluster.endpoints();
    for words in ["user add root:word", "auth enable", "--user=root:word endpoint health"] {
        ctl(&all, words).unwrap();
    }
    cluster.members[1].kill();
    for user in ["", "--user=root:word "] {
        let words = format!("{user}--command-timeout=1s cluster recover --force --wait=1h");
        let refusal = ctl(&all, &words).unwrap_err();
        assert!(refusal.contains("`quorate utl recover`"), "{refusal}");
    }
}

#[test]
fn two_forced_commands_recover_only_one_member() {
    require_quorate();
    let mut cluster = Cluster::start(4);
    cluster.members[2..].iter_mut().for_each(Member::kill);
    let survivors = &cluster.members[..2];
    for member in survivors {
        let status = || ctl(&member.url(), "cluster status").unwrap();
        wait_for("the loss of the leader", || status().contains("which needs most voters"));
    }
    thread::scope(|scope| {
        for member in survivors {
            let url = member.url();
            let name = &member.name;
            scope.spawn(move || ctl(&url, &format!("cluster recover {name} --force --wait=10s")));
        }
    });
    let logs: String = survivors.iter().map(Member::log).collect();
    assert_eq!(logs.matches(RECOVERED).count(), 1, "{logs}");
}
