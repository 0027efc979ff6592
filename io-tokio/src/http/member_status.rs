//! The status that a member reports to the others, and that the console shows.
//!
//! It comes from a *view*, an immutable snapshot of the applied state. The role is `fenced` while
//! the member's state is corrupt, and `paused` while it gets no entries because its disk is full.

use quorate_core::View;
use quorate_core::member::{Facts, MemberKind};
use serde_json::{Value, json};

use crate::grpc::reads;
use crate::metrics::Metrics;
use crate::version;

/// Builds the status as JSON. IDs are strings, since many JSON readers keep only 53 bits of a
/// number.
pub(crate) fn member_status(view: &View, metrics: &Metrics) -> Value {
    let facts = view.facts();
    let counters = &view.facts().counters;
    let sync = &metrics.disk.wal_fsync;
    json!({
        "member": facts.member.to_string(),
        "version": version::QUORATE,
        "etcdVersion": version::ETCD,
        "role": role(facts),
        "leader": facts.role.leader.map(|leader| leader.to_string()),
        "term": facts.role.term.get(),
        "committed": facts.committed.get(),
        "applied": facts.applied.get(),
        "revision": reads::revision(view).get(),
        "compacted": view.kv().compacted().get(),
        "keys": view.kv().keys_live(),
        "isDiskLow": facts.is_disk_low,
        "dbSize": facts.db_size,
        "dbSizeInUse": facts.db_size_in_use,
        "quota": metrics.quota_bytes(facts),
        "pending": facts.pending,
        "leases": facts.leases,
        "watchers": facts.watchers,
        "watchersBehind": facts.watchers_behind,
        "streams": facts.streams,
        "writes": counters.puts + counters.deletes,
        "reads": metrics.ranges.get(),
        // The consoles of releases up to 0.1.2 need this count of changed keys.
        "events": counters.events,
        "sentEvents": metrics.work.sent_events.get(),
        "limitRefusals": metrics.limit_refusals.get(),
        "limitDelays": metrics.limit_delays.get(),
        "durations": durations(metrics),
        "syncs": sync.count(),
        "syncSeconds": sync.sum().as_secs_f64(),
        "slowApplies": metrics.work.slow_applies.get(),
        "backup": metrics.backup.json(),
    })
}

/// Histograms as pairs of a bound in seconds and a count. The last bound, infinity, becomes `null`.
fn durations(metrics: &Metrics) -> Value {
    json!({
        "writes": metrics.calls.request_buckets(&["Put", "DeleteRange", "Txn"]),
        "reads": metrics.calls.request_buckets(&["Range"]),
        "syncs": metrics.disk.wal_fsync.buckets(),
    })
}

fn role(facts: &Facts) -> &'static str {
    match facts.role.leader {
        _ if facts.is_fenced => "fenced",
        _ if facts.role.is_leader => "leader",
        _ if facts.is_paused => "paused",
        _ if facts.kind() == MemberKind::Learner => "learner",
        Some(_) => "follower",
        None => "without leader",
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::{LogIndex, MemberId, Term};
    use quorate_core::input::Role;
    use quorate_proto::etcdserverpb as pb;

    use super::*;

    #[test]
    fn status_has_identity_and_progress() {
        let own = MemberId(u64::MAX);
        let mut facts = Facts::default();
        facts.member = own;
        facts.applied = LogIndex(7);
        facts.committed = LogIndex(9);
        facts.role = Role { term: Term(2), leader: Some(own), is_leader: true };
        let metrics = Metrics::new(0);
        metrics.ranges.add(3);
        metrics.limit_delays.add(4);
        let page = member_status(&reads::view_without_keys(facts), &metrics);
        for (name, expected) in [
            ("member", json!("ffffffffffffffff")),
            ("leader", json!("ffffffffffffffff")),
            ("role", json!("leader")),
            ("applied", json!(7)),
            ("committed", json!(9)),
            ("reads", json!(3)),
            ("limitDelays", json!(4)),
        ] {
            assert_eq!(page[name], expected, "{name}");
        }
    }

    #[test]
    fn role_is_chosen_by_precedence() {
        let own = pb::Member { id: 5, is_learner: true, ..Default::default() };
        let leader = Role { leader: Some(MemberId(6)), ..Role::default() };
        let mut facts = Facts::default();
        facts.member = MemberId(5);
        assert_eq!(role(&facts), "without leader");
        facts.role = leader;
        assert_eq!(role(&facts), "follower");
        facts.members = [own].into();
        assert_eq!(role(&facts), "learner");
        facts.is_paused = true;
        assert_eq!(role(&facts), "paused");
        facts.is_fenced = true;
        assert_eq!(role(&facts), "fenced");
    }
}
