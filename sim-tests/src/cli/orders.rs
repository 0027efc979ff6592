//! `quorate-sim orders`: tries every order of inputs that a shell may make, within bounds.
//!
//! Seeds sample long runs. This search visits all short ones, so it finds a race that needs two
//! particular inputs in one drain. `docs/decisions/029-a-search-of-orders.md` has the reasons.

mod cluster;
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
use start::Starts;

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
}

/// Searches the orders of each model, until one fails.
pub(super) fn search_all(args: &OrdersArgs) -> Found {
    // The default hook prints the place of a panic.
    drop(std::panic::take_hook());
    let OrdersArgs { deviations, faults, all_members } = *args;
    say(&format!("Start and HistoryCheck: 1 member, 2 peers, deviations: {deviations}"));
    let found = report(&mut Starts::default(), deviations, "with a stop beside another history");
    if found != Found::Nothing {
        return found;
    }
    let place = if all_members { "any members" } else { "one member" };
    say(&format!(
        "Replica: 3 members, 1 membership change, crashes or partitions: {faults}, \
         deviations: {deviations}, at {place}"
    ));
    let mut cluster = Cluster::new(Bounds { faults, is_one_member: !all_members });
    report(&mut cluster, deviations, "with the change, a snapshot, a crash and a second election")
}

/// Searches a model, and prints its size and its failure. Some run must be as `covered` says.
fn report(model: &mut impl Model, deviations: u8, covered: &str) -> Found {
    let (counts, failure) = search::search(model, deviations);
    let Counts { states, transitions, ends, covering_ends } = counts;
    let steps = model.steps();
    say(&format!("  {states} states, {transitions} transitions, {steps} steps of real machines"));
    say(&format!("  {ends} final states, {covering_ends} of them {covered}"));
    if let Some(Failure { violation, trace }) = failure {
        say("\nA run with the fewest deviations (*) that fails:");
        trace.iter().for_each(|line| say(line));
        say(&format!("\nfailed: {}", violation.text));
        return violation.found;
    }
    if covering_ends == 0 {
        say(&format!("failed: no run ends {covered}"));
        return Found::Wrong;
    }
    say("  nothing failed");
    Found::Nothing
}
