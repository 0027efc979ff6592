//! Checks that the parts of a [`State`] agree once its outputs are taken, and that a timer will
//! wake it for all work that is still to do.

use alloc::string::ToString;
use alloc::sync::Arc;

use quorate_proto::peer::ask::Question;

use super::outputs::COMPACT_PAUSE;
use super::{AppliedBatch, Reader, State};
use crate::auth::{AuthInfo, permission_check};
use crate::ids::{LeaseId, MemberId, Term, Token};
use crate::invariants::{Timer, is_affordable};
use crate::limits::{PENDING_REQUESTS_MAX, TRANSFERS_WAITING_MAX};
use crate::machine::Machine;

impl State {
    /// Panics if two parts of this state machine that must agree do not. Simulators and tests call
    /// it after each drain; a server never does.
    pub fn check_invariants(&self) {
        if self.is_halted {
            return;
        }
        let timer = Timer::new(self.now, self.poll_timeout());
        self.check_leadership(timer);
        self.check_readers(timer);
        self.check_view();
        self.pending.check_invariants(
            timer,
            self.role.leader.is_some(),
            self.term_applied_from_start(),
        );
        self.integrity.check_invariants(self, timer);
        self.reports.check_invariants(self, timer);
        self.disks.check_invariants(self, timer);
        self.compactor.check_invariants(timer);
        self.hub.check_invariants(self.now);
        if let Some(feed) = &self.backup_feed {
            feed.check_invariants(self.leadership());
        }
        // A fenced member may have stopped in the middle of an entry, and owes only its repair.
        if self.integrity.is_fenced() {
            return;
        }
        self.check_batches();
        self.check_compaction(timer);
        self.check_hub(timer);
        self.replicated.check_invariants(self.now);
        if is_affordable(64, self.now) {
            self.check_announcement(timer);
            self.counters.check_invariants();
        }
        if is_affordable(512, self.now) {
            self.check_shared_facts();
        }
    }

    /// Whether this member may hold a report of member `id`. Only a leader does, and only of
    /// members. But a leader that is not primary may have got its members from a snapshot, and is
    /// about to hear that it is deposed.
    pub(super) fn may_hold_report_of(&self, id: MemberId) -> bool {
        let state = &self.replicated;
        self.role.is_leader && (state.members.contains(id) || !state.leases.is_primary())
    }

    /// The applied term if this run has applied its first entry, and otherwise 0. The replica has
    /// then announced that term, which a snapshot does not prove.
    fn term_applied_from_start(&self) -> Term {
        let state = &self.replicated;
        let is_seen = state.timeline_position.term_before > Term(0) && !self.integrity.is_fenced();
        if is_seen { state.progress.metadata.term } else { Term(0) }
    }

    fn check_leadership(&self, timer: Timer) {
        let role = self.role;
        let leases = &self.replicated.leases;
        if leases.is_primary() {
            let term = self.replicated.progress.metadata.term;
            assert!(role.is_leader && term >= role.term, "{role:?} is primary in term {term}");
            let queries = self.leader_queries.len();
            assert_eq!(queries, 0, "a primary keeps lease queries for another leader");
            if !leases.is_empty() {
                let at = self.now + self.config.election_timeout / 2;
                timer.check_covers("the primary's proof that it runs", at);
            }
        } else if role.is_leader {
            assert_ne!(
                self.term_applied_from_start(),
                role.term,
                "a current leader is not primary"
            );
        }
        if let Some(wake) = leases.poll_timeout().filter(|_| !self.integrity.is_fenced()) {
            timer.check_covers(wake.timer, wake.at);
        }
        let is_confirmed =
            self.leadership_confirmed_at.is_none_or(|at| role.is_leader && at <= self.now);
        assert!(is_confirmed, "{role:?} counts as confirmed at {:?}", self.leadership_confirmed_at);
        self.single_member.check_invariants(self);
        self.membership_changes.check_invariants(self);
        let transfers = self.transfers.len();
        assert!(transfers <= TRANSFERS_WAITING_MAX, "{transfers} transfers wait");
        self.transfers.iter().for_each(|transfer| transfer.check_invariants(self, timer));
    }

    /// Checks the three places in which reads and lease queries wait.
    fn check_readers(&self, timer: Timer) {
        let Self { role, read_queue, leader_queries, parked_renewals, lease_query_users, .. } =
            self;
        if !is_affordable(read_queue.len() + leader_queries.len() + parked_renewals.len(), self.now)
        {
            return;
        }
        let mut askers = 0;
        let mut check_asker = |token: Token, question: &Question| {
            let Question::Lease(ask) = question else { return };
            let has_keys = ask.lease_time_to_live_request.is_some_and(|ask| ask.keys);
            let has_user = lease_query_users.contains_key(&token);
            assert_eq!(has_user, has_keys, "a lease query keeps its user if it asks for keys");
            askers += usize::from(has_user);
        };
        let has_leader = role.leader.is_some();
        let is_sound = !self.integrity.is_fenced();
        let applied = is_sound.then_some(self.replicated.progress.metadata.index);
        read_queue.check_invariants(timer, has_leader, applied, |reader| {
            if let Reader::Local(token, question) = reader {
                check_asker(*token, question);
            }
        });
        leader_queries.check_invariants(timer, has_leader && !role.is_leader, check_asker);
        assert_eq!(askers, lease_query_users.len(), "users have outlived their lease queries");

        let parked_max = if role.is_leader { PENDING_REQUESTS_MAX } else { 0 };
        assert!(
            parked_renewals.len() <= parked_max,
            "{role:?} has parked {} renewals",
            parked_renewals.len()
        );
        let leases = &self.replicated.leases;
        for (deadline, reader) in parked_renewals {
            timer.check_deadline("a parked renewal", *deadline, self.config.request_timeout());
            let (Reader::Local(_, Question::KeepAlive(renewal))
            | Reader::Remote(_, _, Question::KeepAlive(renewal))) = reader
            else {
                panic!("{reader:?} is parked, but is no renewal");
            };
            let is_gone = is_sound && leases.is_primary() && !leases.exists(LeaseId(renewal.id));
            assert!(!is_gone, "a renewal waits for lease {}, which has ended", renewal.id);
        }
    }

    /// Checks that the newest view shows the present. Counts of requests may wait for the next one.
    fn check_view(&self) {
        let view = &*self.published_facts;
        let state = &self.replicated;
        assert!(!self.applied_batch.has_new_view, "a view is due, but was not published");
        assert_eq!(
            (view.applied, view.role, view.is_fenced, view.is_single_member),
            (
                state.progress.metadata.index,
                self.role,
                self.integrity.is_fenced(),
                self.is_single_member()
            ),
            "the view is outdated in applied index, role, fence or single membership"
        );
        assert_eq!(
            ((view.db_size, view.db_size_in_use), view.is_disk_low, view.is_paused, view.memory),
            (
                (self.db_size.allocated, self.db_size.in_use),
                self.disks.is_low,
                self.is_paused(),
                self.memory
            ),
            "the view is outdated in size, low disk, pause or memory"
        );
        if view.is_fenced {
            return;
        }
        let committed = view.committed;
        let is_ordered = view.applied <= committed && committed <= self.committed;
        assert!(is_ordered, "the view has applied {}, and committed {committed}", view.applied);
        assert_eq!(
            (view.streams, view.watchers, view.watchers_behind, view.leases),
            (self.hub.streams(), self.hub.watchers(), self.hub.behind(), state.leases.len()),
            "the view is outdated in streams, watchers, watchers behind or leases"
        );
        assert_eq!(
            (view.apply_rules, view.history, view.counters.rows_compacted),
            (state.rules, state.history, self.counters.rows_compacted),
            "the view is outdated in rules, history or compacted rows"
        );
        let is_shared = Arc::ptr_eq(&view.auth.auth_store, &state.auth.auth_store);
        assert!(is_shared, "the view is outdated in users and roles");
    }

    /// Checks the facts that are copied only when an entry changes them.
    fn check_shared_facts(&self) {
        let view = &*self.published_facts;
        let state = &self.replicated;
        let config = &self.config;
        let members = &state.members;
        assert_eq!(view.members, members.list(), "the view is outdated in members");
        assert_eq!(view.removed, members.removed(), "the view is outdated in removed members");
        assert_eq!(view.alarms, state.alarms.list(), "the view is outdated in alarms");
        assert_eq!(view.limits, state.limits, "the view is outdated in limits");
        assert_eq!(view.prefix_sizes, state.kv.prefix_sizes(), "the view is outdated in sizes");
        assert!(view.auth.tokens == state.auth.tokens, "the view is outdated in tokens");
        let [version, downgrade] =
            [members.version(), members.downgrade()].map(|it| it.map(|it| it.to_string()));
        assert_eq!(
            (&*view.cluster_version, view.downgrade.as_deref()),
            (version.as_deref().unwrap_or_default(), downgrade.as_deref()),
            "the view is outdated in version or downgrade"
        );
        let is_published = members.has_published(config.member, &config.name, &config.client_urls);
        assert_eq!(view.is_published, is_published, "the view is outdated in being published");
        assert_eq!(self.published_members, members.published(), "the replica knows other members");
        self.ambiguous_roles.check_invariants(view);
    }

    /// Checks that everything applied is in the store, or on its way there.
    fn check_batches(&self) {
        let batch = &self.applied_batch;
        let kv = &self.replicated.kv;
        let AppliedBatch { has_applied, has_new_conf_state, has_new_facts, .. } = *batch;
        let has_news = has_applied || has_new_conf_state || has_new_facts;
        let has_rows = !batch.writes.is_empty() || batch.finished.is_some();
        assert!(!has_news && !has_rows, "a drain has left behind {batch:?}");
        let is_sync_owed = batch.entries_since_sync >= self.config.snapshot_count.max(1)
            || batch.bytes_since_sync >= (self.config.log_bytes_max / 8).max(1);
        assert!(!is_sync_owed, "no sync of the store follows {batch:?}");

        let in_flight = &self.batches_in_flight;
        let sent = in_flight.back().map(|last| last.revision).max(Some(self.stored_revision));
        assert_eq!(sent, Some(kv.revision()), "the last batch does not have the newest revision");
        // Only a batch that waits for its sync stays when later ones are stored.
        let mut unstored = in_flight.iter().skip_while(|batch| batch.sync.is_some());
        if let Some(first) = unstored.next() {
            let is_whole = first.number + unstored.count() as u64 == self.batches;
            assert!(
                is_whole,
                "{} batches were sent, and {in_flight:?} are in flight",
                self.batches
            );
        }
        let is_shared = Arc::ptr_eq(&self.snapshot, &kv.now().snapshot());
        assert!(is_shared, "keys are read from another snapshot than the newest");
    }

    fn check_compaction(&self, timer: Timer) {
        let is_compacting = self.replicated.kv.is_compacting();
        assert_eq!(self.compact_at.is_some(), is_compacting, "a compaction and its timer disagree");
        if let Some(at) = self.compact_at {
            return timer.check_deadline("a slice of compaction", at, COMPACT_PAUSE);
        }
        for (revision, _) in &self.physical_compactions {
            let mut synced = self.batches_in_flight.iter().filter(|batch| batch.sync.is_some());
            let is_in_flight = synced.any(|batch| batch.finished >= Some(*revision));
            assert!(is_in_flight, "a client waits for compaction {revision}, which no batch ends");
        }
    }

    fn check_hub(&self, timer: Timer) {
        let auth_store = &self.replicated.auth.auth_store;
        let rights = (auth_store.is_enabled(), auth_store.revision());
        assert_eq!(self.checked_rights, rights, "watches were checked against older permissions");
        let revision = self.replicated.kv.revision();
        self.hub.check_drained(timer, self.role.term, revision, |user, keys| {
            !auth_store.is_enabled() || {
                let who = AuthInfo { user: Arc::clone(user), revision: auth_store.revision() };
                let (key, range_end) = keys.to_pair();
                permission_check::check_watch(auth_store, &who, (&key, &range_end)).is_ok()
            }
        });
    }

    fn check_announcement(&self, timer: Timer) {
        let state = &self.replicated;
        // A leader that is elected again decides anew when it becomes primary.
        if self.role.is_leader && !state.leases.is_primary() {
            return;
        }
        let attributes = || self.attributes_due();
        let due = self.role.leader.and_then(|_| self.version_due().or_else(attributes));
        self.announcer.check_invariants(timer, due.as_ref());
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use crate::ids::{LeaseId, MemberId};
    use crate::in_memory::Cluster;
    use crate::invariants::broken;
    use crate::machine::Machine as _;
    use crate::member::{StateInput, StateOutput, ToState};
    use crate::storage::Entry;
    use crate::time::Duration;

    #[test]
    fn state_that_lost_a_row_halts_without_a_batch_or_a_backup() {
        let mut cluster = Cluster::new(1, |config| config.has_backup = true);
        cluster.advance(Duration::from_secs(1));
        let state = &mut cluster.member(MemberId(1)).state;
        state.replicated.kv.writer().put(&"k".into(), &"v".into(), LeaseId(0));
        let applied = state.snapshot_metadata();
        let entry = Entry { index: applied.index.next(), term: applied.term, ..Entry::default() };
        let committed = ToState::Committed { entries: Vec::from([entry]) };
        state.handle(state.now, StateInput::FromReplica(committed));

        let outputs = Vec::from_iter(core::iter::from_fn(|| state.poll_output()));
        let [StateOutput::Halt(fault)] = &outputs[..] else { panic!("{outputs:?}") };
        assert_eq!(*fault, broken("the store gets revision 1, but memory has 2"));
    }
}
