//! The plan a command works on: drawn from a seed, or read from a schedule file.

use std::io;
use std::path::PathBuf;

use clap::Args;
use quorate_io_sim::world::Plan;
use quorate_sim_tests::scenario::Subject;

use super::explore::plan;

/// Default of `--seconds`.
pub(super) const SECONDS: u64 = 60;
/// Default of `--nodes`.
pub(super) const NODES: u64 = 3;

#[derive(Debug, Args)]
pub(super) struct Chosen {
    /// Seed to run.
    #[arg(required_unless_present = "schedule")]
    seed: Option<u64>,
    /// Schedule file to run instead of a seed.
    #[arg(long, conflicts_with = "seed")]
    schedule: Option<PathBuf>,
    /// Length of the fault phase, in simulated seconds.
    #[arg(long, default_value_t = SECONDS)]
    seconds: u64,
    /// Number of members, 1 to 9.
    #[arg(long, default_value_t = NODES, value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: u64,
    /// Run without faults.
    #[arg(long)]
    calm: bool,
}

impl Chosen {
    /// Draws the plan from the seed, or reads the schedule file.
    pub(super) fn load<S: Subject>(&self) -> Result<Plan, io::Error> {
        match (&self.schedule, self.seed) {
            (Some(path), _) => {
                let text = std::fs::read_to_string(path)?;
                let named = |error| format!("{}: {error}", path.display());
                Plan::read(&text).map_err(|error| io::Error::other(named(error)))
            }
            (None, seed) => {
                Ok(plan::<S>(seed.unwrap_or_default(), self.nodes, self.seconds, self.calm))
            }
        }
    }
}
