//! `quorate-sim join`: runs seeds of clusters that manage their own members.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;

use clap::Args;
use quorate_io_sim::world::Schedule;
use quorate_sim_tests::failure::Found;
use quorate_sim_tests::join;

use super::parallel::{lock, run_until};
use super::{invocation, say, signals};

/// Seeds between two lines of progress.
const PROGRESS_SEEDS: u64 = 100;
/// The steps of the autopilot, each of which must come within [`STEPS_SEEDS`] seeds.
const STEPS: [&str; 8] = [
    "spare-added",
    "spare-promoted",
    "spare-removed",
    "voter-removed",
    "sick-removed",
    "retired-removed",
    "url-changed",
    "restored",
];
const STEPS_SEEDS: u64 = 100;

#[derive(Debug, Args)]
pub(super) struct JoinArgs {
    /// Run only this one of the seeds with --join, counted from 0, and print its faults and the
    /// log lines of all machines.
    #[arg(value_name = "NUMBER")]
    seed: Option<u64>,
    /// Number of seeds to run.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Number of seeds to run in parallel.
    #[arg(long, default_value_t = 1)]
    jobs: u64,
}

/// Runs seeds until one fails, and prints what has happened in them.
pub(super) fn run(args: &JoinArgs) -> io::Result<Found> {
    signals::catch()?;
    let counts = Mutex::new(BTreeMap::<_, u64>::new());
    let failures = Mutex::new(BTreeMap::new());
    run_until(args.jobs, args.seed.map_or(0..=args.seeds - 1, |seed| seed..=seed), |seed| {
        let outcome = if args.seed.is_some() { join::run(seed) } else { join::run_quietly(seed) };
        if args.seed.is_some() {
            outcome.lines.iter().for_each(|line| say(line));
        } else if (seed + 1).is_multiple_of(PROGRESS_SEEDS) {
            say(&format!("{} seeds", seed + 1));
        }
        for (what, count) in outcome.counts.into_iter().chain([("seeds", 1)]) {
            *lock(&counts).entry(what).or_default() += count;
        }
        outcome.failure.map(|failure| lock(&failures).insert(seed, failure)).is_some()
            || signals::received().is_some()
    });
    lock(&counts).iter().for_each(|(what, count)| say(&format!("{count:>7}  {what}")));
    let Some((number, failure)) = lock(&failures).pop_first() else {
        if let Some(signal) = signals::received() {
            say(&format!("{signal} has ended the run early; nothing has failed so far"));
            return Ok(Found::Nothing);
        }
        let missing = STEPS.into_iter().find(|step| !lock(&counts).contains_key(step));
        if let Some(step) = missing.filter(|_| args.seed.is_none() && args.seeds >= STEPS_SEEDS) {
            say(&format!("no seed has reached the step {step}, so nothing has checked it"));
            return Ok(Found::Stuck);
        }
        if let Some(number) = args.seed {
            let seed = Schedule::seed_with_join(number);
            say(&format!("number {number} of the seeds with --join is seed {seed}"));
        }
        say("nothing failed");
        return Ok(Found::Nothing);
    };
    let seed = failure.seed;
    let program = invocation::program();
    say(&format!("seed {seed}: {}", failure.text));
    say(&format!("see what led to it:  {program} replay {seed}"));
    say(&format!("read the log lines:  {program} join {number}"));
    Ok(failure.found)
}
