//! Several `register` processes that want one key.

use rustix::process::Signal;

use super::ADDRESS;
use crate::registry::{Tools, WEB, both, key};
use crate::support::Cluster;
use crate::support::following::Following;

/// Starts a process that is known by its weight, and waits until it has written the key.
fn start(tools: &Tools, weight: u16, ttl: u32) -> Following {
    let line = format!("register {WEB} {ADDRESS} --weight {weight} --ttl {ttl}");
    let register = tools.start(&line, &[]);
    register.wait_for_log("registered");
    register
}

/// The weights that the key has had, with `-` for a deletion.
fn history(tools: &Tools) -> String {
    let end = key("web/end");
    tools.run(&format!("ctl put {end} 1"));
    let watch = tools.start("ctl watch --rev 1 --prefix /skydns/", &[]);
    let events = std::iter::repeat_with(|| watch.next_lines(3)).take_while(|it| it[1] != end);
    let weight = |value: &str| value.trim_end_matches('}').chars().last().unwrap_or('-');
    events.map(|event| weight(&event[2])).collect()
}

#[test]
#[release_tier(covered_by = "io-tokio/tools/base/src/registry/tests/agents.rs")]
fn successor_keeps_the_key_when_its_predecessor_withdraws() {
    for cluster in both() {
        let tools = Tools::new(&cluster);
        let mut old = start(&tools, 1, 30);
        let _new = start(&tools, 2, 600);
        old.wait_for_log("another process holds the key");
        old.stop();
        assert_eq!(history(&tools), "12");
    }
}

#[test]
fn predecessor_returns_before_its_next_round_when_the_successor_withdraws() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let old = start(&tools, 1, 600);
    let mut new = start(&tools, 2, 600);
    new.stop();
    old.wait_for_log("\"again\":true");
    assert_eq!(history(&tools), "12-1");
}

#[test]
#[release_tier(covered_by = "io-tokio/tools/base/src/registry/tests/agents.rs")]
fn predecessor_returns_before_the_lease_of_a_killed_successor_expires() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let old = start(&tools, 1, 9);
    let new = start(&tools, 2, 20);
    old.wait_for_log("another process holds the key");
    new.signal(Signal::KILL);
    old.wait_for_log("\"again\":true");
    assert_eq!(history(&tools), "121");
}
