//! Adds incidents to the schedule of a cluster that manages its own members (`--join`): disks
//! fail, the operator takes machines out of service ("retires" them), and empty machines restore
//! the cluster from its backup (`--restore-from`).
//!
//! A schedule is everything that a seed decides before a run. Its `plan` has the calls, the faults
//! and the sizes (`shape`); its `setup` has settings, and further events. `node` is the index of a
//! machine: the first `shape.nodes` are the initial members, and the others are spares. `rest` is a
//! duration in nanoseconds, and `healing()` is the time at which faults end.

use super::generate::{UPKEEP_MS, draw_times};
use super::numbers::{NO, YES};
use super::{Fault, Schedule, Setup, TimedFault};
use crate::world::driver::{MILLISECOND, SECOND};
use crate::world::rng::{Rng, per_mille};

impl Schedule {
    /// Adds at least one of the three kinds of incident.
    pub(super) fn add_bad_days(&mut self, rng: &mut Rng) {
        let all = [Self::add_sick_disks, Self::add_retirements, Self::add_restore_from];
        let certain = rng.below(all.len() as u64);
        for (number, add) in (0..).zip(all) {
            if number == certain || rng.one_in(5) {
                add(self, rng);
            }
        }
    }

    /// Adds disk faults that last long enough for the cluster to replace the member.
    fn add_sick_disks(&mut self, rng: &mut Rng) {
        // Members measure their disks at this interval. Without it, a member that has restarted
        // would never notice that its disk is full.
        self.plan.shape.upkeep_ms = UPKEEP_MS;
        for at in draw_times(15 * SECOND, &self.plan.shape, rng) {
            let node = rng.below(self.plan.shape.nodes);
            let rest = rng.between(4, 25) * SECOND;
            let fault = *rng.pick(&[
                Fault::FillDisk { node, rest },
                Fault::HangDisk { node, rest },
                Fault::StallStore { node, rest },
                Fault::Damage { node },
            ]);
            self.plan.faults.push(TimedFault { at, fault });
        }
        self.plan.faults.sort_by_key(|fault| fault.at);
        self.setup.extend(rng.one_in(2).then_some(Setup::DisksStayFull {}));
    }

    fn add_retirements(&mut self, rng: &mut Rng) {
        for at in draw_times(*rng.pick(&[8, 15]) * SECOND, &self.plan.shape, rng) {
            let node = rng.below(self.plan.machines() as u64);
            self.setup.push(Setup::Retire { node, at, is_undone: NO });
            let at = at + rng.below(10 * SECOND);
            self.setup.extend(rng.one_in(2).then_some(Setup::Retire { node, at, is_undone: YES }));
        }
    }

    fn add_restore_from(&mut self, rng: &mut Rng) {
        let read_time_max = *rng.pick(&[10, 1_000, 8_000]) * MILLISECOND;
        let failure_chance = per_mille(*rng.pick(&[0, 300])).into();
        self.setup.push(Setup::RestoreFrom { rest: read_time_max, chance: failure_chance });
        let machines = self.plan.machines() as u64;
        let end = self.plan.healing();
        let last = rng.below(self.plan.shape.nodes);
        let at = rng.between(end / 3, end / 2);
        let all_but_last = (0..machines).filter(|node| *node != last);
        let last_machine = match rng.below(12) {
            // In these three cases all other machines are emptied, and must decide whether to
            // restore. Here the last one keeps its data, but is off for a while.
            0 => vec![Setup::Stop { node: last, at, rest: end / 3 }],
            // Its disk is copied at `at` and then emptied. After `age`, the copy is put back.
            1 => vec![
                Setup::RollBack { node: last, at, age: rng.between(3, 9) * SECOND, rest: 0 },
                Setup::Empty { node: last, at: at + 1, rest: SECOND },
            ],
            // It is emptied for good.
            2 => vec![Setup::Empty { node: last, at: at + rng.below(4 * SECOND), rest: SECOND }],
            _ => return,
        };
        self.setup.extend(last_machine);
        self.setup.extend(all_but_last.map(|node| Setup::Empty { node, at, rest: SECOND }));
    }
}
