//! Sick disks, retirements and `--restore-from` in a cluster with `--join`: what the shell and the
//! operator do about them.
//!
//! Before a cluster has begun, and in a run without a backup, `--restore-from` finds a backup
//! without keys. Otherwise it restores the run's own.

use quorate_core::lifecycle::{Input, Lifecycle};
use quorate_core::start::Decision;

use super::ORACLE;
use crate::world::driver::{Phase, SECOND, World};
use crate::world::factory::Factory;
use crate::world::faults::impostors::Impostor;
use crate::world::links::exchanges::Exchange;
use crate::world::observe::{Observer, Verdict};
use crate::world::plan::{Fault, Setup};
use crate::world::table::Content;

/// A restore that a process has begun.
pub(super) struct PendingRestore {
    run: u64,
    decision: Decision,
    /// When it has all data; `None` if it fails.
    complete_at: Option<u64>,
    /// The restored store, if the backup has keys.
    store: Option<Content>,
}

impl<F: Factory, O: Observer> World<F, O> {
    /// With `--restore-from`: the longest time of an attempt, and its chance to fail.
    pub(super) fn restore_from(&self) -> Option<(u64, u32)> {
        self.setup.iter().find_map(|setup| match *setup {
            Setup::RestoreFrom { rest, chance } => Some((rest, chance as u32)),
            _ => None,
        })
    }

    /// Reads the backup, while the machine goes on asking and answering.
    pub(crate) fn stage_restore(&mut self, node: usize, decision: Decision) {
        let now = self.now();
        let run = self.nodes[node].host.run;
        // The machines of a second cluster have another bucket.
        let is_own = self.nodes[node].host.impostor != Some(Impostor::Successor);
        let has_keys = self.has_begun && self.backups.is_on() && is_own;
        let store = has_keys.then(|| self.read_backup(node, &decision)).transpose();
        let (Some((rest, chance)), Some(join)) = (self.restore_from(), &mut self.join) else {
            let what = "a machine restores without --restore-from";
            return self.object(Verdict::Correctness, ORACLE, what.into());
        };
        let is_hit_by_fault = self.phase == Phase::Faults && join.rng.hits(chance);
        let fails = is_hit_by_fault || store.is_err();
        let at = now.saturating_add(join.rng.between(rest / 2, rest));
        let complete_at = (!fails).then_some(at);
        let why = store.as_ref().err().map_or("the bucket does not answer", String::as_str);
        let outcome = if fails { Err(why.into()) } else { Ok(()) };
        let store = store.unwrap_or_default();
        join.machines[node].staging = Some(PendingRestore { run, decision, complete_at, store });
        let answer = Exchange::Answer(Input::Restored(outcome), Box::default());
        self.schedule_exchange(node, at, answer);
        self.count_fired(if fails { "restore-failed" } else { "restore-staged" });
    }

    pub(super) fn has_staged_keys(&self, node: usize) -> bool {
        let staging = self.join.as_ref().and_then(|join| join.machines[node].staging.as_ref());
        staging.is_some_and(|it| it.run == self.nodes[node].host.run && it.store.is_some())
    }

    pub(crate) fn take_staged(&mut self, node: usize) -> Option<Content> {
        let has_keys = self.has_staged_keys(node);
        self.join.as_mut()?.machines[node].staging.take()?.store.filter(|_| has_keys)
    }

    /// Checks that a founder with `--restore-from` is alone, and has the whole backup.
    pub(super) fn check_restored(&mut self, node: usize, decision: &Decision) {
        let (Some(_), Some(join)) = (self.restore_from(), &self.join) else { return };
        let is_staged = join.machines[node].staging.as_ref().is_some_and(|staging| {
            staging.run == self.nodes[node].host.run
                && staging.decision == *decision
                && staging.complete_at.is_some_and(|at| at <= self.now())
        });
        if !is_staged || decision.peers.len() > 1 {
            let what = "a machine with --restore-from founds a cluster without the backup";
            self.object(Verdict::Correctness, ORACLE, what.into());
        }
        self.count_fired("restored");
    }

    /// The operator repeats at this member the retirements that its roster does not show.
    pub(super) fn ask_for_retirements(&mut self, node: usize) {
        let is_there = self.nodes[node].is_member() && self.resumes_at(node).is_none();
        if self.phase != Phase::Faults || !is_there {
            return;
        }
        let now = self.nodes[node].clock.local(self.now());
        for other in 0..self.nodes.len() {
            let request = self.join.as_ref().and_then(|join| join.machines[other].is_to_retire);
            let Some(is_retired) = request else { continue };
            let name = self.nodes[other].config.name.clone();
            let autopilot = self.lifecycle_of(node).and_then(Lifecycle::autopilot);
            // After a refusal, the operator asks again.
            let _ = autopilot.map(|autopilot| autopilot.set_retired(now, &name, is_retired));
        }
    }

    /// Loses a machine by a full disk, if the setup says so. It goes on answering.
    pub(crate) fn lose_to_full_disk(&mut self, node: usize) -> bool {
        let applies = self.setup.contains(&Setup::DisksStayFull {}) && self.nodes[node].is_up();
        let Some(join) = self.join.as_mut().filter(|_| applies) else { return false };
        join.machines[node].stays_full = true;
        self.heal_member(node);
        self.nodes[node].is_lost = true;
        self.lose_clients(node);
        self.count_fired("disks-stay-full");
        true
    }

    /// Keeps these disks full until their votes have moved. Then their machines fall silent.
    pub(super) fn tend_full_disks(&mut self) {
        for node in 0..self.nodes.len() {
            let is_over = self.has_all_possible_voters();
            let Some(join) = self.join.as_mut().filter(|it| it.machines[node].stays_full) else {
                continue;
            };
            if is_over {
                join.machines[node].stays_full = false;
                self.lose_member(node);
            } else if !self.nodes[node].space.is_filled() {
                self.change_conditions(node, Fault::FillDisk { node: 0, rest: 3_600 * SECOND });
            }
        }
    }
}
