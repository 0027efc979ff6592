//! The second half of a run: faults end for a quorum of machines, and the cluster must recover.
//! Those machines "survive". The others are "lost": their faults stay for good.
//!
//! | Phase | It ends when | Time for that |
//! |---|---|---|
//! | `Resizing` | a cluster with `--join` has reached its size | |
//! | `Electing` | there is one leader | 10 election timeouts |
//! | `Serving` | all clients are served | 60 s |
//! | `Settling` | all members are equal | 60 s after the last planned call |
//! | `ExpiringLeases` | no lease is left, because no client renews one | the longest TTL |
//!
//! The first `Settling` leads to `Idling`, the [check of an idle cluster](super::rest). `Serving`
//! then begins again, for the operator's [last requests](crate::world::operations::last_requests).
//! A [quiet phase](super::calm) ends the run.
//!
//! A compaction with a tiny limit has time for as long as it removes records.
//!
//! The checks read some facts that members publish. Oracles compare each of those with the log.

use quorate_core::ids::MemberId;
use quorate_core::limits::COMPACT_KEYS_MAX;
use quorate_core::storage::Table;
use quorate_core::tight_limits::{TightLimit, TightLimits};

use super::liveness_checks;
use crate::world::client::{Watcher, Worker};
use crate::world::driver::{Event, MILLISECOND, Phase, World};
use crate::world::factory::Factory;
use crate::world::network::Place;
use crate::world::node::ApplyLag;
use crate::world::observe::{Observation, Observer, Outcome, Stop, Verdict};
use crate::world::operations::upkeep::{records_until, superfluous};
use crate::world::queue::Class;

/// Interval between two checks.
const CHECK_EVERY: u64 = 100 * MILLISECOND;

impl<F: Factory, O: Observer> World<F, O> {
    /// Whether this machine is not lost for good.
    pub(crate) fn is_surviving(&self, node: usize) -> bool {
        self.lost >> node & 1 == 0
    }

    /// Current members whose machines are not lost.
    pub(crate) fn surviving_members(&self) -> impl Iterator<Item = usize> {
        let is_surviving_member = |&node: &usize| {
            let id = self.nodes[node].id();
            self.is_surviving(node) && self.nodes[node].is_member() && self.member_list.contains(id)
        };
        (0..self.nodes.len()).filter(is_surviving_member)
    }

    /// Loses the machines outside the plan's quorum, unless the membership needs them.
    fn choose_lost(&mut self) {
        for node in 0..self.nodes.len() {
            let must_survive = self.plan.quorum >> node & 1 == 1;
            if !must_survive && self.quorum_survives(self.lost | 1 << node) {
                self.lost |= 1 << node;
            }
        }
    }

    pub(crate) fn quorum(&self) -> Vec<MemberId> {
        self.surviving_members().map(|node| self.nodes[node].id()).collect()
    }

    /// Whether faults are over for a member.
    pub(crate) fn is_healed(&self, node: usize) -> bool {
        self.phase != Phase::Faults && self.is_surviving(node)
    }

    /// Ends all faults within the quorum.
    pub(crate) fn heal(&mut self) {
        let now = self.now();
        self.note(None, || String::from("! heal"));
        self.network.calm_down();
        self.clients.slow_credit = 0;
        // Slow watchers read from now on, not only when their last pause ends.
        (0..self.nodes.len()).for_each(|node| self.return_credit(node, true));
        self.end_impostors();
        self.choose_lost();
        for node in 0..self.nodes.len() {
            if self.is_surviving(node) {
                self.heal_member(node);
            } else if !self.lose_to_full_disk(node) {
                self.lose_member(node);
            }
        }
        self.heal_join();
        match self.join {
            Some(_) => self.phase = Phase::Resizing,
            None => self.begin_electing(),
        }
        self.queue.push(now + CHECK_EVERY, Class::Fault, Event::CheckLiveness);
    }

    fn begin_electing(&mut self) {
        let quorum = self.quorum();
        self.tell(&Observation::Healed { quorum });
        let timeout = self.plan.shape.election_ms * MILLISECOND;
        self.phase = Phase::Electing(self.now() + 10 * timeout);
    }

    pub(crate) fn heal_member(&mut self, node: usize) {
        let now = self.now();
        let member = &mut self.nodes[node];
        let was_hung = member.disk.pace.is_hung();
        member.disk.pace.heal();
        member.lag = ApplyLag::default();
        member.planned_crash = None;
        member.disk.failing = None;
        // A paused member resumes now, not at the planned end of its pause.
        for turn in &mut member.turns {
            turn.is_due &= turn.busy_until <= now;
            turn.busy_until = turn.busy_until.min(now);
        }
        if member.is_member() {
            let member = member.id();
            self.tell(&Observation::Resumed { member });
        }
        for other in 0..self.nodes.len() {
            if self.is_surviving(other) {
                self.network.heal(Place::Member(node), Place::Member(other));
            }
        }
        for client in 0..self.clients.count() {
            self.network.heal(Place::Member(node), Place::Client(client));
            self.network.heal(Place::Client(client), Place::Member(node));
        }
        if was_hung {
            self.crash(node, 0, Stop::Crash);
        }
        self.restore_conditions(node);
        if !self.nodes[node].is_up() {
            self.queue.push(now, Class::Fault, Event::Start(node));
        }
        self.wake_both(node);
    }

    /// Stops a member outside the quorum for good, or isolates it for good.
    pub(crate) fn lose_member(&mut self, node: usize) {
        for other in 0..self.nodes.len() {
            self.network.cut(Place::Member(node), Place::Member(other), u64::MAX);
            self.network.cut(Place::Member(other), Place::Member(node), u64::MAX);
        }
        // Its last messages, if they arrived late, would look like those of a live leader.
        self.reset_links(node);
        self.nodes[node].is_lost = true;
        if self.nodes[node].rng.below(2) == 0 {
            self.crash(node, u64::MAX, Stop::Crash);
        }
        self.lose_clients(node);
    }

    /// Checks whether everything due has happened.
    pub(crate) fn check_liveness(&mut self) {
        let now = self.now();
        if self.needs_remedy {
            self.repair_cluster();
        }
        self.start_newcomers();
        self.announce_removals();
        match self.phase {
            Phase::Resizing => {
                if self.has_reached_size() {
                    self.begin_electing();
                }
            }
            Phase::Electing(until) => match self.check_leader() {
                Ok(()) => self.begin_serving(),
                Err(what) if now >= until => self.object(Verdict::Liveness, "leader", what),
                Err(_) => {}
            },
            Phase::Serving(until) => {
                let have = self.clients.final_writes.len();
                let awaited = if now < until { i64::MAX } else { self.awaited_compaction() };
                let served = self
                    .check_limits_removed()
                    .and_then(|()| liveness_checks::check_served(have, &self.plan.shape))
                    .and_then(|()| self.check_compacted(awaited))
                    .and_then(|()| self.finish_last_requests());
                match served {
                    Ok(()) => self.phase = Phase::Settling(now + liveness_checks::TIMEOUT),
                    Err(_) if self.compaction_grace.lasts(now) => {}
                    Err(what) if now >= until => self.object(Verdict::Liveness, "served", what),
                    Err(_) => {}
                }
            }
            Phase::Settling(until) => match self.check_settled() {
                Ok(()) if self.awaits_rest() => self.phase = Phase::Idling(now),
                Ok(()) => {
                    self.phase = Phase::ExpiringLeases(
                        now + liveness_checks::longest_lease_time(&self.plan.shape),
                    )
                }
                // A member with tight limits may catch up more slowly than clients write.
                Err(_) if self.clients.workers.iter().any(Worker::has_planned_calls) => {
                    self.phase = Phase::Settling(now + liveness_checks::TIMEOUT);
                }
                Err(what) if now >= until => self.object(Verdict::Liveness, "settled", what),
                Err(_) => {}
            },
            Phase::Idling(since) => self.advance_rest(since),
            Phase::ExpiringLeases(until) if now < until && self.has_leases() => {}
            Phase::ExpiringLeases(until)
                if now < until + liveness_checks::TIMEOUT && self.awaits_calm() => {}
            Phase::ExpiringLeases(until)
                if self.awaits_backup(until + liveness_checks::TIMEOUT) => {}
            // The last leases end now: wait until all members have applied that.
            Phase::ExpiringLeases(until) => match self.check_at_rest() {
                Ok(()) if self.advance_calm() => self.phase = Phase::ExpiringLeases(now),
                Ok(()) => self.conclude_all(),
                Err(_) if self.compaction_grace.lasts(now) => {}
                Err(what) if now >= until + liveness_checks::TIMEOUT => {
                    self.object(Verdict::Liveness, "settled", what);
                }
                Err(_) => {}
            },
            Phase::Faults | Phase::Done => return,
        }
        self.queue.push(now + CHECK_EVERY, Class::Fault, Event::CheckLiveness);
    }

    /// Whether a lagging backup still has time: until `due`, plus the time to write one base.
    fn awaits_backup(&self, due: u64) -> bool {
        self.now() < due + self.backups.base_time_max() && self.check_backed_up().is_err()
    }

    pub(crate) fn check_backed_up(&self) -> Result<(), String> {
        self.surviving_members()
            .try_for_each(|node| self.backups.check_backed_up(self.now(), &self.nodes[node]))
    }

    pub(crate) fn check_at_rest(&mut self) -> Result<(), String> {
        self.check_equal()?;
        self.check_compacted(i64::MAX)?;
        self.check_same_rows()?;
        self.check_limits_removed()?;
        self.etcd.check_served()?;
        let raised = |node: usize| self.nodes[node].view.as_ref()?.facts().alarms.first().copied();
        if let Some(alarm) = self.surviving_members().find_map(raised) {
            return Err(format!("nobody ends the alarm {alarm:?}"));
        }
        let mut lockers = self.clients.lease_clients.iter().filter_map(|it| it.locker.as_ref());
        if lockers.any(|locker| locker.is_waiting()) {
            return Err("a client waits in a queue, although all leases have ended".into());
        }
        self.check_backed_up()
    }

    /// Checks that all members store the same rows. A digest covers what entries wrote, but not
    /// what a start, a snapshot or a repair left.
    pub(crate) fn check_same_rows(&self) -> Result<(), String> {
        let stores: Vec<_> = self.surviving_members().map(|node| &self.nodes[node]).collect();
        for pair in stores.windows(2) {
            let [one, other] = [0, 1].map(|at| pair[at].disk.store.snapshot());
            // Each member has rows of its own in `meta`.
            let mut tables = Table::OF_ETCD.into_iter().filter(|table| *table != Table::Meta);
            if let Some(table) = tables.find(|table| one.rows_of(*table) != other.rows_of(*table)) {
                let one = pair[0].id();
                let other = pair[1].id();
                return Err(format!("members {one} and {other} store different rows in {table:?}"));
            }
        }
        let views = stores.iter().filter_map(|member| member.view.as_ref());
        let hashes: Vec<_> = views.map(|view| view.kv().hash_stored()).collect();
        let is_equal = hashes.iter().all(|hash| hash.is_ok() && *hash == hashes[0]);
        is_equal.then_some(()).ok_or_else(|| format!("equal rows have the hashes {hashes:?}"))
    }

    pub(crate) fn check_leader(&self) -> Result<(), String> {
        let roles: Vec<_> = self.surviving_members().map(|node| self.nodes[node].role).collect();
        liveness_checks::check_leader(&roles, &self.quorum())
    }

    /// Every worker puts some keys; together they put all keys.
    fn begin_serving(&mut self) {
        let workers = self.clients.workers.len();
        for key in 0..self.plan.shape.keys {
            self.clients.workers[key as usize % workers].owes.push_back(key);
        }
        for worker in 0..workers {
            self.go_on(worker);
        }
        self.calm.disturbed_at = self.now();
        self.phase = Phase::Serving(self.now() + liveness_checks::TIMEOUT);
    }

    /// Whether any member still has a lease.
    pub(crate) fn has_leases(&self) -> bool {
        let views = self.surviving_members().filter_map(|node| self.nodes[node].view.as_ref());
        views.into_iter().any(|view| view.facts().leases > 0)
    }

    /// Checks that all members are equal and that removed members have stopped.
    pub(crate) fn check_equal(&self) -> Result<(), String> {
        let runs_after_removal = |node: &usize| {
            let member = &self.nodes[*node];
            self.is_surviving(*node)
                && member.is_up()
                && self.member_list.removed.contains(&member.id())
        };
        if let Some(ghost) = (0..self.nodes.len()).find(runs_after_removal) {
            let id = self.nodes[ghost].id();
            return Err(format!("member {id} was removed, but still runs"));
        }
        let states = self.surviving_members().map(|node| self.nodes[node].applied);
        let applied: Vec<_> = states.map(|state| (state.index, state.digest)).collect();
        liveness_checks::check_equal(&applied, &self.quorum())
    }

    pub(crate) fn check_settled(&self) -> Result<(), String> {
        self.check_equal()?;
        // Others may have lost their permission.
        let is_root = |(_, watcher): &(usize, &Watcher)| watcher.user == 0;
        let mut watchers = self.clients.watchers.iter().enumerate().filter(is_root);
        watchers.try_for_each(|(n, watcher)| {
            liveness_checks::check_watcher(n, watcher, &self.clients.final_writes)
        })
    }

    /// While clients write, automatic compactions may begin faster than those with tight limits
    /// end. So the revision that was the newest at the first call stays the goal.
    fn awaited_compaction(&mut self) -> i64 {
        let views = self.surviving_members().filter_map(|node| self.nodes[node].view.as_ref());
        let newest = views.map(|view| view.kv().revision().get()).max().unwrap_or(0);
        *self.compaction_grace.awaited.get_or_insert(newest)
    }

    /// Checks that members have removed the history that was compacted, up to that revision.
    pub(crate) fn check_compacted(&mut self, revision_max: i64) -> Result<(), String> {
        let mut left = 0;
        let mut checked = Ok(());
        for member in self.surviving_members().map(|node| &self.nodes[node]) {
            let compacted = member.view.as_ref().map_or(0, |it| it.kv().compacted().get());
            let compacted = compacted.min(revision_max);
            let records = records_until(&member.disk.store.snapshot(), compacted);
            if let Some((row, _)) = superfluous(compacted, &records) {
                let member = member.id();
                let revision = row.at.main;
                left += records.len() as u64;
                checked = Err(format!(
                    "member {member} still has a record of revision {revision}, which nobody can \
                     read since the compaction to {compacted}"
                ));
            }
        }
        let limits = TightLimits(self.plan.fault_profile.pinch);
        if limits.bound(TightLimit::CompactedKeys, COMPACT_KEYS_MAX) < COMPACT_KEYS_MAX {
            self.compaction_grace.note(self.now(), left);
        }
        checked
    }

    /// All clients give up the calls that they have made so far.
    pub(crate) fn abandon_calls(&mut self) {
        for call in Vec::from_iter(self.clients.calls.keys().copied()) {
            self.conclude(call, Outcome::Unknown);
        }
    }

    fn conclude_all(&mut self) {
        while !self.clients.calls.is_empty() {
            self.abandon_calls();
        }
        let first = self.surviving_members().next();
        self.finish_backups(first.map_or(0, |node| self.nodes[node].applied.index.get()));
        let quorum = self.quorum();
        self.tell(&Observation::Finished { quorum });
        self.twins_at_end();
        self.phase = Phase::Done;
    }
}
