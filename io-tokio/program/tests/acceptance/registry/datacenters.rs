//! One reader of two independent clusters.

use domain::base::iana::Rtype;
use rustix::process::Signal;

use super::{CHEAP_PASSWORDS, Discover, Tools, WEB, resolve};
use crate::support::wire::get;
use crate::support::{Cluster, assert_eventually, free_addr};

/// The tools of `east` and `west`. The file `west.env` has a user of the second.
fn tools(east: &Cluster, west: &Cluster) -> (Tools, Tools) {
    let near = Tools::new(east);
    let mut far = Tools::new(west);
    far.put("web/a", r#"{"host":"192.0.2.2","port":80}"#);
    far.run("ctl user add root:secret");
    far.run("ctl auth enable");
    far.log_in("root:secret");
    near.write("west.env", &far.env.iter().map(|(a, b)| format!("{a}={b}\n")).collect::<String>());
    (near, far)
}

const FLAGS: &str = "--datacenter east --remote west=@west.env";

fn expect_connected(discover: &Discover, expected: [u64; 2]) {
    let metric = |name| discover.metric(&format!("connected{{datacenter=\"{name}\"}}"));
    assert_eventually(&expected, || ["east", "west"].map(metric));
}

#[test]
#[release_tier(covered_by = "registry::datacenters::lists_and_templates_know_the_data_centre")]
fn remote_instances_stand_in_for_the_local_ones_even_while_a_cluster_is_away() {
    let mut east = Cluster::start(1);
    let mut west = Cluster::start_steady(1, &[CHEAP_PASSWORDS]);
    let (near, _far) = tools(&east, &west);
    let mut discover = near.discover(&format!("{FLAGS} --state-file state"));
    expect_connected(&discover, [1, 1]);
    for signal in [Signal::TERM, Signal::KILL, Signal::TERM] {
        let register = near.start(&format!("register {WEB} 192.0.2.1:80 --id a --ttl 3"), &[]);
        discover.expect(WEB, Rtype::A, &["192.0.2.1"]);
        assert_eq!(resolve(discover.dns, "web.west.dc.example.test", Rtype::A), ["192.0.2.2"]);
        register.signal(signal);
        discover.expect(WEB, Rtype::SRV, &["10 100 80 a.web.west.dc.example.test"]);
        if signal == Signal::KILL {
            west.members[0].kill();
            expect_connected(&discover, [1, 0]);
            let said =
                near.output(&format!("ctl services --discover {}", discover.http), &[]).stderr;
            assert!(String::from_utf8_lossy(&said).contains("cannot reach the cluster of west"));
        }
    }
    east.members[0].kill();
    discover.process.stop();
    let discover = near.discover(&format!("{FLAGS} --state-file state"));
    assert_eq!(resolve(discover.dns, WEB, Rtype::A), ["192.0.2.2"]);
}

#[test]
fn lists_and_templates_know_the_data_centre() {
    let east = Cluster::start(1);
    let mut west = Cluster::start_steady(1, &[CHEAP_PASSWORDS]);
    let (near, far) = tools(&east, &west);
    near.put("web/a", r#"{"host":"192.0.2.1","port":80}"#);
    far.put("db/a", r#"{"host":"192.0.2.3","port":80}"#);
    let discover = near.discover(FLAGS);
    expect_connected(&discover, [1, 1]);
    // A login waits for the disk, and a remote cluster inherits no timeout.
    let usual = near.read("west.env");
    near.write("west.env", &format!("{usual}ETCDCTL_DIAL_TIMEOUT=3m\n"));
    let [db, web] = ["db.example.test, a, 192.0.2.3", "web.example.test, a, 192.0.2.1"];
    let served = format!("{db}:80, 10, 100, , west\n{web}:80, 10, 100, , east\n");
    assert_eq!(near.run(&format!("ctl services {FLAGS}")), served);
    assert!(near.run(&format!("ctl services --all {FLAGS}")).ends_with(", west, standby\n"));
    assert_eq!(discover.page("/services?datacenter=west")[WEB][0]["host"], "192.0.2.2");
    assert_eq!(
        discover.page("/prometheus/db.example.test")[0]["labels"]["__meta_quorate_datacenter"],
        "west"
    );
    assert_eq!(discover.page("/services/web.west.dc.example.test")[WEB][0]["host"], "192.0.2.2");
    far.put("single", r#"{"host":"192.0.2.5"}"#);
    assert_eventually(&true, || discover.page("/services")["example.test"][0]["id"] == "single");
    assert_eq!(discover.page("/health")["datacenters"]["west"]["connected"], true);
    assert_eq!(get(discover.http, "/services?datacenter=north").0, 400);

    let hosts = |call| {
        format!("{{% for it in {call} %}}{{{{ it.host }}}}@{{{{ it.datacenter }}}} {{% endfor %}}")
    };
    let calls = ["service('web.example.test')", "service('web.example.test', datacenter='west')"];
    near.write("t", &calls.map(hosts).concat());
    near.run(&format!("render t once --once {FLAGS}"));
    assert_eq!(near.read("once"), "192.0.2.1@east 192.0.2.2@west ");
    near.write("west.env", &usual);
    let _render = near.start(&format!("render t out {FLAGS}"), &[]);
    let expect = |text: &str| assert_eventually(&text.to_owned(), || near.read("out"));
    expect("192.0.2.1@east 192.0.2.2@west ");
    far.put("web/a", r#"{"host":"192.0.2.4","port":80}"#);
    expect("192.0.2.1@east 192.0.2.4@west ");
    west.members[0].kill();
    near.run("ctl maintenance on 192.0.2.1");
    expect("192.0.2.4@west 192.0.2.4@west ");
    assert!(near.fail(&format!("render t once --once {FLAGS}"), &[]).contains("west"));
    near.write("t", &hosts("service('db.example.test')"));
    assert!(near.fail(&format!("render t once --once {FLAGS}"), &[]).contains("of west has not"));
    let output = near.output(&format!("ctl services --all {FLAGS} --command-timeout 1s"), &[]);
    assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains("west"));
}

#[test]
fn mistakes_about_a_remote_cluster_are_named() {
    let east = Cluster::start(1);
    let west = Cluster::start_steady(1, &[CHEAP_PASSWORDS]);
    let (near, _far) = tools(&east, &west);
    near.write(
        "typo",
        &format!("ETCDCTL_ENDPOINTS={}\nETCDCTL_PASWORD=secret\n", west.endpoints()),
    );
    near.write("empty", "");
    near.write("user", "ETCDCTL_ENDPOINTS=127.0.0.1:1\nETCDCTL_USER=a");
    let start = format!("discover --zone a --listen-dns {} --datacenter east", free_addr());
    for (remote, why) in [
        ("west=@typo", "unrecognized environment variable ETCDCTL_PASWORD\n"),
        ("west=@empty", "does not set ETCDCTL_ENDPOINTS"),
        ("west=@user", "has no password"),
        ("west=@none", "none: No such file"),
        ("East=@west.env", "two data centres have this name"),
    ] {
        let said = near.fail(&start, &["--remote", remote]);
        assert!(said.contains(why), "{remote}: {said}");
    }
    // A refusal by a remote cluster does not end the command.
    near.put("web/a", r#"{"host":"192.0.2.1"}"#);
    let discover = near.discover(&format!("--datacenter east --remote west={}", west.endpoints()));
    discover.process.wait_for_log("user name is empty");
    discover.expect(WEB, Rtype::A, &["192.0.2.1"]);
}
