//! The log and the metrics say what a slow call has waited for.
//!
//! Each test holds one cause while a write is pending.

use std::thread::scope;
use std::time::Duration;

use quorate_io_tokio::units::parse_duration;
use rustix::process::Signal;

use crate::support::api::{Api, leader_of};
use crate::support::{Cluster, Member, let_pass, require_quorate, wait_for};

/// The wait that must be reported. Causes are held for longer, because the time in which a busy
/// machine gives the member no processor counts for the queue.
const HELD: Duration = Duration::from_secs(1);
const SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds_count";

fn waited(member: &Member, call: &str, cause: &str) -> Duration {
    let name = "quorate_slowest_calls_wait_seconds_total";
    Duration::from_secs_f64(member.metric(&format!("{name}{{call=\"{call}\",cause=\"{cause}\"}}")))
}

/// Returns a client once the member has applied the entries that a new cluster proposes by itself.
fn settled_client(member: &Member) -> Api {
    member.wait_for_log("has changed its store layout");
    let client = member.api();
    client.put_until_acked("key", b"value");
    client
}

fn assert_write_waited_for(member: &Member, cause: &str) {
    assert!(waited(member, "write", cause) >= HELD, "{}", member.log());
    let names_cause = |line: &str| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        let mut waits = line["waited for"].as_str()?.split(", ");
        let wait = parse_duration(waits.find_map(|it| it.strip_prefix(cause))?.trim())?;
        (line["msg"] == "request stats" && wait >= HELD).then_some(())
    };
    wait_for("the call's line", || member.log().lines().find_map(names_cause).is_some());
}

#[test]
fn write_to_a_hung_disk_waits_for_the_disk() {
    require_quorate();
    let cluster = Cluster::start_steady(1, &[]);
    let member = &cluster.members[0];
    let client = settled_client(member);
    let held = member.hold("log-sync");
    scope(|scope| {
        scope.spawn(|| client.put("key", "value".into()).unwrap());
        held.wait_until_reached();
        let_pass(2 * HELD);
        drop(held);
    });
    assert_write_waited_for(member, "disk");
    assert_eq!(waited(member, "write", "peer"), Duration::ZERO);
}

#[test]
fn write_beside_frozen_followers_waits_for_a_peer() {
    require_quorate();
    let cluster = Cluster::start_steady(3, &[]);
    let number = leader_of(&cluster);
    let leader = &cluster.members[number];
    let signal_followers = |signal| {
        [1, 2].into_iter().for_each(|next| cluster.members[(number + next) % 3].signal(signal));
    };
    let client = settled_client(leader);
    let syncs = leader.metric(SYNCS);
    signal_followers(Signal::STOP);
    scope(|scope| {
        scope.spawn(|| client.put("key", "value".into()).unwrap());
        wait_for("the leader's own sync", || leader.metric(SYNCS) > syncs);
        let_pass(2 * HELD);
        signal_followers(Signal::CONT);
    });
    assert_write_waited_for(leader, "peer");
}
