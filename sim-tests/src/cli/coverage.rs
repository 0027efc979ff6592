//! `quorate-sim coverage`: lists what simulated clusters never sent to a member, and the
//! settings that no seed varies.

use std::io;

use clap::Args;
use quorate_sim_tests::coverage::{Gaps, survey};
use quorate_sim_tests::failure::Found;

use super::say;

#[derive(Debug, Args)]
pub(super) struct CoverageArgs {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 120)]
    seeds: u64,
    /// Length of the fault phase, in simulated seconds.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Number of members, 1 to 9.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: u64,
}

/// Runs the seeds and prints the gaps. Each is a failure.
pub(super) fn list(args: &CoverageArgs) -> Result<Found, io::Error> {
    let Gaps { missing, outdated } = survey(0..args.seeds, args.nodes, args.seconds);
    missing.iter().for_each(|name| say(&format!("never sent or varied: {name}")));
    outdated.iter().for_each(|name| say(&format!("covered, so remove it from reasons.rs: {name}")));
    let is_complete = missing.is_empty() && outdated.is_empty();
    if is_complete {
        say("every input and field was sent and every setting varied, or is listed in reasons.rs");
    }
    Ok(if is_complete { Found::Nothing } else { Found::Wrong })
}
