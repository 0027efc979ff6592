//! `quorate dev --chaos`: repeats a user's test under faults that etcd's contract allows.
//!
//! ```text
//!   search -- faults --> run:  COMMAND --ETCDCTL_ENDPOINTS--> proxy --> a new member
//!     ^                           '------CALM_ENDPOINTS----------|---------^
//!     '---- exit code, places, warnings <---- record <-----------'
//! ```
//!
//! `schedule`, `plan` and `record` decide, and do no I/O. The proxy carries their faults out.
//!
//! Invariants
//! - The proxy compacts and revokes as an ordinary client, so no member has a switch for a fault.
//! - A fault is named by what the client does, and never by the time.
//! - Nothing is reported as a failure unless it has repeated under faults that etcd can have.

mod plan;
mod proxy;
mod record;
mod report;
mod run;
mod schedule;
mod search;
mod store;
pub(super) mod supervisor;

use std::ffi::OsString;
use std::fs;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use super::Signals;
use crate::command_line::Failure;
use crate::command_line::flags::{duration, unsigned};
use run::Runner;
use search::Search;

/// The exit code if no fault could be tried. All codes are those of `quorate-sim run`.
pub(super) const NOTHING_RUN: u8 = 2;
/// The exit code if two runs with the same faults end differently.
const RUNS_DIFFER: u8 = 5;

/// The flags that `--chaos` adds.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Chaos for your application (docs/chaos.md)")]
#[group(id = "chaos-flags", requires = "chaos")]
pub(super) struct Flags {
    /// repeat the command under faults, and report those that make it fail
    #[arg(long, requires = "command", conflicts_with_all = ["members", "json"])]
    pub(super) chaos: bool,
    /// number of runs with several faults, after those with single ones [default: 20]
    #[arg(long, value_name = "N", value_parser = unsigned, conflicts_with = "minutes")]
    seeds: Option<u64>,
    /// search for this many minutes, with as many seeds as fit
    #[arg(long, value_parser = parse_minutes)]
    minutes: Option<Duration>,
    /// first seed [default: 0]
    #[arg(long, value_name = "SEED", value_parser = unsigned)]
    start: Option<u64>,
    /// run once with the faults in this file, and show the command's output
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seeds", "minutes", "start"])]
    schedule: Option<PathBuf>,
    /// time limit of each run, such as 90s [default: 30s plus three times a calm run]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    timeout: Option<Duration>,
    /// count a run with a warning as failed, even if the command passes
    #[arg(long)]
    fail_on_warning: bool,
    /// write the result as JUnit XML to this file
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// use this empty, throw-away etcd instead of a new member; its keys and history are deleted
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// do not ask before --endpoints is used
    #[arg(long, requires = "endpoints")]
    yes: bool,
}

impl Flags {
    /// The flags on which the result of a replay depends, each with a space before it.
    fn for_replay(&self) -> String {
        let mut words = Vec::new();
        words.extend(self.timeout.map(|time| format!("--timeout={}s", time.as_secs_f64())));
        words.extend(self.fail_on_warning.then(|| "--fail-on-warning".to_owned()));
        if !self.endpoints.is_empty() {
            let endpoints = self.endpoints.join(",");
            words.push(format!("--endpoints={}", shlex::try_quote(&endpoints).unwrap_or_default()));
        }
        words.iter().map(|word| format!(" {word}")).collect()
    }
}

fn parse_minutes(text: &str) -> Result<Duration, String> {
    let minutes: f64 = text.parse().map_err(|_| "write a number, such as 10 or 0.5")?;
    let time = Duration::try_from_secs_f64(minutes * 60.0).ok();
    time.filter(|time| !time.is_zero())
        .ok_or_else(|| "write a number above 0, such as 10".to_owned())
}

/// Shows a line of progress. The search goes on if nobody reads these lines any more.
fn show(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}

fn nothing_run(text: impl Into<String>) -> Failure {
    Failure { code: NOTHING_RUN, text: text.into() }
}

/// Searches or replays, and returns the exit code.
pub(super) async fn main(flags: &Flags, command: &[OsString]) -> Result<u8, Failure> {
    let schedule = flags.schedule.as_deref().map(|path| {
        let text = fs::read_to_string(path).map_err(|error| error.to_string());
        let faults = text.and_then(|text| schedule::parse(&text));
        faults.map_err(|error| nothing_run(format!("{}: {error}", path.display())))
    });
    let schedule = schedule.transpose()?;
    // A wrong path shall not waste a search, and an old result shall not outlive a killed one.
    write_junit(flags, "")?;
    if !flags.endpoints.is_empty() && !flags.yes {
        ask_for_consent(&flags.endpoints)?;
    }
    let mut search = Search::new(flags, command, Runner::new(flags, command, Signals::new()?)?);
    let ended = match schedule {
        Some(faults) => search.replay(&faults).await,
        None => search.explore().await,
    };
    let summary = search.into_summary(ended.err());
    write_junit(flags, &summary.junit())?;
    summary.print()
}

fn write_junit(flags: &Flags, text: &str) -> Result<(), Failure> {
    let Some(path) = &flags.junit else { return Ok(()) };
    fs::write(path, text).map_err(|error| nothing_run(format!("{}: {error}", path.display())))
}

fn ask_for_consent(endpoints: &[String]) -> Result<(), Failure> {
    let danger = format!(
        "each run compacts the history of {}, revokes its leases and deletes all its keys",
        endpoints.join(",")
    );
    if !io::stdin().is_terminal() {
        return Err(nothing_run(format!("{danger}. If that store is a throw-away one, add --yes")));
    }
    eprint!("Careful: {danger}. Type yes to go on: ");
    let answer = io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
    if answer.trim() != "yes" {
        return Err(nothing_run("nothing was run"));
    }
    Ok(())
}
