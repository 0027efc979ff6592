//! Outputs of a drain: one batch for the store, one view, and read barriers.
//!
//! A *drain* is the shell taking all outputs after any number of inputs. A *view* is an immutable
//! snapshot of the state for readers, and its *facts* are all in it but the keys. A *barrier* is
//! Raft's ReadIndex. A *fenced* member has corrupt data, and serves nothing.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;

use super::{BatchInFlight, ReplicatedState, State};
use crate::counters::Counters;
use crate::error::StorageFault;
use crate::ids::Revision;
use crate::limits::{COMPACT_KEYS_MAX, KEY_METADATA_ROWS_PER_BATCH};
use crate::member::{Config, Facts, Note, StateOutput, ToReplica};
use crate::membership::MinorVersion;
use crate::output::{Batch, Response};
use crate::storage::Write;
use crate::tight_limits::TightLimit;
use crate::time::Duration;
use crate::view::View;

/// Pause between two slices of a compaction, so that other requests are served.
pub(super) const COMPACT_PAUSE: Duration = Duration::from_micros(2_500);

/// Everything applied since the last drain.
#[derive(Debug, Default)]
pub(super) struct AppliedBatch {
    pub(super) writes: Vec<Write>,
    /// The revision that the store has once all earlier batches are written.
    pub(super) revision_before: Revision,
    /// The revisions to which recoveries have made the store's revision jump since then.
    pub(super) raised: Vec<Revision>,
    pub(super) has_applied: bool,
    pub(super) has_new_conf_state: bool,
    pub(super) has_new_view: bool,
    pub(super) has_new_facts: bool,
    /// The revision of a compaction whose last removals are in `writes`.
    pub(super) finished: Option<Revision>,
    /// Entries and bytes applied since the store was last asked to sync.
    pub(super) entries_since_sync: u64,
    pub(super) bytes_since_sync: u64,
}

impl AppliedBatch {
    pub(super) fn of_opened_store(replicated: &ReplicatedState, config: &Config) -> Self {
        let applied = replicated.progress.metadata.index.get();
        Self {
            revision_before: replicated.kv.revision(),
            has_new_view: true,
            has_new_facts: true,
            // If each start counted from 0, a member that restarts often would never cut its log.
            entries_since_sync: applied % config.snapshot_count.max(1),
            ..Self::default()
        }
    }
}

impl State {
    /// Turns everything fed since the last drain into outputs.
    pub(super) fn collect_outputs(&mut self) {
        self.send_report();
        self.update_corrupt_alarm();
        self.manage_low_disks();
        if self.integrity.is_fenced() {
            return self.collect_fenced_outputs();
        }
        self.follow_etcd_founders();
        self.announce();
        self.send_batch();
        if self.is_halted {
            return;
        }
        // Raft refuses a change until it has heard that the entries before it are applied.
        self.propose_change();
        self.run_or_fence(|this| this.hub.step(this.now, this.replicated.kv.now()));
        if self.integrity.is_fenced() {
            return self.collect_fenced_outputs();
        }
        let read = self.hub.poll_history_read(self.replicated.kv.now());
        self.outputs.extend(read.map(StateOutput::ReadHistory));
        while let Some((stream, frame)) = self.hub.poll_frame() {
            self.outputs.push_back(StateOutput::Stream { stream, frame });
        }
        if core::mem::take(&mut self.applied_batch.has_new_view)
            || self.have_watch_counts_changed()
            || self.is_single_member() != self.published_facts.is_single_member
        {
            self.publish();
        }
        // Readers get the newest published view, so that must show all that is applied by now.
        self.release_readers();
        if self.role.leader.is_some() {
            while let Some(context) = self.read_queue.poll_barrier(self.now) {
                self.tell_replica(ToReplica::Barrier { context });
            }
        }
        self.send_lease_queries();
    }

    /// The outputs of a fenced member: it publishes its status, but serves nothing.
    fn collect_fenced_outputs(&mut self) {
        if core::mem::take(&mut self.applied_batch.has_new_view) || self.have_watch_counts_changed()
        {
            self.publish();
        }
        self.send_lease_queries();
    }

    /// Sends everything applied as one batch, with the applied index inside.
    pub(super) fn send_batch(&mut self) {
        let has_applied = core::mem::take(&mut self.applied_batch.has_applied);
        if !has_applied && self.applied_batch.writes.is_empty() {
            return;
        }
        let mut writes = core::mem::take(&mut self.applied_batch.writes);
        let revision = self.replicated.kv.revision();
        let before = core::mem::replace(&mut self.applied_batch.revision_before, revision);
        let raised = core::mem::take(&mut self.applied_batch.raised);
        if let Err(fault) = self.replicated.kv.check_batch(before, &raised, &writes) {
            // These rows are wrong, so neither the backup nor a client may learn of them.
            self.backup_feed = None;
            self.outputs.clear();
            return self.halt(fault);
        }
        let has_new_conf_state = core::mem::take(&mut self.applied_batch.has_new_conf_state);
        writes.append(&mut self.replicated.rows_due);
        let key_metadata_rows = core::iter::from_fn(|| self.replicated.kv.poll_key_metadata());
        writes.extend(key_metadata_rows.take(KEY_METADATA_ROWS_PER_BATCH));
        let progress = &self.replicated.progress;
        // The applied index is stored atomically with the rows. Otherwise a restart would apply an
        // entry twice, or skip it.
        progress.encode(has_new_conf_state, &mut writes);
        let index = progress.metadata.index;
        let digest = progress.digest;
        writes.push(self.replicated.checksums.after(&writes, index));
        let finished =
            self.applied_batch.finished.take().filter(|_| !self.physical_compactions.is_empty());
        // The log makes entries durable, so most batches need no fsync. One is due when a client
        // waits for a compaction, or so that the replica can truncate its log.
        let is_sync_due = finished.is_some()
            || self.applied_batch.entries_since_sync >= self.config.snapshot_count
            || self.applied_batch.bytes_since_sync >= self.config.log_bytes_max / 8;
        if is_sync_due {
            self.applied_batch.entries_since_sync = 0;
            self.applied_batch.bytes_since_sync = 0;
        }
        let sync = is_sync_due.then(|| progress.metadata.clone());
        self.batches += 1;
        let epoch = self.epoch;
        let number = self.batches;
        self.batches_in_flight.push_back(BatchInFlight { number, revision, sync, finished });
        let batch = Batch { epoch, number, index, writes, sync: is_sync_due };
        self.outputs.push_back(StateOutput::Store(batch));
        if has_applied {
            self.applied_batch.has_new_view = true;
            self.retry_parked_renewals();
            self.tell_replica(ToReplica::Applied { index, digest });
        }
    }

    /// Whether the number of watchers has changed since the last view, which contains it.
    fn have_watch_counts_changed(&self) -> bool {
        let published_facts = &self.published_facts;
        (published_facts.streams, published_facts.watchers, published_facts.watchers_behind)
            != (self.hub.streams(), self.hub.watchers(), self.hub.behind())
    }

    fn publish(&mut self) {
        if core::mem::take(&mut self.applied_batch.has_new_facts) {
            self.refresh_facts();
            self.size_limited_prefixes();
        }
        let is_single_member = self.is_single_member();
        if is_single_member {
            crate::probe!("single member needed no read barrier");
        }
        let facts = Facts {
            applied: self.replicated.progress.metadata.index,
            applied_term: self.replicated.progress.metadata.term,
            log_end: self.log_end,
            committed: self.committed,
            role: self.role,
            db_size: self.db_size.allocated,
            db_size_in_use: self.db_size.in_use,
            is_disk_low: self.disks.is_low,
            is_paused: self.is_paused(),
            is_fenced: self.integrity.is_fenced(),
            is_single_member,
            memory: self.memory,
            history: self.history(),
            timeline: self.replicated.timeline(self.config.cluster),
            pending: self.pending.len(),
            leases: self.replicated.leases.len(),
            lease_ids: self.replicated.leases.ids.clone(),
            prefix_sizes: self.replicated.kv.prefix_sizes(),
            watchers: self.hub.watchers(),
            streams: self.hub.streams(),
            watchers_behind: self.hub.behind(),
            counters: Counters { barriers_slow: self.read_queue.retries(), ..self.counters },
            ..self.facts.clone()
        };
        let had_watchers = self.published_facts.watchers > 0;
        let has_watchers = facts.watchers > 0;
        if had_watchers != has_watchers && !self.config.append_delay.is_zero() {
            self.tell_replica(ToReplica::Watched { has_watchers });
        }
        if facts.is_paused != self.published_facts.is_paused && self.config.sends_clients_away {
            self.tell_replica(ToReplica::Paused { is_paused: facts.is_paused });
        }
        self.published_facts = Arc::new(facts);
        self.outputs.push_back(StateOutput::Publish(self.newest_view()));
    }

    /// Returns the newest published view again.
    pub(super) fn newest_view(&self) -> View {
        View::of(self.replicated.kv.view(), Arc::clone(&self.published_facts))
    }

    /// Copies rarely changing facts out of the replicated state, so that views can share them.
    fn refresh_facts(&mut self) {
        let config = &self.config;
        let members = &self.replicated.members;
        let is_published = members.has_published(config.member, &config.name, &config.client_urls);
        let was_published = self.facts.is_published;
        let published = members.published();
        if published != self.published_members {
            self.published_members.clone_from(&published);
            let message = ToReplica::Published { members: published };
            self.outputs.push_back(StateOutput::ToReplica(message));
        }
        self.facts = Facts {
            member: config.member,
            cluster: config.cluster,
            members: members.list(),
            removed: members.removed(),
            auth: self.replicated.auth.clone(),
            alarms: self.replicated.alarms.list(),
            cluster_version: members.version().map_or(Arc::default(), version_text),
            downgrade: members.downgrade().map(version_text),
            apply_rules: self.replicated.rules,
            is_published,
            learner_serves_watches: config.learner_serves_watches,
            roster: Arc::clone(&self.replicated.roster),
            limits: Arc::clone(&self.replicated.limits),
            is_electing: self.facts.is_electing,
            ..Facts::default()
        };
        let notes = self.ambiguous_roles.check(&self.facts);
        self.outputs.extend(notes.into_iter().map(StateOutput::Note));
        if is_published && !was_published {
            self.note(Note::Published);
        }
    }

    /// Runs one slice of the compaction under way.
    pub(super) fn on_compaction(&mut self) -> Result<(), StorageFault> {
        self.compact_at = None;
        let keys_max = self.config.tight_limits.bound(TightLimit::CompactedKeys, COMPACT_KEYS_MAX);
        let Some(slice) = self.replicated.kv.compact_slice(keys_max)? else { return Ok(()) };
        self.counters.rows_compacted += slice.rows_removed();
        self.applied_batch.writes.extend(slice.writes);
        self.applied_batch.has_new_view = true;
        if let Some(revision) = slice.finished {
            self.applied_batch.finished = Some(revision);
            self.note(Note::CompactionFinished { revision });
        }
        if self.replicated.kv.is_compacting() {
            self.compact_at = Some(self.now + COMPACT_PAUSE);
        }
        Ok(())
    }

    /// Answers clients that waited until a compaction was complete on the disk.
    pub(super) fn answer_physical_compactions(&mut self, finished: Revision) {
        let header = self.header();
        for (revision, token) in core::mem::take(&mut self.physical_compactions) {
            if revision > finished {
                self.physical_compactions.push((revision, token));
                continue;
            }
            let mut response = Response::Compact(pb::CompactionResponse::default());
            response.set_header(header);
            self.respond(token, Ok(response));
        }
    }
}

fn version_text(version: MinorVersion) -> Arc<str> {
    Arc::from(version.to_string())
}
