//! `quorate-sim on-madsim`: runs many seeds in the world and on madsim.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::time::Instant;

use clap::Args;
use quorate_sim_tests::failure::Found;
use quorate_sim_tests::second::{Opinions, ask_both, plan};

use super::parallel::{lock, run_until};
use super::say;

#[derive(Debug, Args)]
pub(super) struct OnMadsimArgs {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 0)]
    start: u64,
    /// Length of the fault phase, in simulated seconds.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Number of members, 1 to 9.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: u64,
    /// Number of seeds to run in parallel.
    #[arg(long, default_value_t = 1)]
    jobs: u64,
    /// Continue after a seed that fails or on which the verdicts differ.
    #[arg(long)]
    keep_going: bool,
}

/// Totals over all seeds.
#[derive(Debug, Default)]
struct Sum {
    seeds: u64,
    failed: u64,
    parted: u64,
    answered: [u64; 2],
    simulated_ns: u64,
    fired: BTreeMap<&'static str, u64>,
}

/// Runs the seeds and prints the totals.
pub(super) fn explore(args: &OnMadsimArgs) -> Result<Found, io::Error> {
    let began = Instant::now();
    let sum = Mutex::new(Sum::default());
    run_until(args.jobs, args.start..args.start.saturating_add(args.seeds), |seed| {
        note(seed, ask_both(&plan(seed, args.nodes, args.seconds)), &sum) && !args.keep_going
    });
    let sum = lock(&sum);
    let fired: Vec<_> = sum.fired.iter().map(|(word, n)| format!("{word} {n}")).collect();
    say(&format!("seeds             {}", sum.seeds));
    say(&format!("failed            {}", sum.failed));
    say(&format!("verdicts differ   {}", sum.parted));
    let [world, trial] = sum.answered;
    say(&format!("calls answered    {world} in this simulator, {trial} on madsim"));
    say(&format!("simulated seconds {}", sum.simulated_ns / 1_000_000_000));
    say(&format!("wall seconds      {}", began.elapsed().as_secs()));
    say(&format!("faults            {}", fired.join(", ")));
    Ok(match (sum.parted, sum.failed) {
        (0, 0) => Found::Nothing,
        (0, _) => Found::Wrong,
        _ => Found::Difference,
    })
}

/// Adds a seed's results to the totals. Returns true if the seed failed in either run.
fn note(seed: u64, opinions: Opinions, sum: &Mutex<Sum>) -> bool {
    let agree = opinions.agree();
    let Opinions { world, world_answered, trial } = opinions;
    let is_sound = agree && world.is_none();
    let mut sum = lock(sum);
    sum.seeds += 1;
    sum.failed += u64::from(!is_sound);
    sum.parted += u64::from(!agree);
    sum.answered[0] += world_answered;
    sum.answered[1] += trial.answered;
    sum.simulated_ns += trial.ended_at;
    for (word, times) in &trial.fired {
        *sum.fired.entry(word).or_default() += times;
    }
    for (name, violation) in [("world ", world), ("madsim", trial.violation)] {
        match violation {
            Some(it) if !is_sound => {
                let verdict = it.verdict;
                let oracle = it.oracle;
                let what = it.what;
                say(&format!("seed {seed}: {name} {verdict:?}, {oracle}: {what}"));
            }
            None if !is_sound => say(&format!("seed {seed}: {name} no failure")),
            _ => {}
        }
    }
    !is_sound
}
