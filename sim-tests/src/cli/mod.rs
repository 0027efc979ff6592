//! The command line: `quorate-sim run`, `replay`, `shrink`, `show`, `join`, `orders`, `coverage`,
//! `planted` and `mutants`.
//!
//! A failure prints the command that reproduces it, and sets the exit code: 0 no failure, 1 a wrong
//! answer, 2 invalid arguments, 3 something did not happen in time, 4 a panic, 5 two runs of one
//! seed differ. A signal before any failure gives 130 or 143.

mod checker;
mod chosen;
mod columns;
mod coverage;
mod each_minute;
mod explore;
mod failures;
#[cfg(planted)]
mod hits;
mod invocation;
mod join;
mod mutants;
#[cfg(madsim)]
mod on_madsim;
mod orders;
mod parallel;
mod planted;
mod recording;
mod replay;
mod reports;
mod show;
mod shrink;
mod signals;
mod warnings;
mod watchdog;

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use quorate_sim_tests::failure::{Found, remember_panics};
use quorate_sim_tests::scenario::Scenario;
use watchdog::{say_failure, watch};

/// Shown below the commands.
const EXIT_CODES: &str = "\
Exit codes:
  0  no failure
  1  a wrong answer, or wrong state
  2  invalid arguments, or an unreadable file
  3  something did not happen in time
  4  a member crashed, or broke an invariant in its code
  5  two runs of one seed differ
  130, 143  SIGINT or SIGTERM came before any failure

First steps:
  quorate-sim run --seeds 1000    Run seeds until one fails.
  quorate-sim show 17             Draw seed 17, and say what led to its failure.
  quorate-sim shrink 17           Reduce it to a few faults and calls.";

/// Deterministic simulator of Quorate clusters: finds bugs by seed, and replays them.
#[derive(Debug, Parser)]
#[command(name = "quorate-sim", version, after_help = EXIT_CODES)]
struct Cli {
    /// Turn on a bug of docs/planted-bugs.md. Needs a checkout, of which it builds a changed copy.
    #[arg(long, global = true, value_name = "BUG")]
    planted: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run seeds until one fails.
    Run(explore::RunArgs),
    /// Run one seed, schedule file or recording of a real member, and print the result.
    Replay(replay::ReplayArgs),
    /// Reduce a failing seed or schedule to a small one, save it, and print a test for it.
    Shrink(shrink::ShrinkArgs),
    /// Run the schedules of the standard input, for `shrink`.
    #[command(hide = true)]
    Check,
    /// Draw one run or recording as an HTML timeline.
    Show(show::ShowArgs),
    /// Run seeds of clusters with --join, whose machines come, go, move and lose disks.
    Join(join::JoinArgs),
    /// Try every order of a few members' inputs, within bounds.
    Orders(orders::OrdersArgs),
    /// Check the simulator: list inputs and fields that it never sends.
    Coverage(coverage::CoverageArgs),
    /// Check the simulator: build in known bugs, and count the seeds until each is found.
    Planted(planted::PlantedArgs),
    /// Check the simulator: make random small changes to the core, and count those it notices.
    Mutants(mutants::MutantsArgs),
    /// Run one seed with mutants, and print the result as JSON.
    #[cfg(planted)]
    Trial(mutants::trial::TrialArgs),
    /// Run each seed once, and list how often it hits each planted bug.
    #[cfg(planted)]
    #[command(alias = "strikes")]
    Hits(hits::HitsArgs),
    /// Run the seeds that hit a planted bug until one fails.
    #[cfg(planted)]
    #[command(alias = "hunt")]
    Search(hits::SearchArgs),
    /// Run each plan in this simulator and on madsim, and compare the verdicts.
    #[cfg(madsim)]
    OnMadsim(on_madsim::OnMadsimArgs),
}

/// Parses the arguments, runs the command and returns its exit code.
pub(crate) fn main<S: Scenario>() -> ExitCode {
    remember_panics();
    let Cli { planted, command } = Cli::parse();
    let found = planted::enable(planted).and_then(|()| match command {
        Command::Run(args) => explore::run::<S>(&args),
        Command::Replay(args) => {
            watch(args.chosen.name(), || replay::replay::<S>(&args), say_failure)
        }
        Command::Shrink(args) => shrink::shrink::<S>(&args),
        Command::Check => checker::serve::<S>(),
        Command::Show(args) => watch(args.chosen.name(), || show::show::<S>(&args), say_failure),
        Command::Join(args) => join::run(&args),
        Command::Orders(args) => Ok(orders::search_all(&args)),
        Command::Coverage(args) => watch("coverage".into(), || coverage::list(&args), say_failure),
        Command::Planted(args) => planted::find_all(&args),
        Command::Mutants(args) => mutants::measure(&args),
        #[cfg(planted)]
        Command::Trial(args) => mutants::trial::run(&args),
        #[cfg(planted)]
        Command::Hits(args) => hits::list_hits::<S>(&args),
        #[cfg(planted)]
        Command::Search(args) => hits::search::<S>(&args),
        #[cfg(madsim)]
        Command::OnMadsim(args) => on_madsim::explore(&args),
    });
    let found = found.unwrap_or_else(|error| {
        say_error(&error.to_string());
        Found::BadUsage
    });
    ExitCode::from(signals::exit_code(found))
}

/// Prints a line to stdout. Write errors are ignored: a closed pipe is not a failure.
fn say(line: &str) {
    let _ = writeln!(io::stdout().lock(), "{line}");
}

/// Prints an error to stderr.
fn say_error(line: &str) {
    let _ = writeln!(io::stderr().lock(), "quorate-sim: {line}");
}

/// An error that names its file.
fn about(path: &Path, error: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}

fn write_file(path: &Path, text: &str) -> io::Result<()> {
    std::fs::write(path, text).map_err(|error| about(path, error))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Cli::command().debug_assert();
    }
}
