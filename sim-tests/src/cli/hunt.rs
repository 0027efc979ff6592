//! `quorate-sim strikes` and `hunt`, in builds with planted bugs: `quorate-sim planted` calls them.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use clap::Args;
use quorate_core::planted::{choose, count_all, number, take_counts};
use quorate_sim_tests::failure::{Failure, Found, check};
use quorate_sim_tests::planted::{BUGS, SEEDS_MAX, StrikeList};
use quorate_sim_tests::scenario::Subject;

use super::each_minute::EachMinute;
use super::explore::{parse_shard, plan};
use super::{say, say_error};

#[derive(Debug, Args)]
pub(super) struct StrikesArgs {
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
pub(super) struct HuntArgs {
    /// Name of the bug.
    bug: String,
    /// File that `strikes` wrote.
    file: PathBuf,
    /// First seed.
    from: u64,
    /// End of the seeds.
    until: u64,
    /// Number of seeds to run in parallel.
    #[arg(long, default_value_t = 1)]
    jobs: u64,
}

/// Runs each seed once without any bug, and notes how often each would strike.
pub(super) fn list_strikes<S: Subject>(args: &StrikesArgs) -> Result<Found, io::Error> {
    let mut file = OpenOptions::new().append(true).create(true).open(&args.file)?;
    let list = StrikeList::parse(&std::fs::read_to_string(&args.file)?);
    let is_due = |seed: &u64| seed % args.shard.1 == args.shard.0 && !list.contains(*seed);
    let seeds: Vec<u64> = (0..args.seeds).filter(is_due).collect();
    count_all();
    let each_minute = EachMinute::start();
    for (done, &seed) in seeds.iter().enumerate() {
        let (_, failure) = check::<S>(&plan::<S>(seed, 3, 60, false), true, 0);
        let counts = take_counts();
        let strikes: Vec<(&str, u64)> = BUGS
            .iter()
            .filter_map(|bug| {
                let count = counts.iter().find(|(it, _)| *it == number(bug.name));
                count.map(|(_, times)| (bug.name, *times))
            })
            .collect();
        if let Some(failure) = &failure {
            say_error(&format!("seed {seed} fails without any planted bug: {}", failure.text));
        }
        let strikes = failure.is_none().then_some(&strikes[..]);
        file.write_all(StrikeList::line(seed, strikes).as_bytes())?;
        each_minute.say(|| format!("strikes in {} of {} seeds", done + 1, seeds.len()));
    }
    Ok(Found::Nothing)
}

/// Turns a bug on, and runs the seeds in which it strikes until one fails.
pub(super) fn hunt<S: Subject>(args: &HuntArgs) -> Result<Found, io::Error> {
    let list = StrikeList::parse(&std::fs::read_to_string(&args.file)?);
    let mut seeds = list.seeds_of(&args.bug, args.until);
    seeds.retain(|seed| *seed >= args.from);
    choose(&args.bug);
    let each_minute = EachMinute::start();
    let state = Mutex::new((seeds.iter().enumerate(), None::<Failure>));
    std::thread::scope(|scope| {
        for _ in 0..args.jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let next = {
                        let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
                        if state.1.is_some() { None } else { state.0.next() }
                    };
                    let Some((done, &seed)) = next else { break };
                    let (_, failure) = check::<S>(&plan::<S>(seed, 3, 60, false), true, 0);
                    let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
                    each_minute.say(|| format!("{}: {done} of {} seeds", args.bug, seeds.len()));
                    // Another thread may have found one, and still run a lower seed.
                    if let Some(failure) = failure
                        && state.1.as_ref().is_none_or(|first| seed < first.seed)
                    {
                        state.1 = Some(failure);
                    }
                }
            });
        }
    });
    let (_, first) = state.into_inner().unwrap_or_else(PoisonError::into_inner);
    let Some(failure) = first else { return Ok(Found::Nothing) };
    say(&format!("seed {}: {}", failure.seed, failure.text));
    Ok(failure.found)
}
