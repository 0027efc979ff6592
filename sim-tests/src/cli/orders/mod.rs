//! `quorate-sim orders`: tries, within bounds, every order in which an event loop may give inputs
//! to a member's state machines.
//!
//! Seeded simulations sample long runs. This search visits all short ones, so it finds a race that
//! needs two particular inputs before the outputs are next taken. In the default ("prompt") order,
//! every input is handled without delay; a deviation is one departure from that order, such as a
//! delay, a loss or a crash. `docs/decisions/029-a-search-of-orders.md` has the reasons.

mod cluster;
mod disks;
mod ids;
mod member;
mod memo;
mod search;
mod start;

use clap::Args;
use quorate_sim_tests::failure::Found;

use super::say;
use cluster::{Bounds, Cluster};
use search::{Counts, Failure, Model};
use start::StartModel;

#[derive(Debug, Args)]
pub(super) struct OrdersArgs {
    /// Most deviations from the prompt order in one run.
    #[arg(long, default_value_t = 2)]
    deviations: u8,
    /// Most crashes and partitions in one run of three replicas.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    faults: u8,
    /// Let the deviations of one run concern different members.
    #[arg(long)]
    all_members: bool,
    /// Roll a disk back to each of its earlier states, instead of only the previous one.
    #[arg(long)]
    all_copies: bool,
}

/// Searches the orders of each model. The first one that fails decides the result.
pub(super) fn search_all(args: &OrdersArgs) -> Found {
    // Restore the default hook, which prints where a panic happened.
    drop(std::panic::take_hook());
    std::thread::scope(|scope| {
        // The two smaller searches run beside the large one.
        let smaller = scope.spawn(|| {
            let mut starts = StartModel::default();
            (SearchResult::of(&mut starts, args.deviations), disks::search(args.all_copies))
        });
        let replicas = search_replicas(args);
        let (starts, disks) = smaller.join().expect("a search catches the panics of its machines");
        say(&format!("Start and HistoryCheck: 1 member, 2 peers, deviations: {}", args.deviations));
        let starts = report(starts, "with a stop beside another history");
        let disks = report_disks(disks.0, disks.1, args.all_copies);
        [replicas, starts, disks]
            .into_iter()
            .find(|it| *it != Found::Nothing)
            .unwrap_or(Found::Nothing)
    })
}

/// The result of the search of a model.
struct SearchResult {
    counts: Counts,
    steps: usize,
    failure: Option<Failure>,
}

impl SearchResult {
    fn of(model: &mut impl Model, deviations: u8) -> Self {
        let (counts, failure) = search::search(model, deviations);
        Self { counts, steps: model.steps(), failure }
    }
}

fn search_replicas(args: &OrdersArgs) -> Found {
    let OrdersArgs { deviations, faults, all_members, .. } = *args;
    let place = if all_members { "any members" } else { "one member" };
    say(&format!(
        "Replica: 3 members, 1 membership change, crashes or partitions: {faults}, \
         deviations: {deviations}, at {place}"
    ));
    let mut cluster = Cluster::new(Bounds { faults, is_one_member: !all_members });
    let searched = SearchResult::of(&mut cluster, deviations);
    report(searched, "with the change, a snapshot, a crash and a second election")
}

/// Prints the size and the failure of a search. The search also fails if no run ended in the way
/// that `covered` describes.
fn report(SearchResult { counts, steps, failure }: SearchResult, covered: &str) -> Found {
    let Counts { states, transitions, ends, covering_ends } = counts;
    say(&format!("  {states} states, {transitions} transitions, {steps} steps of real machines"));
    say(&format!("  {ends} final states, {covering_ends} of them {covered}"));
    if let Some(failure) = failure {
        return report_failure(failure);
    }
    if covering_ends == 0 {
        say(&format!("failed: no run ends {covered}"));
        return Found::Wrong;
    }
    say("  nothing failed");
    Found::Nothing
}

/// Prints the outcomes of the losses of a disk.
fn report_disks(counts: disks::Counts, failure: Option<Failure>, all_copies: bool) -> Found {
    let copies = if all_copies { "any earlier state" } else { "its previous state" };
    say(&format!("Whole members: 3 founders, 1 disk emptied or rolled back to {copies}"));
    let disks::Counts { runs, steps, recovered, excused } = counts;
    say(&format!("  {runs} runs, {steps} steps of real machines"));
    let covered = "with a committed write back on the disk that lost it";
    say(&format!("  {recovered} of them end {covered}"));
    for (excuse, runs) in excused {
        say(&format!("  {runs} losses are excused: {}", excuse.describe()));
    }
    if let Some(failure) = failure {
        return report_failure(failure);
    }
    if recovered == 0 {
        say(&format!("failed: no run ends {covered}"));
        return Found::Wrong;
    }
    say("  nothing failed");
    Found::Nothing
}

fn report_failure(Failure { violation, trace }: Failure) -> Found {
    say("\nA run with the fewest deviations (*) that fails:");
    trace.iter().for_each(|line| say(line));
    say(&format!("\nfailed: {}", violation.text));
    violation.found
}
