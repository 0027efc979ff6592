//! The expected differences between a running member and its twin, which is the same member
//! freshly started from its disk.
//!
//! A line is the full path of a field, and covers the fields inside it, too. With `.*` it covers
//! only those: the field's own keys and length must then be equal.
//!
//! Some schedule in `sim-tests/regressions/` must need each line, or the test of that folder fails.

use std::collections::BTreeSet;

const EXPECTED: &[&str] = &[
    // Settings of one start.
    "state.config.boot",
    "state.config.newcomers_need_snapshot",
    // Counts since the start.
    "view.facts.counters",
    "state.counters",
    "state.batches",
    "state.epoch",
    "state.applied_batch.bytes_since_sync",
    "state.applied_batch.entries_since_sync",
    "state.integrity.repairs",
    "state.read_queue.retries",
    "replica.barriers.asked",
    "replica.node.election_timeouts.campaign",
    "replica.divergence.queries.sent",
    "replica.returnable",
    "replica.unsynced.delaying_number",
    "replica.unsynced.emitted",
    // IDs of one run must not be those of another.
    "state.pending.suffix",
    "state.leader_queries.last_id",
    "state.read_queue.contexts",
    "service.answers.id",
    // These facts are compared as `view.facts`.
    "state.published_facts",
    // A new leader gives each lease its whole time again, which also changes their order.
    "service.answers.ttl",
    "service.answers.leases.id",
    "state.replicated.leases.expiry.*",
    // Tokens and the hashes of past compactions are not stored, as in etcd.
    "view.facts.auth.tokens.by_token",
    "state.facts.auth.tokens.by_token",
    "state.replicated.auth.tokens.by_token",
    "state.replicated.kv.now.hashes",
    // Samples and digests of the past. Only the leader that hears of one again compares it.
    "state.compactor.samples",
    "state.compactor.has_compacted",
    "state.compactor.asked",
    "state.integrity.digest_history",
    "state.integrity.comparison",
    "state.replicated.leases.elections.leaders_seen_at",
    // After a restart, the next reports show again whose limits differ.
    "state.must_repeat_limits",
    // A member that restarts after its repair leaves its alarm to the operator.
    "state.integrity.clears_alarm_until",
    // A cache for watchers, the pace of their catch-up, and free places for them.
    "state.hub.recent",
    "state.hub.throttle",
    "state.hub.watchers",
    // Key metadata describes removed records until its rows are rewritten, which is put off.
    "state.replicated.kv.metadata_table",
    // The twin joins a term in its middle. A member that really restarts never leads that term.
    "state.replicated.timeline_position.since",
    "state.replicated.timeline_position.term_before",
    "state.backup_feed.leads.since",
    "state.backup_feed.leads.term_before",
    // Only the running member has had a read barrier.
    "state.leadership_confirmed_at",
    "state.single_member",
    "view.facts.is_single_member",
    // Back-offs outlast their causes. The scripts show that they have no effect after a long calm.
    "replica.lag.backoff",
    "replica.priorities.failures",
    // These name a term or an entry of the past, in which the twin did not run.
    "replica.lag.persisted",
    "replica.leader_clock.best",
    "replica.priorities.leader.priority",
    "replica.node.acknowledged",
    "replica.node.asked_votes_in",
    "replica.node.asked_snapshot_in",
    "replica.node.campaigned_at",
    "replica.node.forgotten_leader",
    "replica.node.node.progress.*",
    // Only the running replica has seen that it or a follower had lost data.
    "replica.waiting",
    "replica.node.receivers",
    "replica.node.data_loss.has_met_data",
    "replica.node.data_loss.old_copy_found_in",
    "replica.node.data_loss.requests",
    // The twin starts from the store's newest entry, and from the log's last cut that is synced.
    "replica.stored",
    "replica.backlog.unstored",
    "replica.snapshot",
    "replica.pinned",
    "replica.node.history",
    "replica.node.node.log",
];

/// The lines of [`EXPECTED`] that have matched a difference so far.
#[derive(Default)]
pub(super) struct ExpectedDifferences {
    needed: BTreeSet<&'static str>,
}

impl ExpectedDifferences {
    /// Whether the field of this path may differ.
    pub(super) fn excuses(&mut self, path: &str) -> bool {
        let line = EXPECTED.iter().find(|line| covers(line, path));
        self.needed.extend(line);
        line.is_some()
    }

    /// The lines that have excused nothing.
    pub(super) fn unneeded(&self) -> Vec<&'static str> {
        EXPECTED.iter().copied().filter(|line| !self.needed.contains(line)).collect()
    }
}

fn covers(line: &str, path: &str) -> bool {
    match line.strip_suffix('*') {
        Some(parent) => path.starts_with(parent),
        None => path.strip_prefix(line).is_some_and(|end| end.is_empty() || end.starts_with('.')),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_covers_its_full_path_and_the_fields_inside() {
        assert!(covers("a.b", "a.b") && covers("a.b", "a.b.c") && covers("a.b.*", "a.b.c"));
        for (line, path) in [("b", "a.b"), ("a.b", "c.a.b"), ("a.b", "a.bc"), ("a.b.*", "a.b")] {
            assert!(!covers(line, path), "{line} covers {path}");
        }
    }

    #[test]
    fn a_line_is_unneeded_until_it_excuses_a_difference() {
        let mut expected = ExpectedDifferences::default();
        assert!(!expected.excuses("state.config.name"));
        assert_eq!(expected.unneeded(), EXPECTED);
        assert!(expected.excuses(EXPECTED[0]));
        assert_eq!(expected.unneeded(), EXPECTED[1..]);
    }
}
