//! Applies committed entries, and answers the clients that wait for them.
//!
//! The *digest* is a running hash of the rows that entries write, which members compare. The
//! *rules* are the version of the logic that applies entries. A *fenced* member has corrupt data,
//! and waits for the leader's snapshot.

use alloc::vec::Vec;

use super::State;
use super::repair::CorruptionReason;
use crate::apply::Outcome;
use crate::backup::Position;
use crate::error::Refusal;
use crate::ids::RequestId;
use crate::limits::{ANSWER_BYTES_AT_ONCE_MAX, ANSWER_KEYS_AT_ONCE_MAX};
use crate::member::{Note, ToReplica};
use crate::mvcc::ReadBudget;
use crate::output::Response;
use crate::requests::pending::Waiter;
use crate::storage::Entry;
use crate::tight_limits::TightLimit;
use crate::txn::AnswerReads;

impl State {
    pub(super) fn handle_committed(&mut self, entries: Vec<Entry>) {
        self.applied_batch.has_new_view = true;
        let budget = ReadBudget {
            keys: self.config.tight_limits.bound(TightLimit::CatchUp, ANSWER_KEYS_AT_ONCE_MAX),
            bytes: ANSWER_BYTES_AT_ONCE_MAX,
        };
        let answer_bytes_max = self.config.answer_bytes_max;
        for entry in &entries {
            // A fenced member drops the entry: the snapshot that it waits for will contain it.
            if self.integrity.is_fenced() {
                return;
            }
            if let Err(fault) = self.check_entry(entry) {
                return self.halt(fault);
            }
            let position_before = Position::of(&self.replicated.progress);
            if self.has_etcd_members() && self.replicated.restart_digest_beside_etcd() {
                self.integrity.digest_history = Default::default();
            }
            let term_before = self.replicated.progress.metadata.term;
            if entry.term > term_before {
                self.follow_etcd_founders();
            }
            let rules_before = self.replicated.rules;
            let pending = &self.pending;
            // Only the member whose client waits needs the response, so the others skip its reads.
            let reads_for = |id| match pending.is_awaited(id) {
                true => AnswerReads::within(budget, answer_bytes_max),
                false => AnswerReads::NONE,
            };
            match self.replicated.apply(self.now, entry, &reads_for) {
                Ok(Some(mut outcome)) => {
                    if self.config.notes_deletions {
                        self.note_deletions(entry, &outcome);
                    }
                    if let Some(feed) = &mut self.backup_feed {
                        // No user asked for an expiry. Its entry names root only to be permitted.
                        if outcome.id.is_some_and(|id| self.pending.is_expiry(id)) {
                            outcome.user.clear();
                        }
                        feed.push(position_before, &self.replicated, &mut outcome);
                    }
                    self.handle_outcome(entry, outcome);
                }
                // An installed snapshot already contains the entry. The current digest is that of
                // a later one, and must not be recorded for this index.
                Ok(None) => continue,
                Err(fault) => return self.fence(CorruptionReason::Damaged(fault)),
            }
            let rules = self.replicated.rules;
            if rules != rules_before {
                self.note(Note::RulesChanged { rules });
            }
            // Members learn of an etcd member at different entries, and restart their digests then.
            // To compare the digests of those entries would report corruption where there is none.
            let is_digest_restarted = rules != rules_before && self.replicated.progress.digest == 0;
            if rules < rules_before || is_digest_restarted {
                self.integrity.digest_history = Default::default();
            }
            self.integrity.digest_history.note((entry.index, self.replicated.progress.digest));
            if entry.term > term_before {
                self.on_term_applied(entry.term);
                // With its first data, this member may be published.
                self.announcer.on_facts();
            }
        }
    }

    fn handle_outcome(&mut self, entry: &Entry, outcome: Outcome) {
        self.committed = self.committed.max(entry.index);
        if self.role.is_leader
            && entry.term == self.role.term
            && !self.replicated.leases.is_primary()
        {
            // All entries of earlier terms are applied: their checkpoints can no longer shorten
            // leases that are renewed from now on.
            self.replicated.leases.promote(self.now, self.lease_extension());
            self.announcer.on_facts();
            self.take_over_forwarded_queries();
        }
        if let Some(is_accepted) = outcome.is_change_accepted {
            let index = entry.index;
            self.tell_replica(ToReplica::Changed { index, is_accepted });
            self.membership_changes.on_settled();
        }
        let response = outcome.result.as_ref().and_then(|result| result.as_ref().ok());
        self.counters.note_applied(response, outcome.key_changes.as_ref());
        if outcome.has_new_conf_state {
            self.forget_removed_members();
            // If this member is now alone, it must confirm that before it reads without barriers.
            self.require_new_barrier();
        }
        let applied_batch = &mut self.applied_batch;
        applied_batch.has_applied = true;
        applied_batch.has_new_conf_state |= outcome.has_new_conf_state;
        applied_batch.entries_since_sync += 1;
        applied_batch.bytes_since_sync += entry.data.len() as u64;
        applied_batch.writes.extend(outcome.writes);
        if outcome.has_new_facts {
            applied_batch.has_new_facts = true;
            self.announcer.on_facts();
        }
        if let Some(version) = outcome.limits_version {
            self.must_repeat_limits = version < self.replicated.limits.version;
        }
        if let Some(note) = outcome.note {
            self.note(note);
        }
        let is_compaction = matches!(outcome.result, Some(Ok(Response::Compact(_))));
        if is_compaction || outcome.has_raised_revision {
            self.compact_at.get_or_insert(self.now);
        }
        if outcome.has_raised_revision {
            self.applied_batch.raised.push(self.replicated.kv.revision());
            // The revision has jumped, as with a snapshot. Watchers must learn that the revisions
            // before it are compacted.
            self.hub.on_installed(self.replicated.kv.now());
        }
        // Answer first: a client may learn of its own change before watchers do.
        match (outcome.id, outcome.result) {
            (Some(id), Some(result)) => self.answer(id, result),
            // Announcements and checkpoints have no answer, but are no longer under way.
            (Some(id), None) => {
                if let Some(Waiter::Renewal(lease)) = self.pending.remove(id) {
                    self.on_cleared(lease);
                }
            }
            (None, _) => {}
        }
        self.check_watches();
        if let Some(changes) = outcome.key_changes {
            self.run_or_fence(|this| this.hub.on_applied(&changes, this.replicated.kv.now()));
        }
    }

    /// Answers the waiter of proposal `id`, if there is one.
    fn answer(&mut self, id: RequestId, mut result: Result<Response, Refusal>) {
        let Some(waiter) = self.pending.remove(id) else { return };
        if let Ok(response) = &mut result {
            let mut header = self.header();
            if response.is_about_members() {
                // Membership has no revision.
                header.revision = 0;
            }
            response.set_header(header);
        }
        match waiter {
            Waiter::Client(token) => self.respond(token, result),
            // The compaction has only begun. This client waits until its removals are durable.
            Waiter::Physical(token) if result.is_ok() => {
                self.physical_compactions.push((self.replicated.kv.compacted(), token));
            }
            Waiter::Physical(token) => self.respond(token, result),
            Waiter::Expiry(_)
            | Waiter::Renewal(_)
            | Waiter::Checkpoint
            | Waiter::Decision
            | Waiter::Upkeep => {}
        }
    }
}
