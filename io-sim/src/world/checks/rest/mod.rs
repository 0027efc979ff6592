//! A cluster that is left alone does all its duties, and then equals a freshly started copy.
//!
//! ```text
//!   last call --duties--> at rest --+-- idles ----------------+--> equal --> last requests
//!                                   '-- copy starts, idles ---'
//! ```
//!
//! A duty is background work that no client asks for, such as a compaction or an upload. A cluster
//! is at rest when it has none left.
//!
//! The operator's last requests would do much of that work for the cluster, so they come later.
//! `duties` says what a cluster at rest looks like, and finds work that no member ever does. The
//! comparison finds work that only a restart brings about, and whatever a restart loses.

mod copy;
mod duties;
mod inventory;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::BTreeSet;

use quorate_core::Request;
use quorate_core::storage::Entry;
use quorate_core::time::Duration;
use quorate_proto::etcdserverpb as pb;

use super::liveness_checks::{TIMEOUT, longest_lease_time};
use crate::world::client::Worker;
use crate::world::driver::{MILLISECOND, Phase, World};
use crate::world::factory::Factory;
use crate::world::observe::{Observer, Verdict, Violation};
use crate::world::plan::Setup;

/// The name under which failures are reported.
const ORACLE: &str = "at-rest";
/// Time between two checks, which read all stores.
const CHECK_EVERY: u64 = 500 * MILLISECOND;
/// Time in which each follower has reported, and its leader has acted on that.
const REPORTED_WITHIN: Duration = Duration::from_secs(2);

/// The progress of the check of an idle cluster.
pub(crate) struct IdleCheck<F: Factory, O> {
    /// Whether the operator may tidy up.
    pub(crate) is_over: bool,
    /// Whether a client has asked to raise an alarm.
    pub(crate) has_asked_for_alarm: bool,
    is_copy: bool,
    /// In a copy: whether the original's leader hears of an older release.
    hears_of_older: Option<bool>,
    last_call: u64,
    /// When a client last called, or the copy started.
    quiet_since: u64,
    check_at: u64,
    /// The kinds of the entries that were committed since the copy started.
    written: Option<BTreeSet<String>>,
    fresh: Option<RestartedCopy<F, O>>,
    /// The number of copies so far.
    copies: usize,
}

/// The copy of a cluster.
struct RestartedCopy<F: Factory, O> {
    world: Box<World<F, O>>,
    /// The last entry that both clusters have.
    index: u64,
    /// The original's leader at that time.
    leader: Option<usize>,
    led_since: Option<u64>,
}

impl<F: Factory, O> Default for IdleCheck<F, O> {
    fn default() -> Self {
        Self {
            is_over: false,
            has_asked_for_alarm: false,
            is_copy: false,
            hears_of_older: None,
            last_call: 0,
            quiet_since: 0,
            check_at: 0,
            written: None,
            fresh: None,
            copies: 0,
        }
    }
}

impl<F: Factory, O> IdleCheck<F, O> {
    pub(crate) fn note_committed(&mut self, entries: &[Entry]) {
        if let Some(written) = &mut self.written {
            written.extend(entries.iter().filter_map(inventory::kind_of));
        }
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Whether this check is still to come. State machines that get no twins promise no duties
    /// either.
    pub(crate) fn awaits_rest(&self) -> bool {
        let mut running = self.nodes.iter().filter_map(|member| member.state_machines.as_ref());
        !self.rest.is_over
            && running.any(|both| self.factory.memory(&both.replica, &both.state).is_some())
    }

    /// Takes the next step of the rest that began at this time.
    pub(crate) fn advance_rest(&mut self, began_at: u64) {
        let now = self.now();
        let lease_time = longest_lease_time(&self.plan.shape);
        if self.is_called() {
            let rest = &mut self.rest;
            rest.last_call = self.clients.last_call;
            rest.quiet_since = now;
            rest.fresh = None;
            rest.written = None;
            // A slow cluster may need many minutes for the calls that are left of the plan.
            if now > began_at + lease_time {
                self.clients.workers.iter_mut().for_each(Worker::drop_planned_calls);
            }
            if now > began_at + lease_time + TIMEOUT {
                self.end_rest("rest-skipped");
            }
            return;
        }
        if now < self.rest.check_at {
            return;
        }
        self.rest.check_at = now + CHECK_EVERY;
        let checked = match self.rest.fresh.take() {
            Some(fresh) => self.idle_beside(fresh),
            None => self.copy_if_at_rest(),
        };
        let waits = lease_time + self.compaction_time().unwrap_or(0) + self.backups.base_time_max();
        if let Err(what) = checked
            && now > self.rest.quiet_since + waits + TIMEOUT
            && !self.compaction_grace.lasts(now)
        {
            self.object(Verdict::Liveness, ORACLE, what);
        }
    }

    fn is_called(&self) -> bool {
        self.rest.last_call != self.clients.last_call
            || !self.clients.calls.is_empty()
            || self.clients.workers.iter().any(Worker::has_planned_calls)
    }

    fn end_rest(&mut self, word: &'static str) {
        self.rest.is_over = true;
        self.rest.written = None;
        self.note(None, || format!("! {word}"));
        self.count_fired(word);
        self.phase = Phase::Serving(self.now() + TIMEOUT);
    }

    fn copy_if_at_rest(&mut self) -> Result<(), String> {
        let now = self.now();
        self.etcd.check_served()?;
        if now < self.etcd.forgotten_at() {
            self.rest.quiet_since = now;
            return Ok(());
        }
        for id in self.restless_leases() {
            self.order(Request::LeaseRevoke(pb::LeaseRevokeRequest { id }));
        }
        if self.is_called() {
            return Ok(());
        }
        self.check_duties().map_err(|what| format!("nobody calls, but {what}"))?;
        self.check_usage()?;
        self.note(None, || String::from("! a fresh copy starts"));
        let index = self
            .surviving_members()
            .map(|node| self.nodes[node].applied.index.get())
            .max()
            .unwrap_or(0);
        let world = self.fresh_copy().into();
        let leader = self.leader();
        self.rest.fresh = Some(RestartedCopy { world, index, leader, led_since: None });
        self.rest.copies += 1;
        self.rest.quiet_since = now;
        self.rest.written = Some(BTreeSet::new());
        Ok(())
    }

    /// Runs the copy up to the present, and ends the rest if both clusters are equal.
    fn idle_beside(&mut self, mut fresh: RestartedCopy<F, O>) -> Result<(), String> {
        let now = self.now();
        if let Err(Violation { verdict, oracle, what }) = fresh.world.run_caught(now) {
            self.object(verdict, oracle, format!("in a fresh copy of the cluster, {what}"));
            return Ok(());
        }
        fresh.led_since = fresh.led_since.or(fresh.world.leader().map(|_| now));
        if fresh.led_since.is_some_and(|since| now < since + self.idle_time()) {
            self.rest.fresh = Some(fresh);
            return Ok(());
        }
        let compared = self.compare_with(&mut fresh);
        match compared {
            Ok(word) => self.end_rest(word),
            // A member with a higher priority has taken over, so the copy was made too early.
            Err(_) if self.leader() != fresh.leader && self.rest.copies < self.nodes.len() => {}
            Err(_) => self.rest.fresh = Some(fresh),
        }
        compared.map(drop)
    }

    /// The time in which a new leader has begun all work that it finds.
    fn idle_time(&self) -> u64 {
        self.longest(REPORTED_WITHIN + self.autopilot_delay())
    }

    /// Returns the word by which a report counts the result.
    fn compare_with(&mut self, fresh: &mut RestartedCopy<F, O>) -> Result<&'static str, String> {
        let copy = &mut fresh.world;
        copy.check_duties().map_err(|what| format!("in a fresh copy of the cluster, {what}"))?;
        self.check_duties().map_err(|what| format!("nobody calls, but {what}"))?;
        // Only a leader that knows limits repeats them, and the copy may have another leader.
        let lacks_limits = |node: usize| !self.nodes[node].config.knows_limits;
        let leaders_differ = self.leader().map(lacks_limits) != copy.leader().map(lacks_limits);
        if leaders_differ && self.setup.iter().any(Setup::changes_limits) {
            return Ok("rest-skipped");
        }
        self.inventory(fresh.index).compare(&copy.inventory(fresh.index))?;
        Ok("rest-compared")
    }
}
