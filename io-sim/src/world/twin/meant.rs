//! The differences between a running member and its twin that are meant.
//!
//! A line names a field by a part of its path, and covers the fields inside it, too. With `.*` it
//! covers only those: the field's own keys and length must then be equal.

const MEANT: &[&str] = &[
    // Settings of one start.
    "config.boot",
    "config.has_served",
    "config.newcomers_need_snapshot",
    "config.stands_first",
    "replica.stands_first",
    // Counts since the start.
    "counters",
    "batches",
    "state.epoch",
    "applied_batch.bytes_since_sync",
    "applied_batch.entries_since_sync",
    "integrity.repairs",
    "read_queue.retries",
    "unsynced.delaying_number",
    "unsynced.emitted",
    // IDs and random numbers of one run must not be those of another.
    "pending.suffix",
    "leader_queries.ids",
    "read_queue.contexts",
    "barriers.asked",
    "barriers.boot",
    "parted_logs.questions",
    "recovery.boot",
    "election_timeouts",
    "election_elapsed",
    "service.answers.id",
    "service.answers.leases.id",
    // A new leader gives each lease its whole time again, which also changes their order.
    "service.answers.ttl",
    "expiry.waiting",
    "expiry.in_flight",
    "expiry.retries",
    "checkpoints.due",
    "checkpoints.times",
    // Tokens and the hashes of past compactions are not stored, as in etcd.
    "auth.tokens.by_token",
    "kv.now.hashes",
    // Samples and digests of the past. Only the leader that hears of one again compares it.
    "compactor.samples",
    "compactor.has_cut",
    "compactor.asked",
    "integrity.digest_history",
    "integrity.comparison",
    // After a restart, the next reports show again whose limits differ.
    "state.owes_limits",
    // A member that restarts after its repair leaves its alarm to the operator.
    "integrity.repaired_until",
    // A fenced member takes no step, so closed streams stay in these queues until its repair.
    "hub.catching_up",
    "hub.ready",
    // Caches for watchers, the pace of their catch-up, and free places for them.
    "hub.recent",
    "hub.history_cache",
    "hub.throttle",
    "hub.watchers",
    // Key metadata describes removed records until its rows are rewritten, which is put off.
    "kv.metadata_table",
    // The twin joins a term in its middle. A member that really restarts never leads that term.
    "lineage.since",
    "lineage.term_before",
    "leads.since",
    "leads.term_before",
    // Only the running member has had a read barrier.
    "state.confirmed",
    "state.single_member",
    "is_single_member",
    // One side's proposals are dropped, and a view has the number that waited when it was made.
    "checkpoints.in_flight",
    "facts.pending",
    "published_facts.pending",
    // A new leader keeps clients' changes until its replica has reported the followers.
    "membership_changes.waiting",
    // A lost barrier stays until a later one is answered.
    "barriers.waiting",
    // Only the running replica has met other members, or has led them.
    "replica.heard",
    "replica.role.leader",
    "replica.waiting",
    "replica.lag",
    "replica.failover",
    "replica.fitness",
    "leases.elections.last",
    "replica.priorities",
    "replica.batches",
    "replica.has_watchers",
    "cut_rule.shared",
    "node.leader",
    "node.acknowledged",
    "node.asked_votes_in",
    "node.asked_snapshot_in",
    "node.campaigned_at",
    "node.forgotten_leader",
    "node.progress.*",
    "node.receivers",
    "node.requested_snapshot",
    "read_quorum.is_due",
    "recovery.has_met_data",
    "recovery.has_served",
    "recovery.is_proven",
    "recovery.lost_in",
    "recovery.requests",
    // A member that may not stand keeps its last campaign. The requests for votes are compared.
    "node.state",
    "node.votes",
    // The twin starts from the store's newest entry, and from the log's last cut that is synced.
    "replica.stored",
    "replica.snapshot",
    "replica.pinned",
    "node.history",
    "node.log",
];

/// Whether the field of this path may differ.
pub(super) fn is_meant(path: &str) -> bool {
    let covers = |rest: &str, line: &str| match line.strip_suffix('*') {
        Some(parent) => rest.starts_with(parent),
        None => rest.strip_prefix(line).is_some_and(|it| it.is_empty() || it.starts_with('.')),
    };
    let mut rests = std::iter::successors(Some(path), |rest| Some(rest.split_once('.')?.1));
    rests.any(|rest| MEANT.iter().any(|line| covers(rest, line)))
}

/// A fenced member ignores these timers, and its repair sets them anew. A fenced twin applies no
/// entry of its term, by which a leader begins to time leases, and counts no bytes of prefixes.
pub(super) fn is_meant_while_fenced(path: &str) -> bool {
    matches!(path, "state.announcer.next_at" | "state.replicated.leases.expiry")
        || path.starts_with("state.replicated.kv.sizes")
        || path.contains("facts.prefix_sizes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_covers_whole_names_and_the_fields_inside() {
        for path in ["state.counters", "view.facts.counters.puts", "replica.node.progress.matched"]
        {
            assert!(is_meant(path), "{path}");
        }
        for path in ["state.batches_in_flight", "replica.node.progress", "state.config.name"] {
            assert!(!is_meant(path), "{path}");
        }
    }
}
