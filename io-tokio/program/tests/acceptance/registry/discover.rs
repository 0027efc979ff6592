//! `quorate discover` while its cluster, its network and its keys fail.

use std::net::{SocketAddr, TcpStream};
use std::thread::sleep;
use std::time::{Duration, Instant};

use domain::base::iana::Rtype;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Listener, Tools, WEB, WITHIN, both, exchange, expect_log, key, repeating, resolve};
use crate::support::net::Net;
use crate::support::wire::get;
use crate::support::{Cluster, assert_eventually, free_addr, is_quick, wait_for};

fn host(number: u8) -> String {
    json!({ "host": format!("192.0.2.{number}"), "port": 80 }).to_string()
}

#[test]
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
                sleep(Duration::from_secs(1));
            }
            expect_log(&discover.process, "cannot use the cluster");
            sleep(Duration::from_secs(if is_quick() { 3 } else { 30 }));
        },
    );
    assert!(answers.iter().all(|answer| *answer == ["192.0.2.7"]));
    // SIGKILL leaves it no time to save.
    drop(discover);
    let discover = tools.discover("");
    assert_eq!(resolve(discover.dns, WEB, Rtype::A), ["192.0.2.7"]);
    assert_eq!(discover.metric("connected"), 0);
    cluster.members.iter_mut().for_each(|member| member.spawn());
    cluster.members.iter_mut().for_each(|member| member.wait_until_ready());
    tools.put("web/b", &host(8));
    discover.expect(WEB, Rtype::A, &["192.0.2.7", "192.0.2.8"]);
    assert_eventually(&1, || discover.metric("connected"));
}

#[test]
fn state_file_is_found_under_its_older_name_and_with_other_spellings() {
    let mut cluster = Cluster::start(1);
    let (mut tools, address) = (Tools::new(&cluster), cluster.members[0].client);
    tools.put("web/a", &host(1));
    let older = crc32c::crc32c(format!("{}\n/skydns/\n", cluster.endpoints()).as_bytes());
    let mut discover = tools.discover(&format!("--state-file services-{older:08x}"));
    discover.process.signal(Signal::TERM);
    assert!(discover.process.wait().success());
    cluster.members[0].kill();
    for endpoints in [cluster.endpoints(), format!("{address},http://{address}/")] {
        tools.env = vec![("ETCDCTL_ENDPOINTS".into(), endpoints)];
        assert_eq!(resolve(tools.discover("").dns, WEB, Rtype::A), ["192.0.2.1"]);
    }
}

#[test]
fn damaged_state_file_is_not_believed() {
    let mut cluster = Cluster::start(1);
    let (tools, dns, http) = (Tools::new(&cluster), free_addr(), free_addr());
    tools.put("web/a", &host(1));
    let mut discover = tools.discover("--state-file state");
    discover.process.signal(Signal::TERM);
    assert!(discover.process.wait().success());
    cluster.members[0].kill();
    let path = tools.dir.path().join("state");
    let mut bytes = std::fs::read(&path).unwrap();
    let digit = bytes.windows(3).position(|it| it == b"192").unwrap();
    bytes[digit] = b'2';
    std::fs::write(path, bytes).unwrap();
    let line = format!("discover --zone example.test --listen-dns {dns} --listen-http {http}");
    let discover = tools.start(&line, &["--state-file=state"]);
    expect_log(&discover, "serving DNS");
    expect_log(&discover, "the file is damaged");
    assert_eq!(resolve(dns, WEB, Rtype::A), ["SERVFAIL"]);
    expect_log(&discover, "serving HTTP");
    let said = tools.fail(&format!("ctl services --discover {http}"), &[]);
    assert!(said.contains("has not read its cluster"), "{said}");
}

/// Cuts six instances of five services off for ten TTLs. One `discover` is cut off with them.
#[test]
fn no_answer_is_empty_during_a_partition_and_all_return() {
    let ttl = Duration::from_secs(if is_quick() { 3 } else { 10 });
    let cluster = Cluster::start(3);
    let relays: Vec<_> = cluster.members.iter().map(|it| Listener::relay(it.client)).collect();
    let endpoints: Vec<_> = relays.iter().map(|relay| relay.address.to_string()).collect();
    let (near, far) = (Tools::new(&cluster), Tools::at(&endpoints.join(",")));
    let names = ["a", "a", "b", "c", "d", "e"].map(|name| format!("{name}.example.test"));
    let register = |(n, name)| {
        // Their leases expire at different times.
        sleep(ttl / 18);
        far.start(&format!("register {name} 192.0.2.{n}:80 --ttl {}", ttl.as_secs()), &[])
    };
    let _registers: Vec<_> = (1..).zip(&names).map(register).collect();
    let servers = [near.discover(""), far.discover("")];
    let expect_all =
        || servers.iter().for_each(|it| assert_eventually(&6, || it.metric("instances")));
    expect_all();
    let addresses = servers.each_ref().map(|it| it.dns);
    let ask = || addresses.map(|dns| names.each_ref().map(|name| resolve(dns, name, Rtype::A)));
    let answers = repeating(ask, || {
        relays.iter().for_each(|relay| relay.set(false));
        sleep(ttl * 10);
        assert_eq!(near.run("ctl services"), "");
        let metrics = ["instances", "preserving", "preserved_instances"];
        assert_eq!(metrics.map(|name| servers[0].metric(name)), [0, 1, 6]);
        assert_eq!(servers[1].metric("connected"), 0);
        relays.iter().for_each(|relay| relay.set(true));
        let healed = Instant::now();
        expect_all();
        eprintln!("with a TTL of {ttl:?}, all were registered again after {:?}", healed.elapsed());
        // A short TTL leaves a busy machine no room.
        assert!(is_quick() || healed.elapsed() < ttl);
        assert_eventually(&1, || servers[1].metric("connected"));
        expect_all();
    });
    for answer in answers.iter().flatten().flatten() {
        assert!(answer.first().is_some_and(|it| it.starts_with("192.0.2.")), "{answer:?}");
    }
    expect_log(&servers[0].process, "self-preservation began");
    expect_log(&servers[0].process, "self-preservation ended");
}

#[test]
fn withdrawn_instances_leave_at_once_and_killed_ones_after_a_bounded_time() {
    for cluster in both() {
        let tools = Tools::new(&cluster);
        for (flags, ttl, signal) in [("", 60, Signal::TERM), ("--preserve-for 2s", 2, Signal::KILL)]
        {
            let discover = tools.discover(flags);
            let registers = [1, 2, 3]
                .map(|n| tools.start(&format!("register {WEB} 192.0.2.{n} --ttl {ttl}"), &[]));
            discover.expect(WEB, Rtype::A, &["192.0.2.1", "192.0.2.2", "192.0.2.3"]);
            registers.iter().for_each(|register| register.signal(signal));
            if signal == Signal::KILL {
                expect_log(&discover.process, "self-preservation ended");
            }
            discover.expect(WEB, Rtype::A, &["NXDOMAIN"]);
        }
    }
}

#[test]
fn copy_follows_a_compaction_and_a_restore() {
    for mut cluster in both() {
        let relay = Listener::relay(cluster.members[0].client);
        let (tools, far) = (Tools::new(&cluster), Tools::at(&relay.address.to_string()));
        tools.put("web/a", &host(1));
        let discover = far.discover("--command-timeout 1s");
        // An idle member is not taken for a lost one.
        sleep(Duration::from_secs(5));
        assert_eq!(discover.metric("connected"), 1);
        relay.set(false);
        tools.run(&format!("ctl del {}", key("web/a")));
        tools.put("web/b", &host(2));
        tools.put("web/b", &host(3));
        tools.run("ctl compaction 5");
        expect_log(&discover.process, "the member has stopped answering");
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
        expect_log(&discover.process, &key(path));
        assert!(listed.contains(&key(path)), "{listed}");
    }
    let page = |path| serde_json::from_str::<Value>(&get(discover.http, path).1).unwrap();
    assert_eq!(
        page("/services"),
        serde_json::from_str::<Value>(&tools.run("ctl services -w json")).unwrap()
    );
    assert_eq!(page("/services/Web.example.test.")[WEB][1]["address"], "[2001:db8::2]:80");
    let labels = json!({
        "__meta_quorate_service": WEB, "__meta_quorate_id": "a", "__meta_quorate_label_a_b": "\"<",
    });
    assert_eq!(
        page("/prometheus/a.web.example.test"),
        json!([{ "targets": ["192.0.2.1:80"], "labels": labels }])
    );
    assert_eq!(
        (page("/prometheus/none"), get(discover.http, "/services/a..b").0),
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
            expect_log(&discover, addresses.rsplit(',').next().unwrap());
            assert_eq!(
                resolve(SocketAddr::from(([127, 0, 0, 9], port)), "b", Rtype::A),
                ["REFUSED"]
            );
        }
    });
}
