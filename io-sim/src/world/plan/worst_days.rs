//! Adds a disaster (the "worst day") to the schedule of a cluster with `--join`: several machines
//! fail or lose their data at once.
//!
//! A schedule is everything that a seed decides before a run. `node` is the index of a machine,
//! `rest` is a duration in nanoseconds, and sets of machines are bit masks.

use super::numbers::YES;
use super::{Fault, Schedule, Setup, TimedFault};
use crate::world::driver::{MILLISECOND, SECOND};
use crate::world::rng::Rng;

/// The downtime of a machine that gets an empty disk.
const REBUILD: u64 = SECOND;

impl Schedule {
    /// Adds a disaster to half of the clusters that have at least three members.
    pub(super) fn add_worst_day(&mut self, rng: &mut Rng) {
        let end = self.plan.healing();
        let has_successor = self.setup.iter().any(|it| matches!(it, Setup::Successor { .. }));
        if self.plan.shape.nodes < 3 || has_successor || rng.one_in(2) {
            return;
        }
        let at = rng.between(end / 3, end / 2);
        match rng.below(8) {
            0..3 => self.lose_majority(at, rng),
            3 => {
                self.run_test_copy(at, rng);
                self.lose_majority(at, rng);
            }
            4 => {
                self.run_test_copy(at, rng);
                self.lose_all(at);
            }
            5 => self.mount_late(at, rng),
            _ => self.roll_back_voter(at, rng),
        }
    }

    /// Destroys the data of a majority. The first survivor is cut off, so that it misses the last
    /// write. Among survivors with equal data its name would win, so a recovery must notice that it
    /// is behind.
    fn lose_majority(&mut self, at: u64, rng: &mut Rng) {
        let nodes = self.plan.shape.nodes;
        let first = rng.below(nodes - nodes / 2 + 1);
        let voters = ((1 << (nodes / 2)) - 1) << first;
        let spares = u64::MAX << nodes & ((1 << self.plan.machines()) - 1);
        self.setup.push(Setup::LoseMajority { at, survivors: voters | spares, rest: REBUILD });
        let others = ((1 << self.plan.machines()) - 1) & !(1 << first);
        let fault = Fault::Cut { from: 1 << first, to: others, both: YES, rest: SECOND };
        self.plan.faults.push(TimedFault { at, fault });
        self.plan.faults.sort_by_key(|fault| fault.at);
    }

    fn lose_all(&mut self, at: u64) {
        self.setup.push(Setup::LoseMajority { at, survivors: 0, rest: REBUILD });
        if !self.setup.iter().any(|it| matches!(it, Setup::RestoreFrom { .. })) {
            self.setup.push(Setup::RestoreFrom { rest: SECOND, chance: 0 });
        }
    }

    fn run_test_copy(&mut self, before: u64, rng: &mut Rng) {
        if !self.setup.iter().any(|it| matches!(it, Setup::Backup { .. })) {
            self.setup.push(Setup::Backup { retention: 7_200, segment_bytes: 8 << 10 });
        }
        let node = rng.below(self.plan.shape.nodes);
        let at = rng.between(before / 2, before);
        self.setup.push(Setup::TestCopy { node, at });
    }

    /// The last machine with data starts without its log, beside empty ones.
    fn mount_late(&mut self, at: u64, rng: &mut Rng) {
        let last = rng.below(self.plan.shape.nodes);
        self.setup.push(Setup::MountLate { node: last, at, rest: rng.between(8, 15) * SECOND });
        let others = (0..self.plan.machines() as u64).filter(|node| *node != last);
        self.setup.extend(others.map(|node| Setup::Empty { node, at, rest: REBUILD }));
    }

    /// Stops a minority, and later rolls one more voter back to its data of that time. Then all
    /// members start at about the same time.
    fn roll_back_voter(&mut self, at: u64, rng: &mut Rng) {
        let nodes = self.plan.shape.nodes;
        let age = rng.between(1_000, 2_500) * MILLISECOND;
        let first = rng.below(nodes);
        for place in 0..nodes {
            let node = (first + place) % nodes;
            self.setup.push(match place {
                0 => Setup::RollBack { node, at, age, rest: SECOND },
                _ if place <= nodes / 2 => Setup::Stop { node, at, rest: age + SECOND },
                _ => Setup::Stop { node, at: at + age, rest: SECOND / 2 },
            });
        }
    }
}
