//! Checks that the parts of the replicated state agree.

use super::ReplicatedState;
use crate::ids::LogIndex;
use crate::invariants::is_affordable;
use crate::member::ApplyRules;
use crate::time::Time;

impl ReplicatedState {
    /// The rows of all applied entries must be in a batch.
    pub(crate) fn check_invariants(&self, now: Time) {
        self.leases.check_invariants(now);
        // Users and members are rows, too.
        if !is_affordable(4 * self.checksums.rows() as usize + 256, now) {
            return;
        }
        let applied = &self.progress.metadata;
        let rules = self.rules;
        assert!(rules <= self.rules_known, "this member follows {rules:?}, which it does not know");
        assert!(
            self.timeline_position.since <= applied.index,
            "{:?} is ahead of {applied:?}",
            self.timeline_position
        );
        self.checksums.check_invariants(self.kv.check_invariants());
        self.members.check_invariants(&applied.conf_state);
        self.auth.auth_store.check_invariants();
        self.auth.tokens.check_invariants(&self.auth.auth_store, now);
        for lease in self.leases.holdings() {
            let id = lease.id;
            let granted = self.leases.grant_index(lease.id);
            // A restored store begins with the first rules, and keeps its rows.
            let is_allowed = rules != ApplyRules::Etcd || self.is_adopted || granted == LogIndex(0);
            assert!(is_allowed, "lease {id} keeps its grant's index {granted} under {rules:?}");
            for key in lease.keys {
                // A record that cannot be read is damage, which the next read reports.
                let Ok(kv) = self.kv.now().get(key) else { continue };
                let named = kv.map(|kv| kv.lease);
                assert_eq!(
                    named,
                    Some(id.get()),
                    "key {key:?} does not name the lease that has it"
                );
            }
        }
    }
}
