//! `quorate-sim mutants`: scores the simulator with a random sample of small changes to the core.
//!
//! ```text
//!   core/src --sites--> all mutants --sample--> one build, a switch for each --score--> table
//!                                                 '-- `quorate-sim trial SEED MUTANT..`
//! ```
//!
//! Each run of a seed is a process of its own, because a mutant may never end or fill the memory.

mod report;
mod sample;
mod score;
mod sites;
#[cfg(planted)]
pub(super) mod trial;

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use quorate_sim_tests::failure::Found;
use quorate_sim_tests::planted::Checkout;

use super::{invocation, say, say_error, signals};
use score::Trial;

/// Seconds of processor time after which a run is ended. The slowest seeds need a tenth of that.
const RUN_SECONDS_MAX: u64 = 45;

#[derive(Debug, Args)]
pub(super) struct MutantsArgs {
    /// Number of mutants to draw.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..=4_096))]
    count: u16,
    /// The number from which the sample is drawn; a new one if not given.
    #[arg(long)]
    sample: Option<u64>,
    /// Number of seeds in which a mutant must be noticed.
    #[arg(long, default_value_t = 300)]
    seeds: u64,
    /// Number of seeds to run in parallel.
    #[arg(long, default_value_t = 1)]
    jobs: u64,
    /// Draw only from files whose path contains this text, such as `core/src/lease/`.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    within: String,
    /// Root folder of the Cargo workspace.
    #[arg(long, default_value = ".")]
    root: PathBuf,
}

/// Draws and builds a sample, and prints what the simulator makes of each mutant.
pub(super) fn measure(args: &MutantsArgs) -> io::Result<Found> {
    let checkout = Checkout::open(&args.root)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let number = args.sample.unwrap_or(now.as_secs());
    let sources = sample::Sources::read(checkout.root(), &args.within)?;
    let count = usize::from(args.count);
    let all = sources.mutants();
    say_error(&format!("sample {number}: building {count} of {all} mutants, for some minutes"));
    let (binary, mutants) = sources.build_sample(&checkout, number, count)?;
    let run = |seed, on: &[usize]| run_trial(&binary, seed, on);
    signals::catch()?;
    let (scores, seeds) = score::score_all(mutants.len(), args.seeds, args.jobs, &run)?;
    say(&report::table(&mutants, &scores));
    say(&report::totals(&scores, seeds));
    if let Some(signal) = signals::received() {
        say(&format!("{signal} has ended the run early: later seeds may notice more"));
    }
    say(&format!("the same sample again: {} mutants --sample {number}", invocation::program()));
    say(&format!("one mutant and seed:   {} trial SEED MUTANT", binary.display()));
    Ok(Found::Nothing)
}

/// Runs a seed with these mutants. Returns `None` if the simulator ends without a verdict.
fn run_trial(binary: &Path, seed: u64, on: &[usize]) -> io::Result<Option<Trial>> {
    let limited = format!("ulimit -c 0; ulimit -t {RUN_SECONDS_MAX}; exec \"$0\" \"$@\"");
    let output = Command::new("sh")
        .args(["-c", &limited])
        .arg(binary)
        .args(["trial", &seed.to_string()])
        .args(on.iter().map(ToString::to_string))
        .stdin(Stdio::null())
        .output()?;
    // The signal may have ended the child, too, which says nothing about its mutants.
    if signals::received().is_some() {
        return Err(io::ErrorKind::Interrupted.into());
    }
    Ok(serde_json::from_slice(&output.stdout).ok())
}
