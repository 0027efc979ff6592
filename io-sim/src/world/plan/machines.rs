//! Draws what the operator does with machines, and makes a third of all seeds run with `--join`.

use super::generate::{draw_times, sometimes};
use super::numbers::YES;
use super::{Fault, MemberChange, Schedule, Setup, TimedFault};
use crate::world::driver::{MILLISECOND, SECOND};
use crate::world::rng::Rng;

/// One of so many seeds runs with `--join`.
const JOIN_EVERY: u64 = 3;
/// Most machines in such a seed, unless it begins with more.
const MACHINES_MAX: u64 = 7;

pub(super) const fn has_join(seed: u64) -> bool {
    seed % JOIN_EVERY == 1
}

/// The duration of a fault, which is short, or long enough for a replacement.
fn draw_rest(rng: &mut Rng) -> u64 {
    let most = *rng.pick(&[50, 2_000, 10_000, 40_000]);
    rng.between(1, most) * MILLISECOND
}

fn draw_restart(rng: &mut Rng) -> u64 {
    rng.between(1, 3_000) * MILLISECOND
}

impl Schedule {
    /// The seed of this number among those whose cluster runs with `--join`.
    pub const fn seed_with_join(number: u64) -> u64 {
        number % (u64::MAX / JOIN_EVERY) * JOIN_EVERY + 1
    }

    pub(super) fn add_machines(&mut self, rng: &mut Rng) {
        if has_join(self.plan.seed) {
            self.add_join(rng);
        }
        self.add_now_and_then(3, rng, |at, node, rng| Setup::Stop {
            node,
            at,
            rest: draw_rest(rng),
        });
        // The repair of a digest needs a majority that has all its data.
        let has_altered = self.setup.iter().any(|it| matches!(it, Setup::AlterDigest { .. }));
        if self.plan.machines() == 1 || has_altered {
            return;
        }
        let rarity = if has_join(self.plan.seed) { 8 } else { 12 };
        self.add_now_and_then(rarity, rng, |at, node, rng| Setup::Empty {
            node,
            at,
            rest: draw_restart(rng),
        });
        self.add_now_and_then(rarity, rng, |at, node, rng| Setup::RollBack {
            node,
            at,
            age: draw_rest(rng),
            rest: draw_restart(rng),
        });
        if rng.one_in(16) {
            self.empty_founder(rng);
        }
    }

    /// The first machine is asked more often, so that its old answers are put to the test.
    pub(super) fn add_status_questions(&mut self, rng: &mut Rng) {
        for at in draw_times(sometimes(4, &[1, 4, 10], rng) * SECOND, &self.plan.shape, rng) {
            let node = rng.flag() * rng.below(self.plan.machines() as u64);
            self.setup.push(Setup::AskStatus { node, at });
        }
    }

    /// Adds this at random times and machines, in one of `n` seeds.
    fn add_now_and_then(
        &mut self,
        n: u64,
        rng: &mut Rng,
        draw: impl Fn(u64, u64, &mut Rng) -> Setup,
    ) {
        for at in draw_times(sometimes(n, &[10, 20, 30], rng) * SECOND, &self.plan.shape, rng) {
            let node = rng.below(self.plan.machines() as u64);
            self.setup.push(draw(at, node, rng));
        }
    }

    /// A founder loses its disk right after its first acknowledgement, while another is cut off.
    fn empty_founder(&mut self, rng: &mut Rng) {
        self.setup.push(Setup::EmptyFounder { rest: draw_restart(rng) });
        let one = 1 << rng.below(self.plan.shape.nodes);
        let rest = rng.between(3, 8) * SECOND;
        let others = ((1 << self.plan.machines()) - 1) & !one;
        let fault = Fault::Cut { from: one, to: others, both: YES, rest };
        self.plan.faults.insert(0, TimedFault { at: 0, fault });
    }

    fn add_join(&mut self, rng: &mut Rng) {
        use MemberChange::{Add, Promote, Replace, Update};
        let Self { plan, setup } = self;
        plan.member_changes.retain(|it| {
            !matches!(it.member_change, Add { .. } | Promote {} | Replace { .. } | Update { .. })
        });
        // etcd and the first releases do not have the flag.
        setup.retain(|it| !it.word().contains("etcd") && !matches!(it, Setup::OlderRelease { .. }));
        setup.retain(|it| !matches!(it, Setup::AlterDigest { .. } | Setup::UncheckedReconfig {}));
        let replace_after_ms = *rng.pick(&[3_000, 3_000, 10_000]);
        setup.push(Setup::Join { replace_after_ms, has_one_name: rng.one_in(4).into() });
        // The autopilot acts only under a leader that lasts.
        let kept_one_in = *rng.pick(&[1, 4, 16, 64]);
        plan.faults.retain(|_| rng.one_in(kept_one_in));
        plan.member_changes.retain(|_| rng.one_in(2 * kept_one_in));

        let nodes = plan.shape.nodes;
        let end = plan.healing();
        let has_successor = nodes <= 3 && rng.one_in(12);
        let spares = if has_successor { nodes } else { *rng.pick(&[0, 1, 1, 2, 2]) };
        let spares = if nodes == 1 { 2 } else { spares.min(MACHINES_MAX.saturating_sub(nodes)) };
        plan.shape.spares = spares;
        plan.quorum = (plan.quorum | rng.bits() << nodes) & ((1 << plan.machines()) - 1);
        if has_successor {
            return setup
                .push(Setup::Successor { at: rng.between(end / 4, end / 2), rest: 8 * SECOND });
        }
        for node in nodes..nodes + spares {
            setup.push(Setup::Arrive { node, at: sometimes(3, &[1], rng) * rng.below(end) });
        }
        self.add_join_faults(rng);
        self.add_coincidence(rng);
    }

    fn add_join_faults(&mut self, rng: &mut Rng) {
        let machines = self.plan.machines() as u64;
        self.add_now_and_then(2, rng, |at, _, rng| Setup::Resize { at, voters: rng.between(1, 5) });
        self.add_now_and_then(3, rng, |at, node, rng| Setup::Move {
            node,
            at,
            rest: draw_rest(rng),
        });
        self.add_now_and_then(6, rng, |at, node, rng| Setup::Withhold {
            node,
            at,
            rest: draw_rest(rng),
        });
        self.add_now_and_then(6, rng, |at, node, rng| Setup::NoProfiles {
            node,
            at,
            rest: draw_rest(rng),
        });
        self.add_now_and_then(12, rng, |at, node, rng| Setup::Copy {
            node,
            at,
            to: rng.below(machines),
        });
        if rng.one_in(5) {
            self.setup.push(Setup::AddByHand { at: rng.below(self.plan.healing()) });
        }
    }

    /// Adds things that matter only if they come together, which they seldom do by chance.
    fn add_coincidence(&mut self, rng: &mut Rng) {
        let nodes = self.plan.shape.nodes;
        let machines = self.plan.machines() as u64;
        let end = self.plan.healing();
        let setup = &mut self.setup;
        let at = rng.between(end / 4, end / 2);
        let long = end / 3;
        match rng.below(12) {
            // The only voter is rolled back to before its cluster grew.
            0..8 if nodes == 1 => setup.extend([
                Setup::RollBack { node: 0, at, age: long, rest: draw_restart(rng) },
                Setup::Resize { at, voters: 3 },
            ]),
            // All machines move at once.
            0 => setup.extend((0..machines).map(|node| Setup::Move { node, at, rest: SECOND })),
            // The last machine with data is down, and all others are empty.
            1 if rng.one_in(3) => {
                setup.push(Setup::Stop { node: 0, at, rest: long });
                setup.extend((1..machines).map(|node| Setup::Empty { node, at, rest: SECOND }));
            }
            // Machines are stopped in the second in which the cluster shrinks.
            2 | 3 if nodes >= 3 => {
                setup.extend((0..(nodes - 1) / 2).map(|node| Setup::Stop { node, at, rest: long }));
                setup.push(Setup::Resize { at, voters: nodes - 2 });
            }
            // The cluster shall grow while its spares lag.
            4 | 5 => {
                setup.extend((nodes..machines).map(|node| Setup::Withhold {
                    node,
                    at,
                    rest: long,
                }));
                setup.push(Setup::Resize { at: at + rng.below(2 * SECOND), voters: nodes + 1 });
            }
            _ => {}
        }
    }
}
