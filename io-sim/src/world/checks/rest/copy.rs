//! Copies a whole cluster, as if all its members were stopped in order and started again.
//!
//! The copy is a world of its own, with the same machines, clocks, releases and bucket. It has no
//! faults, no clients and no observer, so it changes nothing in the run.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::world::driver::{Event, Phase, World};
use crate::world::factory::Factory;
use crate::world::members::releases::reports_older;
use crate::world::observe::Observer;
use crate::world::plan::{Schedule, Setup};
use crate::world::queue::Class;
use crate::world::trace::Wanted;

impl<F: Factory, O: Observer> World<F, O> {
    pub(super) fn fresh_copy(&self) -> Self {
        let now = self.now();
        let factory = Arc::clone(&self.factory);
        let schedule = Schedule { plan: self.plan.clone(), setup: self.setup_of_copy() };
        let mut copy = Self::assemble(schedule, factory, None, Wanted::default());
        copy.rest.is_copy = true;
        copy.rest.written = Some(BTreeSet::new());
        copy.rest.has_asked_for_alarm = self.rest.has_asked_for_alarm;
        let mut followers = self.surviving_members().filter(|node| Some(*node) != self.leader());
        copy.rest.hears_of_older = Some(followers.any(|node| self.reports_older(node)));
        copy.phase = Phase::Idling(now);
        copy.lost = self.lost;
        copy.cluster = self.cluster;
        copy.has_begun = self.has_begun;
        copy.member_list = self.member_list.clone();
        copy.past = self.past.clone();
        copy.etcd.has_joined = self.etcd.has_joined;
        copy.network.calm_down();
        copy.backups.copy_bucket(&self.backups);
        if let (Some(join), Some(original)) = (&mut copy.join, &self.join) {
            join.copy_list(original);
        }
        for (node, original) in self.nodes.iter().enumerate() {
            copy.nodes[node].copy_machine(original);
            copy.start_after(node, now);
        }
        copy.queue.push(now, Class::Client, Event::Tend);
        if self.plan.shape.upkeep_ms > 0 {
            copy.queue.push(now, Class::Client, Event::Upkeep);
        }
        copy
    }

    /// Only reports show an older version, and a leader sends none. A copy may have another leader,
    /// so all its members report what the original's leader hears.
    pub(crate) fn reports_older(&self, node: usize) -> bool {
        let own = || reports_older(&self.setup, &self.nodes[node].config, self.nodes[node].boot);
        self.rest.hears_of_older.unwrap_or_else(own)
    }

    /// Each member keeps the release that it runs now. Recordings would only double the work.
    fn setup_of_copy(&self) -> Vec<Setup> {
        let stays =
            |part: &Setup| !matches!(part, Setup::WithoutLimits { .. } | Setup::Recorded {});
        let older = (0..).zip(&self.nodes).filter(|(_, member)| !member.config.knows_limits);
        let older = older.map(|(node, _)| Setup::WithoutLimits { node, from: 0, until: u64::MAX });
        self.setup.iter().copied().filter(stays).chain(older).collect()
    }
}
