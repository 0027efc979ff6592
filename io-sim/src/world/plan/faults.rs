//! Draws the timed faults of a plan.

use quorate_core::storage::Table;

use super::Fault::{self, *};
use super::generate::{draw_times, sometimes};
use super::numbers::{Direction, EXACT_PACE, LostRows, MemoryLeft, NO, Replacement, YES};
use super::{Plan, TimedFault};
use crate::world::driver::{MILLISECOND, SECOND};
use crate::world::rng::Rng;

/// Faults of each kind, with a random rate per kind.
pub(super) fn draw(plan: &Plan, is_unusual: bool, rng: &mut Rng) -> Vec<TimedFault> {
    let has_peers = plan.machines() > 1;
    let mut all = Vec::new();
    for &kind in Fault::KINDS {
        let mean = draw_mean_seconds(kind, has_peers, is_unusual, rng) * SECOND;
        for at in draw_times(mean, &plan.shape, rng) {
            let faults = draw_fault(kind, plan.machines_at(at), rng).into_iter();
            all.extend(faults.map(|(after, fault)| TimedFault { at: at + after, fault }));
        }
    }
    all.sort_by_key(|it| it.at);
    // In a burst, faults strike while the cluster still deals with the one before. Disks are not
    // lost so close together.
    if rng.one_in(3) && !all.iter().any(|it| is_loss(it.fault)) {
        for place in 1..all.len() {
            if rng.one_in(2) {
                all[place].at = all[place - 1].at + rng.below(50 * MILLISECOND);
            }
        }
    }
    if has_peers && rng.one_in(3) {
        all.extend(draw_mistakes(plan, rng));
    }
    all.sort_by_key(|it| it.at);
    all
}

/// Whether a member starts without data that it had.
pub(super) const fn is_loss(fault: Fault) -> bool {
    matches!(fault, ReplaceDisk { .. } | LoseRows { .. })
}

/// The mean interval of a kind of fault in one seed; 0: never.
fn draw_mean_seconds(kind: Fault, has_peers: bool, is_unusual: bool, rng: &mut Rng) -> u64 {
    let usual = sometimes(2, &[3, 8, 20, 60], rng);
    // With frequent losses the cluster would seldom be complete.
    let loss = sometimes(8, &[5, 10, 20], rng);
    let shortage = sometimes(3, &[5, 10, 25], rng);
    let (is_possible, mean) = match kind {
        Crash { .. } | CrashLeader { .. } | CrashAll { .. } => (true, usual),
        Pause { .. } | PauseLeader { .. } | LagApply { .. } | TurnClock { .. } => (true, usual),
        SlowDisk { .. } | StallDisk { .. } | HangDisk { .. } => (true, usual),
        FailSync { .. } | StallStore { .. } | CutClients { .. } => (true, usual),
        Cut { .. } | IsolateLeader { .. } | Clog { .. } | Reset { .. } => (has_peers, usual),
        Misroute { .. } | MoveLeader { .. } => (has_peers, usual),
        ReplaceDisk { .. } => (has_peers, loss),
        LoseRows { .. } => (true, loss),
        FillDisk { .. } | Starve { .. } | RewriteFiles { .. } | Damage { .. } => {
            (is_unusual, shortage)
        }
    };
    if is_possible { mean } else { 0 }
}

/// Duration of a fault: mostly short, sometimes long enough for any consequence.
fn draw_rest(rng: &mut Rng) -> u64 {
    let most = *rng.pick(&[10, 100, 500, 2_000, 2_000, 5_000, 15_000]);
    rng.between(1, most) * MILLISECOND
}

/// A fault of this kind and those that go with it, each with its delay.
fn draw_fault(kind: Fault, nodes: u64, rng: &mut Rng) -> Vec<(u64, Fault)> {
    let node = rng.below(nodes);
    let rest = draw_rest(rng);
    draw_fault_of(kind, node, nodes, rest, rng)
}

/// Draws what is left open once the machine and the duration are chosen.
pub(super) fn draw_fault_of(
    kind: Fault,
    node: u64,
    nodes: u64,
    rest: u64,
    rng: &mut Rng,
) -> Vec<(u64, Fault)> {
    let outputs_max = 1 << rng.below(6);
    let outputs = rng.below(outputs_max);
    let frozen = rng.flag();
    let way = *rng.pick(Direction::ALL) as u64;
    let from = node;
    let to = (node + 1 + rng.below(nodes.max(2) - 1)) % nodes;
    let shortage = rng.between(10, 8_000) * MILLISECOND;
    let fault = match kind {
        Crash { .. } => Crash { node, outputs, rest },
        CrashLeader { .. } => CrashLeader { outputs, rest },
        CrashAll { .. } => CrashAll { rest: rest.min(3 * SECOND) },
        Pause { .. } => Pause { node, rest, frozen },
        PauseLeader { .. } => PauseLeader { rest, frozen },
        Cut { .. } => return draw_partition(node, nodes, rest, rng),
        IsolateLeader { .. } => IsolateLeader { way, rest },
        Clog { .. } => Clog { from, to, rest },
        Reset { .. } => Reset { from, to },
        CutClients { .. } => CutClients { node, way, rest },
        SlowDisk { .. } => SlowDisk { node, percent: rng.between(200, 10_000), rest },
        StallDisk { .. } => StallDisk { node, rest },
        HangDisk { .. } => HangDisk { node, rest },
        FailSync { .. } => FailSync { node, rest },
        LagApply { .. } => LagApply { node, step: rng.between(1, 200) * MILLISECOND, rest },
        TurnClock { .. } => {
            let most = *rng.pick(&[50, 500, 50_000]);
            TurnClock { node, pace: rng.between(EXACT_PACE - most, EXACT_PACE + most) }
        }
        MoveLeader { .. } => MoveLeader { node },
        StallStore { .. } => StallStore { node, rest },
        Misroute { .. } => {
            let at = (0..nodes).filter(|at| ![from, to].contains(at)).max().unwrap_or(from);
            Misroute { from, to, at, rest }
        }
        ReplaceDisk { .. } => return draw_replaced_disk(node, nodes, rest, rng),
        LoseRows { .. } => {
            let table = *rng.pick(&Table::ALL) as u64;
            let how = *rng.pick(LostRows::ALL) as u64;
            LoseRows { node, table, how, share: *rng.pick(&[1, 10, 100, 500]), rest }
        }
        FillDisk { .. } => FillDisk { node, rest: shortage },
        Starve { .. } => Starve { node, level: *rng.pick(MemoryLeft::ALL) as u64, rest: shortage },
        RewriteFiles { .. } => RewriteFiles { node },
        Damage { .. } => Damage { node },
    };
    vec![(0, fault)]
}

/// Cuts a set of machines off from the others of the first `nodes`.
fn cut_off(set: u64, nodes: u64, rest: u64) -> Fault {
    Cut { from: set, to: others(set, nodes), both: YES, rest }
}

fn others(set: u64, nodes: u64) -> u64 {
    ((1 << nodes) - 1) & !set
}

/// The ways to cut one machine off: in both directions, outbound, and inbound.
pub(super) fn cuts_of_one(node: u64, nodes: u64, rest: u64) -> [Fault; 3] {
    let one = 1 << node;
    [
        cut_off(one, nodes, rest),
        Cut { from: one, to: others(one, nodes), both: NO, rest },
        Cut { from: others(one, nodes), to: one, both: NO, rest },
    ]
}

fn draw_partition(node: u64, nodes: u64, rest: u64, rng: &mut Rng) -> Vec<(u64, Fault)> {
    let one = 1 << node;
    let half = rng.below(others(0, nodes));
    if rng.one_in(6) {
        let flap = (rest / 10).max(MILLISECOND);
        return (0..5).map(|n| (2 * n * flap, cut_off(one, nodes, flap))).collect();
    }
    let [both_ways, outbound, inbound] = cuts_of_one(node, nodes, rest);
    let partitions = [
        both_ways,
        outbound,
        inbound,
        cut_off(half, nodes, rest),
        // One member is a bridge between the halves.
        Cut { from: half & !one, to: others(half | one, nodes), both: YES, rest },
    ];
    vec![(0, *rng.pick(&partitions))]
}

/// A member that forgets its data matters most while others are behind. So in half of the cases it
/// meets only members that were cut off before.
fn draw_replaced_disk(node: u64, nodes: u64, rest: u64, rng: &mut Rng) -> Vec<(u64, Fault)> {
    let existing = *rng.pick(&[Replacement::SameFlags, Replacement::Existing]) as u64;
    let rest = if rng.one_in(2) { rng.between(1, 50) * MILLISECOND } else { rest };
    let replace = ReplaceDisk { node, existing, orderly: rng.flag(), rest };
    if rng.one_in(2) {
        return vec![(0, replace)];
    }
    let before = rng.between(500, 5_000) * MILLISECOND;
    let after = rng.between(1_000, 8_000) * MILLISECOND;
    let behind: Vec<u64> = (1..=nodes / 2).map(|n| (node + n) % nodes).collect();
    let set = behind.iter().map(|node| 1 << node).sum();
    let mut at = 0;
    let mut all = Vec::new();
    // One of those behind led, and still believes that it leads, because its clock stood still.
    if let Some(&leader) = behind.first().filter(|_| rng.one_in(2)) {
        all.push((at, MoveLeader { node: leader }));
        at += 500 * MILLISECOND;
        let rest = before + rng.below(500) * MILLISECOND;
        all.extend(behind.iter().map(|&node| (at, Pause { node, rest, frozen: YES })));
    }
    all.push((at, cut_off(set, nodes, before)));
    all.push((at + before, replace));
    all.push((at + before, cut_off(others(set | 1 << node, nodes), nodes, after)));
    all
}

/// An operator starts members wrongly.
fn draw_mistakes(plan: &Plan, rng: &mut Rng) -> Vec<TimedFault> {
    use Replacement::*;
    let mean = *rng.pick(&[3, 6, 12]) * SECOND;
    // A late rollback comes early: a store can be filled from the log only until that is cut.
    let first = rng.between(1_500, 4_000) * MILLISECOND;
    let mut mistakes = vec![(first, *rng.pick(&[OldCopy, LateRollback]))];
    for at in draw_times(mean, &plan.shape, rng) {
        mistakes.push((first + at, *rng.pick(&[GrownList, ForgottenExisting, Restored, OldCopy])));
    }
    let fault = |(at, mistake): (u64, Replacement)| {
        // The first member is the one whose flags can found a cluster.
        let node = if rng.one_in(3) { 0 } else { rng.below(plan.machines() as u64) };
        let orderly = rng.flag();
        let rest = rng.between(100, 2_000) * MILLISECOND;
        TimedFault { at, fault: ReplaceDisk { node, existing: mistake as u64, orderly, rest } }
    };
    mistakes.into_iter().filter(|(at, _)| *at < plan.healing()).map(fault).collect()
}
