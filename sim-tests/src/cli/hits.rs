//! `quorate-sim hits` and `search`, in the planted build: `quorate-sim planted` calls them.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Mutex;

use clap::Args;
use quorate_core::planted::{choose, count_all, number, take_counts};
use quorate_sim_tests::failure::{Failure, Found, check_schedule};
use quorate_sim_tests::planted::{BUGS, Bug, SEEDS_MAX, StrikeList};
use quorate_sim_tests::scenario::Scenario;

use super::chosen::Sizes;
use super::each_minute::EachMinute;
use super::explore::parse_shard;
use super::parallel::{lock, run_until};
use super::watchdog::{say_failure, watch};
use super::{say, say_error};

#[derive(Debug, Args)]
pub(super) struct HitsArgs {
    /// File to which a line for each seed is added. Seeds that it has are not run.
    file: PathBuf,
    /// Number of seeds.
    #[arg(long, default_value_t = SEEDS_MAX)]
    seeds: u64,
    /// Part of the seeds to run, as I/N.
    #[arg(long, default_value = "0/1", value_parser = parse_shard)]
    shard: (u64, u64),
}

#[derive(Debug, Args)]
pub(super) struct SearchArgs {
    /// Name of the bug.
    bug: String,
    /// File that `hits` wrote.
    file: PathBuf,
    /// First seed.
    from: u64,
    /// End of the seeds.
    until: u64,
    /// Number of seeds to run in parallel.
    #[arg(long, default_value_t = 1)]
    jobs: u64,
}

/// Runs each seed once without any bug, and notes how often it hits each.
pub(super) fn list_hits<S: Scenario>(args: &HitsArgs) -> Result<Found, io::Error> {
    let mut file = OpenOptions::new().append(true).create(true).open(&args.file)?;
    let list = StrikeList::parse(&std::fs::read_to_string(&args.file)?);
    let is_due = |seed: &u64| seed % args.shard.1 == args.shard.0 && !list.contains(*seed);
    let seeds: Vec<u64> = (0..args.seeds).filter(is_due).collect();
    count_all();
    let each_minute = EachMinute::start();
    for (done, &seed) in seeds.iter().enumerate() {
        let failure = run::<S>(seed);
        let counts = take_counts();
        let hits: Vec<(&str, u64)> = BUGS
            .iter()
            .filter_map(|bug| {
                let count = counts.iter().find(|(it, _)| *it == number(bug.name));
                count.map(|(_, times)| (bug.name, *times))
            })
            .collect();
        if let Some(failure) = &failure {
            say_error(&format!("seed {seed} fails without any planted bug: {}", failure.text));
        }
        let hits = failure.is_none().then_some(&hits[..]);
        file.write_all(StrikeList::line(seed, hits).as_bytes())?;
        each_minute.say(|| format!("hits in {} of {} seeds", done + 1, seeds.len()));
    }
    Ok(Found::Nothing)
}

/// Turns a bug on, and runs the seeds that hit it until one fails.
pub(super) fn search<S: Scenario>(args: &SearchArgs) -> Result<Found, io::Error> {
    let list = StrikeList::parse(&std::fs::read_to_string(&args.file)?);
    let bug = Bug::named(&args.bug)?;
    let mut seeds = list.seeds_of(bug.name, args.until);
    seeds.retain(|seed| *seed >= args.from);
    choose(bug.name);
    let each_minute = EachMinute::start();
    let failures = Mutex::new(Vec::new());
    run_until(args.jobs, seeds.iter().enumerate(), |(done, &seed)| {
        let failure = watch(format!("seed {seed}"), || run::<S>(seed), say_failure);
        each_minute.say(|| format!("{}: {done} of {} seeds", args.bug, seeds.len()));
        failure.map(|failure| lock(&failures).push(failure)).is_some()
    });
    // Another thread may have found one while a lower seed still ran.
    let first = lock(&failures).drain(..).min_by_key(|failure| failure.seed);
    let Some(failure) = first else { return Ok(Found::Nothing) };
    say(&format!("seed {}: {}", failure.seed, failure.text));
    Ok(failure.found)
}

fn run<S: Scenario>(seed: u64) -> Option<Failure> {
    check_schedule::<S>(&Sizes::default().draw::<S>(seed), true, 0).1
}
