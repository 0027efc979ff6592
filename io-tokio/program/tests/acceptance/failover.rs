//! Real members replace a lost leader early, and follow priorities.

use rustix::process::Signal;

use crate::support::api::leader_of;
use crate::support::{Cluster, Options, require_quorate, wait_for};

const AGREED: &str = "a majority has lost the leader";

#[test]
fn calls_at_followers_outlast_a_killed_or_frozen_leader() {
    require_quorate();
    for (signal, why) in [(Signal::KILL, "it refuses connections"), (Signal::STOP, "it is silent")]
    {
        let cluster = Cluster::start_steady(3, &[]);
        let leader = leader_of(&cluster);
        let others = [1, 2].map(|step| &cluster.members[(leader + step) % 3]);
        cluster.members[leader].signal(signal);
        others[0].api().range_all(false).unwrap();
        others[1].api().put("key", Vec::new()).unwrap();
        let logs = others.map(|member| member.log()).concat();
        assert!(logs.lines().any(|line| line.contains(AGREED) && line.contains(why)), "{logs}");
    }
}

#[test]
#[release_tier(covered_by = "core/tests/all/failover.rs")]
fn flag_turns_fast_failover_off() {
    require_quorate();
    let mut cluster = Cluster::start_with(3, &Options::with_flags(&["--fast-failover=false"]));
    let leader = leader_of(&cluster);
    cluster.members[leader].kill();
    cluster.members[(leader + 1) % 3].api().put_until_acked("key", b"");
    assert!(cluster.members.iter().all(|member| !member.log().contains(AGREED)));
}

#[test]
#[release_tier(covered_by = "core/tests/all/failover.rs")]
fn leadership_moves_to_the_highest_priority() {
    require_quorate();
    let mut cluster = Cluster::start_with(3, &Options::with_flags(&["--leader-priority=-1"]));
    let preferred = (leader_of(&cluster) + 1) % 3;
    cluster.members[preferred].replace_flag("leader-priority", "0");
    cluster.members[preferred].restart();
    wait_for("the preferred leader", || leader_of(&cluster) == preferred);
}
