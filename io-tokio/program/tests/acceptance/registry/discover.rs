//! `quorate discover` while its cluster, its network and its keys fail.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use domain::base::iana::Rtype;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Listener, Tools, WEB, both_in_long_runs, exchange, key, repeating, resolve};
use crate::support::background::repeat_during;
use crate::support::files::files;
use crate::support::net::Net;
use crate::support::wire::get;
use crate::support::{Cluster, assert_eventually, free_addr, let_pass, number_from, wait_for};

/// How long an outage goes on after everybody has noticed it.
fn outage() -> Duration {
    Duration::from_secs(number_from("QUORATE_OUTAGE_SECONDS", 3))
}

fn host(number: u8) -> String {
    json!({ "host": format!("192.0.2.{number}"), "port": 80 }).to_string()
}

#[test]
#[release_tier(covered_by = concat!(
    "registry::discover::",
    "state_file_is_found_under_its_older_name_and_with_other_spellings"
))]
fn no_query_fails_without_members_or_after_a_restart_without_them() {
    let mut cluster = Cluster::start(3);
    let tools = Tools::new(&cluster);
    let _register = tools.start(&format!("register {WEB} 192.0.2.7:80"), &[]);
    let discover = tools.discover("");
    discover.expect(WEB, Rtype::A, &["192.0.2.7"]);
    let answers = repeating(
        || resolve(discover.dns, WEB, Rtype::A),
        || {
            for member in &mut cluster.members {
                member.kill();
                let_pass(Duration::from_secs(1));
            }
            discover.process.wait_for_log("cannot use the cluster");
            let_pass(outage());
        },
    );
    assert!(answers.iter().all(|answer| *answer == ["192.0.2.7"]));
    let has_instance = |it| std::fs::read(it).is_ok_and(|it| it.windows(3).any(|it| it == b"192"));
    // A temporary file has another name until it is synced.
    let is_saved = |it: &std::path::PathBuf| it.to_string_lossy().contains("/services-");
    let saved = || files(tools.dir.path()).into_iter().filter(is_saved);
    wait_for("the state file", || saved().any(has_instance));
    // SIGKILL leaves it no time to save.
    drop(discover);
    let discover = tools.discover("");
    assert_eq!(resolve(discover.dns, WEB, Rtype::A), ["192.0.2.7"]);
    assert_eq!(discover.metric("connected"), 0);
    cluster.members.iter_mut().for_each(|member| member.spawn());
    cluster.members.iter_mut().for_each(|member| member.wait_until_ready());
    tools.put("web/b", &host(8));
    discover.expect(WEB, Rtype::A, &["192.0.2.7", "192.0.2.8"]);
    discover.expect_metric("connected", 1);
}

#[test]
fn state_file_is_found_under_its_older_name_and_with_other_spellings() {
    let mut cluster = Cluster::start(1);
    let mut tools = Tools::new(&cluster);
    let address = cluster.members[0].client;
    tools.put("web/a", &host(1));
    let older = crc32c::crc32c(format!("{}\n/skydns/\n", cluster.endpoints()).as_bytes());
    let mut discover = tools.discover(&format!("--state-file services-{older:08x}"));
    discover.process.stop();
    cluster.members[0].kill();
    for endpoints in [cluster.endpoints(), format!("{address},http://{address}/")] {
        tools.env = vec![("ETCDCTL_ENDPOINTS".into(), endpoints)];
        assert_eq!(resolve(tools.discover("").dns, WEB, Rtype::A), ["192.0.2.1"]);
    }
}

#[test]
fn damaged_state_file_is_not_believed() {
    let mut cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let dns = free_addr();
    let http = free_addr();
    tools.put("web/a", &host(1));
    let mut discover = tools.discover("--state-file state");
    discover.process.stop();
    cluster.members[0].kill();
    let path = tools.dir.path().join("state");
    let mut bytes = std::fs::read(&path).unwrap();
    let digit = bytes.windows(3).position(|it| it == b"192").unwrap();
    bytes[digit] = b'2';
    std::fs::write(path, bytes).unwrap();
    let line = format!("discover --zone example.test --listen-dns {dns} --listen-http {http}");
    let discover = tools.start(&line, &["--state-file=state"]);
    discover.wait_for_log("serving DNS");
    discover.wait_for_log("the file is damaged");
    assert_eq!(resolve(dns, WEB, Rtype::A), ["SERVFAIL"]);
    discover.wait_for_log("serving HTTP");
    let said = tools.fail(&format!("ctl services --discover {http}"), &[]);
    assert!(said.contains("has not read its cluster"), "{said}");
}

/// Cuts six instances of five services off for longer than their TTL, and one `discover` too.
#[test]
#[release_tier(covered_by = "io-tokio/tools/base/src/registry/tests/mod.rs")]
fn no_answer_is_empty_during_a_partition_and_all_return() {
    let ttl = Duration::from_secs(10);
    let cluster = Cluster::start(3);
    let relays: Vec<_> = cluster.members.iter().map(|it| Listener::relay(it.client)).collect();
    let endpoints: Vec<_> = relays.iter().map(|relay| relay.address.to_string()).collect();
    let near = Tools::new(&cluster);
    let far = Tools::at(&endpoints.join(","));
    let names = ["a", "a", "b", "c", "d", "e"].map(|name| format!("{name}.example.test"));
    let register = |(n, name)| {
        // Their leases expire at different times.
        let_pass(ttl / 18);
        far.start(&format!("register {name} 192.0.2.{n}:80 --ttl {}", ttl.as_secs()), &[])
    };
    let _registers: Vec<_> = (1..).zip(&names).map(register).collect();
    let servers = [near.discover(""), far.discover("")];
    let expect_all = || servers.iter().for_each(|it| it.expect_metric("instances", 6));
    expect_all();
    let addresses = servers.each_ref().map(|it| it.dns);
    let ask = || addresses.map(|dns| names.each_ref().map(|name| resolve(dns, name, Rtype::A)));
    let answers = repeat_during(Duration::from_millis(50), ask, || {
        relays.iter().for_each(|relay| relay.set(false));
        assert_eventually(&String::new(), || near.run("ctl services"));
        servers[0].expect_metric("instances", 0);
        servers[1].expect_metric("connected", 0);
        let_pass(outage());
        let metrics = ["instances", "preserving", "preserved_instances"];
        assert_eq!(metrics.map(|name| servers[0].metric(name)), [0, 1, 6]);
        assert_eq!(servers[1].metric("connected"), 0);
        relays.iter().for_each(|relay| relay.set(true));
        servers[1].expect_metric("connected", 1);
        expect_all();
    });
    for answer in answers.iter().flatten().flatten() {
        assert!(answer.first().is_some_and(|it| it.starts_with("192.0.2.")), "{answer:?}");
    }
    servers[0].process.wait_for_log("self-preservation began");
    servers[0].process.wait_for_log("self-preservation ended");
}

#[test]
fn withdrawn_instances_leave_at_once_and_killed_ones_after_a_bounded_time() {
    for cluster in both_in_long_runs() {
        for (flags, ttl, signal) in [("", 60, Signal::TERM), ("--preserve-for 2s", 2, Signal::KILL)]
        {
            // A state file of the last round would show the instances before they have registered.
            let tools = Tools::new(&cluster);
            let discover = tools.discover(flags);
            let registers = [1, 2, 3]
                .map(|n| tools.start(&format!("register {WEB} 192.0.2.{n} --ttl {ttl}"), &[]));
            discover.expect(WEB, Rtype::A, &["192.0.2.1", "192.0.2.2", "192.0.2.3"]);
            registers.iter().for_each(|register| register.signal(signal));
            if signal == Signal::KILL {
                discover.process.wait_for_log("self-preservation ended");
            }
            discover.expect(WEB, Rtype::A, &["NXDOMAIN"]);
        }
    }
}

#[test]
fn copy_follows_a_compaction_and_a_restore() {
    for mut cluster in both_in_long_runs() {
        let relay = Listener::relay(cluster.members[0].client);
        let tools = Tools::new(&cluster);
        let far = Tools::at(&relay.address.to_string());
        tools.put("web/a", &host(1));
        let discover = far.discover("--command-timeout 3s");
        // An idle member is not taken for a lost one.
        let_pass(Duration::from_secs(5));
        assert_eq!(discover.metric("connected"), 1);
        relay.set(false);
        tools.run(&format!("ctl del {}", key("web/a")));
        tools.put("web/b", &host(2));
        tools.put("web/b", &host(3));
        tools.run("ctl compaction 5");
        discover.process.wait_for_log("the member has stopped answering");
        relay.set(true);
        discover.expect(WEB, Rtype::A, &["192.0.2.3"]);

        // Another history, which has passed the same revision by the time the reader is back.
        relay.set(false);
        let member = &mut cluster.members[0];
        member.kill();
        std::fs::remove_dir_all(&member.data_dir).unwrap();
        member.start();
        tools.put("web/c", &host(4));
        (0..5).for_each(|_| tools.put("db/a", &host(5)));
        relay.set(true);
        discover.expect(WEB, Rtype::A, &["192.0.2.4"]);
    }
}

#[test]
fn odd_values_work_or_are_named_in_the_log() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    tools.put("web/early", "{\"host\":");
    tools.put("WEB/a", r#"{"Host":"192.0.2.1","Port":"80","labels":{"a.b":"\"<"}}"#);
    let discover = tools.discover("");
    tools.put("web/late", r#"{"host":"192.0.2.300"}"#);
    tools.put("web/b", r#"{"host":"[2001:db8::2]","port":80}"#);
    tools.put("web/c", r#"{"host":"2001:DB8::3","port":80}"#);
    tools.put("www", r#"{"host":"Web.Example.Test."}"#);
    discover.expect("WWW.example.TEST", Rtype::A, &["192.0.2.1", "web.example.TEST"]);
    discover.expect(WEB, Rtype::AAAA, &["2001:db8::2", "2001:db8::3"]);
    assert_eq!(discover.metric("bad_values"), 2);
    let listed = String::from_utf8(tools.output("ctl services", &[]).stderr).unwrap();
    for path in ["web/early", "web/late"] {
        discover.process.wait_for_log(&key(path));
        assert!(listed.contains(&key(path)), "{listed}");
    }
    assert_eq!(
        discover.page("/services"),
        serde_json::from_str::<Value>(&tools.run("ctl services -w json")).unwrap()
    );
    assert_eq!(discover.page("/services/Web.example.test.")[WEB][1]["address"], "[2001:db8::2]:80");
    let labels = json!({
        "__meta_quorate_service": WEB, "__meta_quorate_id": "a", "__meta_quorate_label_a_b": "\"<",
    });
    assert_eq!(
        discover.page("/prometheus/a.web.example.test"),
        json!([{ "targets": ["192.0.2.1:80"], "labels": labels }])
    );
    assert_eq!(
        (discover.page("/prometheus/none"), get(discover.http, "/services/a..b").0),
        (json!([]), 400)
    );
}

#[test]
fn floods_are_sent_to_tcp_which_idle_clients_cannot_block() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    tools.put("web/a", &host(1));
    let discover = tools.discover("--rate-limit 1");
    wait_for("a limited answer", || {
        let answer = exchange(discover.dns, WEB, Rtype::A);
        answer.header().tc() && answer.header_counts().ancount() == 0
    });
    assert_eq!(discover.metric("dns_limited_total"), 1);
    let _idle: Vec<_> = (0..300).map(|_| TcpStream::connect(discover.dns).unwrap()).collect();
    assert_eq!(
        super::programs::ask("dig", discover.dns, &format!("+short +tcp {WEB}")),
        "192.0.2.1\n"
    );
}

/// In a network of its own, where all interfaces are the test's.
#[test]
fn answer_comes_from_the_address_that_was_asked() {
    Net::build(1).within(0, || {
        let tools = Tools::at("127.0.0.1:1");
        for (port, addresses) in [(53, "0.0.0.0:53"), (54, "[::]:54"), (55, "[::]:55,0.0.0.0:55")] {
            let discover = tools.start("discover --zone a --listen-dns", &[addresses]);
            discover.wait_for_log(addresses.rsplit(',').next().unwrap());
            assert_eq!(
                resolve(SocketAddr::from(([127, 0, 0, 9], port)), "b", Rtype::A),
                ["REFUSED"]
            );
        }
    });
}
