//! `quorate register`, and `quorate ctl services`.

mod processes;
mod successors;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{CHEAP_PASSWORDS, Listener, Tools, WEB, both, key};
use crate::linked;
use crate::support::ctl::long_timeouts;
use crate::support::secured::{Pki, shown};
use crate::support::{Cluster, assert_eventually, free_addr, wait_for};

const ADDRESS: &str = "192.0.2.7:8080";
const QUICK: &str = "--check-interval 50ms --check-timeout 1h";

#[test]
fn withdrawal_is_repeated_during_the_drain() {
    let mut cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let flags = "--ttl 600 --drain 1h --command-timeout 1s";
    let register = tools.start(&format!("register {WEB} {ADDRESS} {flags}"), &[]);
    tools.expect_addresses(&[ADDRESS]);
    cluster.members[0].kill();
    register.signal(Signal::TERM);
    register.wait_for_log("could not withdraw");
    cluster.members[0].start();
    tools.expect_addresses(&[]);
}

#[test]
#[release_tier(covered_by = "io-tokio/tools/base/src/registry/tests/mod.rs")]
fn instance_returns_after_any_loss() {
    for mut cluster in both() {
        let tools = Tools::new(&cluster);
        let key = key("web/192-0-2-7-8080");
        let line =
            format!("register Web.Example.Test. {ADDRESS} --ttl 2 --weight 7 --label zone=a=b");
        let mut register = tools.start(&line, &[]);
        let value =
            json!({ "host": "192.0.2.7", "port": 8080, "weight": 7, "labels": { "zone": "a=b" } });
        let expect_value = || {
            let read = || tools.run(&format!("ctl get {key} --print-value-only"));
            assert_eventually(&Some(value.clone()), || serde_json::from_str(&read()).ok());
        };
        expect_value();
        let listed = format!("{WEB}, 192-0-2-7-8080, {ADDRESS}, 10, 7, zone=a=b\n");
        assert_eventually(&listed, || tools.run("ctl services"));
        let lease = tools.run("ctl lease list").lines().last().unwrap().to_owned();
        for loss in [format!("lease revoke {lease}"), format!("del {key}"), format!("put {key} x")]
        {
            // On a busy machine the lease may have expired already.
            tools.output(&format!("ctl {loss}"), &[]);
            expect_value();
        }
        let member = &mut cluster.members[0];
        member.kill();
        register.wait_for_log("cannot use the cluster");
        std::fs::remove_dir_all(&member.data_dir).unwrap();
        member.start();
        expect_value();
        register.stop();
        assert_eq!(tools.run("ctl services"), "");
    }
}

#[test]
fn instance_is_registered_only_while_all_checks_pass() {
    let cluster = Cluster::start(1);
    let mut other = Cluster::start(1);
    let (tools, web, port) = (Tools::new(&cluster), Listener::web("a"), Listener::web("b"));
    let address = web.address.to_string();
    let grpc = other.members[0].client;
    let checks = format!("--check /up --check grpc://{grpc} --check tcp://{}", port.address);
    let register = tools
        .start(&format!("register {WEB} {address} {QUICK} {checks} --check"), &["cmd:test -e up"]);
    register.wait_for_log("exit status: 1");
    assert_eq!(tools.run("ctl services"), "");
    let expect_change = |fail: &mut dyn FnMut(), logged: &str| {
        tools.expect_addresses(&[&address]);
        fail();
        tools.expect_addresses(&[]);
        register.wait_for_log(logged);
    };
    tools.write("up", "");
    expect_change(&mut || web.set(false), "the status is 503");
    web.set(true);
    expect_change(&mut || other.members[0].kill(), "\"check\":2");
    other.members[0].start();
    let mut port = Some(port);
    expect_change(&mut || drop(port.take()), "\"check\":3");
}

#[test]
fn check_that_hangs_fails_and_is_killed() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let check = "cmd:sleep 600 & echo $! >>pids; wait";
    let mut register =
        tools.start(&format!("register {WEB} {ADDRESS} --check-timeout 500ms --check"), &[check]);
    wait_for("two checks", || tools.read("pids").lines().count() > 1);
    register.wait_for_log("within 500ms");
    register.signal(Signal::TERM);
    register.wait();
    for pid in tools.read("pids").lines() {
        let line = || std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        wait_for("the check to end", || line().is_empty());
    }
}

#[test]
fn command_is_stopped_after_the_withdrawal_and_its_status_is_returned() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let line = format!("register {WEB} {ADDRESS} --ttl 600");
    let script = "trap 'echo reloads' HUP; trap '\"$0\" ctl services; echo stops; exit 7' TERM
                  echo runs; while :; do sleep 0.05; done";
    let mut register = tools.start(&line, &["--", "sh", "-c", script, linked().program]);
    tools.expect_addresses(&[ADDRESS]);
    for (signal, printed) in
        [(None, "runs"), (Some(Signal::HUP), "reloads"), (Some(Signal::INT), "stops")]
    {
        signal.inspect(|signal| register.signal(*signal));
        assert_eq!(register.next_lines(1), [printed]);
    }
    assert_eq!(register.wait().code(), Some(7));

    let mut register = tools.start(&line, &["--", "sh", "-c", "read -r code; exit $code"]);
    tools.expect_addresses(&[ADDRESS]);
    register.enter("3");
    assert_eq!((register.wait().code(), tools.run("ctl services")), (Some(3), String::new()));
    assert_eq!(tools.output(&line, &["--", "no-such-program"]).status.code(), Some(127));

    let deaf = ["--stop-timeout=100ms", "--", "sh", "-c", "trap '' TERM; echo runs; sleep 600"];
    let mut register = tools.start(&line, &deaf);
    register.next_lines(1);
    register.signal(Signal::TERM);
    assert_eq!(register.wait().code(), Some(137));
}

#[test]
fn tools_use_tls_and_obey_permissions() {
    let pki = Pki::new();
    let mut options = pki.options();
    options.flags.push(CHEAP_PASSWORDS.into());
    let cluster = Cluster::start_with(1, &options);
    let mut tools = Tools::new(&cluster);
    tools.env.extend(shown(&pki.authority.cert(), &pki.client));
    tools.env.extend(long_timeouts().map(|(name, value)| (name.into(), value)));
    for line in [
        "user add root:r",
        "user add web:w",
        "role add web",
        "user grant-role web web",
        "role grant-permission web read /skydns/ --prefix",
        "role grant-permission web write /skydns/test/example/web/ --prefix",
        "auth enable",
    ] {
        tools.run(&format!("ctl {line}"));
    }
    let refusal = tools.fail(&format!("register db.example.test {ADDRESS} --user web:w"), &[]);
    assert!(refusal.contains("/db/192-0-2-7-8080: etcdserver: permission denied"), "{refusal}");
    let discover = format!("discover --zone example.test --listen-dns {}", free_addr());
    assert!(tools.fail(&discover, &["--user=web:x"]).contains("authentication failed"));
    assert!(
        tools.fail(&discover, &["--user=web:w", "--source=kratos"]).contains("permission denied")
    );
    tools.write("t", "{{ key('/secret') }}");
    assert!(tools.fail("render t out --once --user web:w", &[]).contains("cannot read /secret"));

    let _register = tools.start(&format!("register {WEB} {ADDRESS} --user web:w"), &[]);
    tools.discover("--user web:w").expect(WEB, super::Rtype::A, &["192.0.2.7"]);
    let listed: Value =
        serde_json::from_str(&tools.run("ctl services -w json --user web:w")).unwrap();
    assert_eq!(listed[WEB][0]["address"], ADDRESS);
}

#[test]
fn wrong_words_are_refused_with_advice() {
    let tools = Tools::at(&free_addr().to_string());
    tools.write("notes", "somebody's file");
    for (line, advice) in [
        ("register web/a 192.0.2.7:80", "letters, digits"),
        ("register web 0.0.0.0:80", "name this host's address"),
        ("register web 192.0.2.7:http", "a port is a number"),
        ("register web 192.0.2.7:80 --ttl 0", "whole seconds"),
        ("register web 192.0.2.7:80 --check true", "cmd:COMMAND"),
        ("register web 192.0.2.7:80 --label zone", "NAME=VALUE"),
        ("register web 192.0.2.7:80 --stop-signal KILL", "one of HUP, INT"),
        ("discover --zone a --listen-dns :53", "write IP:PORT"),
        ("discover --zone a --source consul:/a", "one of skydns, grpc"),
        ("discover --zone a --listen-dns 0 --state-file notes", "notes is no state file"),
        ("render none out", "cannot read none"),
        ("render notes ./notes", "would replace its template"),
    ] {
        let said = tools.fail(line, &[]);
        assert!(said.contains(advice), "{line}: {said}");
    }
    assert_eq!(tools.read("notes"), "somebody's file");
}
