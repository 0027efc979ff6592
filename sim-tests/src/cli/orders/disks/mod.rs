//! A search in which three complete members found a cluster, and one of them loses its disk before
//! any one step.
//!
//! ```text
//!   start, elect, write, hand over, write      with one link broken, or none
//!      '-- before any step of a member: its disk is emptied or rolled back
//!             '-- it restarts; another member may be cut off; write; heal; converge
//! ```
//!
//! No loss is ruled out beforehand. A run that breaks an invariant passes only with an [`Excuse`],
//! a documented reason why the member could not have prevented that.
//!
//! Members share a clock here, so two runs seldom reach the same state. States are therefore not
//! cached, and each run starts from the beginning.

mod excuse;
mod host;
mod world;

use std::collections::BTreeMap;

use quorate_core::time::Duration;
use quorate_sim_tests::failure::Found;

use super::ids::MEMBERS;
use super::search::{Failure, Violation, catch_panic};
use crate::cli::each_minute::EachMinute;
use excuse::Excuse;
use host::{ELECTION_TIMEOUT, TICK};
use world::World;

/// The number of election timeouts after which a leader without a quorum has stepped down, and
/// others have stood for election.
const ELECTION_TIMEOUTS: u32 = 2;
/// Election timeouts without faults after which the members must have converged.
const CONVERGENCE_TIMEOUTS: u32 = 20;

/// The choices for the link that is broken until the network heals. Member 1 stands for election
/// first.
const BROKEN_LINKS: [Option<[u64; 2]>; 3] = [None, Some([1, 3]), Some([2, 3])];

/// The size and the outcomes of the search.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) runs: usize,
    pub(super) steps: usize,
    /// The runs in which a disk has lost a committed write, and got it back.
    pub(super) recovered: usize,
    pub(super) excused: BTreeMap<Excuse, usize>,
}

/// A member loses its disk, instead of taking a step.
#[derive(Clone, Copy)]
struct Loss {
    step: usize,
    member: u64,
    /// The number of the earlier state that the disk gets. State 0 is empty.
    copy: usize,
    /// Whether the member stays down long enough for the others to hold an election.
    is_long: bool,
    partition: Partition,
}

/// Whether and when another member is cut off after a loss. That also mends the broken link.
#[derive(Clone, Copy)]
enum Partition {
    None,
    BeforeRestart(u64),
    /// One tick after the restart, when the member's questions are answered and a leader has sent a
    /// heartbeat.
    AfterRestart(u64),
}

/// Tries every loss, or stops at the first failure.
pub(super) fn search(all_copies: bool) -> (Counts, Option<Failure>) {
    let mut counts = Counts::default();
    let progress = EachMinute::start();
    let searched = BROKEN_LINKS.into_iter().try_for_each(|broken| {
        let unharmed = try_run(broken, None, &mut counts)?;
        for loss in list_losses(&unharmed, all_copies) {
            try_run(broken, Some(loss), &mut counts)?;
            progress.say(|| format!("{} runs", counts.runs));
        }
        Ok(())
    });
    (counts, searched.err())
}

fn list_losses(unharmed: &World, all_copies: bool) -> Vec<Loss> {
    let mut losses = Vec::new();
    for (step, &(member, copies)) in unharmed.turns.iter().enumerate() {
        let mut partitions = vec![Partition::None];
        for other in MEMBERS.into_iter().filter(|other| *other != member) {
            partitions.extend([Partition::BeforeRestart(other), Partition::AfterRestart(other)]);
        }
        for copy in (0..copies).filter(|copy| all_copies || *copy == 0 || copy + 1 == copies) {
            for &partition in &partitions {
                let loss = |is_long| Loss { step, member, copy, is_long, partition };
                losses.extend([false, true].map(loss));
            }
        }
    }
    losses
}

/// Makes one run, and counts its outcome. A failed run is repeated for its trace.
fn try_run(
    broken: Option<[u64; 2]>,
    loss: Option<Loss>,
    counts: &mut Counts,
) -> Result<World, Failure> {
    let mut world = World::default();
    let outcome = catch_panic(|| run(&mut world, broken, loss));
    counts.runs += 1;
    counts.steps += world.turns.len();
    match (outcome, world.excuse()) {
        (Ok(()), _) => counts.recovered += usize::from(world.has_lost_write),
        (Err(Violation { found: Found::Wrong, .. }), Some(excuse)) => {
            *counts.excused.entry(excuse).or_default() += 1;
        }
        (Err(violation), _) => {
            let mut world = World::traced();
            // The violation is known already; this run only records the trace.
            let _ = catch_panic(|| run(&mut world, broken, loss));
            return Err(Failure { violation, trace: world.into_trace() });
        }
    }
    Ok(world)
}

fn run(world: &mut World, broken: Option<[u64; 2]>, loss: Option<Loss>) -> Result<(), Violation> {
    world.break_links(Vec::from_iter(broken));
    MEMBERS.into_iter().try_for_each(|member| world.start(member))?;
    world.pauses_at = loss.map(|loss| loss.step);
    world.run_until(CONVERGENCE_TIMEOUTS * ELECTION_TIMEOUT, |it| it.leader().is_some())?;
    for stage in [World::write, World::hand_over, World::write] {
        if !world.is_paused() {
            stage(world)?;
            world.run_for(Duration::ZERO)?;
        }
    }
    world.run_for(TICK)?;
    world.pauses_at = None;
    loss.map_or(Ok(()), |loss| recover(world, loss))
}

fn recover(world: &mut World, loss: Loss) -> Result<(), Violation> {
    let election = ELECTION_TIMEOUTS * ELECTION_TIMEOUT;
    world.lose_disk(loss.member, loss.copy);
    if loss.is_long {
        world.run_for(election)?;
    }
    if let Partition::BeforeRestart(member) = loss.partition {
        world.cut_off(member);
    }
    world.start(loss.member)?;
    world.run_for(TICK)?;
    if let Partition::AfterRestart(member) = loss.partition {
        world.cut_off(member);
    }
    // An empty member listens for about as long before it opens.
    world.run_until(2 * election, World::has_converged)?;
    world.write()?;
    world.run_for(Duration::ZERO)?;
    world.break_links(Vec::new());
    world.run_until(CONVERGENCE_TIMEOUTS * ELECTION_TIMEOUT, World::has_converged)?;
    if world.has_converged() {
        return Ok(());
    }
    let text = format!("the members differ after {CONVERGENCE_TIMEOUTS} calm election timeouts");
    Err(Violation { found: Found::Stuck, text })
}
